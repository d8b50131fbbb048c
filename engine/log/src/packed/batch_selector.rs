//! Takes the v2 batches of one read out of consecutive encoded blocks.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use highwater_batch::{BatchHeader, Codec, encode};
use highwater_record::{BatchKind, BatchOutline, CrcSeed, StoredBatch};
use highwater_types::{LeaderEpoch, Offset, Position};

use super::encoded_block::{EncodedBlock, Item};

/// A read takes no further block once it has unpacked this many bytes of columns, about a millisecond.
const COLUMN_BYTES_MAX: usize = 512 << 10;

/// A v2 batch with the same content as the stored frames, usually compressed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedBatch {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The batch. Its base offset and leader epoch may still be the producer's: patch them before sending it.
    pub wire: Bytes,
}

/// The limits of a read. Sizes are in bytes of v2 batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncodedLimits {
    /// The maximum.
    pub max_bytes: usize,
    /// Returns the first batch even if it exceeds `max_bytes` (KIP-74).
    pub at_least_one: bool,
    /// A read that would leave out records and be shorter than this returns nothing, because the fetch
    /// would wait for records that exist.
    pub min_bytes: usize,
    /// Whether the client can read zstd (KIP-110). If not, the read ends before such a batch.
    pub allows_zstd: bool,
}

impl EncodedLimits {
    /// Whether the client can read the v2 batch `wire`.
    #[inline]
    #[must_use]
    pub fn allows(&self, wire: &[u8]) -> bool {
        self.allows_zstd
            || BatchHeader::parse(wire).is_ok_and(|header| header.codec() != Ok(Codec::Zstd))
    }
}

/// One read. Call [`BatchSelector::add_block`] with each block, and then [`BatchSelector::finish`].
///
/// Invariant: only a single batch may exceed [`EncodedLimits::max_bytes`].
pub struct BatchSelector {
    seed: CrcSeed,
    /// The offsets that are still wanted.
    offsets: Range<Offset>,
    limits: EncodedLimits,
    batches: Vec<EncodedBatch>,
    /// The length of `batches`, and of those among them that are slices of the blocks.
    len: usize,
    sliced_len: usize,
    stored_len: usize,
    column_bytes: usize,
    is_full: bool,
}

impl BatchSelector {
    /// Selects the batches from the one that contains `offsets.start`, all below `offsets.end`, of blocks
    /// that have `stored_len` bytes in all.
    #[must_use]
    pub fn new(
        seed: CrcSeed,
        offsets: Range<Offset>,
        limits: EncodedLimits,
        stored_len: usize,
    ) -> Self {
        Self {
            seed,
            offsets,
            limits,
            batches: Vec::new(),
            len: 0,
            sliced_len: 0,
            stored_len,
            column_bytes: 0,
            is_full: false,
        }
    }

    /// Takes batches from `block`, whose CRC the caller has verified, and whose frames have `plain_len`
    /// bytes. Returns whether the read continues with the next block.
    pub fn add_block(&mut self, block: &Bytes, plain_len: usize) -> bool {
        self.try_add_block(block, plain_len).is_some() && self.column_bytes < COLUMN_BYTES_MAX
    }

    /// The batches; none if the first does not fit. `None` if the caller must read the frames instead, which
    /// also reports any corruption.
    #[must_use]
    pub fn finish(mut self) -> Option<Vec<EncodedBatch>> {
        self.check();
        let is_short = self.len < self.limits.min_bytes && !self.offsets.is_empty();
        if !self.is_full && (self.batches.is_empty() || is_short) {
            return None;
        }
        // Only the length of an unread response is counted, so it must not keep much larger blocks in memory.
        if self.sliced_len < self.stored_len / 2 {
            for batch in &mut self.batches {
                batch.wire = Bytes::copy_from_slice(&batch.wire);
            }
        }
        Some(self.batches)
    }

    fn try_add_block(&mut self, bytes: &Bytes, plain_len: usize) -> Option<()> {
        let block =
            EncodedBlock::parse(bytes, plain_len).filter(|block| block.seed == self.seed)?;
        self.column_bytes += block.others.len();
        let mut others = &block.others[..];
        for item in block.items() {
            let item = item?;
            self.add_frames(others.split_off(..item.preceding_len)?)?;
            self.sliced_len += self.add_batch(&item.header, bytes.slice_ref(item.wire))?;
        }
        self.add_frames(others)
    }

