//! The files of a partition and of the data directory, the journal, the key index and remote objects.

use bytes::BytesMut;
use highwater_journal::Journal;
use highwater_log::{
    BatchSelector, EncodedLimits, Log, LogConfig, OpenOptions, ReadError, SegmentCompression,
    SegmentVerifier,
};
use highwater_record::columns::{first_since, from_columns, to_columns};
use highwater_record::{CrcSeed, Headers, StoredBatch};
use highwater_runtime::{Disk, Kv};
use highwater_sim_runtime::TestRuntime;
use highwater_types::{Offset, Position, TopicId, TopicPartition};

use crate::{Decoder, checksums, files, parts};

/// The decoders of this target.
pub const DECODERS: &[Decoder] = &[
    Decoder::new("stored-batch", stored_batch),
    Decoder::new("columns", columns),
    Decoder::new("encoded-block", encoded_block).with_mib(16),
    Decoder::new("partition", partition).with_mib(16),
    Decoder::new("small-file", small_file),
    Decoder::new(
        "index-entry",
        |input| matches!(parts(input)[..], [key, value] if highwater_log::fuzz::index_entry(key, value)),
    ),
    Decoder::new("journal", journal).with_mib(32),
    Decoder::new("key-index", |input| {
        highwater_broker::fuzz::key_index(TestRuntime::new(1).disk(), input)
    })
    .with_mib(4),
    Decoder::new("remote-object", highwater_remote::fuzz::object),
];

/// The directory of the only partition.
pub const DIR: &str = "t-0";
/// The file to which the journal may append.
pub const JOURNALED_FILE: &str = "t-0/0.msg";
/// The time of every operation.
pub const NOW_MS: i64 = 1_000_000;
/// The topic of the only partition.
pub const TOPIC: TopicId = TopicId([7; 16]);

/// The CRC seed of the only partition.
pub fn crc_seed() -> CrcSeed {
    CrcSeed::new(TOPIC, 0)
}

/// Creates the log of the only partition.
pub fn create(runtime: &TestRuntime, kv: Option<&Kv>) -> Log {
    Log::create(runtime, kv, &name(), TOPIC, config(), NOW_MS).expect("the disk is empty")
}

fn name() -> TopicPartition {
    TopicPartition {
        topic: "t".into(),
        partition: 0,
    }
}

fn config() -> LogConfig {
    let mut config = LogConfig {
        segment_bytes: 1_000,
        index_bytes: 200,
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    };
    (config.packing.compression, config.packing.delay_ms) = (SegmentCompression::Zstd, 0);
    config
}

pub(crate) fn read_all(log: &Log) -> Result<(), ReadError> {
    let mut from = log.start();
    while from < log.end() {
        let end = log.read(from, log.end(), 300, true)?.end;
        assert!(end > from, "a read at {from} makes no progress");
        from = end;
    }
    log.offset_for_time(NOW_MS, log.end()).map(drop)
}

/// A batch that verifies can be served, compacted and packed.
fn stored_batch(input: &[u8]) -> bool {
    let parse = |bytes| {
        StoredBatch::parse(bytes, Position(0), crc_seed())
            .ok()
            .flatten()
    };
    let bytes = checksums::frames(input);
    if let Some(batch) = parse(input).filter(|it| it.verify().is_ok()) {
        assert!(
            bytes.starts_with(batch.bytes),
            "a wrong checksum was accepted"
        );
    }
    let Some(batch) = parse(&bytes) else {
        return false;
    };
    for frame in batch.frames().map_while(Result::ok) {
        assert!(Headers::new(frame.headers).count() <= frame.headers.len());
        highwater_frontend_mqtt::fuzz::message(&frame);
    }
    if batch.verify().is_err() {
        return false;
    }
    let _ = (batch.head.end_offset(), batch.head.facts.last_sequence());
    let _ = highwater_protocol_kafka::batch::encode(
        &batch,
        batch.head.base_offset(),
        usize::MAX,
        &mut BytesMut::new(),
    );
    let rewritten = batch.retain(None, |_| true).expect("verified");
    assert_eq!(parse(&rewritten).map(|it| it.verify()), Some(Ok(())));
    let columns = to_columns(batch.bytes, Position(0), crc_seed()).expect("verified");
    assert_eq!(
        from_columns(&columns, batch.bytes.len()).as_deref(),
        Some(batch.bytes)
    );
    true
}

