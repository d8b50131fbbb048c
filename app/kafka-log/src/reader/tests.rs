//! Builds small partition directories and reads them back.

mod continuity;
mod faults;
mod files;
mod formats;
mod mutation;
mod seek;

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use bytes::Bytes;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use highwater_record::crc;
use highwater_types::Offset;

use crate::{DataDir, FaultClass, FaultKind, Partition, Reader, Start, Summary};

/// A data directory with the partition `t-0`, after a crash.
struct Fixture(tempfile::TempDir);

impl Fixture {
    fn new() -> Self {
        let fixture = Self(tempfile::tempdir().expect("a temporary directory"));
        fs::create_dir(fixture.path("")).expect("a new directory");
        fixture.write("../meta.properties", b"");
        fixture
    }

    /// With one segment, at offset 0.
    fn of(log: &[u8]) -> Self {
        let fixture = Self::new();
        fixture.segment(0, log);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join("t-0").join(name)
    }

    fn write(&self, name: &str, content: &[u8]) {
        // Overwriting a file makes ext4 flush it, which is slow.
        let _ = fs::remove_file(self.path(name));
        fs::write(self.path(name), content).expect("it can be written");
    }

    /// Writes a segment with empty indexes.
    fn segment(&self, base: u64, log: &[u8]) {
        self.write(&name(base, "log"), log);
        self.write(&name(base, "index"), b"");
        self.write(&name(base, "timeindex"), b"");
    }

    fn shut_down_cleanly(&self) {
        self.write("../.kafka_cleanshutdown", b"");
    }

    fn open(&self) -> Partition {
        let dir = DataDir::open(self.0.path()).expect("a data directory");
        let partition = dir.partition("t", 0).expect("it is listed");
        partition.open().expect("it is readable")
    }

    fn summary(&self) -> Summary {
        let summary = self.open().read(Start::LogStart).finish();
        summary.expect("it is readable")
    }

    fn offsets(&self) -> Vec<u64> {
        offsets(self.open().read(Start::LogStart))
    }

    fn faults(&self) -> Vec<(u64, FaultKind, FaultClass)> {
        let faults = self.summary().faults;
        let faults = faults.listed().iter();
        faults
            .map(|it| (it.position.0, it.kind, it.class))
            .collect()
    }
}

fn name(base: u64, extension: &str) -> String {
    format!("{base:020}.{extension}")
}

fn offsets(mut reader: Reader<'_>) -> Vec<u64> {
    let mut offsets = Vec::new();
    while let Some(batch) = reader.next_batch().expect("it is readable") {
        offsets.extend(batch.records().map(|record| record.offset.0));
    }
    offsets
}

/// A batch without a leader epoch, with one record per timestamp.
fn wire_batch(base: i64, timestamps: &[i64]) -> WireBatch {
    let record = |at: &i64| WireRecord::new(*at, None, Some(Bytes::from_static(b"value")));
    let mut batch = WireBatch::of(timestamps.iter().map(record).collect());
    batch.header.base_offset = base;
    for record in &mut batch.records {
        record.offset += base;
    }
    batch
}

fn v2(base: i64, timestamps: &[i64]) -> Vec<u8> {
    batch::write(&wire_batch(base, timestamps), Codec::None).to_vec()
}

/// A v0 or v1 message with a null key. In v1, its timestamp is 1000 more than `offset`.
fn message(magic: u8, attributes: u8, offset: i64, value: &[u8]) -> Vec<u8> {
    let mut bytes = [&offset.to_be_bytes()[..], &[0; 8], &[magic, attributes]].concat();
    if magic == 1 {
        bytes.extend((1000 + offset).to_be_bytes());
    }
    bytes.extend((-1i32).to_be_bytes());
    bytes.extend((value.len() as i32).to_be_bytes());
    bytes.extend(value);
    seal(&mut bytes);
    bytes
}

/// Sets the length and the checksum of one batch.
fn seal(bytes: &mut [u8]) {
    let length = bytes.len() as u32 - 12;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    let (at, sum) = if bytes[16] == 2 {
        (17, crc::crc32c(&bytes[21..]))
    } else {
        let mut sum = flate2::Crc::new();
        sum.update(&bytes[16..]);
        (12, sum.sum())
    };
    bytes[at..at + 4].copy_from_slice(&sum.to_be_bytes());
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(bytes).expect("into memory");
    encoder.finish().expect("into memory")
}

/// Wrappers in every codec and framing, of inner messages with these offset fields.
fn wrappers(magic: u8, offset: i64, inner: &[i64]) -> [Vec<u8>; 4] {
    let inner = inner.iter().flat_map(|at| message(magic, 0, *at, b"value"));
    let inner: Vec<u8> = inner.collect();
    let len = u8::try_from(inner.len()).ok().filter(|len| *len < 128);
    let len = len.expect("the length is a varint of one byte");
    // One literal, and one uncompressed block.
    let snappy = [&[len, 60 << 2, len - 1][..], &inner].concat();
    let xerial = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01\0\0\0";
    let framed = [&xerial[..], &[len + 3], &snappy].concat();
    let checksum = if magic == 0 { 0x1a } else { 0x82 };
    let header = [
        0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, checksum, len, 0, 0, 0x80,
    ];
    let lz4 = [&header[..], &inner, &[0; 4]].concat();
    [(1, gzip(&inner)), (2, snappy), (2, framed), (3, lz4)]
        .map(|(codec, value)| message(magic, codec, offset, &value))
}

/// Three segments of ten batches of two records, with complete indexes. The timestamps are
/// distinct, and rise with setbacks.
fn indexed() -> Fixture {
    let fixture = Fixture::new();
    for base in [0, 20, 40] {
        let (mut log, mut index, mut times, mut max) = (Vec::new(), Vec::new(), Vec::new(), -1);
        for first in (base..base + 20).step_by(2) {
            let timestamps = [first, first + 1].map(timestamp_at);
            let relative = (first + 1 - base) as u32;
            index.extend([relative, log.len() as u32].map(u32::to_be_bytes).concat());
            if timestamps[0].max(timestamps[1]) > max {
                max = timestamps[0].max(timestamps[1]);
                times.extend([&max.to_be_bytes()[..], &relative.to_be_bytes()].concat());
            }
            log.extend(v2(first as i64, &timestamps));
        }
        fixture.write(&name(base, "log"), &log);
        fixture.write(&name(base, "index"), &index);
        fixture.write(&name(base, "timeindex"), &times);
    }
    fixture
}

fn timestamp_at(offset: u64) -> i64 {
    (100 + 2 * offset + if offset % 7 == 0 { 15 } else { 0 }) as i64
}

/// Asserts that a seek in [`indexed`] finds the right records, for every `step`th start.
fn assert_seeks(fixture: &Fixture, step: usize, context: &str) {
    let log = fixture.open();
    for offset in (0..62).step_by(step) {
        let found = offsets(log.seek(Start::Offset(Offset(offset))));
        assert_eq!(found, Vec::from_iter(offset..60), "{context}");
    }
    for timestamp in (99..240).step_by(step) {
        let expected = (0..60).skip_while(|offset| timestamp_at(*offset) < timestamp);
        let found = offsets(log.seek(Start::Timestamp(timestamp)));
        assert_eq!(found, Vec::from_iter(expected), "{context}, at {timestamp}");
    }
}
