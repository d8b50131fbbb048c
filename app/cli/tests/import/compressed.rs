//! Compressed batches keep their bytes through an import, a backup, a restore and an export.

use std::fs;
use std::path::Path;

use bytes::{Bytes, BytesMut};
use highwater_protocol_kafka::batch::{
    self, BatchHeader, Codec, Compressor, HEADER_BYTES, WireBatch, WireRecord, attribute,
};

use super::{import, kafka_dir};
use crate::harness::{Broker, stdout_of, text};

const RECORD_COUNT: i64 = 100;

/// A batch at a level that Highwater does not use, whose records take 40 KB.
fn batch_at(index: i64, attributes: u16, compressor: &mut Compressor) -> Bytes {
    let offsets = index * RECORD_COUNT..(index + 1) * RECORD_COUNT;
    let record = |offset: i64| {
        let words = (0..25).map(|word| (offset * 25 + word).wrapping_mul(0x1e37_79b9_7f4a_7c15));
        let value: String = words.map(|word| format!("{word:016x}")).collect();
        // Far enough in the future for retention.
        WireRecord::new((1 << 42) + offset, None, Some(value.into()))
    };
    let mut batch = WireBatch::of(offsets.clone().map(record).collect());
    batch = batch.with_producer(7, 0, offsets.start as i32);
    batch.header.attributes |= attributes;
    (batch.header.base_offset, batch.header.leader_epoch) = (offsets.start, 0);
    (batch.records.iter_mut()).for_each(|one| one.offset += offsets.start);
    let mut wire = BytesMut::new();
    let compressed = compressor.compress_batches(&batch::write(&batch, Codec::None), &mut wire);
    compressed.expect("the batch is valid");
    wire.freeze()
}

/// The batches of partition `t-0` after a way through all tools.
fn round_trip(batches: &[Bytes]) -> Vec<Bytes> {
    let root = tempfile::tempdir().expect("a temporary directory");
    let path = |name: &str| root.path().join(name);
    let source = kafka_dir::create(root.path(), "kafka", "cluster");
    fs::create_dir(source.join("t-0")).expect("it is writable");
    fs::write(
        source.join("t-0").join(kafka_dir::SEGMENT),
        batches.concat(),
    )
    .expect("it is writable");
    let imported = import(&[&source], &path("data"), &[]);
    assert_eq!(imported.code, Some(0), "{}", imported.stderr);

    fs::create_dir(path("store")).expect("it is writable");
    let url = format!("file://{}", text(&path("store")));
    let broker = Broker::start(root.path(), &[&format!("-cbackup.storage.url={url}")]);
    stdout_of(&["backup", "create", "-b", &broker.addr]);
    broker.stop();
    let [restored, out] = ["restored", "out"].map(|name| text(&path(name)));
    stdout_of(&["restore", &url, "-d", &restored]);
    stdout_of(&["export", "--data-dir", &restored, "--kafka-log-dir", &out]);
    batches_in(&path("out/t-0"))
}

fn batches_in(dir: &Path) -> Vec<Bytes> {
    let entries = fs::read_dir(dir).expect("it was exported");
    let mut paths: Vec<_> = entries
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.retain(|path| path.extension().is_some_and(|suffix| suffix == "log"));
    paths.sort();
    let logs = paths
        .iter()
        .flat_map(|path| fs::read(path).expect("it exists"));
    let mut rest: Bytes = logs.collect();
    std::iter::from_fn(|| Some(rest.split_to(BatchHeader::parse(&rest).ok()?.wire_len()))).collect()
}

#[test]
fn no_tool_compresses_a_batch_again() {
    for (codec, count) in [(Codec::Zstd, 130), (Codec::Gzip, 10)] {
        let compressor = &mut Compressor::new(codec, Some(9));
        let sent: Vec<_> = (0..count)
            .map(|index| batch_at(index, 0, compressor))
            .collect();
        let exported = round_trip(&sent);
        assert_eq!(exported.len(), sent.len());
        for (index, (sent, exported)) in sent.iter().zip(&exported).enumerate() {
            assert!(
                sent[HEADER_BYTES..] == exported[HEADER_BYTES..],
                "{codec} {index}"
            );
            let read = batch::read(exported).expect("its CRC is valid");
            assert_eq!(read[0].header.producer_id, 7 | 1 << 46);
        }
    }
}

#[test]
fn a_batch_with_other_timestamps_than_its_frames_is_compressed_again() {
    let compressor = &mut Compressor::new(Codec::Zstd, Some(9));
    let attributes = |index| u16::from(index == 3) * attribute::APPEND_TIME;
    let sent: Vec<_> = (0..10)
        .map(|index| batch_at(index, attributes(index), compressor))
        .collect();
    let exported = round_trip(&sent);
    let is_same = |index: usize| sent[index][HEADER_BYTES..] == exported[index][HEADER_BYTES..];
    assert_eq!(
        Vec::from_iter((0..10).filter(|index| !is_same(*index))),
        [3]
    );
    let read = batch::read(&exported[3]).expect("its CRC is valid");
    let newest = read[0].header.max_timestamp;
    assert!(read[0].records.iter().all(|one| one.timestamp == newest));
}
