//! `highwater map`: the rules that map MQTT topic names to Kafka topics.

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::admin::Expected;
use highwater_client::admin::mapping;
use highwater_client::kafka::Client;
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rule, RuleError, Rules, partition_key};
use highwater_protocol_mqtt::topic;
use highwater_record::partition_for_key;
use serde_json::{Value, json};

use super::failure::Failure;
use super::{Bootstrap, ListArgs, output};
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater map set 'sensors/#' sensors
  highwater map list
  highwater map test sensors/a/temperature

The first rule that matches an MQTT topic name applies. Other names map to mqtt.messages.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater map list
  highwater map list -o json | jq -r '.[].topic'";

const SET_EXAMPLES: &str = "\
Examples:
  highwater map set 'sensors/#' sensors
  highwater map set 'devices/+/#' devices --hash 2     one device stays in one partition
  highwater map set --expose kafka orders              subscribers get kafka/orders/KEY

A rule with the same filter is replaced. The command returns when all live brokers apply the rule.";

const DELETE_EXAMPLES: &str = "\
Examples:
  highwater map delete 'sensors/#'
  highwater map delete 'kafka/orders/#'

The Kafka topic is kept, and subscribers still get the messages that it holds for them.";

const TEST_EXAMPLES: &str = "\
Examples:
  highwater map test sensors/a/temperature
  highwater map test devices/7/state -o json | jq .partition";

/// The `map` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum MapCommand {
    /// List the rules in order.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Add or replace a rule.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// Delete rules.
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Show the rule, Kafka topic and partition of an MQTT topic name.
    #[command(after_help = TEST_EXAMPLES)]
    Test(TestArgs),
}

/// Arguments of `map set`.
#[derive(Args)]
pub struct SetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The MQTT topic filter; with --expose, the prefix.
    filter: String,
    /// The Kafka topic.
    topic: String,
    /// Choose the partition by these levels of the name, counted from 1 [default: all].
    #[arg(long, value_name = "LEVEL,...", value_delimiter = ',')]
    hash: Vec<u32>,
    /// Deliver the records of TOPIC to subscribers as PREFIX/TOPIC/KEY.
    #[arg(long, conflicts_with = "hash")]
    expose: bool,
    /// The rule's position, from 1 [default: before the first broader rule, or last].
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    position: Option<u16>,
}

/// Arguments of `map delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The filters of the rules, as `map list` shows them.
    #[arg(required = true, value_name = "FILTER")]
    filters: Vec<String>,
}

/// Arguments of `map test`.
#[derive(Args)]
pub struct TestArgs {
    #[command(flatten)]
    list: ListArgs,
    /// The MQTT topic name.
    #[arg(value_name = "TOPIC")]
    name: String,
}

/// Runs a map command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: MapCommand) -> Result<(), Failure> {
    match command {
        MapCommand::List(args) => list(&args),
        MapCommand::Set(args) => set(&args),
        MapCommand::Delete(args) => delete(&args),
        MapCommand::Test(args) => test(&args),
    }
}

impl From<RuleError> for Failure {
    fn from(error: RuleError) -> Self {
        Self::usage(error.to_string())
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let status = args.bootstrap.connect()?.mapping(None)?;
    let rules: Rules = status.active.parse()?;
    let all = (1..).zip(rules.as_slice().iter().map(Some).chain([None]));
    let json = all.clone().map(|(at, rule)| to_json(at, rule)).collect();
    let rows: Vec<_> = all.map(|(at, rule)| to_row(at, rule)).collect();
    output::print(args.output, &json, &HEADER, &rows)?;
    report_pending(&status.pending)
}

const HEADER: [&str; 5] = ["position", "filter", "topic", "kind", "hashed levels"];

/// `None` is the catch-all rule.
fn kind(rule: Option<&Rule>) -> &'static str {
    match rule.map(Rule::exposed_as) {
        Some(Some(_)) => "expose",
        Some(None) => "store",
        None => "catch-all",
    }
}

fn to_json(position: usize, rule: Option<&Rule>) -> Value {
    json!({
        "position": position,
        "filter": rule.map(Rule::filter),
        "topic": rule.map_or(MESSAGES_TOPIC, |it| it.topic()),
        "kind": kind(rule),
        "hashed_levels": rule.iter().flat_map(|it| it.hashed_levels()).collect::<Vec<_>>(),
    })
}

