//! The tail cache: keeps the newest batches as producers sent them, so that caught-up consumers are
//! served without re-encoding.
//!
//! The log is the source of truth: disabling the cache does not change the records returned. A
//! batch's base offset and leader epoch, which its CRC does not cover, are patched when it is
//! served.

use std::collections::VecDeque;

use bytes::Bytes;
use highwater_log::EncodedBatch;
use highwater_runtime::Gauge;
use highwater_types::{Knob, LeaderEpoch, Offset, strict_checks};

use crate::Partition;

/// A cache without readers takes this many bytes more, for a consumer that is about to start.
const UNREAD_BYTES_MAX: Knob<usize> = Knob::new("partition.tail.unread.bytes", 256 << 10);

/// An estimate of the memory of an entry besides its batch.
const ENTRY_BYTES: usize = 160;

fn memory_bytes(batch: &EncodedBatch) -> usize {
    batch.wire.len() + ENTRY_BYTES
}

/// The memory of all tail caches of a broker.
#[derive(Clone, Debug, Default)]
pub struct TailMemory {
    /// The maximum size in bytes; 0 disables the tail cache.
    pub bytes_max: usize,
    /// Its part of the memory account.
    pub gauge: Gauge,
}

/// The newest batches of a partition, within the shared budget.
///
/// Invariant: each batch starts where the previous one ends.
#[derive(Debug)]
pub(crate) struct TailCache {
    batches: VecDeque<EncodedBatch>,
    memory: TailMemory,
    /// The lowest offset that was added or asked for since the last [`TailCache::release_idle`].
    used_from: Option<Offset>,
    /// A consumer has looked for a batch since the last [`TailCache::release_idle`].
    has_readers: bool,
    /// The bytes that were added since a consumer last looked.
    unread_bytes: usize,
}

/// The tail cache.
impl Partition {
    /// Whether a consumer is likely to read the next batch from the tail cache. If not, an
    /// uncompressed batch is not worth copying into it, because the log yields the same bytes.
    pub fn expects_tail_reads(&self) -> bool {
        self.lock().tail.expects_reads()
    }
}

impl TailCache {
    pub(crate) fn new(memory: &TailMemory) -> Self {
        Self {
            batches: VecDeque::new(),
            memory: memory.clone(),
            used_from: None,
            has_readers: false,
            unread_bytes: 0,
        }
    }

    fn expects_reads(&self) -> bool {
        self.has_readers || self.unread_bytes < UNREAD_BYTES_MAX.get()
    }

    fn mark_used(&mut self, from: Offset) {
        self.used_from = Some(self.used_from.map_or(from, |used| used.min(from)));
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
        let batch = EncodedBatch {
            base_offset: base,
            end_offset: end,
            epoch,
            wire,
        };
        let size = self.memory.gauge.cache_size(self.memory.bytes_max);
        while self.memory.gauge.get() + memory_bytes(&batch) > size {
            if self.batches.is_empty() {
                return;
            }
            self.drop_oldest();
        }
        self.memory.gauge.add(memory_bytes(&batch));
        self.batches.push_back(batch);
        self.check();
    }

    /// Batches are added at the back and evicted at the front, so only the newest can follow a gap.
    fn check(&self) {
        let mut batches = self.batches.iter().rev();
        if strict_checks::are_enabled()
            && let (Some(newest), Some(previous)) = (batches.next(), batches.next())
        {
            assert_eq!(
                previous.end_offset, newest.base_offset,
                "the tail cache has a gap"
            );
        }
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
    ) -> Vec<EncodedBatch> {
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

    /// Returns about `bytes_max` bytes of the batches that end after `from`, for the packer, which does not
    /// count as a reader.
    pub(crate) fn peek(&self, from: Offset, bytes_max: usize) -> Vec<EncodedBatch> {
        let at = self
            .batches
            .partition_point(|batch| batch.end_offset <= from);
        let mut len = 0;
        let batches = self.batches.range(at..).take_while(|batch| {
            len += batch.wire.len();
            len - batch.wire.len() < bytes_max
        });
        batches.cloned().collect()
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
        self.memory
            .gauge
            .sub(batches.iter().map(memory_bytes).sum());
    }

    fn drop_oldest(&mut self) {
        let oldest = self.batches.pop_front().expect("the cache is not empty");
        self.memory.gauge.sub(memory_bytes(&oldest));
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
        let mut cache = TailCache::new(&TailMemory {
            bytes_max: count_max * (10 + ENTRY_BYTES),
            ..TailMemory::default()
        });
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
        let budget = TailMemory {
            bytes_max: 1_000,
            ..TailMemory::default()
        };
        let mut cache = TailCache::new(&budget);
        cache.push(Offset(0), Offset(1), EPOCH, Bytes::from(vec![0; 10]));
        cache.release_idle();
        assert_eq!(budget.gauge.get(), 10 + ENTRY_BYTES);
        cache.release_idle();
        assert_eq!(budget.gauge.get(), 0);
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
            vec![0; UNREAD_BYTES_MAX.get()].into(),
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
