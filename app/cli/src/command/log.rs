//! `highwater log`: the subcommands, which are in `log/`. They need no broker, and only `repair`
//! modifies files.

mod diff;
mod dump;
mod mqtt;
mod repair;
mod scrub;
mod text;
mod verify;

use std::path::Path;

use clap::Subcommand;
use highwater_tools::ToolError;
use highwater_tools::logs::tiered_topics;

use super::failure::Failure;
use super::output;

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

/// Reports a partition that cannot be read; the command continues with the others.
fn print_error(error: &ToolError) {
    output::note(&format!("error: {error}"));
}

/// Says which topics have records that a command on `dir` does not see.
fn note_tiered(dir: &Path) {
    for topic in tiered_topics(dir) {
        output::note(&format!(
            "note: topic {topic} is tiered. This command reads only its local records, not those in \
             the object store."
        ));
    }
}