/// The length of the batches, and the decompressed content of a packed block.
fn columns(input: &[u8]) -> bool {
    input.split_first_chunk().is_some_and(|(len, columns)| {
        if let Some((prefix, rest)) = columns.split_first_chunk() {
            _ = first_since(prefix, rest, highwater_types::Offset::ZERO, i64::MAX);
        }
        from_columns(columns, u16::from_be_bytes(*len).into()).is_some()
    })
}

/// An encoded block, which is unpacked, and from which Fetch copies consecutive batches.
fn encoded_block(input: &[u8]) -> bool {
    const PLAIN_BYTES_MAX: usize = 64 << 10;
    let limits = EncodedLimits {
        max_bytes: PLAIN_BYTES_MAX,
        at_least_one: true,
        min_bytes: 0,
        allows_zstd: true,
    };
    let mut selector = BatchSelector::new(crc_seed(), Offset(0)..Offset::MAX, limits, input.len());
    selector.add_block(&input.to_vec().into(), PLAIN_BYTES_MAX);
    let batches = selector.finish().unwrap_or_default();
    assert!(
        batches
            .windows(2)
            .all(|pair| pair[0].end_offset == pair[1].base_offset)
    );
    highwater_log::decompress_batches(input, PLAIN_BYTES_MAX).is_some() && !batches.is_empty()
}

/// The files of a partition, which are verified, recovered and read.
fn partition(input: &[u8]) -> bool {
    let runtime = TestRuntime::new(1);
    let disk = runtime.disk();
    disk.create_dir(DIR).expect("the disk is empty");
    for (name, mut content) in files(input) {
        if name.ends_with(".msg") {
            checksums::segment(&mut content);
            let _ = highwater_log::unpack_intact_prefix(&content);
            let mut verifier = SegmentVerifier::new(Offset(0), Offset(5), crc_seed());
            let _ = content
                .chunks(300)
                .try_for_each(|it| verifier.add(it))
                .and_then(|()| verifier.finish());
        } else {
            checksums::trailing(&mut content);
        }
        write(disk, &format!("{DIR}/{name}"), &content);
    }
    let is_intact = highwater_log::verify(disk, DIR).is_ok_and(|findings| findings.is_empty());
    let options = OpenOptions {
        topic_id: TOPIC,
        config: config(),
        clean: false,
        checkpoint: None,
        page_cache_trusted: false,
    };
    let opened = Log::open(&runtime, None, &name(), options, NOW_MS);
    opened.is_ok_and(|(log, _)| read_all(&log).is_ok() && log.end() > log.start()) && is_intact
}

fn small_file(input: &[u8]) -> bool {
    let mut content = input.to_vec();
    checksums::trailing(&mut content);
    highwater_log::fuzz::small_file(&content)
}

/// The bodies of a manifest and of frames, which are replayed.
fn journal(input: &[u8]) -> bool {
    let parts = parts(input);
    let Some(files) = highwater_journal::fuzz::files(parts[0], &parts[1..parts.len().min(16)])
    else {
        return false;
    };
    let runtime = TestRuntime::new(1);
    for dir in [DIR, highwater_journal::DIR] {
        runtime.disk().create_dir(dir).expect("the disk is empty");
    }
    write(runtime.disk(), JOURNALED_FILE, b"");
    for (path, content) in files {
        write(runtime.disk(), &path, &content);
    }
    let _ = highwater_log::needs_replay(runtime.disk());
    runtime
        .block_on(Journal::open(&runtime, highwater_log::decode_entry, &|| ()))
        .is_ok_and(|(_, report)| report.bytes > 0)
}

/// Creates a file, unless the input has named it before.
fn write(disk: &Disk, path: &str, content: &[u8]) {
    if let Ok(file) = disk.create(path) {
        file.append(&[content]).expect("the disk works");
    }
}
