//! Verification and repair of one sealed segment, for the broker's repair task. See `scrub`.

use std::ops::Range;

use highwater_log::{
    CleanError, ReplaceError, Replacement, RewrittenSegment, SegmentWriter, SwapReason,
    SyncedReplacement,
};
use highwater_replication::state_after_repair;
use highwater_types::{CompactionState, Offset, SealedSegment, SegmentNo};

use crate::Partition;
use crate::replica_state::ReplicaState;

/// One segment of a partition, identified by its number. The handle does not keep the segment from
/// being deleted or truncated, so every call looks it up again.
#[derive(Clone, Copy, Debug)]
pub struct SegmentHandle<'a> {
    partition: &'a Partition,
    no: SegmentNo,
}

/// The repair of one segment.
impl Partition {
    /// A handle for the segment `no`, which need not exist.
    pub fn segment(&self, no: SegmentNo) -> SegmentHandle<'_> {
        SegmentHandle {
            partition: self,
            no,
        }
    }
}

impl SegmentHandle<'_> {
    /// The offsets of the segment; `None` if it does not exist or is active, or if the partition was
    /// deleted.
    #[must_use]
    pub fn sealed_range(self) -> Option<Range<Offset>> {
        self.range_in(&self.partition.lock())
    }

    /// Queues the segment for verification because it may be corrupt.
    pub fn suspect(self) {
        self.partition.lock().suspect(self.no);
    }

    /// Removes the segment from that queue. For a broker without a repair task.
    pub fn clear_suspect(self) {
        self.partition.lock().suspects.unqueue(self.no);
    }

    /// Records that the segment is intact: it passed verification or was repaired.
    pub fn mark_verified(self) {
        let mut state = self.partition.lock();
        let range = self.range_in(&state);
        state.log.segment_verified(self.no);
        state.update_last_stable();
        if let Some(range) = range {
            state.lost.on_repair(range);
        }
    }

    /// Marks the segment as corrupt, so that every later read from it is verified.
    pub fn mark_corrupt(self) {
        self.partition
            .lock()
            .log
            .local_mut()
            .invalidate_segment_cache(self.no);
    }

    /// Starts a replacement file that must match `wanted`, from the metadata. At most one per partition may be
    /// in progress.
    ///
    /// # Errors
    /// See [`ReplaceError`].
    pub fn begin_replacement(self, wanted: SealedSegment) -> Result<Replacement, ReplaceError> {
        let state = self.partition.lock();
        if !state.lifecycle.is_online() {
            return Err(ReplaceError::Changed(self.no));
        }
        state.log.replacement(wanted)
    }

    /// Serves the segment from its new file; durable after [`Partition::sync_now`].
    ///
    /// # Errors
    /// See [`ReplaceError`].
    pub fn replace(self, new: SyncedReplacement) -> Result<(), ReplaceError> {
        let mut state = self.partition.lock();
        if !state.lifecycle.is_online() {
            // The directory may be gone, or belong to a new topic with the same name.
            return Err(ReplaceError::Changed(self.no));
        }
        let replaced = state.log.replace(new);
        state.start_sync();
        replaced
    }

    /// Creates the file that replaces the corrupt segment of a compacted log.
    ///
    /// # Errors
    /// See [`CleanError`].
    pub fn begin_compacted_repair(self) -> Result<SegmentWriter, CleanError> {
        let state = self.partition.lock();
        state.check_writable()?;
        state.log.repair_output(self.no)
    }

    /// Replaces a corrupt segment with `new`, whose batches were read with the compaction states
    /// `sources`. Returns false if they cannot be combined with this log. If that is permanent, the
    /// replica fetches its whole log again.
    ///
    /// # Errors
    /// See [`CleanError`].
    pub async fn finish_compacted_repair(
        self,
        new: RewrittenSegment,
        sources: &[CompactionState],
    ) -> Result<bool, CleanError> {
        let (start, mut fits) = (new.offsets().start, true);
        let swapped = self.partition.swap(new, SwapReason::Repair, |state| {
            let combine = |own, source: &CompactionState| state_after_repair(own, start, *source);
            let next = sources
                .iter()
                .try_fold(state.log.pending_compaction(), combine);
            fits = next.is_some();
            // This log cannot catch up with the source: the cleaner stops at the corrupt segment.
            let reachable = state.log.pending_compaction().clean.max(start);
            if sources.iter().any(|source| source.purged > reachable) {
                state.cleaning.requests_restart = true;
                state.notify_subscribers();
            }
            Ok(state.log.adopt_compaction(next.ok_or(CleanError::Changed)?))
        });
        match swapped.await {
            Err(_) if !fits => Ok(false),
            swapped => swapped.map(|()| true),
        }
    }

    fn range_in(self, state: &ReplicaState) -> Option<Range<Offset>> {
        if state.lifecycle.is_deleted() {
            return None;
        }
        let mut sealed = state.log.local().sealed_segments();
        let found = sealed.find(|sealed| sealed.no == self.no);
        found.map(|sealed| sealed.start..sealed.end)
    }
}
