//! Encoded blocks: they restore the frames, and give Fetch its batches before and after the roll.

use bytes::BytesMut;
use highwater_batch::{BatchHeader, Codec, Compressor, WireBatch, encode, read};
use highwater_record::{MqttFields, TransactionMarker, TransactionOutcome};

use super::packed::pack_all;
use super::*;
use crate::{
    BatchCodec, BlockCodec, BlockEncoder, EncodedBatch, EncodedLimits, PackStep, PackingConfig,
    SegmentCompression, decompress_batches, is_encoded, unpack_intact_prefix,
};

const FILE: &str = "orders-0/0.msg";
const PARTIAL_FILE: &str = "orders-0/0.packed";
const ALL: EncodedLimits = EncodedLimits {
    allows_zstd: true,
    max_bytes: 1 << 30,
    at_least_one: true,
    min_bytes: 0,
};
/// A batch of this many records has about 20 KiB.
const COUNT: u64 = 100;

fn new_log(rt: &TestRuntime, batch_codec: BatchCodec) -> TestLog {
    let mut log = create_synced(rt);
    log.reconfigure(LogConfig {
        segment_bytes: 4 << 20,
        segment_ms: 1_000,
        packing: PackingConfig {
            compression: SegmentCompression::Zstd,
            batch_codec,
            ..PackingConfig::default()
        },
        ..config()
    });
    log
}

fn append_staged(log: &mut TestLog, mut batch: StagedBatch) {
    let appended = log.append(&mut batch, LeaderEpoch(3), NOW_MS);
    appended.expect("space");
}

/// Appends a batch that arrived in `codec`, with null, empty and long fields.
fn append_in(log: &mut TestLog, codec: Codec, count: u64) {
    let mut builder = BatchBuilder::new(Flags::default(), codec.wire(), None, 0);
    for offset in log.end().0..log.end().0 + count {
        let value = format!("{offset:0>300}");
        let fields = [
            Some(value.as_bytes()),
            Some(value.as_bytes()),
            None,
            Some(b""),
        ];
        builder.push(&NewRecord {
            timestamp: NOW_MS - offset as i64 % 7,
            key: fields[2 + offset as usize % 2],
            value: fields[offset as usize % 3],
            headers: [&[2, 2, b'h', 1][..], &[]][offset as usize % 2],
        });
    }
    append_staged(log, builder.finish());
}

fn append_marker(log: &mut TestLog) {
    let marker = TransactionMarker {
        outcome: TransactionOutcome::Commit,
        coordinator_epoch: 1,
    };
    let marker = StagedBatch::transaction_marker(ProducerId(4), ProducerEpoch(0), marker, NOW_MS);
    append_staged(log, marker);
}

/// Runs a pass up to `committed`. Returns whether one was due.
fn extend(rt: &TestRuntime, log: &mut TestLog, committed: Offset) -> bool {
    let Some(mut packer) = log.begin_extending(committed).expect("it opens") else {
        return false;
    };
    loop {
        let step = packer.step().expect("it is intact");
        log.create_packed_file(&mut packer).expect("space");
        rt.block_on(packer.write(rt)).expect("space");
        if step == PackStep::CaughtUp {
            log.pause_packing(packer);
            return true;
        }
        assert_eq!(step, PackStep::Continue);
    }
}

fn extend_to_end(rt: &TestRuntime, log: &mut TestLog) {
    let end = log.end();
    assert!(extend(rt, log, end));
}

/// Completes the packed file of a segment that is due.
fn write_packed(rt: &TestRuntime, log: &mut TestLog) -> Option<crate::PackedSegment> {
    let mut packer = log.begin_packing(log.end(), i64::MAX).expect("it opens")?;
    let mut step = PackStep::Continue;
    while step == PackStep::Continue {
        step = packer.step().expect("it is intact");
        log.create_packed_file(&mut packer).expect("space");
        rt.block_on(packer.write(rt)).expect("space");
    }
    Some(rt.block_on(packer.finish()).expect("it syncs"))
}

fn roll_and_pack(rt: &TestRuntime, log: &mut TestLog) {
    assert_eq!(log.roll_if_idle(NOW_MS + 10_000), Ok(true));
    sync(rt, log);
    while let Some(new) = write_packed(rt, log) {
        log.swap_packed(new).expect("nothing changed");
    }
    assert_eq!(pack_all(rt, log), [true, false]);
}

fn fetch(log: &TestLog, from: u64, limits: EncodedLimits) -> Option<Vec<EncodedBatch>> {
    let blocks = log.local().find_encoded(Offset(from)..log.end(), limits)?;
    blocks.read(crc_seed(), limits)
}

