//! Opening a log: lists its directory, selects the live segments and rebuilds the derived state.
//! Kafka: `LogLoader`.

use bytes::Bytes;
use highwater_record::{Corrupt, CorruptReason};
use highwater_runtime::{DirEntry, DiskError, DiskErrorKind, FileBackend, Kv, Runtime};
use highwater_types::{LeaderEpoch, Offset, Position, SegmentNo, TopicPartition};

use super::recover::Recovery;
use super::{Log, MetaFile, SyncPoint, snapshots};
use crate::checkpoint::LogCheckpoint;
use crate::config::OpenOptions;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::meta::{self, MetaRead, PartitionMeta};
use crate::report::RecoveryReport;
use crate::scan::{BatchScanner, ScanError, has_batch_at};
use crate::segment::{FIRST_BATCH_AT, Segment, parse_name, read_header};
use crate::verified::VerifiedRanges;
use crate::{SegmentFile, cleaner, packed};

/// The files in a partition directory, grouped by kind and sorted by number.
#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(crate) segments: Vec<(SegmentNo, u64)>,
    pub(crate) snapshots: Vec<Offset>,
    pub(crate) meta: bool,
    /// Temporary files of repairs, cleaning passes and packing that a crash interrupted.
    pub(crate) temporaries: Vec<String>,
}

impl Files {
    pub(crate) fn of(entries: &[DirEntry]) -> Self {
        let mut files = Self::default();
        for entry in entries {
            let name = entry.name.as_str();
            if let Some(no) = parse_name(name, ".msg") {
                files.segments.push((SegmentNo(no), entry.len));
            } else if let Some(offset) = parse_name(name, snapshots::SUFFIX) {
                files.snapshots.push(Offset(offset));
            } else if name == meta::FILE {
                files.meta = true;
            } else if [super::replace::SUFFIX, cleaner::SUFFIX, packed::SUFFIX]
                .iter()
                .any(|suffix| parse_name(name, suffix).is_some())
            {
                files.temporaries.push(name.to_owned());
            }
        }
        files.segments.sort_unstable();
        files.snapshots.sort_unstable();
        files
    }

    /// The number after that of the newest segment file.
    fn next_segment(&self) -> SegmentNo {
        SegmentNo(self.segments.last().map_or(0, |(no, _)| no.0 + 1))
    }
}

