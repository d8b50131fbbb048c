//! `highwater group`: the list of groups. The other commands are in `group/`.

mod alter;
mod change;
mod dead_letters;
mod describe;

use clap::Subcommand;
use highwater_client::kafka::{Client, Group, GroupDetail};
use serde_json::json;

use super::failure::Failure;
use super::{ListArgs, output};

const EXAMPLES: &str = "\
Examples:
  highwater group list
  highwater group describe billing
  highwater group reset billing --topic orders --to @-1h --dry-run";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater group list
  highwater group list --bootstrap broker.example:9092
  highwater group list -o json | jq -r '.[] | select(.lag > 1000) | .name'

LAG is the number of offsets from the committed offsets to the ends, in the topics that you may
describe. It is - if the group has no committed offset there, and ? if the lag of a partition is
unknown, as when its leader is unavailable. In JSON both are null. The lag of a share group does not
include the records that are already accepted, rejected or archived.";

/// The `group` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum GroupCommand {
    /// List the consumer groups and share groups with their lag.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show members, committed offsets and lag of groups.
    #[command(after_help = describe::EXAMPLES)]
    Describe(describe::DescribeArgs),
    /// Change the settings of a group.
    #[command(after_help = alter::EXAMPLES)]
    Alter(alter::AlterArgs),
    /// Reset the committed offsets of a group, or the start offsets of a share group.
    #[command(after_help = change::RESET_EXAMPLES)]
    Reset(change::ResetArgs),
    /// Delete groups and their committed offsets.
    #[command(after_help = change::DELETE_EXAMPLES)]
    Delete(change::DeleteArgs),
}

/// Runs a group command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::List(args) => list(&args),
        GroupCommand::Describe(args) => describe::run(&args),
        GroupCommand::Alter(args) => alter::run(&args),
        GroupCommand::Reset(args) => change::reset(&args),
        GroupCommand::Delete(args) => change::delete(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let list = args.bootstrap.connect()?.groups()?;
    for (broker, error) in &list.failures {
        output::note(&format!(
            "The groups of broker {broker} are missing from the list: {error}"
        ));
    }
    let json = json!(list.groups);
    let row = |group: Group| {
        let lag = match (group.lag, group.committed) {
            (Some(lag), _) => lag.to_string(),
            (None, Some(committed)) if committed.is_empty() => "-".to_owned(),
            (None, _) => "?".to_owned(),
        };
        vec![
            group.name,
            group.group_type,
            group.state,
            group.protocol,
            lag,
        ]
    };
    let rows: Vec<_> = list.groups.into_iter().map(row).collect();
    let header = ["name", "type", "state", "protocol", "lag"];
    Ok(output::print(args.output, &json, &header, &rows)?)
}

fn existing(client: &mut Client, name: &str) -> Result<GroupDetail, Failure> {
    let group = client.group(name)?;
    if group.is_missing() {
        return Err(Failure::failed(format!(
            "group {name:?} does not exist. `highwater group list` shows the groups."
        )));
    }
    Ok(group)
}
