//! Tests of the files that the writer produces.

use std::fs;

use bytes::{Buf, Bytes};
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use highwater_record::{BatchFacts, TransactionMarker, TransactionOutcome, crc};
use highwater_types::{ProducerId, TopicId};
use tempfile::TempDir;

use super::*;
use crate::{DataDir, Start};

const NOW_MS: i64 = 1_700_000_000_000;

/// A written partition directory.
struct Written {
    root: TempDir,
    log: WrittenLog,
}

impl Written {
    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.root.path().join("t-0").join(name)).expect("the file exists")
    }

    fn file(&self, base: i64, extension: &str) -> Vec<u8> {
        self.read(&format!("{base:020}.{extension}"))
    }

    fn batches(&self, base: i64) -> Vec<WireBatch> {
        batch::read(&self.file(base, "log")).expect("the batches are valid")
    }

    fn segment_bases(&self) -> Vec<i64> {
        let entries = fs::read_dir(self.root.path().join("t-0")).expect("the directory exists");
        let names = entries.map(|entry| entry.expect("an entry").file_name());
        let base = |name: std::ffi::OsString| name.to_str()?.strip_suffix(".log")?.parse().ok();
        let mut bases: Vec<i64> = names.filter_map(base).collect();
        bases.sort_unstable();
        bases
    }

    /// The `.txnindex` entries without their version.
    fn aborted(&self, base: i64) -> Vec<[i64; 4]> {
        let entry = |mut bytes: &[u8]| {
            assert_eq!(bytes.get_i16(), 0);
            [(); 4].map(|()| bytes.get_i64())
        };
        self.file(base, "txnindex").chunks(34).map(entry).collect()
    }
}

fn options(log_start: u64) -> PartitionOptions {
    PartitionOptions {
        topic_id: TopicId([7; 16]),
        log_start: Offset(log_start),
        keeps_epochs: false,
        now_ms: NOW_MS,
    }
}

/// Writes each slice of batches as one segment. Producer 1 has decided to commit.
fn write(options: PartitionOptions, segments: &[&[WireBatch]]) -> Written {
    let root = tempfile::tempdir().expect("a temporary directory");
    let mut writer = PartitionWriter::create(&root.path().join("t-0"), options).expect("created");
    for batches in segments {
        writer.roll();
        for batch in *batches {
            let wire = batch::write(batch, Codec::None);
            writer.append(&wire).expect("the batch is in order");
        }
    }
    let log = writer.finish(&[ProducerId(1)]).expect("written");
    Written { root, log }
}

fn placed(mut batch: WireBatch, base: i64) -> WireBatch {
    batch.header.base_offset = base;
    for record in &mut batch.records {
        record.offset += base;
    }
    batch
}

/// A batch of `count` records of 1000 bytes.
fn data(base: i64, count: usize, timestamp: i64) -> WireBatch {
    let record = WireRecord::new(timestamp, None, Some(vec![b'x'; 1000].into()));
    placed(WireBatch::of(vec![record; count]), base)
}

fn empty(base: i64, last: i64) -> WireBatch {
    let mut batch = placed(WireBatch::of(Vec::new()), base);
    batch.header.last_offset_delta = (last - base) as i32;
    batch
}

fn in_epoch(mut batch: WireBatch, epoch: i32) -> WireBatch {
    batch.header.leader_epoch = epoch;
    batch
}

fn transactional(base: i64, producer: i64) -> WireBatch {
    let mut batch = data(base, 1, NOW_MS).with_producer(producer, 0, 0);
    batch.header.attributes = BatchFacts::TRANSACTIONAL;
    batch
}

fn marker(base: i64, producer: i64, outcome: TransactionOutcome) -> WireBatch {
    let marker = TransactionMarker {
        outcome,
        coordinator_epoch: 0,
    };
    let (key, value) = marker.key_and_value();
    let [key, value] = [&key[..], &value].map(|bytes| Some(Bytes::copy_from_slice(bytes)));
    let batch = WireBatch::of(vec![WireRecord::new(NOW_MS, key, value)]);
    let mut batch = placed(batch, base).with_producer(producer, 0, -1);
    batch.header.attributes = BatchFacts::TRANSACTIONAL | BatchFacts::CONTROL;
    batch
}

