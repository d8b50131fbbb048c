//! The read path: fetches, watermarks and leader epoch end offsets.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use highwater_log::{
    AbortedTransaction, EncodedBatch, EncodedLimits, Prefetch, ReadError, UnverifiedSlice,
};
use highwater_record::{CrcSeed, StoredBatch};
use highwater_replication::LeaderState;
use highwater_runtime::DiskError;
use highwater_types::{EpochEnd, LeaderEpoch, Offset, Position, plant};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{DelayedFetch, OffsetError, Offsets, Partition};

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
    /// Allows a follower to serve the read, up to its own high watermark (KIP-392).
    pub any_replica: bool,
    /// Blocks this core if the bytes are not in the page cache. Set after waiting on
    /// [`Lookup::Cold`], in case they were evicted again.
    pub stall: bool,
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
    /// The bytes are not in the page cache. Await `fetching`, then read again with `stall` set.
    Cold {
        /// Completes when the bytes are in the page cache.
        fetching: Fetching,
        /// The watermarks at the time of the read.
        offsets: Offsets,
    },
}

/// A prefetch from disk into the page cache. Dropping the future does not cancel the I/O.
pub struct Fetching(Prefetch);

impl Future for Fetching {
    type Output = Result<(), DiskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

impl fmt::Debug for Fetching {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Fetching")
    }
}

