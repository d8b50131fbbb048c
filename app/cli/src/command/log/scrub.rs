//! `highwater log scrub`: compares sealed segments with the checksums in the directory's metadata.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use highwater_tools::repair::scrub;
use highwater_tools::sealed::Compared;
use serde_json::{Value, json};

use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater log scrub highwater-cluster/node-1
  highwater log scrub highwater-cluster/node-1 -o json | jq '.segments[] | select(.damage != null)'

Reads every sealed segment in full and compares it with the leader's checksum, as recorded in the
directory's own metadata. Safe to run while a broker is using the directory; a running broker also
scrubs periodically (log.scrub.interval.seconds). Exit code 6 if corruption is found; fix it with
`highwater log repair`.";

/// Arguments of `log scrub`.
#[derive(Args)]
pub struct ScrubArgs {
    /// A broker's data directory.
    #[arg(value_name = "DATA_DIR")]
    directory: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

pub(super) fn run(args: &ScrubArgs) -> Result<(), Failure> {
    super::note_tiered(&args.directory);
    let all = scrub(&args.directory)?;
    if all.is_empty() && args.output == Output::Table {
        writeln!(
            terminal::stdout(),
            "No segment is sealed yet, so nothing was compared; `highwater log verify` checks \
             active segments."
        )?;
        return Ok(());
    }
    let rows: Vec<Vec<String>> = all
        .iter()
        .map(|one| {
            let mut row = segment_cells(one);
            row.push(verdict(one).to_owned());
            row
        })
        .collect();
    let corruption: Vec<String> = all.iter().filter_map(corruption_text).collect();
    let segments: Vec<Value> = all.iter().map(to_json).collect();
    let header = ["partition", "segment", "from", "to", "verdict"];
    output::print(args.output, &json!({"segments": segments}), &header, &rows)?;
    if corruption.is_empty() {
        return Ok(());
    }
    Err(Failure {
        code: exit::CORRUPT,
        message: format!(
            "sealed segments in {} are corrupt:\n  {}\nIn a cluster, a running broker repairs them \
             from another replica. To repair a stopped broker: highwater log repair {} --from \
             OTHER_DATA_DIR",
            args.directory.display(),
            corruption.join("\n  "),
            args.directory.display(),
        ),
    })
}

/// The table cells that identify a segment.
pub(super) fn segment_cells(one: &Compared) -> Vec<String> {
    vec![
        one.directory.clone(),
        one.no.map_or_else(|| "-".to_owned(), |no| no.to_string()),
        one.start.to_string(),
        one.end.to_string(),
    ]
}

fn verdict(one: &Compared) -> &'static str {
    match (&one.corruption, &one.record) {
        (Some(_), _) => "CORRUPT",
        (None, Some(_)) => "good",
        (None, None) => "good, no checksum in metadata",
    }
}

/// Describes a segment's corruption in one sentence; `None` if the segment is intact.
pub(super) fn corruption_text(one: &Compared) -> Option<String> {
    let corruption = one.corruption.as_ref()?;
    let (dir, start, end) = (&one.directory, one.start, one.end);
    Some(match one.no {
        Some(no) => format!("{dir}/{no}.msg: {corruption}"),
        None => format!("{dir}: the records [{start}, {end}) are missing (file not found)"),
    })
}

fn to_json(one: &Compared) -> Value {
    json!({
        "partition": one.directory,
        "segment": one.no.map(|no| no.0),
        "start": one.start.0,
        "end": one.end.0,
        "on_record": one.record.is_some(),
        "damage": one.corruption.as_ref().map(ToString::to_string),
    })
}