impl Log {
    /// Opens and recovers a log. Synced records are kept; unsynced batches are kept up to the first
    /// torn or corrupt one. Recovery's changes are not durable yet: run [`Log::begin_sync`] before
    /// acknowledging anything above [`Log::synced`].
    ///
    /// # Errors
    /// [`LogError::Disk`] with `NotFound` if the directory does not exist: create the log. After
    /// any other error the partition stays offline; see [`LogError`].
    pub fn open(
        rt: &Runtime,
        kv: Option<&Kv>,
        name: &TopicPartition,
        options: OpenOptions,
        now_ms: i64,
    ) -> Result<(Self, RecoveryReport), LogError> {
        let OpenOptions {
            topic_id,
            config,
            clean,
            checkpoint,
            page_cache_trusted,
        } = options;
        let mut log = Self::without_segments(rt, kv, name, topic_id, config);
        let mut report = RecoveryReport::default();
        let mut files = Files::of(&log.disk.list(&log.dir)?);
        for name in &files.temporaries {
            // A failed removal is harmless; the next startup retries.
            super::retain::try_remove(&log.disk, &format!("{}/{name}", log.dir));
        }
        let meta = log.read_meta(&files, &mut report)?;
        if files.meta {
            log.meta = MetaFile::found(meta.as_ref());
        }
        log.next_segment = files
            .next_segment()
            .max(meta.as_ref().map_or(SegmentNo(0), |meta| meta.next_segment))
            .max(checkpoint.map_or(SegmentNo(0), |checkpoint| checkpoint.next_segment));
        // After a reset to a lower offset, an older checkpoint's log start offset is too high.
        log.start = match (&meta, checkpoint) {
            (None, Some(checkpoint)) => checkpoint.log_start,
            _ => log.meta.durable_start(),
        };
        log.load_segments(&files, checkpoint.as_ref(), meta.as_ref(), &mut report)?;

        let mut recovery = Recovery::new(checkpoint, page_cache_trusted, now_ms, report);

        if log.is_clean(clean, checkpoint.as_ref()) {
            recovery.report.clean = true;
            recovery.snapshots_synced = Offset::MAX;
            let checkpoint = checkpoint.expect("a clean log has a checkpoint");
            log.restore_from_checkpoint(&checkpoint, now_ms);
        } else {
            if let Some(checkpoint) = checkpoint {
                log.sync.pin_checkpoint(checkpoint);
            }
            log.recover(&files, &mut recovery)?;
        }
        if log.end() < log.start {
            // The log ends before its start offset: reset it to an empty log there.
            log.reset_segments(log.next_segment, log.start, now_ms)?;
        }
        log.load_epochs(meta.as_ref(), &mut recovery);
        log.load_compaction(meta.as_ref(), &mut files, recovery.report.clean);
        log.load_producers(&files, &mut recovery)?;
        log.replay(&mut recovery)?;
        if meta.is_none() && log.compaction.state.basis.is_some() {
            // The epochs were unknown until the replay.
            log.compaction.state.basis = Some(log.epoch_end_at(log.compaction.state.end()));
        }
        log.reconcile_start(&mut recovery);
        log.probe_active_segment();
        for segment in log
            .segments
            .split_last_mut()
            .map_or(&mut [][..], |(_, sealed)| sealed)
        {
            segment.cache_mut().file = None;
        }
        if recovery.report.no_space {
            log.sync.mark_tail_unverified();
        }
        log.check();
        let report = recovery.report;
        let marks = [
            ("log.tail-truncated", report.truncated_bytes > 0),
            ("log.tail-rewritten", report.rewritten_bytes > 0),
            ("log.awaits-space", report.no_space),
        ];
        for (event, _) in marks.iter().filter(|(_, happened)| *happened) {
            rt.mark(event);
        }
        Ok((log, report))
    }

    /// Accepts the loss of the head of the log, because this replica is now the leader or the
    /// leader's log starts no earlier. `partition.meta` then gets the current log start offset.
    pub fn accept_head_loss(&mut self) {
        self.meta.accept_head_loss();
    }

    /// Carries over in-memory state from `failed`, the instance of this log before it was reopened.
    /// Truncated records can still reappear until a sync job succeeds, and producers' in-flight
    /// batches can still arrive.
    pub fn inherit_from(&mut self, failed: &Self) {
        if failed.sync.blocks_appends() {
            self.sync.block_appends();
        }
        self.producers.inherit_from(&failed.producers);
    }

    /// Reads `partition.meta`. A corrupt or unreadable file is treated as missing and rebuilt, so
    /// that it cannot keep the partition offline permanently.
    fn read_meta(
        &self,
        files: &Files,
        report: &mut RecoveryReport,
    ) -> Result<Option<PartitionMeta>, LogError> {
        if !files.meta {
            return Ok(None);
        }
        let path = format!("{}/{}", self.dir, meta::FILE);
        let mut read = self.disk.read(&path);
        if read.is_err() {
            // The device may fail all reads temporarily, and this file may hold the only copy of
            // the log start offset. Treat it as lost only if it fails again after another file was
            // read.
            if let Some((no, len)) = files.segments.first() {
                drop(self.load_segment(*no, *len)?);
            }
            read = self.disk.read(&path);
        }
        let content = match read {
            Err(DiskError {
                kind: DiskErrorKind::Failed(_),
                ..
            }) => Bytes::new(),
            read => read?,
        };
        match PartitionMeta::decode(&content) {
            MetaRead::Good(meta) if meta.topic_id != self.topic_id => {
                Err(self.other_topic(meta.topic_id))
            }
            MetaRead::Good(meta) if meta.partition != self.name.partition => {
                let (file, found) = (path, meta.partition);
                Err(LogError::OtherPartition { file, found })
            }
            MetaRead::Good(meta) => Ok(Some(meta)),
            MetaRead::OtherVersion(_) => Err(DiskError::unknown_format(&path).into()),
            MetaRead::Corrupt => {
                report.meta_rebuilt = true;
                Ok(None)
            }
        }
    }

