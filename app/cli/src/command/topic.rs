//! `highwater topic`: list and describe. The commands that change topics are in `topic/`.

mod alter;
mod change;
mod delete_records;
mod skip_retained;

use clap::{Args, Subcommand};
use highwater_client::admin::loss::is_in_budget;
use highwater_client::kafka::{Client, ClientError, Config, ConfigResource, OffsetSpec};
use highwater_types::TopicId;
use serde_json::json;

use super::Bootstrap;
use super::each::describe_each;
use super::failure::Failure;
use super::output::{self, Output};
use crate::units::setting::{to_plain, to_readable};

const BUDGET_ENABLE: &str = "retention.budget.enable";

const EXAMPLES: &str = "\
Examples:
  highwater topic list
  highwater topic create orders -p 8 -c retention.ms=7d
  highwater topic alter orders -c retention.ms=1h -c retention.bytes=10GiB";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater topic list
  highwater topic list --internal
  highwater topic list -o json | jq -r '.[].name'

SIZE is the size of the leaders' logs; every further replica takes about as much again. It is ? if
a leader is unavailable, or without the right to describe the cluster.";

const DESCRIBE_EXAMPLES: &str = "\
Examples:
  highwater topic describe orders
  highwater topic describe orders payments
  highwater topic describe orders -o json | jq '.[0].partitions[].end_offset'

The table shows the durability setting, the retention or compaction settings that the topic's
cleanup.policy uses, and any setting that is not at its default. Use -o json to see all settings.
While a transaction is open, the column STABLE shows the last stable offset. SIZE is the size of
the leader's log, and needs the right to describe the cluster. An unknown value is shown as ?.";

/// The settings that are shown even at their defaults, for each value of `cleanup.policy`.
const POLICY_SETTINGS: [(&str, &[&str]); 2] = [
    ("delete", &["retention.bytes", "retention.ms"]),
    (
        "compact",
        &[
            "cleanup.policy",
            "delete.retention.ms",
            "min.cleanable.dirty.ratio",
            "min.compaction.lag.ms",
            "segment.ms",
        ],
    ),
];

/// The `topic` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum TopicCommand {
    /// List the topics.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show partitions, offsets and settings of topics.
    #[command(after_help = DESCRIBE_EXAMPLES)]
    Describe(DescribeArgs),
    /// Create topics.
    #[command(after_help = change::CREATE_EXAMPLES)]
    Create(change::CreateArgs),
    /// Delete topics and all their records.
    #[command(after_help = change::DELETE_EXAMPLES)]
    Delete(change::DeleteArgs),
    /// Change settings or the number of partitions of a topic.
    #[command(after_help = alter::EXAMPLES)]
    Alter(alter::AlterArgs),
    /// Delete the records of a partition before an offset.
    #[command(after_help = delete_records::EXAMPLES)]
    DeleteRecords(delete_records::DeleteRecordsArgs),
    /// Skip MQTT retained messages that cannot be copied.
    #[command(after_help = skip_retained::EXAMPLES)]
    SkipRetained(skip_retained::SkipRetainedArgs),
}

/// Arguments of `topic list`.
#[derive(Args)]
pub struct ListArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
    /// Include internal topics.
    #[arg(long)]
    internal: bool,
}

/// Arguments of `topic describe`.
#[derive(Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
}

/// Parses `KEY=VALUE`.
///
/// # Errors
/// When there is no `=`.
pub(super) fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    // As part of another setting's value, the secret would be stored and logged.
    if super::usage_error::names_secret(value) && value.contains('=') {
        return Err("the value contains another setting: give each its own argument".to_owned());
    }
    Ok((key.trim().to_owned(), value.to_owned()))
}

/// Parses the `KEY=VALUE` of a setting, and converts a value with a unit to a plain number.
///
/// # Errors
/// When there is no `=`, or the unit does not fit the setting.
pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = key_value(text)?;
    let value = to_plain(&key, &value).map_err(|error| error.to_string())?;
    Ok((key, value))
}

