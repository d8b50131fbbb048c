//! Counters and histograms for metrics. No decision of the engine reads them.
//!
//! Whatever is updated per request or per record belongs to one core ([`PerCore`]), or to state
//! whose lock is held anyway. Readers sum the cores.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::Lock;

/// A number that any core may read.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `count`, from any core.
    #[inline]
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Subtracts `count`, which was added before.
    #[inline]
    pub fn sub(&self, count: u64) {
        self.0.fetch_sub(count, Ordering::Relaxed);
    }

    /// Adds `count` without an atomic read-modify-write. Only one core may write this counter.
    #[inline]
    pub fn add_local(&self, count: u64) {
        self.set(self.get() + count);
    }

    /// Replaces the value.
    #[inline]
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// The current value.
    #[inline]
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts rare events by a key of which there are few values. Each event takes a lock.
#[derive(Debug)]
pub struct KeyedCounter<K>(Lock<BTreeMap<K, u64>>);

impl<K> Default for KeyedCounter<K> {
    fn default() -> Self {
        Self(Lock::default())
    }
}

impl<K: Ord + Clone> KeyedCounter<K> {
    /// Counts one event.
    pub fn increment(&self, key: K) {
        let mut counts = self.0.lock();
        *counts.entry(key).or_default() += 1;
    }

    /// The count of each key that has occurred.
    #[must_use]
    pub fn get(&self) -> BTreeMap<K, u64> {
        self.0.lock().clone()
    }
}

/// The inclusive upper bounds of a [`Histogram`]'s buckets, in microseconds.
pub const BUCKET_BOUNDS_US: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 10_000_000, 30_000_000,
];

/// One bucket per bound, and one for longer durations.
const BUCKET_COUNT: usize = BUCKET_BOUNDS_US.len() + 1;

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Histogram {
    buckets: [Counter; BUCKET_COUNT],
    sum_us: Counter,
}

impl Histogram {
    /// Records `duration`, from any core.
    #[inline]
    pub fn observe(&self, duration: Duration) {
        let micros = duration.as_micros() as u64;
        let bucket = BUCKET_BOUNDS_US.iter().position(|bound| micros <= *bound);
        self.buckets[bucket.unwrap_or(BUCKET_COUNT - 1)].add(1);
        self.sum_us.add(micros);
    }

    /// The current counts.
    #[must_use]
    pub fn get(&self) -> Distribution {
        let mut distribution = Distribution::default();
        distribution.add(self);
        distribution
    }
}

/// The counts of one or more [`Histogram`]s at one time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Distribution {
    /// The observations in each bucket of [`BUCKET_BOUNDS_US`] (not cumulative), then the others.
    pub buckets: [u64; BUCKET_COUNT],
    /// The sum of all observations.
    pub sum: Duration,
}

impl Distribution {
    /// Adds the current counts of `histogram`.
    pub fn add(&mut self, histogram: &Histogram) {
        for (sum, bucket) in self.buckets.iter_mut().zip(&histogram.buckets) {
            *sum += bucket.get();
        }
        self.sum += Duration::from_micros(histogram.sum_us.get());
    }

    /// The number of observations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }
}

/// One `T` for each core. `T` should have `#[repr(align(128))]`, so that two cores share no cache
/// line.
#[derive(Debug, Default)]
pub struct PerCore<T>(Lock<Vec<Arc<T>>>);

impl<T: Default> PerCore<T> {
    /// Creates a `T` for the calling core. It is never removed, so sums do not decrease.
    pub fn add_core(&self) -> Arc<T> {
        let mut cores = self.0.lock();
        Arc::clone(cores.push_mut(Arc::default()))
    }

    /// The values of all cores.
    #[must_use]
    pub fn all(&self) -> Vec<Arc<T>> {
        self.0.lock().clone()
    }

    /// The sum of one counter over all cores.
    pub fn sum(&self, counter: fn(&T) -> &Counter) -> u64 {
        self.all().iter().map(|core| counter(core).get()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_includes_its_bound_and_the_last_one_has_none() {
        let histogram = Histogram::default();
        for micros in [0, 100, 101, 30_000_001] {
            histogram.observe(Duration::from_micros(micros));
        }
        let Distribution { buckets, sum } = histogram.get();
        assert_eq!((buckets[0], buckets[1], buckets[16]), (2, 1, 1));
        assert_eq!(sum, Duration::from_micros(30_000_202));
    }
}
