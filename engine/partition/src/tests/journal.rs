//! Partitions that share commits of the journal.

use highwater_journal::Journal;

use super::*;
use crate::GroupCommit;

/// Sole replicas of `count` partitions. The first has one record, which created the journal.
fn journaled(rt: &TestRuntime, count: u32) -> (Arc<GroupCommit>, Vec<TestPartition>) {
    let (journal, _) = rt.block_on(Journal::open(rt, &|| {})).expect("it opens");
    journal.set_limit(64 << 20);
    let group_commit = GroupCommit::new(rt, &journal);
    let partitions = Vec::from_iter((0..count).map(|partition| {
        let name = TopicPartition {
            partition,
            ..name()
        };
        let log = Log::create(rt, None, &name, TOPIC, LogConfig::default(), NOW_MS);
        let config = PartitionConfig {
            group_commit: Some(Arc::clone(&group_commit)),
            ..config()
        };
        let partition = Partition::new(ONE, rt, None, log.expect("a new directory"), config);
        partition.apply_partition_state(&led_by(ONE, 0, &[ONE]), None);
        rt.block_on(partition.sync_now());
        partition
    }));
    append(&partitions[0], 0, "a").expect("space");
    rt.advance(10 * SYNC);
    (group_commit, partitions)
}

#[test]
fn one_write_commits_the_batches_of_all_partitions() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (_, partitions) = journaled(&rt, 20);
    let before = rt.sim_disk().counts().syncs;
    for partition in &partitions[1..] {
        append(partition, 0, "a").expect("space");
    }
    rt.advance(4 * SYNC);
    assert!(
        partitions
            .iter()
            .all(|partition| partition.offsets().high_watermark == Offset(1))
    );
    // The first commit in a file follows two writes of the manifest.
    assert_eq!(rt.sim_disk().counts().syncs - before, 3);
}

#[test]
fn a_large_batch_is_written_once() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partitions) = journaled(&rt, 1);
    append(&partitions[0], 1, &"x".repeat(40_000)).expect("space");
    rt.advance(2 * SYNC);
    assert_eq!(partitions[0].offsets().high_watermark, Offset(2));
    assert_eq!(group_commit.journal().sample().commits, 0);
}

#[test]
fn the_checkpoint_waits_for_the_fsync_but_acknowledgements_do_not() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partitions) = journaled(&rt, 1);
    let partition = &partitions[0];
    append(partition, 1, "b").expect("space");
    rt.advance(Duration::from_secs(181));
    assert_eq!(partition.with_log(Log::checkpoint).synced, Offset(1));
    group_commit.reclaim();
    rt.advance(SYNC / 10);
    append(partition, 2, "c").expect("space");
    rt.advance(SYNC + SYNC / 10);
    assert_eq!(partition.offsets().high_watermark, Offset(3));
    assert_eq!(partition.with_log(Log::checkpoint).synced, Offset(2));
}

#[test]
fn periodic_producer_snapshots_are_written_beside_commits() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partitions) = journaled(&rt, 1);
    let (partition, value) = (&partitions[0], "x".repeat(30_000));
    // Just over the 4 MiB after which a snapshot is due.
    for sequence in 1..141 {
        append(partition, sequence, &value).expect("space");
        rt.advance(30 * SYNC);
    }
    rt.advance(Duration::from_secs(181));
    group_commit.reclaim();
    rt.advance(SYNC / 10);
    append(partition, 141, "c").expect("space");
    rt.advance(SYNC + SYNC / 10);
    assert_eq!(partition.offsets().high_watermark, Offset(142));
    rt.advance(5 * SYNC);
    assert!(rt.sim_disk().is_clean("orders-0/141.producers"));
}

#[test]
fn closing_fsyncs_what_only_the_journal_had() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (_, partitions) = journaled(&rt, 1);
    append(&partitions[0], 1, "b").expect("space");
    rt.advance(10 * SYNC);
    assert!(rt.block_on(partitions[0].close()).clean);
    assert!(rt.sim_disk().is_clean("orders-0/0.msg"));
}

#[test]
fn a_full_disk_does_not_truncate_in_place_what_a_commit_in_progress_would_restore() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (_, partitions) = journaled(&rt, 1);
    append(&partitions[0], 1, "b").expect("space");
    rt.advance(2 * SYNC + SYNC / 2);
    append(&partitions[0], 2, "c").expect("space");
    rt.sim_disk().set_free(0);
    let log = &mut partitions[0].lock().log;
    assert_eq!(log.synced(), Offset(1));
    assert!(log.truncate_to(Offset(1), NOW_MS).is_err());
    assert_eq!(log.truncate_to(Offset(2), NOW_MS).ok(), Some(Offset(2)));
}
