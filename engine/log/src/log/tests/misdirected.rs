//! Every reader rejects a batch of another partition, although its offsets and length fit.

use highwater_record::{Corrupt, CorruptReason};
use highwater_runtime::DiskBackend;

use super::*;
use crate::segment::FIRST_BATCH_AT;
use crate::{CorruptionKind, Finding, ReadError, ReplicaError, stored_crc_seed, verify};

const MISMATCH: Corrupt = Corrupt {
    at: Position(FIRST_BATCH_AT),
    reason: CorruptReason::FrameCrc,
};

/// Returns the first batch of partition 1.
fn foreign_batch() -> StagedBatch {
    let mut foreign = batch(&["x", "y"]);
    foreign.assign(CrcSeed::new(TOPIC, 1), Offset::ZERO, LeaderEpoch(0));
    foreign
}

/// Writes a log of two segments and overwrites its first batch with that of partition 1. Returns
/// the restarted runtime and the log's checkpoint.
fn misdirected() -> (TestRuntime, LogCheckpoint) {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let mut own = batch(&["a", "b"]);
    log.append(&mut own, LeaderEpoch(0), NOW_MS).expect("space");
    log.roll(NOW_MS).expect("space");
    sync(&rt, &mut log);
    let checkpoint = log.checkpoint();
    drop(log);
    let (rt, foreign) = (rt.kill(), foreign_batch());
    assert_eq!(foreign.len(), own.len());
    let disk = rt.sim_disk();
    assert!(disk.misdirect_write("orders-0/0.msg", FIRST_BATCH_AT, foreign.bytes()));
    (rt, checkpoint)
}

#[test]
fn a_read_reports_a_batch_of_another_partition() {
    let (rt, checkpoint) = misdirected();
    let (log, _) = open(&rt, Some(checkpoint), false);
    let got = log.read(Offset::ZERO, log.end(), usize::MAX, true);
    assert!(
        matches!(got, Err(ReadError::Corrupt { corrupt, .. }) if corrupt == MISMATCH),
        "{got:?}"
    );
}

#[test]
fn recovery_truncates_at_a_batch_of_another_partition() {
    let (rt, _) = misdirected();
    let (log, report) = open(&rt, None, false);
    assert_eq!(log.end(), Offset::ZERO);
    assert_eq!(
        report.truncated_at,
        Some(("orders-0/0.msg".to_owned(), MISMATCH))
    );
}

#[test]
fn a_scrub_reports_a_batch_of_another_partition() {
    let (rt, checkpoint) = misdirected();
    let (log, _) = open(&rt, Some(checkpoint), false);
    let scrub = log
        .local()
        .begin_scrub(&rt, SegmentNo(0))
        .expect("the file opens");
    let got = rt.block_on(scrub.expect("the segment is sealed").step());
    let reason = got.err().map(|corruption| corruption.reason);
    assert_eq!(reason, Some(CorruptionKind::Record(MISMATCH.reason)));
}

#[test]
fn a_follower_rejects_a_batch_of_another_partition() {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    let segment = log.local().active_segment();
    let got = log.append_replicated(foreign_batch().bytes(), segment, LeaderEpoch(0), NOW_MS);
    let at = Position(0);
    assert_eq!(got, Err(ReplicaError::from(Corrupt { at, ..MISMATCH })));
    assert_eq!(log.end(), Offset::ZERO);
}

#[test]
fn verify_takes_the_partition_from_partition_meta_and_not_from_the_segment() {
    let (rt, _) = misdirected();
    let disk = rt.sim_disk();
    let segment = disk.read("orders-0/0.msg").expect("the file exists");
    let header = highwater_record::SegmentHeader::decode(&segment);
    let mut header = header.expect("valid").expect("complete");
    header.partition = 1;
    assert!(disk.misdirect_write("orders-0/0.msg", 0, &header.encode()));
    assert_eq!(stored_crc_seed(rt.disk(), "orders-0"), Ok(crc_seed()));
    let findings = verify(rt.disk(), "orders-0").expect("no I/O error");
    let (file, corrupt) = ("0.msg".to_owned(), MISMATCH);
    assert_eq!(findings.first(), Some(&Finding::Corrupt { file, corrupt }));
}
