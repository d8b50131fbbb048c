//! `highwater client`: list and close the Kafka and MQTT connections of all brokers.

use std::net::{IpAddr, SocketAddr};

use clap::{Args, Subcommand};
use highwater_client::admin::{address, user_name};
use highwater_client::kafka::Client;
use highwater_protocol_admin::{ClientCursor, ClientDescription, ClientFilter};
use highwater_real_runtime::time::rfc3339;
use highwater_types::BrokerId;
use serde_json::{Value, json};

use super::ListArgs;
use super::failure::Failure;
use super::output::{self, Output};

const EXAMPLES: &str = "\
Examples:
  highwater client list
  highwater client disconnect alice

These commands see the Kafka and MQTT connections of all brokers, except those that are still
logging in. If a broker does not respond, they print the result of the others and exit with code 1.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater client list alice
  highwater client list --protocol mqtt --address 192.0.2.7
  highwater client list -o json | jq -r '.[].user' | sort | uniq -c";

const DISCONNECT_EXAMPLES: &str = "\
Examples:
  highwater client disconnect alice
  highwater client disconnect --protocol mqtt --client-id sensor-7

Closes what `highwater client list` shows for the same arguments, and publishes MQTT wills. Clients
can connect again; to prevent that, change the password or revoke the certificate.";

/// The `client` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ClientCommand {
    /// List the open connections.
    #[command(after_help = LIST_EXAMPLES)]
    List(FilterArgs),
    /// Close connections.
    #[command(after_help = DISCONNECT_EXAMPLES)]
    Disconnect(FilterArgs),
}

/// Selects the connections that match all given arguments.
#[derive(Args)]
pub struct FilterArgs {
    #[command(flatten)]
    list: ListArgs,
    /// Only the connections of this user.
    #[arg(value_name = "USER", value_parser = user_name)]
    name: Option<String>,
    /// Only those with this client id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Only those from this address.
    #[arg(long, value_name = "IP[:PORT]", value_parser = address)]
    address: Option<(IpAddr, Option<u16>)>,
    /// Only those of this protocol.
    #[arg(long, value_parser = ["kafka", "mqtt"])]
    protocol: Option<String>,
}

/// Runs a client command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: ClientCommand) -> Result<(), Failure> {
    match command {
        ClientCommand::List(args) => list(&args),
        ClientCommand::Disconnect(args) => disconnect(&args),
    }
}

impl FilterArgs {
    fn filter(&self) -> ClientFilter {
        ClientFilter {
            user: self.name.clone(),
            client_id: self.client_id.clone(),
            address: self.address,
            protocol: self.protocol.clone(),
        }
    }
}

fn list(args: &FilterArgs) -> Result<(), Failure> {
    let mut client = args.list.bootstrap.connect()?;
    let (mut json, mut rows, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    let mut next = Some(ClientCursor::default());
    while let Some(cursor) = next {
        let page = client.clients(args.filter(), cursor)?;
        match (&page.clients, args.list.output) {
            (None, _) => missing.push(page.broker),
            (Some(all), Output::Table) => rows.extend(all.iter().map(|it| to_row(page.broker, it))),
            (Some(all), Output::Json) => json.extend(all.iter().map(|it| to_json(page.broker, it))),
        }
        next = page.next;
    }
    let header = [
        "broker",
        "user",
        "protocol",
        "client id",
        "address",
        "connected",
    ];
    output::print(args.list.output, &json.into(), &header, &rows)?;
    check_complete(&missing, "the list may be incomplete")
}

fn disconnect(args: &FilterArgs) -> Result<(), Failure> {
    if args.filter() == ClientFilter::default() {
        return Err(Failure::usage(
            "no connections are selected. Give a user name as an argument (--user is your own \
             login), --client-id, --address or --protocol.",
        ));
    }
    let (mut json, mut rows, mut missing) = (Vec::new(), Vec::new(), Vec::new());
    let mut client = args.list.bootstrap.connect()?;
    let counts = client.disconnect_clients(args.filter())?;
    for &(broker, count) in &counts {
        missing.extend(count.is_none().then_some(broker));
        json.push(json!({"broker": broker.0, "disconnected": count}));
        rows.push(vec![
            broker.to_string(),
            count.map_or("unknown".to_owned(), |it| it.to_string()),
        ]);
    }
    output::print(
        args.list.output,
        &json.into(),
        &["broker", "disconnected"],
        &rows,
    )?;
    if let (Some(name), None) = (&args.name, &args.client_id)
        && counts.iter().all(|(_, count)| count.unwrap_or(0) == 0)
    {
        let filter = ClientFilter {
            user: None,
            client_id: Some(name.clone()),
            ..args.filter()
        };
        if has_connection(&mut client, &filter) {
            output::note(&format!(
                "{name:?} was taken as a user name, but a client with this id is connected. To \
                 disconnect that client, use --client-id {name:?}."
            ));
        }
    }
    check_complete(&missing, "connections may still be open there")
}

/// Whether a connection matches `filter`; false if the connections cannot be listed.
fn has_connection(client: &mut Client, filter: &ClientFilter) -> bool {
    let mut next = Some(ClientCursor::default());
    while let Some(cursor) = next {
        let Ok(page) = client.clients(filter.clone(), cursor) else {
            break;
        };
        if page.clients.is_some_and(|clients| !clients.is_empty()) {
            return true;
        }
        next = page.next;
    }
    false
}

fn check_complete(missing: &[BrokerId], consequence: &str) -> Result<(), Failure> {
    if missing.is_empty() {
        return Ok(());
    }
    let names: Vec<_> = missing.iter().map(|it| format!("broker {it}")).collect();
    Err(Failure::failed(format!(
        "{} did not respond, so {consequence}. Check `highwater cluster status`, and run the \
         command again.",
        names.join(" and ")
    )))
}

fn to_row(broker: BrokerId, client: &ClientDescription) -> Vec<String> {
    vec![
        broker.to_string(),
        client.user.escape_debug().to_string(),
        client.protocol.clone(),
        client.client_id.escape_debug().to_string(),
        SocketAddr::from(client.address).to_string(),
        rfc3339(client.connected_ms),
    ]
}

fn to_json(broker: BrokerId, client: &ClientDescription) -> Value {
    output::extended(client, json!({"broker": broker}))
}
