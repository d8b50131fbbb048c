//! `highwater log repair`: replaces corrupt sealed segments with copies from another broker's data
//! directory.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use highwater_tools::repair::repair;
use serde_json::json;

use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};
use super::scrub::{corruption_text, segment_cells};
use crate::command::terminal;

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

pub(super) fn run(args: &RepairArgs) -> Result<(), Failure> {
    super::note_tiered(&args.directory);
    let repaired = repair(&args.directory, &args.from)?;
    let (mut rows, mut json, mut left) = (Vec::new(), Vec::new(), Vec::new());
    for (one, outcome) in &repaired.corrupt {
        let why = outcome.as_ref().err().map(ToString::to_string);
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
        let checked = output::count(repaired.checked_count as u64, "sealed segment");
        writeln!(
            terminal::stdout(),
            "{checked} checked, no corruption found. Use `highwater log verify` to also check the \
             last segment of each partition."
        )?;
        return Ok(());
    }
    let header = ["partition", "segment", "from", "to", "result"];
    let json = json!({"checked": repaired.checked_count, "damaged": json});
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
