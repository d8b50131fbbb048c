//! `highwater topic delete-records`: advances a partition's log start offset.

use std::io::Write;

use clap::Args;
use highwater_client::admin::loss;
use highwater_client::kafka::OffsetSpec;

use super::super::confirm::confirm;
use super::super::failure::Failure;
use super::super::{Bootstrap, output};
use super::may_have_policy;
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater topic delete-records orders -p 0 --before 1000 --dry-run
  highwater topic delete-records orders -p 0 --before 1000 --yes
  highwater topic delete-records orders -p 0 --before end --yes";

/// Arguments of `topic delete-records`.
#[derive(Args)]
pub struct DeleteRecordsArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic.
    topic: String,
    /// The partition.
    #[arg(short, long)]
    partition: i32,
    /// The first offset to keep; `end` deletes all records.
    #[arg(long, value_name = "OFFSET|end", value_parser = before)]
    before: Before,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    Offset(i64),
    End,
}

fn before(text: &str) -> Result<Before, String> {
    match text {
        "end" => Ok(Before::End),
        _ => match text.parse() {
            Ok(offset) if offset >= 0 => Ok(Before::Offset(offset)),
            _ => Err("expected a non-negative offset or `end`".to_owned()),
        },
    }
}

pub(super) fn run(args: &DeleteRecordsArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let (cluster, topic) = client.topic_for(&args.topic, "delete")?;
    let (name, partition) = (&args.topic, args.partition);
    if topic.internal {
        return Err(Failure::failed(format!(
            "cannot delete records of {name}: the broker manages that topic."
        )));
    }
    if !may_have_policy(&mut client, name, "delete")? {
        return Err(Failure::failed(format!(
            "cannot delete records of {name}: its cleanup.policy does not include `delete`. Write \
             tombstones, or set cleanup.policy=compact,delete."
        )));
    }
    let mut edge = |spec| {
        let found = client.offsets(&cluster, &topic, &[partition], spec);
        found.map(|found| found.get(&partition).copied().unwrap_or(0))
    };
    let (start, end) = (edge(OffsetSpec::Start)?, edge(OffsetSpec::End)?);
    let until = match args.before {
        Before::Offset(offset) => offset,
        Before::End => end,
    };
    if until > end {
        return Err(Failure::failed(format!(
            "cannot delete up to offset {until}: the offset range of {name}-{partition} is \
             [{start}, {end})"
        )));
    }
    let records = u64::try_from(until - start).unwrap_or(0);
    // Those below the log start offset have no records that could be counted.
    let copies = if start > 0 && loss::may_have_unread_copies(&mut client, name) {
        ", and any unread MQTT messages from there that are kept beyond retention"
    } else {
        ""
    };
    let plan = format!(
        "{} of {name}-{partition} before offset {until}{copies}",
        output::count(records, "record")
    );
    if args.dry_run {
        writeln!(terminal::stdout(), "would delete {plan}")?;
        return Ok(());
    }
    confirm(args.yes, "delete", &plan, "nothing was deleted")?;
    let start = client.delete_records(&cluster, &topic, partition, until)?;
    writeln!(
        terminal::stdout(),
        "deleted {plan}; the log start offset is now {start}"
    )?;
    Ok(())
}