/// Runs a topic command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: TopicCommand) -> Result<(), Failure> {
    match command {
        TopicCommand::List(args) => list(&args),
        TopicCommand::Describe(args) => describe(&args),
        TopicCommand::Create(args) => change::create(&args),
        TopicCommand::Delete(args) => change::delete(&args),
        TopicCommand::Alter(args) => alter::run(&args),
        TopicCommand::DeleteRecords(args) => delete_records::run(&args),
        TopicCommand::SkipRetained(args) => skip_retained::run(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let mut cluster = client.cluster()?;
    cluster
        .topics
        .retain(|_, topic| args.internal || !topic.internal);
    let sizes = client.sizes(&cluster);
    let (mut rows, mut json) = (Vec::new(), Vec::new());
    for topic in cluster.topics.values() {
        let size = sizes.of_topic(topic);
        let replicas = topic
            .partitions
            .first()
            .map_or(0, |partition| partition.replicas.len());
        rows.push(vec![
            topic.name.clone(),
            topic.partitions.len().to_string(),
            replicas.to_string(),
            shown_size(size),
            shown_id(topic.id),
        ]);
        json.push(json!({
            "name": topic.name,
            "id": shown_id(topic.id),
            "partitions": topic.partitions.len(),
            "replicas": replicas,
            "size_bytes": size,
            "internal": topic.internal,
        }));
    }
    output::print(
        args.output,
        &json.into(),
        &["name", "partitions", "replicas", "size", "id"],
        &rows,
    )?;
    explain_unknown(sizes.problem.as_ref());
    Ok(())
}

/// Says why the output has `?` or `null`.
fn explain_unknown(problem: Option<&ClientError>) {
    if let Some(problem) = problem {
        output::note(&format!("Some values are unknown: {problem}"));
    }
}

fn describe(args: &DescribeArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    describe_each(&args.topics, args.output, |name| {
        describe_one(&mut client, name)
    })
}

/// A topic's id as Kafka's tools show it.
fn shown_id(id: uuid::Uuid) -> String {
    TopicId::from_uuid(id).kafka_text()
}

fn shown_offset(offset: Option<&i64>) -> String {
    offset.map_or("?".to_owned(), i64::to_string)
}

fn shown_size(bytes: Option<u64>) -> String {
    bytes.map_or("?".to_owned(), output::size)
}

fn describe_one(client: &mut Client, name: &str) -> Result<(serde_json::Value, String), Failure> {
    let (cluster, topic) = client.topic(name, false)?;
    let starts = client.known_offsets(&cluster, &topic, OffsetSpec::Start)?;
    let ends = client.known_offsets(&cluster, &topic, OffsetSpec::End)?;
    // Requested after the end offsets, so that only an open transaction makes it the lower one.
    let mut stable = client.known_offsets(&cluster, &topic, OffsetSpec::LastStable)?;
    for (index, stable) in &mut stable {
        *stable = ends.get(index).map_or(*stable, |end| *end.min(stable));
    }
    let configs = client.configs(ConfigResource::Topic(name))?;
    let sizes = client.sizes(&cluster);
    explain_unknown(sizes.problem.as_ref());
    let (mut rows, mut partitions) = (Vec::new(), Vec::new());
    for partition in &topic.partitions {
        let (start, end) = (starts.get(&partition.index), ends.get(&partition.index));
        let size = sizes.of_partition(&topic, partition.index);
        rows.push(vec![
            partition.index.to_string(),
            partition.leader.to_string(),
            partition.leader_epoch.to_string(),
            output::list(&partition.replicas),
            output::list(&partition.isr),
            shown_offset(start),
            shown_offset(end),
            shown_offset(stable.get(&partition.index)),
            shown_size(size),
        ]);
        let more = json!({
            "start_offset": start,
            "end_offset": end,
            "last_stable_offset": stable.get(&partition.index),
            "size_bytes": size,
        });
        partitions.push(output::extended(partition, more));
    }
    let is_highwater = configs.iter().any(|config| config.name == "durability");
    let link = is_highwater.then(|| mirroring_link(client, name)).flatten();
    let mut json = json!({
        "name": topic.name,
        "id": shown_id(topic.id),
        "internal": topic.internal,
        "mirrored_by": link,
        "size_bytes": sizes.of_topic(&topic),
        "partitions": partitions,
        "in_retention_budget": is_in_budget(&configs),
        "configs": configs,
    });
    let mut header = vec![
        "partition",
        "leader",
        "epoch",
        "replicas",
        "isr",
        "start",
        "end",
        "stable",
        "size",
    ];
    if stable.iter().all(|(index, at)| Some(at) >= ends.get(index)) {
        let column = header.len() - 2;
        header.remove(column);
        for row in &mut rows {
            row.remove(column);
        }
    }
    if configs
        .iter()
        .any(|it| it.name == "remote.storage.enable" && it.value.as_deref() == Some("true"))
    {
        let starts = client.known_offsets(&cluster, &topic, OffsetSpec::LocalStart)?;
        header.push("local start");
        for (at, partition) in topic.partitions.iter().enumerate() {
            rows[at].push(shown_offset(starts.get(&partition.index)));
            json["partitions"][at]["local_start_offset"] = json!(starts.get(&partition.index));
        }
    }
    let size = shown_size(sizes.of_topic(&topic));
    let mut text = format!("{}  id {}  size {size}\n", topic.name, shown_id(topic.id));
    if let Some(link) = link {
        text += &format!("read-only: mirrored by the link {link}\n");
    }
    text.push_str(&output::table(&header, &rows));
    let rows = setting_rows(&configs);
    if !rows.is_empty() {
        text.push('\n');
        text.push_str(&output::table(&["setting", "value", "set by"], &rows));
    }
    if is_budget_overridden(&configs) {
        text += &format!(
            "not in the retention budget: {}\n",
            outside_budget(&configs)
        );
    }
    Ok((json, text))
}

/// Whether `retention.budget.enable` is true, but another setting keeps the topic out of the budget.
fn is_budget_overridden(configs: &[Config]) -> bool {
    value_of(configs, BUDGET_ENABLE) == Some("true") && !is_in_budget(configs)
}

/// Says why a topic is not in the retention budget, and whether its size has another limit.
fn outside_budget(configs: &[Config]) -> String {
    let deletes = has_policy(configs, "delete");
    let why = match value_of(configs, BUDGET_ENABLE) {
        Some("true") if deletes => "retention.bytes is set",
        Some("true") => "cleanup.policy does not include delete",
        _ => "retention.budget.enable is false",
    };
    match value_of(configs, "retention.bytes").filter(|bytes| deletes && *bytes != "-1") {
        Some(bytes) => {
            let size = to_readable("retention.bytes", bytes);
            format!("{why}. Each partition is limited to {size}.")
        }
        None => format!("{why}. The topic has no size limit, and can fill the disk."),
    }
}

fn value_of<'a>(configs: &'a [Config], name: &str) -> Option<&'a str> {
    configs
        .iter()
        .find(|config| config.name == name)?
        .value
        .as_deref()
}

