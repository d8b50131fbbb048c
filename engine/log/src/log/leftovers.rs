//! Leftovers: bytes and files that recovery and truncation leave after the log end, and the
//! operations that must wait for their removal.

use highwater_runtime::DiskErrorKind;
use highwater_types::Offset;

use super::Log;
use super::pending_removals::{Leftover, Restorable};
use super::recover::Recovery;
use crate::error::LogError;
use crate::segment::Segment;

/// Leftovers of truncation and recovery.
impl Log {
    /// Whether a power loss could restore truncated records. The next sync job ends that.
    #[must_use]
    pub fn has_unsynced_truncation(&self) -> bool {
        self.sync.blocks_appends() || self.removals.restorable_leftovers().next().is_some()
    }

    /// Whether the active segment may be rolled. It may not while a crash could restore truncated
    /// records: if a power loss then dropped only the active segment, the next segment would appear
    /// to follow those records.
    pub(super) fn may_roll(&self) -> bool {
        self.local.segments.active().is_empty()
            || self.removals.restorable_leftovers().next().is_none()
    }

    /// Creates a new active segment if the last file has a torn tail, or later segments were
    /// dropped. A torn tail is never overwritten: a power loss could mix its old bytes, even
    /// complete batches, with the new ones. Files of dropped segments could also reappear. The
    /// leftovers are removed once the new segment is durable.
    ///
    /// If synced records were lost, the new segment starts at their end offset `lost`, so that
    /// offsets of acknowledged records are never reused.
    pub(super) fn roll_after_recovery(
        &mut self,
        lost: Option<Offset>,
        recovery: &mut Recovery,
    ) -> Result<(), LogError> {
        let last = self.local.segments.len() - 1;
        let (len, is_broken) = (
            self.local.segments.active().len,
            self.local.segments.active().broken.is_some(),
        );
        let is_whole =
            self.local.segments[last].file_len() == len && recovery.report.truncated_segments == 0;
        let is_appendable = self.local.segments.active().generation == 0
            && self.local.segments.active().packed.is_none();
        if is_whole && !is_broken && lost.is_none() && is_appendable {
            return Ok(());
        }
        let (active, start) = (self.local.active, lost.unwrap_or(self.end()));
        match self.local.add_segment(
            self.local.segments.next_no(),
            start,
            recovery.now_ms,
            &mut self.dirty,
        ) {
            Ok(()) => {}
            Err(error) if error.kind == DiskErrorKind::Full && lost.is_none() => {
                recovery.report.no_space = true;
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
        let old = &mut self.local.segments[last];
        if is_broken {
            // Keep the corrupt file unchanged for inspection.
        } else if old.is_empty() && lost.is_none() {
            self.removals.add_file(old.path(), Restorable::Nothing);
            self.local.segments.remove(last);
        } else {
            old.cache_mut().max_timestamp = Some(active.max_timestamp);
            self.removals.add_tail(old.no, len, Restorable::Nothing);
        }
        self.local.segments.join();
        Ok(())
    }

    /// Schedules the file of `segment`, which is no longer in the log, for removal once its
    /// replacement is durable. A power loss before that restores the old log.
    pub(super) fn discard_segment(&mut self, segment: &Segment) {
        self.removals
            .add_file(segment.path(), Restorable::records_if(!segment.is_empty()));
        self.sync.invalidate_job();
        self.local.index_store.delete_from(segment.no, 0);
    }

    /// Removes all leftovers. The segment that replaces them must be durable.
    pub(super) fn remove_leftovers(&mut self) {
        for leftover in self.removals.take_leftovers(self.sync.done_count()) {
            self.dirty.mark_dir();
            // A failed removal is harmless: the next startup ignores data at or after the start
            // offset of the following segment.
            match leftover {
                Leftover::Segment { path } if self.removals.keeps_leftovers => {
                    let _ = self
                        .local
                        .dir
                        .disk
                        .rename(&path, &format!("{path}.discarded"));
                }
                Leftover::Segment { path } => {
                    self.local.dir.try_remove(&path);
                }
                Leftover::Tail { no, len } => {
                    if self
                        .local
                        .segments
                        .find(no)
                        .is_some_and(|segment| segment.try_shorten(len))
                    {
                        self.dirty.mark_truncated(no);
                    }
                }
            }
        }
        self.removals.keeps_leftovers &= self.removals.has_leftovers();
    }

    /// Keeps the segments that a reset has just discarded as `{no}.msg.discarded`, from the next
    /// sync job on.
    pub fn keep_discarded_segments(&mut self) {
        self.removals.keeps_leftovers = self.removals.has_leftovers();
    }
}
