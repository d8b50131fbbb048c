//! A table of token buckets whose size is bounded, whatever keys the clients choose.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_runtime::Lock;

use super::{Rate, TokenBucket};

/// The number of buckets without a connection that an eviction keeps at most.
const UNUSED_MAX: usize = 20_000;

/// The smallest size of the table that starts an eviction.
const EVICT_AT_MIN: usize = 1_024;

/// A bucket that connections on any core share.
#[derive(Clone, Debug)]
pub(super) struct SharedBucket(Arc<Lock<TokenBucket>>);

impl SharedBucket {
    pub(super) fn lock(&self) -> MutexGuard<'_, TokenBucket> {
        self.0.lock()
    }

    /// Whether only the table refers to the bucket.
    fn is_unused(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }
}

/// Buckets by key. A bucket outlives its connections, so that reconnecting does not cancel a debt.
///
/// Eviction runs whenever the table has doubled, so the table has at most twice as many entries as
/// [`UNUSED_MAX`] plus the buckets in use.
#[derive(Debug)]
pub(super) struct Buckets<K> {
    buckets: BTreeMap<K, SharedBucket>,
    evict_at: usize,
}

impl<K> Default for Buckets<K> {
    fn default() -> Self {
        Self {
            buckets: BTreeMap::new(),
            evict_at: EVICT_AT_MIN,
        }
    }
}

impl<K: Copy + Ord> Buckets<K> {
    /// The bucket of `key`, which has `rate` from now on.
    pub(super) fn get(&mut self, key: K, rate: Rate, now: Duration) -> SharedBucket {
        if self.buckets.len() >= self.evict_at {
            self.evict(now);
        }
        let new = || SharedBucket(Arc::new(Lock::new(TokenBucket::new(rate))));
        let bucket = self.buckets.entry(key).or_insert_with(new);
        bucket.lock().set_rate(rate, now);
        bucket.clone()
    }

    /// Removes the unused buckets that are full, which loses nothing. If too many are left, removes
    /// those that are closest to full.
    fn evict(&mut self, now: Duration) {
        let unused = self.buckets.iter().filter(|(_, bucket)| bucket.is_unused());
        let mut unused: Vec<(Duration, K)> = unused
            .map(|(key, bucket)| (bucket.lock().time_until_full(now), *key))
            .collect();
        unused.sort_unstable();
        let full = unused.partition_point(|(until_full, _)| until_full.is_zero());
        let excess = unused.len().saturating_sub(UNUSED_MAX);
        for (_, key) in &unused[..full.max(excess)] {
            self.buckets.remove(key);
        }
        self.evict_at = EVICT_AT_MIN.max(2 * self.buckets.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_flood_of_keys_is_bounded_and_evicts_neither_a_used_bucket_nor_a_large_debt() {
        let (mut buckets, rate) = (Buckets::default(), Rate::new(1, SECOND));
        let used = buckets.get(0, rate, SECOND);
        buckets.get(1, rate, SECOND).lock().take(101, SECOND);
        for key in 2..4 * UNUSED_MAX {
            buckets.get(key, rate, SECOND).lock().take(5, SECOND);
            assert!(buckets.buckets.len() <= 2 * (UNUSED_MAX + 1));
        }
        used.lock().take(8, SECOND);
        let delays = [0, 1].map(|key| buckets.get(key, rate, SECOND).lock().delay(SECOND));
        assert_eq!(delays, [7 * SECOND, 100 * SECOND]);
    }

    #[test]
    fn buckets_that_have_refilled_are_evicted() {
        let (mut buckets, rate) = (Buckets::default(), Rate::new(1, SECOND));
        for key in 0..5_000 {
            let now = key * SECOND;
            buckets.get(key, rate, now).lock().take(5, now);
            assert!(buckets.buckets.len() <= EVICT_AT_MIN);
        }
    }
}
