//! The data directory: its identity, the state left by the previous run, and its partitions.
//!
//! ```text
//! highwater.meta    the cluster level and the node id
//! checkpoint        the recovery point of each partition; replaced atomically
//! checkpoint.previous   used if the current checkpoint file is unreadable
//! clean-shutdown    written last in a clean shutdown, removed before anything is loaded
//! no-failed-sync    exists while the page cache can be trusted
//! incarnations      this broker's recent incarnation ids
//! clock             a recent reading of the broker's clock
//! location          where the directory was when its cluster owned the object store
//! possible-loss     partitions that may have lost acknowledged records, until that is reported
//! journal/, journal.manifest   the write-ahead journal; absent after a clean shutdown
//! {topic}-{n}/      a partition            ~{topic id}-{n}/   a deleted partition, being removed
//!                                          +{topic id}-{n}/   of an unknown topic; kept
//! ```
//!
//! Specified in `docs/format/log.md`.

mod checkpoint_file;
mod clock;
#[cfg(debug_assertions)]
pub(crate) mod fuzz;
mod identity;
mod incarnations;
mod location;
mod page_cache;
mod partitions;
mod possible_loss;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU8;

use bytes::Bytes;
use highwater_journal::{Journal, ReplayReport};
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, Lock, Runtime};
use highwater_types::{
    BrokerId, ClusterLevel, LevelRange, TopicId, TopicIdPartition, UnsupportedLevel, plant,
};

use crate::LogCheckpoint;

pub use checkpoint_file::{StoredCheckpoints, read_checkpoints};
pub use clock::ClockReading;
pub use identity::stored_node_id;
pub use location::StoredLocation;
pub use page_cache::{FILE as PAGE_CACHE_TRUST_FILE, PageCacheTrust};
use possible_loss::PossibleLosses;

const META: &str = "highwater.meta";
const CHECKPOINT: &str = "checkpoint";
/// The previous checkpoint file. An older checkpoint only costs a longer scan. Without any,
/// recovery would mistake old corruption for a torn tail and truncate the records after it.
const CHECKPOINT_PREVIOUS: &str = "checkpoint.previous";
const CLEAN_SHUTDOWN_MARKER: &str = "clean-shutdown";

/// Options for opening a data directory.
#[derive(Clone, Debug)]
pub struct DataDirOptions {
    /// This broker's id. The directory must belong to it.
    pub node_id: BrokerId,
    /// The cluster levels that the directory may have. A new one gets the lowest.
    pub supported: LevelRange,
    /// File names allowed in an uninitialized directory, such as a lock file. `lost+found` and
    /// names that begin with a dot are always allowed.
    pub ignored: Vec<String>,
}

/// The reason why a data directory cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataDirError {
    /// An I/O error that the operator must resolve.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory has files but no `highwater.meta`. Choose an empty directory.
    #[error(
        "the data directory contains {found:?} but no \"highwater.meta\": use an empty directory \
         or an existing Highwater data directory"
    )]
    Foreign {
        /// One of the files.
        found: String,
    },
    /// This release does not support the directory's level. Nothing was written.
    #[error(transparent)]
    Level(#[from] UnsupportedLevel),
    /// `highwater.meta` is corrupt. Restore it from a backup.
    #[error("file {file:?} is corrupt: restore it from a backup")]
    Corrupt {
        /// The file.
        file: String,
    },
    /// The directory belongs to another broker.
    #[error("file {file:?} belongs to node {found}, but this is node {expected}")]
    OtherNode {
        /// The file.
        file: String,
        /// The broker id in the file.
        found: BrokerId,
        /// This broker's id.
        expected: BrokerId,
    },
}

/// An open data directory. Clones share the same state. Kafka: a log directory (`log.dirs`).
#[derive(Clone)]
pub struct DataDir {
    disk: Disk,
    node_id: BrokerId,
    level: Arc<AtomicU8>,
    clean: bool,
    page_cache_trusted: bool,
    same_boot: bool,
    created: bool,
    incarnations: Arc<[u64]>,
    checkpoint_corrupt: bool,
    checkpoints: Arc<Lock<BTreeMap<TopicIdPartition, LogCheckpoint>>>,
    possible_losses: Arc<Lock<PossibleLosses>>,
    last_checkpoint_file: Arc<Lock<Bytes>>,
    journal: Journal,
    replayed: ReplayReport,
}

