//! Sync jobs, which make appended data durable. A job is created under the log's lock and awaited
//! outside it.
//!
//! A job covers everything written before its creation: segment files in order, the directory
//! entries of new files and of the partition directory, producer snapshots and `partition.meta`.
//! `synced` advances only when all of these are durable, so it never includes data that a power
//! loss could drop.
//!
//! If only a few appended bytes or a new log start offset are unsynced, a commit of the journal takes the place of the job. A
//! later job, or a background fsync that runs beside further journal commits, then fsyncs the segment:
//! see `journaled`.

use bytes::Bytes;
use highwater_journal::{Commit, Journal};
use highwater_runtime::{Disk, DiskError, DiskErrorKind, FileBackend, Kv, KvOp};
use highwater_types::{Offset, SegmentNo, plant};

use super::Log;
use super::dirty_files::DirtyFiles;
use super::flush::Entries;
use super::journaled::Reclaim;
use super::meta_file::MetaWrite;
use super::snapshots::PendingSnapshot;
use super::sync_progress::SyncPoint;
use crate::checkpoint::LogCheckpoint;
use crate::meta::PartitionMeta;
use crate::packed::SegmentFile;

/// The I/O that must finish before `synced` may advance. A log has at most one job in progress.
#[must_use = "appended records are durable only after the job has run"]
pub struct SyncJob {
    disk: Disk,
    dir: String,
    dirty: DirtyFiles,
    files: Vec<SegmentFile>,
    snapshots: Vec<PendingSnapshot>,
    meta: Option<EncodedMeta>,
    /// The log was reset, so nothing is durable without `partition.meta`. A full disk is then an
    /// error.
    needs_meta: bool,
    index_writes: Option<(Kv, Vec<KvOp>)>,
    reclaim: Option<Reclaim>,
    point: SyncPoint,
    /// The checkpoint after a background fsync.
    checkpoint: Option<LogCheckpoint>,
}

/// The content of `partition.meta`, and what holds once it is durable.
struct EncodedMeta {
    content: Bytes,
    start: Offset,
    next_segment: SegmentNo,
    /// The journal, if it holds an earlier content.
    journal: Option<Journal>,
}

/// The proof that a [`SyncJob`] succeeded, for [`Log::finish_sync`].
#[derive(Debug)]
pub struct SyncDone {
    point: SyncPoint,
    snapshots: Vec<Offset>,
    meta: MetaWrite,
    checkpoint: Option<LogCheckpoint>,
}

/// What a log has added to a commit of the journal.
#[derive(Clone, Copy, Debug)]
pub struct JournalCommit {
    point: SyncPoint,
    /// The log start offset, if the commit has `partition.meta`.
    start: Option<Offset>,
}

impl SyncDone {
    /// The offset up to which the log is durable.
    #[must_use]
    pub fn synced(&self) -> Offset {
        self.point.offset
    }
}

