//! `highwater topic create` and `topic delete`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use clap::Args;
use highwater_client::kafka::{Client, ClientError, Cluster, NewTopic, OffsetSpec, Topic};

use super::super::confirm::confirm;
use super::super::each::each;
use super::super::failure::Failure;
use super::super::{Bootstrap, output};
use super::setting;
use crate::command::terminal;

/// More names take several requests, each of which ends well within its timeout.
const REQUEST_TOPICS_MAX: usize = 500;

pub(super) const CREATE_EXAMPLES: &str = "\
Examples:
  highwater topic create orders
  highwater topic create orders -p 8 -c retention.ms=7d
  highwater topic create prices --compact
  highwater topic create orders --if-not-exists --dry-run";

pub(super) const DELETE_EXAMPLES: &str = "\
Examples:
  highwater topic delete orders
  highwater topic delete orders payments --yes
  highwater topic delete orders --dry-run";

/// Arguments of `topic create`.
#[derive(Args)]
pub struct CreateArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Partitions per topic [default: the broker's num.partitions].
    #[arg(short, long)]
    partitions: Option<i32>,
    /// Replication factor [default: the broker's default.replication.factor].
    #[arg(short, long, alias = "replication-factor")]
    replicas: Option<i16>,
    /// A topic setting; may be repeated.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<(String, String)>,
    /// Retain the latest record of each key; short for -c cleanup.policy=compact.
    #[arg(long)]
    compact: bool,
    /// Do not fail if a topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without creating anything.
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `topic delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn create(args: &CreateArgs) -> Result<(), Failure> {
    let mut configs = args.configs.clone();
    if args.compact {
        if configs.iter().any(|(key, _)| key == "cleanup.policy") {
            return Err(Failure::usage(
                "--compact sets cleanup.policy: use either --compact or -c cleanup.policy=POLICY",
            ));
        }
        configs.push(("cleanup.policy".to_owned(), "compact".to_owned()));
    }
    let mut client = args.bootstrap.connect()?;
    // Kafka creates at most 10,000 partitions for one request.
    let partitions = usize::try_from(args.partitions.unwrap_or(1)).unwrap_or(1);
    let count = (10_000 / partitions.max(1)).clamp(1, REQUEST_TOPICS_MAX);
    each(distinct(&args.topics).chunks(count), |names| {
        let topic = |name: &String| NewTopic {
            name: name.clone(),
            partitions: args.partitions,
            replicas: args.replicas,
            configs: configs.clone(),
        };
        let topics: Vec<_> = names.iter().map(topic).collect();
        let results = client.create_topics(&topics, args.dry_run)?;
        each(names.iter().zip(results), |(name, result)| {
            let said = match result {
                Ok(()) if args.dry_run => format!("topic {name:?} would be created"),
                Ok(()) => format!("created topic {name:?}"),
                Err(ClientError::Rejected { code: 36, .. }) if args.if_not_exists => {
                    format!("topic {name:?} already exists")
                }
                Err(error) => return Err(error.into()),
            };
            Ok(writeln!(terminal::stdout(), "{said}")?)
        })
    })
}

pub(super) fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    each(distinct(&args.topics).chunks(REQUEST_TOPICS_MAX), |names| {
        delete_together(&mut client, args, names)
    })
}

/// A broker rejects a name that a request has twice.
fn distinct(names: &[String]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let first = names.iter().filter(|name| seen.insert(*name));
    first.cloned().collect()
}

/// Asks about each of `names`, and then deletes the confirmed ones.
fn delete_together(
    client: &mut Client,
    args: &DeleteArgs,
    names: &[String],
) -> Result<(), Failure> {
    let cluster = client.topics(names)?;
    let contents = Contents::read(client, &cluster)?;
    let (mut confirmed, mut plans) = (Vec::new(), Vec::new());
    let asked = each(names, |name| {
        let topic = client.find_topic(&cluster, name, "delete")?;
        if topic.internal {
            return Err(Failure::failed(format!(
                "cannot delete topic {name:?}: it is internal, and the brokers keep their state in it"
            )));
        }
        let partitions = output::count(topic.partitions.len() as u64, "partition");
        let plan = format!(
            "topic {name:?} with {partitions} and {}",
            contents.records(topic)
        );
        if args.dry_run {
            return Ok(writeln!(terminal::stdout(), "would delete {plan}")?);
        }
        let outcome = format!("topic {name:?} was not deleted");
        confirm(args.yes, "delete", &plan, &outcome)?;
        confirmed.push(name.as_str());
        plans.push(plan);
        Ok(())
    });
    if confirmed.is_empty() {
        return asked;
    }
    let results = client.delete_topics(&confirmed).map_err(Failure::from);
    let deleted = results.and_then(|results| {
        each(plans.iter().zip(results), |(plan, result)| {
            result?;
            Ok(writeln!(terminal::stdout(), "deleted {plan}")?)
        })
    });
    each([asked, deleted], |result| result)
}

/// What is known about the records of some topics.
struct Contents {
    starts: BTreeMap<(String, i32), i64>,
    ends: BTreeMap<(String, i32), i64>,
    /// Lacks a topic if the ACLs hide its settings: deleting does not require DESCRIBE_CONFIGS.
    cleanup_policies: BTreeMap<String, String>,
}

impl Contents {
    fn read(client: &mut Client, cluster: &Cluster) -> Result<Self, ClientError> {
        let topics = cluster.topics.values().filter(|topic| topic.error == 0);
        let names: Vec<_> = topics.clone().map(|topic| topic.name.as_str()).collect();
        let partitions = topics.flat_map(|topic| {
            (topic.partitions.iter()).map(|partition| (topic.name.as_str(), partition.index))
        });
        let partitions = partitions.collect();
        Ok(Self {
            starts: client.offsets_of_topics(cluster, &partitions, OffsetSpec::Start),
            ends: client.offsets_of_topics(cluster, &partitions, OffsetSpec::End),
            cleanup_policies: client.setting_of_topics(&names, "cleanup.policy")?,
        })
    }

    /// Such as `3 records`.
    fn records(&self, topic: &Topic) -> String {
        let counts = topic.partitions.iter().map(|partition| {
            let key = (topic.name.clone(), partition.index);
            Some(self.ends.get(&key)? - self.starts.get(&key)?)
        });
        let Some(count) = counts.sum::<Option<i64>>() else {
            return "an unknown number of records".to_owned();
        };
        let records = output::count(u64::try_from(count).unwrap_or(0), "record");
        // Compaction leaves offsets without records.
        match self.cleanup_policies.get(&topic.name) {
            Some(policy) if !policy.contains("compact") => records,
            Some(_) | None => format!("up to {records}"),
        }
    }
}
