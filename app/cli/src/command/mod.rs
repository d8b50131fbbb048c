//! The command line. Commands are `highwater NOUN VERB`, with the same verbs for every noun.
//!
//! Results go to standard output, everything else to standard error. Exit codes are defined in
//! [`failure`].

pub mod acl;
pub mod aliases;
mod backup;
pub mod bench;
mod bootstrap;
mod bridge;
pub mod client;
pub mod cluster;
mod completions;
pub mod config;
mod confirm;
pub mod consume;
mod declared;
mod decoding;
pub mod demo;
pub mod doctor;
pub mod each;
pub mod export;
pub mod failure;
pub mod format;
pub mod generate;
pub mod group;
mod history;
mod import;
mod interrupt;
pub mod jsonl;
mod lines;
mod link;
pub mod log;
mod login_args;
mod man;
pub mod map;
mod mosquitto;
mod mqtt_args;
pub mod output;
pub mod produce;
mod progress;
pub mod publish;
pub mod quota;
mod schema;
mod scratch;
pub mod secure;
pub mod session;
pub mod start;
pub mod start_position;
pub mod subscribe;
pub mod terminal;
pub mod topic;
pub mod txn;
pub mod usage_error;
mod user;
mod version;
mod wait;

use clap::{Args, Parser, Subcommand};
use highwater_client::kafka::Client;
use highwater_client::login::Login;
use highwater_sasl::{Mechanism, ScramHash};

use bootstrap::Addresses;
use failure::Failure;
use login_args::LoginArgs;

/// The environment variable that holds the bootstrap brokers.
pub const BOOTSTRAP: &str = "HIGHWATER_BOOTSTRAP";

/// The environment variable that holds the address of the MQTT listener.
pub const MQTT: &str = "HIGHWATER_MQTT";

/// The environment variable that holds the path of the client configuration file.
pub const CLIENT_CONFIG: &str = "HIGHWATER_CLIENT_CONFIG";

/// The environment variable that holds the password of `--user`.
pub const PASSWORD: &str = "HIGHWATER_PASSWORD";

const EXAMPLES: &str = "\
Examples:
  highwater start                                  run a broker, data in ./highwater-data
  echo hello | highwater produce greetings         write one record to topic greetings
  highwater consume greetings --offset start       read it, and wait for more
  highwater sub 'sensors/#'                        subscribe with MQTT, and wait for messages
  highwater pub sensors/a 21.5                     publish one MQTT message

Exit codes: 0 success, 1 failure, 2 usage error, 3 cannot connect, 4 not authorised, 5 timed out,
6 corrupt data, 7 differences in `apply --dry-run`.";

/// A message broker in which Kafka and MQTT clients read and write the same log.
#[derive(Parser)]
#[command(name = "highwater", version, after_help = EXAMPLES, max_term_width = 100)]
#[command(arg_required_else_help = true)]
pub struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a broker.
    Start(start::StartArgs),
    /// Show whether the cluster is healthy; short for `cluster status`.
    #[command(after_help = cluster::status::EXAMPLES)]
    Status(cluster::status::StatusArgs),
    /// List, describe, create, alter and delete topics.
    #[command(subcommand)]
    Topic(topic::TopicCommand),
    /// Produce records from standard input to a topic.
    Produce(produce::ProduceArgs),
    /// Consume records from a topic.
    Consume(consume::ConsumeArgs),
    /// Publish MQTT messages to a topic.
    Pub(publish::PublishArgs),
    /// Subscribe to MQTT topic filters and print the messages.
    Sub(subscribe::SubscribeArgs),
    /// Export the stored messages of a range of time as CSV or JSON lines.
    History(history::HistoryArgs),
    /// List, show, register, check and delete Avro, Protobuf and JSON schemas.
    #[command(subcommand)]
    Schema(schema::SchemaCommand),
    /// List, set, delete and test the rules that map MQTT topics to Kafka topics.
    #[command(subcommand)]
    Map(map::MapCommand),
    /// Add, list and remove bridges to other MQTT brokers.
    #[command(subcommand)]
    Bridge(bridge::BridgeCommand),
    /// Push topics to another Kafka cluster, or mirror its topics and groups.
    #[command(subcommand)]
    Link(link::LinkCommand),
    /// List, describe and delete stored MQTT sessions.
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// List and disconnect Kafka and MQTT clients.
    #[command(subcommand)]
    Client(client::ClientCommand),
    /// List, describe, configure, reset and delete consumer groups and share groups.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions.
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// List, set and delete the quotas of users, client ids and addresses.
    #[command(subcommand)]
    Quota(quota::QuotaCommand),
    /// Show cluster status, transfer leadership and reassign replicas.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Create, list, verify and delete backups of a running cluster.
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Create a data directory from a backup.
    Restore(backup::restore::RestoreArgs),
    /// Create a CA, certificates and the settings of a broker with TLS, login and ACLs.
    #[command(subcommand)]
    Secure(secure::SecureCommand),
    /// List, set and delete users.
    #[command(subcommand)]
    User(user::UserCommand),
    /// Allow, deny, list, delete and test what users may do.
    #[command(subcommand)]
    Acl(acl::AclCommand),
    /// Follow a Kafka client's connections hop by hop, and name the one that is broken.
    Doctor(doctor::DoctorArgs),
    /// Measure throughput and latency.
    Bench(bench::BenchArgs),
    /// Show MQTT sensors arriving as Kafka records.
    Demo(demo::DemoArgs),
    /// Write the topics of stopped brokers as a data directory for Apache Kafka.
    #[command(after_help = export::EXAMPLES)]
    Export(export::ExportArgs),
    /// Inspect and repair the files of a data directory.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Create a data directory from stopped Kafka brokers, or from a stopped mosquitto.
    Import(import::ImportArgs),
    /// Show, check and change broker settings.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print the topics, users, ACLs, quotas, settings, rules, bridges and links as a file.
    #[command(after_help = declared::DUMP_EXAMPLES)]
    Dump(declared::DumpArgs),
    /// Change the cluster so that it matches such a file.
    #[command(after_help = declared::APPLY_EXAMPLES)]
    Apply(declared::ApplyArgs),
    /// Print the completion script for bash, zsh or fish.
    Completions(completions::CompletionsArgs),
    /// Write the manual pages to a directory.
    Man(man::ManArgs),
    /// Print a Grafana dashboard, alerting rules or a Prometheus scrape configuration.
    #[command(subcommand)]
    Generate(generate::GenerateCommand),
    /// Print the version, the commit and the supported cluster levels.
    Version(version::VersionArgs),
}

