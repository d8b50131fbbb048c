//! The tail cache: keeps the newest batches as producers sent them, so that caught-up consumers are
//! served without re-encoding.
//!
//! The log is the source of truth: disabling the cache does not change the records returned. A
//! batch's base offset and leader epoch, which its CRC does not cover, are patched when it is
//! served.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use highwater_types::{LeaderEpoch, Offset};

use crate::Partition;

/// A cache without readers takes this many bytes more, for a consumer that is about to start.
const UNREAD_BYTES_MAX: usize = 256 << 10;

/// An estimate of the memory of an entry besides its batch.
const ENTRY_BYTES: usize = 160;

/// A record batch as the producer sent it.
#[derive(Clone, Debug)]
pub struct TailBatch {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset after its last record.
    pub end_offset: Offset,
    /// The leader epoch to patch in.
    pub epoch: LeaderEpoch,
    /// The batch; base offset and leader epoch are still the producer's.
    pub wire: Bytes,
}

impl TailBatch {
    fn memory_bytes(&self) -> usize {
        self.wire.len() + ENTRY_BYTES
    }
}

/// The memory budget shared by all tail caches of a broker.
#[derive(Debug)]
pub struct TailBudget {
    bytes_max: usize,
    bytes_used: AtomicUsize,
}

impl TailBudget {
    /// Creates a budget of `bytes_max` bytes; 0 disables the tail cache.
    #[must_use]
    pub fn new(bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            bytes_max,
            bytes_used: AtomicUsize::new(0),
        })
    }

    /// Whether the tail cache is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.bytes_max > 0
    }

    /// The total size of all cached batches, in bytes.
    #[must_use]
    pub fn bytes_used(&self) -> usize {
        self.bytes_used.load(Ordering::Relaxed)
    }

    /// Reserves `bytes`; returns `false` if the budget is exhausted.
    fn try_reserve(&self, bytes: usize) -> bool {
        let used = self.bytes_used.fetch_add(bytes, Ordering::Relaxed);
        let fits = used.saturating_add(bytes) <= self.bytes_max;
        if !fits {
            self.release(bytes);
        }
        fits
    }

    fn release(&self, bytes: usize) {
        self.bytes_used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The newest batches of a partition, contiguous up to the log's end, within the shared budget.
#[derive(Debug)]
pub(crate) struct TailCache {
    batches: VecDeque<TailBatch>,
    budget: Arc<TailBudget>,
    /// The lowest offset that was added or asked for since the last [`TailCache::release_idle`].
    used_from: Option<Offset>,
    /// A consumer has looked for a batch since the last [`TailCache::release_idle`].
    has_readers: bool,
    /// The bytes that were added since a consumer last looked.
    unread_bytes: usize,
}

impl Partition {
    /// Whether a consumer is likely to read the next batch from the tail cache. If not, an
    /// uncompressed batch is not worth copying into it, because the log yields the same bytes.
    pub fn expects_tail_reads(&self) -> bool {
        self.lock().tail.expects_reads()
    }
}

impl TailCache {
    pub(crate) fn new(budget: &Arc<TailBudget>) -> Self {
        Self {
            batches: VecDeque::new(),
            budget: Arc::clone(budget),
            used_from: None,
            has_readers: false,
            unread_bytes: 0,
        }
    }

    fn expects_reads(&self) -> bool {
        self.has_readers || self.unread_bytes < UNREAD_BYTES_MAX
    }

    fn mark_used(&mut self, from: Offset) {
        self.used_from = Some(self.used_from.map_or(from, |it| it.min(from)));
    }

    /// Caches the batch that was just appended, evicting this partition's oldest batches if the
    /// budget is exhausted. If the preceding batch is not cached, clears the cache first so that it
    /// has no gaps.
    pub(crate) fn push(&mut self, base: Offset, end: Offset, epoch: LeaderEpoch, wire: Bytes) {
        self.mark_used(base);
        self.unread_bytes += wire.len();
        if self
            .batches
            .back()
            .is_some_and(|newest| newest.end_offset != base)
        {
            self.clear();
        }
        let batch = TailBatch {
            base_offset: base,
            end_offset: end,
            epoch,
            wire,
        };
        while !self.budget.try_reserve(batch.memory_bytes()) {
            if self.batches.is_empty() {
                return;
            }
            self.drop_oldest();
        }
        self.batches.push_back(batch);
    }

    /// Evicts the batches before the first that was added or asked for since the last call.
    /// Otherwise slow partitions would in time hold the whole budget.
    pub(crate) fn release_idle(&mut self) {
        self.has_readers = false;
        let from = self.used_from.take().unwrap_or(Offset(u64::MAX));
        self.trim(from);
        self.batches.shrink_to(2 * self.batches.len());
    }

    /// Returns batches below `limit`, starting with the one that contains `from`, up to `bytes_max`
    /// bytes. With `at_least_one` the first batch may exceed that. Empty if `from` is not cached.
    pub(crate) fn read(
        &mut self,
        from: Offset,
        limit: Offset,
        bytes_max: usize,
        at_least_one: bool,
    ) -> Vec<TailBatch> {
        self.mark_used(from);
        self.has_readers = true;
        self.unread_bytes = 0;
        let mut found = Vec::new();
        let at = self
            .batches
            .partition_point(|batch| batch.end_offset <= from);
        let Some(first) = self.batches.get(at) else {
            return found;
        };
        if first.base_offset > from {
            return found;
        }
        let mut bytes = 0;
        for batch in self.batches.range(at..) {
            let over = bytes + batch.wire.len() > bytes_max;
            if batch.end_offset > limit || (over && !(at_least_one && found.is_empty())) {
                break;
            }
            bytes += batch.wire.len();
            found.push(batch.clone());
        }
        found
    }

    /// Evicts the batches that end at or before `start`.
    pub(crate) fn trim(&mut self, start: Offset) {
        while self
            .batches
            .front()
            .is_some_and(|oldest| oldest.end_offset <= start)
        {
            self.drop_oldest();
        }
    }

    pub(crate) fn clear(&mut self) {
        let batches = std::mem::take(&mut self.batches);
        self.budget
            .release(batches.iter().map(TailBatch::memory_bytes).sum());
    }

    fn drop_oldest(&mut self) {
        let oldest = self.batches.pop_front().expect("the cache is not empty");
        self.budget.release(oldest.memory_bytes());
    }
}

impl Drop for TailCache {
    fn drop(&mut self) {
        self.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: LeaderEpoch = LeaderEpoch(0);

    fn cache_of(batches: &[(u64, u64)], count_max: usize) -> TailCache {
        let mut cache = TailCache::new(&TailBudget::new(count_max * (10 + ENTRY_BYTES)));
        for (base, end) in batches {
            let wire = Bytes::from(vec![0; 10]);
            cache.push(Offset(*base), Offset(*end), EPOCH, wire);
        }
        cache
    }

    fn bases(cache: &mut TailCache, from: u64, limit: u64, bytes_max: usize) -> Vec<u64> {
        let found = cache.read(Offset(from), Offset(limit), bytes_max, true);
        found.iter().map(|batch| batch.base_offset.0).collect()
    }

    #[test]
    fn a_read_starts_at_the_batch_that_holds_the_offset_and_stays_below_the_limit() {
        let mut cache = cache_of(&[(0, 3), (3, 5), (5, 9)], 100);
        assert_eq!(bases(&mut cache, 4, 9, 100), [3, 5]);
        assert_eq!(
            bases(&mut cache, 4, 8, 100),
            [3],
            "a batch that reaches past the limit is hidden"
        );
        assert_eq!(bases(&mut cache, 9, 9, 100), [0u64; 0]);
    }

    #[test]
    fn a_read_returns_one_batch_even_if_it_is_too_large() {
        let mut cache = cache_of(&[(0, 3), (3, 5)], 100);
        assert_eq!(bases(&mut cache, 0, 5, 1), [0]);
        assert!(cache.read(Offset(0), Offset(5), 1, false).is_empty());
    }

    #[test]
    fn the_oldest_batches_are_evicted_when_the_cache_is_full() {
        let mut cache = cache_of(&[(0, 3), (3, 5), (5, 9)], 2);
        assert!(
            bases(&mut cache, 0, 9, 100).is_empty(),
            "evicted batches are read from the log"
        );
        assert_eq!(bases(&mut cache, 3, 9, 100), [3, 5]);
    }

    #[test]
    fn an_idle_cache_releases_its_memory() {
        let budget = TailBudget::new(1_000);
        let mut cache = TailCache::new(&budget);
        cache.push(Offset(0), Offset(1), EPOCH, Bytes::from(vec![0; 10]));
        cache.release_idle();
        assert_eq!(budget.bytes_used(), 10 + ENTRY_BYTES);
        cache.release_idle();
        assert_eq!(budget.bytes_used(), 0);
        assert!(bases(&mut cache, 0, 1, 100).is_empty());
    }

    #[test]
    fn a_cache_expects_no_reads_once_it_has_many_unread_bytes_and_no_recent_reader() {
        let mut cache = cache_of(&[(0, 1)], 100);
        assert!(cache.expects_reads());
        bases(&mut cache, 0, 1, 100);
        cache.push(
            Offset(1),
            Offset(2),
            LeaderEpoch(0),
            vec![0; UNREAD_BYTES_MAX].into(),
        );
        assert!(cache.expects_reads());
        cache.release_idle();
        assert!(!cache.expects_reads());
    }

    #[test]
    fn a_cache_in_use_releases_the_batches_that_its_slowest_reader_has_passed() {
        let mut cache = cache_of(&[(0, 3), (3, 5), (5, 9)], 100);
        cache.release_idle();
        bases(&mut cache, 4, 9, 100);
        bases(&mut cache, 9, 9, 100);
        cache.release_idle();
        assert!(bases(&mut cache, 0, 9, 100).is_empty());
        assert_eq!(bases(&mut cache, 4, 9, 100), [3, 5]);
    }

    #[test]
    fn a_gap_empties_the_cache_before_it() {
        let mut cache = cache_of(&[(0, 3), (4, 5)], 100);
        assert!(bases(&mut cache, 0, 5, 100).is_empty());
        assert_eq!(bases(&mut cache, 4, 5, 100), [4]);
    }
}
