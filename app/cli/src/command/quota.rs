//! `highwater quota`: limits on the bytes of users and client ids, and on the connections of
//! addresses.

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::admin::quota::{entity_texts, parse_entity, shown};
use highwater_client::kafka::QuotaValues;
use highwater_metadata::quotas::{QuotaEntity, QuotaKey};
use serde_json::{Map, Value, json};

use super::failure::Failure;
use super::{Bootstrap, ListArgs, output};
use crate::command::terminal;
use crate::units::ByteRate;

const EXAMPLES: &str = "\
Examples:
  highwater quota set user:alice --produce 10MiB --consume 20MiB
  highwater quota list
  highwater quota delete user:alice

Quotas apply to Kafka and MQTT clients alike, on each broker separately.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater quota list
  highwater quota list -o json | jq '.[] | select(.entity.user == \"alice\") | .quotas'";

const SET_EXAMPLES: &str = "\
Examples:
  highwater quota set user:alice --produce 10MiB --consume 20MiB
  highwater quota set 'user:*' --produce 1MiB              each user without a quota of its own
  highwater quota set user:alice client:backup --consume 500kB
  highwater quota set 'ip:*' --connections 50

The most specific entity applies to a client. The entity's other quotas are kept. The command
returns when all live brokers enforce the quotas, also on open connections.";

const DELETE_EXAMPLES: &str = "\
Examples:
  highwater quota delete user:alice                        all of its quotas
  highwater quota delete 'user:*' --produce";

/// The `quota` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum QuotaCommand {
    /// List the quotas.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Set quotas of a user, a client id or an address.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// Delete quotas.
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
}

/// The owner of the quotas.
#[derive(Args)]
struct EntityArgs {
    /// user:NAME, client:ID, both of these, or ip:ADDRESS. The name * is the default.
    #[arg(required = true, value_name = "ENTITY")]
    components: Vec<String>,
}

/// Arguments of `quota set`.
#[derive(Args)]
#[group(id = "quotas", required = true, multiple = true)]
#[group(args = ["produce", "consume", "connections"])]
pub struct SetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    entity: EntityArgs,
    /// Bytes per second that may be produced or published, such as 10MiB (producer_byte_rate).
    #[arg(long, value_name = "RATE")]
    produce: Option<ByteRate>,
    /// Bytes per second that may be fetched or delivered (consumer_byte_rate).
    #[arg(long, value_name = "RATE")]
    consume: Option<ByteRate>,
    /// New connections per second from an address (connection_creation_rate).
    #[arg(long, value_name = "COUNT")]
    connections: Option<u32>,
}

/// Arguments of `quota delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(flatten)]
    entity: EntityArgs,
    /// Delete only producer_byte_rate.
    #[arg(long)]
    produce: bool,
    /// Delete only consumer_byte_rate.
    #[arg(long)]
    consume: bool,
}

/// Runs a `quota` subcommand.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: QuotaCommand) -> Result<(), Failure> {
    match command {
        QuotaCommand::List(args) => list(&args),
        QuotaCommand::Set(args) => set(&args),
        QuotaCommand::Delete(args) => delete(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let quotas = args.bootstrap.connect()?.quotas()?;
    let json = quotas
        .iter()
        .map(|(entity, values)| to_json(entity, values));
    let rows = quotas.iter().flat_map(|(entity, values)| {
        let values = values.iter();
        values.map(|(key, value)| vec![shown_entity(entity), key.clone(), shown(key, *value)])
    });
    let (header, rows) = (["entity", "quota", "limit"], Vec::from_iter(rows));
    Ok(output::print(args.output, &json.collect(), &header, &rows)?)
}

fn set(args: &SetArgs) -> Result<(), Failure> {
    let entity = args.entity.parse()?;
    let bytes = |rate: Option<ByteRate>| rate.map(|rate| rate.0 as f64);
    let given = [
        (QuotaKey::ProducerByteRate, bytes(args.produce)),
        (QuotaKey::ConsumerByteRate, bytes(args.consume)),
        (
            QuotaKey::ConnectionCreationRate,
            args.connections.map(f64::from),
        ),
    ];
    let (mut changes, mut texts) = (Vec::new(), Vec::new());
    for (key, value) in given {
        let Some(value) = value else { continue };
        let checked = key.check(&entity, value);
        checked.map_err(|error| Failure::usage(error.to_string()))?;
        changes.push((key, Some(value)));
        texts.push(format!("{}={}", key.name(), shown(key.name(), value)));
    }
    args.bootstrap.connect()?.alter_quotas(&entity, &changes)?;
    let (texts, entity) = (texts.join(", "), shown_entity(&entity));
    Ok(writeln!(terminal::stdout(), "set {texts} for {entity}")?)
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let entity = args.entity.parse()?;
    let mut client = args.bootstrap.connect()?;
    let present = client.quotas()?.remove(&entity).unwrap_or_default();
    let is_selected = |key: &QuotaKey| match key {
        _ if !args.produce && !args.consume => true,
        QuotaKey::ProducerByteRate => args.produce,
        QuotaKey::ConsumerByteRate => args.consume,
        _ => false,
    };
    let keys = QuotaKey::ALL.into_iter().filter(is_selected);
    let keys = keys.filter(|key| present.contains_key(key.name()));
    let changes: Vec<_> = keys.map(|key| (key, None)).collect();
    let shown = shown_entity(&entity);
    if changes.is_empty() {
        let why = format!("{shown} has no such quota: `highwater quota list` shows the quotas");
        return Err(Failure::failed(why));
    }
    client.alter_quotas(&entity, &changes)?;
    let names: Vec<_> = changes.iter().map(|(key, _)| key.name()).collect();
    let names = names.join(", ");
    Ok(writeln!(terminal::stdout(), "deleted {names} of {shown}")?)
}

impl EntityArgs {
    fn parse(&self) -> Result<QuotaEntity, Failure> {
        parse_entity(&self.components).map_err(Failure::usage)
    }
}

/// The entity as it is written on the command line.
fn shown_entity(entity: &QuotaEntity) -> String {
    entity_texts(entity).join(" ")
}

/// Uses the names of Kafka's protocol, in which the default is null.
fn to_json(entity: &QuotaEntity, values: &QuotaValues) -> Value {
    let components = entity.components();
    let entity = components.map(|(it, name)| (it.name().to_owned(), json!(name.as_option())));
    let values = values.iter().map(|(key, value)| match *value as u64 {
        whole if whole as f64 == *value => (key.clone(), json!(whole)),
        _ => (key.clone(), json!(value)),
    });
    json!({"entity": Map::from_iter(entity), "quotas": Map::from_iter(values)})
}
