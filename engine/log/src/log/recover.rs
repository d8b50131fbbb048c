//! Crash recovery: verifies batches from the recovery point up to the first corruption.
//!
//! Here "the replay" is the pass over the batches that rebuilds leader epochs and producer state
//! (`replay.rs`). The journal was replayed before the log is opened.

use highwater_record::{BatchHead, Corrupt, CorruptReason};
use highwater_types::{LeaderEpoch, Offset, Position};

use super::Log;
use super::pending_removals::Restorable;
use super::recovery_point::{RecoveryPoint, is_unsynced_segment_lost, truncation_since};
use super::rewrite::{Rewriter, rewrite_header};
use super::sync_progress::SyncPoint;
use crate::checkpoint::LogCheckpoint;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::local_log::{ActiveState, LocalLog};
use crate::meta::PartitionMeta;
use crate::partition_dir::Files;
use crate::report::RecoveryReport;
use crate::scan::{ScanError, has_batch_at};
use crate::segment::{BatchBoundary, FIRST_BATCH_AT, Segment};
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
    /// Producer snapshots below this offset are durable: the job that synced later records also
    /// synced them.
    pub(super) snapshots_synced: Offset,
    /// The index of the first segment after a truncation that happened since the checkpoint, if
    /// any.
    pub(super) first_after_truncation: Option<usize>,
}

