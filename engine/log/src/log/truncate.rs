//! Truncation: moves the log end back to a batch border, and all state that depends on it.
//!
//! ```text
//! 5.msg  a b c d e                5.msg  a b [c d e]               5.msg  a b
//!                 truncate_to(c)  6.msg  x y         sync, and on  6.msg  x y z
//! ```
//!
//! Cut records are not overwritten. A power loss could bring some of them back among the new ones,
//! and whole batches of both would pass for one log. So the log goes on in a new segment, and the
//! cut records are removed once that segment is durable: a power loss leaves either the old log or
//! the new one. The new segment also tells recovery that a checkpoint is older than the truncation.

use highwater_runtime::{DiskErrorKind, File, Runtime};
use highwater_types::Offset;

use super::{Active, FileOf, Left, Leftover, Log, SyncPoint};
use crate::error::LogError;
use crate::producer_state::Producers;
use crate::scan::Hops;
use crate::segment::{FIRST_AT, Segment};

/// Where a log is cut.
#[derive(Clone, Copy, Debug)]
struct Border {
    /// The index of the segment that holds the border.
    at: usize,
    /// The new log end.
    cut: Offset,
    /// How many bytes of that segment's file stay.
    position: u64,
    /// Whether a batch starts at `position`. If not, damage hides the border, and the whole file
    /// stays.
    is_batch: bool,
}

/// Timestamps of a segment up to some place; -1 for none.
#[derive(Clone, Copy, Debug)]
struct Stamps {
    max: i64,
    first: i64,
}

const NO_STAMPS: Stamps = Stamps { max: -1, first: -1 };

impl<R: Runtime> Log<R> {
    /// Truncates the log to the last batch border at or before `end`, or to `end` itself if damage
    /// hides that border; answers the new log end. If this is before the log start, the log starts
    /// over, empty, at `end`: see [`Log::restart`]. Epochs that start at or after the new end are
    /// forgotten even if no record is cut (kafka rule 30). Durable with the next sync job; appends
    /// may usually continue before it, and are refused where they may not.
    ///
    /// The caller has dropped every [`crate::ReadSlice`] that reaches past `end`: the files are
    /// shortened when a sync job ends, or at once.
    ///
    /// # Errors
    /// `Full`: nothing changed. Others: the log is offline, reopen it.
    pub fn truncate_to(&mut self, end: Offset, now_ms: i64) -> Result<Offset, LogError> {
        self.cut(end, now_ms, true)
    }

    /// As [`Log::truncate_to`], for records that readers may have mapped, as after an unclean
    /// election. No file is shortened. The cut records stay past the end of their segment, where
    /// nobody reads them, until the segment is deleted or a recovery cuts them.
    ///
    /// # Errors
    /// As [`Log::truncate_to`].
    pub fn truncate_keeping_files(&mut self, end: Offset, now_ms: i64) -> Result<Offset, LogError> {
        self.cut(end, now_ms, false)
    }

    fn cut(&mut self, end: Offset, now_ms: i64, may_shorten: bool) -> Result<Offset, LogError> {
        self.may_change("truncate")?;
        if end >= self.end() {
            self.meta_dirty |= self.epochs.truncate_end(end);
            return Ok(self.end());
        }
        let done = self.cut_below_end(end, now_ms, may_shorten);
        self.offline_unless_full(done)?;
        self.check();
        Ok(self.end())
    }

    fn cut_below_end(
        &mut self,
        end: Offset,
        now_ms: i64,
        may_shorten: bool,
    ) -> Result<(), LogError> {
        // Everything is read before anything changes. An empty table stays empty, without a walk
        // through the whole log.
        let producers = match self.producers.is_empty() {
            true => self.producers.clone(),
            false => match self.producers_at(end, now_ms) {
                // An unreadable sector must not stop a replica: it is repaired from its leader
                // later.
                Err(LogError::Disk(_)) => Producers::unknown(),
                found => found?,
            },
        };
        let border = self.border(end);
        if end < self.start || border.cut < self.start {
            // Nothing remains, not even of the batch that holds the log start.
            self.restart_at(self.next_segment, end, now_ms)?;
            self.awaits_sync = true;
        } else {
            // An earlier truncation is not durable yet: see `may_roll`.
            let is_second = !self.may_roll()
                && border.at + 1 == self.segments.len()
                && border.position > FIRST_AT;
            match self.cut_at(border, now_ms, may_shorten) {
                // Records that no checkpoint counts may be cut in place, which takes no space.
                Err(LogError::Disk(error))
                    if error.kind == DiskErrorKind::Full
                        && may_shorten
                        && self.is_unknown(border) =>
                {
                    self.cut_in_place(border)?;
                }
                done => done?,
            }
            self.awaits_sync |= is_second;
        }
        let before = std::mem::replace(&mut self.producers, producers);
        // Batches from below the log start may be in no file any more: the old table has them.
        self.producers.recall(before, end);
        let end = self.end();
        self.drop_snapshots(|offset| *offset > end);
        self.active.last_print = self.print_at_end();
        self.take_snapshot();
        Ok(())
    }

    /// The start of the batch that holds `end`, or `end` itself if damage or an unreadable sector
    /// hides that batch.
    fn border(&self, end: Offset) -> Border {
        let at = self.segment_at(end);
        let segment = &self.segments[at];
        match self.seek(segment, end) {
            Ok(found) => Border {
                at,
                cut: found.head.base_offset(),
                position: found.at,
                is_batch: true,
            },
            Err(_) => Border {
                at,
                cut: end,
                position: segment.len,
                is_batch: false,
            },
        }
    }