impl DataDir {
    /// Opens the data directory, and initializes it if it is empty. The clean-shutdown marker is
    /// read and durably removed; only a clean shutdown of this run writes it again. The journal is
    /// replayed.
    ///
    /// # Errors
    /// See [`DataDirError`]; nothing was lost.
    pub fn open(
        rt: &Runtime,
        options: DataDirOptions,
    ) -> LocalBoxFuture<'_, Result<Self, DataDirError>> {
        Box::pin(async move {
            let disk = rt.disk().clone();
            let entries = disk.list("")?;
            let (identity, created) = identity::load_or_create(rt, &options, &entries).await?;
            let has = |name| entries.iter().any(|entry| entry.name == name);
            let clean = has(CLEAN_SHUTDOWN_MARKER);
            // Read before the first write, because another release may have written them.
            let checkpoints = read_checkpoints(&disk)?;
            let (incarnations, losses) = (incarnations::load(&disk)?, possible_loss::load(&disk)?);
            let invalidate_page_cache = || drop(disk.remove(page_cache::FILE));
            let (journal, replayed) =
                Journal::open(rt, crate::decode_entry, &invalidate_page_cache).await?;
            if identity.level >= ClusterLevel::COMPRESSED_JOURNAL {
                journal.allow_encoded();
            }
            let page_cache_trusted = has(page_cache::FILE) && replayed.failed_files == 0;
            plant!("page-cache-trusted" => let page_cache_trusted = true);
            let same_boot = page_cache::same_boot(&disk);
            // A clean shutdown writes the checkpoint before the marker.
            let checkpoint_corrupt = checkpoints.was_corrupt || clean && !has(CHECKPOINT);
            let has_marker = clean;
            plant!("clean-marker-kept" => let has_marker = false);
            if has_marker {
                remove_durably(&disk, CLEAN_SHUTDOWN_MARKER).await?;
            } else if identity.level > ClusterLevel::FIRST {
                // The previous process may have died in `raise_level`, before its rename was durable.
                disk.sync_dir("").await?;
            }
            Ok(Self {
                node_id: identity.node_id,
                level: Arc::new(identity.level.0.into()),
                clean,
                page_cache_trusted,
                same_boot,
                created,
                incarnations,
                checkpoint_corrupt,
                checkpoints: Arc::new(Lock::new(checkpoints.by_partition)),
                possible_losses: Arc::new(Lock::new(losses)),
                last_checkpoint_file: Arc::default(),
                journal,
                replayed,
                disk,
            })
        })
    }

    /// The write-ahead journal. Await [`Journal::restore`] before a log is opened or created.
    #[must_use]
    pub fn journal(&self) -> &Journal {
        &self.journal
    }

    /// What was replayed from the journal when the directory was opened.
    #[must_use]
    pub fn replayed(&self) -> ReplayReport {
        self.replayed
    }

    /// The id of the broker that the directory belongs to.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.node_id
    }

    /// Whether `highwater.meta` can be read now, which tells a bad sector elsewhere from a failed disk.
    #[must_use]
    pub fn is_readable(&self) -> bool {
        self.disk.read(META).is_ok()
    }

    /// Whether this run initialized the directory.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.created
    }

    /// Whether the previous run shut down cleanly.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.clean
    }

    /// Whether the previous run shut down cleanly with every log fully synced. The marker alone is
    /// not enough: after a disk error it may be written while records are only in memory, and
    /// without the checkpoint a missing log or log tail would go undetected.
    #[must_use]
    pub fn was_fully_synced(&self) -> bool {
        let is_synced = self
            .checkpoints
            .lock()
            .values()
            .all(|checkpoint| checkpoint.clean);
        self.clean && !self.checkpoint_corrupt && is_synced
    }

    /// Whether the machine has not rebooted since the previous run, and no fsync failed in that
    /// run. If so, all its writes are still present: a log may end in a partial batch, but any
    /// other corruption affects data that was completely written.
    #[must_use]
    pub fn same_boot(&self) -> bool {
        self.same_boot
    }

    /// Whether no fsync of a log had failed when the previous run ended.
    #[must_use]
    pub fn trusts_page_cache(&self) -> bool {
        self.page_cache_trusted
    }

    /// Whether the checkpoint file was corrupt or lost. Logs are then recovered from the previous
    /// checkpoint file, or scanned in full.
    #[must_use]
    pub fn checkpoint_was_corrupt(&self) -> bool {
        self.checkpoint_corrupt
    }

    /// A partition's entry in the previous run's checkpoint file; `None` once its directory is
    /// deleted.
    #[must_use]
    pub fn checkpoint_of(&self, topic_id: TopicId, partition: u32) -> Option<LogCheckpoint> {
        let checkpoints = self.checkpoints.lock();
        checkpoints
            .get(&TopicIdPartition::new(topic_id, partition))
            .copied()
    }

    /// Atomically replaces the checkpoint file with `logs`. Writes nothing if the content is
    /// unchanged.
    ///
    /// # Errors
    /// An I/O error. The old file remains, so recovery scans more.
    pub async fn publish_checkpoint(
        &self,
        logs: impl IntoIterator<Item = (TopicId, u32, LogCheckpoint)>,
    ) -> Result<(), DiskError> {
        let content = checkpoint_file::encode(logs);
        if *self.last_checkpoint_file.lock() == content {
            return Ok(());
        }
        // A corrupt checkpoint must not replace the previous one, which this startup used.
        if !self.checkpoint_corrupt || !self.last_checkpoint_file.lock().is_empty() {
            match self.disk.rename(CHECKPOINT, CHECKPOINT_PREVIOUS) {
                Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.disk.publish(CHECKPOINT, content.clone()).await?;
        *self.last_checkpoint_file.lock() = content;
        Ok(())
    }

    /// Writes the checkpoints `logs` and the clean-shutdown marker. This is the last step of a
    /// clean shutdown, after every log is closed and synced. Must not be called if loading never
    /// finished.
    ///
    /// # Errors
    /// An I/O error. The next startup runs recovery.
    pub async fn close(
        &self,
        logs: impl IntoIterator<Item = (TopicId, u32, LogCheckpoint)>,
    ) -> Result<(), DiskError> {
        self.journal.close().await?;
        self.publish_checkpoint(logs).await?;
        self.disk
            .publish(CLEAN_SHUTDOWN_MARKER, Bytes::from_static(b"clean\n"))
            .await
    }
}

/// Durably removes `file` from the data directory, if it exists. This also works on a full disk.
async fn remove_durably(disk: &Disk, file: &str) -> Result<(), DiskError> {
    match disk.remove(file) {
        Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
        _ => disk.sync_dir("").await,
    }
}
