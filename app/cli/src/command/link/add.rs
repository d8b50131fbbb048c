//! `highwater link add`: builds a definition, and keeps the credentials of the two clusters apart.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Arg, ArgGroup, Args};
use highwater_client::admin::loss;
use highwater_client::kafka::Client;
use highwater_client::login::{ClientConfig, Login, host};
use highwater_metadata::links::{LinkError, check_definition};
use highwater_metadata::mapping::{MESSAGES_TOPIC, Rules};
use highwater_protocol_admin::link_summary::Subject;
use highwater_protocol_admin::links::{AddLink, LinkAdded, LinkStatus};
use highwater_types::{CopyMethod, LinkDefinition, LinkDirection, LinkLogin, NamePatterns};

use super::EditArgs;
use crate::command::bootstrap::{self, Addresses};
use crate::command::failure::Failure;
use crate::command::produce::Compression;
use crate::command::{Bootstrap, output, terminal};
use crate::units::ByteRate;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link add hq --to kafka.example.com:9093 --topics mqtt.messages --client-config hq.properties
  highwater link add hq --to centre:9093 --topics mqtt.messages --down 'cmd/site7/#' --client-config hq.properties
  highwater link add hq --to kafka-1:9092 --topics 'orders,logs.*' --prefix site7. --rate 100KB
  highwater link add old --from kafka-1:9092 --topics '*,!tmp.*' --groups '*'
  highwater link add old --from kafka-2:9092 --topics '*' --groups '*' --replace

In a list, * stands for any text, and ! before an entry excludes it. Internal topics are never copied.
With --from, a topic that stores MQTT messages here needs another pattern than *, such as its name.

In this command, --client-config is for the other cluster. HIGHWATER_CLIENT_CONFIG and the options under
Login are for this cluster, and are never sent to the other one.

--replace keeps the link's positions and replaces all its options, so repeat those that should stay.";

const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(15);
const SUBSCRIBE_POLL: Duration = Duration::from_millis(20);

const PUSH: &str = "With --to";
const PULL: &str = "With --from";

#[derive(Args)]
#[command(group(ArgGroup::new("direction").required(true)))]
pub(in crate::command) struct AddArgs {
    /// Push: send the records of this cluster to these brokers.
    #[arg(long, value_name = "HOST:PORT", group = "direction", value_parser = bootstrap::parse)]
    to: Option<Addresses>,
    /// Pull: mirror the topics of these brokers here, read-only and with equal offsets.
    #[arg(long, value_name = "HOST:PORT", group = "direction", value_parser = bootstrap::parse)]
    from: Option<Addresses>,
    /// The topics to copy, with commas. MQTT messages are in mqtt.messages.
    #[arg(long, value_name = "LIST")]
    topics: String,
    /// The TLS and SASL settings for the other cluster, as Kafka or librdkafka properties.
    #[arg(long = "client-config", value_name = "FILE")]
    remote_config: Option<PathBuf>,
    /// The most bytes per second that the link transfers, such as 10MB.
    #[arg(long)]
    rate: Option<ByteRate>,
    /// Replace the options of an existing link with this name.
    #[arg(long)]
    replace: bool,
    /// The MQTT topic filters whose messages come down from the other Highwater, with commas; %u is the link's user.
    #[arg(long, value_name = "FILTERS", value_delimiter = ',', conflicts_with = "from", help_heading = PUSH)]
    down: Vec<String>,
    /// Put this before the names of the topics in the other cluster.
    #[arg(long, conflicts_with = "from", help_heading = PUSH)]
    prefix: Option<String>,
    /// Compression codec.
    #[arg(long, value_enum, default_value = "lz4", conflicts_with = "from", help_heading = PUSH)]
    compression: Compression,
    /// During an outage, let the default limits delete unsent records, so that no writer has to wait.
    #[arg(long, conflicts_with = "from", help_heading = PUSH)]
    drop_oldest: bool,
    /// The consumer groups whose offsets to copy, with commas [default: none].
    #[arg(long, value_name = "LIST", conflicts_with = "to", help_heading = PULL)]
    groups: Option<String>,
    /// Copy a topic's settings only when it is created, so that they can be changed here.
    #[arg(long, conflicts_with = "to", help_heading = PULL)]
    keep_settings: bool,
    /// Do not delete records when the source does. The topic's retention here still applies.
    #[arg(long, conflicts_with = "to", help_heading = PULL)]
    keep_records: bool,
    #[command(flatten)]
    edit: EditArgs,
}

