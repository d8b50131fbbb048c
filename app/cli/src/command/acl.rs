//! `highwater acl`: create, list, delete and test the ACLs of Kafka and MQTT clients.

mod can;
mod import;

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::admin::acl::{
    self as syntax, Operations, Resource, WILDCARD, operation_name,
};
use highwater_client::kafka::{Client, ClientError};
use highwater_client::login::shell_word;
use highwater_metadata::acl::{
    Acl, AclFilter, PatternFilter, PatternType, Permission, ResourceType,
};
use serde_json::{Value, json};

use super::Bootstrap;
use super::confirm::confirmed;
use super::failure::Failure;
use super::mosquitto::ImportArgs;
use super::output::{self, Output};
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater acl allow shop create,write topic:orders             a producer
  highwater acl allow billing read topic:orders group:billing    a consumer
  highwater acl allow '*' publish 'mqtt:devices/%u/#'            every user, under its own name
  highwater acl can billing read topic:orders

Resources and their operations; `all` stands for every operation:
  topic:NAME    read, write, create, delete, alter, describe, describe-configs, alter-configs
  group:NAME    read, delete, describe, describe-configs, alter-configs
  txn:NAME      write, describe
  subject:NAME  read, write (register), delete, alter-configs; of the schema registry
  cluster       create, delete, alter, describe, describe-configs, alter-configs, idempotent-write,
                cluster-action
  mqtt:FILTER   publish (or write), subscribe (or read)
  client-id:ID  connect (or write); %u is the user name, as in client-id:%u and 'client-id:%u:*'

NAME* is a prefix, and * alone is every name. In an MQTT filter, a level %u is the user name and %c
the client id. A deny overrides every allow. ACLs apply if authorizer.enable is true.";

const ALLOW_EXAMPLES: &str = "\
Examples:
  highwater acl allow shop create,write topic:orders
  highwater acl allow shop write 'topic:shop.*' 'txn:shop-*' --host 192.0.2.7
  highwater acl allow billing read topic:orders group:billing
  highwater acl allow '*' publish,subscribe 'mqtt:devices/%u/#'

`highwater acl --help` lists the resources and operations.";

const DENY_EXAMPLES: &str = "\
Examples:
  highwater acl deny intern all topic:salaries
  highwater acl deny '*' subscribe 'mqtt:devices/+/keys'

A deny overrides every allow, and also applies to the same messages over the other protocol. It
does not apply to super users.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater acl list
  highwater acl list alice
  highwater acl list --resource topic:orders -o json";

const DELETE_EXAMPLES: &str = "\
Examples:
  highwater acl delete shop write topic:orders
  highwater acl delete shop --dry-run                   all ACLs of this user
  highwater acl delete intern --deny --yes

The arguments select ACLs as they were created: '*' selects the ACLs for everyone, and `all` those
for all operations. If several ACLs are selected, the command asks for confirmation.";

/// The `acl` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum AclCommand {
    /// Allow operations on resources.
    #[command(after_help = ALLOW_EXAMPLES)]
    Allow(CreateArgs),
    /// Deny operations on resources.
    #[command(after_help = DENY_EXAMPLES)]
    Deny(CreateArgs),
    /// List ACLs.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Delete ACLs.
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Show whether a user may perform an operation, and which rule decides.
    #[command(after_help = can::EXAMPLES)]
    Can(can::CanArgs),
    /// Create the ACLs of a mosquitto ACL file.
    #[command(after_help = import::EXAMPLES)]
    Import(ImportArgs),
}

/// Arguments of `acl allow` and `acl deny`.
#[derive(Args)]
pub struct CreateArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The user name, or '*' for everyone.
    #[arg(value_name = "USER", value_parser = syntax::principal)]
    principal: String,
    /// The operations, separated by commas.
    #[arg(value_parser = Operations::parse)]
    operations: Operations,
    /// topic:NAME, group:NAME, txn:NAME, subject:NAME, cluster, mqtt:FILTER or client-id:ID.
    #[arg(required = true, value_name = "RESOURCE", value_parser = Resource::parse)]
    resources: Vec<Resource>,
    /// Only for clients with this address, or in this CIDR block [default: any].
    #[arg(long, value_name = "IP", value_parser = syntax::host)]
    host: Option<String>,
}

