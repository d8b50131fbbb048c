//! `highwater topic alter`: changes topic settings and adds partitions.

use std::io::Write;

use clap::Args;
use highwater_client::admin::loss::is_in_budget;
use highwater_client::kafka::ConfigResource;
use highwater_metadata::settings::topic_key;

use super::super::confirm::LossArgs;
use super::super::failure::Failure;
use super::super::{Bootstrap, output};
use super::{outside_budget, setting};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater topic alter orders -c retention.ms=1h -c retention.bytes=10GiB
  highwater topic alter orders --delete retention.ms
  highwater topic alter orders --partitions 8

If the change lets the broker delete stored records, the command says which and asks first.
Adding partitions changes which partition a key maps to; existing records are not moved.";

/// Arguments of `topic alter`.
#[derive(Args)]
#[group(id = "changes", required = true, multiple = true, args = ["configs", "delete", "partitions"])]
pub struct AlterArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The topic.
    topic: String,
    /// Set a topic setting; may be repeated.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<(String, String)>,
    /// Remove a topic-level override; may be repeated.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// The new partition count; it can only be increased.
    #[arg(short, long, value_name = "COUNT")]
    partitions: Option<i32>,
    #[command(flatten)]
    loss: LossArgs,
}

pub(super) fn run(args: &AlterArgs) -> Result<(), Failure> {
    // Checked here, because a broker accepts the deletion of a setting that does not exist.
    for key in &args.delete {
        topic_key(key).map_err(|error| Failure::usage(error.to_string()))?;
    }
    let mut client = args.bootstrap.connect()?;
    let name = &args.topic;
    let set = args.configs.iter().cloned();
    let taken = args.delete.iter().cloned();
    let changes: Vec<_> = set
        .map(|(key, value)| (key, Some(value)))
        .chain(taken.map(|key| (key, None)))
        .collect();
    if let Some(count) = args.partitions {
        client.validate_partitions(name, count)?;
    }
    if !args
        .loss
        .review_settings(&mut client, Some(name), &changes)?
    {
        return Ok(());
    }
    if !changes.is_empty() {
        let topic = || ConfigResource::Topic(name);
        // A user who may alter the settings need not have the right to describe them.
        let was_in_budget = client
            .configs(topic())
            .is_ok_and(|before| is_in_budget(&before));
        client.alter_configs(topic(), &changes)?;
        let changed = output::count(changes.len() as u64, "setting");
        writeln!(terminal::stdout(), "changed {changed} of topic {name:?}")?;
        if was_in_budget
            && let Ok(after) = client.configs(topic())
            && !is_in_budget(&after)
        {
            let why = outside_budget(&after);
            output::note(&format!(
                "warning: topic {name:?} has left the retention budget: {why}"
            ));
        }
    }
    if let Some(count) = args.partitions {
        client.create_partitions(name, count)?;
        let partitions = output::count(u64::try_from(count).unwrap_or(0), "partition");
        writeln!(terminal::stdout(), "topic {name:?} now has {partitions}")?;
    }
    Ok(())
}
