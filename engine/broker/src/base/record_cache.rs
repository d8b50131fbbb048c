//! A cache for reads of single records. The log is read in whole batches, so the readers that want
//! different records of one batch share the read.

use std::ops::Range;
use std::sync::Arc;

use highwater_runtime::{Gauge, LruCache};
use highwater_types::Offset;

/// Recently read parts of the logs that `K` identifies, by their end offsets.
pub struct RecordCache<K>(LruCache<(K, Offset), Arc<RecordBlock>>);

/// A copy of all records in a range of offsets.
pub struct RecordBlock {
    pub(crate) range: Range<Offset>,
    pub(crate) bytes: Vec<u8>,
    /// Each record's offset, and its position in `bytes`.
    pub(crate) positions: Vec<(Offset, usize)>,
}

impl<K: Copy + Ord> RecordCache<K> {
    /// Creates a cache of `bytes_max` bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self(LruCache::new(bytes_max))
    }

    /// This cache, which shows its size in `gauge`.
    #[must_use]
    pub fn with_gauge(self, gauge: Gauge) -> Self {
        Self(self.0.with_gauge(gauge))
    }

    /// The block of `log` that covers `offset`.
    pub fn get(&self, log: K, offset: Offset) -> Option<Arc<RecordBlock>> {
        // Blocks overlap if their reads started at different batches.
        let key = self
            .0
            .with_range((log, offset.plus(1))..=(log, Offset::MAX), |later| {
                later
                    .take(4)
                    .find_map(|(key, block)| block.covers(offset).then_some(key))
            });
        self.0.get(key?).filter(|block| block.covers(offset))
    }

    /// Adds a block of `log`, and returns it.
    pub fn insert(&self, log: K, block: RecordBlock) -> Arc<RecordBlock> {
        let block = Arc::new(block);
        self.0.insert(
            (log, block.range.end),
            Arc::clone(&block),
            block.memory_len(),
        );
        block
    }

    /// Drops all blocks.
    pub fn clear(&self) {
        self.0.clear();
    }

    /// Drops the blocks that were not used since the last call. Returns whether none is left.
    pub fn release_idle(&self) -> bool {
        self.0.release_idle();
        self.0.is_empty()
    }
}

impl RecordBlock {
    /// The size of the read that fills a block. A single batch may be larger.
    pub const READ_BYTES: u32 = 32 << 10;

    /// Whether `offset` is in the block's range.
    #[must_use]
    pub fn covers(&self, offset: Offset) -> bool {
        self.range.contains(&offset)
    }

    /// The stored frame at `offset`; `None` if that offset holds no committed application record.
    #[must_use]
    pub fn frame(&self, offset: Offset) -> Option<&[u8]> {
        let at = self
            .positions
            .binary_search_by_key(&offset, |(offset, _)| *offset)
            .ok()?;
        let end = self
            .positions
            .get(at + 1)
            .map_or(self.bytes.len(), |(_, position)| *position);
        Some(&self.bytes[self.positions[at].1..end])
    }

    pub(crate) fn memory_len(&self) -> usize {
        4 * size_of::<Self>()
            + self.bytes.capacity()
            + self.positions.capacity() * size_of::<(Offset, usize)>()
    }
}
