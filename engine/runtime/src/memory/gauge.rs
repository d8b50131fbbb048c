//! The size of one buffer pool or cache in the memory account.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use highwater_types::MemoryKind;

use super::MemoryAccount;

/// The bytes of one pool or cache. They count until the last clone is dropped. No method takes a lock.
#[derive(Clone, Debug)]
pub struct Gauge(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    account: MemoryAccount,
    kind: MemoryKind,
    bytes: AtomicUsize,
}

/// For a cache outside a broker.
impl Default for Gauge {
    fn default() -> Self {
        Self::new(&MemoryAccount::default(), MemoryKind::BlockCache)
    }
}

impl Gauge {
    pub(super) fn new(account: &MemoryAccount, kind: MemoryKind) -> Self {
        Self(Arc::new(Inner {
            account: account.clone(),
            kind,
            bytes: AtomicUsize::new(0),
        }))
    }

    /// The account to which it adds.
    #[inline]
    #[must_use]
    pub fn account(&self) -> &MemoryAccount {
        &self.0.account
    }

    /// The kind to which it adds.
    #[inline]
    #[must_use]
    pub fn kind(&self) -> MemoryKind {
        self.0.kind
    }

    /// The current bytes.
    #[inline]
    #[must_use]
    pub fn get(&self) -> usize {
        self.0.bytes.load(Relaxed)
    }

    /// Replaces the bytes. Calls must not overlap.
    #[inline]
    pub fn set(&self, bytes: usize) {
        let before = self.0.bytes.swap(bytes, Relaxed);
        if before != bytes {
            self.account()
                .add_wrapping(self.kind(), bytes.wrapping_sub(before));
        }
    }

    /// Adds `bytes`.
    #[inline]
    pub fn add(&self, bytes: usize) {
        self.0.bytes.fetch_add(bytes, Relaxed);
        self.account().add_wrapping(self.kind(), bytes);
    }

    /// Releases `bytes` that were added.
    #[inline]
    pub fn sub(&self, bytes: usize) {
        let before = self.0.bytes.fetch_sub(bytes, Relaxed);
        assert!(
            bytes <= before,
            "{:?} released {bytes} of {before} bytes",
            self.kind()
        );
        self.account()
            .add_wrapping(self.kind(), bytes.wrapping_neg());
    }

    /// What a cache of `bytes_max` may hold now.
    #[inline]
    #[must_use]
    pub fn cache_size(&self, bytes_max: usize) -> usize {
        let account = self.account();
        match self.kind() {
            // A read waits until all its parts are in these caches.
            MemoryKind::TieredCache | MemoryKind::BlockCache => bytes_max,
            _ => account.budget().cache_size(bytes_max, account.memory_use()),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        let bytes = *self.bytes.get_mut();
        self.account.add_wrapping(self.kind, bytes.wrapping_neg());
    }
}