impl SyncJob {
    /// The log end offset when the job was created, which becomes the new `synced`.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.point.offset
    }

    /// Takes the sealed segments out of a job that follows a roll. The log then counts them as durable:
    /// the caller fsyncs or replaces each before anything relies on that.
    pub fn take_sealed_files(&mut self) -> Vec<SegmentFile> {
        let sealed_count = self.files.len().saturating_sub(1);
        self.files.drain(..sealed_count).collect()
    }

    /// Runs the job. The future must run to completion: do not cancel it or wrap it in a timeout.
    ///
    /// # Errors
    /// An I/O error, after which it is unknown what is durable. The caller passes the error to
    /// [`Log::fail`] and later reopens the log.
    pub async fn run(self) -> Result<SyncDone, DiskError> {
        // Sync the directory first: a snapshot's removal must be durable before new records at its
        // offsets are.
        if self.dirty.has_dir() {
            self.disk.sync_dir(&self.dir).await?;
        }
        for file in &self.files {
            file.sync().await?;
        }
        if let Some(reclaim) = self.reclaim {
            reclaim.finish(&self.dir).await?;
        }
        for PendingSnapshot { file, .. } in &self.snapshots {
            file.sync().await?;
        }
        if self.dirty.has_root() {
            self.disk.sync_dir("").await?;
        }
        let mut meta = MetaWrite::Skipped;
        if let Some(EncodedMeta {
            content,
            start,
            next_segment,
            journal,
        }) = self.meta
        {
            let path = format!("{}/{}", self.dir, crate::meta::FILE);
            match self.disk.publish(&path, content).await {
                Ok(()) => {
                    if let Some(journal) = journal {
                        journal.release_replacement(&self.dir).await?;
                    }
                    meta = MetaWrite::Published {
                        start,
                        next_segment,
                    }
                }
                Err(error) if error.kind == DiskErrorKind::Full && !self.needs_meta => {
                    meta = MetaWrite::NoSpace;
                }
                Err(error) => return Err(error),
            }
        }
        if let Some((kv, ops)) = &self.index_writes {
            // Ignore errors: without these index entries, a later lookup only has to scan the
            // segment.
            let _ = kv.write(ops);
        }
        Ok(SyncDone {
            point: self.point,
            snapshots: self
                .snapshots
                .into_iter()
                .map(|snapshot| snapshot.offset)
                .collect(),
            meta,
            checkpoint: self.checkpoint,
        })
    }
}

