//! Compresses the records in responses to follower fetches (`peer.compression`, ADR 29). The
//! follower restores the leader's exact bytes before it appends them.

use highwater_log::{BlockCodec, compress_batches, decompress_batches};
use highwater_metadata::settings::Compression;
use highwater_protocol_peer::{PEER_FRAME_BYTES_MAX, PartitionFetchResponse};
use highwater_record::{BatchFacts, BatchHead, CrcSeed};
use highwater_runtime::{Pool, Runtime};
use highwater_types::{FetchResult, Position};

/// Fewer bytes of one partition are sent as they are.
const BYTES_MIN: usize = 4 << 10;

/// Up to this many plain bytes take about 0.2 ms, and are not worth a wait for a thread pool.
const INLINE_BYTES_MAX: usize = 64 << 10;

/// The same for compressed bytes, at a typical ratio.
const INLINE_COMPRESSED_BYTES_MAX: usize = 16 << 10;

/// Each follower's copy is compressed separately, so the level is low.
const ZSTD: BlockCodec = BlockCodec::Zstd { level: 1 };

/// Compresses the records in `responses` as `setting` asks. Corrupt batches are sent as they are,
/// and the follower rejects them.
pub(super) async fn compress(
    runtime: &Runtime,
    setting: Compression,
    mut responses: Vec<PartitionFetchResponse>,
) -> Vec<PartitionFetchResponse> {
    let chosen = responses.iter().enumerate().filter_map(|(index, one)| {
        let bytes = records(one).filter(|bytes| bytes.len() >= BYTES_MIN)?;
        Some((index, choose_codec(setting, bytes, seed(one))?, bytes.len()))
    });
    let chosen: Vec<_> = chosen.collect();
    let len: usize = chosen.iter().map(|(.., len)| len).sum();
    let job = move || {
        for (index, codec, _) in chosen {
            let one = &mut responses[index];
            let seed = seed(one);
            if let FetchResult::Records { bytes, .. } = &mut one.result
                && let Ok(block) = compress_batches(bytes, Position(0), seed, codec)
                && block.len() < bytes.len()
            {
                (*bytes, one.is_compressed) = (block.into(), true);
            }
        }
        responses
    };
    if len <= INLINE_BYTES_MAX {
        job()
    } else {
        runtime.compute_on(Pool::Replication, job).await
    }
}

/// Undoes [`compress`]. A corrupt block becomes `Unavailable`, so the follower fetches again.
pub(super) async fn decompress(
    runtime: &Runtime,
    mut responses: Vec<PartitionFetchResponse>,
) -> Vec<PartitionFetchResponse> {
    let blocks = responses.iter().filter(|one| one.is_compressed);
    let len: usize = blocks.filter_map(records).map(<[u8]>::len).sum();
    if len > 0 {
        runtime.mark("replica.compressed");
    }
    let job = move || {
        for one in responses.iter_mut().filter(|one| one.is_compressed) {
            one.is_compressed = false;
            if let FetchResult::Records { bytes, .. } = &mut one.result {
                match decompress_batches(bytes, PEER_FRAME_BYTES_MAX) {
                    Some(batches) => *bytes = batches.into(),
                    None => one.result = FetchResult::Unavailable,
                }
            }
        }
        responses
    };
    if len <= INLINE_COMPRESSED_BYTES_MAX {
        job()
    } else {
        runtime.compute_on(Pool::Replication, job).await
    }
}

fn records(response: &PartitionFetchResponse) -> Option<&[u8]> {
    match &response.result {
        FetchResult::Records { bytes, .. } => Some(bytes),
        _ => None,
    }
}

fn seed(response: &PartitionFetchResponse) -> CrcSeed {
    CrcSeed::new(response.topic, response.partition)
}

fn choose_codec(setting: Compression, mut batches: &[u8], seed: CrcSeed) -> Option<BlockCodec> {
    match setting {
        Compression::Uncompressed => return None,
        Compression::Lz4 | Compression::Snappy => return Some(BlockCodec::Lz4),
        Compression::Zstd { .. } | Compression::Gzip { .. } => return Some(ZSTD),
        Compression::Producer => {}
    }
    let (mut plain, mut fast, mut dense) = (0, 0, 0);
    while let Ok(Some(head)) = BatchHead::parse(batches, Position(0), seed) {
        match head.facts.attributes & BatchFacts::CODEC {
            0 => plain += head.len(),
            2 | 3 => fast += head.len(),
            _ => dense += head.len(),
        }
        batches = batches.get(head.len().max(1)..)?;
    }
    let codec = if fast > dense { BlockCodec::Lz4 } else { ZSTD };
    (fast + dense > plain).then_some(codec)
}

#[cfg(test)]
mod tests {
    use highwater_record::{BatchBuilder, Flags, NewRecord};
    use highwater_sim_runtime::TestRuntime;
    use highwater_types::{LeaderEpoch, Offset, SegmentBoundary, SegmentNo, TopicId};

    use super::*;

    /// A response with one batch of `count` records that arrived in `codec`.
    fn response(codec: u16, count: usize) -> PartitionFetchResponse {
        let (topic, partition) = (TopicId([1; 16]), 2);
        let mut builder = BatchBuilder::new(Flags::default(), codec, None, 256);
        for _ in 0..count {
            builder.push(&NewRecord {
                timestamp: 1,
                key: None,
                value: Some(&[7; 100]),
                headers: &[],
            });
        }
        let mut batch = builder.finish();
        batch.assign(CrcSeed::new(topic, partition), Offset(0), LeaderEpoch(0));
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
            bytes: batch.bytes().to_vec().into(),
        };
        PartitionFetchResponse {
            topic,
            partition,
            leader_epoch: LeaderEpoch(0),
            result,
            is_compressed: false,
        }
    }

    #[test]
    fn only_large_batches_of_compressing_producers_are_compressed_and_all_are_restored() {
        let rt = TestRuntime::new(1);
        let sent = [(0, 100), (3, 100), (4, 1_000), (4, 1)].map(|(a, b)| response(a, b));
        let wire = rt.block_on(compress(&rt, Compression::Producer, sent.to_vec()));
        let first_byte = |one| records(one).map(|bytes| bytes[0]);
        let codecs = wire
            .iter()
            .map(|it| first_byte(it).filter(|_| it.is_compressed));
        assert_eq!(codecs.collect::<Vec<_>>(), [None, Some(3), Some(4), None]);
        assert_eq!(rt.block_on(decompress(&rt, wire)), sent);
    }

    #[test]
    fn a_modified_block_is_never_appended_as_other_records() {
        let (rt, sent) = (TestRuntime::new(1), response(0, 100));
        let wire = rt.block_on(compress(&rt, Compression::Lz4, vec![sent.clone()]));
        let block = records(&wire[0]).expect("it has records");
        for at in 0..block.len() {
            let (mut wire, mut block) = (wire.clone(), block.to_vec());
            block[at] ^= 1;
            if let FetchResult::Records { bytes, .. } = &mut wire[0].result {
                *bytes = block.into();
            }
            let got = rt.block_on(decompress(&rt, wire)).remove(0);
            assert!(
                got == sent || got.result == FetchResult::Unavailable,
                "byte {at}"
            );
        }
    }
}
