//! Crash recovery: verifies batches from the recovery point up to the first corruption.

use highwater_record::{BatchHead, Corrupt, CorruptReason};
use highwater_types::{LeaderEpoch, Offset, Position};

use super::open::Files;
use super::rewrite::{Rewriter, rewrite_header};
use super::{Active, Log, SyncPoint};
use crate::checkpoint::LogCheckpoint;
use crate::error::{LogError, ReadError};
use crate::report::RecoveryReport;
use crate::scan::{ScanError, has_batch_at};
use crate::segment::{FIRST_BATCH_AT, Segment};
use crate::verified::VerifiedRanges;

/// The state shared by the steps of [`Log::open`].
pub(super) struct Recovery {
    pub(super) checkpoint: Option<LogCheckpoint>,
    /// See [`crate::OpenOptions`]. If false, valid batches are rewritten.
    page_cache_trusted: bool,
    pub(super) now_ms: i64,
    pub(super) report: RecoveryReport,
    /// The replay adds the epochs of batches from this offset on.
    pub(super) epochs_from: Option<Offset>,
    /// The replay updates the producer state with batches from this offset on.
    pub(super) producers_from: Option<Offset>,
    /// Snapshots below this offset are durable: the job that synced later records also synced them.
    pub(super) snapshots_synced: Offset,
    /// The index of the first segment after a truncation that happened since the checkpoint, if
    /// any.
    pub(super) truncated_at: Option<usize>,
}

/// The point at which the recovery scan starts.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecoveryPoint {
    /// The index of the segment.
    pub(super) at: usize,
    pub(super) position: u64,
    pub(super) offset: Offset,
    pub(super) max_timestamp: i64,
    pub(super) first_timestamp: i64,
    /// The checkpoint shows that all bytes before `position`, at least the header, are durable.
    pub(super) durable: bool,
}

impl Recovery {
    pub(super) fn new(
        checkpoint: Option<LogCheckpoint>,
        page_cache_trusted: bool,
        now_ms: i64,
        report: RecoveryReport,
    ) -> Self {
        let snapshots_synced = checkpoint.map_or(Offset::ZERO, |checkpoint| checkpoint.synced);
        let (epochs_from, producers_from) = (None, None);
        Self {
            checkpoint,
            page_cache_trusted,

            now_ms,
            report,
            epochs_from,
            producers_from,
            snapshots_synced,
            truncated_at: None,
        }
    }

    /// Limits the checkpoint to the offset at which the log was later truncated.
    fn clamp_checkpoint(&mut self, cut: Offset) {
        self.snapshots_synced = self.snapshots_synced.min(cut);
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.synced = cut;
            checkpoint.producers_empty = false;
        }
    }
}

