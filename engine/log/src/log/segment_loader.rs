//! Opens the segment files of a log at startup, and selects the live ones. Kafka: `LogLoader`.

use highwater_record::{Corrupt, CorruptReason};
use highwater_runtime::{DiskError, DiskErrorKind, FileBackend};
use highwater_types::{Offset, Position, SegmentNo};

use super::dirty_files::DirtyFiles;
use super::pending_removals::{PendingRemovals, Restorable};
use crate::checkpoint::LogCheckpoint;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::local_log::LocalLog;
use crate::meta::PartitionMeta;
use crate::packed;
use crate::partition_dir::Files;
use crate::report::RecoveryReport;
use crate::scan::{BatchScanner, has_batch_at};
use crate::segment::{FIRST_BATCH_AT, Segment};

/// Fills a log's list of segments from its directory. It reads headers, and verifies no batch.
pub(super) struct SegmentLoader<'a> {
    pub(super) local: &'a mut LocalLog,
    pub(super) dirty: &'a mut DirtyFiles,
    /// Receives the files that later segments supersede.
    pub(super) removals: &'a mut PendingRemovals,
}

impl SegmentLoader<'_> {
    /// Opens every segment file and keeps the live segments, in order. After the recovery point, a
    /// file without a valid header was never synced and is removed. Before it, an invalid header is
    /// corruption: see `load_headerless_segment`.
    pub(super) fn load_segments(
        &mut self,
        files: &Files,
        checkpoint: Option<&LogCheckpoint>,
        meta: Option<&PartitionMeta>,
        report: &mut RecoveryReport,
    ) -> Result<(), LogError> {
        let newest = checkpoint.and_then(|checkpoint| checkpoint.epoch_newest);
        let epochs = meta.map(|meta| &meta.epochs);
        let epochs = epochs.filter(|epochs| epochs.newest() >= newest);
        for (no, len) in &files.segments {
            if self
                .local
                .segments
                .last()
                .is_some_and(|last| *no <= last.last_no)
            {
                // The cleaner merged this segment into the previous one: see `swap`.
                let path = self.local.dir.segment_path(*no);
                self.removals.add_file(path, Restorable::Nothing);
                self.dirty.mark_dir();
                continue;
            }
            let is_last = files.segments.last().is_some_and(|(last, _)| last == no);
            let synced = checkpoint.filter(|checkpoint| checkpoint.has_durable_segment());
            let synced = synced.map(|point| point.segment);
            let mut loaded =
                self.local
                    .dir
                    .load_segment(*no, *len, &self.local.config.packing.blocks);
            // A segment without a header starts where the previous one ends. The start of the first
            // segment comes from `partition.meta`.
            let has_start = !self.local.segments.is_empty() || !report.meta_rebuilt;
            if is_unreadable(&loaded) && Some(*no) < synced && has_start {
                // Retry, as the error may be transient. A permanently bad sector must not keep the
                // whole log offline, because other replicas may have the records.
                loaded = self
                    .local
                    .dir
                    .load_segment(*no, *len, &self.local.config.packing.blocks);
                if is_unreadable(&loaded) {
                    let (at, reason) = (Position(0), CorruptReason::Unreadable);
                    loaded = Ok(Err(Corrupt { at, reason }));
                }
            }
            let loaded = match loaded? {
                Ok(segment) => Some(segment),
                Err(corrupt) if Some(*no) <= synced => {
                    let segment = self.load_headerless_segment(*no, *len, corrupt, epochs)?;
                    let path = segment.path();
                    if segment.broken.is_none() {
                        report.corrupt_headers += 1;
                        Some(segment)
                    } else if Some(*no) < synced {
                        report.broken_segments.push(path);
                        Some(segment)
                    } else {
                        // The log continues in a new segment. Keep this file for inspection.
                        self.local
                            .dir
                            .disk
                            .rename(&path, &format!("{path}.damaged"))?;
                        self.dirty.mark_dir();
                        report.broken_segments.push(path);
                        report.truncated_segments += 1;
                        report.truncated_bytes += len;
                        continue;
                    }
                }
                // The process was killed between creating the file and writing its header. That is
                // no sign of a failing disk, so it is not reported.
                Err(_) if is_last && *len == 0 => {
                    self.remove_segment_file(*no)?;
                    continue;
                }
                Err(_) => None,
            };
            let segment = match loaded {
                Some(segment) => segment,
                None => {
                    report.truncated_segments += 1;
                    report.truncated_bytes += len;
                    self.remove_segment_file(*no)?;
                    continue;
                }
            };
            if segment.broken.is_none() && !self.may_replace(segment.start) {
                report.truncated_segments += 1;
                report.truncated_bytes += len;
                self.remove_segment_file(*no)?;
                continue;
            }
            // A segment with a higher number was written later and supersedes those that start at
            // or after its start offset. Their files are removed once it is durable.
            while self
                .local
                .segments
                .last()
                .is_some_and(|last| last.start >= segment.start)
                && segment.broken.is_none()
            {
                let old = self
                    .local
                    .segments
                    .pop()
                    .expect("checked by the loop condition");
                let file = old.file()?;
                let has_records =
                    has_batch_at(&file, FIRST_BATCH_AT, old.len, self.local.dir.crc_seed);
                self.removals
                    .add_file(old.path(), Restorable::records_if(has_records));
            }
            self.local.segments.push(segment);
        }
        // Segments below the log start are kept until `retain`, because they may be the only source
        // of some producers' state.
        self.local.segments.join();
        Ok(())
    }

    /// Whether a segment that starts at `start` may supersede the loaded segments that start there
    /// or later. It may not if `start` is inside a batch: then its predecessor was lost, or the log
    /// was being reset to `start`. Neither change was durable, and the old log is intact.
    fn may_replace(&mut self, start: Offset) -> bool {
        let before = self.local.segments.partition_point(|old| old.start < start);
        if before == self.local.segments.len() || before == 0 || start <= self.local.start {
            return true;
        }
        let segment = &self.local.segments[before - 1];
        let is_inside = match self.local.seek(segment, start) {
            Ok(found) => found.head.base_offset() < start,
            Err(_) => false,
        };
        // The search may have indexed truncated batches after the segment's end.
        let cache = self.local.segments[before - 1].cache_mut();
        (cache.index, cache.max_timestamp) = (None, None);
        !is_inside
    }

    /// Loads a synced segment whose header is unreadable. It starts where the previous segment's
    /// batches end. If its first batch has that offset, the segment is served, since each batch has
    /// its own checksums. Otherwise it is marked as broken: the file may begin with another
    /// segment's bytes.
    fn load_headerless_segment(
        &self,
        no: SegmentNo,
        len: u64,
        corrupt: Corrupt,
        epochs: Option<&LeaderEpochCache>,
    ) -> Result<Segment, LogError> {
        let file = match self
            .local
            .dir
            .open_segment_file(no, &self.local.config.packing.blocks)
        {
            Ok(file) => file,
            // The first sector is unreadable. The format is detected again after a repair.
            Err(_) => packed::SegmentFile::plain(
                self.local.dir.disk.open(&self.local.dir.segment_path(no))?,
            ),
        };
        let len = file.packed_len().map_or(len, |_| file.len());
        let first = BatchScanner::new(&file, FIRST_BATCH_AT, len, self.local.dir.crc_seed).next();
        let first = first.ok().flatten().map(|(_, head)| head.base_offset());
        // The first segment may start before the log start.
        let mut start = first.map_or(self.local.start, |first| first.min(self.local.start));
        if let Some(before) = self.local.segments.last() {
            let file = before.file()?;
            let mut scanner =
                BatchScanner::new(&file, FIRST_BATCH_AT, before.len, self.local.dir.crc_seed);
            start = before.start;
            while let Ok(Some((_, head))) = scanner.next() {
                // The file may still hold records that were truncated after an unclean election,
                // whose offsets a later leader reused.
                let known = epochs.and_then(|epochs| epochs.epoch_at(head.base_offset()));
                if known.is_some_and(|known| known != head.facts.leader_epoch) {
                    break;
                }
                start = head.end_offset();
            }
        }
        let mut segment = Segment::new(&self.local.dir, no, start, 0, len, file);
        if first == Some(start) {
            segment.end = Offset::MAX;
        } else {
            segment.broken = Some(corrupt);
        }
        Ok(segment)
    }

    fn remove_segment_file(&mut self, no: SegmentNo) -> Result<(), DiskError> {
        self.dirty.mark_dir();
        self.local.dir.remove(&self.local.dir.segment_path(no))
    }
}

/// Whether reading the segment header failed with a device error.
fn is_unreadable<T>(loaded: &Result<T, LogError>) -> bool {
    let kind = match loaded {
        Err(LogError::Disk(error)) => &error.kind,
        _ => return false,
    };
    matches!(kind, DiskErrorKind::Failed(_))
}
