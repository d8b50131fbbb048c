//! Deletes whole segments, oldest first (KAFKA-5634), and expires idle producers. The broker's
//! `retention::plan` decides which segments.
//!
//! A deleted segment leaves the log immediately. Its file is removed later, once the delay has
//! passed and `partition.meta` with the new log start offset is durable. A power loss may restore
//! any of the removed files; recovery ignores records below the log start.

use highwater_types::Offset;

use super::Log;
use super::pending_removals::PendingDelete;
use crate::error::ReadError;

/// The result of a retention pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionOutcome {
    /// The number of segments deleted from the log.
    pub segments: usize,
    /// Whether the active segment was rolled so that its records could be deleted.
    pub rolled: bool,
    /// The number of files removed from disk.
    pub files: usize,
}

/// Retention.
impl Log {
    /// Expires producers that were idle for longer than `producer.id.expiration.ms`, and returns
    /// their number. An expired producer may continue at any sequence number.
    /// Idle time counts from the first call after an append; `mono_ms` is the monotonic time.
    pub fn expire_producers(&mut self, mono_ms: u64) -> usize {
        self.producers
            .expire(mono_ms, self.local.config.producer_expiry_ms)
    }

    /// Deletes the segments that end at or below `before` or the log start offset, but no records
    /// at or above `limit`, the high watermark. Rolls the active segment if it is among them. The
    /// new log start offset is durable after the next sync job. Kafka: `deleteOldSegments`.
    pub fn apply_retention(
        &mut self,
        before: Offset,
        limit: Offset,
        now_ms: i64,
    ) -> RetentionOutcome {
        let mut outcome = RetentionOutcome::default();
        let before = before.max(self.local.start).min(limit);
        self.meta.retry();
        while self.local.failed.is_none() && self.local.segments[0].end <= before {
            if self.local.segments.len() == 1 {
                match self.roll(now_ms) {
                    Ok(true) => outcome.rolled = true,
                    Ok(false) | Err(_) => break,
                }
            }
            if !self.try_delete_first(limit, now_ms, &mut outcome) {
                break;
            }
        }
        outcome.files = self.remove_pending_deletes(now_ms);
        self.check_structure();
        outcome
    }

    /// Like [`Log::apply_retention`] for a follower: never rolls, and deletes only segments that
    /// end below the log start, which [`Log::follow_start`] advances. Call it at the time that
    /// [`Log::due_below_start`] returns.
    pub fn delete_segments_below_start(&mut self, limit: Offset, now_ms: i64) -> RetentionOutcome {
        let mut outcome = RetentionOutcome::default();
        self.meta.retry();
        if self.local.failed.is_none() {
            while self.local.first_is_below_start()
                && self.try_delete_first(limit, now_ms, &mut outcome)
            {}
        }
        outcome.files = self.remove_pending_deletes(now_ms);
        self.check_structure();
        outcome
    }

    /// Deletes the first segment, unless it is the only source of some producers' state. Returns
    /// whether it was deleted.
    fn try_delete_first(
        &mut self,
        limit: Offset,
        now_ms: i64,
        outcome: &mut RetentionOutcome,
    ) -> bool {
        let is_covered = self.ensure_snapshot_covers(self.local.segments[1].start, limit);
        if is_covered {
            outcome.segments += 1;
            self.delete_first(now_ms);
        }
        is_covered
    }

    /// Brings forward the next roll and the removal of files, if the clock was ahead when they were
    /// scheduled.
    pub fn limit_deadlines(&mut self, now_ms: i64) {
        let active = &mut self.local.active;
        active.first_append_ms = active.first_append_ms.map(|first_ms| first_ms.min(now_ms));
        self.removals
            .limit_due(now_ms.saturating_add_unsigned(self.local.config.file_delete_delay_ms));
    }

    /// Removes the first segment from the log and schedules its file for deletion.
    fn delete_first(&mut self, now_ms: i64) {
        let first = self.local.segments.remove(0);
        let delay_ms = i64::try_from(self.local.config.file_delete_delay_ms).unwrap_or(i64::MAX);
        // The removal counts sync jobs, so one of them must fsync the snapshot.
        self.snapshots.in_background_fsync = None;
        let awaits_snapshot = !self.snapshots.pending.is_empty();
        self.removals.add_delete(PendingDelete {
            path: first.path(),
            start: first.start,
            end: first.end,
            next: self.local.segments[0].no,
            sync_count: if awaits_snapshot {
                self.sync.done_count_after_next_job()
            } else {
                0
            },
            due_ms: now_ms.saturating_add(delay_ms),
        });
        self.local.index_store.delete_from(first.no, 0);
        self.advance_start(self.local.segments[0].start);
        // The segment's file stays until `partition.meta` itself has the log start offset.
        self.meta
            .mark_dirty_if(self.meta.durable_start() < first.end);
        self.snapshots
            .remove_old(&self.local, &self.meta, &self.removals);
    }

