//! `highwater group reset` and `group delete`.

use std::io::Write;

use clap::Args;
use highwater_client::admin::reset::{ResetPlan, plan};
use highwater_client::kafka::GroupType;
use serde_json::json;

use super::super::Bootstrap;
use super::super::confirm::{accept_losses, confirm};
use super::super::each::each;
use super::super::failure::Failure;
use super::super::output::{self, Output};
use super::super::start_position::{self, StartPosition};
use super::existing;
use crate::command::terminal;

pub(super) const RESET_EXAMPLES: &str = "\
Examples:
  highwater group reset billing --topic orders --to start --dry-run
  highwater group reset billing --topic orders --to @-1h
  highwater group reset billing --topic orders -p 0 --to 1000

The group's consumers must be stopped. Like `consume --offset`, --to accepts start, end, OFFSET,
-COUNT (before the end) or @TIME. An offset that is out of range is clamped to the partition's start
or end. A share group gets all records from the new offset on, including those that it has accepted.";

pub(super) const DELETE_EXAMPLES: &str = "\
Examples:
  highwater group delete billing
  highwater group delete billing shipping --yes
  highwater group delete billing --dry-run";

/// Arguments of `group reset`.
#[derive(Args)]
pub struct ResetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The group; created if it does not exist.
    group: String,
    /// The topic whose offsets are reset.
    #[arg(long)]
    topic: String,
    /// Reset only these partitions; may be repeated.
    #[arg(short, long = "partition", value_name = "PARTITION")]
    partitions: Vec<i32>,
    /// The position to reset to.
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true, value_parser = start_position::parse)]
    to: StartPosition,
    /// If the group does not exist, create it as a share group.
    #[arg(long)]
    share: bool,
    /// Do not ask for confirmation before skipping unread records.
    #[arg(short, long)]
    yes: bool,
    /// Show the new offsets without committing them.
    #[arg(long)]
    dry_run: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Arguments of `group delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The groups.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn reset(args: &ResetArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let ResetPlan {
        mut group, targets, ..
    } = plan(
        &mut client,
        &args.group,
        &args.topic,
        &args.partitions,
        args.to,
    )?;
    if args.share {
        if !group.is_missing() && group.group_type != GroupType::Share {
            return Err(Failure::failed(format!(
                "group {:?} is a {} group. Omit --share, or delete the group first.",
                group.name,
                group.group_type.name()
            )));
        }
        group.group_type = GroupType::Share;
    }
    let before = |index: i32| group.committed.get(&(args.topic.clone(), index)).copied();
    if !args.dry_run {
        let skipped = targets
            .iter()
            .filter_map(|(index, to)| u64::try_from(to - before(*index)?).ok());
        let loss = Some(skipped.sum()).filter(|it| *it > 0).map(|count| {
            let records = output::count(count, "unread record");
            format!(
                "Group {:?} skips up to {records} of topic {:?}.",
                args.group, args.topic
            )
        });
        accept_losses(loss.as_slice(), args.yes)?;
        client.set_offsets(&group, &args.topic, &targets)?;
    }
    let row = |(index, to): (&i32, &i64)| {
        let before = before(*index).map_or("-".to_owned(), |offset| offset.to_string());
        vec![
            args.topic.clone(),
            index.to_string(),
            before,
            to.to_string(),
        ]
    };
    let json = |(index, to): (&i32, &i64)| json!({"topic": args.topic, "partition": index, "before": before(*index), "offset": to});
    let rows: Vec<_> = targets.iter().map(row).collect();
    let becomes = if args.dry_run { "would be" } else { "now" };
    let header = ["topic", "partition", "before", becomes];
    output::print(
        args.output,
        &targets.iter().map(json).collect(),
        &header,
        &rows,
    )?;
    if group.is_missing() {
        warn_created(&args.group, args.dry_run);
    }
    Ok(())
}

/// Warns that the reset creates `group`, in case the name was mistyped.
fn warn_created(group: &str, is_dry_run: bool) {
    let text = if is_dry_run {
        format!("Group {group:?} does not exist and would be created.")
    } else {
        format!(
            "Group {group:?} did not exist and was created. If this was a mistake, run `highwater \
             group delete {group}`."
        )
    };
    // Ignore write errors: there is nowhere else to report them.
    let _ = writeln!(terminal::stderr(), "{text}");
}

pub(super) fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    each(&args.groups, |name| {
        let group = existing(&mut client, name)?;
        let offset = match group.group_type {
            GroupType::Share => "start offset",
            _ => "committed offset",
        };
        let plan = format!(
            "group {name:?} with {} and {}",
            output::count(group.members.len() as u64, "member"),
            output::count(group.committed.len() as u64, offset)
        );
        if args.dry_run {
            writeln!(terminal::stdout(), "would delete {plan}")?;
            return Ok(());
        }
        let outcome = format!("group {name:?} was not deleted");
        confirm(args.yes, "delete", &plan, &outcome)?;
        client.delete_group(name)?;
        writeln!(terminal::stdout(), "deleted {plan}")?;
        Ok(())
    })
}
