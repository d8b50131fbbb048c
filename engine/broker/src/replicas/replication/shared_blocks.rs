//! Splits the records for a follower into blocks, each compressed once for all followers (ADR 29).

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use highwater_log::{BlockCodec, compress_batches};
use highwater_record::{CrcSeed, StoredBatch, crc};
use highwater_runtime::{Gauge, LruCache};
use highwater_types::{Knob, LeaderEpoch, Offset, Position, TopicIdPartition};

/// A block ends once it has this many plain bytes, so that its buffers stay in the CPU's cache.
const BLOCK_BYTES: Knob<usize> = Knob::new("replication.compression.block.bytes", 256 << 10);

/// An estimate of the memory of a cache entry besides its block.
const ENTRY_BYTES: usize = 256;

/// How many further blocks of a partition use the codec that was chosen for one.
const BLOCKS_PER_CHOICE: u32 = 128;

/// The negative levels are hardly faster.
pub(super) const ZSTD: BlockCodec = BlockCodec::Zstd { level: 1 };

/// How the codec of a block is chosen.
#[derive(Clone, Copy, Debug)]
pub(super) enum CodecPolicy {
    Fixed(BlockCodec),
    /// LZ4 if that takes at most twice the bytes of a zstd producer, else zstd.
    Cheapest,
}

/// The blocks that a leader has recently sent.
pub(super) struct SharedBlocks {
    blocks: LruCache<BlockId, Arc<Block>>,
    choices: LruCache<TopicIdPartition, CodecChoice>,
}

/// Identifies a block by its first batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct BlockId {
    partition: TopicIdPartition,
    leader_epoch: LeaderEpoch,
    first_offset: Offset,
}

/// A partition's cheapest codec, and for how many more blocks it applies.
#[derive(Clone, Copy)]
struct CodecChoice {
    codec: BlockCodec,
    blocks_left: u32,
}

/// Consecutive batches of a partition.
struct Block {
    /// Length and CRC show whether the log still has these bytes; compaction may change them.
    plain_len: usize,
    plain_crc: u32,
    /// Set by the first job that needs it, while others wait. `None` if a batch is corrupt.
    compressed: OnceLock<Option<Vec<u8>>>,
}

/// A block in the response to one follower.
pub(super) struct Part {
    key: TopicIdPartition,
    plain: Bytes,
    block: Arc<Block>,
    /// Whether an earlier response has included the block.
    pub(super) is_shared: bool,
}

impl Part {
    /// The plain bytes that still have to be compressed.
    pub(super) fn pending_len(&self) -> usize {
        self.block.compressed.get().map_or(self.plain.len(), |_| 0)
    }
}

impl SharedBlocks {
    /// `bytes_max` is the plain size of the blocks. Only their compressed bytes are kept.
    pub(super) fn new(bytes_max: usize, gauge: Gauge) -> Self {
        Self {
            blocks: LruCache::new(bytes_max).with_gauge(gauge),
            choices: LruCache::new(bytes_max),
        }
    }

    /// Drops what was not used since the last call.
    pub(super) fn release_idle(&self) {
        self.blocks.release_idle();
        self.choices.release_idle();
    }

