//! A cache with a capacity in bytes, which evicts the least recently used entry.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use crate::{Gauge, Lock};

/// A bounded cache that all cores share.
#[derive(Debug)]
pub struct LruCache<K, V> {
    bytes_max: usize,
    state: Lock<State<K, V>>,
}

#[derive(Debug)]
struct State<K, V> {
    bytes: usize,
    /// A copy of `bytes`.
    gauge: Gauge,
    entries: BTreeMap<K, Entry<V>>,
    by_use: BTreeMap<u64, K>,
    /// Counts uses and ids.
    clock: u64,
    /// `clock` at the last call of `release_idle`.
    released_at: u64,
}

#[derive(Debug)]
struct Entry<V> {
    value: V,
    len: usize,
    /// The `clock` of the last use.
    used: u64,
}

impl<K: Copy + Ord, V: Clone> LruCache<K, V> {
    /// Creates a cache of `bytes_max` bytes. It keeps the newest entry even if that is larger.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let state = Lock::new(State {
            bytes: 0,
            gauge: Gauge::default(),
            entries: BTreeMap::new(),
            by_use: BTreeMap::new(),
            clock: 0,
            released_at: 0,
        });
        Self { bytes_max, state }
    }

    /// This cache, which shows its size in `gauge` and shrinks when its account is short of memory.
    #[must_use]
    pub fn with_gauge(self, gauge: Gauge) -> Self {
        self.state.lock().gauge = gauge;
        self
    }

    /// Returns the value of `key`, which counts as a use.
    pub fn get(&self, key: K) -> Option<V> {
        let state = &mut *self.state.lock();
        let now = state.tick();
        let entry = state.entries.get_mut(&key)?;
        state
            .by_use
            .remove(&std::mem::replace(&mut entry.used, now));
        state.by_use.insert(now, key);
        Some(entry.value.clone())
    }

    /// Passes the entries with `keys` to `look`, in order. That does not count as a use.
    pub fn with_range<T>(
        &self,
        keys: RangeInclusive<K>,
        look: impl FnOnce(&mut dyn DoubleEndedIterator<Item = (K, &V)>) -> T,
    ) -> T {
        let state = self.state.lock();
        look(&mut state.entries.range(keys).map(|(key, it)| (*key, &it.value)))
    }

    /// Whether the cache has no entries.
    pub fn is_empty(&self) -> bool {
        self.state.lock().entries.is_empty()
    }

    /// Drops all entries.
    pub fn clear(&self) {
        self.state.lock().evict_while(|_, _| true);
    }

    /// Adds or replaces the entry of `key`, which counts as `len` bytes.
    pub fn insert(&self, key: K, value: V, len: usize) {
        let mut state = self.state.lock();
        state.remove(key);
        let used = state.tick();
        state.bytes += len;
        state.entries.insert(key, Entry { value, len, used });
        state.by_use.insert(used, key);
        let size = state.gauge.cache_size(self.bytes_max);
        state.evict_while(|state, oldest| state.bytes > size && oldest < used);
    }

    /// Drops the entries that were not used since the last call.
    pub fn release_idle(&self) {
        let mut state = self.state.lock();
        let clock = state.clock;
        let before = std::mem::replace(&mut state.released_at, clock);
        state.evict_while(|_, used| used <= before);
    }

    /// Returns a number that this cache has never returned, for use in keys.
    pub fn new_id(&self) -> u64 {
        self.state.lock().tick()
    }
}

impl<K: Copy + Ord, V> State<K, V> {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn remove(&mut self, key: K) {
        if let Some(entry) = self.entries.remove(&key) {
            self.by_use.remove(&entry.used);
            self.bytes -= entry.len;
        }
    }

    /// Drops the least recently used entry while `is_due` holds for the time of its last use.
    fn evict_while(&mut self, is_due: impl Fn(&Self, u64) -> bool) {
        while let Some((&used, &key)) = self.by_use.first_key_value()
            && is_due(self, used)
        {
            self.remove(key);
        }
        self.gauge.set(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn full_cache() -> LruCache<u8, char> {
        let cache = LruCache::new(20);
        cache.insert(1, 'a', 10);
        cache.insert(2, 'b', 10);
        cache
    }

    fn cached(cache: &LruCache<u8, char>) -> String {
        cache
            .state
            .lock()
            .entries
            .values()
            .map(|it| it.value)
            .collect()
    }

    #[test]
    fn the_least_recently_used_entry_is_evicted_but_never_the_newest() {
        let cache = full_cache();
        cache.get(1);
        cache.insert(3, 'c', 10);
        assert_eq!(cached(&cache), "ac");
        cache.insert(4, 'd', 99);
        assert_eq!(cached(&cache), "d");
        assert_eq!(cache.state.lock().bytes, 99);
    }

    #[test]
    fn a_replaced_entry_no_longer_counts() {
        let cache = full_cache();
        cache.insert(2, 'c', 10);
        assert_eq!(cached(&cache), "ac");
    }

    #[test]
    fn release_idle_keeps_the_entries_used_since_the_last_call() {
        let cache = full_cache();
        cache.release_idle();
        cache.get(1);
        cache.release_idle();
        assert_eq!(cached(&cache), "a");
    }
}
