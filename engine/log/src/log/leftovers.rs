//! Leftovers: bytes and files that recovery and truncation leave after the log end, and the
//! operations that must wait for their removal.

use highwater_runtime::{DiskErrorKind, FileBackend};
use highwater_types::{Offset, SegmentNo};

use super::recover::Recovery;
use super::{Leftover, LeftoverKind, Log};
use crate::error::LogError;
use crate::segment::Segment;

impl Log {
    /// Whether the active segment may be rolled. It may not while a crash could restore truncated
    /// records: if a power loss then dropped only the active segment, the next segment would appear
    /// to follow those records.
    pub(super) fn may_roll(&self) -> bool {
        self.last().is_empty() || !self.leftovers.iter().any(|left| left.has_records)
    }

    /// Whether the active segment is empty and the previous segment follows a truncation that is
    /// not durable. See [`Log::may_roll`].
    pub(super) fn is_second_after_truncation(&self) -> bool {
        let Some(before) = self.segments.iter().rev().nth(1) else {
            return false;
        };
        let is_cut =
            |left: &LeftoverKind| matches!(left, LeftoverKind::Tail { no, .. } if *no == before.no);
        let mut cut = self.leftovers.iter().filter(|left| left.has_records);
        self.last().is_empty() && cut.any(|left| !is_cut(&left.kind))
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
            self.leftovers.push(Leftover {
                kind: LeftoverKind::Segment {
                    path: old.path(&self.dir),
                },
                has_records: false,
            });
            self.segments.remove(last);
        } else {
            old.cache_mut().max_timestamp = Some(active.max_timestamp);
            let no = old.no;
            self.leftovers.push(Leftover {
                kind: LeftoverKind::Tail { no, len },
                has_records: false,
            });
        }
        self.join_segments();
        Ok(())
    }

    /// Schedules the file of `segment`, which is no longer in the log, for removal once its
    /// replacement is durable. A power loss before that restores the old log.
    pub(super) fn discard_segment(&mut self, segment: &Segment) {
        self.leftovers.push(Leftover {
            kind: LeftoverKind::Segment {
                path: segment.path(&self.dir),
            },
            has_records: !segment.is_empty(),
        });
        self.truncations += 1;
        if self.kv.is_some() {
            self.kv_pending
                .push(self.kv_index.delete_from(segment.no, 0));
        }
    }

    /// Removes all leftovers. The segment that replaces them must be durable.
    pub(super) fn remove_leftovers(&mut self) {
        if self.leftovers.is_empty() {
            return;
        }
        self.dir_dirty = true;
        self.leftovers_gone = self.syncs_done + 1;
        // A failed removal is harmless: the next startup ignores data at or after the start offset
        // of the following segment.
        for leftover in std::mem::take(&mut self.leftovers) {
            match leftover.kind {
                LeftoverKind::Segment { path } => {
                    super::retain::try_remove(&self.disk, &path);
                }
                LeftoverKind::Tail { no, len } => self.truncate_tail(no, len),
            }
        }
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
            self.truncated_files.push(no);
        }
    }
}
