//! The two objects that describe a backup. A backup exists if and only if its summary does.

use bytes::Bytes;
use futures_util::future::join_all;
use highwater_codec::encoded;
use highwater_runtime::{ObjectError, ObjectErrorKind, ObjectFuture};
use highwater_types::{
    BackupSummary, LogCopy, ObjectKind, ObjectName, ObjectWriter, TopicId, TopicIdPartition,
};

use crate::{ClusterStore, ObjectId};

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
        let mut all = Vec::new();
        for ids in self.backup_ids().await?.chunks(32) {
            let summaries = join_all(ids.iter().map(|id| self.backup_summary(*id)));
            for (id, summary) in ids.iter().zip(summaries.await) {
                match summary {
                    Err(error) if error.kind == ObjectErrorKind::NotFound => {}
                    Err(error) if matches!(error.kind, ObjectErrorKind::Unavailable(_)) => {
                        return Err(error);
                    }
                    summary => all.push((*id, summary.map_err(|it| it.to_string()))),
                }
            }
        }
        Ok(all)
    }

    /// The ids of the complete backups: the salvage backups and then the others, each ascending.
    pub async fn backup_ids(&self) -> Result<Vec<u64>, ObjectError> {
        let names = self.objects().list(&self.key("backups")).await?;
        let mut ids = Vec::from_iter(names.iter().filter_map(|it| it.parse::<u64>().ok()));
        ids.sort_unstable_by_key(|id| (*id < FIRST_SALVAGE_ID, *id));
        Ok(ids)
    }

    /// The id of the newest backup of the whole cluster.
    pub async fn newest_backup_id(&self) -> Result<Option<u64>, ObjectError> {
        Ok(self
            .backup_ids()
            .await?
            .pop()
            .filter(|id| *id < FIRST_SALVAGE_ID))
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

    /// Writes a summary that the metadata quorum has committed, so a repeated write has the same bytes.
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