/// Frees the name `--client-config` for the other cluster's file.
pub(super) fn rename_local_config(arg: Arg) -> Arg {
    arg.long("local-client-config")
        .help("Addresses and credentials for this cluster; --client-config in other commands")
}

pub(super) fn explain_bootstrap(arg: Arg) -> Arg {
    arg.help(
        "Comma-separated bootstrap brokers of this cluster [default: from --local-client-config, or \
         127.0.0.1:9092]",
    )
}

pub(super) fn run(args: &AddArgs) -> Result<(), Failure> {
    let definition = args.definition()?;
    let (addresses, login) = args.edit.bootstrap.resolve()?;
    let local = addresses.list();
    let mut client = Client::connect(&local, &login)?;
    let old = client.link(&definition.name)?;
    match &old {
        Some(_) if !args.replace => return Err(failed(&LinkError::Exists(definition.name))),
        Some(old) => args.check_replacement(&old.definition, &definition)?,
        None => {}
    }
    let losses = losses(&mut client, &definition, old.as_ref());
    warn_of_plaintext(&definition, &local, &login);
    if !args.edit.loss.review(&losses)? {
        return Ok(());
    }
    let request = AddLink {
        definition,
        replaces: args.replace,
    };
    let added = client.add_link(&request)?;
    writeln!(terminal::stdout(), "saved link {:?}", args.edit.name)?;
    await_start(&mut client, &request.definition, &added);
    explain_scope(&mut client, &request.definition);
    Ok(())
}

impl AddArgs {
    fn down_filters(&self, login: &LinkLogin) -> Result<Vec<String>, Failure> {
        let user = login.sasl.as_ref().map(|sasl| sasl.user.as_str());
        let user = user.filter(|user| !user.is_empty() && !user.contains(['/', '+', '#']));
        let filters = self.down.iter().map(|filter| match user {
            Some(user) => Ok(filter.trim().replace("%u", user)),
            None if filter.contains("%u") => Err(Failure::usage(
                "%u in --down needs a login with a user name that has no /, + or #",
            )),
            None => Ok(filter.trim().to_owned()),
        });
        filters.collect()
    }

    pub(super) fn definition(&self) -> Result<LinkDefinition, Failure> {
        let addresses = self.to.as_ref().or(self.from.as_ref());
        let addresses = addresses.expect("one of them is required");
        let login = match &self.remote_config {
            Some(path) => {
                check_remote_config(&self.edit.bootstrap, path, &addresses.list())?;
                ClientConfig::read(path)?.link_login()?
            }
            None => LinkLogin::default(),
        };
        if addresses.needs_tls() && login.tls.is_none() {
            return Err(Failure::usage(
                "the prefix of the address stands for TLS. Add --client-config with a file that has \
                 security.protocol=SSL or SASL_SSL.",
            ));
        }
        let direction = if self.to.is_some() {
            LinkDirection::Push {
                prefix: self.prefix.clone().unwrap_or_default(),
                codec: self.compression.codec().wire() as u8,
                drops_oldest: self.drop_oldest,
                down: self.down_filters(&login)?,
            }
        } else {
            LinkDirection::Pull {
                groups: NamePatterns::parse(self.groups.as_deref().unwrap_or_default()),
                follows_settings: !self.keep_settings,
                follows_deletions: !self.keep_records,
            }
        };
        let definition = LinkDefinition {
            name: self.edit.name.clone(),
            bootstrap: addresses.list(),
            topics: NamePatterns::parse(&self.topics),
            direction,
            bytes_per_s_max: self.rate.map(|rate| rate.0),
            login,
        };
        check_definition(&definition).map_err(|error| Failure::usage(error.to_string()))?;
        Ok(definition)
    }

