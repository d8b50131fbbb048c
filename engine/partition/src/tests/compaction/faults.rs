//! Compaction with crashes at every step, and under random schedules.

use highwater_runtime::task::timeout;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;

/// A log with a tombstone and a marker that may go, and several groups of dirty segments.
fn due_for_everything(seed: u64) -> World {
    let mut world = World::new(seed, 1, 1_200);
    world.write(Some(100), "x=aborted");
    world.end_transaction(100, false);
    write_segment(&mut world, &["gone=1 kept=1", "gone"]);
    world.clean(0);
    world.advance(DELETE_RETENTION);
    for round in 0..4 {
        world.write(Some(100), &format!("a={round} b{round}=1"));
        if seed % 3 == round {
            // The checkpoint points into a file that the pass replaces.
            world.write_checkpoint(0);
        }
        world.end_transaction(100, round % 2 == 0);
        world.roll();
    }
    world.write(None, "tail=1");
    world
}

#[test]
fn a_crash_at_any_moment_of_a_pass_loses_no_value_and_revives_none() {
    for seed in 0..12 {
        for moment in (0..).map(|step| Duration::from_micros(step * 900)) {
            let mut world = due_for_everything(seed);
            let (rt, end) = (world.replicas[0].rt.clone(), world.at(0).offsets().end);
            let partition = Arc::clone(world.at(0));
            let mut pass =
                Box::pin(async move { partition.clean(crate::CleaningHold::NONE, 1 << 10).await });
            let is_done = rt.block_on(timeout(&rt, moment, pass.as_mut())).is_some();
            let tear = Tear {
                unit: 64,
                keep_percent: [0, 50, 50, 100][seed as usize % 4],
            };
            world.restart(0, |rt| match seed % 2 {
                0 => rt.power_loss(tear),
                _ => rt.kill(),
            });
            drop(pass);
            world.restart(0, |rt| rt.power_loss(tear));
            let context = format!("seed {seed}, crash after {moment:?}");
            assert_eq!(
                world.at(0).offsets(),
                crate::Offsets::at(Offset(0), end),
                "{context}"
            );
            world.check(0, &context);
            world.clean_fully(&[0]);
            assert_eq!(
                world.text(0),
                "3:kept=1 6:b0=1 11:a=2 12:b2=1 17:tail=1",
                "{context}"
            );
            let segment_count = world.at(0).with_log(|log| log.segments().count());
            assert_eq!(world.files(0).len(), segment_count, "{context}");
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_pass_stops_at_corruption_and_queues_the_segment_for_repair() {
    let mut world = World::new(1, 1, 1 << 20);
    write_segment(&mut world, &["a=1"]);
    write_segment(&mut world, &["a=2"]);
    let (rt, partition) = (&world.replicas[0].rt, world.at(0));
    assert!(rt.sim_disk().corrupt("orders-0/1.msg", 133 + 39, 0));
    let result = rt.block_on(partition.clean(crate::CleaningHold::NONE, 1 << 10));
    assert!(matches!(result, Err(CleanError::Read(_))), "{result:?}");
    assert_eq!(partition.take_suspects(), [SegmentNo(1)].into());
    assert_eq!(world.files(0), ["0.msg", "1.msg", "2.msg"]);
}

#[test]
fn replicas_agree_on_every_key_under_random_schedules() {
    let mut missed = 0;
    for seed in 0..25 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut draw = |below: usize| random.next_u32() as usize % below;
        let mut world = World::new(seed, 3, [600, 2_000][draw(2)]);
        world.map_bytes = [100, 1 << 12][draw(2)];
        let mut images = [const { None }; 3];
        for step in 0..300 {
            let (at, other) = (draw(3), draw(3));
            let is_follower = at != world.leader;
            match draw(40) {
                0..10 => {
                    let record = |_| match (draw(12), draw(3)) {
                        (key, 0) => format!("k{key}"),
                        (key, _) => format!("k{key}={step}"),
                    };
                    let records: Vec<_> = (0..=other).map(record).collect();
                    let producer = [None, Some(1), Some(100), Some(101)][draw(4)];
                    world.write(producer, &records.join(" "));
                }
                10..15 => world.end_transaction(100 + draw(2) as i64, draw(2) == 0),
                15 => world.roll(),
                16..22 => drop(world.clean(at)),
                22..27 => drop(world.fetch(at, [1, 500][draw(2)])),
                27..30 => world.catch_up(at),
                30 => world.advance(DELETE_RETENTION),
                31 => world.clean_fully(&[0, 1, 2]),
                32 => {
                    world.catch_up(at);
                    world.elect(at, false);
                }
                33 => world.restart(at, |rt| rt.power_loss(Tear::default())),
                34 => world.write_checkpoint(at),
                35 => {
                    let replica = &world.replicas[at];
                    images[at] = Some((replica.rt.sim_disk().image(), replica.checkpoint));
                }
                36 if is_follower => {
                    let (image, checkpoint) = images[at].take().unzip();
                    world.replicas[at].checkpoint = checkpoint.flatten();
                    world.restart(at, |rt| {
                        rt.sim_disk().kill();
                        match image {
                            Some(image) => rt.sim_disk().restore(image),
                            None => rt.sim_disk().wipe(),
                        }
                        rt.kill()
                    });
                }
                37.. if at != other => {
                    world.catch_up(other);
                    let sealed: Vec<_> = world
                        .at(at)
                        .with_log(|log| log.local().sealed_segments().collect());
                    if let Some(segment) = sealed.get(draw(sealed.len().max(1))) {
                        world.repair(at, segment.no, other);
                    }
                }
                _ => {}
            }
            if world.at(at).offsets() == world.at(world.leader).offsets() {
                world.check(at, &format!("seed {seed}, step {step}"));
            }
        }
        (100..102).for_each(|id| world.end_transaction(id, true));
        world.roll();
        world.clean_fully(&[0, 1, 2]);
        for at in 0..3 {
            world.check(at, &format!("seed {seed}"));
            let records = world.consume(at);
            assert_eq!(records, world.consume(0), "seed {seed}");
            assert!(
                records.iter().all(|(_, _, value)| value.is_some()),
                "seed {seed}: {records:?}"
            );
            missed += world.replicas[at].rt.marked("replica.missed-tombstones");
        }
    }
    assert!(missed > 0, "no restored directory missed a tombstone");
}
