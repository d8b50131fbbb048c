//! Leftovers: bytes and files that recovery and truncation leave after the log end, and the
//! operations that must wait for their removal.

use highwater_runtime::{DiskErrorKind, FileBackend};
use highwater_types::{Offset, SegmentNo};

use super::Log;
use super::pending_removals::Leftover;
use super::recover::Recovery;
use crate::error::LogError;
use crate::segment::Segment;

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
        self.last().is_empty() || self.removals.restorable_leftovers().next().is_none()
    }

    /// Whether the active segment is empty and the previous segment follows a truncation that is
    /// not durable. See [`Log::may_roll`].
    pub(super) fn is_second_after_truncation(&self) -> bool {
        let Some(before) = self.segments.iter().rev().nth(1) else {
            return false;
        };
        let is_cut =
            |left: &Leftover| matches!(left, Leftover::Tail { no, .. } if *no == before.no);
        self.last().is_empty() && !self.removals.restorable_leftovers().all(is_cut)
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
        let last = self.segments.len() - 1;
        let (len, is_broken) = (self.last().len, self.last().broken.is_some());
        let is_whole = self.file_len(last) == len && recovery.report.truncated_segments == 0;
        let is_appendable = self.last().generation == 0 && self.last().packed.is_none();
        if is_whole && !is_broken && lost.is_none() && is_appendable {
            return Ok(());
        }
        let (active, start) = (self.active, lost.unwrap_or(self.end()));
        match self.add_segment(self.next_segment, start, recovery.now_ms) {
            Ok(()) => {}
            Err(error) if error.kind == DiskErrorKind::Full && lost.is_none() => {
                recovery.report.no_space = true;
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        }
        let old = &mut self.segments[last];
        if is_broken {
            // Keep the corrupt file unchanged for inspection.
        } else if old.is_empty() && lost.is_none() {
            self.removals.add_file(old.path(&self.dir), false);
            self.segments.remove(last);
        } else {
            old.cache_mut().max_timestamp = Some(active.max_timestamp);
            self.removals.add_tail(old.no, len, false);
        }
        self.join_segments();
        Ok(())
    }

    /// Schedules the file of `segment`, which is no longer in the log, for removal once its
    /// replacement is durable. A power loss before that restores the old log.
    pub(super) fn discard_segment(&mut self, segment: &Segment) {
        self.removals
            .add_file(segment.path(&self.dir), !segment.is_empty());
        self.sync.invalidate_job();
        self.index_store.delete_from(segment.no, 0);
    }

    /// Removes all leftovers. The segment that replaces them must be durable.
    pub(super) fn remove_leftovers(&mut self) {
        for leftover in self.removals.take_leftovers(self.sync.done_count()) {
            self.dirty.mark_dir();
            // A failed removal is harmless: the next startup ignores data at or after the start
            // offset of the following segment.
            match leftover {
                Leftover::Segment { path } if self.removals.keeps_leftovers => {
                    let _ = self.disk.rename(&path, &format!("{path}.discarded"));
                }
                Leftover::Segment { path } => {
                    super::retain::try_remove(&self.disk, &path);
                }
                Leftover::Tail { no, len } => self.truncate_tail(no, len),
            }
        }
        self.removals.keeps_leftovers &= self.removals.has_leftovers();
    }

    /// Keeps the segments that a reset has just discarded as `{no}.msg.discarded`, from the next sync job on.
    pub fn keep_discarded_segments(&mut self) {
        self.removals.keeps_leftovers = self.removals.has_leftovers();
    }

    /// A packed file cannot be shortened. Its tail stays, as after `truncate_keeping_files`.
    fn truncate_tail(&mut self, no: SegmentNo, len: u64) {
        let Some(segment) = self.segments.iter().find(|segment| segment.no == no) else {
            return;
        };
        if let Ok(file) = segment.file(&self.disk, &self.dir)
            && file.len() > len
            && file.truncate(len).is_ok()
        {
            self.dirty.mark_truncated(no);
        }
    }
}