fn bases(batches: Option<Vec<EncodedBatch>>) -> Option<Vec<u64>> {
    Some(batches?.iter().map(|batch| batch.base_offset.0).collect())
}

fn codecs(batches: &[EncodedBatch]) -> Vec<Codec> {
    let codec = |batch: &EncodedBatch| BatchHeader::parse(&batch.wire).ok()?.codec().ok();
    batches.iter().filter_map(codec).collect()
}

/// What a consumer sees of `wire`, apart from the compression.
fn decoded(wire: &[u8]) -> Vec<WireBatch> {
    let mut batches = read(wire).expect("they are valid");
    for WireBatch { header, .. } in &mut batches {
        (header.attributes, header.batch_len, header.crc) = (header.attributes & !7, 0, 0);
    }
    batches
}

/// The frames of the first segment, and their uncompressed v2 batches.
fn frames_and_wire(log: &TestLog) -> (Vec<u8>, BytesMut) {
    let (mut frames, mut wire, mut from) = (Vec::new(), BytesMut::new(), Offset(0));
    while from < log.end() {
        let slice = log.read(from, log.end(), 1, true).expect("it is intact");
        let batch = StoredBatch::parse(&slice.bytes, Position(0), crc_seed());
        let batch = batch.expect("it is intact").expect("it is complete");
        encode(&batch, from, usize::MAX, &mut wire).expect("it is intact");
        frames.extend_from_slice(&slice.bytes);
        from = slice.end;
    }
    (frames, wire)
}

fn concat(batches: &[EncodedBatch]) -> Vec<u8> {
    batches
        .iter()
        .flat_map(|batch| batch.wire.to_vec())
        .collect()
}

#[test]
fn a_mixed_segment_serves_the_same_batches_while_it_grows_once_packed_and_after_a_restart() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    for codec in [Codec::Gzip, Codec::None, Codec::Snappy, Codec::Lz4] {
        append_in(&mut log, codec, COUNT);
    }
    append_marker(&mut log);
    append_in(&mut log, Codec::Zstd, 2);
    // More than 1 MiB of frames are served in pieces.
    append_in(&mut log, Codec::Zstd, 60 * COUNT);
    let (expected, plain) = (decoded(&frames_and_wire(&log).1), rt.disk().read(FILE));
    let check = |log: &TestLog| {
        let batches = fetch(log, 0, ALL).expect("they are encoded");
        assert_eq!(decoded(&concat(&batches)), expected);
        use Codec::{Gzip, Lz4, None, Snappy, Zstd};
        assert_eq!(
            codecs(&batches),
            [Gzip, None, Snappy, Lz4, None, None, Zstd, Zstd]
        );
        let last = batches[7].base_offset.0;
        assert_eq!(bases(fetch(log, last + 5, ALL)), Some(vec![last]));
    };
    assert_eq!(fetch(&log, 0, ALL), None);
    extend_to_end(&rt, &mut log);
    check(&log);
    roll_and_pack(&rt, &mut log);
    check(&log);
    let stored = rt.disk().read(FILE).expect("it exists");
    assert_eq!(
        Ok(unpack_intact_prefix(&stored)),
        plain.map(|bytes| bytes.to_vec())
    );
    assert_eq!(stored[8], 2, "an older reader must reject the file");
    check(&open(&rt.kill(), Some(log.checkpoint()), false).0);
}

/// Compressors may change their output, so only the reader is compared with the file.
#[test]
fn the_golden_encoded_block_restores_its_frames() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    for codec in Codec::ALL {
        append_in(&mut log, codec, 25);
        append_marker(&mut log);
    }
    let frames = frames_and_wire(&log).0;
    let generate = || {
        let mut encoder = BlockEncoder::new(crc_seed(), BatchCodec::Producer, BlockCodec::Lz4);
        let block = encoder.encode(&frames, Position(0)).expect("it is intact");
        [("all-codecs".to_owned(), block)].into()
    };
    for level in highwater_golden::levels() {
        let block = &highwater_golden::directory(level, "encoded-blocks", generate)["all-codecs"];
        assert!(is_encoded(block));
        assert_eq!(
            decompress_batches(block, frames.len()).as_ref(),
            Some(&frames)
        );
    }
}

#[test]
fn a_read_without_zstd_ends_before_such_a_batch() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    for codec in [Codec::Gzip, Codec::Zstd, Codec::Lz4] {
        append_in(&mut log, codec, COUNT);
    }
    extend_to_end(&rt, &mut log);
    let limits = EncodedLimits {
        allows_zstd: false,
        ..ALL
    };
    let found = [0, COUNT, 2 * COUNT].map(|from| bases(fetch(&log, from, limits)));
    assert_eq!(found, [Some(vec![0]), None, Some(vec![2 * COUNT])]);
}

