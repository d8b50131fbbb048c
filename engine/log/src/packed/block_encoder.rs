//! Chooses the form of each batch of a block, and compresses the block.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use highwater_batch::{BatchHeader, Codec, Compressor, Scratch, encode};
use highwater_record::{
    BatchFacts, BatchKind, BatchOutline, Corrupt, CorruptReason, CrcSeed, StoredBatch,
};
use highwater_types::{Knob, Offset, Position, strict_checks};

use super::encoded_block::{EncodedBlock, Item};
use super::{BlockCodec, EncodedBatch, compress_batches};

/// A shorter v2 batch goes into the columns. Compressed by itself it would take two to five times the space.
const ENCODED_BYTES_MIN: Knob<u32> = Knob::new("log.pack.batch.bytes", 4 << 10);

/// The fastest levels whose output stays within 1.1 times that of a producer's default level.
const FAST_GZIP_LEVEL: i32 = 2;
const FAST_ZSTD_LEVEL: i32 = 1;

/// A codec and its level, as [`Compressor::new`] takes them.
type CodecAndLevel = (Codec, Option<i32>);

/// The codec in which a block holds large batches for consumers (`compression.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchCodec {
    /// All batches go into the columns.
    #[default]
    None,
    /// The codec in which the batch arrived. Batches that arrived uncompressed go into the columns.
    Producer,
    /// This codec, at this level or its default.
    Topic(Codec, Option<i32>),
}

impl BatchCodec {
    /// How the batch with `facts` is compressed by itself; `None` if it goes into the columns.
    #[inline]
    pub(crate) fn of(self, facts: &BatchFacts) -> Option<CodecAndLevel> {
        let chosen = match self {
            Self::None => return None,
            Self::Topic(codec, level) => (codec, level),
            Self::Producer => match Codec::from_wire(facts.attributes & BatchFacts::CODEC)? {
                Codec::None => return None,
                Codec::Gzip => (Codec::Gzip, Some(FAST_GZIP_LEVEL)),
                Codec::Zstd => (Codec::Zstd, Some(FAST_ZSTD_LEVEL)),
                codec @ (Codec::Snappy | Codec::Lz4) => (codec, None),
            },
        };
        let is_large = facts.wire_len >= ENCODED_BYTES_MIN.get();
        (facts.kind == BatchKind::Records && is_large).then_some(chosen)
    }
}

/// Compresses the blocks of one partition.
pub struct BlockEncoder {
    seed: CrcSeed,
    batch_codec: BatchCodec,
    column_codec: BlockCodec,
    compressors: BTreeMap<CodecAndLevel, Compressor>,
    scratch: Scratch,
    /// Committed batches that are compressed already, in the order of their offsets. They are used instead
    /// of compressing again.
    pub originals: Vec<EncodedBatch>,
    /// Whether the frames were made from `originals`, whose records are canonical and have their own
    /// timestamps. A block of those alone is then not decompressed for the comparison.
    pub(super) frames_are_from_originals: bool,
}

/// An encoded block before it is verified.
struct Candidate {
    block: Vec<u8>,
    has_only_originals: bool,
}

impl BlockEncoder {
    /// Creates an encoder for the partition of `seed`.
    #[must_use]
    pub fn new(seed: CrcSeed, batch_codec: BatchCodec, column_codec: BlockCodec) -> Self {
        Self {
            seed,
            batch_codec,
            column_codec,
            compressors: BTreeMap::new(),
            scratch: Scratch::new(),
            originals: Vec::new(),
            frames_are_from_originals: false,
        }
    }

    /// Verifies and compresses complete stored batches, for [`super::decompress_batches`]. `at` is their
    /// position, for errors. Takes milliseconds per MiB.
    ///
    /// An encoded block is returned only if it is known to unpack to `batches`.
    ///
    /// # Errors
    /// [`Corrupt`] if a batch is corrupt or incomplete.
    pub fn encode(&mut self, batches: &[u8], at: Position) -> Result<Vec<u8>, Corrupt> {
        let mut block = self.try_verified(batches);
        if block.is_none() && !self.originals.is_empty() {
            // An imported batch may encode its records in another way than its frames.
            let originals = std::mem::take(&mut self.originals);
            block = self.try_verified(batches);
            self.originals = originals;
        }
        block.map_or_else(
            || compress_batches(batches, at, self.seed, self.column_codec),
            Ok,
        )
    }

    fn try_verified(&mut self, batches: &[u8]) -> Option<Vec<u8>> {
        let candidate = self.try_encoded(batches)?;
        let block = candidate.block;
        if self.frames_are_from_originals && candidate.has_only_originals {
            // The frames were read back from their file.
            self.verify_frames(batches)?;
            let is_same = !strict_checks::are_enabled() || self.restores(&block, batches);
            assert!(is_same, "an original does not restore its frames");
            return Some(block);
        }
        // The restored frames have new CRCs, so the comparison also verifies the stored ones.
        self.restores(&block, batches).then_some(block)
    }

