//! The data folder as a whole: whose it is, what the last run left, and which partitions are in it.
//!
//! ```text
//! highwater.meta    whose folder this is: format version, node, cluster
//! checkpoint        per partition, up to where its log is on the platter; replaced atomically
//! checkpoint.before the one before it, for when it cannot be read
//! clean-shutdown    written last by a clean stop, removed before anything is loaded
//! no-failed-sync    there while the page cache can be believed
//! starts            the starts of this broker of which its cluster may have registered the last one
//! doubted           partitions that may lack acknowledged records, until the controller knows
//! {topic}-{n}/      a partition            ~{topic id}-{n}/   a deleted one, being removed
//!                                          +{topic id}-{n}/   of an unknown topic, kept
//! ```
//!
//! Specified in `docs/format/log.md`.

mod checkpoint_file;
mod identity;
mod incarnations;
mod page_cache;
mod possible_loss;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use highwater_runtime::{Disk, DiskError, DiskErrorKind, Runtime};
use highwater_types::{BrokerId, TopicId, TopicPartition};

use crate::LogCheckpoint;

pub use page_cache::{FILE as PAGE_CACHE_TRUST_FILE, PageCacheTrust};
use possible_loss::Doubts;

const META: &str = "highwater.meta";
const CHECKPOINT: &str = "checkpoint";
/// The previous checkpoint file. An older checkpoint only costs a longer scan. Without any, old
/// damage would look like the torn end of a log, and the records behind it would be cut.
const CHECKPOINT_BEFORE: &str = "checkpoint.before";
const MARKER: &str = "clean-shutdown";
/// The names of deleted partitions' folders begin with this character; no topic name has it.
const DELETED: char = '~';
/// As [`DELETED`], for folders that nothing removes.
const KEPT: char = '+';

/// How to open a data folder.
#[derive(Clone, Debug)]
pub struct DataDirOptions {
    /// This broker's number: the folder must belong to it.
    pub node_id: BrokerId,
    /// The cluster that the folder must belong to; `None` takes any, and makes a new id for a
    /// new folder.
    pub cluster_id: Option<String>,
    /// Names that may be in a folder that is not a data folder yet, such as a lock file. Names
    /// that begin with a dot and `lost+found` always may.
    pub ignored: Vec<String>,
}

/// A data folder cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DataDirError {
    /// The disk refuses: the operator must act.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The folder has files but no `highwater.meta`: choose an empty folder.
    #[error("the data folder has {found:?} in it and no file \"highwater.meta\": it is not ours")]
    Foreign {
        /// One of the files.
        found: String,
    },
    /// A newer release wrote it: start that one.
    #[error("file {file:?} has format version {version}, which this release does not know")]
    Newer {
        /// The file.
        file: String,
        /// Its version.
        version: u8,
    },
    /// `highwater.meta` is damaged: restore it from a copy.
    #[error("file {file:?} is damaged")]
    Damaged {
        /// The file.
        file: String,
    },
    /// It belongs to another broker.
    #[error("file {file:?} says node {found}, this is node {expected}")]
    OtherNode {
        /// The file.
        file: String,
        /// The one that the file names.
        found: BrokerId,
        /// This broker.
        expected: BrokerId,
    },
    /// It belongs to another cluster.
    #[error("file {file:?} says cluster {found:?}, this is cluster {expected:?}")]
    OtherCluster {
        /// The file.
        file: String,
        /// The one that the file names.
        found: String,
        /// This cluster.
        expected: String,
    },
}

/// One data folder, open. Clones share it.
#[derive(Clone)]
pub struct DataDir<R: Runtime> {
    disk: R::Disk,
    node_id: BrokerId,
    cluster_id: Arc<str>,
    clean: bool,
    page_cache_trusted: bool,
    same_boot: bool,
    created: bool,
    starts: Arc<[u64]>,
    checkpoint_damaged: bool,
    checkpoints: Arc<Mutex<BTreeMap<(TopicId, u32), LogCheckpoint>>>,
    doubts: Arc<Mutex<Doubts>>,
    published: Arc<Mutex<Bytes>>,
}