#[test]
fn the_reader_finds_the_same_batches_and_no_corruption() {
    let first: Vec<_> = (0..9).map(|n| data(5 * n, 3, 100 - n)).collect();
    let second = [
        transactional(50, 5),
        data(51, 9, 200),
        marker(60, 5, TransactionOutcome::Abort),
        empty(61, 70),
    ];
    let written = write(options(1), &[&first, &second]);
    let of = TopicPartition {
        topic: "t".into(),
        partition: 0,
    };
    write_checkpoints(written.root.path(), &[(of, written.log)]).expect("written");

    let dir = DataDir::open(written.root.path()).expect("a data directory");
    let partition = dir.partitions[0].open().expect("a partition");
    let mut reader = partition.read(Start::LogStart);
    for expected in first.into_iter().chain(second) {
        let found = reader.next_batch().expect("readable").expect("a batch");
        assert!(found.raw == batch::write(&in_epoch(expected, 0), Codec::None));
    }
    let summary = reader.finish().expect("readable");
    assert_eq!(
        (summary.log_start, summary.log_end),
        (Offset(1), Offset(71))
    );
    assert_eq!(summary.aborted.len(), 1);
    // An export has no cleaner checkpoint that would explain the gap between the segments.
    let faults = summary
        .faults
        .listed()
        .iter()
        .map(|it| (it.kind.name(), it.class.name()));
    assert_eq!(Vec::from_iter(faults), [("gap", "note")]);
    assert_eq!(dir.faults.listed(), []);
}

#[test]
fn the_indexes_name_the_last_offsets_of_batches_and_end_with_the_largest_timestamp() {
    let timestamps = [10, 30, 20, 20, 25, 40];
    let batches: Vec<_> = (0..6)
        .map(|n| data(100 + 3 * n, 3, timestamps[n as usize]))
        .collect();
    let written = write(options(100), &[&batches]);
    let len = batch::write(&batches[0], Codec::None).len() as i64;
    let index = written.file(100, "index");
    let entry = |mut bytes: &[u8]| (bytes.get_i32(), i64::from(bytes.get_i32()));
    let index: Vec<_> = index.chunks(8).map(entry).collect();
    assert_eq!(index, [(8, 2 * len), (14, 4 * len)]);
    let times = written.file(100, "timeindex");
    let entry = |mut bytes: &[u8]| (bytes.get_i64(), bytes.get_i32());
    let times: Vec<_> = times.chunks(12).map(entry).collect();
    assert_eq!(times, [(30, 5), (40, 17)]);
}

#[test]
fn an_aborted_transaction_is_indexed_in_the_segment_of_its_marker() {
    let first = [transactional(0, 5), transactional(1, 6)];
    let second = [
        marker(2, 5, TransactionOutcome::Abort),
        marker(3, 6, TransactionOutcome::Commit),
        marker(4, 7, TransactionOutcome::Abort),
    ];
    let written = write(options(0), &[&first, &second]);
    assert_eq!(written.aborted(2), [[5, 0, 2, 1]]);
}

#[test]
fn open_transactions_are_committed_if_decided_and_otherwise_aborted() {
    let written = write(options(0), &[&[transactional(0, 2), transactional(1, 1)]]);
    let markers = written.batches(0).split_off(2);
    let markers: Vec<_> = markers.into_iter().map(|batch| batch.records).collect();
    let expected = [
        marker(2, 2, TransactionOutcome::Abort).records,
        marker(3, 1, TransactionOutcome::Commit).records,
    ];
    assert_eq!(markers, expected);
    assert_eq!(written.aborted(0), [[2, 0, 2, 1]]);
    assert_eq!(written.log.end, Offset(4));
}

