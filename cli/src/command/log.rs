//! `highwater log`: the subcommands, which are in `log/`. They need no broker, and only `repair`
//! modifies files.

mod diff;
mod directory;
mod dump;
mod mqtt;
mod repair;
mod scrub;
mod stored;
mod text;
mod verify;

use std::path::Path;

use clap::Subcommand;
use highwater_real_runtime::disk::OpenError;

use super::failure::Failure;
use crate::inspect::{self, Logs, LogsError};

const EXAMPLES: &str = "\
Examples:
  highwater log verify highwater-data
  highwater log dump highwater-data/orders-0 --records
  highwater log verify /var/lib/kafka/data

All commands except `repair` are safe to run while a broker is using the directory.";

/// The `log` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum LogCommand {
    /// Print the batches and records in a directory of Highwater or Kafka.
    #[command(after_help = dump::EXAMPLES)]
    Dump(dump::DumpArgs),
    /// Verify all checksums and offsets in a directory of Highwater or Kafka.
    #[command(after_help = verify::EXAMPLES)]
    Verify(verify::VerifyArgs),
    /// Compare the replicas in two directories.
    #[command(after_help = diff::EXAMPLES)]
    Diff(diff::DiffArgs),
    /// Check sealed segments against the checksums in the cluster metadata.
    #[command(after_help = scrub::EXAMPLES)]
    Scrub(scrub::ScrubArgs),
    /// Replace corrupt sealed segments with copies from another broker's directory.
    #[command(after_help = repair::EXAMPLES)]
    Repair(repair::RepairArgs),
}

/// Runs a log command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: LogCommand) -> Result<(), Failure> {
    match command {
        LogCommand::Dump(args) => dump::run(&args),
        LogCommand::Verify(args) => verify::run(&args),
        LogCommand::Diff(args) => diff::run(&args),
        LogCommand::Scrub(args) => scrub::run(&args),
        LogCommand::Repair(args) => repair::run(&args),
    }
}

/// Rejects a parent directory of several data directories, and suggests one of them.
fn reject_cluster_directory(dir: &Path) -> Result<(), Failure> {
    let Some(one) = inspect::data_directory_in(dir) else {
        return Ok(());
    };
    Err(Failure::failed(format!(
        "{} is not a data directory, but contains some. Specify one of them, such as {}.",
        dir.display(),
        one.display()
    )))
}

fn open(dir: &Path) -> Result<Logs, Failure> {
    reject_cluster_directory(dir)?;
    Logs::open(dir).map_err(|error| {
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
        Failure::failed(text)
    })
}