#[test]
fn the_topics_codec_applies_to_all_large_batches() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Topic(Codec::Lz4, None));
    for codec in [Codec::None, Codec::Zstd, Codec::None, Codec::Lz4] {
        append_in(&mut log, codec, COUNT);
    }
    extend_to_end(&rt, &mut log);
    assert_eq!(
        codecs(&fetch(&log, 0, ALL).expect("encoded")),
        [Codec::Lz4; 4]
    );
}

#[test]
fn passes_add_only_committed_batches_and_wait_for_enough_of_them() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    append_in(&mut log, Codec::Zstd, COUNT);
    assert!(!extend(&rt, &mut log, Offset(COUNT)));
    (0..7).for_each(|_| append_in(&mut log, Codec::Zstd, COUNT));
    assert!(!extend(&rt, &mut log, Offset(0)));
    assert!(extend(&rt, &mut log, Offset(2 * COUNT + 1)));
    assert_eq!(bases(fetch(&log, 0, ALL)), Some(vec![0, COUNT]));
    assert_eq!(fetch(&log, 2 * COUNT, ALL), None);
    let more = EncodedLimits {
        min_bytes: 1 << 20,
        ..ALL
    };
    assert_eq!(
        fetch(&log, 0, more),
        None,
        "the fetch would wait for records that exist"
    );
    extend_to_end(&rt, &mut log);
    assert_eq!(fetch(&log, 0, more).map(|batches| batches.len()), Some(8));
}

#[test]
fn a_read_counts_compressed_bytes_and_ends_before_mqtt_records() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    (0..3).for_each(|_| append_in(&mut log, Codec::Zstd, COUNT));
    let mut mqtt = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, None, 0);
    let record = NewRecord {
        timestamp: NOW_MS,
        key: Some(b"a/b"),
        value: Some(b"on"),
        headers: &[],
    };
    mqtt.push_mqtt(&record, &MqttFields::default());
    append_staged(&mut log, mqtt.finish());
    append_in(&mut log, Codec::Zstd, COUNT);
    extend_to_end(&rt, &mut log);
    let all = fetch(&log, 0, ALL).expect("they are encoded");
    assert_eq!(all.len(), 3);
    assert_eq!(fetch(&log, 3 * COUNT, ALL), None);
    let two = all[0].wire.len() + all[1].wire.len();
    for (max_bytes, at_least_one, count) in [
        (two, false, 2),
        (two - 1, true, 1),
        (1, true, 1),
        (1, false, 0),
    ] {
        let limits = EncodedLimits {
            max_bytes,
            at_least_one,
            ..ALL
        };
        assert_eq!(fetch(&log, 0, limits).as_deref(), Some(&all[..count]));
    }
}

#[test]
fn truncated_records_are_not_served_from_a_partial_or_a_packed_file() {
    for is_packed in [false, true] {
        let rt = TestRuntime::new(1);
        let mut log = new_log(&rt, BatchCodec::Producer);
        (0..4).for_each(|_| append_in(&mut log, Codec::Zstd, COUNT));
        extend_to_end(&rt, &mut log);
        if is_packed {
            roll_and_pack(&rt, &mut log);
        }
        sync(&rt, &mut log);
        assert_eq!(log.truncate_to(Offset(COUNT), NOW_MS), Ok(Offset(COUNT)));
        sync(&rt, &mut log);
        (0..3).for_each(|_| append_in(&mut log, Codec::None, COUNT));
        assert_eq!(bases(fetch(&log, 0, ALL)), is_packed.then(|| vec![0]));
        assert_eq!(fetch(&log, COUNT, ALL), None);
        assert!(rt.disk().read(PARTIAL_FILE).is_err());
    }
}

#[test]
fn a_corrupt_partial_file_is_not_served_and_does_not_replace_the_segment() {
    // The preamble and the segment header end before byte 160.
    for at in [8, 20, 100, 140, 160, 200, 230, 1_000] {
        let rt = TestRuntime::new(1);
        let mut log = new_log(&rt, BatchCodec::Producer);
        (0..4).for_each(|_| append_in(&mut log, Codec::Lz4, COUNT));
        let expected = frames_and_wire(&log);
        extend_to_end(&rt, &mut log);
        let byte = rt.disk().read(PARTIAL_FILE).expect("it exists")[at];
        let file = rt.disk().open(PARTIAL_FILE).expect("it exists");
        file.write_at(at as u64, &[byte ^ 1]).expect("space");
        assert_eq!(fetch(&log, 0, ALL).is_none(), at >= 160, "byte {at}");
        roll_and_pack(&rt, &mut log);
        assert_eq!(frames_and_wire(&log), expected);
        sync(&rt, &mut log);
        let (reopened, _) = open(&rt.kill(), None, false);
        assert_eq!(frames_and_wire(&reopened), expected, "byte {at}");
    }
}

