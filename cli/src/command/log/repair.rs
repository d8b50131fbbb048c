//! `highwater log repair`: replaces corrupt sealed segments with copies from another broker's data
//! directory.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use highwater_log::ReplaceError;
use highwater_real_runtime::disk::{OpenError, RealDisk};
use highwater_real_runtime::runtime::on_core;
use highwater_runtime::Disk;
use serde_json::json;

use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};
use super::diff::check_same_cluster;
use super::reject_cluster_directory;
use super::scrub::{corruption_text, failure, segment_cells};
use crate::sealed::{Compared, Sealed, copy};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater log repair node-1 --from node-2
  highwater log repair /var/lib/highwater --from /mnt/copy-of-another-broker

Use this on a stopped broker; a running broker repairs itself. Only corrupt or missing sealed
segments are replaced, each with a copy that is byte-identical to the leader's. Nothing else is
modified. The source directory may be in use by a running broker. Exit code 6 if a sealed segment
cannot be repaired. The last segment of each log is not checked: use `highwater log verify` for
that.";

/// Arguments of `log repair`.
#[derive(Args)]
pub struct RepairArgs {
    /// The data directory to repair.
    #[arg(value_name = "DATA_DIR")]
    directory: PathBuf,
    /// The data directory of another broker of the cluster, or a copy of it.
    #[arg(long, value_name = "OTHER_DATA_DIR")]
    from: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Why a segment could not be repaired, and what to do about it.
#[derive(Debug, thiserror::Error)]
enum RepairError {
    #[error("{0}. Try another broker's directory.")]
    Replace(#[from] ReplaceError),
    #[error(
        "neither directory's metadata has a checksum for this segment, so no copy can be verified. \
         Start the broker: it repairs the segment from the other replicas when a client reads it, \
         or otherwise within log.scrub.interval.seconds."
    )]
    Unrecorded,
    #[error(
        "the partition has no other replica to copy from. Restore the file from a backup of this \
         directory."
    )]
    NotReplicated,
}

pub(super) fn run(args: &RepairArgs) -> Result<(), Failure> {
    // Open read-only first: opening for writing would create the directory and its lock file.
    let dir = &args.directory;
    reject_cluster_directory(dir)?;
    reject_cluster_directory(&args.from)?;
    drop(Sealed::open(dir).map_err(|error| failure(dir, error))?);
    let from = RealDisk::open_read_only(&args.from)
        .map(Disk::new)
        .map_err(|error| failure(&args.from, error.into()))?;
    if fs::canonicalize(dir)? == fs::canonicalize(&args.from)? {
        return Err(Failure::usage(
            "source and target are the same directory: pass another broker's directory to --from",
        ));
    }
    let to = RealDisk::open(dir)
        .map(Disk::new)
        .map_err(|error| match error {
            OpenError::Locked { pid, .. } => Failure::failed(format!(
                "a broker is running on {} (pid {pid}) and repairs itself from the other replicas. \
             Stop it to repair the directory offline. Nothing was changed.",
                dir.display()
            )),
            other => Failure::failed(other.to_string()),
        })?;
    check_same_cluster(&to, &from)?;
    let sealed = Sealed::over(to.clone(), dir).map_err(|error| failure(dir, error))?;
    let sealed = sealed.with_records_of(&from);
    let all = sealed
        .compare()
        .map_err(|error| Failure::failed(error.to_string()))?;
    let (mut rows, mut json, mut left) = (Vec::new(), Vec::new(), Vec::new());
    for one in all.iter().filter(|one| one.corruption.is_some()) {
        let why = repair(&sealed, (&from, &to), one)?.err();
        let why = why.map(|why| why.to_string());
        let result = why.as_ref().map_or("copied", |_| "NOT REPAIRED");
        let mut row = segment_cells(one);
        row.push(result.to_owned());
        rows.push(row);
        json.push(json!({
            "partition": one.directory,
            "segment": one.no.map(|no| no.0),
            "damage": one.corruption.as_ref().map(ToString::to_string),
            "copied": why.is_none(),
            "why_not": why,
        }));
        if let Some(why) = why {
            left.push(format!(
                "{}\n    {why}",
                corruption_text(one).unwrap_or_default()
            ));
        }
    }
    if rows.is_empty() && args.output == Output::Table {
        let checked = output::count(all.len() as u64, "sealed segment");
        writeln!(
            io::stdout(),
            "{checked} checked, no corruption found. Use `highwater log verify` to also check the \
             last segment of each partition."
        )?;
        return Ok(());
    }
    let header = ["partition", "segment", "from", "to", "result"];
    let json = json!({"checked": all.len(), "damaged": json});
    output::print(args.output, &json, &header, &rows)?;
    if left.is_empty() {
        return Ok(());
    }
    Err(Failure {
        code: exit::CORRUPT,
        message: format!(
            "not repaired from {}:\n  {}\nThe broker serves everything else.",
            args.from.display(),
            left.join("\n  ")
        ),
    })
}

/// Replaces one segment. The inner error is the reason why it was left unchanged.
fn repair(
    sealed: &Sealed,
    (from, to): (&Disk, &Disk),
    one: &Compared,
) -> Result<Result<(), RepairError>, Failure> {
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