    fn other_topic(&self, found: highwater_types::TopicId) -> LogError {
        LogError::OtherTopic {
            dir: self.dir.clone(),
            found,
            expected: self.topic_id,
        }
    }

    /// Opens every segment file and keeps the live segments, in order. After the recovery point, a
    /// file without a valid header was never synced and is removed. Before it, an invalid header is
    /// corruption: see `load_headerless_segment`.
    fn load_segments(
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
            if self.segments.last().is_some_and(|last| *no <= last.last_no) {
                // The cleaner merged this segment into the previous one: see `swap`.
                let path = crate::segment::path(&self.dir, *no);
                self.removals.add_file(path, false);
                self.dirty.mark_dir();
                continue;
            }
            let is_last = files.segments.last().is_some_and(|(last, _)| last == no);
            let synced = checkpoint.filter(|point| point.position > 0);
            let synced = synced.map(|point| point.segment);
            let mut loaded = self.load_segment(*no, *len);
            // A segment without a header starts where the previous one ends. The start of the first
            // segment comes from `partition.meta`.
            let has_start = !self.segments.is_empty() || !report.meta_rebuilt;
            if is_unreadable(&loaded) && Some(*no) < synced && has_start {
                // Retry, as the error may be transient. A permanently bad sector must not keep the
                // whole log offline, because other replicas may have the records.
                loaded = self.load_segment(*no, *len);
                if is_unreadable(&loaded) {
                    let (at, reason) = (Position(0), CorruptReason::Unreadable);
                    loaded = Ok(Err(Corrupt { at, reason }));
                }
            }
            let loaded = match loaded? {
                Ok(segment) => Some(segment),
                Err(corrupt) if Some(*no) <= synced => {
                    let segment = self.load_headerless_segment(*no, *len, corrupt, epochs)?;
                    let path = segment.path(&self.dir);
                    if segment.broken.is_none() {
                        report.corrupt_headers += 1;
                        Some(segment)
                    } else if Some(*no) < synced {
                        report.broken_segments.push(path);
                        Some(segment)
                    } else {
                        // The log continues in a new segment. Keep this file for inspection.
                        self.disk.rename(&path, &format!("{path}.damaged"))?;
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
                .segments
                .last()
                .is_some_and(|last| last.start >= segment.start)
                && segment.broken.is_none()
            {
                let old = self.segments.pop().expect("checked by the loop condition");
                let file = old.file(&self.disk, &self.dir)?;
                let has_records = has_batch_at(&file, FIRST_BATCH_AT, old.len, self.crc_seed);
                self.removals.add_file(old.path(&self.dir), has_records);
            }
            self.segments.push(segment);
        }
        // Segments below the log start are kept until `retain`, because they may be the only source
        // of some producers' state.
        self.join_segments();
        Ok(())
    }

    /// Whether a segment that starts at `start` may supersede the loaded segments that start there
    /// or later. It may not if `start` is inside a batch: then its predecessor was lost, or the log
    /// was being reset to `start`. Neither change was durable, and the old log is intact.
    fn may_replace(&mut self, start: Offset) -> bool {
        let before = self.segments.partition_point(|old| old.start < start);
        if before == self.segments.len() || before == 0 || start <= self.start {
            return true;
        }
        let segment = &self.segments[before - 1];
        let is_inside = match self.seek(segment, start) {
            Ok(found) => found.head.base_offset() < start,
            Err(_) => false,
        };
        // The search may have indexed truncated batches after the segment's end.
        let cache = self.segments[before - 1].cache_mut();
        (cache.index, cache.max_timestamp) = (None, None);
        !is_inside
    }

    /// Opens one segment file. The inner `Err` means that it has no valid header for this segment.
    pub(super) fn load_segment(
        &self,
        no: SegmentNo,
        len: u64,
    ) -> Result<Result<Segment, Corrupt>, LogError> {
        let path = crate::segment::path(&self.dir, no);
        let file = self.open_segment_file(no)?;
        let len = file.packed_len().map_or(len, |_| file.len());
        let corrupt = |reason| {
            Ok(Err(Corrupt {
                at: Position(0),
                reason,
            }))
        };
        let header = match read_header(&file, len).map_err(|it| it.in_file(&path)) {
            Ok(Some(header)) => header,
            Ok(None) => return corrupt(CorruptReason::Lengths),
            Err(ScanError::Disk(error)) => return Err(error.into()),
            Err(ScanError::Corrupt(corrupt)) => return Ok(Err(corrupt)),
        };
        if header.topic_id != self.topic_id {
            return Err(self.other_topic(header.topic_id));
        }
        // Do not treat this as header corruption: recovery would truncate another partition's log.
        if header.partition != self.name.partition {
            let (file, found) = (path, header.partition);
            return Err(LogError::OtherPartition { file, found });
        }
        if header.segment_no != no {
            return corrupt(CorruptReason::Facts);
        }
        let (start, created_ms) = (header.start_offset, header.created_ms);
        let mut segment = Segment::new(no, start, created_ms, len, file);
        (segment.generation, segment.last_no) = (header.generation, header.last_no);
        // Set later to the start of the next segment, or to the log end.
        segment.end = Offset::MAX;
        Ok(Ok(segment))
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
        let file = match self.open_segment_file(no) {
            Ok(file) => file,
            // The first sector is unreadable. The format is detected again after a repair.
            Err(_) => {
                packed::SegmentFile::plain(self.disk.open(&crate::segment::path(&self.dir, no))?)
            }
        };
        let len = file.packed_len().map_or(len, |_| file.len());
        let first = BatchScanner::new(&file, FIRST_BATCH_AT, len, self.crc_seed).next();
        let first = first.ok().flatten().map(|(_, head)| head.base_offset());
        // The first segment may start before the log start.
        let mut start = first.map_or(self.start, |first| first.min(self.start));
        if let Some(before) = self.segments.last() {
            let file = before.file(&self.disk, &self.dir)?;
            let mut hops = BatchScanner::new(&file, FIRST_BATCH_AT, before.len, self.crc_seed);
            start = before.start;
            while let Ok(Some((_, head))) = hops.next() {
                // The file may still hold records that were truncated after an unclean election,
                // whose offsets a later leader reused.
                let known = epochs.and_then(|epochs| epochs.epoch_at(head.base_offset()));
                if known.is_some_and(|known| known != head.facts.leader_epoch) {
                    break;
                }
                start = head.end_offset();
            }
        }
        let mut segment = Segment::new(no, start, 0, len, file);
        if first == Some(start) {
            segment.end = Offset::MAX;
        } else {
            segment.broken = Some(corrupt);
        }
        Ok(segment)
    }

    /// Sets every sealed segment's end to its successor's start.
    pub(super) fn join_segments(&mut self) {
        for at in 1..self.segments.len() {
            self.segments[at - 1].end = self.segments[at].start;
        }
    }

    pub(super) fn remove_segment_file(&mut self, no: SegmentNo) -> Result<(), LogError> {
        self.dirty.mark_dir();
        match self.disk.remove(&crate::segment::path(&self.dir, no)) {
            Err(error) if error.kind != DiskErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Whether the directory matches the checkpoint of a clean shutdown.
    fn is_clean(&self, marker: bool, checkpoint: Option<&LogCheckpoint>) -> bool {
        let (Some(last), Some(point)) = (self.segments.last(), checkpoint) else {
            return false;
        };
        let is_whole = last.no == point.segment && last.len == point.position;
        marker && point.clean && is_whole && last.broken.is_none() && last.packed.is_none()
    }

    /// Restores the log's state from the checkpoint of a clean shutdown.
    fn restore_from_checkpoint(&mut self, checkpoint: &LogCheckpoint, now_ms: i64) {
        self.last_mut().end = checkpoint.synced;
        self.sync.start_at(SyncPoint {
            segment: checkpoint.segment,
            position: checkpoint.position,
            offset: checkpoint.synced,
            max_timestamp: checkpoint.max_timestamp,
            first_timestamp: checkpoint.first_timestamp,
            producers_empty: checkpoint.producers_empty,
            epoch_newest: checkpoint.epoch_newest,
        });
        self.active = super::Active::empty(checkpoint.synced);
        self.active.max_timestamp = checkpoint.max_timestamp;
        self.active.first_timestamp = checkpoint.first_timestamp;
        let (is_empty, len, created_ms) = (
            self.last().is_empty(),
            self.last().len,
            self.last().created_ms,
        );
        self.active.first_append_ms = (!is_empty).then_some(created_ms.min(now_ms));
        self.active.kv_due = len;
        self.last_mut().cache_mut().verified = VerifiedRanges::from(len);
    }

    /// Loads the epoch cache from `partition.meta`; the replay adds the batches that recovery
    /// scanned. If the cache is missing or older than the checkpoint, the replay rebuilds it from
    /// the whole log, unless the checkpoint shows that 0 was the only epoch.
    fn load_epochs(&mut self, meta: Option<&PartitionMeta>, recovery: &mut Recovery) {
        let newest = recovery
            .checkpoint
            .and_then(|checkpoint| checkpoint.epoch_newest);
        let first = self.segments[0].start;
        // On a full disk, writing `partition.meta` may fail while appends still succeed. The
        // checkpoint then has a newer epoch.
        let is_stale = |meta: &PartitionMeta| {
            let known = meta.epochs.newest();
            known < newest || (recovery.report.clean && known != newest)
        };
        let is_there = meta.is_some();
        self.epochs = match meta.filter(|meta| !is_stale(meta)) {
            Some(meta) => meta.epochs.clone(),
            None if is_there
                || recovery.checkpoint.is_none()
                || newest.is_some_and(|newest| newest.0 > 0)
                || recovery.report.meta_rebuilt =>
            {
                recovery.epochs_from = Some(first);
                recovery.report.epochs_rebuilt = recovery.checkpoint.is_some();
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
        self.epochs.clamp_end(self.end());
    }

    /// Advances the log start offset to the start of the first segment if earlier records were
    /// lost.
    fn reconcile_start(&mut self, recovery: &mut Recovery) {
        let first = self.segments[0].start;
        if self.start < first {
            recovery.report.missing_end = recovery.report.missing.replace((self.start, first));
            self.meta.on_head_loss(self.start, first);
            self.start = first;
        }
        self.epochs.truncate_start(self.start);
        if !recovery.report.clean {
            // The previous run may have ended before the rename of `partition.meta` was durable.
            // Only the checkpoint's log start offset is known to be durable.
            let proven = recovery
                .checkpoint
                .map_or(Offset::ZERO, |point| point.log_start);
            self.meta.limit_durable_start(proven);
        }
        self.meta
            .mark_dirty_if(self.start != self.meta.durable_start());
    }

    /// The length of segment `at`'s file, including leftover bytes; 0 if the file is not open.
    pub(super) fn file_len(&mut self, at: usize) -> u64 {
        let cache = self.segments[at].cache_mut();
        cache.file.as_ref().map_or(0, SegmentFile::len)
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