    fn check_replacement(&self, old: &LinkDefinition, new: &LinkDefinition) -> Result<(), Failure> {
        if old.is_push() != new.is_push() {
            return Err(failed(&LinkError::Immutable("the direction")));
        }
        if self.remote_config.is_none() && old.login != LinkLogin::default() {
            return Err(Failure::usage(format!(
                "link {:?} uses TLS or a login, which --replace does not keep. Pass its \
                 --client-config again. To turn both off, pass a file with \
                 security.protocol=PLAINTEXT.",
                old.name
            )));
        }
        Ok(())
    }
}

/// Fails if the file at `path` seems to be meant for another cluster than that at `given`.
pub(super) fn check_remote_config(
    own: &Bootstrap,
    path: &Path,
    given: &[String],
) -> Result<(), Failure> {
    const HINT: &str = "In this command, --client-config has the credentials that are sent to the \
                            other cluster, and --local-client-config those for this one.";
    let config = ClientConfig::read(path)?;
    let local = own.login.client_config.as_deref();
    let resolved = |path: &Path| fs::canonicalize(path).ok();
    if local
        .and_then(resolved)
        .is_some_and(|local| Some(local) == resolved(path))
    {
        return Err(Failure::usage(format!(
            "{} is the client configuration of this cluster. {HINT}",
            path.display()
        )));
    }
    if config.bootstrap.is_some() {
        let named = Addresses::configured(&config)?.list();
        if !given.iter().any(|address| named.contains(address)) {
            return Err(Failure::usage(format!(
                "{} is for {}, not for {}. {HINT} If it is the right file, remove its \
                     bootstrap.servers.",
                path.display(),
                named.join(","),
                given.join(",")
            )));
        }
    }
    Ok(())
}

/// What it would lose to add the link `definition`, in place of `old` if there is one.
pub(in crate::command) fn losses(
    client: &mut Client,
    definition: &LinkDefinition,
    old: Option<&LinkStatus>,
) -> Vec<String> {
    let mut losses = old.map_or_else(Vec::new, |old| loss::links::of_replacement(old, definition));
    losses.extend(lost_publishes(client, definition, old));
    losses
}

/// A pull link that names a topic with MQTT messages is often a push link with the wrong option.
fn lost_publishes(
    client: &mut Client,
    definition: &LinkDefinition,
    old: Option<&LinkStatus>,
) -> Vec<String> {
    if definition.is_push() {
        return Vec::new();
    }
    let rules = client.mapping(None).ok();
    let rules: Rules = rules
        .and_then(|rules| rules.active.parse().ok())
        .unwrap_or_default();
    let mapped = rules.as_slice().iter().map(|rule| &**rule.topic());
    let topics = BTreeSet::from_iter(mapped.chain([MESSAGES_TOPIC]));
    topics
        .into_iter()
        .filter(|topic| rules.stores_in(topic) && definition.would_mirror(topic, true))
        .filter(|topic| {
            old.is_none_or(|old| {
                !old.definition.would_mirror(topic, true) && old.partitions().all(|it| it.topic != *topic)
            })
        })
        .map(|topic| {
            format!(
                "--from copies {topic} from the other cluster to this one. Unless it has records here, \
                 it becomes read-only, and MQTT publishes to it are rejected. To send this cluster's \
                 messages, use --to."
            )
        })
        .collect()
}

