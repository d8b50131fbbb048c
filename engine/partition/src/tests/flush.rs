//! When a partition with `durability=replicated` fsyncs.

use super::*;

/// A partition whose first record is being fsynced, and whose second one arrived meanwhile.
fn appended_during_a_flush(rt: &TestRuntime) -> TestPartition {
    let partition = create(rt, ONE);
    partition.reconfigure(PartitionConfig {
        fsync: false,
        ..config()
    });
    partition.apply_partition_state(&led_by(ONE, 1, &[ONE]), None);
    rt.advance(SYNC * 10);
    append(&partition, 0, "a").expect("space");
    partition.flush();
    rt.advance(SYNC / 2);
    append(&partition, 1, "b").expect("space");
    partition
}

#[test]
fn records_appended_during_a_flush_wait_for_the_next_one() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = appended_during_a_flush(&rt);
    rt.advance(SYNC * 10);
    assert_eq!(partition.with_log(Log::synced), Offset(1));
}

#[test]
fn a_flush_that_is_due_during_the_previous_one_is_not_skipped() {
    let rt = TestRuntime::with_sync_time(1, SYNC);
    let partition = appended_during_a_flush(&rt);
    partition.flush();
    rt.advance(SYNC * 10);
    assert_eq!(partition.with_log(Log::synced), Offset(2));
}
