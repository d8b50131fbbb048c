//! Serves consumers: checks the leader epoch and the role, then reads below the high watermark.
//!
//! A read takes the first source that has the requested offset:
//!
//! 1. the tail cache, with the v2 batches that producers sent;
//! 2. the blocks of a packed (compressed) segment that hold v2 batches;
//! 3. the stored batches of a segment, which are in Highwater's own record format.
//!
//! The code calls v2 batches *encoded*, because they are already in Kafka's wire format.
//!
//! Page cache misses, decoding and checksums are handled outside the partition lock.

use std::sync::MutexGuard;

use bytes::Bytes;
use highwater_log::{ReadError, UnverifiedSlice};
use highwater_record::{CrcSeed, StoredBatch};
use highwater_types::{EpochEnd, LeaderEpoch, Offset, Position, plant};

use crate::bounded_read::BoundedRead;
use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{
    EpochFence, Isolation, Lookup, OffsetError, Offsets, PageCacheLoad, Partition, ReadBudget,
    Readable,
};

/// The conditions under which a client may read a partition: the leader epoch that the client
/// knows, and whether a follower may respond. Every call checks them again under the partition lock.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    pub(crate) partition: &'a Partition,
    fence: EpochFence,
    allows_follower: bool,
}

/// The watermarks of a partition, and the leader epoch in which they were read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watermarks {
    /// The watermarks.
    pub offsets: Offsets,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
}

/// Turns the stored batches that a read has found into its result, outside the lock.
type Verify = fn(UnverifiedSlice) -> Result<Bytes, ReadError>;

/// Fetch, ListOffsets and OffsetForLeaderEpoch.
impl Partition {
    /// A reader that is served only while this broker is the leader, in the epoch `fence` if given.
    pub fn leader_reader(&self, fence: EpochFence) -> Reader<'_> {
        Reader {
            partition: self,
            fence,
            allows_follower: false,
        }
    }

    /// Like [`Partition::leader_reader`], but an in-sync follower also serves it, up to its own high
    /// watermark (KIP-392).
    pub fn replica_reader(&self, fence: EpochFence) -> Reader<'_> {
        Reader {
            partition: self,
            fence,
            allows_follower: true,
        }
    }
}

