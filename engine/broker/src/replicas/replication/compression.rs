//! Compresses the records in responses to follower fetches (`peer.compression`, ADR 29). The
//! follower restores the leader's exact bytes before it appends them.
//!
//! ```text
//! plain_len u32 | for each block: block_len u32 | block
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use highwater_log::{BlockCodec, decompress_batches};
use highwater_metadata::settings::Compression;
use highwater_protocol_peer::{PEER_FRAME_BYTES_MAX, PartitionFetchResponse};
use highwater_record::BatchFacts;
use highwater_runtime::{Pool, Runtime};
use highwater_types::{FetchResult, Knob, TopicIdPartition};

use super::shared_blocks::{CodecPolicy, Part, SharedBlocks, ZSTD, batches};

/// Fewer bytes of one partition are sent as they are.
const BYTES_MIN: usize = 1 << 10;

/// Up to this many plain bytes take about 0.2 ms, and are not worth a wait for a thread pool.
const INLINE_BYTES_MAX: Knob<usize> = Knob::new("replication.compression.inline.bytes", 64 << 10);

/// Compresses the records in `responses` as `setting` asks. Corrupt batches are sent as they are,
/// and the follower rejects them.
pub(super) async fn compress(
    runtime: &Runtime,
    blocks: &Arc<SharedBlocks>,
    setting: Compression,
    mut responses: Vec<PartitionFetchResponse>,
) -> Vec<PartitionFetchResponse> {
    let chosen = responses
        .iter()
        .enumerate()
        .filter_map(|(index, response)| {
            let bytes = records(response).filter(|bytes| bytes.len() >= BYTES_MIN)?;
            let key = TopicIdPartition::new(response.topic, response.partition);
            Some((
                index,
                choose_policy(setting, bytes, key)?,
                blocks.split(key, bytes)?,
            ))
        });
    let chosen: Vec<_> = chosen.collect();
    let parts = || chosen.iter().flat_map(|(.., parts)| parts);
    if parts().any(|part| part.is_shared) {
        runtime.mark("replica.compressed-shared");
    }
    let len: usize = parts().map(Part::pending_len).sum();
    let blocks = Arc::clone(blocks);
    let job = move || {
        for (index, policy, parts) in chosen {
            let response = &mut responses[index];
            let compressed = parts.iter().map(|part| blocks.compress(part, policy));
            if let FetchResult::Records { bytes, .. } = &mut response.result
                && let Some(compressed) = compressed.collect::<Option<Vec<_>>>()
                && let Some(encoded) = encode(bytes.len(), &compressed)
            {
                (*bytes, response.is_compressed) = (encoded.into(), true);
            }
        }
        responses
    };
    if len <= INLINE_BYTES_MAX.get() {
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
    let blocks = responses.iter().filter(|response| response.is_compressed);
    let len: usize = blocks
        .filter_map(records)
        .filter_map(|bytes| take_len(&mut &bytes[..]))
        .sum();
    if len > 0 {
        runtime.mark("replica.compressed");
    }
    let job = move || {
        for response in responses
            .iter_mut()
            .filter(|response| response.is_compressed)
        {
            response.is_compressed = false;
            if let FetchResult::Records { bytes, .. } = &mut response.result {
                match decode(bytes) {
                    Some(batches) => *bytes = batches.into(),
                    None => response.result = FetchResult::Unavailable,
                }
            }
        }
        responses
    };
    if len <= INLINE_BYTES_MAX.get() {
        job()
    } else {
        runtime.compute_on(Pool::Replication, job).await
    }
}

/// Returns `None` if the result would not be shorter than `plain_len`.
fn encode(plain_len: usize, blocks: &[&[u8]]) -> Option<Vec<u8>> {
    let len = 4 + blocks.iter().map(|block| 4 + block.len()).sum::<usize>();
    let mut out = (len < plain_len).then(|| Vec::with_capacity(len))?;
    out.put_u32(u32::try_from(plain_len).ok()?);
    for block in blocks {
        out.put_u32(block.len() as u32);
        out.put_slice(block);
    }
    Some(out)
}

/// Returns the stored batches, or `None` if `encoded` is corrupt.
pub(crate) fn decode(mut encoded: &[u8]) -> Option<Vec<u8>> {
    let len = take_len(&mut encoded)?;
    let mut out = Vec::new();
    while !encoded.is_empty() {
        let block_len = take_len(&mut encoded)?;
        let batches = decompress_batches(encoded.split_off(..block_len)?, len - out.len())?;
        if batches.len() == len {
            out = batches;
        } else {
            out.reserve_exact(len - out.len());
            out.extend_from_slice(&batches);
        }
    }
    (out.len() == len).then_some(out)
}

fn take_len(encoded: &mut &[u8]) -> Option<usize> {
    let len = encoded.try_get_u32().ok()? as usize;
    (len <= PEER_FRAME_BYTES_MAX).then_some(len)
}

fn records(response: &PartitionFetchResponse) -> Option<&Bytes> {
    match &response.result {
        FetchResult::Records { bytes, .. } => Some(bytes),
        _ => None,
    }
}

fn choose_policy(setting: Compression, bytes: &[u8], key: TopicIdPartition) -> Option<CodecPolicy> {
    let lz4 = CodecPolicy::Fixed(BlockCodec::Lz4);
    match setting {
        Compression::Uncompressed => return None,
        Compression::Lz4 | Compression::Snappy => return Some(lz4),
        Compression::Zstd { .. } | Compression::Gzip { .. } => {
            return Some(CodecPolicy::Fixed(ZSTD));
        }
        Compression::Producer => {}
    }
    let (mut plain, mut fast, mut dense) = (0, 0, 0);
    for batch in batches(bytes, key) {
        match batch.head.facts.attributes & BatchFacts::CODEC {
            0 => plain += batch.bytes.len(),
            // Snappy and LZ4.
            2 | 3 => fast += batch.bytes.len(),
            _ => dense += batch.bytes.len(),
        }
    }
    let policy = if fast > dense {
        lz4
    } else {
        CodecPolicy::Cheapest
    };
    (fast + dense > plain).then_some(policy)
}

#[cfg(test)]
mod tests;