impl Cli {
    /// Whether the command runs a broker.
    #[must_use]
    pub fn is_start(&self) -> bool {
        matches!(self.command, Command::Start(_))
    }
}

/// The options for connecting to the brokers, shared by all commands that use the Kafka listener.
#[derive(Args)]
pub struct Bootstrap {
    /// Comma-separated bootstrap brokers; the first one that responds is used [default: from
    /// --client-config, or 127.0.0.1:9092].
    #[arg(
        long,
        short,
        alias = "bootstrap-server",
        value_name = "HOST:PORT",
        env = BOOTSTRAP,
        hide_env_values = true,
        value_parser = bootstrap::parse
    )]
    bootstrap: Option<Addresses>,
    #[command(flatten)]
    login: LoginArgs,
}

impl Bootstrap {
    fn connect(&self) -> Result<Client, Failure> {
        let (addresses, login) = self.resolve()?;
        Ok(Client::connect(&addresses.list(), &login)?)
    }

    /// Combines the options with the client configuration. May prompt for a password.
    fn resolve(&self) -> Result<(Addresses, Login), Failure> {
        let config = self.login.config()?;
        let addresses = match &self.bootstrap {
            Some(addresses) => addresses.clone(),
            None => Addresses::configured(&config)?,
        };
        let login = self
            .login
            .login(&config, Mechanism::Scram(ScramHash::Sha256))?;
        addresses.check_protocol(&login)?;
        Ok((addresses, login))
    }
}

/// The arguments of a command that queries the brokers and prints a table or JSON.
#[derive(Args)]
pub struct ListArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: output::Output,
}

/// Runs the parsed command.
///
/// # Errors
/// [`Failure`], with the message for standard error and the exit code.
pub fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        Command::Start(args) => start::run(&args),
        Command::Status(args) => cluster::run(cluster::ClusterCommand::Status(args)),
        Command::Topic(command) => topic::run(command),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Pub(args) => publish::run(&args),
        Command::Sub(args) => subscribe::run(args),
        Command::History(args) => history::run(args),
        Command::Schema(command) => schema::run(command),
        Command::Map(command) => map::run(command),
        Command::Bridge(command) => bridge::run(&command),
        Command::Link(command) => link::run(&command),
        Command::Session(command) => session::run(command),
        Command::Client(command) => client::run(command),
        Command::Group(command) => group::run(command),
        Command::Txn(command) => txn::run(command),
        Command::Quota(command) => quota::run(command),
        Command::Cluster(command) => cluster::run(command),
        Command::Backup(command) => backup::run(&command),
        Command::Restore(args) => backup::restore::run(&args),
        Command::Secure(command) => secure::run(command),
        Command::User(command) => user::run(command),
        Command::Acl(command) => acl::run(command),
        Command::Doctor(args) => doctor::run(args),
        Command::Bench(args) => bench::run(&args),
        Command::Demo(args) => demo::run(&args),
        Command::Export(args) => export::run(&args),
        Command::Log(command) => log::run(command),
        Command::Import(args) => import::run(&args),
        Command::Config(command) => config::run(command),
        Command::Dump(args) => declared::dump(&args),
        Command::Apply(args) => declared::apply(&args),
        Command::Completions(args) => completions::run(&args),
        Command::Man(args) => man::run(&args),
        Command::Generate(command) => generate::run(&command),
        Command::Version(args) => version::run(&args),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    /// Calls `check` with the name of every command and each of its arguments.
    fn for_each_argument(command: &clap::Command, check: &mut dyn FnMut(&str, &clap::Arg)) {
        for arg in command.get_arguments() {
            check(command.get_bin_name().unwrap_or_default(), arg);
        }
        for subcommand in command.get_subcommands() {
            for_each_argument(subcommand, check);
        }
    }

    #[test]
    fn o_is_the_output_format_in_every_command() {
        let mut root = Cli::command();
        root.build();
        let mut count = 0;
        for_each_argument(&root, &mut |command, arg| {
            let aliases = arg.get_all_short_aliases().unwrap_or_default();
            let is_o = arg.get_short() == Some('o') || aliases.contains(&'o');
            assert_eq!(is_o, arg.get_long() == Some("output"), "{command} {arg}");
            if is_o {
                let formats = arg.get_possible_values();
                let has_json = formats.iter().any(|it| it.get_name().starts_with("json"));
                assert!(has_json, "{command} {arg}");
                count += 1;
            }
        });
        assert!(count > 20, "only {count} commands have -o");
    }
}