/// The part of a segment before its first torn or corrupt batch.
struct ValidPrefix {
    len: u64,
    end: Offset,
    /// What follows the prefix, unless that is the end of the file or a torn tail.
    corruption: Option<Corrupt>,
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
            first_after_truncation: None,
        }
    }

    /// Limits the checkpoint to the offset at which the log was later truncated.
    fn clamp_checkpoint(&mut self, truncated_to: Offset) {
        self.snapshots_synced = self.snapshots_synced.min(truncated_to);
        if let Some(checkpoint) = &mut self.checkpoint {
            checkpoint.synced = truncated_to;
            checkpoint.producers_empty = false;
        }
    }

    /// Loads the epoch cache from `partition.meta`; the replay adds the batches that recovery
    /// scanned. If the cache is missing or older than the checkpoint, the replay rebuilds it from
    /// the whole log, unless the checkpoint shows that 0 was the only epoch.
    pub(super) fn load_epochs(
        &mut self,
        meta: Option<&PartitionMeta>,
        local: &LocalLog,
    ) -> LeaderEpochCache {
        let newest = self
            .checkpoint
            .and_then(|checkpoint| checkpoint.epoch_newest);
        let first = local.segments[0].start;
        // On a full disk, writing `partition.meta` may fail while appends still succeed. The
        // checkpoint then has a newer epoch.
        let is_stale = |meta: &PartitionMeta| {
            let known = meta.epochs.newest();
            known < newest || (self.report.clean && known != newest)
        };
        let has_meta = meta.is_some();
        let mut epochs = match meta.filter(|meta| !is_stale(meta)) {
            Some(meta) => meta.epochs.clone(),
            None if has_meta
                || self.checkpoint.is_none()
                || newest.is_some_and(|newest| newest.0 > 0)
                || self.report.meta_rebuilt =>
            {
                self.epochs_from = Some(first);
                self.report.epochs_rebuilt = self.checkpoint.is_some();
                LeaderEpochCache::default()
            }
            None => {
                let mut epochs = LeaderEpochCache::default();
                if newest.is_some() {
                    epochs.assign(LeaderEpoch(0), first);
                }
                epochs
            }
        };
        epochs.clamp_end(local.end());
        epochs
    }

    /// Verifies the batches of one segment from `position` on. If the page cache is not trusted,
    /// the valid batches are rewritten.
    fn scan_segment(
        &mut self,
        segment: &Segment,
        position: u64,
        mut offset: Offset,
        next_segment_start: Option<Offset>,
        active: &mut ActiveState,
    ) -> Result<ValidPrefix, LogError> {
        if segment.broken.is_some() {
            return Ok(ValidPrefix {
                len: segment.len,
                end: offset,
                corruption: None,
            });
        }
        let file = segment.file()?;
        let writes = !self.page_cache_trusted;
        let mut rewriter =
            Rewriter::new(&file, position, segment.len, segment.dir.crc_seed, writes);
        let mut epoch = LeaderEpoch(0);
        let corruption = loop {
            let batch_at = rewriter.at();
            let accepted = rewriter.next().and_then(|head| {
                let Some(head) = head else { return Ok(None) };
                if next_segment_start.is_some_and(|start| head.base_offset() >= start) {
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
            match accepted.map_err(|error| error.in_file(&segment.path())) {
                Ok(Some(head)) => {
                    on_scanned(active, &head, batch_at);
                    (offset, epoch) = (head.end_offset(), head.facts.leader_epoch);
                }
                Ok(None) => break None,
                Err(ScanError::Corrupt(corrupt)) => break Some(corrupt),
                Err(ScanError::Disk(error)) => return Err(error.into()),
            }
        };
        let valid_len = rewriter.at();
        self.report.no_space |= !rewriter.finish()?;
        self.report.scanned_bytes += valid_len - position;
        if !self.page_cache_trusted {
            self.report.rewritten_bytes += valid_len - position;
        }
        Ok(ValidPrefix {
            len: valid_len,
            end: offset,
            corruption,
        })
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
            Some(checkpoint) => {
                is_unsynced_segment_lost(&self.local, &checkpoint, 0)
                    || (!checkpoint.has_durable_segment() && !files.meta)
            }
            None => !files.meta,
        };
        let starts_after_loss =
            |first: &Segment| first.start > self.local.start && !self.meta.covers(first.no);
        if never_synced && self.local.segments.first().is_some_and(starts_after_loss) {
            self.drop_segments_from(0, recovery)?;
        }
        if self.local.segments.is_empty() {
            let synced = recovery
                .checkpoint
                .filter(LogCheckpoint::has_durable_segment)
                .map_or(Offset::ZERO, |checkpoint| checkpoint.synced);
            if synced > self.local.start {
                recovery.report.missing = Some((self.local.start, synced));
            }
            let start = self.local.start.max(synced);
            self.local.start = start;
            let no = self.local.segments.next_no();
            self.local
                .add_segment(no, start, recovery.now_ms, &mut self.dirty)?;
            self.sync
                .start_at(SyncPoint::start_of(&self.local.segments[0]));
            self.dirty.mark_new_dir();
            return Ok(());
        }
        recovery.first_after_truncation = recovery
            .checkpoint
            .and_then(|checkpoint| truncation_since(&self.local, &checkpoint));
        if let Some(index) = recovery.first_after_truncation {
            if self.trim_truncated_tail(index) {
                recovery.clamp_checkpoint(self.local.segments[index].start);
            } else {
                recovery.first_after_truncation = None;
                self.drop_segments_from(index, recovery)?;
            }
        }
        let mut point = RecoveryPoint::find(&self.local, recovery);
        // Nothing was synced in this segment. It may follow a truncation that only an earlier run
        // knew about.
        let may_follow_truncation =
            recovery.first_after_truncation.is_none() && !point.durable && point.segment_index > 0;
        if may_follow_truncation && !self.trim_truncated_tail(point.segment_index) {
            self.drop_segments_from(point.segment_index, recovery)?;
            point = RecoveryPoint::find(&self.local, recovery);
        }
        let point = self.scan(point, recovery)?;
        self.sync.start_at(SyncPoint {
            segment: self.local.segments[point.segment_index].no,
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
        let synced_checkpoint = recovery
            .checkpoint
            .filter(LogCheckpoint::has_durable_segment);
        match synced_checkpoint {
            None => self.dirty.mark_new_dir(),
            Some(synced) if synced.segment < self.local.segments.active().no => {
                self.dirty.mark_dir()
            }
            Some(_) => {}
        }
        recovery.epochs_from = Some(point.offset);
        let end = self.end();
        let lost_up_to = synced_checkpoint
            .map(|checkpoint| checkpoint.synced)
            .filter(|synced| end < *synced && self.local.start < *synced);
        recovery.report.missing = lost_up_to.map(|synced| (end, synced));
        // An earlier process may have truncated this file. Its length is durable only after an
        // fsync; until then a power loss could restore truncated records after new ones.
        self.dirty.mark_truncated(self.local.segments.active().no);
        self.roll_after_recovery(lost_up_to, recovery)?;
        if self
            .removals
            .is_second_after_truncation(&self.local.segments)
        {
            self.sync.block_appends();
        }
        Ok(())
    }

    /// Removes truncated records that a crash left at the end of the segment before `index`. If
    /// corruption hides where they begin, they are kept: reads of that segment stop at the start
    /// offset of segment `index`.
    ///
    /// Returns false if segment `index` starts inside a batch. Then its predecessor was lost, neither
    /// segment was durable, and the caller undoes the truncation.
    fn trim_truncated_tail(&mut self, index: usize) -> bool {
        let truncated_to = self.local.segments[index].start;
        let Some(before) = index
            .checked_sub(1)
            .filter(|_| truncated_to > self.local.start)
        else {
            return true;
        };
        let segment = &self.local.segments[before];
        let (no, file_len) = (segment.no, segment.len);
        let Ok(BatchBoundary {
            position: len,
            offset: end,
        }) = self.local.content_end(segment)
        else {
            return true;
        };
        if end <= truncated_to && len < file_len {
            self.local.segments[before].len = len;
            self.removals.add_tail(no, len, Restorable::Records);
        }
        end <= truncated_to
    }

    /// Verifies every batch from `point` on, and ends the log before the first torn or corrupt one.
    /// Returns `point`, or a later point if the segments there had been deleted.
    fn scan(
        &mut self,
        mut point: RecoveryPoint,
        recovery: &mut Recovery,
    ) -> Result<RecoveryPoint, LogError> {
        let synced_checkpoint = recovery
            .checkpoint
            .filter(LogCheckpoint::has_durable_segment);
        let mut offset = point.offset;
        let mut index = point.segment_index;
        let mut active = ActiveState::empty(offset);
        active.max_timestamp = point.max_timestamp;
        active.first_timestamp = point.first_timestamp;
        let mut position = point.position;
        loop {
            let next_segment_start = self.local.segments.get(index + 1).map(|next| next.start);
            if !recovery.page_cache_trusted && (index > point.segment_index || !point.durable) {
                // The header may not be durable either.
                let file = self.local.segments[index].file()?;
                recovery.report.no_space |= !rewrite_header(&file)?;
            }
            let ValidPrefix {
                len: valid_len,
                end,
                corruption,
            } = recovery.scan_segment(
                &self.local.segments[index],
                position,
                offset,
                next_segment_start,
                &mut active,
            )?;
            let file_len = self.local.segments[index].len;
            let segment = &mut self.local.segments[index];
            offset = end;
            segment.len = valid_len;
            segment.end = end;
            let created_ms = segment.created_ms;
            let has_data = !segment.is_empty();
            segment.cache_mut().verified = VerifiedRanges::from(position);
            active.first_append_ms = has_data.then_some(created_ms.min(recovery.now_ms));
            active.stored_entry_due_at = valid_len;
            // An earlier recovery found synced records missing, and continued the log after the
            // gap.
            let starts_after_loss = |next: &Segment| {
                let synced = synced_checkpoint.filter(|checkpoint| checkpoint.segment < next.no);
                next.start > offset
                    && synced.is_some_and(|checkpoint| checkpoint.synced == next.start)
            };
            let is_contiguous = |next: &Segment| {
                next.broken.is_none() && (next.start == offset || starts_after_loss(next))
            };
            let continues = self
                .local
                .segments
                .get(index + 1)
                .is_some_and(is_contiguous);
            // A power loss may restore some files of deleted segments but not others.
            let is_deleted = |next: &Segment| next.start <= self.local.start;
            if !continues && self.local.segments.get(index + 1).is_some_and(is_deleted) {
                for old in self.local.segments.remove_range(..=index) {
                    self.discard_segment(&old);
                }
                point = RecoveryPoint::start_of(&self.local, 0);
                (index, position, offset) = (0, point.position, point.offset);
                active = ActiveState::empty(offset);
                continue;
            }
            if !continues {
                recovery.report.truncated_bytes += file_len - valid_len;
                if file_len > valid_len {
                    let path = self.local.segments[index].path();
                    recovery.report.truncated_at = corruption.map(|corrupt| (path, corrupt));
                }
                self.local.active = active;
                self.drop_segments_from(index + 1, recovery)?;
                return Ok(point);
            }
            if file_len > valid_len {
                let segment = &self.local.segments[index];
                let file = segment.file()?;
                let has_records = has_batch_at(&file, valid_len, file_len, self.local.dir.crc_seed);
                self.removals
                    .add_tail(segment.no, valid_len, Restorable::records_if(has_records));
            }
            self.local.segments[index].cache_mut().max_timestamp = Some(active.max_timestamp);
            offset = self.local.segments[index + 1].start;
            self.local.segments[index].end = offset;
            index += 1;
            position = FIRST_BATCH_AT;
            active = ActiveState::empty(offset);
        }
    }

    fn drop_segments_from(
        &mut self,
        index: usize,
        recovery: &mut Recovery,
    ) -> Result<(), LogError> {
        while self.local.segments.len() > index {
            let dropped = self
                .local
                .segments
                .pop()
                .expect("checked by the loop condition");
            if dropped.len > FIRST_BATCH_AT {
                recovery.report.truncated_segments += 1;
                recovery.report.truncated_bytes += dropped.len;
            }
            self.dirty.mark_dir();
            self.local.dir.remove(&dropped.path())?;
        }
        Ok(())
    }
}

/// Updates the state of the active segment with a scanned batch.
fn on_scanned(active: &mut ActiveState, head: &BatchHead, batch_at: u64) {
    if batch_at == FIRST_BATCH_AT {
        active.first_timestamp = head.facts.max_timestamp;
    }
    active.max_timestamp = active.max_timestamp.max(head.facts.max_timestamp);
    active.roll_checked = head.end_offset();
}
