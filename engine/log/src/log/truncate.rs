//! Truncation: moves the log end back to a batch boundary, and updates all dependent state.
//!
//! ```text
//! 5.msg  a b c d e                5.msg  a b [c d e]               5.msg  a b
//!                 truncate_to(c)  6.msg  x y         sync, append  6.msg  x y z
//! ```
//!
//! Truncated records are never overwritten: a power loss could mix old and new batches into what
//! looks like one valid log. Instead the log continues in a new segment, and the truncated records
//! are removed once that segment is durable, so a power loss leaves either the old log or the new
//! one. The new segment also shows recovery that a checkpoint predates the truncation.

use highwater_runtime::{DiskErrorKind, FileBackend};
use highwater_types::Offset;

use super::Log;
use super::pending_removals::Restorable;
use super::sync_progress::SyncPoint;
use crate::error::LogError;
use crate::local_log::{NO_TIMESTAMPS, TruncationPoint};
use crate::producer_state::ProducerState;
use crate::segment::FIRST_BATCH_AT;

/// What becomes of the truncated bytes in the segment that holds the new log end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tail {
    Remove,
    /// They stay in the file, because readers may have mapped them.
    Keep,
}

/// Truncation.
impl Log {
    /// Truncates the log to the last batch boundary at or before `end`, or to `end` itself if
    /// corruption hides that boundary. Returns the new log end offset.
    ///
    /// If that is before the log start, the log is reset to an empty log at `end`: see
    /// [`Log::reset_to`]. If compaction has relied on the records after `end`, the log is reset to
    /// its start. Epochs that start at or after the new end are removed even if no record is
    /// (KIP-101). Durable after the next sync job. Appends may usually continue before then, and
    /// are rejected when that is unsafe.
    ///
    /// The caller must have dropped every [`crate::ReadSlice`] that extends past `end`, because the
    /// files are shortened either immediately or when a sync job finishes.
    ///
    /// # Errors
    /// After `Full` nothing changed. After any other error the log is offline: reopen it.
    pub fn truncate_to(&mut self, end: Offset, now_ms: i64) -> Result<Offset, LogError> {
        self.truncate(end, now_ms, Tail::Remove)
    }

    /// Like [`Log::truncate_to`], but shortens no file, for records that readers may have mapped,
    /// as after an unclean election. The truncated records remain unread after the end of their
    /// segment until the segment is deleted or recovery removes them.
    ///
    /// # Errors
    /// As [`Log::truncate_to`].
    pub fn truncate_keeping_files(&mut self, end: Offset, now_ms: i64) -> Result<Offset, LogError> {
        self.truncate(end, now_ms, Tail::Keep)
    }

    fn truncate(&mut self, end: Offset, now_ms: i64, tail: Tail) -> Result<Offset, LogError> {
        self.ensure_writable("truncate")?;
        if end < self.compaction.state.end() {
            // Records were removed in favour of those that are lost now.
            self.reset_to(end.min(self.local.start), now_ms)?;
            return Ok(self.end());
        }
        if end >= self.end() {
            self.meta.mark_dirty_if(self.epochs.truncate_end(end));
            return Ok(self.end());
        }
        self.compaction.invalidate_passes();
        let done = self.truncate_below_end(end, now_ms, tail);
        self.offline_unless_full(done)?;
        self.check_structure();
        Ok(self.end())
    }

    fn truncate_below_end(&mut self, end: Offset, now_ms: i64, tail: Tail) -> Result<(), LogError> {
        // Do all reads before changing anything. An empty producer state stays empty, which avoids
        // a scan of the whole log.
        let producers = if self.producers.is_empty() {
            self.producers.clone()
        } else {
            match self.history().producers_at(end, |_| true) {
                // An unreadable sector must not stop the replica; it is repaired from the leader
                // later.
                Err(LogError::Disk(_)) => {
                    let mut unknown = ProducerState::unknown();
                    if let Some(from) = self.producers.transactions.used_from {
                        unknown.transactions.skip_unreadable(from, end);
                    }
                    unknown
                }
                found => found?,
            }
        };
        let point = self.local.truncation_point(end);
        if end < self.local.start || point.offset < self.local.start {
            // No records remain, not even the batch that contains the log start offset.
            self.reset_segments(self.local.segments.next_no(), end, now_ms)?;
            self.sync.block_appends();
        } else {
            // An earlier truncation is not durable yet: see `may_roll`.
            let follows_unsynced_truncation = !self.may_roll()
                && point.at + 1 == self.local.segments.len()
                && point.position > FIRST_BATCH_AT;
            match self.truncate_at(point, now_ms, tail) {
                // Records that no checkpoint covers may be truncated in place, which needs no
                // space.
                Err(LogError::Disk(error))
                    if error.kind == DiskErrorKind::Full
                        && tail == Tail::Remove
                        && self.is_unsynced_after(point) =>
                {
                    self.local.truncate_in_place(point)?;
                    self.sync.invalidate_job();
                    self.dirty.mark_truncated(self.local.segments.active().no);
                    // Until the shorter file is durable, a crash could mix old and new batches.
                    self.sync.block_appends();
                    self.meta
                        .mark_dirty_if(self.epochs.truncate_end(point.offset));
                }
                done => done?,
            }
            if follows_unsynced_truncation {
                self.sync.block_appends();
            }
        }
        let before = std::mem::replace(&mut self.producers, producers);
        // Batches below the log start may no longer be in any file, but the old state has them.
        self.producers.merge_previous(before, end);
        let end = self.end();
        self.snapshots
            .remove_if(|offset| *offset > end, &mut self.dirty);
        self.local.active.last_fingerprint = Some(self.local.fingerprint_at_end());
        self.take_snapshot();
        Ok(())
    }

