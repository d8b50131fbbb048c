//! Intact data of a later release is reported, and is never truncated, replaced or removed.

use highwater_record::SegmentHeader;
use highwater_record::testing::{edit_frame, with_next_version};
use highwater_runtime::DiskError;

use super::*;
use crate::{LogError, OfflineLog, ReadError, coding};

const SEALED: &str = "orders-0/0.msg";
const ACTIVE: &str = "orders-0/1.msg";
const BATCH_AT: usize = SegmentHeader::LEN;
/// In a first frame without key and headers: the positions of the frame's version, its unused flags,
/// and the kind, version and `present` bits of the batch facts.
const VERSION_BYTES: [usize; 5] = [16, 17, 43, 44, 45];

/// Writes two segments with a batch of two records each. Then replaces the content of `path` from
/// `at` on with the result of `edit`.
fn edited_log(
    path: &str,
    at: usize,
    edit: impl FnOnce(&[u8]) -> Vec<u8>,
) -> (TestRuntime, LogCheckpoint) {
    let rt = TestRuntime::new(1);
    let mut log = create_synced(&rt);
    append(&mut log, &["a", "b"]);
    log.roll(NOW_MS).expect("space");
    append(&mut log, &["c", "d"]);
    sync(&rt, &mut log);
    let (checkpoint, rt) = (log.checkpoint(), rt.kill());
    let old = rt.disk().read(path).expect("it exists");
    let new = [&old[..at], &edit(&old[at..])].concat();
    rt.block_on(rt.disk().publish(path, new.into()))
        .expect("space");
    (rt, checkpoint)
}

#[track_caller]
fn assert_rejected(path: &str, at: usize, edit: impl FnOnce(&[u8]) -> Vec<u8>) {
    let (rt, _) = edited_log(path, at, edit);
    let files = || (rt.disk().list("orders-0"), rt.disk().read(path));
    let (before, error) = (files(), DiskError::unknown_format(path));
    assert_eq!(
        try_open(&rt, None, false).err(),
        Some(LogError::Disk(error.clone()))
    );
    assert_eq!(files(), before);
    if at == 0 {
        assert_eq!(OfflineLog::open(rt.disk(), "orders-0").err(), Some(error));
    }
}

#[test]
fn recovery_rejects_an_unknown_version_flag_or_kind_in_a_header_or_a_batch() {
    for path in [SEALED, ACTIVE] {
        for (at, byte) in VERSION_BYTES
            .iter()
            .flat_map(|flag| [(0, *flag), (BATCH_AT, *flag)])
        {
            assert_rejected(path, at, |bytes| {
                edit_frame(bytes, |frame| frame[byte] |= 0x40)
            });
        }
    }
}

#[test]
fn recovery_rejects_a_newer_frame_inside_a_batch() {
    assert_rejected(ACTIVE, BATCH_AT + batch(&["c"]).len(), with_next_version);
}

#[test]
fn the_same_bytes_without_a_valid_crc_are_a_torn_tail() {
    for byte in VERSION_BYTES {
        let (rt, _) = edited_log(ACTIVE, BATCH_AT + byte, |bytes| {
            [&[bytes[0] | 0x40], &bytes[1..]].concat()
        });
        assert_eq!(values(&open(&rt, None, false).0), ["a", "b"], "byte {byte}");
    }
}

#[test]
fn a_longer_segment_header_is_not_mistaken_for_a_torn_one() {
    let add_field = |frame: &mut Vec<u8>| {
        frame.insert(BATCH_AT - 4, 7);
        // `total_len`, `protocol_data_len`, `frames_len` and `header_version`.
        [11, 42, 61, 80].into_iter().for_each(|at| frame[at] += 1);
    };
    assert_rejected(ACTIVE, 0, |bytes| edit_frame(bytes, add_field));
}

#[test]
fn a_newer_packed_file_is_rejected() {
    assert_rejected(SEALED, 0, |_| {
        coding::finish(b"HWPACKED\x03\0\0\0\0"[..].into()).to_vec()
    });
}

#[test]
fn a_newer_partition_meta_or_producer_snapshot_is_rejected() {
    for (path, magic) in [
        ("orders-0/partition.meta", b"HWPM"),
        ("orders-0/2.producers", b"HWPS"),
    ] {
        assert_rejected(path, 0, |_| {
            coding::finish(coding::begin(*magic, 2)).to_vec()
        });
    }
}

#[test]
fn a_read_and_a_scrub_report_a_newer_frame_before_the_recovery_point() {
    let (rt, checkpoint) = edited_log(SEALED, BATCH_AT, with_next_version);
    let (log, _) = open(&rt, Some(checkpoint), false);
    let read = log.read(Offset::ZERO, log.end(), 300, true);
    assert_eq!(
        read.err(),
        Some(ReadError::Disk(DiskError::unknown_format(SEALED)))
    );
    let scrub = log
        .local()
        .begin_scrub(&rt, SegmentNo(0))
        .expect("it opens");
    let found = rt.block_on(scrub.expect("it is sealed").step());
    assert!(found.is_err_and(|error| error.is_unknown_format()));
}