#[test]
fn a_missing_partial_file_leaves_the_log_online() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    (0..4).for_each(|_| append_in(&mut log, Codec::Lz4, COUNT));
    assert_eq!(log.roll_if_idle(NOW_MS + 10_000), Ok(true));
    sync(&rt, &mut log);
    let new = write_packed(&rt, &mut log).expect("it is due");
    rt.disk().remove(PARTIAL_FILE).expect("it exists");
    assert!(log.swap_packed(new).is_err());
    assert_eq!(log.failure(), None);
    let new = write_packed(&rt, &mut log).expect("it is still due");
    assert_eq!(log.swap_packed(new), Ok(()));
}

#[test]
fn a_partial_file_is_removed_at_a_shutdown_and_after_a_crash() {
    let rt = TestRuntime::new(1);
    let mut log = new_log(&rt, BatchCodec::Producer);
    (0..4).for_each(|_| append_in(&mut log, Codec::Lz4, COUNT));
    extend_to_end(&rt, &mut log);
    let killed = rt.kill();
    assert!(killed.disk().read(PARTIAL_FILE).is_ok());
    let (mut reopened, _) = open(&killed, None, false);
    assert!(killed.disk().read(PARTIAL_FILE).is_err());
    reopened.reconfigure(log.config().clone());
    sync(&killed, &mut reopened);
    append_in(&mut reopened, Codec::Lz4, COUNT);
    extend_to_end(&killed, &mut reopened);
    assert_eq!(
        fetch(&reopened, 0, ALL).map(|batches| batches.len()),
        Some(5)
    );
    reopened.close();
    assert!(killed.disk().read(PARTIAL_FILE).is_err());
}

/// The frames of one large batch, and a v2 batch of the same records at gzip's lowest level.
fn frames_and_original() -> (Vec<u8>, EncodedBatch) {
    let mut log = new_log(&TestRuntime::new(1), BatchCodec::None);
    append_in(&mut log, Codec::Gzip, COUNT);
    let ((frames, plain), mut wire) = (frames_and_wire(&log), BytesMut::new());
    let compressed = Compressor::new(Codec::Gzip, Some(1)).compress_batches(&plain, &mut wire);
    assert_eq!(compressed, Ok(()));
    let original = EncodedBatch {
        base_offset: Offset(0),
        end_offset: Offset(COUNT),
        epoch: LeaderEpoch(3),
        wire: wire.freeze(),
    };
    (frames, original)
}

fn encoder(originals: Vec<EncodedBatch>) -> BlockEncoder {
    let mut encoder = BlockEncoder::new(crc_seed(), BatchCodec::Producer, BlockCodec::Lz4);
    encoder.originals = originals;
    encoder
}

#[test]
fn an_original_batch_is_stored_only_if_it_restores_the_frames() {
    let (frames, original) = frames_and_original();
    let block = encoder(vec![original.clone()]).encode(&frames, Position(0));
    assert!(block.expect("they are intact").ends_with(&original.wire));

    // The base timestamp.
    let mut wire = original.wire.to_vec();
    wire[34] ^= 1;
    let wire = wire.into();
    let block = encoder(vec![EncodedBatch { wire, ..original }]).encode(&frames, Position(0));
    let block = block.expect("they are intact");
    assert_eq!(decompress_batches(&block, frames.len()), Some(frames));
}

#[test]
fn corrupt_frames_get_no_block_even_with_an_original() {
    let (frames, original) = frames_and_original();
    for at in (0..frames.len()).step_by(211) {
        let mut frames = frames.clone();
        frames[at] ^= 2;
        for originals in [Vec::new(), vec![original.clone()]] {
            assert!(
                encoder(originals).encode(&frames, Position(0)).is_err(),
                "{at}"
            );
        }
    }
}

#[test]
fn a_cut_or_modified_block_never_restores_other_frames_or_panics() {
    let (frames, _) = frames_and_original();
    let block = encoder(Vec::new()).encode(&frames, Position(0));
    let block = block.expect("they are intact");
    assert!(is_encoded(&block));
    for at in 0..block.len() {
        assert_eq!(decompress_batches(&block[..at], frames.len()), None);
        let mut modified = block.clone();
        modified[at] ^= 0x81;
        let restored = decompress_batches(&modified, frames.len());
        assert!(restored.is_none_or(|bytes| bytes == frames), "byte {at}");
    }
}
