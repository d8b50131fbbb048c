//! `highwater config get` and `config set`: the settings of a running broker.

use std::io::Write;

use clap::Args;
use highwater_client::kafka::{Config, ConfigResource};
use highwater_client::login::read_secret;
use highwater_metadata::settings::{Support, broker_key, is_secret_key, shown_key};
use serde_json::json;

use super::super::Bootstrap;
use super::super::confirm::LossArgs;
use super::super::failure::Failure;
use super::super::output::{self, Output};
use super::super::topic::{key_value, setting};
use crate::command::terminal;
use crate::units::setting::to_readable;

pub(super) const GET_EXAMPLES: &str = "\
Examples:
  highwater config get
  highwater config get num.partitions log.retention.ms
  highwater config get -o json | jq -r '.[] | select(.source != \"default\") | .name'";

pub(super) const SET_EXAMPLES: &str = "\
Examples:
  highwater config set num.partitions=3
  highwater config set log.retention.ms=1d log.segment.bytes=64MiB
  highwater config set --delete num.partitions
  highwater config set --from-file remote.storage.s3.secret.access.key=secret.txt

`highwater config default` shows which settings can be changed at runtime. Put the others in the
file passed to `start --config`. If the change would lose stored data, the command asks first.";

/// Arguments of `config get`.
#[derive(Args)]
pub struct GetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Show only these settings.
    #[arg(value_name = "KEY")]
    keys: Vec<String>,
    /// The id of the broker to query [default: the lowest id].
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Arguments of `config set`.
#[derive(Args)]
#[group(id = "changes", required = true, multiple = true, args = ["settings", "from_file", "delete"])]
pub struct SetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The settings to change.
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    settings: Vec<(String, String)>,
    /// Read a secret value from a file, such as /dev/stdin; may be repeated.
    #[arg(long, value_name = "KEY=FILE", value_parser = key_value)]
    from_file: Vec<(String, String)>,
    /// Remove a dynamic override; may be repeated.
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    #[command(flatten)]
    loss: LossArgs,
}

pub(super) fn get(args: &GetArgs) -> Result<(), Failure> {
    // Accept any alias of a key. A key unknown to this binary may be valid on a broker of another
    // version.
    let canonical = |key: &String| broker_key(key).map_or(key.clone(), |key| key.name.to_owned());
    let keys: Vec<String> = args.keys.iter().map(canonical).collect();
    let mut client = args.bootstrap.connect()?;
    let first = client.cluster()?.brokers.into_keys().next();
    let broker = args.broker.or(first).unwrap_or(1);
    let mut configs = client.configs(ConfigResource::Broker(broker))?;
    if let Some(key) = keys
        .iter()
        .find(|key| !configs.iter().any(|config| config.name == **key))
    {
        let why = broker_key(key).err().map_or_else(
            || format!("broker {broker} has no setting {key:?}"),
            |error| error.to_string(),
        );
        return Err(Failure::usage(why));
    }
    configs.retain(|config| {
        if keys.is_empty() {
            is_listed(config)
        } else {
            keys.contains(&config.name)
        }
    });
    let json = json!(configs);
    let row = |config: Config| {
        let value = to_readable(&config.name, config.value.as_deref().unwrap_or("-"));
        vec![config.name, value, config.source.to_owned()]
    };
    let rows: Vec<_> = configs.into_iter().map(row).collect();
    output::print(args.output, &json, &["setting", "value", "set by"], &rows)?;
    Ok(())
}

/// Whether `config get` without keys shows `config`. It omits aliases, and Kafka's settings without
/// effect unless they are set.
fn is_listed(config: &Config) -> bool {
    broker_key(&config.name).ok().is_none_or(|key| {
        key.name == config.name && (key.support == Support::Full || config.source != "default")
    })
}

pub(super) fn set(args: &SetArgs) -> Result<(), Failure> {
    // Checked here, because a broker accepts the deletion of a setting that does not exist.
    for key in &args.delete {
        broker_key(key).map_err(|error| Failure::usage(error.to_string()))?;
    }
    let mut set = args.settings.clone();
    for (key, file) in &args.from_file {
        if !is_secret_key(key) {
            return Err(Failure::usage(format!(
                "--from-file is for secret settings, and the value of {} would be shown in logs. \
                 Check the name, or give the value as KEY=VALUE.",
                shown_key(key)
            )));
        }
        set.push((
            key.clone(),
            read_secret(file.as_ref(), "the file of --from-file")?
                .expose()
                .clone(),
        ));
    }
    let mut client = args.bootstrap.connect()?;
    let taken = args.delete.iter().cloned();
    let changes: Vec<_> = set
        .into_iter()
        .map(|(key, value)| (key, Some(value)))
        .chain(taken.map(|key| (key, None)))
        .collect();
    if !args.loss.review_settings(&mut client, None, &changes)? {
        return Ok(());
    }
    client.alter_configs(ConfigResource::AllBrokers, &changes)?;
    let changed = output::count(changes.len() as u64, "setting");
    writeln!(terminal::stdout(), "changed {changed} on all brokers")?;
    Ok(())
}