impl Log {
    /// Verifies the log from the recovery point and truncates it at the first corruption. If the
    /// page cache is not trusted, the valid batches are rewritten: see `rewrite`.
    pub(super) fn recover(
        &mut self,
        files: &Files,
        recovery: &mut Recovery,
    ) -> Result<(), LogError> {
        // Normally a segment file is removed only after `partition.meta` has a log start past it.
        // So if the first segment starts after the log start, and nothing was synced in or before
        // it, a power loss dropped the earlier segments: drop the rest too. On a full disk old
        // files are removed first (see `free_space_for_meta`), but then the first segment
        // was synced.
        let never_synced = match recovery.checkpoint {
            Some(point) => self.is_lost(&point, 0) || (point.position == 0 && !files.meta),
            None => !files.meta,
        };
        let is_behind_loss =
            |first: &Segment| first.start > self.start && !self.meta.covers(first.no);
        if never_synced && self.segments.first().is_some_and(is_behind_loss) {
            self.drop_segments_from(0, recovery)?;
        }
        if self.segments.is_empty() {
            let synced = recovery
                .checkpoint
                .filter(|point| point.position > 0)
                .map_or(Offset::ZERO, |point| point.synced);
            if synced > self.start {
                recovery.report.missing = Some((self.start, synced));
            }
            let start = self.start.max(synced);
            self.start = start;
            let no = self.next_segment;
            self.add_segment(no, start, recovery.now_ms)?;
            self.sync.start_at(self.start_of_segment(0));
            self.dirty.mark_new_dir();
            return Ok(());
        }
        recovery.truncated_at = recovery
            .checkpoint
            .and_then(|point| self.truncation_since(&point));
        if let Some(at) = recovery.truncated_at {
            if self.trim_before(at) {
                recovery.clamp_checkpoint(self.segments[at].start);
            } else {
                recovery.truncated_at = None;
                self.drop_segments_from(at, recovery)?;
            }
        }
        let mut point = self.recovery_point(recovery);
        // Nothing was synced in this segment. It may follow a truncation that only an earlier run
        // knew about.
        let may_follow_cut = recovery.truncated_at.is_none() && !point.durable && point.at > 0;
        if may_follow_cut && !self.trim_before(point.at) {
            self.drop_segments_from(point.at, recovery)?;
            point = self.recovery_point(recovery);
        }
        let point = self.scan(point, recovery)?;
        self.sync.start_at(SyncPoint {
            segment: self.segments[point.at].no,
            position: if point.durable { point.position } else { 0 },
            offset: point.offset,
            max_timestamp: point.max_timestamp,
            first_timestamp: point.first_timestamp,
            producers_empty: false,
            epoch_newest: recovery
                .checkpoint
                .and_then(|checkpoint| checkpoint.epoch_newest),
        });
        // Directory entries are durable only up to the last segment with synced data.
        let synced_in = recovery.checkpoint.filter(|point| point.position > 0);
        match synced_in {
            None => self.dirty.mark_new_dir(),
            Some(synced) if synced.segment < self.last().no => self.dirty.mark_dir(),
            Some(_) => {}
        }
        recovery.epochs_from = Some(point.offset);
        let end = self.end();
        let lost = synced_in
            .map(|point| point.synced)
            .filter(|synced| end < *synced && self.start < *synced);
        recovery.report.missing = lost.map(|synced| (end, synced));
        // An earlier process may have truncated this file. Its length is durable only after an
        // fsync; until then a power loss could restore truncated records after new ones.
        self.dirty.mark_truncated(self.last().no);
        self.roll_after_recovery(lost, recovery)?;
        if self.is_second_after_truncation() {
            self.sync.block_appends();
        }
        Ok(())
    }

    /// Whether the checkpoint's segment is missing, nothing was synced in it, and records are
    /// missing before segment `at`.
    fn is_lost(&self, checkpoint: &LogCheckpoint, at: usize) -> bool {
        let known = checkpoint.synced.max(self.start);
        let next = self.segments.get(at);
        checkpoint.position == 0
            && next.is_some_and(|next| next.no > checkpoint.segment && next.start > known)
    }

    /// The index of the first segment after a later truncation below `checkpoint`, if there was
    /// one. Such a segment is newer than the checkpoint's segment, and starts before its synced
    /// offset.
    fn truncation_since(&self, checkpoint: &LogCheckpoint) -> Option<usize> {
        let is_behind_cut = |segment: &Segment| {
            segment.no > checkpoint.segment
                && segment.start < checkpoint.synced
                && segment.broken.is_none()
        };
        (checkpoint.position > 0)
            .then(|| self.segments.iter().position(is_behind_cut))
            .flatten()
    }

    /// The end position and end offset of a sealed segment's last live batch. Truncated batches may
    /// follow it in the file.
    fn content_end(&self, segment: &Segment) -> Result<(u64, Offset), ReadError> {
        let last = segment.end.0.checked_sub(1).map(Offset);
        let Some(last) = last.filter(|last| *last >= segment.start) else {
            return Ok((FIRST_BATCH_AT.min(segment.len), segment.start));
        };
        match self.seek(segment, last) {
            Ok(found) => {
                let len = found.at + found.head.len() as u64;
                Ok((len, found.head.end_offset()))
            }
            // The segment lost its last records earlier; the remaining ones end here.
            Err(ReadError::Missing { at, .. }) => Ok((at, segment.end)),
            Err(error) => Err(error),
        }
    }

    /// Removes truncated records that a crash left at the end of the segment before `at`. If
    /// corruption hides where they begin, they are kept: reads of that segment stop at the start
    /// offset of `at`.
    ///
    /// Returns false if `at` starts inside a batch. Then its predecessor was lost, neither segment
    /// was durable, and the caller undoes the truncation.
    fn trim_before(&mut self, at: usize) -> bool {
        let cut = self.segments[at].start;
        let Some(before) = at.checked_sub(1).filter(|_| cut > self.start) else {
            return true;
        };
        let segment = &self.segments[before];
        let (no, file_len) = (segment.no, segment.len);
        let Ok((len, end)) = self.content_end(segment) else {
            return true;
        };
        if end <= cut && len < file_len {
            self.segments[before].len = len;
            self.removals.add_tail(no, len, true);
        }
        end <= cut
    }

