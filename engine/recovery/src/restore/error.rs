//! The errors of a restore.

use highwater_runtime::ObjectError;
use highwater_types::{BackupSummary, TopicPartition, UnsupportedLevel};

use crate::BulkLoadError;
use crate::error::ReadLogError;

/// Why a restore failed. Remove the cause, and run it again.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RestoreError {
    #[error(transparent)]
    Store(#[from] ObjectError),
    #[error(
        "no backup was found at {0}. The URL must be the value of backup.storage.url or \
         remote.storage.url, without the cluster id. Check any --cluster-id too"
    )]
    NoBackups(String),
    /// Each cluster id, with its newest backup if that is readable.
    #[error("{} clusters have backups at this URL. Choose one with --cluster-id", .0.len())]
    SeveralClusters(Vec<(String, Option<BackupSummary>)>),
    #[error("backup {0} does not exist. `highwater backup list --url URL` shows the backups")]
    UnknownBackup(u64),
    /// No key is given. A cluster never adds a plain backup to its encrypted ones.
    #[error(
        "the newest backup, {0}, is not encrypted, although others are, so anyone with access to the \
         store may have written it. Give the backup.encryption.key, and choose an encrypted backup \
         with --backup. If you trust this one, add --backup {0}"
    )]
    PlainBesideEncrypted(u64),
    #[error("the backup has no topic {0:?}. Check the name, or choose another --backup")]
    UnknownTopic(String),
    #[error(
        "the backup has cluster level {}, but this release supports only {}. Use a newer release, or \
         choose a backup from before the upgrade was finalized with --backup; `highwater backup list \
         --url URL` shows their times",
        .0.level, .0.supported
    )]
    Level(#[from] UnsupportedLevel),
    #[error(
        "the backup needs about {} MiB of disk space, including a reserve for the broker, but the \
         volume of --data-dir has {} MiB free. Use a larger volume, select topics with --topic, or \
         keep any tiered records in a store with -c remote.storage.url=URL. If the file system \
         compresses data, add --no-space-check",
        .needed.div_ceil(1 << 20), .free >> 20
    )]
    DiskSpace { needed: u64, free: u64 },
    #[error("cannot write the data directory: {0}. Check the disk and its free space")]
    Write(#[from] BulkLoadError),
    #[error(
        "cannot read the restored partition {0}: {1}. Check the disk, or choose another --backup"
    )]
    Unreadable(TopicPartition, Box<ReadLogError>),
    #[error("interrupted")]
    Interrupted,
}
