//! Read-only access to the logs in a data directory, without a broker.
//!
//! A broker may be running on the directory; data appended after a file was opened is not seen.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use highwater_log::OfflineLog;
use highwater_metadata::read_state;
use highwater_real_runtime::disk::{META_FILE, OpenError, RealDisk};
use highwater_runtime::{Disk, DiskError, DiskErrorKind};

use crate::ToolError;

/// The logs in an inspected directory.
pub struct Logs {
    disk: Disk,
    /// Each with the name of its directory, such as `orders-0`, and with at least one segment.
    partitions: Vec<(String, OfflineLog)>,
}

/// The directory cannot be read or contains no log.
#[derive(Debug, thiserror::Error)]
enum LogsError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A disk operation failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory contains no segment.
    #[error("no segment file (NUMBER.msg) found in {} or its subdirectories. Specify a data \
        directory, or a partition directory such as highwater-data/orders-0.", directory.display())]
    NoLog {
        /// The directory.
        directory: PathBuf,
    },
}

impl Logs {
    /// Lists the logs in `dir`, which is a data directory or a partition directory.
    ///
    /// # Errors
    /// If `dir` cannot be read, contains no log, or is the parent of several data directories.
    pub fn open(dir: &Path) -> Result<Self, ToolError> {
        reject_cluster_directory(dir)?;
        reject_unreplayed(dir)?;
        Self::list(dir).map_err(|error| {
            let text = match &error {
                // The error's own message mentions a flag that only `start` has.
                LogsError::Open(
                    OpenError::Failed { why, .. } | OpenError::PermissionDenied { why, .. },
                ) => {
                    let dir = dir.display();
                    format!(
                        "cannot read {dir}: {why}. Specify a data directory, or a partition \
                     directory such as highwater-data/orders-0."
                    )
                }
                other => other.to_string(),
            };
            ToolError::failed(text)
        })
    }

    fn list(dir: &Path) -> Result<Self, LogsError> {
        let disk = RealDisk::open_read_only(dir).map(Disk::new)?;
        let own = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
        let own = own.file_name().unwrap_or_default().to_string_lossy();
        let mut partitions = vec![(own.into_owned(), OfflineLog::open(&disk, "")?)];
        for entry in disk.list("")?.into_iter().filter(|entry| entry.is_dir) {
            match OfflineLog::open(&disk, &entry.name) {
                // A running broker deleted the partition after the directory was listed.
                Err(error) if error.kind == DiskErrorKind::NotFound => {}
                log => partitions.push((entry.name, log?)),
            }
        }
        partitions.retain(|(_, log)| !log.segments().is_empty());
        // A new data directory has no partition yet.
        if partitions.is_empty() && !dir.join(META_FILE).is_file() {
            return Err(LogsError::NoLog {
                directory: dir.to_owned(),
            });
        }
        Ok(Self { disk, partitions })
    }

    /// The inspected directory, read-only.
    #[must_use]
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// The logs that have a segment, each with the name of its directory, such as `orders-0`.
    #[must_use]
    pub fn partitions(&self) -> &[(String, OfflineLog)] {
        &self.partitions
    }
}

/// The topics in `dir`, a data directory or a partition directory, that have tiered records. Empty
/// if its metadata cannot be read.
#[must_use]
pub fn tiered_topics(dir: &Path) -> BTreeSet<String> {
    let read = || {
        let dir = fs::canonicalize(dir).ok()?;
        let root = dir
            .ancestors()
            .take(2)
            .find(|it| it.join(META_FILE).is_file())?;
        let state = read_state(&Disk::new(RealDisk::open_read_only(root).ok()?)).ok()??;
        let tiers = state.tiers().filter(|(_, it)| !it.log.is_empty());
        let names = tiers.filter_map(|(key, _)| {
            let name = &state.topic_by_id(key.topic)?.name;
            let path = root.join(format!("{name}-{}", key.partition));
            (path.starts_with(&dir) && path.exists()).then(|| name.to_string())
        });
        Some(names.collect())
    };
    read().unwrap_or_default()
}

/// Returns the first data directory (by name) directly inside `dir`, unless `dir` is one
/// itself. The directory of a `--nodes` cluster contains one per broker.
pub(crate) fn data_directory_in(dir: &Path) -> Option<PathBuf> {
    let is_data = |dir: &Path| dir.join(META_FILE).is_file();
    if is_data(dir) {
        return None;
    }
    let entries = fs::read_dir(dir).ok()?.flatten();
    let dirs = entries.map(|entry| dir.join(entry.file_name()));
    dirs.filter(|inner| is_data(inner)).min()
}

/// Fails if `dir`, a data directory or a partition directory, may lack records that only the journal
/// holds. If `dir` cannot be opened, the caller reports that.
pub(crate) fn reject_unreplayed(dir: &Path) -> Result<(), ToolError> {
    let dir = fs::canonicalize(dir).unwrap_or_default();
    let root = dir
        .ancestors()
        .take(2)
        .find(|it| it.join(META_FILE).is_file());
    // A running broker has replayed the journal, and writes later records within a moment.
    let is_locked = |root: &Path| {
        let locked = fs::File::open(root.join("LOCK")).map(|file| file.try_lock_shared());
        matches!(locked, Ok(Err(fs::TryLockError::WouldBlock)))
    };
    let root = root.filter(|it| !is_locked(it));
    let Some((root, Ok(disk))) = root.map(|it| (it.display(), RealDisk::open_read_only(it))) else {
        return Ok(());
    };
    match highwater_log::needs_replay(&Disk::new(disk)) {
        Ok(false) => Ok(()),
        Ok(true) => Err(ToolError::failed(format!(
            "the logs in {root} may lack acknowledged records, because its journal has not been \
             replayed since a crash or a disk error. Run `highwater start --data-dir {root}` \
             with the broker's usual settings, which replays it even if the other brokers are down. \
             Then stop the broker and try again."
        ))),
        Err(error) => Err(ToolError::failed(format!(
            "cannot read the journal of {root}: {error}."
        ))),
    }
}

/// Rejects a parent directory of several data directories, and suggests one of them.
pub(crate) fn reject_cluster_directory(dir: &Path) -> Result<(), ToolError> {
    let Some(one) = data_directory_in(dir) else {
        return Ok(());
    };
    Err(ToolError::failed(format!(
        "{} is not a data directory, but contains some. Specify one of them, such as {}.",
        dir.display(),
        one.display()
    )))
}