    /// Ends the log at `border` and opens the segment in which it goes on.
    fn cut_at(&mut self, border: Border, now_ms: i64, may_shorten: bool) -> Result<(), LogError> {
        let Border {
            at, cut, position, ..
        } = border;
        if !border.is_batch {
            // The cut records stay in their file. Until a sync has made the next segment durable, a
            // restart must recover from the same checkpoint as before the truncation.
            let known = self.checkpoint();
            self.opened.get_or_insert(known);
        }
        // A segment that keeps no batch is removed whole.
        let (kept, position) = match (position > FIRST_AT, at.checked_sub(1)) {
            (true, _) => (Some(at), position),
            (false, Some(before)) => (Some(before), self.segments[before].len),
            (false, None) => (None, 0),
        };
        let stamps = match kept {
            Some(kept) => self.stamps_before(&self.segments[kept], position),
            None => NO_STAMPS,
        };
        // The creation time comes from the records that stay, not from the clock: so replicas that
        // are truncated alike go on in equal files. It is not before the newest of these records,
        // unless that is in the future: retention uses it for records without a known time
        // (`sealed_ms`).
        let newest = kept.filter(|_| stamps.first >= 0);
        let newest = newest.map(|kept| stamps.max.max(self.segments[kept].created_ms));
        let born_ms = newest.map_or(now_ms, |newest| newest.min(now_ms));
        self.add_segment(self.next_segment, cut, born_ms)?;
        let next = self.segments.pop().expect("a segment was added");
        let gone = self.segments.split_off(kept.map_or(0, |kept| kept + 1));
        for segment in &gone {
            self.leave(segment);
        }
        self.truncations += 1;
        self.meta_dirty |= self.epochs.truncate_end(cut);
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
        if self.synced.offset > cut || self.synced.segment > point.segment {
            self.synced = point;
        }
        Ok(())
    }

    /// Seals the segment `at`, which holds the new log end, at `position`.
    fn end_segment(
        &mut self,
        at: usize,
        position: u64,
        stamps: Stamps,
        may_shorten: bool,
    ) -> Result<(), LogError> {
        let segment = &mut self.segments[at];
        let no = segment.no;
        segment.len = position;
        let cache = segment.cache_mut();
        cache.max_timestamp = Some(stamps.max);
        if let Some(index) = &mut cache.index {
            index.truncate(position);
            index.shrink();
        }
        if self.kv.is_some() {
            let index = self.kv_index;
            self.kv_pending.push(index.forget(no, position));
            self.kv_pending
                .push(index.put_summary(no, position, stamps.max));
        }
        let file = self.segments[at].file(&self.disk, &self.folder)?;
        let len = if may_shorten { position } else { file.len() };
        self.leftovers.push(Leftover {
            what: Left::Tail { no, len },
            has_records: true,
        });
        match file.seal() {
            // Space that stays reserved is only wasted.
            Err(error) if error.kind != DiskErrorKind::Full => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Whether nothing behind `border` was synced, so that no checkpoint can count it.
    fn is_unknown(&self, border: Border) -> bool {
        border.is_batch && border.at + 1 == self.segments.len() && border.cut >= self.synced.offset
    }

    /// Cuts the active file in place. Nothing is appended to it before a sync.
    fn cut_in_place(&mut self, border: Border) -> Result<(), LogError> {
        let Border {
            at, cut, position, ..
        } = border;
        let stamps = self.stamps_before(&self.segments[at], position);
        let file = self.segments[at].file(&self.disk, &self.folder)?;
        file.truncate(position)?;
        let segment = &mut self.segments[at];
        (segment.len, segment.end) = (position, cut);
        let no = segment.no;
        if let Some(index) = &mut segment.cache_mut().index {
            index.truncate(position);
        }
        if self.kv.is_some() {
            self.kv_pending.push(self.kv_index.forget(no, position));
        }
        self.active = Active {
            max_timestamp: stamps.max,
            first_timestamp: stamps.first,
            first_append_ms: self.active.first_append_ms.filter(|_| position > FIRST_AT),
            roll_checked: self.active.roll_checked.min(cut),
            kv_due: position,
            last_print: 0,
        };
        self.truncations += 1;
        self.files_cut.push(no);
        self.awaits_sync = true;
        self.meta_dirty |= self.epochs.truncate_end(cut);
        Ok(())
    }

    /// The timestamps of the batches of `segment` before `position`. If the segment is damaged or
    /// unreadable, `max` is an upper bound and `first` is -1.
    fn stamps_before(&self, segment: &Segment<FileOf<R>>, position: u64) -> Stamps {
        let unknown = Stamps {
            max: self.newest_possible_ms(segment),
            first: -1,
        };
        let Some(last) = position.checked_sub(1).filter(|last| *last >= FIRST_AT) else {
            return NO_STAMPS;
        };
        let found = self.hops_from(segment, |index| index.floor_place(last, u32::MAX));
        let Ok((mut hops, entry)) = found else {
            return unknown;
        };
        let first = Hops::new(hops.file(), FIRST_AT, position).next();
        let mut stamps = Stamps {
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
                Ok(None) if !hops.is_whole() => return unknown,
                Ok(_) => return stamps,
                Err(_) => return unknown,
            }
        }
    }
}
