//! A cache for reads of single records. The log is read in whole batches, so the readers that want
//! different records of one batch share the read.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use highwater_runtime::Lock;
use highwater_types::Offset;

/// Recently read parts of the logs that `K` identifies. The oldest are dropped first.
pub struct RecordCache<K> {
    bytes_max: usize,
    state: Lock<State<K>>,
}

struct State<K> {
    by_end: BTreeMap<(K, Offset), Arc<RecordBlock>>,
    /// The keys of `by_end`, oldest first.
    order: VecDeque<(K, Offset)>,
    bytes: usize,
    is_used: bool,
}

/// A copy of all records in a range of offsets.
pub struct RecordBlock {
    pub(crate) range: Range<Offset>,
    pub(crate) bytes: Vec<u8>,
    /// Each record's offset, and its position in `bytes`.
    pub(crate) positions: Vec<(Offset, usize)>,
}

impl<K> Default for State<K> {
    fn default() -> Self {
        Self {
            by_end: BTreeMap::new(),
            order: VecDeque::new(),
            bytes: 0,
            is_used: false,
        }
    }
}

impl<K: Copy + Ord> RecordCache<K> {
    /// Creates a cache of `bytes_max` bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            state: Lock::default(),
        }
    }

    /// The block of `log` that covers `offset`.
    pub fn get(&self, log: K, offset: Offset) -> Option<Arc<RecordBlock>> {
        let mut state = self.state.lock();
        state.is_used = true;
        let later = state
            .by_end
            .range((log, offset.plus(1))..=(log, Offset::MAX));
        // Blocks overlap if their reads started at different batches.
        later
            .take(4)
            .map(|(_, block)| block)
            .find(|block| block.covers(offset))
            .cloned()
    }

    /// Adds a block of `log`, and returns it.
    pub fn insert(&self, log: K, block: RecordBlock) -> Arc<RecordBlock> {
        let (key, block) = ((log, block.range.end), Arc::new(block));
        let state = &mut *self.state.lock();
        state.bytes += block.memory_len();
        match state.by_end.insert(key, Arc::clone(&block)) {
            Some(replaced) => state.bytes -= replaced.memory_len(),
            None => state.order.push_back(key),
        }
        while state.bytes > self.bytes_max {
            let oldest = state
                .order
                .pop_front()
                .and_then(|key| state.by_end.remove(&key));
            state.bytes -= oldest.expect("the bytes belong to a block").memory_len();
        }
        block
    }

    /// Drops all blocks.
    pub fn clear(&self) {
        *self.state.lock() = State::default();
    }

    /// Drops all blocks if the cache was not used since the last call. Returns whether it did.
    pub fn release_idle(&self) -> bool {
        let is_idle = !std::mem::take(&mut self.state.lock().is_used);
        if is_idle {
            self.clear();
        }
        is_idle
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