    /// Splits the stored batches in `bytes` into the blocks that exist and new ones between them.
    /// Followers fetch at different times, so their ranges overlap but are rarely equal. Returns
    /// `None` if a batch header is corrupt.
    pub(super) fn split(&self, key: TopicIdPartition, bytes: &Bytes) -> Option<Vec<Part>> {
        let (mut parts, mut start, mut at) = (Vec::new(), 0, 0);
        let mut new_id = None;
        while start < bytes.len() {
            let head = batches(&bytes[at..], key).next().map(|batch| batch.head);
            let id = head.as_ref().map(|head| BlockId {
                partition: key,
                leader_epoch: head.facts.leader_epoch,
                first_offset: head.first_offset,
            });
            let existing = id.and_then(|id| self.blocks.get(id)).filter(|block| {
                let plain = bytes[at..].get(..block.plain_len);
                plain.is_some_and(|plain| crc::crc32c(plain) == block.plain_crc)
            });
            let ends_new =
                existing.is_some() || at == bytes.len() || at - start >= BLOCK_BYTES.get();
            if let Some(id) = new_id.take_if(|_| ends_new) {
                let plain = bytes.slice(start..at);
                let block = Arc::new(Block {
                    plain_len: plain.len(),
                    plain_crc: crc::crc32c(&plain),
                    compressed: OnceLock::new(),
                });
                self.blocks
                    .insert(id, Arc::clone(&block), plain.len() + ENTRY_BYTES);
                parts.push(Part {
                    key,
                    plain,
                    block,
                    is_shared: false,
                });
                start = at;
            }
            if let Some(block) = existing {
                at += block.plain_len;
                let plain = bytes.slice(start..at);
                parts.push(Part {
                    key,
                    plain,
                    block,
                    is_shared: true,
                });
                start = at;
            } else if at < bytes.len() {
                at += head?.len();
                new_id = new_id.or(id);
            }
        }
        let split_len: usize = parts.iter().map(|part| part.plain.len()).sum();
        assert_eq!(
            split_len,
            bytes.len(),
            "the blocks of {key:?} overlap or leave a gap"
        );
        Some(parts)
    }

    /// Returns the block of `part`, which it compresses unless another call has. `None` if a batch
    /// is corrupt.
    pub(super) fn compress<'a>(&self, part: &'a Part, policy: CodecPolicy) -> Option<&'a [u8]> {
        let block = part.block.compressed.get_or_init(|| match policy {
            CodecPolicy::Fixed(codec) => compress(&part.plain, part.key, codec),
            CodecPolicy::Cheapest => self.compress_cheaply(&part.plain, part.key),
        });
        block.as_deref()
    }

    fn compress_cheaply(&self, plain: &[u8], key: TopicIdPartition) -> Option<Vec<u8>> {
        if let Some(mut choice) = self.choices.get(key)
            && choice.blocks_left > 0
        {
            choice.blocks_left -= 1;
            self.choices.insert(key, choice, ENTRY_BYTES);
            return compress(plain, key, choice.codec);
        }
        // The log does not store the size of a producer's batch, so one is compressed as a sample.
        let sample = batches(plain, key)
            .max_by_key(|batch| batch.bytes.len())?
            .bytes;
        let sample_len = compress(sample, key, ZSTD)?.len() as u64;
        let produced_len = sample_len * plain.len() as u64 / sample.len() as u64;
        let lz4 = compress(plain, key, BlockCodec::Lz4)?;
        let (codec, block) = if lz4.len() as u64 <= 2 * produced_len {
            (BlockCodec::Lz4, lz4)
        } else {
            (ZSTD, compress(plain, key, ZSTD)?)
        };
        let choice = CodecChoice {
            codec,
            blocks_left: BLOCKS_PER_CHOICE,
        };
        self.choices.insert(key, choice, ENTRY_BYTES);
        Some(block)
    }
}

fn compress(plain: &[u8], key: TopicIdPartition, codec: BlockCodec) -> Option<Vec<u8>> {
    compress_batches(
        plain,
        Position(0),
        CrcSeed::new(key.topic, key.partition),
        codec,
    )
    .ok()
}

/// The stored batches in `bytes`, up to the first whose header is corrupt.
pub(super) fn batches(
    mut bytes: &[u8],
    key: TopicIdPartition,
) -> impl Iterator<Item = StoredBatch<'_>> {
    let seed = CrcSeed::new(key.topic, key.partition);
    std::iter::from_fn(move || {
        let batch = StoredBatch::parse(bytes, Position(0), seed).ok()??;
        bytes = &bytes[batch.bytes.len()..];
        Some(batch)
    })
}
