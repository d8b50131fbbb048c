//! Partitions that share commits of the journal.

use highwater_journal::Journal;

use super::*;
use crate::GroupCommit;

/// Sole replicas of `count` partitions. The first has one record, which created the journal.
fn journaled(rt: &TestRuntime, count: u32) -> (Arc<GroupCommit>, Vec<TestPartition>) {
    let (journal, _) = rt
        .block_on(Journal::open(rt, highwater_log::decode_entry, &|| {}))
        .expect("it opens");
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
    group_commit.maintain();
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
    group_commit.maintain();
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

/// Appends the record "b", which is then acknowledged and only in the write buffer and the journal.
fn with_buffered_record(rt: &TestRuntime) -> (Arc<GroupCommit>, TestPartition, u64) {
    let (group_commit, mut partitions) = journaled(rt, 1);
    let (partition, len) = (partitions.remove(0), file_len(rt));
    append(&partition, 1, "b").expect("space");
    while partition.offsets().high_watermark < Offset(2) {
        rt.advance(Duration::from_millis(1));
    }
    assert_eq!(file_len(rt), len);
    (group_commit, partition, len)
}

fn file_len(rt: &TestRuntime) -> u64 {
    rt.disk().open("orders-0/0.msg").expect("it exists").len()
}

fn stored_bytes(partition: &TestPartition) -> Vec<u8> {
    let read = partition.with_log(|log| log.replica_read(Offset(0), 1 << 20));
    read.expect("it is readable").bytes.to_vec()
}

#[test]
fn a_buffered_record_is_read_at_once_and_written_in_a_pause() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partition, len) = with_buffered_record(&rt);
    let read = stored_bytes(&partition);
    rt.advance(SYNC);
    let file = rt.disk().read("orders-0/0.msg").expect("it exists");
    assert!(file.len() as u64 > len && file.ends_with(&read));
    assert_eq!(stored_bytes(&partition), read);
    assert_eq!(group_commit.journal().buffers().bytes(), 0);
}

#[test]
fn a_busy_partition_writes_whole_blocks() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (_, partitions) = journaled(&rt, 1);
    let mut lens = std::collections::BTreeSet::new();
    for sequence in 1..150 {
        append(&partitions[0], sequence, &"x".repeat(1_000)).expect("space");
        rt.advance(SYNC / 2);
        lens.insert(file_len(&rt));
    }
    assert_eq!(Vec::from_iter(lens)[1..], [64 << 10, 128 << 10]);
}

#[test]
fn nothing_is_buffered_on_a_disk_that_is_short_of_space() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partitions) = journaled(&rt, 1);
    rt.sim_disk().set_free(200 << 20);
    group_commit.journal().set_limit(64 << 20);
    let len = file_len(&rt);
    append(&partitions[0], 1, "b").expect("space");
    assert!(file_len(&rt) > len);
}

#[test]
fn a_full_disk_delays_the_fsync_of_buffered_records_and_nothing_else() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partition, len) = with_buffered_record(&rt);
    let read = stored_bytes(&partition);
    rt.sim_disk().set_free(0);
    rt.advance(Duration::from_secs(181));
    group_commit.maintain();
    rt.advance(Duration::from_secs(1));
    partition.lock().log.publish_start();
    rt.block_on(partition.sync_now());
    assert_eq!(
        (partition.status(), file_len(&rt)),
        (crate::Status::Online, len)
    );
    assert_eq!(stored_bytes(&partition), read);
    assert_eq!(partition.with_log(Log::checkpoint).synced, Offset(1));
    rt.sim_disk().set_free(1 << 30);
    group_commit.maintain();
    rt.advance(Duration::from_secs(1));
    assert!(file_len(&rt) > len && rt.sim_disk().is_clean("orders-0/0.msg"));
}

