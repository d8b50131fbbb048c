//! Runs a cluster recovery on real data directories, and reads and writes inventory files.

use std::fmt::Display;
use std::fs;
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use highwater_real_runtime::disk::{META_FILE, OpenError, RealDisk};
use highwater_real_runtime::runtime::{RealRuntime, on_core};
pub use highwater_recovery::{Corrections, Plan, Source};
use highwater_recovery::{Inventory, RecoveryError, Survivor, check_stopped, plan_recovery};
use highwater_types::{BrokerId, LevelRange};

use crate::ToolError;
use crate::logs::reject_cluster_directory;

/// Plans the recovery of `dirs` with the survivors in the `inventory_files`, and carries it out if
/// `confirm` returns true and no old node responds. See [`check_stopped`] for `assumed_stopped`.
///
/// # Errors
/// The error of `confirm`, or a [`ToolError`] that says what to do before the next attempt.
pub fn recover<E: From<ToolError>>(
    dirs: &[PathBuf],
    inventory_files: &[PathBuf],
    assumed_stopped: &[BrokerId],
    confirm: impl FnOnce(&Plan) -> Result<bool, E>,
) -> Result<Option<Corrections>, E> {
    let mut remote = Vec::new();
    for file in inventory_files {
        let content = fs::read(file).map_err(|error| failure(file, error))?;
        remote
            .extend(Inventory::decode_all(&content.into()).map_err(|error| failure(file, error))?);
    }
    let runtimes: Vec<_> = dirs.iter().map(|dir| lock(dir)).collect::<Result<_, _>>()?;
    let failed = |error: RecoveryError| ToolError::failed(format!("{error}."));
    let run = async {
        let mut local = Vec::new();
        for (dir, runtime) in dirs.iter().zip(&runtimes) {
            let opened = Survivor::open(runtime.handle(), LevelRange::RELEASED).await;
            local.push(opened.map_err(|error| failure(dir, error))?);
        }
        let plan = plan_recovery(&local, remote).map_err(failed)?;
        let runtime = runtimes[0].handle();
        let check = || check_stopped(&runtime, &plan, assumed_stopped);
        check().await.map_err(failed)?;
        if !confirm(&plan)? {
            return Ok(None);
        }
        // The question may have been open for long.
        check().await.map_err(failed)?;
        let corrections = highwater_recovery::recover(local, &plan).await;
        Ok(Some(corrections.map_err(failed)?))
    };
    on_core(run).map_err(ToolError::from)?
}

/// Writes the inventories of `plan` to the new `file`, which only its owner can read.
///
/// # Errors
/// If the file exists or cannot be written.
pub fn export(plan: &Plan, file: &Path) -> Result<(), ToolError> {
    let write = || {
        let mut out = fs::File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(file)?;
        out.write_all(&Inventory::encode_all(&plan.inventories))?;
        out.sync_all()
    };
    write().map_err(|error| failure(file, format!("{error}. Choose another file")))
}

fn lock(dir: &Path) -> Result<RealRuntime, ToolError> {
    reject_cluster_directory(dir)?;
    let meta = fs::metadata(dir.join(META_FILE)).map_err(|error| {
        failure(
            dir,
            format!("cannot read {META_FILE}: {error}. Pass a broker's data directory"),
        )
    })?;
    let owner = meta.uid();
    // SAFETY: `geteuid` has no arguments and cannot fail.
    if unsafe { libc::geteuid() } == 0 && owner != 0 {
        let why = format!(
            "the broker could not write to the files that root creates. Run the command as the \
             directory's owner: sudo -u '#{owner}' highwater cluster recover"
        );
        return Err(failure(dir, why));
    }
    let disk = RealDisk::open(dir).map_err(|error| match error {
        OpenError::Locked { pid, .. } => ToolError::failed(format!(
            "{} is in use by process {pid}. Stop all brokers of the cluster, and pass each \
             directory once. Nothing was changed.",
            dir.display()
        )),
        other => ToolError::failed(other.to_string()),
    })?;
    Ok(RealRuntime::new(disk)?)
}

fn failure(path: &Path, error: impl Display) -> ToolError {
    ToolError::failed(format!("{}: {error}.", path.display()))
}
