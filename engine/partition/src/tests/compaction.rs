//! Compaction of one replica, and of replicas that lag, return or are repaired.

mod faults;
mod world;

use highwater_log::CleanError;
use highwater_record::StoredBatch;
use highwater_types::{Position, SegmentNo};

use super::*;
use crate::{Lookup, Readable};
use world::{DELETE_RETENTION, World};

/// Writes each of `batches` without a producer, and rolls.
fn write_segment(world: &mut World, batches: &[&str]) {
    batches.iter().for_each(|batch| world.write(None, batch));
    world.roll();
}

#[test]
fn a_pass_keeps_the_newest_record_of_each_key_and_merges_sealed_segments() {
    let mut world = World::new(1, 1, 1 << 20);
    write_segment(&mut world, &["a=1 b=1", "c=1"]);
    write_segment(&mut world, &["a=2", "c"]);
    world.write(None, "b=2");
    let report = world.clean(0).expect("the log is dirty");
    assert_eq!(world.text(0), "1:b=1 3:a=2 4:c 5:b=2");
    assert_eq!(
        (report.stats.records_before, report.stats.records_after),
        (5, 3)
    );
    assert_eq!(world.files(0), ["0.msg", "2.msg"]);
    assert_eq!(world.clean(0), None);
}

#[test]
fn a_pass_on_a_nearly_full_disk_writes_only_if_its_output_fits() {
    let mut world = World::new(1, 1, 1 << 20);
    let record = format!("a={}", "x".repeat(1_000));
    write_segment(&mut world, &[record.as_str(); 20]);
    write_segment(&mut world, &["b=1"]);
    let rt = world.replicas[0].rt.clone();
    let reserve = rt
        .disk()
        .volume()
        .reserved_bytes(highwater_runtime::WriteClass::Cleanup);
    rt.sim_disk().set_free(reserve + 500);
    let failed = rt.block_on(
        world
            .at(0)
            .clean(crate::CleaningHold::NONE, world.map_bytes),
    );
    assert!(matches!(failed, Err(CleanError::Write(_))), "{failed:?}");
    assert_eq!(rt.marked("cleaner.lacks-space"), 1);

    // The input is ten times as large.
    rt.sim_disk().set_free(reserve + 2_000);
    let report = world.clean(0).expect("the log is dirty");
    assert_eq!(report.stats.records_after, 2);
}

#[test]
fn a_tombstone_goes_after_its_delete_horizon_unless_cleaning_is_paused() {
    let mut world = World::new(1, 1, 1 << 20);
    write_segment(&mut world, &["a=1", "a", "b=1"]);
    world.clean(0);
    world.advance(DELETE_RETENTION / 2);
    assert_eq!(world.clean(0), None);
    world.advance(DELETE_RETENTION / 2);
    let pause = world.at(0).pause_cleaning();
    assert_eq!((world.clean(0), world.text(0)), (None, "1:a 2:b=1".into()));
    drop(pause);
    world.clean(0);
    assert_eq!(world.text(0), "2:b=1");
}

#[test]
fn the_last_marker_stays_on_every_replica_until_a_record_follows_it() {
    for replicas in [&[0][..], &[0, 1]] {
        let mut world = World::new(1, replicas.len(), 1 << 20);
        world.write(Some(100), "a=1");
        world.end_transaction(100, true);
        world.roll();
        for purged in [0, 2] {
            world.clean_fully(replicas);
            for at in replicas {
                let state = world.at(*at).with_log(Log::compaction);
                assert_eq!((state.clean.0, state.purged.0), (2, purged));
            }
            world.write(None, "b=1");
        }
    }
}

#[test]
fn a_pause_that_begins_during_a_pass_keeps_the_tombstones() {
    let mut world = World::new(1, 1, 1 << 20);
    write_segment(&mut world, &["a", "b=1"]);
    world.clean(0);
    world.advance(DELETE_RETENTION);
    let (rt, partition) = (&world.replicas[0].rt, world.at(0));
    let result = rt.block_on(async {
        let mut pass = std::pin::pin!(partition.clean(crate::CleaningHold::NONE, 1 << 10));
        let early = highwater_runtime::task::timeout(rt, Duration::ZERO, pass.as_mut());
        assert_eq!(early.await, None);
        let _pause = partition.pause_cleaning();
        pass.await
    });
    assert_eq!(
        (result, world.text(0)),
        (Err(CleanError::Changed), "0:a 1:b=1".into())
    );
}