#[test]
fn closing_on_a_full_disk_leaves_the_buffered_records_to_the_journal() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partition, _) = with_buffered_record(&rt);
    rt.sim_disk().set_free(0);
    assert!(!rt.block_on(partition.close()).clean);
    rt.block_on(group_commit.journal().close())
        .expect("no fault");
    assert_eq!(highwater_log::needs_replay(rt.disk()), Ok(true));
}

#[test]
fn the_journal_restores_an_acknowledged_record_whose_delayed_write_fails() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (_group_commit, partition, _) = with_buffered_record(&rt);
    let read = stored_bytes(&partition);
    rt.sim_disk().fail_appends(1);
    rt.advance(SYNC);
    assert!(partition.with_log(Log::awaits_replay));
    rt.advance(Duration::from_secs(5));
    assert_eq!(partition.status(), crate::Status::Online);
    assert_eq!(stored_bytes(&partition), read);
}

/// Partitions with the records 0 and 1 in a journal that may take `partition.meta`.
fn with_two_records(rt: &TestRuntime, count: u32) -> (Arc<GroupCommit>, Vec<TestPartition>) {
    let (group_commit, partitions) = journaled(rt, count);
    group_commit.journal().allow_encoded();
    for partition in &partitions {
        while partition.offsets().end < Offset(2) {
            append(partition, partition.offsets().end.0 as i32, "a").expect("space");
        }
    }
    rt.advance(10 * SYNC);
    (group_commit, partitions)
}

fn delete_before(rt: &TestRuntime, partitions: &[TestPartition], to: u64) {
    let limit = Duration::from_secs(1);
    let all = (partitions.iter())
        .map(|partition| Box::pin(partition.delete_records(Some(Offset(to)), limit)) as _);
    let results: Vec<Result<Offset, crate::OffsetError>> =
        rt.block_on(highwater_runtime::task::join_all(all.collect()));
    for result in results {
        assert_eq!(result.expect("it is deleted"), Offset(to));
    }
}

/// The log start offset of partition 0 after a power loss and a replay.
fn start_after_power_loss(rt: &TestRuntime) -> Option<Offset> {
    let copy = highwater_runtime::Disk::new(rt.sim_disk().durable_copy());
    highwater_journal::replay_in_place(&copy, highwater_log::decode_entry).expect("no fault");
    highwater_log::stored_start(&copy.read("orders-0/partition.meta").ok()?, TOPIC)
}

#[test]
fn one_write_makes_the_log_starts_of_all_partitions_durable() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (_group_commit, partitions) = with_two_records(&rt, 20);
    let before = rt.sim_disk().counts().syncs;
    delete_before(&rt, &partitions, 1);
    assert_eq!(rt.sim_disk().counts().syncs - before, 1);
    assert_eq!(start_after_power_loss(&rt), Some(Offset(1)));
    assert_eq!(highwater_log::needs_replay(rt.disk()), Ok(true));
}

#[test]
fn replay_does_not_put_a_log_start_back_that_a_sync_job_has_advanced() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partitions) = with_two_records(&rt, 1);
    delete_before(&rt, &partitions, 1);
    rt.sim_disk().set_free(200 << 20);
    group_commit.journal().set_limit(64 << 20);
    delete_before(&rt, &partitions, 2);
    assert_eq!(start_after_power_loss(&rt), Some(Offset(2)));
}

#[test]
fn a_log_start_leaves_the_journal_when_its_run_is_old_and_at_shutdown() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let (group_commit, partitions) = with_two_records(&rt, 1);
    delete_before(&rt, &partitions, 1);
    rt.advance(Duration::from_secs(181));
    group_commit.maintain();
    rt.advance(Duration::from_secs(1));
    assert_eq!(highwater_log::needs_replay(rt.disk()), Ok(false));
    delete_before(&rt, &partitions, 2);
    assert_eq!(rt.block_on(partitions[0].close()).log_start, Offset(2));
    assert_eq!(highwater_log::needs_replay(rt.disk()), Ok(false));
}
