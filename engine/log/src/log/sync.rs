//! Sync jobs, which make appended data durable. A job is created under the log's lock and awaited
//! outside it.
//!
//! A job covers everything written before its creation: segment files in order, the directory
//! entries of new files and of the partition directory, producer snapshots and `partition.meta`.
//! `synced` advances only when all of these are durable, so it never includes data that a power
//! loss could drop.

use bytes::Bytes;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, File, FileBackend, Kv, KvOp};
use highwater_types::{Offset, SegmentNo};

use super::{Log, SyncPoint};
use crate::SegmentFile;
use crate::meta::PartitionMeta;

/// The I/O that must finish before `synced` may advance. A log has at most one job in progress.
#[must_use = "appended records are durable only after the job has run"]
pub struct SyncJob {
    disk: Disk,
    kv: Option<Kv>,
    dir: String,
    sync_dir: bool,
    sync_root: bool,
    files: Vec<SegmentFile>,
    snapshots: Vec<(Offset, File)>,
    meta: Option<(Bytes, Offset, SegmentNo)>,
    /// The log was reset, so nothing is durable without `partition.meta`. A full disk is then an
    /// error.
    needs_meta: bool,
    kv_ops: Vec<KvOp>,
    point: SyncPoint,
    truncations: u64,
}

/// The proof that a [`SyncJob`] succeeded, for [`Log::finish_sync`].
#[derive(Debug)]
pub struct SyncDone {
    point: SyncPoint,
    truncations: u64,
    snapshots: Vec<Offset>,
    /// The log start offset and next segment number in the `partition.meta` that was written.
    meta: Option<(Offset, SegmentNo)>,
    /// There was no space for `partition.meta`.
    meta_full: bool,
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

    /// Runs the job. The future must run to completion: do not cancel it or wrap it in a timeout.
    ///
    /// # Errors
    /// An I/O error, after which it is unknown what is durable. The caller passes the error to
    /// [`Log::fail`] and later reopens the log.
    pub async fn run(self) -> Result<SyncDone, DiskError> {
        // Sync the directory first: a snapshot's removal must be durable before new records at its
        // offsets are.
        if self.sync_dir {
            self.disk.sync_dir(&self.dir).await?;
        }
        for file in &self.files {
            file.sync().await?;
        }
        for (_, file) in &self.snapshots {
            file.sync().await?;
        }
        if self.sync_root {
            self.disk.sync_dir("").await?;
        }
        let (mut meta, mut meta_full) = (None, false);
        if let Some((content, start, next_segment)) = self.meta {
            let path = format!("{}/{}", self.dir, crate::meta::FILE);
            match self.disk.publish(&path, content).await {
                Ok(()) => meta = Some((start, next_segment)),
                Err(error) if error.kind == DiskErrorKind::Full && !self.needs_meta => {
                    meta_full = true;
                }
                Err(error) => return Err(error),
            }
        }
        if let Some(kv) = &self.kv
            && !self.kv_ops.is_empty()
        {
            // Ignore errors: without these index entries, a later lookup only has to scan the
            // segment.
            let _ = kv.write(&self.kv_ops);
        }
        Ok(SyncDone {
            point: self.point,
            truncations: self.truncations,
            snapshots: self
                .snapshots
                .into_iter()
                .map(|(offset, _)| offset)
                .collect(),
            meta,
            meta_full,
        })
    }
}

impl Log {
    /// Whether the log has changes that a sync job would make durable.
    #[must_use]
    pub fn needs_sync(&self) -> bool {
        self.has_unsynced_bytes() || self.has_unsynced_structure()
    }

    /// Whether a sync job would make more durable than appended records: a truncation, directory
    /// entries, a snapshot or `partition.meta`. [`Log::finish_sync`] may cause such changes.
    #[must_use]
    pub fn has_unsynced_structure(&self) -> bool {
        !self.truncated_files.is_empty()
            || !self.leftovers.is_empty()
            || self.dir_dirty
            || self.root_dirty
            || (self.meta_dirty && !self.meta_stalled)
            || !self.snapshots.pending.is_empty()
    }

    fn has_unsynced_bytes(&self) -> bool {
        let (last, synced) = (self.last(), &self.synced);
        last.no > synced.segment || last.len > synced.position
    }

