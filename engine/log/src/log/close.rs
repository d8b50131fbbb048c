//! Shutdown and checkpointing: the final producer snapshot, and the log's checkpoint entry.

use highwater_types::LeaderEpoch;

use super::Log;
use crate::checkpoint::LogCheckpoint;

/// Shutdown and checkpoints.
impl Log {
    /// Prepares a clean shutdown. The caller then runs sync jobs until [`Log::begin_sync`] returns
    /// `None`. From then on [`Log::checkpoint`] is clean until the next append.
    pub fn close(&mut self) {
        self.local.discard_partial_files();
        if self.local.failed.is_none() {
            if !self.producers.never_wrote() {
                self.take_snapshot();
            }
            // There may be space for `partition.meta` by now.
            self.meta.retry();
        }
    }

    /// Returns this log's entry for the checkpoint file: the point up to which the log is fsynced,
    /// where recovery begins.
    #[must_use]
    pub fn checkpoint(&self) -> LogCheckpoint {
        if let Some(opened) = self
            .sync
            .pinned_checkpoint()
            .or(self.journaled.checkpoint())
        {
            return LogCheckpoint {
                clean: false,
                log_start: opened.log_start.max(self.meta.durable_start()),
                next_segment: self.local.segments.next_no(),
                ..opened
            };
        }
        self.checkpoint_at_sync_point()
    }

    /// The checkpoint that holds once the records in the journal are fsynced too.
    pub(super) fn checkpoint_at_sync_point(&self) -> LogCheckpoint {
        let point = self.sync.recovery_point();
        let last = self.local.segments.active();
        let is_whole = point.segment == last.no
            && point.position == last.len
            && point.offset == last.end
            && !self.needs_sync();
        // A corrupt snapshot only costs the next startup a replay.
        let is_replayed = self.producers.is_empty()
            || self.producers.missing_from.is_some()
            || self.snapshots.durable.contains(&last.end);
        LogCheckpoint {
            clean: is_whole
                && is_replayed
                && self.local.failed.is_none()
                && !self.sync.is_tail_unverified(),
            segment: point.segment,
            position: point.position,
            synced: point.offset,
            // Use the durable log start offset, not a newer one that a crash could undo: the next
            // startup deletes the segments below this value.
            log_start: self.meta.durable_start(),
            next_segment: self.local.segments.next_no(),
            max_timestamp: point.max_timestamp,
            first_timestamp: point.first_timestamp,
            producers_empty: point.producers_empty,
            epoch_newest: if self.meta.has_stale_epochs() {
                // Newer than any real epoch, so the next startup rebuilds the epoch cache from the
                // log.
                Some(LeaderEpoch(u32::MAX))
            } else {
                point.epoch_newest
            },
        }
    }
}