fn to_row(position: usize, rule: Option<&Rule>) -> Vec<String> {
    let levels = rule.iter().flat_map(|it| it.hashed_levels());
    let levels: Vec<String> = levels.map(|it| it.to_string()).collect();
    vec![
        position.to_string(),
        rule.map_or("(any other)", Rule::filter).to_owned(),
        rule.map_or(MESSAGES_TOPIC, |it| it.topic()).to_owned(),
        kind(rule).to_owned(),
        if levels.is_empty() {
            "-".to_owned()
        } else {
            levels.join(",")
        },
    ]
}

fn set(args: &SetArgs) -> Result<(), Failure> {
    let rule = if args.expose {
        Rule::expose(&args.filter, &args.topic)?
    } else {
        Rule::store(&args.filter, &args.topic, &args.hash)?
    };
    let mut client = args.bootstrap.connect()?;
    let existed = client
        .across_failover(Client::cluster)?
        .topics
        .contains_key(&args.topic);
    let ((position, replaced), applied) =
        mapping::set(&mut client, &rule, args.position, &Expected::Anything)?;
    writeln!(terminal::stdout(), "rule {position}: {rule}")?;
    if let Some(old) = replaced.filter(|it| *it != rule) {
        writeln!(terminal::stdout(), "replaced: {old}")?;
    }
    let topic = &args.topic;
    if !existed && args.expose {
        output::note(&format!(
            "Topic {topic} does not exist; it is exposed once it is created."
        ));
    } else if !existed && client.topic(topic, false).is_ok() {
        output::note(&format!("Created topic {topic}."));
    }
    report(&applied)
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let applied = mapping::delete(
        &mut args.bootstrap.connect()?,
        &args.filters,
        &Expected::Anything,
    )?;
    let deleted = output::count(args.filters.len() as u64, "rule");
    writeln!(terminal::stdout(), "deleted {deleted}")?;
    report(&applied)
}

fn report(applied: &mapping::Applied) -> Result<(), Failure> {
    for warning in &applied.warnings {
        output::note(&format!("warning: {warning}"));
    }
    report_pending(&applied.pending)
}

/// Like [`mapping::await_rules`], and reports the unavailable partitions.
pub(super) fn await_rules(
    client: &mut Client,
    is_applied: &dyn Fn(&str) -> bool,
) -> Result<(), Failure> {
    report_pending(&mapping::await_rules(client, is_applied)?)
}

fn report_pending(pending: &[(String, u32)]) -> Result<(), Failure> {
    for (topic, partition) in pending {
        writeln!(
            terminal::stderr(),
            "{topic}-{partition} is unavailable; the rules apply to it once it has a leader."
        )?;
    }
    Ok(())
}

fn test(TestArgs { list, name }: &TestArgs) -> Result<(), Failure> {
    let is_reserved = matches!(name.split('/').next(), Some("$SYS" | "$share"));
    if topic::as_name(name.as_bytes()).is_none() || is_reserved {
        return Err(Failure::usage(format!(
            "{name:?} is not a topic name that rules map: it must not be empty, contain + or #, or \
             be under $SYS or $share"
        )));
    }
    let mut client = list.bootstrap.connect()?;
    let rules: Rules = client.mapping(None)?.active.parse()?;
    let rule = rules.find(name);
    let position = 1 + (rules.as_slice().iter().take_while(|it| Some(*it) != rule)).count();
    let exposed_as = rule.and_then(Rule::exposed_as);
    let key = exposed_as.map_or(Some(&name[..]), |prefix| name.get(prefix.len() + 1..));
    let mut buffer = Vec::new();
    let hashed = partition_key(rule, name, &mut buffer);
    // Kafka producers choose the partitions of an exposed topic.
    let topic = client.cluster()?.topics.remove(rules.topic_of(name));
    let topic = topic.filter(|_| exposed_as.is_none());
    let partition = topic.map(|it| partition_for_key(hashed, it.partitions.len()));

    let (mut json, mut row) = (to_json(position, rule), to_row(position, rule));
    (json["partition"], json["key"]) = (json!(partition), json!(key));
    row.push(partition.map_or("-".to_owned(), |it| it.to_string()));
    row.push(key.unwrap_or("-").to_owned());
    let header = [&HEADER[..], &["partition", "key"]].concat();
    Ok(output::print(list.output, &json, &header, &[row])?)
}
