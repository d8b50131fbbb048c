//! `highwater log diff`: compares the replicas in two directories record by record.

use std::path::PathBuf;

use clap::Args;
use highwater_log::{Comparison, DifferenceKind, Side};
use highwater_tools::diff::{Unmatched, compare};
use serde_json::{Value, json};

use super::super::failure::{Failure, exit};
use super::super::output::{self, Output};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater log diff highwater-cluster/node-1 highwater-cluster/node-2
  highwater log diff node-1/orders-0 node-2/orders-0
  highwater log diff node-1 node-2 -o json | jq '.partitions[] | select(.difference != null)'

Compares the offset range that both replicas cover, from the later log start to the earlier log
end. For a complete comparison stop the brokers first: a running replica may lack the newest
records. A partition present in only one directory is not a difference, because not every broker
hosts every partition. Exit code 6 if a record differs.";

/// Arguments of `log diff`.
#[derive(Args)]
pub struct DiffArgs {
    /// A data directory or a partition directory.
    left: PathBuf,
    /// The corresponding directory of another broker.
    right: PathBuf,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

pub(super) fn run(args: &DiffArgs) -> Result<(), Failure> {
    super::note_tiered(&args.left);
    let compared = compare(&args.left, &args.right)?;
    let (mut rows, mut json, mut differ) = (Vec::new(), Vec::new(), Vec::new());
    for (name, found) in &compared.partitions {
        let verdict = verdict(found);
        if found.difference.is_some() {
            differ.push(format!("{name}: {verdict}"));
        }
        rows.push(vec![
            name.to_owned(),
            found.start.to_string(),
            found.end.to_string(),
            verdict,
        ]);
        json.push(to_json(name, found));
    }
    let (only_left, only_right) = (&compared.only_left, &compared.only_right);
    for (unmatched, side) in [(only_left, Side::Left), (only_right, Side::Right)] {
        let row = |one: &Unmatched| {
            let dash = || "-".to_owned();
            let mut verdict = format!("only {}", place(side));
            if one.is_name_reused {
                verdict.push_str("; the other has a different topic of this name");
            }
            vec![one.name.clone(), dash(), dash(), verdict]
        };
        rows.extend(unmatched.iter().map(row));
    }
    let names = |all: &[Unmatched]| -> Value { all.iter().map(|one| &*one.name).collect() };
    let json = json!({
        "partitions": json,
        "only_left": names(only_left),
        "only_right": names(only_right),
    });
    let header = ["partition", "from", "to", "verdict"];
    output::print(args.output, &json, &header, &rows)?;
    if differ.is_empty() {
        return Ok(());
    }
    Err(Failure {
        code: exit::CORRUPT,
        message: format!(
            "replicas differ:\n  {}\nAcknowledged records are identical on all replicas in the \
             ISR. Beyond those, a stopped broker may have records that it truncates at its next \
             startup. A corrupt record counts as missing: check with `highwater log verify`.",
            differ.join("\n  ")
        ),
    })
}

fn verdict(found: &Comparison) -> String {
    match &found.difference {
        Some(difference) => format!("offset {}: {}", difference.offset, how(&difference.kind)),
        None if found.boundaries.is_empty() => "equal".to_owned(),
        None => format!(
            "equal records, different boundaries in {}",
            output::count(found.boundaries.len() as u64, "segment")
        ),
    }
}

fn how(what: &DifferenceKind) -> String {
    match what {
        DifferenceKind::Epoch { left, right } => {
            format!("leader epoch {left} in the first directory, {right} in the second")
        }
        DifferenceKind::Bytes => "content differs".to_owned(),
        DifferenceKind::Missing(side) => format!("missing {}", place(*side)),
    }
}

fn place(side: Side) -> &'static str {
    match side {
        Side::Left => "in the first directory",
        Side::Right => "in the second directory",
    }
}

fn to_json(name: &str, found: &Comparison) -> Value {
    let difference = found
        .difference
        .as_ref()
        .map(|difference| json!({"offset": difference.offset.0, "how": how(&difference.kind)}));
    let borders = found.boundaries.iter();
    let borders = borders.map(|(at, side)| json!({"offset": at.0, "only": place(*side)}));
    json!({
        "partition": name,
        "start": found.start.0,
        "end": found.end.0,
        "difference": difference,
        "borders": borders.collect::<Vec<_>>(),
    })
}