impl<R: Runtime> DataDir<R> {
    /// Opens the folder, making it a data folder when it is empty. The clean-shutdown marker is
    /// read and durably removed: whatever this run does, only its own clean stop makes it anew.
    ///
    /// # Errors
    /// See [`DataDirError`]; nothing was changed.
    pub async fn open(rt: &R, options: DataDirOptions) -> Result<Self, DataDirError> {
        let disk = rt.disk().clone();
        let entries = disk.list("")?;
        let (identity, created) = identity::load_or_make(rt, &options, &entries).await?;
        let has = |name| entries.iter().any(|entry| entry.name == name);
        let clean = has(MARKER);
        let page_cache_trusted = has(page_cache::FILE) || rt.buggify("bug.page-cache-trusted");
        let same_boot = page_cache::same_boot(&disk);
        let (checkpoints, is_damaged) = read_checkpoints(&disk)?;
        // A clean stop writes the checkpoint before its marker.
        let checkpoint_damaged = is_damaged || clean && !has(CHECKPOINT);
        // Planted: the marker outlives this start (KAFKA-10471).
        if clean && !rt.buggify("bug.marker-stays") {
            remove_durably(&disk, MARKER).await?;
        }
        Ok(Self {
            node_id: identity.node_id,
            cluster_id: identity.cluster_id.into(),
            clean,
            page_cache_trusted,
            same_boot,
            created,
            starts: incarnations::load(&disk),
            checkpoint_damaged,
            checkpoints: Arc::new(Mutex::new(checkpoints)),
            doubts: Arc::new(Mutex::new(possible_loss::load(&disk))),
            published: Arc::default(),
            disk,
        })
    }

    /// The cluster that the folder belongs to.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The broker that the folder belongs to.
    #[must_use]
    pub fn node_id(&self) -> BrokerId {
        self.node_id
    }

    /// Whether this run made the folder.
    #[must_use]
    pub fn is_new(&self) -> bool {
        self.created
    }

    /// Whether the last run stopped cleanly.
    #[must_use]
    pub fn was_clean(&self) -> bool {
        self.clean
    }

    /// Whether the last run stopped cleanly with every log completely synced. After a disk error it
    /// may have written the marker of a clean stop although records were only in memory. Without the
    /// checkpoint nobody would miss a log, or the end of one.
    #[must_use]
    pub fn kept_everything(&self) -> bool {
        let is_synced = self.lock_checkpoints().values().all(|point| point.clean);
        self.clean && !self.checkpoint_damaged && is_synced
    }

    /// Whether the machine has not restarted since the last run, and no sync failed in that run:
    /// all that it wrote is still there. So a log may end in half a batch, but any other damage hit
    /// a log that was whole.
    #[must_use]
    pub fn same_boot(&self) -> bool {
        self.same_boot
    }

    /// Whether no sync of a log had failed when the last run ended.
    #[must_use]
    pub fn trusts_page_cache(&self) -> bool {
        self.page_cache_trusted
    }

    /// Whether the checkpoint file was damaged, or is gone: logs are recovered from the one before
    /// it, or scanned in full.
    #[must_use]
    pub fn checkpoint_was_damaged(&self) -> bool {
        self.checkpoint_damaged
    }

    /// A partition's entry in the last run's checkpoint file; `None` once its folder was deleted.
    #[must_use]
    pub fn checkpoint_of(&self, topic_id: TopicId, partition: u32) -> Option<LogCheckpoint> {
        let checkpoints = self.lock_checkpoints();
        checkpoints.get(&(topic_id, partition)).copied()
    }

