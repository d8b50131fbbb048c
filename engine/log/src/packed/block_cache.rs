//! The unpacked blocks that the logs of one broker share, in least-recently-used order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_runtime::Lock;

/// The capacity of a broker's cache. It holds the blocks of several full fetch responses.
const BROKER_BYTES: usize = 64 << 20;

/// A file's id in this cache, and the index of one of its blocks.
pub(super) type BlockKey = (u64, usize);

/// A bounded cache of unpacked blocks. Clones share it, and only they are equal.
#[derive(Clone, Debug)]
pub struct BlockCache {
    state: Arc<Lock<State>>,
}

#[derive(Debug, Default)]
struct State {
    bytes_max: usize,
    bytes: usize,
    /// Each block with the `clock` of its last use.
    blocks: BTreeMap<BlockKey, (u64, Bytes)>,
    by_use: BTreeMap<u64, BlockKey>,
    /// Counts uses and files.
    clock: u64,
    /// `clock` at the last call of `release_idle`.
    released_at: u64,
}

impl BlockCache {
    /// Creates a cache of `bytes_max` bytes. It keeps the newest block even if that is larger.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let state = State {
            bytes_max,
            ..State::default()
        };
        Self {
            state: Arc::new(Lock::new(state)),
        }
    }

    /// Creates a cache of 64 MiB.
    #[must_use]
    pub fn for_broker() -> Self {
        Self::new(BROKER_BYTES)
    }

    /// Drops the blocks that were not used since the last call.
    pub fn release_idle(&self) {
        let mut state = self.state.lock();
        let clock = state.clock;
        let before = std::mem::replace(&mut state.released_at, clock);
        state.evict_while(|_, used| used <= before);
    }

    /// Returns an id that no other file has in this cache.
    pub(super) fn new_file_id(&self) -> u64 {
        self.state.lock().tick()
    }

    pub(super) fn get(&self, key: BlockKey) -> Option<Bytes> {
        let state = &mut *self.state.lock();
        let now = state.tick();
        let (used, block) = state.blocks.get_mut(&key)?;
        state.by_use.remove(&std::mem::replace(used, now));
        state.by_use.insert(now, key);
        Some(block.clone())
    }

    pub(super) fn insert(&self, key: BlockKey, block: Bytes) {
        let mut state = self.state.lock();
        if state.blocks.contains_key(&key) {
            return;
        }
        let now = state.tick();
        state.bytes += block.len();
        state.blocks.insert(key, (now, block));
        state.by_use.insert(now, key);
        state.evict_while(|state, used| state.bytes > state.bytes_max && used < now);
    }
}

impl State {
    fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    /// Drops the least recently used block while `is_due` holds for the time of its last use.
    fn evict_while(&mut self, is_due: impl Fn(&Self, u64) -> bool) {
        while let Some((&used, &key)) = self.by_use.first_key_value()
            && is_due(self, used)
        {
            self.by_use.remove(&used);
            let (_, block) = self.blocks.remove(&key).expect("both maps have it");
            self.bytes -= block.len();
        }
    }
}

impl Default for BlockCache {
    /// A cache of one block, which is enough for a sequential reader.
    fn default() -> Self {
        Self::new(0)
    }
}

impl PartialEq for BlockCache {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }
}

impl Eq for BlockCache {}

#[cfg(test)]
mod tests {
    use super::*;

    fn cached(cache: &BlockCache) -> Vec<usize> {
        cache.state.lock().blocks.keys().map(|key| key.1).collect()
    }

    #[test]
    fn the_least_recently_used_block_is_evicted_but_never_the_newest() {
        let cache = BlockCache::new(20);
        cache.insert((0, 1), vec![0; 10].into());
        cache.insert((0, 2), vec![0; 10].into());
        cache.get((0, 1));
        cache.insert((0, 3), vec![0; 10].into());
        assert_eq!(cached(&cache), [1, 3]);
        cache.insert((0, 4), vec![0; 99].into());
        assert_eq!(cached(&cache), [4]);
        assert_eq!(cache.state.lock().bytes, 99);
    }

    #[test]
    fn release_idle_keeps_the_blocks_used_since_the_last_call() {
        let cache = BlockCache::new(20);
        cache.insert((0, 1), vec![0; 10].into());
        cache.insert((0, 2), vec![0; 10].into());
        cache.release_idle();
        cache.get((0, 1));
        cache.release_idle();
        assert_eq!(cached(&cache), [1]);
    }
}
