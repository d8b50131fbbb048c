//! `highwater group alter`: changes the settings of a group.

use std::io::Write;

use clap::Args;
use highwater_client::kafka::ConfigResource;
use highwater_metadata::settings::{DEAD_LETTER_TOPIC_KEY, group_key};

use super::super::failure::Failure;
use super::super::topic::setting;
use super::super::{Bootstrap, output};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater group alter billing -c consumer.session.timeout.ms=1m
  highwater group alter billing --delete consumer.heartbeat.interval.ms
  highwater group alter workers -c share.auto.offset.reset=earliest -c share.delivery.count.limit=3

The consumer.* keys apply to members with group.protocol=consumer, within the bounds of the broker
settings group.consumer.min.* and group.consumer.max.*. The share.* keys apply to a share group: see
docs/users/share-groups.md. The group need not exist, and its settings remain when it is deleted.
`highwater group describe` shows them.";

/// Arguments of `group alter`.
#[derive(Args)]
#[group(id = "changes", required = true, multiple = true, args = ["configs", "delete"])]
pub struct AlterArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The group.
    group: String,
    /// Set a group setting; may be repeated.
    #[arg(short, long = "config", value_name = "KEY=VALUE", value_parser = setting)]
    configs: Vec<(String, String)>,
    /// Remove a group-level override; may be repeated.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
}

pub(super) fn run(args: &AlterArgs) -> Result<(), Failure> {
    let mut changes = Vec::new();
    for (key, value) in &args.configs {
        changes.push((key.clone(), Some(value.clone())));
    }
    for key in &args.delete {
        // Checked here, because a broker accepts the deletion of a setting that does not exist.
        group_key(key).map_err(|error| Failure::usage(error.to_string()))?;
        changes.push((key.clone(), None));
    }
    let group = ConfigResource::Group(&args.group);
    let mut client = args.bootstrap.connect()?;
    client.alter_configs(group, &changes)?;
    let changed = output::count(changes.len() as u64, "setting");
    writeln!(terminal::stdout(), "changed {changed} of {group}")?;
    if let Some((_, topic)) = args.configs.iter().find(|it| it.0 == DEAD_LETTER_TOPIC_KEY)
        && !topic.is_empty()
        && let Some(problem) = highwater_client::admin::dead_letters::problem(&mut client, topic)
    {
        output::note(&format!("warning: {problem}"));
    }
    Ok(())
}