impl Partition {
    /// Reads whole batches, starting with the one that contains `from`, or with the next record if
    /// compaction has removed the rest of it. Checks the leader epoch unless `fence` is `None`.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn read(
        &self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
        fence: EpochFence,
    ) -> Result<Lookup, OffsetError> {
        self.read_and_then(from, budget, isolation, fence, |found| {
            Ok(found.verify()?.bytes)
        })
    }

    /// Like [`Partition::read`], but leaves the verification of stored batches to the caller: see
    /// [`UnverifiedSlice::into_unverified`]. If the first batch is corrupt, the caller repeats the
    /// read with [`Partition::read`], which reports the corruption and starts a repair.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn read_unverified(
        &self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
        fence: EpochFence,
    ) -> Result<Lookup, OffsetError> {
        self.read_and_then(from, budget, isolation, fence, |found| {
            Ok(found.into_unverified())
        })
    }

    /// Returns up to `max_bytes` of committed, unverified batches from the one that contains
    /// `from`, to continue an earlier [`Partition::read_unverified`]. `None` if they cannot be read
    /// any more; a new read reports why. Blocks this core unless [`Partition::prefetch`] precedes it.
    pub fn continue_read(&self, from: Offset, max_bytes: usize) -> Option<Bytes> {
        let state = self.lock();
        let limit = state.readable(None, true).ok()?.high_watermark;
        let found = state.log.find(from, limit, max_bytes, false).ok()?;
        Some(found.into_unverified())
    }

    /// Starts to load the bytes of a read at `from` into the page cache. `None` if they are cached,
    /// or if this broker has no committed records there to serve.
    pub fn prefetch(&self, from: Offset, max_bytes: usize, fence: EpochFence) -> Option<Fetching> {
        let state = self.lock();
        if from >= state.readable(fence, true).ok()?.high_watermark {
            return None;
        }
        state
            .log
            .prefetch(&self.runtime, from, max_bytes)
            .map(Fetching)
    }

    /// Like [`Partition::prefetch`], for a read with `budget`.
    pub fn prefetch_for(
        &self,
        from: Offset,
        budget: ReadBudget,
        fence: EpochFence,
    ) -> Option<Fetching> {
        let Some(limits) = budget.encoded_limits() else {
            return self.prefetch(from, budget.max_bytes, fence);
        };
        let state = self.lock();
        if from >= state.readable(fence, true).ok()?.high_watermark {
            return None;
        }
        let load = state.log.prefetch_encoded(&self.runtime, from, limits);
        load.map(Fetching)
    }

    /// Reads, and passes stored batches through `verify` outside the lock.
    fn read_and_then(
        &self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
        fence: EpochFence,
        verify: fn(UnverifiedSlice) -> Result<Bytes, ReadError>,
    ) -> Result<Lookup, OffsetError> {
        let ReadBudget {
            max_bytes,
            at_least_one,
            any_replica,
            stall,
            ..
        } = budget;
        let mut state = self.lock();
        let offsets = state.readable(fence, any_replica)?;
        let is_outside = from < offsets.start || from > offsets.end;
        if is_outside && fence.is_none() && matches!(state.role, Role::Following(_)) {
            // The client may still believe this broker is the leader. A lagging follower does not
            // know the log end offset, and the leader may still have records that were deleted
            // here.
            self.runtime.mark("fetch.out-of-range-at-follower");
            return Err(OffsetError::NotLeader);
        }
        let follows_until = state.followers.start_deadline(state.config.lag_max);
        if from < offsets.start
            && self.runtime.mono() < follows_until
            && state.follower_may_have(from)
        {
            // The next leader may still have these records. A client that gets OFFSET_OUT_OF_RANGE
            // resets its position, and would skip them or read others twice. After the time limit,
            // a replica that has not applied the deletion is assumed to be out of space or down.
            self.runtime.mark("fetch.deletion-unreplicated");
            return Err(OffsetError::DeletedOnLeaderOnly(offsets));
        }
        if is_outside {
            let Offsets { start, end, .. } = offsets;
            return Err(OffsetError::OutOfRange {
                asked: from,
                start,
                end,
            });
        }
        let limit = isolation.limit(&offsets);
        plant!("reads-uncommitted" => let limit = offsets.end);
        let seed = state.log.crc_seed();
        if from >= limit || (max_bytes == 0 && !at_least_one) {
            return Ok(Lookup::Done(Readable::Stored {
                bytes: Bytes::new(),
                seed,
                offsets,
                aborted: Vec::new(),
            }));
        }
        let needs_aborts = isolation == Isolation::ReadCommitted;
        plant!("aborts-not-listed" => let needs_aborts = false);
        let aborts = |state: &ReplicaState, end| {
            if needs_aborts {
                state.aborted_from(from, end)
            } else {
                Ok((Vec::new(), end))
            }
        };
        if let Some(limits) = budget.encoded_limits() {
            let batches = state.tail.read(from, limit, max_bytes, at_least_one);
            if let Some(last) = batches.last()
                && batches.iter().all(|batch| limits.allows(&batch.wire))
                && let Ok((aborted, end)) = aborts(&state, last.end_offset)
                && end == last.end_offset
            {
                self.runtime.mark("fetch.tail");
                return Ok(Lookup::Done(Readable::Encoded {
                    batches,
                    offsets,
                    aborted,
                }));
            }
            if !stall && let Some(load) = state.log.prefetch_encoded(&self.runtime, from, limits) {
                let fetching = Fetching(load);
                return Ok(Lookup::Cold { fetching, offsets });
            }
            if let Some(blocks) = state.log.find_encoded(from..limit, limits)
                && let Ok((mut aborted, end)) = aborts(&state, blocks.end_max())
                && end == blocks.end_max()
            {
                drop(state);
                let Some(batches) = blocks.read(seed, limits) else {
                    let budget = ReadBudget {
                        encoded: None,
                        ..budget
                    };
                    return self.read_and_then(from, budget, isolation, fence, verify);
                };
                let end = batches.last().map_or(Offset::ZERO, |it| it.end_offset);
                aborted.retain(|it| it.first_offset < end);
                self.runtime.mark("fetch.encoded-blocks");
                return Ok(Lookup::Done(Readable::Encoded {
                    batches,
                    offsets,
                    aborted,
                }));
            }
        }
        let mut from = from;
        loop {
            if !stall && let Some(fetching) = state.log.prefetch(&self.runtime, from, max_bytes) {
                let fetching = Fetching(fetching);
                return Ok(Lookup::Cold { fetching, offsets });
            }
            let next = state.log.skip_removed(from, limit);
            if std::mem::replace(&mut from, next) == next {
                break;
            }
            self.runtime.mark("fetch.skipped-removed");
        }
        let next_encoded = budget
            .encoded_limits()
            .and_then(|limits| state.log.next_encoded_offset(from, limits));
        let limit = next_encoded.map_or(limit, |offset| offset.min(limit));
        let found = state.log.find(from, limit, max_bytes, at_least_one);
        let found = found.and_then(|found| match aborts(&state, found.end()) {
            Ok((aborted, end)) if end < found.end() => {
                let found = state.log.find(from, end, max_bytes, at_least_one)?;
                Ok((found, Ok(aborted)))
            }
            aborted => Ok((found, aborted.map(|(aborted, _)| aborted))),
        });
        // Bytes that this process has not verified yet are verified outside the lock.
        drop(state);
        let checked = found.and_then(|(found, aborted)| {
            let bytes = verify(found)?;
            // Batches outside of transactions are committed, whatever became of the others.
            let aborted = aborted.or_else(|error| {
                if has_transactional(&bytes, seed) {
                    Err(error)
                } else {
                    Ok(Vec::new())
                }
            });
            Ok((bytes, aborted?))
        });
        let (bytes, aborted) = checked.map_err(|error| self.lock().on_read_error(error))?;
        Ok(Lookup::Done(Readable::Stored {
            bytes,
            seed,
            offsets,
            aborted,
        }))
    }

    /// Like [`Partition::read`], but waits outside the lock for bytes that are not in the page
    /// cache.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub async fn read_with_prefetch(
        &self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
        fence: EpochFence,
    ) -> Result<Readable, OffsetError> {
        let mut budget = budget;
        loop {
            match self.read(from, budget, isolation, fence)? {
                Lookup::Done(readable) => return Ok(readable),
                Lookup::Cold { fetching, .. } => fetching.await.map_err(ReadError::Disk)?,
            }
            budget.stall = true;
        }
    }

    /// The watermarks and the leader epoch, if the caller's epoch is current.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn watermarks(&self, fence: EpochFence) -> Result<(Offsets, LeaderEpoch), OffsetError> {
        let state = self.lock();
        let offsets = state.readable(fence, false)?;
        if state.may_lack_commits() {
            return Err(OffsetError::HighWatermarkUnknown(offsets));
        }
        Ok((offsets, state.epoch))
    }

    /// Like [`Partition::watermarks`], but an in-sync follower also responds, with its own offsets.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn replica_watermarks(
        &self,
        fence: EpochFence,
    ) -> Result<(Offsets, LeaderEpoch), OffsetError> {
        let state = self.lock();
        Ok((state.readable(fence, true)?, state.epoch))
    }

    /// Checks that this broker serves reads and that the caller's leader epoch is current.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn check_epoch(&self, fence: EpochFence) -> Result<(), OffsetError> {
        self.lock().readable(fence, false).map(drop)
    }

    /// Returns the end offset of the largest epoch `<= asked`, or `None` if it is unknown. Serves
    /// OffsetForLeaderEpoch (KIP-101, KIP-279).
    ///
    /// # Errors
    /// [`OffsetError`] when the caller's own epoch is not current.
    pub fn epoch_end(
        &self,
        asked: LeaderEpoch,
        fence: EpochFence,
    ) -> Result<Option<EpochEnd>, OffsetError> {
        let state = self.lock();
        state.readable(fence, false)?;
        let end = state.log.end_offset_for(asked);
        // An epoch older than all records ends at the log start offset.
        Ok(end.map(|end| EpochEnd {
            end_offset: end.end_offset.max(state.log.start()),
            ..end
        }))
    }

    /// The leader epoch of the batch at `offset`, for responses that include it.
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.lock().log.epochs().epoch_at(offset)
    }

    /// Parks `waiter` on this partition until more bytes are readable. Wakes it immediately if the
    /// isolation limit already differs from `seen` or the partition was deleted. Dropping the
    /// returned guard unregisters it.
    pub fn park(
        self: &Arc<Self>,
        waiter: &Arc<DelayedFetch>,
        isolation: Isolation,
        seen: Offset,
    ) -> Parked {
        let mut state = self.lock();
        // An offline partition keeps its delayed fetches parked and wakes them when it recovers.
        if state.lifecycle.is_deleted() || isolation.limit(&state.offsets) != seen {
            waiter.wake();
        }
        let id = state.delayed_fetches.park(waiter, isolation);
        Parked {
            partition: Arc::clone(self),
            id,
        }
    }
}

