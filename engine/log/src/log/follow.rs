//! Follower operations: adopting the leader's log start offset, and resetting the log to it.

use highwater_runtime::{DiskError, DiskErrorKind};
use highwater_types::{Offset, SegmentNo};

use super::Log;
use super::sync_progress::SyncPoint;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::producer_state::ProducerState;

/// Following the leader's log start offset.
impl Log {
    /// Discards all records, epochs and producer state, and resets the log to `start`. Used when
    /// the leader's log starts after this log's end. Kafka: `truncateFullyAndStartAt`.
    ///
    /// A crash before the next sync job succeeds leaves the old log, a prefix of it, or an empty
    /// log, so appends are blocked until then.
    ///
    /// # Errors
    /// After `Full` nothing changed. After any other error the log is offline: reopen it.
    pub fn reset_to(&mut self, start: Offset, now_ms: i64) -> Result<(), LogError> {
        self.ensure_writable("restart")?;
        let is_reset_already =
            self.local.segments.len() == 1 && self.local.start == start && self.end() == start;
        if !is_reset_already {
            let result = self.reset_segments(self.local.segments.next_no(), start, now_ms);
            self.offline_unless_full(result.map_err(LogError::Disk))?;
            self.sync.block_appends();
        }
        self.clear_derived_state();
        self.clamp_compaction(Offset::ZERO);
        self.check_structure();
        Ok(())
    }

    /// Advances the log start offset to the leader's `start` and returns the resulting log start
    /// offset. `start` may exceed the log end only if the log is empty; the log is then reset to
    /// it. Durable after the next sync job. The next [`Log::delete_segments_below_start`] deletes
    /// the segments that end below the log start.
    ///
    /// # Errors
    /// [`LogError::PastEnd`]: nothing changed; call [`Log::reset_to`]. Other errors are as for
    /// that method.
    pub fn follow_start(&mut self, start: Offset) -> Result<Offset, LogError> {
        let end = self.end();
        if start <= end {
            self.request_start(start);
        } else if self.local.start == end {
            let created_ms = self.local.segments.active().created_ms;
            self.reset_to(start, created_ms)?;
        } else {
            return Err(LogError::PastEnd {
                requested: start,
                end,
            });
        }
        self.check_structure();
        Ok(self.local.start)
    }

    /// Creates segment `no` at `start` and removes all other segments from the log.
    ///
    /// # Errors
    /// After `Full` nothing changed.
    pub(super) fn reset_segments(
        &mut self,
        no: SegmentNo,
        start: Offset,
        created_ms: i64,
    ) -> Result<(), DiskError> {
        self.local
            .add_segment(no, start, created_ms, &mut self.dirty)?;
        let added = self.local.segments.len() - 1;
        for old in self.local.segments.remove_range(..added) {
            self.discard_segment(&old);
        }
        self.removals.on_reset();
        self.compaction.invalidate_passes();
        let needs_meta = self.meta.durable_start() != start || self.meta.is_in_journal();
        self.sync
            .on_reset(SyncPoint::start_of(&self.local.segments[0]), needs_meta);
        self.local.start = start;
        self.epochs.truncate_end(start);
        self.meta.on_reset();
        Ok(())
    }

    /// Clears epochs, producer state and snapshots, which belong to a divergent log or end before
    /// this log starts. Stale producer state would reject valid batches.
    pub(super) fn clear_derived_state(&mut self) {
        self.epochs = LeaderEpochCache::default();
        self.producers = match self.local.start {
            Offset::ZERO => ProducerState::default(),
            _ => ProducerState::unknown(),
        };
        self.snapshots.remove_if(|_| true, &mut self.dirty);
        self.local.active.last_fingerprint = Some(0);
        self.meta.mark_dirty_if(!self.meta_is_default());
    }

    /// Returns an error if the log is offline, or if an fsync cannot make its tail durable.
    pub(super) fn ensure_writable(&self, op: &'static str) -> Result<(), LogError> {
        if let Some(error) = &self.local.failed {
            return Err(LogError::Failed(error.clone()));
        }
        if self.sync.is_tail_unverified() {
            return Err(LogError::Disk(self.local.no_space(op)));
        }
        Ok(())
    }

    /// Takes the log offline if `result` is an I/O error other than `Full`, which changes nothing.
    pub(super) fn offline_unless_full<T>(
        &mut self,
        result: Result<T, LogError>,
    ) -> Result<T, LogError> {
        if let Err(LogError::Disk(error)) = &result
            && error.kind != DiskErrorKind::Full
        {
            self.fail(error.clone());
        }
        result
    }
}
