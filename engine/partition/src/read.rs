//! The options and the results of a read. [`Reader`](crate::Reader) performs it.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use highwater_log::{AbortedTransaction, EncodedBatch, EncodedLimits, Prefetch};
use highwater_record::CrcSeed;
use highwater_runtime::DiskError;
use highwater_types::{LeaderEpoch, Offset};

use crate::Offsets;

/// A consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// Below the high watermark.
    ReadUncommitted,
    /// Below the last stable offset.
    ReadCommitted,
}

impl Isolation {
    /// The first offset that is not visible at this isolation level.
    #[must_use]
    pub fn limit(self, offsets: &Offsets) -> Offset {
        match self {
            Self::ReadUncommitted => offsets.high_watermark,
            Self::ReadCommitted => offsets.last_stable,
        }
    }
}

/// The request's current leader epoch (KIP-320); `None` skips the check.
pub type EpochFence = Option<LeaderEpoch>;

/// The size limits and options of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadBudget {
    /// The maximum number of bytes, measured in the form in which they are returned.
    pub max_bytes: usize,
    /// Returns the first batch even if it exceeds `max_bytes` (KIP-74).
    pub at_least_one: bool,
    /// Allows the read to return v2 batches.
    pub encoded: Option<EncodedOptions>,
    /// Blocks this core if the bytes are not in the page cache. Set after waiting on
    /// [`Lookup::Cold`], in case they were evicted again.
    pub may_block: bool,
}

/// The fields of [`EncodedLimits`] that a [`ReadBudget`] does not have anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EncodedOptions {
    /// See [`EncodedLimits::min_bytes`].
    pub min_bytes: usize,
    /// See [`EncodedLimits::allows_zstd`].
    pub allows_zstd: bool,
}

impl ReadBudget {
    /// The limits for v2 batches, if the read may return those.
    #[must_use]
    pub fn encoded_limits(&self) -> Option<EncodedLimits> {
        let options = self.encoded?;
        Some(EncodedLimits {
            max_bytes: self.max_bytes,
            at_least_one: self.at_least_one,
            min_bytes: options.min_bytes,
            allows_zstd: options.allows_zstd,
        })
    }
}

/// The batches returned by a read.
#[derive(Debug)]
pub enum Readable {
    /// Consecutive stored batches, the first ending after the requested offset. May be empty.
    Stored {
        /// The bytes in the stored format.
        bytes: Bytes,
        /// The seed with which `bytes` are parsed and verified.
        seed: CrcSeed,
        /// The watermarks that limited the read.
        offsets: Offsets,
        /// At [`Isolation::ReadCommitted`], the aborted transactions that overlap the batches.
        aborted: Vec<AbortedTransaction>,
    },
    /// v2 batches from the tail cache or from encoded blocks. May be empty.
    Encoded {
        /// The batches in order.
        batches: Vec<EncodedBatch>,
        /// The watermarks that limited the read.
        offsets: Offsets,
        /// At [`Isolation::ReadCommitted`], the aborted transactions that overlap the batches.
        aborted: Vec<AbortedTransaction>,
    },
}

/// The outcome of a read.
#[derive(Debug)]
pub enum Lookup {
    /// The read is complete; it may have found nothing.
    Done(Readable),
    /// The bytes are not in the page cache. Await `load`, then read again with `may_block` set.
    Cold {
        /// Completes when the bytes are in the page cache.
        load: PageCacheLoad,
        /// The watermarks at the time of the read.
        offsets: Offsets,
    },
}

/// A prefetch from disk into the page cache. Dropping the future does not cancel the I/O.
pub struct PageCacheLoad(pub(crate) Prefetch);

impl Future for PageCacheLoad {
    type Output = Result<(), DiskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

impl fmt::Debug for PageCacheLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PageCacheLoad")
    }
}