/// Whether one of the stored batches in `bytes` is part of a transaction, or cannot be parsed.
fn has_transactional(mut bytes: &[u8], seed: CrcSeed) -> bool {
    while let Ok(Some(batch)) = StoredBatch::parse(bytes, Position(0), seed)
        && batch.head.facts.transactional_producer().is_none()
    {
        bytes = &bytes[batch.bytes.len()..];
    }
    !bytes.is_empty()
}

/// The registration of a delayed fetch with a partition. Unregisters on drop.
#[derive(Debug)]
pub struct Parked {
    partition: Arc<Partition>,
    id: u64,
}

impl Drop for Parked {
    fn drop(&mut self) {
        self.partition.lock().delayed_fetches.remove(self.id);
    }
}

impl ReplicaState {
    /// Whether the high watermark is still below the start of this leader's epoch, so that a
    /// previous leader may have committed more (KIP-207).
    pub(crate) fn may_lack_commits(&self) -> bool {
        let committed = self.offsets.high_watermark;
        let result =
            |led: &LeaderState| !led.is_sole_replica() && committed < led.epoch_start_offset();
        matches!(&self.role, Role::Leading(leader_state) if result(leader_state))
    }

    /// Returns the watermarks if this broker serves reads and the caller's leader epoch is current
    /// (KIP-320). An offline leader still serves committed records, if they are fsynced.
    pub(crate) fn readable(
        &self,
        fence: EpochFence,
        any_replica: bool,
    ) -> Result<Offsets, OffsetError> {
        let current = self.epoch;
        match fence {
            Some(asked) if asked < current => return Err(OffsetError::Fenced { asked, current }),
            Some(asked) if asked > current => {
                return Err(OffsetError::UnknownEpoch { asked, current });
            }
            Some(_) | None => {}
        }
        let serves = match &self.role {
            Role::Leading(_) => true,
            // A follower that is offline or out of the ISR may receive no more records, so its
            // consumers would stall.
            Role::Following(_) => any_replica && self.is_in_sync && self.lifecycle.is_online(),
            Role::Idle | Role::Resigned { .. } => false,
        };
        if self.lifecycle.is_deleted() {
            return Err(OffsetError::Deleted);
        }
        if !serves {
            return Err(OffsetError::NotLeader);
        }
        if self.sync.blocks_reads() || self.log.awaits_replay() {
            return Err(OffsetError::HighWatermarkUnknown(self.offsets));
        }
        Ok(self.offsets)
    }
}
