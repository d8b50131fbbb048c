//! `highwater version`: the release, the commit and the cluster levels of this binary.

use std::io::Write;

use clap::Args;
use highwater_types::{LevelRange, Release};
use serde_json::json;

use super::failure::Failure;
use super::output::{Output, print_json};
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater version
  highwater version -o json

This describes the binary. For the running brokers, use `highwater cluster upgrade status`.";

/// The arguments of `highwater version`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct VersionArgs {
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Prints the version. In JSON, `commit` is null if `build.rs` recorded none.
///
/// # Errors
/// If writing to standard output fails.
pub fn run(args: &VersionArgs) -> Result<(), Failure> {
    let Release { version, levels } = Release::current(LevelRange::RELEASED);
    let commit = Some(env!("RECORDED_COMMIT")).filter(|commit| !commit.is_empty());
    match args.output {
        Output::Table => writeln!(
            terminal::stdout(),
            "highwater {version}\ncommit: {}\ncluster levels: {levels}",
            commit.unwrap_or("not recorded")
        )?,
        Output::Json => print_json(&json!({
            "version": version,
            "commit": commit,
            "level_min": levels.min.0,
            "level_max": levels.max.0,
        }))?,
    }
    Ok(())
}