/// Arguments of `acl list`.
#[derive(Args)]
pub struct ListArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Only the ACLs of this user, and those for everyone.
    #[arg(value_name = "USER", value_parser = syntax::principal)]
    principal: Option<String>,
    /// Only the ACLs that name this resource, or match it by a prefix or '*'.
    #[arg(long, value_parser = Resource::parse)]
    resource: Option<Resource>,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Arguments of `acl delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The user name.
    #[arg(value_name = "USER", value_parser = syntax::principal)]
    principal: String,
    /// The operations, separated by commas [default: any].
    #[arg(value_parser = Operations::parse)]
    operations: Option<Operations>,
    /// The resources [default: any].
    #[arg(value_name = "RESOURCE", value_parser = Resource::parse)]
    resources: Vec<Resource>,
    /// Only ACLs for this address.
    #[arg(long, value_name = "IP")]
    host: Option<String>,
    /// Only ACLs that allow.
    #[arg(long, conflicts_with = "deny")]
    allow: bool,
    /// Only ACLs that deny.
    #[arg(long)]
    deny: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    dry_run: bool,
}

/// Runs an ACL command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: AclCommand) -> Result<(), Failure> {
    match command {
        AclCommand::Allow(args) => create(&args, Permission::Allow),
        AclCommand::Deny(args) => create(&args, Permission::Deny),
        AclCommand::List(args) => list(&args),
        AclCommand::Delete(args) => delete(&args),
        AclCommand::Can(args) => can::run(&args),
        AclCommand::Import(args) => import::run(&args),
    }
}

fn create(args: &CreateArgs, permission: Permission) -> Result<(), Failure> {
    let acls = syntax::build(
        permission,
        &args.principal,
        &args.operations,
        &args.resources,
        args.host.as_deref(),
    )
    .map_err(Failure::usage)?;
    for note in syntax::notes(&acls) {
        writeln!(terminal::stderr(), "Note: {note}")?;
    }
    let outcomes = args.bootstrap.connect()?.create_acls(&acls)?;
    report("created", &acls, outcomes)
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let kind = args.resource.as_ref().map(|resource| resource.kind);
    let mut acls = fetch(&mut args.bootstrap.connect()?, kind)?;
    if let Some(principal) = &args.principal {
        acls.retain(|acl| acl.principal == *principal || acl.principal == "User:*");
    }
    if let Some(resource) = &args.resource {
        let filter = AclFilter {
            resource_type: kind,
            name: Some(resource.name.clone()),
            pattern: match resource.pattern {
                PatternType::Literal => PatternFilter::Match,
                pattern => PatternFilter::Only(pattern),
            },
            ..AclFilter::default()
        };
        acls.retain(|acl| filter.matches(acl));
    }
    let json: Vec<_> = acls.iter().map(to_json).collect();
    let rows: Vec<_> = acls.iter().map(|acl| cells(acl).into()).collect();
    let header = ["permission", "user", "operation", "resource", "host"];
    Ok(output::print(args.output, &json.into(), &header, &rows)?)
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let mut acls = fetch(&mut client, None)?;
    acls.retain(|acl| args.selects(acl));
    if acls.is_empty() {
        return Err(Failure::failed(
            "no ACL matches, so nothing was deleted. `highwater acl list` shows the ACLs.",
        ));
    }
    if args.dry_run {
        return report("would delete", &acls, acls.iter().map(|_| Ok(())));
    }
    if acls.len() > 1 && !args.yes {
        for acl in &acls {
            writeln!(terminal::stderr(), "  {}", to_text(acl))?;
        }
        if !confirmed("delete", &output::count(acls.len() as u64, "ACL"))? {
            return Err(Failure::failed("cancelled: nothing was deleted"));
        }
    }
    // Deletes what was shown, and not an ACL that was created in the meantime.
    report("deleted", &acls, client.delete_acls(&acls)?)
}

impl DeleteArgs {
    fn selects(&self, acl: &Acl) -> bool {
        let is_excluded = match acl.permission {
            Permission::Allow => self.deny,
            Permission::Deny => self.allow,
        };
        !is_excluded
            && acl.principal == self.principal
            && self
                .operations
                .iter()
                .all(|it| it.0.contains(&acl.operation))
            && (self.resources.is_empty() || self.resources.contains(&Resource::of(acl)))
            && self.host.iter().all(|host| *host == acl.host)
    }
}

/// The ACLs of one resource type, or of all, sorted by user.
fn fetch(client: &mut Client, kind: Option<ResourceType>) -> Result<Vec<Acl>, Failure> {
    let mut acls = client.acls(kind)?;
    if kind.is_none() {
        let own = ResourceType::OWN
            .into_iter()
            .map(|it| client.acls(Some(it)));
        match own.collect::<Result<Vec<_>, _>>() {
            // Apache Kafka closes the connection at an unknown resource type.
            Err(ClientError::Broken { addr, .. }) => writeln!(
                terminal::stderr(),
                "MQTT ACLs are omitted: {addr} closed the connection at the request for them, as \
                 brokers other than Highwater do."
            )?,
            own => acls.extend(own?.into_iter().flatten()),
        }
    }
    acls.sort_by(|a, b| (&a.principal, a).cmp(&(&b.principal, b)));
    Ok(acls)
}

/// Prints the ACLs whose change succeeded, and returns the first failure.
fn report(
    done: &str,
    acls: &[Acl],
    outcomes: impl IntoIterator<Item = Result<(), ClientError>>,
) -> Result<(), Failure> {
    let mut result = Ok(());
    for (acl, outcome) in acls.iter().zip(outcomes) {
        if outcome.is_ok() {
            writeln!(terminal::stdout(), "{done}: {}", to_text(acl))?;
        }
        result = result.and(outcome);
    }
    Ok(result?)
}

/// The permission, user, operation, resource and host, without control characters.
fn cells(acl: &Acl) -> [String; 5] {
    let operation = operation_name(acl.operation, acl.resource_type);
    let resource = Resource::of(acl).to_string();
    [
        acl.permission.name(),
        syntax::user(&acl.principal),
        operation,
        &resource,
        &acl.host,
    ]
    .map(terminal::printable)
}

/// The arguments of the `highwater acl` command that creates `acl`.
pub(super) fn to_text(acl: &Acl) -> String {
    let [rule @ .., host] = cells(acl).map(|cell| shell_word(&cell));
    match acl.host.as_str() {
        WILDCARD => rule.join(" "),
        _ => format!("{} --host {host}", rule.join(" ")),
    }
}

fn to_json(acl: &Acl) -> Value {
    json!({
        "permission": acl.permission.name(),
        "principal": acl.principal,
        "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(),
        "resource_name": acl.name,
        "pattern_type": acl.pattern.name(),
        "host": acl.host,
    })
}