    /// Returns a job that makes everything appended so far durable. Returns `None` if there is
    /// nothing to sync, the log is offline, or another job is in progress; in the last case call it
    /// again after [`Log::finish_sync`].
    pub fn begin_sync(&mut self) -> Option<SyncJob> {
        let is_blocked = self.failed.is_some() || self.tail_unverified;
        if self.sync_in_flight || is_blocked || !self.needs_sync() {
            return None;
        }
        if self.snapshot_is_due() {
            self.take_snapshot();
        }
        let mut files = Vec::new();
        for segment in &self.segments {
            let is_dirty = segment.no > self.synced.segment
                || self.truncated_files.contains(&segment.no)
                || (segment.no == self.synced.segment && segment.len > self.synced.position);
            if !is_dirty {
                continue;
            }
            match segment.file(&self.disk, &self.dir) {
                Ok(file) => files.push(file),
                Err(error) => {
                    self.failed = Some(error);
                    return None;
                }
            }
        }
        self.meta_dirty |= std::mem::take(&mut self.epoch_deferred);
        let meta = self.meta_dirty.then(|| {
            let log_start = self.start_before_loss.unwrap_or(self.start);
            let meta = PartitionMeta {
                topic_id: self.topic_id,
                partition: self.name.partition,
                log_start,
                next_segment: self.next_segment,
                epochs: self.epochs.clone(),
                compaction: self.compaction.state,
                first_tombstone: self.compaction.first_tombstone,
            };
            self.compaction.in_flight = Some(meta.compaction);
            (meta.encode(), log_start, self.next_segment)
        });
        self.sync_in_flight = true;
        self.truncated_files.clear();
        self.meta_exists |= self.meta_dirty;
        self.meta_dirty = false;
        Some(SyncJob {
            disk: self.disk.clone(),
            kv: self.kv.clone(),
            dir: self.dir.clone(),
            sync_dir: std::mem::take(&mut self.dir_dirty),
            sync_root: std::mem::take(&mut self.root_dirty),
            files,
            snapshots: self.snapshots.pending.clone(),
            meta,
            needs_meta: self.synced_before_reset.is_some()
                || (self.awaits_sync && self.compaction.is_overstated()),
            kv_ops: std::mem::take(&mut self.kv_pending),
            point: self.point_at_end(),
            truncations: self.truncations,
        })
    }

    /// Completes a sync job, and advances `synced` to the log end at the job's creation.
    pub fn finish_sync(&mut self, done: SyncDone) {
        assert!(self.sync_in_flight, "no sync job is in progress");
        self.sync_in_flight = false;
        self.syncs_done += 1;
        let compaction = self.compaction.in_flight.take();
        if let Some((start, next_segment)) = done.meta {
            self.compaction.published = compaction;
            (self.start_published, self.synced_below) = (start, next_segment);
        }
        self.epochs_lag = done.meta_full || (self.epochs_lag && done.meta.is_none());
        self.meta_dirty |= done.meta_full;
        self.meta_stalled = done.meta_full;
        if done.meta_full {
            // Remove the oldest deleted file to free space for `partition.meta`: see `retain`.
            self.remove_oldest_pending_delete();
        }
        if done.truncations == self.truncations {
            self.synced = done.point;
            self.synced_before_reset = None;
            self.pinned_checkpoint = None;
            self.awaits_sync = false;
            self.remove_leftovers();
            self.snapshots_synced(&done.snapshots);
        }
        self.check();
    }

    /// The sync point at the current log end.
    pub(super) fn point_at_end(&self) -> SyncPoint {
        let last = self.last();
        SyncPoint {
            segment: last.no,
            position: last.len,
            offset: last.end,
            max_timestamp: self.active.max_timestamp,
            first_timestamp: self.active.first_timestamp,
            producers_empty: self.producers.never_wrote(),
            epoch_newest: self.epochs.newest(),
        }
    }

    /// Whether the log needs no `partition.meta`: none exists yet, the log starts at offset 0, and
    /// 0 is its only epoch.
    pub(super) fn meta_is_default(&self) -> bool {
        let first = self.segments[0].start;
        let entries = self.epochs.entries();
        !self.meta_exists
            && self.start == first
            && first == Offset::ZERO
            && self.start_published == Offset::ZERO
            && entries
                .iter()
                .all(|(epoch, start)| epoch.0 == 0 && *start == Offset::ZERO)
    }
}