/// Waits for the first subscription of a link with `--down`, so that it gets every later command. Warns if the
/// link does not work yet.
pub(in crate::command) fn await_start(
    client: &mut Client,
    definition: &LinkDefinition,
    added: &LinkAdded,
) {
    if !definition.down().is_empty() {
        let patience = if added.failure.is_none() {
            SUBSCRIBE_TIMEOUT
        } else {
            Duration::ZERO
        };
        if let Err(cause) = await_subscription(client, &definition.name, Instant::now() + patience)
        {
            output::note(&format!(
                "warning: commands come down only once the link has subscribed{cause}."
            ));
        }
    }
    if let Some(failure) = &added.failure {
        output::note(&format!(
            "warning: the other cluster is not reachable: {}. The link keeps trying; see `highwater \
             link status`.",
            failure.trim_end_matches('.')
        ));
    }
}

/// Fails with the cause as a clause, if one is known. An early problem may be that of the link's previous options.
fn await_subscription(client: &mut Client, name: &str, deadline: Instant) -> Result<(), String> {
    let mut cause = String::new();
    while Instant::now() < deadline
        && let Ok(Some(link)) = client.link(name)
    {
        if link.is_subscribed() {
            return Ok(());
        }
        let mut problems = link.summary().problems.into_iter();
        if let Some((_, problem)) = problems.find(|(subject, _)| *subject == Subject::Commands) {
            cause = format!(": {}", terminal::printable(&problem.message));
        }
        std::thread::sleep(SUBSCRIBE_POLL);
    }
    Err(cause)
}

fn failed(error: &LinkError) -> Failure {
    Failure::failed(error.to_string())
}

fn are_loopback(addresses: &[String]) -> bool {
    addresses
        .iter()
        .map(|address| host(address))
        .all(|host| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
}

/// `local` and `login` are the addresses of this cluster, and the login there.
pub(in crate::command) fn warn_of_plaintext(
    definition: &LinkDefinition,
    local: &[String],
    login: &Login,
) {
    let is_local_exposed = login.tls.is_none() && !are_loopback(local);
    let LinkLogin { tls, sasl } = &definition.login;
    if is_local_exposed && (sasl.is_some() || tls.as_ref().is_some_and(|tls| tls.key.is_some())) {
        output::note(
            "warning: the link's credentials are sent to this cluster unencrypted. Use a listener with \
             TLS, or run the command on a broker's machine.",
        );
    }
    let is_plain = sasl
        .as_ref()
        .is_some_and(|sasl| sasl.mechanism == "PLAIN" || sasl.oauth.is_some());
    if is_plain && tls.is_none() && !are_loopback(&definition.bootstrap) {
        output::note(
            "warning: without TLS, the link sends its password or token unencrypted. Use \
             security.protocol=SASL_SSL.",
        );
    }
}

/// Says what the link does not copy.
fn explain_scope(client: &mut Client, definition: &LinkDefinition) {
    if let LinkDirection::Pull { groups, .. } = &definition.direction {
        output::note(&format!(
            "Not copied: {}. `highwater link status {}` compares them with the source.",
            CopyMethod::Standby.omitted_names(),
            definition.name
        ));
        if definition.would_mirror(MESSAGES_TOPIC, true) {
            output::note("MQTT clients cannot publish to a mirrored topic until `link promote`.");
        } else if definition.selects_topic(MESSAGES_TOPIC) {
            output::note(
                "* does not select the topics that store MQTT messages here. For a standby, add their \
                 names, as in --topics '*,mqtt.messages'.",
            );
        }
        if groups.including().next().is_none() {
            output::note("No group offsets are copied. For those, add --groups '*' --replace.");
        }
    } else if let Ok(Some(link)) = client.link(&definition.name)
        && link.partition_count == 0
        && !link.is_restricted
    {
        output::note(
            "warning: --topics selects no topic that can be pushed now. Topics are sent once they \
             exist, unless they are mirrored.",
        );
    }
}
