//! `highwater group`: list and describe. The commands that change groups are in `group/`.

mod change;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use serde_json::json;

use super::ListArgs;
use super::each::describe_each;
use super::failure::Failure;
use super::output;
use crate::client::{Client, ClientError, Group, GroupDetail, OffsetSpec};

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
unknown, as when its leader is unavailable. In JSON both are null.";

const DESCRIBE_EXAMPLES: &str = "\
Examples:
  highwater group describe billing
  highwater group describe billing shipping
  highwater group describe billing -o json | jq '.[0].lag'";

/// The `group` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum GroupCommand {
    /// List the consumer groups with their lag.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show members, committed offsets and lag of groups.
    #[command(after_help = DESCRIBE_EXAMPLES)]
    Describe(DescribeArgs),
    /// Reset the committed offsets of a group.
    #[command(after_help = change::RESET_EXAMPLES)]
    Reset(change::ResetArgs),
    /// Delete groups and their committed offsets.
    #[command(after_help = change::DELETE_EXAMPLES)]
    Delete(change::DeleteArgs),
}

/// Arguments of `group describe`.
#[derive(Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    list: ListArgs,
    /// The groups.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

/// Runs a group command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: GroupCommand) -> Result<(), Failure> {
    match command {
        GroupCommand::List(args) => list(&args),
        GroupCommand::Describe(args) => describe(&args),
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
    let json = |group: &Group| {
        json!({
            "name": group.name,
            "state": group.state,
            "protocol": group.protocol,
            "lag": group.lag,
        })
    };
    let json = list.groups.iter().map(json).collect();
    let row = |group: Group| {
        let lag = match (group.lag, group.committed) {
            (Some(lag), _) => lag.to_string(),
            (None, Some(committed)) if committed.is_empty() => "-".to_owned(),
            (None, _) => "?".to_owned(),
        };
        vec![group.name, group.state, group.protocol, lag]
    };
    let rows: Vec<_> = list.groups.into_iter().map(row).collect();
    let header = ["name", "state", "protocol", "lag"];
    Ok(output::print(args.output, &json, &header, &rows)?)
}

fn describe(args: &DescribeArgs) -> Result<(), Failure> {
    let mut client = args.list.bootstrap.connect()?;
    describe_each(&args.groups, args.list.output, |name| {
        let group = existing(&mut client, name)?;
        let rows = rows(&mut client, &group)?;
        Ok((to_json(&group, &rows), to_text(&group, &rows)))
    })
}

fn existing(client: &mut Client, name: &str) -> Result<GroupDetail, Failure> {
    let group = client.group(name)?;
    if is_missing(&group) {
        return Err(Failure::failed(format!(
            "group {name:?} does not exist. `highwater group list` shows the groups."
        )));
    }
    Ok(group)
}

/// Whether the group does not exist. DescribeGroups reports an unknown group as `Dead`.
fn is_missing(group: &GroupDetail) -> bool {
    group.state == "Dead" && group.committed.is_empty()
}

/// A group's committed offset, end offset and assigned member for one partition.
struct Row {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    member: Option<String>,
}

impl Row {
    /// The consumer lag. `None` if the committed offset is past the log end, which means that the
    /// log lost records or was recreated.
    fn lag(&self) -> Option<i64> {
        Some(self.end? - self.committed?).filter(|lag| *lag >= 0)
    }
}

/// The sum of the known lags; `None` if none is known.
fn lag(rows: &[Row]) -> Option<i64> {
    rows.iter()
        .filter_map(Row::lag)
        .reduce(|sum, lag| sum + lag)
}

fn rows(client: &mut Client, group: &GroupDetail) -> Result<Vec<Row>, Failure> {
    let mut owners = BTreeMap::new();
    for member in &group.members {
        for assigned in &member.assigned {
            owners.insert(assigned.clone(), member.id.clone());
        }
    }
    let places: BTreeSet<_> = group
        .committed
        .keys()
        .chain(owners.keys())
        .cloned()
        .collect();
    let mut ends = BTreeMap::new();
    let topics: BTreeSet<&String> = places.iter().map(|(topic, _)| topic).collect();
    for name in topics {
        let (cluster, topic) = match client.topic(name, false) {
            Ok(found) => found,
            // The topic has been deleted: show its committed offsets without end offsets.
            Err(ClientError::Rejected { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        for (partition, end) in client.known_offsets(&cluster, &topic, OffsetSpec::End)? {
            ends.insert((name.clone(), partition), end);
        }
    }
    let row = |place: (String, i32)| Row {
        committed: group.committed.get(&place).copied(),
        end: ends.get(&place).copied(),
        member: owners.get(&place).cloned(),
        topic: place.0,
        partition: place.1,
    };
    Ok(places.into_iter().map(row).collect())
}

fn to_json(group: &GroupDetail, rows: &[Row]) -> serde_json::Value {
    let member = |member: &crate::client::GroupMember| {
        json!({
            "id": member.id,
            "instance": member.instance,
            "client": member.client,
            "host": member.host,
        })
    };
    let partition = |row: &Row| {
        json!({
            "topic": row.topic,
            "partition": row.partition,
            "committed_offset": row.committed,
            "end_offset": row.end,
            "lag": row.lag(),
            "member": row.member,
        })
    };
    json!({
        "name": group.name,
        "state": group.state,
        "assignor": group.assignor,
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "partitions": rows.iter().map(partition).collect::<Vec<_>>(),
        "lag": lag(rows),
    })
}

fn to_text(group: &GroupDetail, rows: &[Row]) -> String {
    let shown = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
    let lag = shown(lag(rows));
    let (name, state, members) = (&group.name, &group.state, group.members.len());
    let mut text = format!("{name}  {state}  members {members}  lag {lag}\n");
    let cells: Vec<_> = rows
        .iter()
        .map(|row| {
            vec![
                row.topic.clone(),
                row.partition.to_string(),
                shown(row.committed),
                shown(row.end),
                shown(row.lag()),
                row.member.clone().unwrap_or_else(|| "-".to_owned()),
            ]
        })
        .collect();
    let header = ["topic", "partition", "committed", "end", "lag", "member"];
    text.push_str(&output::table(&header, &cells));
    if !group.members.is_empty() {
        let cells: Vec<_> = group
            .members
            .iter()
            .map(|member| {
                let instance = member.instance.clone().unwrap_or_else(|| "-".to_owned());
                vec![
                    member.id.clone(),
                    instance,
                    member.client.clone(),
                    member.host.clone(),
                ]
            })
            .collect();
        text.push('\n');
        text.push_str(&output::table(
            &["member", "instance", "client", "host"],
            &cells,
        ));
    }
    text
}