#[test]
fn a_full_map_ends_a_pass_inside_a_batch_and_later_passes_finish_the_log() {
    let mut world = World::new(1, 1, 1 << 20);
    world.map_bytes = 48;
    write_segment(&mut world, &["a=1 b=1 a=2 c=1", "b=2 b=3"]);
    let ends = std::iter::from_fn(|| world.clean(0)).map(|report| report.dirty.end.0);
    assert_eq!(ends.collect::<Vec<_>>(), [1, 2, 3, 4, 6]);
    assert_eq!(world.text(0), "2:a=2 3:c=1 5:b=3");
}

#[test]
fn batches_larger_than_the_read_buffer_are_compacted() {
    let mut world = World::new(1, 1, 1 << 30);
    let (key, value) = ("k".repeat(3 << 19), "v".repeat(700 << 10));
    let batches = [
        format!("{key}=1"),
        format!("a={value} b={value}"),
        format!("a={value}"),
    ];
    write_segment(&mut world, &batches.each_ref().map(String::as_str));
    assert_eq!(
        world.clean(0).map(|report| report.stats.records_after),
        Some(3)
    );
    world.check(0, "large batches");
}

#[test]
fn the_dirty_ratio_and_both_lags_decide_when_a_pass_is_due() {
    let mut world = World::new(1, 1, 1 << 20);
    world.configure(|config| (config.lag_ms_min, config.dirty_ppm_min) = (10_000, 500_000));
    write_segment(&mut world, &["a=1", "b=1", "c=1", "d=1"]);
    assert_eq!(world.clean(0), None, "too young");
    world.advance(Duration::from_secs(10));
    assert!(world.clean(0).is_some());
    write_segment(&mut world, &["a=2"]);
    world.configure(|config| config.lag_ms_max = Some(30_000));
    world.advance(Duration::from_secs(20));
    assert_eq!(world.clean(0), None, "mostly clean");
    world.advance(Duration::from_secs(10));
    assert!(world.clean(0).is_some());
}

#[test]
fn aborted_and_open_transactions_supersede_nothing_and_markers_go_last() {
    let mut world = World::new(1, 1, 1 << 20);
    world.write(Some(100), "a=1");
    world.write(Some(101), "a=aborted");
    world.roll();
    world.end_transaction(100, true);
    assert_eq!(world.clean(0), None, "a transaction is open");
    world.end_transaction(101, false);
    world.roll();
    world.write(Some(101), "b=1");
    world.end_transaction(101, true);
    world.clean_fully(&[0]);
    assert_eq!(world.text(0), "0:a=1 4:b=1");
    assert_eq!(world.at(0).with_log(Log::compaction).purged, Offset(4));
    // The snapshots that list the abort must not be used once `clean` is unknown.
    world.restart(0, |rt| {
        assert!(rt.sim_disk().lose_file("orders-0/partition.meta"));
        rt.kill()
    });
    let aborted = world
        .at(0)
        .with_log(|log| log.aborted_transactions(Offset(0), Offset(6)));
    assert_eq!(
        (aborted, world.text(0)),
        (Ok(Vec::new()), "0:a=1 4:b=1".into())
    );
}

#[test]
fn a_new_replica_recognises_a_retry_of_a_removed_batch() {
    let mut world = World::new(1, 2, 1 << 20);
    (0..8).for_each(|_| world.write(Some(5), "a=old"));
    write_segment(&mut world, &["a=new"]);
    world.clean(0);
    world.catch_up(1);
    world.elect(1, false);
    let retry = world
        .at(1)
        .append(&mut batch(3, "again"), None, Acks::All, NOW_MS);
    assert_eq!(retry.expect("a duplicate").base_offset, Offset(3));
    append(world.at(1), 9, "gap").expect_err("sequence 8 is next");
}