/// The pull link that mirrors the topic `name`. `None` also if the user may not describe links.
fn mirroring_link(client: &mut Client, name: &str) -> Option<String> {
    let mut links = client.links().ok()?.into_iter();
    let link = links.find(|link| {
        !link.definition.is_push() && link.partitions().any(|partition| partition.topic == name)
    })?;
    Some(link.definition.name)
}

/// Whether the `cleanup.policy` of the topic `name` includes `policy`. Returns true if the ACLs hide
/// the settings: deleting does not require DESCRIBE_CONFIGS.
fn may_have_policy(client: &mut Client, name: &str, policy: &str) -> Result<bool, Failure> {
    match client.configs(ConfigResource::Topic(name)) {
        Err(error) if error.is_denied() => Ok(true),
        configs => Ok(has_policy(&configs?, policy)),
    }
}

/// The settings that the table of `describe` shows.
fn setting_rows(configs: &[Config]) -> Vec<Vec<String>> {
    let mut shown = vec!["durability"];
    for (policy, settings) in POLICY_SETTINGS {
        if has_policy(configs, policy) {
            shown.extend(settings);
        }
    }
    let is_shown = |config: &&Config| config.source != "default" || shown.contains(&&*config.name);
    let row = |config: &Config| {
        let mut value = to_readable(&config.name, config.value.as_deref().unwrap_or_default());
        if config.name == BUDGET_ENABLE && is_budget_overridden(configs) {
            value.push_str(" (no effect)");
        }
        vec![config.name.clone(), value, config.source.to_owned()]
    };
    configs.iter().filter(is_shown).map(row).collect()
}

/// Whether the `cleanup.policy` in `configs` includes `policy`.
fn has_policy(configs: &[Config], policy: &str) -> bool {
    let list = value_of(configs, "cleanup.policy");
    list.is_some_and(|list| list.split(',').any(|one| one.trim() == policy))
}