#[test]
fn snapshots_have_the_live_producers_except_at_the_log_end() {
    let expired = data(0, 1, 5).with_producer(3, 0, 0);
    let mut wrapping = data(1, 3, NOW_MS).with_producer(4, 2, i32::MAX - 1);
    wrapping.header.attributes = BatchFacts::TRANSACTIONAL;
    let written = write(options(0), &[&[expired, wrapping], &[data(4, 1, NOW_MS)]]);

    let snapshot = written.file(4, "snapshot");
    let mut rest = &snapshot[..];
    assert_eq!(rest.get_i16(), 1);
    assert_eq!(rest.get_u32(), crc::crc32c(&snapshot[6..]));
    assert_eq!((rest.get_i32(), rest.get_i64(), rest.get_i16()), (1, 4, 2));
    assert_eq!((rest.get_i32(), rest.get_i64(), rest.get_i32()), (0, 3, 2));
    assert_eq!((rest.get_i64(), rest.get_i32()), (NOW_MS, -1));
    assert_eq!((rest.get_i64(), rest.len()), (1, 0));
    assert_eq!(written.file(6, "snapshot")[6..], [0; 4]);
}

#[test]
fn epochs_are_zero_unless_they_are_kept() {
    let batches = [in_epoch(data(0, 3, 1), 4), in_epoch(data(3, 1, 1), 9)];
    for (keeps_epochs, epochs, checkpoint) in [
        (false, [0, 0], "0\n1\n0 2\n"),
        (true, [4, 9], "0\n2\n4 2\n9 3\n"),
    ] {
        let options = PartitionOptions {
            keeps_epochs,
            ..options(2)
        };
        let written = write(options, &[&batches]);
        let found = written.batches(0);
        assert_eq!([0, 1].map(|n| found[n].header.leader_epoch), epochs);
        assert_eq!(
            written.read("leader-epoch-checkpoint"),
            checkpoint.as_bytes()
        );
    }
}

#[test]
fn an_empty_batch_is_written_only_with_a_producer_or_at_the_log_end() {
    let with_producer = empty(6, 6).with_producer(1, 0, 0);
    let batches = [
        empty(0, 4),
        data(5, 1, 1),
        with_producer,
        empty(7, 8),
        empty(9, 11),
    ];
    let written = write(options(0), &[&batches]);
    let found = written.batches(0);
    let bases: Vec<_> = found.iter().map(|it| it.header.base_offset).collect();
    assert_eq!(bases, [5, 6, 9]);
    assert_eq!(written.segment_bases(), [0, 12]);
}

#[test]
fn a_segment_spans_less_than_2_to_the_31_offsets() {
    let far = i64::from(i32::MAX);
    let batches = [data(0, 1, 1), data(far, 1, 2), data(far + 1, 1, 3)];
    let written = write(options(0), &[&batches]);
    assert_eq!(written.segment_bases(), [0, far + 1, far + 2]);
}

#[test]
fn a_segment_without_timestamps_continues_with_the_next() {
    let segments: [&[_]; 3] = [&[data(0, 1, -1)], &[data(1, 1, 5)], &[data(2, 1, 6)]];
    assert_eq!(write(options(0), &segments).segment_bases(), [0, 2, 3]);
}

#[test]
fn a_log_without_records_keeps_its_start_offset() {
    let written = write(options(9), &[&[data(0, 3, 1)]]);
    assert_eq!(written.segment_bases(), [9]);
    assert_eq!((written.log.start, written.log.end), (Offset(9), Offset(9)));
}

#[test]
fn an_overlapping_batch_is_rejected() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let mut writer =
        PartitionWriter::create(&root.path().join("t-0"), options(0)).expect("created");
    let mut append = |base| writer.append(&batch::write(&data(base, 3, 1), Codec::None));
    append(0).expect("the first batch");
    assert!(matches!(append(2), Err(WriteError::Order { end: 3, .. })));
}