    /// Ends the log at `point` and creates the segment in which it continues.
    fn truncate_at(
        &mut self,
        point: TruncationPoint,
        now_ms: i64,
        tail: Tail,
    ) -> Result<(), LogError> {
        let TruncationPoint {
            at,
            offset: new_end,
            position,
            ..
        } = point;
        if !point.is_batch {
            // The truncated records stay in their file. Until the next segment is durable, recovery
            // must start from the same checkpoint as before the truncation.
            self.sync.pin_checkpoint(self.checkpoint());
        }
        // A segment with no remaining batch is removed entirely.
        let (last_kept, position) = match (position > FIRST_BATCH_AT, at.checked_sub(1)) {
            (true, _) => (Some(at), position),
            (false, Some(before)) => (Some(before), self.local.segments[before].len),
            (false, None) => (None, 0),
        };
        let timestamps = match last_kept {
            Some(last_kept) => self
                .local
                .timestamps_before(&self.local.segments[last_kept], position),
            None => NO_TIMESTAMPS,
        };
        // Derive the creation time from the remaining records, not the clock, so that replicas
        // truncated at the same offset continue with identical files. It is no earlier than the
        // newest remaining record, unless that is in the future, because retention uses it for
        // records without a known timestamp (`sealed_ms`).
        let newest = last_kept.filter(|_| timestamps.first >= 0);
        let newest = newest.map(|last_kept| {
            timestamps
                .max
                .max(self.local.segments[last_kept].created_ms)
        });
        let created_ms = newest.map_or(now_ms, |newest| newest.min(now_ms));
        self.local.add_segment(
            self.local.segments.next_no(),
            new_end,
            created_ms,
            &mut self.dirty,
        )?;
        let next = self.local.segments.pop().expect("a segment was added");
        let discarded = self
            .local
            .segments
            .remove_range(last_kept.map_or(0, |last_kept| last_kept + 1)..);
        for segment in &discarded {
            self.discard_segment(segment);
        }
        self.sync.invalidate_job();
        self.meta.mark_dirty_if(self.epochs.truncate_end(new_end));
        let mut sync_point = None;
        if let Some(last_kept) = last_kept {
            if last_kept == at {
                let file = self.local.end_segment(at, position, timestamps)?;
                let len = match tail {
                    Tail::Remove => position,
                    Tail::Keep => file.len(),
                };
                self.removals
                    .add_tail(self.local.segments[at].no, len, Restorable::Records);
                file.seal()?;
            }
            sync_point = Some(SyncPoint {
                segment: self.local.segments[last_kept].no,
                position,
                offset: new_end,
                max_timestamp: timestamps.max,
                first_timestamp: timestamps.first,
                producers_empty: self.producers.never_wrote(),
                epoch_newest: self.epochs.newest(),
            });
        }
        self.local.segments.push(next);
        self.local.segments.join();
        let sync_point = sync_point.unwrap_or_else(|| SyncPoint::start_of(&self.local.segments[0]));
        self.sync.on_truncation(sync_point);
        Ok(())
    }

    /// Whether nothing after `point` was synced, so that no checkpoint can cover it and no replay
    /// of the journal can restore it.
    fn is_unsynced_after(&self, point: TruncationPoint) -> bool {
        point.is_batch
            && point.at + 1 == self.local.segments.len()
            && point.offset >= self.sync.point().offset
            && !self
                .journaled
                .has_entries_after(self.local.segments.active().no, point.position)
    }
}