    /// Encodes the batches that are stored in columns: markers, and small or uncompressed batches.
    fn add_frames(&mut self, mut frames: &[u8]) -> Option<()> {
        let mut pieces = BytesMut::new();
        while !frames.is_empty() {
            let batch = StoredBatch::parse(frames, Position(0), self.seed).ok()??;
            frames = &frames[batch.bytes.len()..];
            let (base, end) = (batch.head.base_offset(), batch.head.end_offset());
            if end <= self.offsets.start {
                continue;
            }
            // Some clients cannot decode an empty batch among others.
            if batch.head.facts.kind == BatchKind::Placeholder {
                (base <= self.offsets.start).then_some(())?;
                self.offsets.start = end;
                continue;
            }
            // The front end counts the records of MQTT clients as it encodes them.
            BatchOutline::of(&batch)?;
            encode(&batch, Offset::ZERO, usize::MAX, &mut pieces).ok()?;
            while let Ok(header) = BatchHeader::parse(&pieces) {
                self.add_batch(&header, pieces.split_to(header.wire_len()).freeze())?;
            }
        }
        Some(())
    }

    /// Returns the number of bytes added, or `None` if the read ends before this batch.
    fn add_batch(&mut self, header: &BatchHeader, wire: Bytes) -> Option<usize> {
        let (offsets, next) = (offsets_of(header)?, self.offsets.start);
        if offsets.end <= next {
            return Some(0);
        }
        // Compaction may have removed all records from `next` on. Some clients never advance past that.
        let is_complete = i64::from(header.record_count) > i64::from(header.last_offset_delta);
        let is_next =
            offsets.start == next || offsets.start < next && is_complete && self.batches.is_empty();
        if !is_next || offsets.end > self.offsets.end || !self.limits.allows(&wire) {
            return None;
        }
        let may_exceed = self.limits.at_least_one && self.batches.is_empty();
        self.is_full = self.len + wire.len() > self.limits.max_bytes && !may_exceed;
        if self.is_full {
            return None;
        }
        let len = wire.len();
        self.batches.push(EncodedBatch {
            base_offset: offsets.start,
            end_offset: offsets.end,
            epoch: LeaderEpoch::from_wire(header.leader_epoch)?,
            wire,
        });
        self.len += len;
        self.offsets.start = offsets.end;
        Some(len)
    }

    #[track_caller]
    fn check(&self) {
        let Self {
            len, sliced_len, ..
        } = *self;
        let max_bytes = self.limits.max_bytes;
        assert!(sliced_len <= len, "{sliced_len} of {len} bytes are slices");
        assert!(
            len <= max_bytes || self.batches.len() == 1,
            "{len} bytes exceed the limit of {max_bytes}"
        );
    }
}

/// Copies the large batches of `block`, which holds them compressed by themselves. The caller has verified
/// its CRC. There are none in a column block.
#[must_use]
pub fn compressed_batches(block: &[u8], plain_len: usize) -> Vec<EncodedBatch> {
    let Some(block) = EncodedBlock::parse(block, plain_len) else {
        return Vec::new();
    };
    let copy = |item: Item<'_>| {
        let offsets = offsets_of(&item.header)?;
        Some(EncodedBatch {
            base_offset: offsets.start,
            end_offset: offsets.end,
            epoch: LeaderEpoch::from_wire(item.header.leader_epoch)?,
            wire: Bytes::copy_from_slice(item.wire),
        })
    };
    let batches: Option<Vec<_>> = block.items().map(|item| copy(item?)).collect();
    batches.unwrap_or_default()
}

fn offsets_of(header: &BatchHeader) -> Option<Range<Offset>> {
    let last = header
        .base_offset
        .checked_add(u32::try_from(header.last_offset_delta).ok()?.into())?;
    Some(Offset::from_wire(header.base_offset)?..Offset::from_wire(last.checked_add(1)?)?)
}