    /// The recovery point just after the header of segment `at`.
    fn start_point(&self, at: usize) -> RecoveryPoint {
        RecoveryPoint {
            at,
            position: FIRST_BATCH_AT,
            offset: self.segments[at].start,
            max_timestamp: -1,
            first_timestamp: -1,
            durable: false,
        }
    }

    fn recovery_point(&self, recovery: &Recovery) -> RecoveryPoint {
        let point = self.checkpointed_point(recovery);
        // A rewritten segment is durable, and so is everything before it. The checkpoint's position
        // may be one in the file that it replaced.
        match self.segments.iter().rposition(|it| it.generation > 0) {
            Some(at) if at >= point.at => self.start_point((at + 1).min(self.segments.len() - 1)),
            _ => point,
        }
    }

    fn checkpointed_point(&self, recovery: &Recovery) -> RecoveryPoint {
        let start_of = |at| self.start_point(at);
        if let Some(at) = recovery.truncated_at {
            return start_of(at);
        }
        let Some(checkpoint) = recovery.checkpoint else {
            return start_of(0);
        };
        // Segment numbers increase with offsets. But if the checkpoint's segment is missing, an
        // older one may have reappeared and received new records.
        let may_be_unsynced = |segment: &Segment| {
            segment.no >= checkpoint.segment
                || (segment.start >= checkpoint.synced && segment.broken.is_none())
        };
        let at = self.segments.iter().position(may_be_unsynced);
        let at = at.unwrap_or(self.segments.len());
        let Some(segment) = self.segments.get(at) else {
            // The checkpoint's segment was lost with synced records: scan the last remaining one.
            return start_of(self.segments.len() - 1);
        };
        if at > 0 && self.is_lost(&checkpoint, at) {
            return start_of(at - 1);
        }
        let is_there = segment.no == checkpoint.segment
            && segment.len >= checkpoint.position
            && checkpoint.position >= FIRST_BATCH_AT;
        if !is_there {
            return start_of(at);
        }
        RecoveryPoint {
            at,
            position: checkpoint.position,
            offset: checkpoint.synced,
            max_timestamp: checkpoint.max_timestamp,
            first_timestamp: checkpoint.first_timestamp,
            durable: true,
        }
    }

    /// Verifies every batch from `point` on, and ends the log before the first torn or corrupt one.
    /// Returns `point`, or a later point if the segments there had been deleted.
    fn scan(
        &mut self,
        mut point: RecoveryPoint,
        recovery: &mut Recovery,
    ) -> Result<RecoveryPoint, LogError> {
        let synced_in = recovery.checkpoint.filter(|point| point.position > 0);
        let mut offset = point.offset;
        let mut at = point.at;
        let mut active = Active::empty(offset);
        active.max_timestamp = point.max_timestamp;
        active.first_timestamp = point.first_timestamp;
        let mut position = point.position;
        loop {
            let next = self.segments.get(at + 1).map(|next| next.start);
            if !recovery.page_cache_trusted && (at > point.at || !point.durable) {
                // The header may not be durable either.
                let file = self.segments[at].file(&self.disk, &self.dir)?;
                recovery.report.no_space |= !rewrite_header(&file)?;
            }
            let (good, end, corruption) =
                self.scan_segment(at, position, offset, next, &mut active, recovery)?;
            let file_len = self.segments[at].len;
            let segment = &mut self.segments[at];
            offset = end;
            segment.len = good;
            segment.end = end;
            let created_ms = segment.created_ms;
            let has_data = !segment.is_empty();
            segment.cache_mut().verified = VerifiedRanges::from(position);
            active.first_append_ms = has_data.then_some(created_ms.min(recovery.now_ms));
            active.kv_due = good;
            // An earlier recovery found synced records missing, and continued the log after the
            // gap.
            let is_behind_loss = |next: &Segment| {
                let synced = synced_in.filter(|point| point.segment < next.no);
                next.start > offset && synced.is_some_and(|point| point.synced == next.start)
            };
            let joins = |next: &Segment| {
                next.broken.is_none() && (next.start == offset || is_behind_loss(next))
            };
            let goes_on = self.segments.get(at + 1).is_some_and(joins);
            // A power loss may restore some files of deleted segments but not others.
            let is_deleted = |next: &Segment| next.start <= self.start;
            if !goes_on && self.segments.get(at + 1).is_some_and(is_deleted) {
                for old in self.segments.drain(..=at).collect::<Vec<_>>() {
                    self.discard_segment(&old);
                }
                point = self.start_point(0);
                (at, position, offset) = (0, point.position, point.offset);
                active = Active::empty(offset);
                continue;
            }
            if !goes_on {
                recovery.report.truncated_bytes += file_len - good;
                if file_len > good {
                    let path = self.segments[at].path(&self.dir);
                    recovery.report.truncated_at = corruption.map(|corrupt| (path, corrupt));
                }
                self.active = active;
                self.drop_segments_from(at + 1, recovery)?;
                return Ok(point);
            }
            if file_len > good {
                let segment = &self.segments[at];
                let file = segment.file(&self.disk, &self.dir)?;
                let has_records = has_batch_at(&file, good, file_len, self.crc_seed);
                self.removals.add_tail(segment.no, good, has_records);
            }
            self.segments[at].cache_mut().max_timestamp = Some(active.max_timestamp);
            offset = self.segments[at + 1].start;
            self.segments[at].end = offset;
            at += 1;
            position = FIRST_BATCH_AT;
            active = Active::empty(offset);
        }
    }

