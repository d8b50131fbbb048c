//! Tests of compressed replication: the choice of the codec, and the sharing of blocks.

use highwater_record::{BatchBuilder, CrcSeed, Flags, NewRecord};
use highwater_sim_runtime::TestRuntime;
use highwater_types::{LeaderEpoch, Offset, SegmentBoundary, SegmentNo, TopicId};

use super::*;

const TOPIC: TopicId = TopicId([1; 16]);
const LZ4_ID: u8 = 3;
const ZSTD_ID: u8 = 4;

/// A batch of one record that arrived in `codec`.
fn batch(offset: u64, codec: u8, value: &[u8]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Flags::default(), codec.into(), None, 256);
    builder.push(&NewRecord {
        timestamp: 1,
        key: None,
        value: Some(value),
        headers: &[],
    });
    let mut batch = builder.finish();
    batch.assign(CrcSeed::new(TOPIC, 2), Offset(offset), LeaderEpoch(0));
    batch.bytes().to_vec()
}

fn response(batches: &[Vec<u8>]) -> PartitionFetchResponse {
    let result = FetchResult::Records {
        from: Offset(0),
        segment: SegmentBoundary {
            no: SegmentNo(0),
            start: Offset(0),
            created_ms: 0,
        },
        high_watermark: Offset(0),
        log_start: Offset(0),
        compaction: Default::default(),
        replicas_clean: Default::default(),
        bytes: batches.concat().into(),
    };
    PartitionFetchResponse {
        topic: TOPIC,
        partition: 2,
        leader_epoch: LeaderEpoch(0),
        result,
        is_compressed: false,
    }
}

/// Checks that a follower restores `batches`. Returns the codec id of each block that was sent.
fn send(blocks: &Arc<SharedBlocks>, setting: Compression, batches: &[Vec<u8>]) -> Vec<u8> {
    let (rt, sent) = (TestRuntime::new(1), vec![response(batches)]);
    let wire = rt.block_on(compress(&rt, blocks, setting, sent.clone()));
    assert_eq!(rt.block_on(decompress(&rt, wire.clone())), sent);
    let (mut rest, mut ids) = (&records(&wire[0]).expect("it has records")[4..], Vec::new());
    while wire[0].is_compressed
        && let Some(len) = take_len(&mut rest)
    {
        ids.push(rest[0]);
        rest.advance(len);
    }
    ids
}

/// Bytes that are 0 or 1 at random, and then a run. Only an entropy coder shrinks them much.
fn skewed() -> Vec<u8> {
    let rt = TestRuntime::new(1);
    let random = (0..20_000).map(|_| rt.draw("value") as u8 & 1);
    random.chain([7; 100]).collect()
}

#[test]
fn only_large_batches_of_compressing_producers_are_compressed_and_in_the_cheapest_codec() {
    let cases: [(u8, &[u8], &[u8]); 5] = [
        (0, &[7; 5_000], &[]),
        (ZSTD_ID, &[7; 100], &[]),
        (ZSTD_ID, &[7; 5_000], &[LZ4_ID]),
        (ZSTD_ID, &skewed(), &[ZSTD_ID]),
        (LZ4_ID, &skewed(), &[LZ4_ID]),
    ];
    for (codec, value, ids) in cases {
        let blocks = Arc::new(SharedBlocks::new(32 << 20, Default::default()));
        assert_eq!(
            send(&blocks, Compression::Producer, &[batch(0, codec, value)]),
            ids
        );
    }
}

#[test]
fn the_codec_is_chosen_again_when_the_records_change() {
    let (blocks, skewed) = (
        Arc::new(SharedBlocks::new(32 << 20, Default::default())),
        skewed(),
    );
    let ids = (0..130).flat_map(|offset| {
        let value = if offset == 0 {
            &[7; 5_000]
        } else {
            &skewed[..]
        };
        send(
            &blocks,
            Compression::Producer,
            &[batch(offset, ZSTD_ID, value)],
        )
    });
    assert_eq!(ids.collect::<Vec<_>>()[128..], [LZ4_ID, ZSTD_ID]);
}

/// A shared block is recognizable by the codec of the earlier response.
#[test]
fn a_follower_gets_the_blocks_of_another_that_lie_within_its_range_and_are_unchanged() {
    let (blocks, zstd) = (
        Arc::new(SharedBlocks::new(32 << 20, Default::default())),
        Compression::Zstd { level: 1 },
    );
    let mut log: Vec<_> = (0..6).map(|offset| batch(offset, 0, &[7; 5_000])).collect();
    for range in [1..3, 3..4, 4..6] {
        assert_eq!(send(&blocks, Compression::Lz4, &log[range]), [LZ4_ID]);
    }
    assert_eq!(
        send(&blocks, zstd, &log[..5]),
        [ZSTD_ID, LZ4_ID, LZ4_ID, ZSTD_ID]
    );
    log[2] = batch(2, 0, &[8; 5_000]);
    assert_eq!(send(&blocks, zstd, &log[1..4]), [ZSTD_ID, LZ4_ID]);
}

#[test]
fn corrupt_batches_are_sent_as_they_are() {
    for at in [0, 1_000] {
        let mut log = [0, 1].map(|offset| batch(offset, 0, &[7; 5_000]));
        log[1][at] ^= 1;
        assert!(
            send(
                &Arc::new(SharedBlocks::new(32 << 20, Default::default())),
                Compression::Lz4,
                &log
            )
            .is_empty()
        );
    }
}

#[test]
fn modified_or_cut_blocks_are_never_appended_as_other_records() {
    let (rt, blocks) = (
        TestRuntime::new(1),
        Arc::new(SharedBlocks::new(32 << 20, Default::default())),
    );
    let log = [0, 1].map(|offset| batch(offset, 0, &[7; 5_000]));
    send(&blocks, Compression::Lz4, &log[..1]);
    let sent = response(&log);
    let wire = rt.block_on(compress(&rt, &blocks, Compression::Lz4, vec![sent.clone()]));
    let encoded = records(&wire[0]).expect("it has records");
    for at in 0..encoded.len() {
        assert_eq!(decode(&encoded[..at]), None, "cut at {at}");
        let (mut wire, mut modified) = (wire.clone(), encoded.to_vec());
        modified[at] ^= 1;
        if let FetchResult::Records { bytes, .. } = &mut wire[0].result {
            *bytes = modified.into();
        }
        let got = rt.block_on(decompress(&rt, wire)).remove(0);
        assert!(
            got == sent || got.result == FetchResult::Unavailable,
            "byte {at}"
        );
    }
}
