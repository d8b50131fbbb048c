//! The index store: an ordered key-value store for indexes that can be rebuilt from the log.
//!
//! The store never holds the only copy of any data. Without [`KvBackend::sync`], any crash keeps a prefix
//! of the writes, possibly empty. Each batch is atomic.

use bytes::Bytes;

use crate::DiskError;
use crate::handle::handle;
use crate::task::LocalBoxFuture;

handle! {
    /// An open index store. Clones refer to the same store.
    Kv: KvBackend
}

/// The operations of a [`Kv`].
pub trait KvBackend: Send + Sync + 'static {
    /// Applies the operations in order, as one atomic batch. Later reads see them.
    ///
    /// # Errors
    /// [`KvError::Disk`]: the store accepts no more writes; continue without it. The error may be
    /// that of an earlier batch, which was applied in the background.
    fn write(&self, batch: &[KvOp]) -> Result<(), KvError>;

    /// Returns the value of `key`.
    ///
    /// # Errors
    /// [`KvError`]: treat the index as missing and scan the log.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, KvError>;

    /// Returns the entry with the largest key in `[low, key]`.
    ///
    /// # Errors
    /// [`KvError`]: treat the index as missing and scan the log.
    fn floor(&self, low: &[u8], key: &[u8]) -> Result<Option<(Bytes, Bytes)>, KvError>;

    /// Returns at most `limit` entries with keys in `[from, to)`, in key order.
    ///
    /// # Errors
    /// [`KvError`]: treat the index as missing and scan the log.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, KvError>;

    /// Makes all previous writes durable.
    ///
    /// # Errors
    /// [`KvError::Disk`]: only a prefix of the writes is durable.
    fn sync(&self) -> LocalBoxFuture<'static, Result<(), KvError>>;
}

/// One operation in a write batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvOp {
    /// Sets `key` to `value`.
    Put {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// Removes `key` if it exists.
    Delete {
        /// The key.
        key: Bytes,
    },
    /// Removes every key in `[from, to)`.
    DeleteRange {
        /// The start of the range (inclusive).
        from: Bytes,
        /// The end of the range (exclusive).
        to: Bytes,
    },
}

/// A failed index store operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KvError {
    /// The store's files are corrupt: destroy it and rebuild it from the log.
    #[error("the index store in {dir:?} is corrupt: {why}")]
    Corrupt {
        /// The store's directory, relative to the data directory.
        dir: String,
        /// The store's error message.
        why: String,
    },
    /// An I/O error on the underlying disk.
    #[error(transparent)]
    Disk(DiskError),
}
