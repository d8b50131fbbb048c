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

use std::sync::Arc;

use highwater_runtime::{DiskErrorKind, FileBackend};
use highwater_types::Offset;

use super::{Active, Log, SyncPoint};
use crate::error::LogError;
use crate::producer_state::ProducerState;
use crate::scan::BatchScanner;
use crate::segment::{FIRST_BATCH_AT, Segment};

/// The point at which a log is truncated.
#[derive(Clone, Copy, Debug)]
struct TruncationPoint {
    /// The index of the segment that contains the point.
    at: usize,
    /// The new log end offset.
    offset: Offset,
    /// The number of bytes to keep in that segment's file.
    position: u64,
    /// Whether a batch starts at `position`. If not, corruption hides the batch boundary, and the
    /// whole file is kept.
    is_batch: bool,
}

/// The largest and first timestamps of a segment prefix; -1 for none.
#[derive(Clone, Copy, Debug)]
struct Timestamps {
    max: i64,
    first: i64,
}

const NO_TIMESTAMPS: Timestamps = Timestamps { max: -1, first: -1 };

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
        self.truncate(end, now_ms, true)
    }

    /// Like [`Log::truncate_to`], but shortens no file, for records that readers may have mapped,
    /// as after an unclean election. The truncated records remain unread after the end of their
    /// segment until the segment is deleted or recovery removes them.
    ///
    /// # Errors
    /// As [`Log::truncate_to`].
    pub fn truncate_keeping_files(&mut self, end: Offset, now_ms: i64) -> Result<Offset, LogError> {
        self.truncate(end, now_ms, false)
    }

    fn truncate(
        &mut self,
        end: Offset,
        now_ms: i64,
        may_shorten: bool,
    ) -> Result<Offset, LogError> {
        self.ensure_writable("truncate")?;
        if end < self.compaction.state.end() {
            // Records were removed in favour of those that are lost now.
            self.reset_to(end.min(self.start), now_ms)?;
            return Ok(self.end());
        }
        if end >= self.end() {
            self.meta.mark_dirty_if(self.epochs.truncate_end(end));
            return Ok(self.end());
        }
        self.compaction.version = Arc::default();
        let done = self.truncate_below_end(end, now_ms, may_shorten);
        self.offline_unless_full(done)?;
        self.check();
        Ok(self.end())
    }

    fn truncate_below_end(
        &mut self,
        end: Offset,
        now_ms: i64,
        may_shorten: bool,
    ) -> Result<(), LogError> {
        // Do all reads before changing anything. An empty producer state stays empty, which avoids
        // a scan of the whole log.
        let producers = if self.producers.is_empty() {
            self.producers.clone()
        } else {
            match self.producers_at(end, |_| true) {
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
        let border = self.truncation_point(end);
        if end < self.start || border.offset < self.start {
            // No records remain, not even the batch that contains the log start offset.
            self.reset_segments(self.next_segment, end, now_ms)?;
            self.sync.block_appends();
        } else {
            // An earlier truncation is not durable yet: see `may_roll`.
            let is_second = !self.may_roll()
                && border.at + 1 == self.segments.len()
                && border.position > FIRST_BATCH_AT;
            match self.truncate_at(border, now_ms, may_shorten) {
                // Records that no checkpoint covers may be truncated in place, which needs no
                // space.
                Err(LogError::Disk(error))
                    if error.kind == DiskErrorKind::Full
                        && may_shorten
                        && self.is_unsynced_after(border) =>
                {
                    self.truncate_in_place(border)?;
                }
                done => done?,
            }
            if is_second {
                self.sync.block_appends();
            }
        }
        let before = std::mem::replace(&mut self.producers, producers);
        // Batches below the log start may no longer be in any file, but the old state has them.
        self.producers.merge_previous(before, end);
        let end = self.end();
        self.drop_snapshots(|offset| *offset > end);
        self.active.last_fingerprint = Some(self.fingerprint_at_end());
        self.take_snapshot();
        Ok(())
    }

    /// The start of the batch that contains `end`, or `end` itself if corruption or an unreadable
    /// sector hides that batch.
    fn truncation_point(&self, end: Offset) -> TruncationPoint {
        let at = self.segment_at(end);
        let segment = &self.segments[at];
        match self.seek(segment, end) {
            Ok(found) => TruncationPoint {
                at,
                offset: found.head.base_offset(),
                position: found.at,
                is_batch: true,
            },
            Err(_) => TruncationPoint {
                at,
                offset: end,
                position: segment.len,
                is_batch: false,
            },
        }
    }

    /// Ends the log at `border` and creates the segment in which it continues.
    fn truncate_at(
        &mut self,
        border: TruncationPoint,
        now_ms: i64,
        may_shorten: bool,
    ) -> Result<(), LogError> {
        let TruncationPoint {
            at,
            offset: cut,
            position,
            ..
        } = border;
        if !border.is_batch {
            // The truncated records stay in their file. Until the next segment is durable, recovery
            // must start from the same checkpoint as before the truncation.
            self.sync.pin_checkpoint(self.checkpoint());
        }
        // A segment with no remaining batch is removed entirely.
        let (kept, position) = match (position > FIRST_BATCH_AT, at.checked_sub(1)) {
            (true, _) => (Some(at), position),
            (false, Some(before)) => (Some(before), self.segments[before].len),
            (false, None) => (None, 0),
        };
        let stamps = match kept {
            Some(kept) => self.timestamps_before(&self.segments[kept], position),
            None => NO_TIMESTAMPS,
        };
        // Derive the creation time from the remaining records, not the clock, so that replicas
        // truncated at the same offset continue with identical files. It is no earlier than the
        // newest remaining record, unless that is in the future, because retention uses it for
        // records without a known timestamp (`sealed_ms`).
        let newest = kept.filter(|_| stamps.first >= 0);
        let newest = newest.map(|kept| stamps.max.max(self.segments[kept].created_ms));
        let born_ms = newest.map_or(now_ms, |newest| newest.min(now_ms));
        self.add_segment(self.next_segment, cut, born_ms)?;
        let next = self.segments.pop().expect("a segment was added");
        let gone = self.segments.split_off(kept.map_or(0, |kept| kept + 1));
        for segment in &gone {
            self.discard_segment(segment);
        }
        self.sync.invalidate_job();
        self.meta.mark_dirty_if(self.epochs.truncate_end(cut));
        let mut point = None;
        if let Some(kept) = kept {
            if kept == at {
                self.end_segment(kept, position, stamps, may_shorten)?;
            }
            point = Some(SyncPoint {
                segment: self.segments[kept].no,
                position,
                offset: cut,
                max_timestamp: stamps.max,
                first_timestamp: stamps.first,
                producers_empty: self.producers.never_wrote(),
                epoch_newest: self.epochs.newest(),
            });
        }
        self.segments.push(next);
        self.join_segments();
        let point = point.unwrap_or_else(|| self.start_of_segment(0));
        self.sync.on_truncation(point);
        Ok(())
    }

    /// Seals the segment `at`, which holds the new log end, at `position`.
    fn end_segment(
        &mut self,
        at: usize,
        position: u64,
        stamps: Timestamps,
        may_shorten: bool,
    ) -> Result<(), LogError> {
        let segment = &mut self.segments[at];
        let no = segment.no;
        segment.len = position;
        segment.forget_content();
        let cache = segment.cache_mut();
        cache.max_timestamp = Some(stamps.max);
        cache.truncate_index(position);
        if let Some(index) = &mut cache.index {
            index.shrink();
        }
        self.index_store.delete_from(no, position);
        self.index_store.put_summary(no, position, stamps.max);
        let file = self.segments[at].file(&self.disk, &self.dir)?;
        let len = if may_shorten { position } else { file.len() };
        self.removals.add_tail(no, len, true);
        Ok(file.seal()?)
    }

    /// Whether nothing after `border` was synced, so that no checkpoint can cover it and no replay
    /// of the journal can restore it.
    fn is_unsynced_after(&self, border: TruncationPoint) -> bool {
        border.is_batch
            && border.at + 1 == self.segments.len()
            && border.offset >= self.sync.point().offset
            && !self
                .journaled
                .has_entries_after(self.last().no, border.position)
    }

    /// Truncates the active segment's file in place. Appends are blocked until the next sync.
    fn truncate_in_place(&mut self, border: TruncationPoint) -> Result<(), LogError> {
        let TruncationPoint {
            at,
            offset: cut,
            position,
            ..
        } = border;
        let stamps = self.timestamps_before(&self.segments[at], position);
        let file = self.segments[at].file(&self.disk, &self.dir)?;
        file.truncate(position)?;
        let segment = &mut self.segments[at];
        (segment.len, segment.end) = (position, cut);
        segment.forget_content();
        let no = segment.no;
        segment.cache_mut().truncate_index(position);
        self.index_store.delete_from(no, position);
        self.active = Active {
            max_timestamp: stamps.max,
            first_timestamp: stamps.first,
            first_append_ms: self
                .active
                .first_append_ms
                .filter(|_| position > FIRST_BATCH_AT),
            roll_checked: self.active.roll_checked.min(cut),
            kv_due: position,
            last_fingerprint: Some(0),
            ..self.active
        };
        self.sync.invalidate_job();
        self.dirty.mark_truncated(no);
        self.sync.block_appends();
        self.meta.mark_dirty_if(self.epochs.truncate_end(cut));
        Ok(())
    }

    /// The timestamps of the batches of `segment` before `position`. If the segment is corrupt or
    /// unreadable, `max` is an upper bound and `first` is -1.
    fn timestamps_before(&self, segment: &Segment, position: u64) -> Timestamps {
        let unknown = Timestamps {
            max: self.newest_possible_ms(segment),
            first: -1,
        };
        let Some(last) = position
            .checked_sub(1)
            .filter(|last| *last >= FIRST_BATCH_AT)
        else {
            return NO_TIMESTAMPS;
        };
        let found = self.scanner_from(segment, |index| index.floor_position(last, u32::MAX));
        let Ok((mut hops, entry)) = found else {
            return unknown;
        };
        let first = BatchScanner::new(hops.file(), FIRST_BATCH_AT, position, self.crc_seed).next();
        let mut stamps = Timestamps {
            max: entry.map_or(-1, |entry| entry.max_before.max(-1)),
            first: match first {
                Ok(Some((_, head))) => head.facts.max_timestamp,
                _ => -1,
            },
        };
        loop {
            match hops.next() {
                Ok(Some((at, head))) if at < position => {
                    stamps.max = stamps.max.max(head.facts.max_timestamp);
                }
                Ok(None) if !hops.reached_end() => return unknown,
                Ok(_) => return stamps,
                Err(_) => return unknown,
            }
        }
    }
}
