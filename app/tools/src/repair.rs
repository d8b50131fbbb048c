//! Finds corrupt sealed segments, and replaces them with copies from another broker's directory.

use std::fs;
use std::path::Path;

use highwater_log::ReplaceError;
use highwater_real_runtime::disk::{OpenError, RealDisk};
use highwater_real_runtime::runtime::on_core;
use highwater_runtime::Disk;

use crate::ToolError;
use crate::diff::check_same_cluster;
use crate::logs::{reject_cluster_directory, reject_unreplayed};
use crate::sealed::{Compared, Sealed, SealedError, copy};

/// The result of [`repair`].
#[derive(Debug)]
pub struct Repaired {
    /// The number of sealed segments that were checked.
    pub checked_count: usize,
    /// The corrupt ones, each with the outcome of its replacement.
    pub corrupt: Vec<(Compared, Result<(), RepairError>)>,
}

/// Why a segment could not be repaired, and what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The copy is missing or corrupt, or could not be written.
    #[error("{0}. Try another broker's directory.")]
    Replace(#[from] ReplaceError),
    /// No checksum is recorded.
    #[error(
        "neither directory's metadata has a checksum for this segment, so no copy can be verified. \
         Start the broker: it repairs the segment from the other replicas when a client reads it, \
         or otherwise within log.scrub.interval.seconds."
    )]
    Unrecorded,
    /// The partition has one replica.
    #[error(
        "the partition has no other replica to copy from. Restore the file from a backup of this \
         directory."
    )]
    NotReplicated,
}

/// Checks every sealed segment of the data directory `dir`, on which a broker may be running.
///
/// # Errors
/// If the directory or its metadata cannot be read.
pub fn scrub(dir: &Path) -> Result<Vec<Compared>, ToolError> {
    reject_cluster_directory(dir)?;
    reject_unreplayed(dir)?;
    let sealed = Sealed::open(dir).map_err(|error| failure(dir, error))?;
    sealed
        .compare()
        .map_err(|error| ToolError::failed(error.to_string()))
}

/// Repairs the data directory `dir` of a stopped broker from the data directory `source`.
///
/// # Errors
/// If a directory cannot be read, `dir` is in use, or the two are of different clusters.
pub fn repair(dir: &Path, source: &Path) -> Result<Repaired, ToolError> {
    // Open read-only first: opening for writing would create the directory and its lock file.
    reject_cluster_directory(dir)?;
    reject_unreplayed(dir)?;
    reject_cluster_directory(source)?;
    drop(Sealed::open(dir).map_err(|error| failure(dir, error))?);
    let from = RealDisk::open_read_only(source)
        .map(Disk::new)
        .map_err(|error| failure(source, error.into()))?;
    if fs::canonicalize(dir)? == fs::canonicalize(source)? {
        return Err(ToolError::usage(
            "source and target are the same directory: pass another broker's directory to --from",
        ));
    }
    let to = RealDisk::open(dir)
        .map(Disk::new)
        .map_err(|error| match error {
            OpenError::Locked { pid, .. } => ToolError::failed(format!(
                "a broker is running on {} (pid {pid}) and repairs itself from the other replicas. \
             Stop it to repair the directory offline. Nothing was changed.",
                dir.display()
            )),
            other => ToolError::failed(other.to_string()),
        })?;
    check_same_cluster(&to, &from)?;
    let sealed = Sealed::over(to.clone(), dir).map_err(|error| failure(dir, error))?;
    let sealed = sealed.with_records_of(&from);
    let all = sealed
        .compare()
        .map_err(|error| ToolError::failed(error.to_string()))?;
    let (checked_count, mut corrupt) = (all.len(), Vec::new());
    for one in all.into_iter().filter(|one| one.corruption.is_some()) {
        let outcome = replace(&sealed, (&from, &to), &one)?;
        corrupt.push((one, outcome));
    }
    Ok(Repaired {
        checked_count,
        corrupt,
    })
}

/// Replaces one segment. The inner error is the reason why it was left unchanged.
fn replace(
    sealed: &Sealed,
    (from, to): (&Disk, &Disk),
    one: &Compared,
) -> Result<Result<(), RepairError>, ToolError> {
    let Some(record) = one.record else {
        let is_replicated = sealed.is_replicated(one);
        return Ok(Err(if is_replicated {
            RepairError::Unrecorded
        } else {
            RepairError::NotReplicated
        }));
    };
    let copied = on_core(copy(from, to, one, record))?;
    Ok(copied.map_err(RepairError::from))
}

/// The failure for a directory whose segments cannot be checked.
fn failure(dir: &Path, error: SealedError) -> ToolError {
    match error {
        // The error's own message mentions a flag that only `start` has.
        SealedError::Open(OpenError::Failed { why, .. }) => ToolError::failed(format!(
            "cannot read {}: {why}. Specify a broker's data directory.",
            dir.display()
        )),
        other => ToolError::failed(other.to_string()),
    }
}