#[test]
fn a_read_of_one_byte_from_any_offset_reaches_the_next_record() {
    let mut world = World::new(1, 1, 400);
    world.write(None, "keep=1 a=0 a=0");
    (0..9).for_each(|_| world.write(Some(5), "a=old"));
    write_segment(&mut world, &["a=new", "b"]);
    world.clean_fully(&[0]);
    assert_eq!(world.text(0), "0:keep=1 12:a=new 13:b");
    let budget = ReadBudget {
        max_bytes: 1,
        at_least_one: true,
        encoded: Some(crate::EncodedOptions {
            min_bytes: 0,
            allows_zstd: true,
        }),
        may_block: false,
    };
    for (from, expected) in (0..14).zip([0].into_iter().chain([12; 12]).chain([13])) {
        let read =
            world
                .at(0)
                .leader_reader(None)
                .read(Offset(from), budget, Isolation::ReadCommitted);
        let Ok(Lookup::Done(Readable::Stored { bytes, seed, .. })) = read else {
            panic!("offset {from}: {read:?}");
        };
        let batch = StoredBatch::parse(&bytes, Position(0), seed).expect("valid");
        assert_eq!(
            batch.map(|batch| batch.head.first_offset.0),
            Some(expected),
            "from {from}"
        );
    }
}

#[test]
fn an_absent_replica_holds_tombstones_back_and_continues_inside_a_placeholder() {
    let mut world = World::new(1, 2, 1 << 20);
    world.write(None, "a=1");
    world.catch_up(1);
    write_segment(&mut world, &["a=2", "a", "b=1"]);
    world.clean_fully(&[0]);
    assert_eq!(world.text(0), "2:a 3:b=1");
    world.catch_up(1);
    assert_eq!(world.text(1), "0:a=1 2:a 3:b=1");
    world.clean_fully(&[0, 1]);
    assert_eq!([world.text(0), world.text(1)], ["3:b=1"; 2]);
    assert_eq!(world.replicas[1].rt.marked("replica.missed-tombstones"), 0);
}

#[test]
fn a_tombstone_stays_for_its_retention_after_the_last_replica_has_removed_the_value() {
    let mut world = World::new(1, 2, 1 << 20);
    world.write(None, "a=1");
    world.catch_up(1);
    write_segment(&mut world, &["a", "b=1"]);
    world.clean_fully(&[0]);
    world.catch_up(1);
    assert_eq!(world.text(1), "0:a=1 1:a 2:b=1");
    for at in [1, 1, 0, 1] {
        world.catch_up(at);
        while world.clean(at).is_some() {}
    }
    assert_eq!([world.text(0), world.text(1)], ["1:a 2:b=1"; 2]);
    world.clean_fully(&[0, 1]);
    assert_eq!([world.text(0), world.text(1)], ["2:b=1"; 2]);
}

#[test]
fn a_restored_directory_that_missed_a_tombstone_is_fetched_again() {
    let mut world = World::new(1, 2, 1 << 20);
    world.write(None, "a=1");
    world.catch_up(1);
    let image = world.replicas[1].rt.sim_disk().image();
    write_segment(&mut world, &["a", "b=1"]);
    world.clean_fully(&[0, 1]);
    world.restart(1, |rt| {
        rt.sim_disk().kill();
        rt.sim_disk().restore(image);
        rt.kill()
    });
    world.catch_up(1);
    assert_eq!(world.text(1), "2:b=1");
    assert_eq!(world.replicas[1].rt.marked("replica.missed-tombstones"), 1);
}

#[test]
fn an_unclean_election_resets_the_replicas_that_compacted_with_lost_records() {
    let mut world = World::new(1, 3, 1 << 20);
    world.write(None, "a=1 b=1");
    world.catch_up(1);
    write_segment(&mut world, &["a=lost"]);
    world.clean(0);
    // Replica 2 gets only the first batch, so its log does not diverge from that of replica 1.
    (0..2).for_each(|_| assert!(world.fetch(2, 1)));
    assert_eq!(world.text(2), "1:b=1");
    world.elect(1, true);
    for at in [0, 2] {
        world.catch_up(at);
        assert_eq!(world.text(at), "0:a=1 1:b=1", "replica {at}");
    }
}

