//! `highwater acl can`: asks a broker how it would decide on an operation.

use std::io::Write;
use std::net::IpAddr;

use clap::Args;
use highwater_metadata::acl::{Operation, PatternType, ResourceType};
use highwater_protocol_admin::AccessQuery;
use highwater_protocol_mqtt::topic;
use serde_json::json;

use super::syntax::{self, Resource, WILDCARD};
use crate::command::Bootstrap;
use crate::command::failure::{Failure, exit};
use crate::command::output::{self, Output};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater acl can billing read topic:orders
  highwater acl can shop write topic:orders --host 192.0.2.7
  highwater acl can sensor publish mqtt:devices/s7/temperature --client-id s7
  highwater acl can dashboard subscribe 'mqtt:devices/#'

Names the deciding ACL or setting, and exits with code 4 for a denial. The user need not exist.
For subscribe, a filter with wildcards is checked as a subscription, and a name as a delivery.";

/// Arguments of `acl can`.
#[derive(Args)]
pub struct CanArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The user name.
    #[arg(value_name = "USER", value_parser = syntax::principal)]
    principal: String,
    /// One operation.
    #[arg(value_parser = syntax::operation)]
    operation: Operation,
    /// topic:NAME, group:NAME, txn:NAME, cluster, client-id:ID, mqtt:NAME or mqtt:FILTER.
    #[arg(value_parser = Resource::parse)]
    resource: Resource,
    /// The user's address [default: that of this command].
    #[arg(long, value_name = "IP")]
    host: Option<IpAddr>,
    /// The user's MQTT client id, for ACLs with %c.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

pub(super) fn run(args: &CanArgs) -> Result<(), Failure> {
    args.check().map_err(Failure::usage)?;
    let query = AccessQuery {
        user: syntax::user(&args.principal).to_owned(),
        host: args.host.map(|host| host.to_string()),
        // No topic name has this level. An empty id would make every deny with %c apply.
        client_id: args.client_id.as_deref().unwrap_or("\0").to_owned(),
        resource_type: args.resource.kind as u8,
        name: args.resource.name.clone(),
        operation: args.operation as u8,
    };
    let (is_allowed, reason) = args.bootstrap.connect()?.authorize(query)?;
    let verdict = if is_allowed { "allowed" } else { "denied" };
    match args.output {
        Output::Table => writeln!(terminal::stdout(), "{verdict}: {reason}")?,
        Output::Json => output::print_json(&json!({"allowed": is_allowed, "reason": reason}))?,
    }
    if is_allowed {
        Ok(())
    } else {
        Err(Failure::silent(exit::NOT_AUTHORISED))
    }
}

impl CanArgs {
    /// Rejects what no client can request, since its result would mislead.
    fn check(&self) -> Result<(), String> {
        let Resource {
            kind,
            name,
            pattern,
        } = &self.resource;
        self.resource.check_operation(self.operation)?;
        let why = match (kind, self.operation) {
            (_, Operation::All) => "ask about one operation, not about all.",
            (ResourceType::MqttTopic, _) if name.starts_with("$share/") => {
                "for $share/GROUP/FILTER, ask about mqtt:FILTER, and about read on group:GROUP."
            }
            (ResourceType::MqttTopic, Operation::Write) if name.contains(['+', '#']) => {
                "clients publish to a topic name, without the wildcards + and #."
            }
            (ResourceType::MqttTopic, _) if !topic::is_valid_filter(name) => {
                "not a topic filter: + must be a whole level and # the whole last level."
            }
            (ResourceType::MqttTopic, _) => return Ok(()),
            _ if *pattern == PatternType::Prefixed || name == WILDCARD => {
                "ask about one resource, by its whole name."
            }
            _ => return Ok(()),
        };
        Err(why.to_owned())
    }
}