impl Reader<'_> {
    /// Reads whole batches, starting with the one that contains `from`, or with the next record if
    /// compaction has removed the rest of it.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn read(
        self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
    ) -> Result<Lookup, OffsetError> {
        self.read_and_verify(from, budget, isolation, |slice| Ok(slice.verify()?.bytes))
    }

    /// Like [`Reader::read`], but leaves the verification of stored batches to the caller: see
    /// [`UnverifiedSlice::into_unverified`]. If the first batch is corrupt, the caller repeats the
    /// read with [`Reader::read`], which reports the corruption and starts a repair.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn read_unverified(
        self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
    ) -> Result<Lookup, OffsetError> {
        self.read_and_verify(from, budget, isolation, |slice| Ok(slice.into_unverified()))
    }

    /// Like [`Reader::read`], but waits outside the lock for bytes that are not in the page cache.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub async fn read_with_prefetch(
        self,
        from: Offset,
        mut budget: ReadBudget,
        isolation: Isolation,
    ) -> Result<Readable, OffsetError> {
        loop {
            match self.read(from, budget, isolation)? {
                Lookup::Done(readable) => return Ok(readable),
                Lookup::Cold { load, .. } => load.await.map_err(ReadError::Disk)?,
            }
            budget.may_block = true;
        }
    }

    /// Returns up to `max_bytes` of committed, unverified batches from the one that contains
    /// `from`, to continue an earlier [`Reader::read_unverified`]. `None` if they cannot be read
    /// any more; a new read reports why. Blocks this core unless [`Reader::prefetch`] precedes it.
    pub fn continue_read(self, from: Offset, max_bytes: usize) -> Option<Bytes> {
        let state = self.partition.lock();
        let limit = self.checked_offsets(&state).ok()?.high_watermark;
        let at_least_one = false;
        let found = state.log.find(from, limit, max_bytes, at_least_one).ok()?;
        Some(found.into_unverified())
    }

    /// Starts to load the bytes of a read at `from` into the page cache. `None` if they are cached,
    /// or if this broker has no committed records there to serve.
    pub fn prefetch(self, from: Offset, max_bytes: usize) -> Option<PageCacheLoad> {
        let state = self.partition.lock();
        if from >= self.checked_offsets(&state).ok()?.high_watermark {
            return None;
        }
        let load = state.log.local().prefetch(&state.runtime, from, max_bytes);
        load.map(PageCacheLoad)
    }

    /// Like [`Reader::prefetch`], for a read with `budget`.
    pub fn prefetch_for(self, from: Offset, budget: ReadBudget) -> Option<PageCacheLoad> {
        let Some(limits) = budget.encoded_limits() else {
            return self.prefetch(from, budget.max_bytes);
        };
        let state = self.partition.lock();
        if from >= self.checked_offsets(&state).ok()?.high_watermark {
            return None;
        }
        let load = state
            .log
            .local()
            .prefetch_encoded(&state.runtime, from, limits);
        load.map(PageCacheLoad)
    }

    /// The watermarks and the leader epoch.
    ///
    /// # Errors
    /// [`OffsetError`]. A [`Partition::leader_reader`] gets [`OffsetError::HighWatermarkUnknown`]
    /// until a new leader's high watermark has reached the start of its epoch (KIP-207).
    pub fn watermarks(self) -> Result<Watermarks, OffsetError> {
        let state = self.partition.lock();
        let offsets = self.checked_offsets(&state)?;
        if !self.allows_follower && state.is_high_watermark_stale() {
            return Err(OffsetError::HighWatermarkUnknown(offsets));
        }
        Ok(Watermarks {
            offsets,
            epoch: state.epoch,
        })
    }

    /// Checks that this broker serves the reader, and that the reader's leader epoch is current.
    ///
    /// # Errors
    /// [`OffsetError`].
    pub fn check_epoch(self) -> Result<(), OffsetError> {
        self.checked_offsets(&self.partition.lock()).map(drop)
    }

    /// Returns the end offset of the largest epoch `<= asked`, or `None` if it is unknown. Serves
    /// OffsetForLeaderEpoch (KIP-101, KIP-279).
    ///
    /// # Errors
    /// [`OffsetError`] when the reader's own epoch is not current.
    pub fn epoch_end(self, asked: LeaderEpoch) -> Result<Option<EpochEnd>, OffsetError> {
        let state = self.partition.lock();
        self.checked_offsets(&state)?;
        let end = state.log.end_offset_for(asked);
        // An epoch older than all records ends at the log start offset.
        Ok(end.map(|end| EpochEnd {
            end_offset: end.end_offset.max(state.log.start()),
            ..end
        }))
    }

    /// Returns the watermarks if this broker serves the reader and its leader epoch is current
    /// (KIP-320). An offline leader still serves committed records, if they are fsynced.
    pub(crate) fn checked_offsets(self, state: &ReplicaState) -> Result<Offsets, OffsetError> {
        let current = state.epoch;
        match self.fence {
            Some(asked) if asked < current => return Err(OffsetError::Fenced { asked, current }),
            Some(asked) if asked > current => {
                return Err(OffsetError::UnknownEpoch { asked, current });
            }
            Some(_) | None => {}
        }
        let serves = match &state.role {
            Role::Leading(_) => true,
            // A follower that is offline or out of the ISR may receive no more records, so its
            // consumers would stall.
            Role::Following(_) => {
                self.allows_follower && state.is_in_sync && state.lifecycle.is_online()
            }
            Role::Idle | Role::Resigned { .. } => false,
        };
        if state.lifecycle.is_deleted() {
            return Err(OffsetError::Deleted);
        }
        if !serves {
            return Err(OffsetError::NotLeader);
        }
        if state.sync.blocks_reads() || state.log.awaits_replay() {
            return Err(OffsetError::HighWatermarkUnknown(state.offsets));
        }
        Ok(state.offsets)
    }

    /// Checks that `from` is between the log start offset and the log end offset.
    fn check_range(self, state: &ReplicaState, from: Offset) -> Result<(), OffsetError> {
        let Offsets { start, end, .. } = state.offsets;
        if start <= from && from <= end {
            return Ok(());
        }
        if self.fence.is_none() && matches!(state.role, Role::Following(_)) {
            // The client may still believe this broker is the leader. A lagging follower does not
            // know the log end offset, and the leader may still have records that were deleted
            // here.
            state.runtime.mark("fetch.out-of-range-at-follower");
            return Err(OffsetError::NotLeader);
        }
        let deadline = state.followers.start_deadline(state.config.lag_max);
        if from < start && state.runtime.mono() < deadline && state.follower_may_have(from) {
            // The next leader may still have these records. A client that gets OFFSET_OUT_OF_RANGE
            // resets its position, and would skip them or read others twice. After the deadline,
            // a replica that has not applied the deletion is assumed to be out of space or down.
            state.runtime.mark("fetch.deletion-unreplicated");
            return Err(OffsetError::DeletedOnLeaderOnly(state.offsets));
        }
        Err(OffsetError::OutOfRange {
            asked: from,
            start,
            end,
        })
    }

    fn read_and_verify(
        self,
        from: Offset,
        budget: ReadBudget,
        isolation: Isolation,
        verify: Verify,
    ) -> Result<Lookup, OffsetError> {
        let mut state = self.partition.lock();
        let offsets = self.checked_offsets(&state)?;
        self.check_range(&state, from)?;
        let limit = isolation.limit(&offsets);
        plant!("reads-uncommitted" => let limit = offsets.end);
        let seed = state.log.crc_seed();
        if from >= limit || (budget.max_bytes == 0 && !budget.at_least_one) {
            return Ok(Lookup::Done(Readable::Stored {
                bytes: Bytes::new(),
                seed,
                offsets,
                aborted: Vec::new(),
            }));
        }
        let lists_aborted = isolation == Isolation::ReadCommitted;
        plant!("aborts-not-listed" => let lists_aborted = false);
        let read = BoundedRead {
            from,
            limit,
            budget,
            lists_aborted,
        };
        let Some(limits) = budget.encoded_limits() else {
            return self.read_stored(state, &read, verify);
        };
        if let Some(readable) = read.read_tail_cache(&mut state, limits) {
            return Ok(Lookup::Done(readable));
        }
        if !budget.may_block
            && let Some(prefetch) = state
                .log
                .local()
                .prefetch_encoded(&state.runtime, from, limits)
        {
            let load = PageCacheLoad(prefetch);
            return Ok(Lookup::Cold { load, offsets });
        }
        if let Some(blocks) = state.log.local().find_encoded(from..limit, limits)
            && let Some(mut aborted) = read.all_aborted(&state, blocks.end_max())
        {
            drop(state);
            let Some(batches) = blocks.read(seed, limits) else {
                // Falls back to the stored batches, whose read reports any error.
                let budget = ReadBudget {
                    encoded: None,
                    ..budget
                };
                return self.read_and_verify(from, budget, isolation, verify);
            };
            let end = batches.last().map_or(Offset::ZERO, |last| last.end_offset);
            aborted.retain(|transaction| transaction.first_offset < end);
            self.partition.runtime.mark("fetch.encoded-blocks");
            return Ok(Lookup::Done(Readable::Encoded {
                batches,
                offsets,
                aborted,
            }));
        }
        self.read_stored(state, &read, verify)
    }

    /// Finds stored batches, and releases the lock before it verifies them.
    fn read_stored(
        self,
        state: MutexGuard<'_, ReplicaState>,
        read: &BoundedRead,
        verify: Verify,
    ) -> Result<Lookup, OffsetError> {
        let ReadBudget {
            max_bytes,
            at_least_one,
            may_block,
            ..
        } = read.budget;
        let (log, offsets) = (&state.log, state.offsets);
        let seed = log.crc_seed();
        let mut from = read.from;
        let found = loop {
            if !may_block
                && let Some(prefetch) = log.local().prefetch(&state.runtime, from, max_bytes)
            {
                let load = PageCacheLoad(prefetch);
                return Ok(Lookup::Cold { load, offsets });
            }
            // Stop where v2 batches begin, so that the next read returns those.
            let limits = read.budget.encoded_limits();
            let next_encoded =
                limits.and_then(|limits| log.local().next_encoded_offset(from, limits));
            let limit = next_encoded.map_or(read.limit, |offset| offset.min(read.limit));
            let found = log.find(from, limit, max_bytes, at_least_one);
            let next = match &found {
                Ok(slice) if slice.starts_with_gaps() => log.skip_removed(from, read.limit),
                _ => from,
            };
            if next == from {
                break found;
            }
            from = next;
            state.runtime.mark("fetch.skipped-removed");
        };
        let found = found.and_then(|slice| match read.aborted(&state, slice.end()) {
            Ok(known) if known.end < slice.end() => {
                let shorter = log.find(from, known.end, max_bytes, at_least_one)?;
                Ok((shorter, Ok(known.transactions)))
            }
            known => Ok((slice, known.map(|known| known.transactions))),
        });
        drop(state);
        let verified = found.and_then(|(slice, aborted)| {
            let bytes = verify(slice)?;
            let aborted = match aborted {
                // Batches outside of transactions are committed, even if markers are corrupt.
                Err(_) if !has_transactional(&bytes, seed) => Vec::new(),
                aborted => aborted?,
            };
            Ok(Lookup::Done(Readable::Stored {
                bytes,
                seed,
                offsets,
                aborted,
            }))
        });
        verified.map_err(|error| self.partition.lock().on_read_error(error))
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