    fn restores(&mut self, block: &[u8], batches: &[u8]) -> bool {
        let block = EncodedBlock::parse(block, batches.len());
        let restored = block.and_then(|block| block.restore(&mut self.scratch));
        self.scratch.shrink();
        restored.is_some_and(|restored| restored.batches == batches)
    }

    fn verify_frames(&self, mut batches: &[u8]) -> Option<()> {
        while !batches.is_empty() {
            let batch = StoredBatch::parse(batches, Position(0), self.seed).ok()??;
            batch.verify().ok()?;
            batches = &batches[batch.bytes.len()..];
        }
        Some(())
    }

    /// Returns `None` if no batch qualifies, or one is found to be corrupt.
    fn try_encoded(&mut self, batches: &[u8]) -> Option<Candidate> {
        let (mut rest, mut others, mut preceding_len) = (batches, Vec::new(), 0);
        let mut has_only_originals = true;
        let mut items = BytesMut::new();
        while self.batch_codec != BatchCodec::None && !rest.is_empty() {
            let batch = StoredBatch::parse(rest, Position(0), self.seed).ok()??;
            rest = &rest[batch.bytes.len()..];
            if let Some(codec) = self.batch_codec.of(&batch.head.facts)
                && let Some(outline) = BatchOutline::of(&batch)
                && u8::try_from(outline.facts.len()).is_ok()
            {
                let preceding_len = std::mem::take(&mut preceding_len);
                has_only_originals &= self.original_of(&batch, codec.0).is_some();
                self.put_items(&batch, preceding_len, outline, codec, &mut items)
                    .ok()?;
            } else {
                others.push(batch.bytes);
                preceding_len += batch.bytes.len();
            }
        }
        let columns = match (&items[..], &others[..]) {
            ([], _) => return None,
            (_, []) => Vec::new(),
            _ => compress_batches(&others.concat(), Position(0), self.seed, self.column_codec)
                .ok()?,
        };
        Some(Candidate {
            block: EncodedBlock::encode(batches, self.seed, &columns, &items),
            has_only_originals: has_only_originals && others.is_empty(),
        })
    }

    fn put_items(
        &mut self,
        batch: &StoredBatch<'_>,
        mut preceding_len: usize,
        mut outline: BatchOutline<'_>,
        (codec, level): CodecAndLevel,
        items: &mut BytesMut,
    ) -> Result<(), Corrupt> {
        if let Some(original) = self.original_of(batch, codec) {
            Item::put_prefix(preceding_len, outline, items);
            let start = items.len();
            items.put_slice(&original.wire);
            highwater_batch::original::patch(
                &mut items[start..],
                original.base_offset,
                original.epoch,
            );
            return Ok(());
        }
        let mut pieces = BytesMut::new();
        encode(batch, Offset::ZERO, usize::MAX, &mut pieces)?;
        let compressor = self.compressors.entry((codec, level));
        let compressor = compressor.or_insert_with(|| Compressor::new(codec, level));
        while let Ok(header) = BatchHeader::parse(&pieces) {
            Item::put_prefix(std::mem::take(&mut preceding_len), outline, items);
            outline.facts = &[];
            let compressed =
                compressor.compress_batches(&pieces.split_to(header.wire_len()), items);
            let (at, reason) = (batch.at, CorruptReason::Lengths);
            compressed.map_err(|_| Corrupt { at, reason })?;
        }
        Ok(())
    }

    fn original_of(&self, batch: &StoredBatch<'_>, codec: Codec) -> Option<&EncodedBatch> {
        let (head, originals) = (&batch.head, &self.originals);
        let at =
            originals.binary_search_by_key(&head.base_offset(), |original| original.base_offset);
        let original = &originals[at.ok()?];
        let header = BatchHeader::parse(&original.wire).ok()?;
        // Compaction changes fields of the header that the comparison of the frames does not cover.
        let is_unchanged = head.facts.delete_horizon.is_none()
            && header.attributes & !BatchFacts::CODEC == head.facts.attributes & !BatchFacts::CODEC
            && header.producer_id.max(-1)
                == head.facts.producer.map_or(-1, |producer| producer.id.0)
            && header.max_timestamp == head.facts.max_timestamp
            && header.record_count.cast_unsigned() == head.facts.record_count;
        let is_same =
            (original.end_offset, original.epoch) == (head.end_offset(), head.facts.leader_epoch);
        (is_same && is_unchanged && header.codec() == Ok(codec)).then_some(original)
    }
}