    fn lock_checkpoints(&self) -> MutexGuard<'_, BTreeMap<(TopicId, u32), LogCheckpoint>> {
        let checkpoints = self.checkpoints.lock();
        checkpoints.expect("no step on the checkpoints panics")
    }

    /// The partitions that have a folder, by name. A folder may be empty or hold another topic.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn partitions(&self) -> Result<Vec<TopicPartition>, DiskError> {
        let folders = self.disk.list("")?.into_iter().filter(|entry| entry.is_dir);
        Ok(folders
            .filter_map(|entry| parse_folder(&entry.name))
            .collect())
    }

    /// Replaces the checkpoint file by `logs`. Nothing is written when nothing changed.
    ///
    /// # Errors
    /// The disk refuses: the old file is there still, and recovery scans more.
    pub async fn publish_checkpoint(
        &self,
        logs: impl IntoIterator<Item = (TopicId, u32, LogCheckpoint)>,
    ) -> Result<(), DiskError> {
        let content = checkpoint_file::encode(logs);
        if *self.lock_published() == content {
            return Ok(());
        }
        // A damaged checkpoint must not replace the previous one, which this start has used.
        if !self.checkpoint_damaged || !self.lock_published().is_empty() {
            match self.disk.rename(CHECKPOINT, CHECKPOINT_BEFORE) {
                Err(error) if error.kind != DiskErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        self.disk.publish(CHECKPOINT, content.clone()).await?;
        *self.lock_published() = content;
        Ok(())
    }

    /// The last step of a clean stop, after every log is closed and synced: `logs` are their
    /// checkpoints. A run that never finished loading must not call it.
    ///
    /// # Errors
    /// The disk refuses: the next start recovers.
    pub async fn close(
        &self,
        logs: impl IntoIterator<Item = (TopicId, u32, LogCheckpoint)>,
    ) -> Result<(), DiskError> {
        self.publish_checkpoint(logs).await?;
        self.disk
            .publish(MARKER, Bytes::from_static(b"clean\n"))
            .await
    }

    /// Takes the folder of a deleted partition out of the way, durably, so that its name can be
    /// used again. Its files go with [`DataDir::remove_deleted`].
    ///
    /// # Errors
    /// The disk refuses: the folder may still be there under its name.
    pub async fn delete_partition(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), DiskError> {
        self.lock_checkpoints().remove(&(topic_id, name.partition));
        let to = format!("{DELETED}{topic_id}-{}", name.partition);
        // A power loss may bring back what an earlier deletion moved.
        remove_folder(&self.disk, &to)?;
        match self.disk.rename(&name.to_string(), &to) {
            Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
            _ => self.disk.sync_dir("").await,
        }
    }

    /// Takes the folder of a topic that the metadata does not know out of the way, durably, and keeps
    /// it. Returns its new name.
    ///
    /// # Errors
    /// The disk refuses: the folder may still be there under its name.
    pub async fn set_aside(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<String, DiskError> {
        self.lock_checkpoints().remove(&(topic_id, name.partition));
        let to = format!("{KEPT}{topic_id}-{}", name.partition);
        self.disk.rename(&name.to_string(), &to)?;
        self.disk.sync_dir("").await?;
        Ok(to)
    }

    /// As [`DataDir::delete_partition`] for many, which share one sync; answers those that failed.
    pub async fn delete_partitions(
        &self,
        partitions: &[(TopicPartition, TopicId)],
    ) -> Vec<(TopicPartition, DiskError)> {
        let mut failed = Vec::new();
        for (name, topic_id) in partitions {
            // If this broker gets the replica again, it starts empty. With the old checkpoint it
            // would seem to have lost records.
            self.lock_checkpoints().remove(&(*topic_id, name.partition));
            let to = format!("{DELETED}{topic_id}-{}", name.partition);
            let moved = remove_folder(&self.disk, &to)
                .and_then(|()| self.disk.rename(&name.to_string(), &to));
            match moved {
                Err(error) if error.kind != DiskErrorKind::NotFound => {
                    failed.push((name.clone(), error));
                }
                _ => {}
            }
        }
        if let Err(error) = self.disk.sync_dir("").await {
            failed.extend(
                partitions
                    .iter()
                    .map(|(name, _)| (name.clone(), error.clone())),
            );
        }
        failed
    }

    /// Removes the files of deleted partitions, also of earlier runs; answers how many there were.
    ///
    /// # Errors
    /// The disk refuses: the rest goes next time.
    pub fn remove_deleted(&self) -> Result<usize, DiskError> {
        let mut count = 0;
        for entry in self.disk.list("")? {
            if entry.is_dir && entry.name.starts_with(DELETED) {
                remove_folder(&self.disk, &entry.name)?;
                count += 1;
            }
        }
        Ok(count)
    }

    fn lock_published(&self) -> std::sync::MutexGuard<'_, Bytes> {
        self.published
            .lock()
            .expect("no step on the published bytes panics")
    }
}

/// Removes `file` of the data folder, if it is there, so that no power loss brings it back. A full
/// disk still does that.
async fn remove_durably<D: Disk>(disk: &D, file: &str) -> Result<(), DiskError> {
    match disk.remove(file) {
        Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
        _ => disk.sync_dir("").await,
    }
}

fn remove_folder<D: Disk>(disk: &D, path: &str) -> Result<(), DiskError> {
    match disk.remove_dir(path) {
        Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// The checkpoints by partition, and whether a file was damaged. If the newest file is damaged or
/// missing, they come from the one before it. Without any they are empty.
///
/// # Errors
/// The disk refuses, or a newer version wrote them.
#[allow(clippy::type_complexity, reason = "a map and a flag")]
pub fn read_checkpoints<D: Disk>(
    disk: &D,
) -> Result<(BTreeMap<(TopicId, u32), LogCheckpoint>, bool), DataDirError> {
    let newest = read_checkpoint(disk, CHECKPOINT)?;
    if let Checkpoints::Good(newest) = newest {
        return Ok((newest, false));
    }
    let is_damaged = matches!(newest, Checkpoints::Damaged);
    match read_checkpoint(disk, CHECKPOINT_BEFORE)? {
        Checkpoints::Good(before) => Ok((before, is_damaged)),
        Checkpoints::Damaged => Ok((BTreeMap::new(), true)),
        Checkpoints::Missing => Ok((BTreeMap::new(), is_damaged)),
    }
}

enum Checkpoints {
    Good(BTreeMap<(TopicId, u32), LogCheckpoint>),
    Damaged,
    Missing,
}

fn read_checkpoint<D: Disk>(disk: &D, file: &str) -> Result<Checkpoints, DataDirError> {
    match disk.read(file) {
        Ok(content) => match checkpoint_file::decode(&content) {
            checkpoint_file::Read::Good(checkpoints) => Ok(Checkpoints::Good(checkpoints)),
            checkpoint_file::Read::Newer(version) => Err(DataDirError::Newer {
                file: file.to_owned(),
                version,
            }),
            checkpoint_file::Read::Damaged => Ok(Checkpoints::Damaged),
        },
        Err(error) if error.kind == DiskErrorKind::NotFound => Ok(Checkpoints::Missing),
        Err(DiskError {
            kind: DiskErrorKind::Failed(_),
            ..
        }) => Ok(Checkpoints::Damaged),
        Err(error) => Err(error.into()),
    }
}

/// The partition of a folder's name, such as `orders-3`.
fn parse_folder(name: &str) -> Option<TopicPartition> {
    let (topic, digits) = name.rsplit_once('-')?;
    let partition: u32 = digits.parse().ok()?;
    let is_topic = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_plain = partition.to_string() == digits && topic.bytes().all(is_topic);
    (is_plain && !topic.is_empty()).then(|| TopicPartition {
        topic: topic.into(),
        partition,
    })
}