    pub(super) fn advance_start(&mut self, start: Offset) {
        self.meta.mark_dirty_if(start > self.local.start);
        self.request_start(start);
    }

    /// Like [`Log::advance_start`], but a commit of the journal may make the offset durable.
    pub(super) fn request_start(&mut self, start: Offset) {
        if start > self.local.start {
            self.local.start = start;
            self.epochs.truncate_start(start);
            self.meta.mark_new_start();
        }
    }

    /// Advances the log start offset to `offset` (DeleteRecords). Durable after the next sync.
    /// The next [`Log::apply_retention`] deletes the segments that end below it. A lower `offset`
    /// has no effect.
    ///
    /// # Errors
    /// [`ReadError::OutOfRange`] if `offset` is past the log end.
    pub fn delete_before(&mut self, offset: Offset) -> Result<Offset, ReadError> {
        let (start, end) = (self.local.start, self.end());
        if offset > end {
            return Err(ReadError::OutOfRange {
                requested: offset,
                start,
                end,
            });
        }
        self.request_start(offset);
        self.check();
        Ok(self.local.start)
    }

    /// The durable log start offset. A power loss does not move the log start below it.
    #[must_use]
    pub fn durable_start(&self) -> Offset {
        self.meta.committed_start()
    }

    /// Whether the last sync job had no space to persist the log start offset. No further job
    /// starts for that alone until [`Log::publish_start`] is called or retention runs.
    #[must_use]
    pub fn lacks_space_for_start(&self) -> bool {
        self.meta.is_stalled()
    }

    /// Makes the next sync job persist the log start offset, even if the last job had no space for
    /// it.
    pub fn publish_start(&mut self) {
        self.meta.retry();
    }

    /// Removes the files of deleted segments without waiting for `file.delete.delay.ms`. Returns
    /// whether some remain, because the new log start offset is not durable yet.
    pub fn remove_deleted_files(&mut self) -> bool {
        self.remove_pending_deletes(i64::MAX);
        self.removals.has_deletes()
    }

    /// Whether the last attempt to remove the file of a deleted segment has failed.
    #[must_use]
    pub fn has_failed_removal(&self) -> bool {
        self.removals.has_failed
    }

    /// Removes the files of deleted segments that are due. Returns their number.
    fn remove_pending_deletes(&mut self, now_ms: i64) -> usize {
        let (durable_start, sync_count) = (self.meta.durable_start(), self.sync.done_count());
        let remove = |path: &str| self.local.dir.try_remove(path);
        let removed = self
            .removals
            .remove_due(durable_start, sync_count, now_ms, remove);
        if removed > 0 {
            self.dirty.mark_dir();
        }
        removed
    }

    /// Removes the file of the oldest deleted segment, to free space for `partition.meta` with the
    /// new log start offset. The file is kept if there is no `partition.meta`, because after a
    /// crash the log would appear to have lost all its records.
    pub(super) fn free_space_for_meta(&mut self) {
        let meta = self.local.dir.meta_path();
        let is_durable = |no| self.meta.covers(no);
        let remove = |path: &str| self.local.dir.try_remove(path);
        let sync_count = self.sync.done_count();
        if self.local.dir.disk.open(&meta).is_ok()
            && self.removals.remove_oldest(sync_count, is_durable, remove)
        {
            self.dirty.mark_dir();
        }
    }

    /// The wall-clock time in ms at which [`Log::delete_segments_below_start`] is next due.
    #[must_use]
    pub fn due_below_start(&self, now_ms: i64) -> Option<i64> {
        if self.local.failed.is_some() {
            return None;
        }
        let now = self.local.first_is_below_start().then_some(now_ms);
        let file = self
            .removals
            .due_ms(self.meta.durable_start(), self.sync.done_count());
        now.into_iter().chain(file).min()
    }

    /// Replaces the settings. They apply from the next append, roll or retention pass.
    pub fn reconfigure(&mut self, config: crate::LogConfig) {
        let (old, new) = (&self.local.config.packing, &config.packing);
        let has_new_settings = (old.compression, old.delay_ms) != (new.compression, new.delay_ms);
        let is_newly_short = new.is_space_short && !old.is_space_short;
        for segment in self.local.segments.iter_mut() {
            // Without an estimate, it stayed plain only because its batches arrived uncompressed.
            if has_new_settings || is_newly_short && segment.size.packed_estimate.is_none() {
                segment.stays_plain = false;
            }
        }
        self.local.config = config;
    }
}
