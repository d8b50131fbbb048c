//! `highwater group describe`: the members, assignments, offsets and settings of groups.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use highwater_client::kafka::{
    Client, ClientError, Config, ConfigResource, GroupDetail, GroupMember, GroupType, OffsetSpec,
};
use serde::Serialize;
use serde_json::json;

use super::super::each::describe_each;
use super::super::failure::Failure;
use super::super::terminal::printable;
use super::super::{ListArgs, output};
use super::dead_letters::DeadLetters;
use super::existing;
use crate::units::setting::to_readable;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater group describe billing
  highwater group describe billing shipping
  highwater group describe billing -o json | jq '.[0].lag'

In a group of type consumer, TARGET is the member to which a partition is moving, or - if it stays.
In a share group, no record below START is delivered again, and a partition can have several members.
RETRYING counts the records that have failed, and wait for their next delivery or are in it.";

/// Arguments of `group describe`.
#[derive(Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    list: ListArgs,
    /// The groups.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
}

pub(super) fn run(args: &DescribeArgs) -> Result<(), Failure> {
    let mut client = args.list.bootstrap.connect()?;
    describe_each(&args.groups, args.list.output, |name| {
        let group = existing(&mut client, name)?;
        let rows = rows(&mut client, &group)?;
        let configs = configs(&mut client, &group)?;
        let dead_letters = DeadLetters::of(&mut client, &configs);
        Ok((
            to_json(&group, &rows, &configs, dead_letters.as_ref()),
            to_text(&group, &rows, &configs, dead_letters.as_ref()),
        ))
    })
}

/// The settings for the group's type; none for a classic group, or if the user may not see them.
fn configs(client: &mut Client, group: &GroupDetail) -> Result<Vec<Config>, ClientError> {
    if group.epochs.is_none() {
        return Ok(Vec::new());
    }
    let applies = |it: &Config| {
        it.name.starts_with(group.group_type.name())
            || group.group_type == GroupType::Share
                && it.name.starts_with("errors.deadletterqueue.")
    };
    match client.configs(ConfigResource::Group(&group.name)) {
        Err(error) if error.is_rejection() => Ok(Vec::new()),
        result => Ok(result?.into_iter().filter(applies).collect()),
    }
}

/// A group's committed offset, end offset and assigned members for one partition.
#[derive(Serialize)]
struct Row {
    topic: String,
    partition: i32,
    /// In a share group, the start offset.
    #[serde(rename = "committed_offset")]
    committed: Option<i64>,
    #[serde(rename = "end_offset")]
    end: Option<i64>,
    /// `None` also if the committed offset is past the log end, which means that the log lost
    /// records or was recreated.
    lag: Option<i64>,
    /// How many offsets of `lag` are deleted.
    deleted: Option<i64>,
    /// In a share group, the records that have failed and are not complete.
    #[serde(skip_serializing_if = "Option::is_none")]
    retrying: Option<u64>,
    /// At most one, except in a share group.
    members: Vec<String>,
    /// The owner in the target assignment of a consumer group.
    #[serde(rename = "target_member")]
    target: Option<String>,
}

/// The sum of the known lags; `None` if none is known.
fn lag(rows: &[Row]) -> Option<i64> {
    rows.iter()
        .filter_map(|row| row.lag)
        .reduce(|sum, lag| sum + lag)
}

fn rows(client: &mut Client, group: &GroupDetail) -> Result<Vec<Row>, Failure> {
    let (mut owners, mut targets) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
    for member in &group.members {
        for assigned in &member.assigned {
            owners
                .entry(assigned.clone())
                .or_default()
                .push(member.id.clone());
        }
        for target in member.target.iter().flatten() {
            targets.insert(target.clone(), member.id.clone());
        }
    }
    let keys: BTreeSet<_> = group
        .committed
        .keys()
        .chain(owners.keys())
        .chain(targets.keys())
        .cloned()
        .collect();
    let (mut starts, mut ends) = (BTreeMap::new(), BTreeMap::new());
    let topics: BTreeSet<&String> = keys.iter().map(|(topic, _)| topic).collect();
    for name in topics {
        let (cluster, topic) = match client.topic(name, false) {
            Ok(found) => found,
            // The topic has been deleted: show its committed offsets without end offsets.
            Err(ClientError::Rejected { .. }) => continue,
            Err(error) => return Err(error.into()),
        };
        for (all, spec) in [
            (&mut starts, OffsetSpec::Start),
            (&mut ends, OffsetSpec::End),
        ] {
            for (partition, offset) in client.known_offsets(&cluster, &topic, spec)? {
                all.insert((name.clone(), partition), offset);
            }
        }
    }
    let lag = |key: &(String, i32)| match group.group_type {
        GroupType::Share => group.share_lags.get(key).copied(),
        _ => Some(ends.get(key)? - group.committed.get(key)?).filter(|lag| *lag >= 0),
    };
    let deleted =
        |key: &(String, i32)| Some((lag(key)? - (ends.get(key)? - starts.get(key)?)).max(0));
    let row = |key: (String, i32)| Row {
        committed: group.committed.get(&key).copied(),
        end: ends.get(&key).copied(),
        lag: lag(&key),
        deleted: deleted(&key),
        retrying: group.retrying.get(&key).copied(),
        members: owners.get(&key).cloned().unwrap_or_default(),
        target: targets.get(&key).cloned(),
        topic: key.0,
        partition: key.1,
    };
    Ok(keys.into_iter().map(row).collect())
}