#[test]
fn a_repair_does_not_wait_for_an_open_transaction() {
    for (commit, expected) in [(true, "0:a=1 2:b=1 3:c=1"), (false, "0:a=1 3:c=1")] {
        let mut world = World::new(1, 2, 1 << 20);
        world.write(Some(100), "a=1");
        world.end_transaction(100, true);
        world.roll();
        world.write(Some(101), "b=1");
        write_segment(&mut world, &["c=1"]);
        world.catch_up(1);
        world.clean(0);
        assert_eq!(world.at(0).with_log(Log::compaction).end(), Offset(4));
        assert!(world.repair(0, SegmentNo(1), 1));
        world.end_transaction(101, commit);
        world.catch_up(1);
        assert_eq!(world.text(0), expected);
    }
}

#[test]
fn a_repair_from_an_uncompacted_replica_brings_no_aborted_record() {
    let mut world = World::new(1, 3, 1 << 20);
    world.write(Some(100), "a=aborted");
    world.end_transaction(100, false);
    write_segment(&mut world, &["b=1", "b=2"]);
    world.catch_up(1);
    world.clean(0);
    world.catch_up(2);
    world.clean(2);
    assert!(world.repair(2, SegmentNo(0), 1));
    assert_eq!(world.text(2), "2:b=1 3:b=2");
    world.clean(2);
    assert_eq!(world.text(2), "3:b=2");
}

#[test]
fn an_unclean_election_of_a_replica_that_is_still_copying_restarts_the_others() {
    let mut world = World::new(1, 3, 1 << 20);
    world.write(None, "a=1 b=1");
    world.catch_up(1);
    write_segment(&mut world, &["a=lost"]);
    world.clean(0);
    (0..2).for_each(|_| assert!(world.fetch(2, 1)));
    world.elect(2, true);
    world.restart(2, TestRuntime::kill);
    for at in [0, 1] {
        world.catch_up(at);
        assert_eq!(world.text(at), "1:b=1", "replica {at}");
    }
    world.restart(1, TestRuntime::kill);
    assert_eq!(
        world.at(1).with_log(Log::compaction).restart_epoch,
        LeaderEpoch(2)
    );
}

#[test]
fn a_replica_that_lost_its_compaction_state_and_needs_a_repair_is_fetched_again() {
    let mut world = World::new(1, 2, 1 << 20);
    write_segment(&mut world, &["a=1", "a", "b=1"]);
    world.clean_fully(&[0, 1]);
    world.restart(1, |rt| {
        rt.disk()
            .remove("orders-0/partition.meta")
            .expect("it exists");
        rt.kill()
    });
    world.catch_up(1);
    assert!(!world.repair(1, SegmentNo(0), 0));
    assert!(world.at(1).data_loss().must_leave_isr);
    world.catch_up(1);
    assert_eq!(world.at(1).segment(SegmentNo(0)).sealed_range(), None);
    assert_eq!(world.text(1), "2:b=1");
    assert!(!world.at(1).data_loss().must_leave_isr);
}

/// Replica 1 has restarted its log at offset 2, inside a batch and an open transaction.
fn follower_without_producers() -> World {
    let mut world = World::new(1, 2, 1 << 20);
    world.write(Some(100), "a=open");
    world.write(Some(5), "b=1 c=1");
    let deleted = world.at(0).delete_records(Some(Offset(2)), Duration::ZERO);
    world.replicas[0].rt.block_on(deleted).expect("committed");
    assert!(world.fetch(1, 1) && world.at(1).data_loss().lacks_producers);
    world
}

#[test]
fn a_restarted_follower_keeps_the_open_transactions_of_deleted_batches() {
    let mut world = follower_without_producers();
    world.catch_up(1);
    world.restart(1, TestRuntime::kill);
    let open = world
        .at(1)
        .with_log(|log| log.producers().open_transaction(ProducerId(100)));
    assert_eq!(open, Some(Offset(0)));
    assert!(!world.at(1).data_loss().lacks_producers);
}

#[test]
fn a_replica_without_producer_state_does_not_lead_while_the_isr_has_another_member() {
    let world = follower_without_producers();
    let replicas = [BrokerId(1), BrokerId(2)];
    world
        .at(1)
        .apply_partition_state(&led_by(BrokerId(2), 9, &replicas), None);
    assert!(!world.at(1).is_leader() && world.at(1).data_loss().must_leave_isr);
}