/// Fsync and the journal.
impl Log {
    /// Whether the log has changes that a sync job would make durable.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        let (last, synced) = (self.local.segments.active(), self.sync.point());
        last.no > synced.segment || last.len > synced.position || self.has_unsynced_structure()
    }

    /// Whether a sync job would make more durable than appended records: a truncation, directory
    /// entries, a snapshot, `partition.meta`, or a segment whose journal entries must end.
    /// [`Log::finish_sync`] may cause such changes.
    #[must_use]
    pub fn has_unsynced_structure(&self) -> bool {
        self.meta.needs_sync() || self.has_unsynced_files()
    }

    /// Like [`Log::has_unsynced_structure`], without `partition.meta`.
    fn has_unsynced_files(&self) -> bool {
        !self.dirty.is_empty()
            || self.removals.has_leftovers()
            || self.snapshots.needs_sync()
            || self.journaled.needs_fsync()
    }

    /// Returns a job that makes everything appended so far durable. Returns `None` if there is
    /// nothing to sync, the log is offline, or another job is in progress; in the last case call it
    /// again after [`Log::finish_sync`]. No background fsync may be in progress.
    pub fn begin_sync(&mut self) -> Option<SyncJob> {
        if self.local.failed.is_some() || !self.sync.may_begin_job() || !self.needs_sync() {
            return None;
        }
        let entries = self.flush_for_sync()?;
        if !self.needs_sync() {
            return None;
        }
        let ends_entries = entries == Entries::End;
        if ends_entries && self.snapshots.is_due(&self.producers) {
            self.take_snapshot();
        }
        let dirty = ends_entries.then(|| self.journaled.take_dirty());
        let (journaled, file) = dirty.flatten().unzip();
        let mut files = Vec::from_iter(file);
        for segment in self.local.segments.iter() {
            let is_dirty = self.sync.is_behind(segment) || self.dirty.has_truncated(segment.no);
            if !is_dirty || journaled == Some(segment.no) {
                continue;
            }
            match segment.file() {
                Ok(file) => files.push(file),
                Err(error) => {
                    self.local.failed = Some(error);
                    return None;
                }
            }
        }
        let meta = self.meta.begin_write(self.local.start).map(|start| {
            self.compaction.in_flight = Some(self.compaction.state);
            EncodedMeta {
                content: self.encode_meta(start),
                start,
                next_segment: self.local.segments.next_no(),
                journal: (self.journaled.journal())
                    .filter(|_| self.meta.is_in_journal())
                    .cloned(),
            }
        });
        self.sync.begin_job();
        if !ends_entries {
            // The checkpoint must not advance.
            self.sync.invalidate_job();
        }
        self.unsynced_acks.on_sync_begin();
        Some(SyncJob {
            meta,
            needs_meta: self.sync.has_pending_reset()
                || (self.sync.blocks_appends() && self.compaction.is_overstated()),
            ..self.job_for(files, entries)
        })
    }

    fn encode_meta(&self, log_start: Offset) -> Bytes {
        let meta = PartitionMeta {
            topic_id: self.local.dir.topic_id,
            partition: self.local.dir.name.partition,
            log_start,
            next_segment: self.local.segments.next_no(),
            epochs: self.epochs.clone(),
            compaction: self.compaction.state,
            first_tombstone: self.compaction.first_tombstone,
        };
        meta.encode()
    }

    fn job_for(&mut self, files: Vec<SegmentFile>, entries: Entries) -> SyncJob {
        let (dir, active) = (&self.local.dir.path, self.local.segments.active().no);
        let reclaim = (entries == Entries::End).then(|| self.journaled.begin_fsync(dir, active));
        SyncJob {
            disk: self.local.dir.disk.clone(),
            dir: self.local.dir.path.clone(),
            dirty: self.dirty.take(),
            files,
            snapshots: self.snapshots.pending.clone(),
            meta: None,
            needs_meta: false,
            index_writes: self.local.index_store.take_pending(),
            reclaim: reclaim.flatten(),
            point: self.point_at_end(),
            checkpoint: None,
        }
    }

    /// Completes a sync job, and advances `synced` to the log end at the job's creation.
    pub fn finish_sync(&mut self, done: SyncDone) {
        let has_advanced = self.sync.finish_job(done.point);
        self.meta.finish_write(done.meta);
        self.unsynced_acks.on_sync_finish();
        let compaction = self.compaction.in_flight.take();
        match done.meta {
            MetaWrite::Skipped => {}
            MetaWrite::Published { .. } => self.compaction.published = compaction,
            MetaWrite::NoSpace => self.free_space_for_meta(),
        }
        if has_advanced {
            self.journaled.finish_fsync(None);
            self.remove_leftovers();
            self.snapshots.mark_synced(&done.snapshots, self.end());
            self.snapshots
                .remove_old(&self.local, &self.meta, &self.removals);
        }
        self.check_structure();
    }

    /// Lets commits of `journal` replace sync jobs. With `None`, the next sync job fsyncs what the
    /// journal holds.
    pub fn set_journal(&mut self, journal: Option<&Journal>) {
        self.journaled.set_journal(journal);
        if journal.is_none() {
            self.meta.leave_journal();
        }
    }

    /// Whether a commit of the journal would make all changes durable.
    #[must_use]
    pub fn can_sync_via_journal(&self) -> bool {
        let (last, synced) = (self.local.segments.active(), self.sync.point());
        let takes_meta = self.meta.has_only_new_start() && self.journaled.takes_meta();
        let takes_records = if last.len == synced.position {
            takes_meta
        } else {
            self.journaled.has_buffered(last, synced.position) && !self.meta.blocks_commits()
        };
        last.no == synced.segment
            && takes_records
            && (takes_meta || !self.meta.needs_sync())
            && self.local.failed.is_none()
            && self.sync.is_settled()
            && !self.has_unsynced_files()
    }

    /// Like [`Log::begin_sync`], but adds the unsynced records and a new log start offset to `commit`.
    /// Returns the argument for [`Log::finish_journal_commit`], or `None` if they need a sync job.
    pub fn begin_journal_commit(&mut self, commit: &mut Commit) -> Option<JournalCommit> {
        if !self.can_sync_via_journal() {
            return None;
        }
        let mut point = *self.sync.point();
        if self.sync.is_behind(self.local.segments.active()) {
            let checkpoint = self.checkpoint();
            let file = self.local.segments.active_mut().active_file();
            if !(self.journaled).add_to(commit, &self.local.dir.path, file, &point, checkpoint) {
                return None;
            }
            point = self.point_at_end();
        }
        let mut start = None;
        if self.meta.has_only_new_start() {
            let content = self.encode_meta(self.local.start);
            let is_added = commit.replace(&self.local.dir.meta_path(), &content);
            self.meta.begin_commit(is_added);
            start = is_added.then_some(self.local.start);
        }
        self.sync.begin_job();
        Some(JournalCommit { point, start })
    }

    /// Advances `synced` if the commit `is_durable`. Otherwise its changes need a sync job.
    pub fn finish_journal_commit(&mut self, done: JournalCommit, is_durable: bool) {
        if !is_durable {
            self.sync.invalidate_job();
        }
        if let Some(start) = done.start {
            self.meta.finish_commit(start, is_durable);
        }
        self.sync.finish_job(done.point);
        self.check();
    }

    /// Returns a job that fsyncs the records in the journal, and writes a producer snapshot if one
    /// is due. Journal commits may continue until [`Log::finish_background_fsync`], but no sync job
    /// may begin.
    ///
    /// Returns `None` if the next sync job does this instead, as when another background fsync
    /// `is_running`.
    pub fn begin_background_fsync(&mut self, is_running: bool) -> Option<SyncJob> {
        self.meta.leave_journal();
        let flushes = true;
        plant!("journal-reclaims-unwritten" => let flushes = self.failure().is_some());
        if is_running || (flushes && self.flush().is_err()) || self.has_unsynced_structure() {
            self.journaled.request_fsync();
            return None;
        }
        let (_, file) = self.journaled.take_dirty()?;
        if self.snapshots.is_due(&self.producers) {
            self.take_snapshot();
            self.snapshots.in_background_fsync = self
                .snapshots
                .pending
                .last()
                .map(|snapshot| snapshot.offset);
        }
        Some(SyncJob {
            checkpoint: Some(self.checkpoint_at_sync_point()),
            ..self.job_for(vec![file], Entries::End)
        })
    }

    /// Completes a background fsync, and advances the checkpoint.
    pub fn finish_background_fsync(&mut self, done: SyncDone) {
        self.journaled.finish_fsync(done.checkpoint);
        if let Some(offset) = self.snapshots.in_background_fsync.take() {
            self.snapshots.mark_synced(&[offset], self.end());
            self.snapshots
                .remove_old(&self.local, &self.meta, &self.removals);
        }
        self.check_structure();
    }

    /// Whether the log failed while it had records in the journal. The page cache may have lost
    /// them, so they must not be read until [`Journal::restore`] has run and the log is reopened.
    #[must_use]
    pub fn awaits_replay(&self) -> bool {
        self.local.failed.is_some() && self.journaled.checkpoint().is_some()
    }

    /// The sync point at the current log end.
    pub(super) fn point_at_end(&self) -> SyncPoint {
        let last = self.local.segments.active();
        SyncPoint {
            segment: last.no,
            position: last.len,
            offset: last.end,
            max_timestamp: self.local.active.max_timestamp,
            first_timestamp: self.local.active.first_timestamp,
            producers_empty: self.producers.never_wrote(),
            epoch_newest: self.epochs.newest(),
        }
    }

    /// Whether the log needs no `partition.meta`: none exists yet, the log starts at offset 0, and
    /// 0 is its only epoch.
    pub(super) fn meta_is_default(&self) -> bool {
        let first = self.local.segments[0].start;
        let entries = self.epochs.entries();
        !self.meta.exists()
            && self.local.start == first
            && first == Offset::ZERO
            && entries
                .iter()
                .all(|entry| entry.epoch.0 == 0 && entry.start == Offset::ZERO)
    }
}