fn to_json(
    group: &GroupDetail,
    rows: &[Row],
    configs: &[Config],
    dead_letters: Option<&DeadLetters>,
) -> serde_json::Value {
    let partition = |row: &Row| {
        let member = row
            .members
            .last()
            .filter(|_| group.group_type != GroupType::Share);
        output::extended(row, json!({"member": member}))
    };
    json!({
        "name": group.name,
        "type": group.group_type.name(),
        "state": group.state,
        "assignor": group.assignor,
        "epoch": group.epochs.map(|it| it.group),
        "assignment_epoch": group.epochs.map(|it| it.assignment),
        "members": group.members,
        "partitions": rows.iter().map(partition).collect::<Vec<_>>(),
        "lag": lag(rows),
        "configs": configs,
        "dead_letters": dead_letters,
    })
}

fn to_text(
    group: &GroupDetail,
    rows: &[Row],
    configs: &[Config],
    dead_letters: Option<&DeadLetters>,
) -> String {
    let (name, state, members) = (printable(&group.name), &group.state, group.members.len());
    let mut text = format!(
        "{name}  {state}  members {members}  lag {}\n",
        shown(lag(rows))
    );
    if let deleted @ 1.. = rows.iter().filter_map(|row| row.deleted).sum::<i64>() {
        text.push_str(&format!(
            "warning: {deleted} offsets of the lag are deleted\n"
        ));
    }
    if let Some(epochs) = group.epochs {
        text.push_str(&format!(
            "type {}  assignor {}  epoch {}  assignment epoch {}\n",
            group.group_type.name(),
            group.assignor,
            epochs.group,
            epochs.assignment
        ));
    }
    if let Some(DeadLetters {
        topic,
        records,
        problem,
    }) = dead_letters
    {
        let topic = printable(topic);
        text.push_str(&format!(
            "dead-letter topic {topic}  records {}\n",
            shown(*records)
        ));
        text.extend(
            problem
                .iter()
                .map(|it| format!("warning: {}\n", printable(it))),
        );
    }
    let mut tables = vec![partition_table(rows, group.group_type)];
    if !group.members.is_empty() {
        tables.push(member_table(&group.members, group.epochs.is_some()));
    }
    if !configs.is_empty() {
        let row = |config: &Config| {
            let value = to_readable(&config.name, config.value.as_deref().unwrap_or("-"));
            vec![config.name.clone(), value, config.source.to_owned()]
        };
        let cells: Vec<_> = configs.iter().map(row).collect();
        tables.push(output::table(&["setting", "value", "set by"], &cells));
    }
    text + &tables.join("\n")
}

fn partition_table(rows: &[Row], group_type: GroupType) -> String {
    let mut header = match group_type {
        GroupType::Share => vec![
            "topic",
            "partition",
            "start",
            "end",
            "lag",
            "members",
            "retrying",
        ],
        _ => vec!["topic", "partition", "committed", "end", "lag", "member"],
    };
    header.extend((group_type == GroupType::Consumer).then_some("target"));
    let cells = |row: &Row| {
        let target = row
            .target
            .as_deref()
            .filter(|_| row.target.as_ref() != row.members.last());
        let mut cells = vec![
            row.topic.clone(),
            row.partition.to_string(),
            shown(row.committed),
            shown(row.end),
            shown(row.lag),
            match group_type {
                GroupType::Share => row.members.len().to_string(),
                _ => row.members.last().map_or("-", String::as_str).to_owned(),
            },
            match group_type {
                GroupType::Share => shown(row.retrying.map(u64::cast_signed)),
                _ => target.unwrap_or("-").to_owned(),
            },
        ];
        cells.truncate(header.len());
        cells
    };
    output::table(&header, &rows.iter().map(cells).collect::<Vec<_>>())
}

fn member_table(members: &[GroupMember], has_epochs: bool) -> String {
    let mut header = vec!["member", "instance", "client", "host"];
    if has_epochs {
        header.extend(["protocol", "epoch"]);
    }
    let cells = |member: &GroupMember| {
        let mut cells = vec![
            member.id.clone(),
            member.instance.as_deref().unwrap_or("-").to_owned(),
            member.client.clone(),
            member.host.clone(),
            member.protocol.name().to_owned(),
            shown(member.epoch.map(i64::from)),
        ];
        cells.truncate(header.len());
        cells
    };
    output::table(&header, &members.iter().map(cells).collect::<Vec<_>>())
}

fn shown(number: Option<i64>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
}