    /// Verifies the batches of one segment from `position` on. Returns the end position and end
    /// offset of the valid batches, and any corruption found there. If the page cache is not
    /// trusted, the valid batches are rewritten.
    fn scan_segment(
        &self,
        at: usize,
        position: u64,
        mut offset: Offset,
        next: Option<Offset>,
        active: &mut Active,
        recovery: &mut Recovery,
    ) -> Result<(u64, Offset, Option<Corrupt>), LogError> {
        let segment = &self.segments[at];
        if segment.broken.is_some() {
            return Ok((segment.len, offset, None));
        }
        let file = segment.file(&self.disk, &self.dir)?;
        let writes = !recovery.page_cache_trusted;
        let mut rewriter = Rewriter::new(&file, position, segment.len, self.crc_seed, writes);
        let mut epoch = LeaderEpoch(0);
        let corruption = loop {
            let batch_at = rewriter.at();
            let accepted = rewriter.next().and_then(|head| {
                let Some(head) = head else { return Ok(None) };
                if next.is_some_and(|next| head.base_offset() >= next) {
                    // The log continues in the next segment, so this batch was truncated earlier.
                    return Ok(None);
                }
                // Offsets are contiguous and epochs never decrease. A batch that violates this was
                // truncated earlier and restored by a power loss.
                if head.base_offset() != offset || head.facts.leader_epoch < epoch {
                    let (at, reason) = (Position(batch_at), CorruptReason::Offsets);
                    return Err(Corrupt { at, reason }.into());
                }
                rewriter.accept(&head).map(|()| Some(head))
            });
            match accepted.map_err(|it| it.in_file(&segment.path(&self.dir))) {
                Ok(Some(head)) => {
                    on_scanned(active, &head, batch_at);
                    (offset, epoch) = (head.end_offset(), head.facts.leader_epoch);
                }
                Ok(None) => break None,
                Err(ScanError::Corrupt(corrupt)) => break Some(corrupt),
                Err(ScanError::Disk(error)) => return Err(error.into()),
            }
        };
        let good = rewriter.at();
        recovery.report.no_space |= !rewriter.finish()?;
        recovery.report.scanned_bytes += good - position;
        if !recovery.page_cache_trusted {
            recovery.report.rewritten_bytes += good - position;
        }
        Ok((good, offset, corruption))
    }

    fn drop_segments_from(&mut self, at: usize, recovery: &mut Recovery) -> Result<(), LogError> {
        while self.segments.len() > at {
            let dropped = self.segments.pop().expect("checked by the loop condition");
            if dropped.len > FIRST_BATCH_AT {
                recovery.report.truncated_segments += 1;
                recovery.report.truncated_bytes += dropped.len;
            }
            self.remove_segment_file(dropped.no)?;
        }
        Ok(())
    }
}

/// Updates the state of the active segment with a scanned batch.
pub(super) fn on_scanned(active: &mut Active, head: &BatchHead, batch_at: u64) {
    if batch_at == FIRST_BATCH_AT {
        active.first_timestamp = head.facts.max_timestamp;
    }
    active.max_timestamp = active.max_timestamp.max(head.facts.max_timestamp);
    active.roll_checked = head.end_offset();
}
