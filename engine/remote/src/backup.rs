//! The two objects that describe a backup. A backup exists if and only if its summary does.

use std::time::Duration;

use bytes::Bytes;
use highwater_codec::encoded;
use highwater_runtime::{ObjectError, ObjectErrorKind, ObjectFuture};
use highwater_types::{
    BackupSummary, LogCopy, ObjectKind, ObjectName, ObjectWriter, TopicId, TopicIdPartition,
};

use crate::{BackupCatalog, ClusterStore, ObjectId};

/// The contents of backups are in the directory of this partition, which no topic has.
pub const CONTENTS_DIR: TopicIdPartition = TopicIdPartition {
    topic: TopicId::NONE,
    partition: 0,
};

/// The ids from this one on belong to salvage backups, which have only the tiered records that a
/// takeover found and the metadata lacked. They are listed first, so that none counts as the newest.
pub const FIRST_SALVAGE_ID: u64 = 1_000_000_001;

encoded! {
    /// What a restore needs.
    #[derive(Clone, Debug, Default, PartialEq, Eq)]
    pub struct BackupContents {
        /// A snapshot of the metadata from after the last copy, without the store's credentials.
        pub metadata: Bytes,
        /// Ordered by partition. A partition of `metadata` that is not listed is restored empty.
        pub partitions: Vec<(TopicIdPartition, LogCopy)>,
    }
}

/// The id of a backup, with its summary or why that cannot be decoded.
pub type ListedBackup = (u64, Result<BackupSummary, String>);

impl ClusterStore {
    /// The complete backups, in the order of [`ClusterStore::backup_ids`].
    pub async fn backups(&self) -> Result<Vec<ListedBackup>, ObjectError> {
        let mut catalog = BackupCatalog::default();
        catalog.add(self).await?;
        catalog.summaries().await
    }

    /// The ids of the complete backups: the salvage backups and then the others, each ascending.
    pub async fn backup_ids(&self) -> Result<Vec<u64>, ObjectError> {
        let names = self.objects().list(&self.key("backups")).await?;
        let mut ids = Vec::from_iter(names.iter().filter_map(|it| it.parse::<u64>().ok()));
        ids.sort_unstable_by_key(|id| order_of(*id));
        Ok(ids)
    }

    /// The lowest unused id after `last_id` and after all readable backups. An unreadable object does not
    /// advance the ids, because anyone with access to the store can create one.
    pub async fn next_backup_id(&self, last_id: u64) -> Result<u64, ObjectError> {
        let mut later = self.backup_ids().await?;
        later.retain(|id| last_id < *id && *id < FIRST_SALVAGE_ID);
        let mut newest = last_id;
        for &id in later.iter().rev() {
            match self
                .retry(Duration::ZERO, async || self.backup_summary(id).await)
                .await
            {
                Err(error) if error.is_damage() => {}
                summary => {
                    newest = summary?.id;
                    break;
                }
            }
        }
        let next = (newest.saturating_add(1)..FIRST_SALVAGE_ID).find(|id| !later.contains(id));
        let why = "no id is left after this backup; delete it if the cluster has not taken it";
        next.ok_or_else(|| {
            self.error(
                "follow",
                &path_of(newest),
                ObjectErrorKind::Rejected(why.to_owned()),
            )
        })
    }

    /// Reads the summary of the backup `id`.
    pub async fn backup_summary(&self, id: u64) -> Result<BackupSummary, ObjectError> {
        self.read(&path_of(id)).await
    }

    /// Reads the contents of a backup.
    pub async fn backup_contents(
        &self,
        summary: &BackupSummary,
    ) -> Result<BackupContents, ObjectError> {
        self.read(&ObjectId(CONTENTS_DIR, summary.contents).path())
            .await
    }

    /// Writes the contents of the backup `id`.
    pub async fn write_backup_contents(
        &self,
        id: u64,
        contents: &BackupContents,
    ) -> Result<ObjectName, ObjectError> {
        let name = self.new_name(ObjectWriter::Backup(id), ObjectKind::Manifest);
        self.write(&ObjectId(CONTENTS_DIR, name).path(), contents)
            .await?;
        Ok(name)
    }

    /// Writes a summary that the metadata quorum has committed, so a repeated write changes nothing.
    pub fn write_backup_summary(&self, summary: &BackupSummary) -> ObjectFuture<()> {
        self.write(&path_of(summary.id), summary)
    }

    /// Deletes the summary of the backup `id`. The cluster later deletes what nothing else refers to.
    pub fn delete_backup(&self, id: u64) -> ObjectFuture<()> {
        self.objects().delete(&self.key(&path_of(id)))
    }
}

pub(crate) fn path_of(id: u64) -> String {
    format!("backups/{id}")
}

pub(crate) fn order_of(id: u64) -> (bool, u64) {
    (id < FIRST_SALVAGE_ID, id)
}
