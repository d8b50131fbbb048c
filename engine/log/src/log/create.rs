//! Creation of a new partition's directory and first segment.

use std::sync::Arc;

use highwater_runtime::{DiskError, DiskErrorKind, Kv, Runtime};
use highwater_types::{Offset, SegmentNo, TopicId, TopicPartition};

use super::compaction::Compaction;
use super::dirty_files::DirtyFiles;
use super::journaled::Journaled;
use super::meta_file::MetaFile;
use super::pending_removals::PendingRemovals;
use super::snapshots::Snapshots;
use super::sync_progress::{SyncPoint, SyncProgress};
use super::unsynced_acks::UnsyncedAcksFile;
use super::{Log, dir_of};
use crate::config::LogConfig;
use crate::epochs::LeaderEpochCache;
use crate::error::LogError;
use crate::local_log::LocalLog;
use crate::partition_dir::PartitionDir;
use crate::producer_state::ProducerState;

/// Creation.
impl Log {
    /// Creates the directory and first segment of a new partition. Durable after the first sync
    /// job. The topic id is stored in the segment header, before any data.
    ///
    /// # Errors
    /// `Exists` if the directory already has files: open the log instead. After `Full`, `ReadOnly`
    /// and other errors nothing usable was created: retry later.
    pub fn create(
        rt: &Runtime,
        kv: Option<&Kv>,
        name: &TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
        now_ms: i64,
    ) -> Result<Self, LogError> {
        let disk = rt.disk();
        let dir = dir_of(name);
        disk.create_dir(&dir)?;
        if !disk.list(&dir)?.is_empty() {
            let kind = DiskErrorKind::Exists;
            return Err(DiskError {
                op: "create",
                path: dir,
                kind,
            }
            .into());
        }
        let mut log = Self::without_segments(rt, kv, name, topic_id, config);
        log.local
            .add_segment(SegmentNo(0), Offset::ZERO, now_ms, &mut log.dirty)?;
        log.sync
            .start_at(SyncPoint::start_of(&log.local.segments[0]));
        log.dirty.mark_new_dir();
        log.check();
        Ok(log)
    }

    /// Whether the partition has a non-empty directory.
    ///
    /// # Errors
    /// An I/O error.
    pub fn exists(rt: &Runtime, name: &TopicPartition) -> Result<bool, LogError> {
        match rt.disk().list(&dir_of(name)) {
            Ok(entries) => Ok(!entries.is_empty()),
            Err(error) if error.kind == DiskErrorKind::NotFound => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a log without segments. The caller must add one before using it.
    pub(super) fn without_segments(
        rt: &Runtime,
        kv: Option<&Kv>,
        name: &TopicPartition,
        topic_id: TopicId,
        config: LogConfig,
    ) -> Self {
        let dir = Arc::new(PartitionDir::new(rt.disk(), name, topic_id));
        Self {
            snapshots: Snapshots::new(&dir),
            local: LocalLog::new(dir, config, kv),
            epochs: LeaderEpochCache::default(),
            producers: ProducerState::default(),
            compaction: Compaction::default(),
            sync: SyncProgress::default(),
            journaled: Journaled::default(),
            meta: MetaFile::default(),
            dirty: DirtyFiles::default(),
            removals: PendingRemovals::default(),
            unsynced_acks: UnsyncedAcksFile::Absent,
        }
    }
}
