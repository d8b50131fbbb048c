//! The unpacked blocks that the logs of one broker share, in least-recently-used order.

use std::sync::Arc;

use bytes::Bytes;
use highwater_runtime::{Gauge, LruCache, MemoryAccount};

/// Identifies one block of a packed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlockKey {
    /// From [`BlockCache::new_file_id`].
    pub(super) file_id: u64,
    /// The index in the file's block table.
    pub(super) index: usize,
}

/// A bounded cache of unpacked blocks. Clones share it, and only they are equal.
#[derive(Clone, Debug)]
pub struct BlockCache(Arc<LruCache<BlockKey, Bytes>>, MemoryAccount);

impl BlockCache {
    /// Creates a cache of `bytes_max` bytes. It keeps the newest block even if that is larger.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self::with_gauge(bytes_max, Gauge::default())
    }

    /// Like [`BlockCache::new`], and shows its size in `gauge`.
    #[must_use]
    pub fn with_gauge(bytes_max: usize, gauge: Gauge) -> Self {
        let account = gauge.account().clone();
        Self(
            Arc::new(LruCache::new(bytes_max).with_gauge(gauge)),
            account,
        )
    }

    /// The account from which packing and unpacking take the memory for large batches.
    #[must_use]
    pub fn account(&self) -> &MemoryAccount {
        &self.1
    }

    /// Drops the blocks that were not used since the last call.
    pub fn release_idle(&self) {
        self.0.release_idle();
    }

    /// Returns an id that no other file has in this cache.
    pub(super) fn new_file_id(&self) -> u64 {
        self.0.new_id()
    }

    pub(super) fn get(&self, key: BlockKey) -> Option<Bytes> {
        self.0.get(key)
    }

    pub(super) fn insert(&self, key: BlockKey, block: Bytes) {
        let len = block.len();
        self.0.insert(key, block, len);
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
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for BlockCache {}
