//! Runs random steps, crashes after each disk operation in turn, also during the replay, and checks
//! that the files have what fsyncs would have guaranteed.

use std::time::Duration;

use highwater_runtime::DiskError;
use highwater_sim_runtime::{Tear, between, stream};

use super::decode;
use super::{LOSE_ALL, TINY, World};
use crate::{Content, Journal};

const DIRS: [&str; 2] = ["a", "b"];

/// The bytes of a file whose sync has succeeded, and those of a replacement in progress.
#[derive(Default)]
struct Promise {
    synced: Vec<u8>,
    replacement: Option<Vec<u8>>,
}

#[test]
fn a_crash_after_any_disk_operation_keeps_what_an_fsync_would() {
    for seed in 0..4 {
        let crashes = (1..).take_while(|count| crash_after(seed, *count)).count();
        assert!(crashes > 150, "seed {seed} has only {crashes} operations");
    }
}

/// Returns false if the steps have fewer than `count` disk operations.
fn crash_after(seed: u64, count: u64) -> bool {
    let (world, mut promises) = (World::new(TINY), <[Promise; 2]>::default());
    world
        .rt
        .sim_disk()
        .set_faults(|faults| faults.cache_reverts = seed.is_multiple_of(2));
    world.rt.sim_disk().crash_after_operations(count);
    let has_crashed = world.rt.block_on(run(&world, seed, &mut promises)).is_err();
    assert!(!has_crashed || world.rt.sim_disk().is_crash_point_reached());
    world.rt.sim_disk().end_failures();
    let rt = match count % 3 {
        0 => world.rt.kill(),
        1 => world.rt.power_loss(Tear::default()),
        _ => world.rt.power_loss(LOSE_ALL),
    };
    rt.sim_disk().crash_after_operations(count % 8 + 1);
    drop(rt.block_on(Journal::open(&rt, decode, &|| {})));
    let world = World::open(rt.power_loss(Tear::default())).lose_power();
    assert!(
        !world.journal.is_corrupt() && world.journal.incomplete_dirs().is_empty(),
        "seed {seed}, operation {count}"
    );
    for (dir, promise) in DIRS.into_iter().zip(promises) {
        let found = world.content(dir);
        let is_kept = found.starts_with(&promise.synced) || Some(found) == promise.replacement;
        assert!(is_kept, "{dir}: seed {seed}, operation {count}");
    }
    has_crashed
}

async fn run(world: &World, seed: u64, promises: &mut [Promise; 2]) -> Result<(), DiskError> {
    let (rng, disk, journal) = (&mut stream(seed, "steps"), world.rt.disk(), &world.journal);
    let fsync = async |dir: &str| {
        journal.begin_fsync(dir);
        disk.open(&format!("{dir}/f"))?.sync().await?;
        journal.finish_fsync(dir);
        Ok::<_, DiskError>(())
    };
    for step in 1..=50 {
        let at = between(rng, 0, 1) as usize;
        let (dir, promise) = (DIRS[at], &mut promises[at]);
        let (path, bytes) = (
            format!("{dir}/f"),
            vec![step; between(rng, 1, 5_000) as usize],
        );
        match between(rng, 0, 11) {
            0 => {
                fsync(dir).await?;
                journal.release(dir).await?;
                promise.replacement = Some(bytes.clone());
                disk.publish(&path, bytes.clone().into()).await?;
                (promise.synced, promise.replacement) = (bytes, None);
            }
            1 => {
                world.rt.sim_disk().fail_syncs(1);
                fsync(dir).await.expect_err("the fault was injected");
                journal
                    .restore(dir, Box::pin(async { panic!("{dir} lost entries") }))
                    .await?;
            }
            2..=4 => {
                while let Some(dir) = journal.next_to_reclaim() {
                    fsync(&dir).await?;
                }
            }
            _ => {
                let position = disk.open(&path)?.append(&[&bytes])?;
                let mut commit = journal.begin_commit().await;
                let is_added = commit.add(&path, position, &[Content::Plain(&bytes)]);
                if commit.write().await.is_err() || !is_added {
                    fsync(dir).await?;
                }
                promise.synced.extend(bytes);
            }
        }
        world.rt.sleep(Duration::from_millis(1)).await;
    }
    Ok(())
}
