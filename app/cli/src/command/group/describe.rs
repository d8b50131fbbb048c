//! `highwater group describe`: the members, assignments, offsets and settings of groups.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use highwater_client::kafka::{
    Client, ClientError, Config, ConfigResource, GroupDetail, GroupMember, OffsetSpec,
};
use serde_json::json;

use super::super::each::describe_each;
use super::super::failure::Failure;
use super::super::{ListArgs, output};
use super::existing;
use crate::units::setting::to_readable;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater group describe billing
  highwater group describe billing shipping
  highwater group describe billing -o json | jq '.[0].lag'

In a group of type consumer, TARGET is the member to which a partition is moving, or - if it stays.";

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
        Ok((
            to_json(&group, &rows, &configs),
            to_text(&group, &rows, &configs),
        ))
    })
}

/// The settings of a consumer group; none for a classic group, or if the user may not see them.
fn configs(client: &mut Client, group: &GroupDetail) -> Result<Vec<Config>, ClientError> {
    if group.epochs.is_none() {
        return Ok(Vec::new());
    }
    match client.configs(ConfigResource::Group(&group.name)) {
        Err(error) if error.is_rejection() => Ok(Vec::new()),
        result => result,
    }
}

/// A group's committed offset, end offset and assigned member for one partition.
struct Row {
    topic: String,
    partition: i32,
    committed: Option<i64>,
    end: Option<i64>,
    member: Option<String>,
    /// The owner in the target assignment of a consumer group.
    target: Option<String>,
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
    let (mut owners, mut targets) = (BTreeMap::new(), BTreeMap::new());
    for member in &group.members {
        for assigned in &member.assigned {
            owners.insert(assigned.clone(), member.id.clone());
        }
        for target in member.target.iter().flatten() {
            targets.insert(target.clone(), member.id.clone());
        }
    }
    let places: BTreeSet<_> = group
        .committed
        .keys()
        .chain(owners.keys())
        .chain(targets.keys())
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
        target: targets.get(&place).cloned(),
        topic: place.0,
        partition: place.1,
    };
    Ok(places.into_iter().map(row).collect())
}

/// The type of a group, or the `group.protocol` of a member.
fn protocol(is_classic: bool) -> &'static str {
    if is_classic { "classic" } else { "consumer" }
}

fn to_json(group: &GroupDetail, rows: &[Row], configs: &[Config]) -> serde_json::Value {
    let member = |member: &GroupMember| {
        json!({
            "id": member.id,
            "instance": member.instance,
            "client": member.client,
            "host": member.host,
            "protocol": protocol(member.is_classic),
            "epoch": member.epoch,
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
            "target_member": row.target,
        })
    };
    let config = |it: &Config| json!({"name": it.name, "value": it.value, "source": it.source});
    json!({
        "name": group.name,
        "type": protocol(group.epochs.is_none()),
        "state": group.state,
        "assignor": group.assignor,
        "epoch": group.epochs.map(|it| it.group),
        "assignment_epoch": group.epochs.map(|it| it.assignment),
        "members": group.members.iter().map(member).collect::<Vec<_>>(),
        "partitions": rows.iter().map(partition).collect::<Vec<_>>(),
        "lag": lag(rows),
        "configs": configs.iter().map(config).collect::<Vec<_>>(),
    })
}

fn to_text(group: &GroupDetail, rows: &[Row], configs: &[Config]) -> String {
    let (name, state, members) = (&group.name, &group.state, group.members.len());
    let mut text = format!(
        "{name}  {state}  members {members}  lag {}\n",
        shown(lag(rows))
    );
    if let Some(epochs) = group.epochs {
        text.push_str(&format!(
            "type consumer  assignor {}  epoch {}  assignment epoch {}\n",
            group.assignor, epochs.group, epochs.assignment
        ));
    }
    let is_consumer = group.epochs.is_some();
    let mut tables = vec![partition_table(rows, is_consumer)];
    if !group.members.is_empty() {
        tables.push(member_table(&group.members, is_consumer));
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

fn partition_table(rows: &[Row], is_consumer: bool) -> String {
    let mut header = vec!["topic", "partition", "committed", "end", "lag", "member"];
    header.extend(is_consumer.then_some("target"));
    let cells = |row: &Row| {
        let target = row.target.as_deref().filter(|_| row.target != row.member);
        let mut cells = vec![
            row.topic.clone(),
            row.partition.to_string(),
            shown(row.committed),
            shown(row.end),
            shown(row.lag()),
            row.member.as_deref().unwrap_or("-").to_owned(),
            target.unwrap_or("-").to_owned(),
        ];
        cells.truncate(header.len());
        cells
    };
    output::table(&header, &rows.iter().map(cells).collect::<Vec<_>>())
}

fn member_table(members: &[GroupMember], is_consumer: bool) -> String {
    let mut header = vec!["member", "instance", "client", "host"];
    if is_consumer {
        header.extend(["protocol", "epoch"]);
    }
    let cells = |member: &GroupMember| {
        let mut cells = vec![
            member.id.clone(),
            member.instance.as_deref().unwrap_or("-").to_owned(),
            member.client.clone(),
            member.host.clone(),
            protocol(member.is_classic).to_owned(),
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
