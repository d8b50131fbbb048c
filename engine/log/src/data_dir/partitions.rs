//! Lists, deletes and renames the partition directories of a data directory.

use highwater_runtime::{Disk, DiskError, DiskErrorKind};
use highwater_types::{TopicId, TopicIdPartition, TopicPartition};

use super::DataDir;

/// The name prefix of deleted partitions' directories. Topic names cannot contain this character.
const DELETED: char = '~';
/// Like [`DELETED`], for stray directories that are never removed automatically.
const STRAY: char = '+';

impl DataDir {
    /// Lists the partitions that have a directory. A directory may be empty or hold another topic
    /// of the same name.
    ///
    /// # Errors
    /// An I/O error.
    pub fn partitions(&self) -> Result<Vec<TopicPartition>, DiskError> {
        let dirs = self.disk.list("")?.into_iter().filter(|entry| entry.is_dir);
        Ok(dirs
            .filter_map(|entry| parse_dir_name(&entry.name))
            .collect())
    }

    /// Durably renames the directory of a deleted partition, so that its name can be reused.
    /// [`DataDir::remove_deleted`] removes the files.
    ///
    /// # Errors
    /// An I/O error. The directory may still have its old name.
    pub async fn delete_partition(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), DiskError> {
        self.checkpoints
            .lock()
            .remove(&TopicIdPartition::new(topic_id, name.partition));
        let to = deleted_name(name, topic_id);
        // A power loss may restore a directory that an earlier deletion renamed.
        remove_dir_if_exists(&self.disk, &to)?;
        match self.disk.rename(&name.to_string(), &to) {
            Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
            _ => self.disk.sync_dir("").await,
        }
    }

    /// Durably renames the directory of a topic that is not in the metadata, and keeps its files.
    /// Returns the new name. Kafka: a stray partition.
    ///
    /// # Errors
    /// An I/O error. The directory may still have its old name.
    pub async fn rename_stray(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<String, DiskError> {
        self.checkpoints
            .lock()
            .remove(&TopicIdPartition::new(topic_id, name.partition));
        let to = format!("{STRAY}{topic_id}-{}", name.partition);
        self.disk.rename(&name.to_string(), &to)?;
        self.disk.sync_dir("").await?;
        Ok(to)
    }

    /// Like [`DataDir::delete_partition`] for many partitions, with one fsync. Returns the
    /// failures.
    pub async fn delete_partitions(
        &self,
        partitions: &[(TopicPartition, TopicId)],
    ) -> Vec<(TopicPartition, DiskError)> {
        let dirs = Vec::from_iter(partitions.iter().map(|(name, _)| name.to_string()));
        dirs.iter().for_each(|dir| self.journal.discard(dir));
        for dir in &dirs {
            // Replay would report the missing files. After an error, `Journal::restore` still keeps
            // it from writing to a new log of the same name.
            if self.journal.release(dir).await.is_err() {
                break;
            }
        }
        let mut failed = Vec::new();
        for (name, topic_id) in partitions {
            // If the replica is assigned to this broker again, it starts empty. With the old
            // checkpoint it would appear to have lost records.
            self.checkpoints
                .lock()
                .remove(&TopicIdPartition::new(*topic_id, name.partition));
            let to = deleted_name(name, *topic_id);
            let rename = || self.disk.rename(&name.to_string(), &to);
            // An earlier replica of the partition may have left that name.
            let moved =
                rename().or_else(|_| remove_dir_if_exists(&self.disk, &to).and_then(|()| rename()));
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

    /// Removes the directory that [`DataDir::delete_partitions`] has renamed, if it exists.
    ///
    /// # Errors
    /// An I/O error. [`DataDir::remove_deleted`] removes the rest.
    pub fn remove_deleted_partition(
        &self,
        name: &TopicPartition,
        topic_id: TopicId,
    ) -> Result<(), DiskError> {
        remove_dir_if_exists(&self.disk, &deleted_name(name, topic_id))
    }

    /// Removes the directories of deleted partitions, including those of earlier runs. Returns
    /// their number.
    ///
    /// # Errors
    /// An I/O error. The next call removes the rest.
    pub fn remove_deleted(&self) -> Result<usize, DiskError> {
        let mut count = 0;
        for entry in self.disk.list("")? {
            if entry.is_dir && entry.name.starts_with(DELETED) {
                remove_dir_if_exists(&self.disk, &entry.name)?;
                count += 1;
            }
        }
        Ok(count)
    }
}

fn deleted_name(name: &TopicPartition, topic_id: TopicId) -> String {
    format!("{DELETED}{topic_id}-{}", name.partition)
}

fn remove_dir_if_exists(disk: &Disk, path: &str) -> Result<(), DiskError> {
    match disk.remove_dir(path) {
        Err(error) if error.kind != DiskErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Parses a partition directory name such as `orders-3`.
pub(super) fn parse_dir_name(name: &str) -> Option<TopicPartition> {
    let (topic, digits) = name.rsplit_once('-')?;
    let partition: u32 = digits.parse().ok()?;
    let is_topic = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_canonical = partition.to_string() == digits && topic.bytes().all(is_topic);
    (is_canonical && !topic.is_empty()).then(|| TopicPartition {
        topic: topic.into(),
        partition,
    })
}
