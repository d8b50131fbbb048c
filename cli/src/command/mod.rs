//! The command line. Commands are `highwater NOUN VERB`, with the same verbs for every noun.
//!
//! Results go to standard output, everything else to standard error. Exit codes are defined in
//! [`failure`].

mod bootstrap;
pub mod cluster;
pub mod config;
mod confirm;
pub mod consume;
pub mod each;
pub mod failure;
pub mod format;
pub mod group;
pub mod jsonl;
mod lines;
pub mod log;
pub mod map;
mod mqtt_args;
pub mod output;
pub mod place;
pub mod produce;
pub mod publish;
pub mod session;
pub mod start;
pub mod subscribe;
pub mod topic;
pub mod txn;

use std::io::{self, Write};

use clap::{Args, Parser, Subcommand};

use crate::client::Client;
use failure::Failure;

/// The environment variable that holds the bootstrap brokers.
pub const BOOTSTRAP: &str = "HIGHWATER_BOOTSTRAP";

/// The environment variable that holds the address of the MQTT listener.
pub const MQTT: &str = "HIGHWATER_MQTT";

const EXAMPLES: &str = "\
Examples:
  highwater start                                  run a broker, data in ./highwater-data
  echo hello | highwater produce greetings         write one record to topic greetings
  highwater consume greetings -o start             read it, and wait for more
  highwater sub 'sensors/#'                        subscribe with MQTT, and wait for messages
  highwater pub sensors/a 21.5                     publish one MQTT message

Exit codes: 0 success, 1 failure, 2 usage error, 3 cannot connect, 4 not authorised, 5 timed out,
6 corrupt data.";

/// A Kafka-compatible message broker in a single binary.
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
    /// List, set, delete and test the rules that map MQTT topics to Kafka topics.
    #[command(subcommand)]
    Map(map::MapCommand),
    /// List, describe and delete stored MQTT sessions.
    #[command(subcommand)]
    Session(session::SessionCommand),
    /// List, describe, reset and delete consumer groups.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// List, describe and abort transactions.
    #[command(subcommand)]
    Txn(txn::TxnCommand),
    /// Show cluster status, transfer leadership and reassign replicas.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Inspect and repair the files of a data directory.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Show, check and change broker settings.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print the version.
    Version,
}

impl Cli {
    /// Whether the command runs a broker.
    #[must_use]
    pub fn is_start(&self) -> bool {
        matches!(self.command, Command::Start(_))
    }
}

/// The `--bootstrap` option, shared by all client commands.
#[derive(Args)]
pub struct Bootstrap {
    /// Comma-separated bootstrap brokers; the first one that responds is used.
    #[arg(
        long,
        short,
        alias = "bootstrap-server",
        value_name = "HOST:PORT",
        env = BOOTSTRAP,
        hide_env_values = true,
        default_value = "127.0.0.1:9092",
        value_parser = bootstrap::parse
    )]
    bootstrap: bootstrap::Addresses,
}

impl Bootstrap {
    fn connect(&self) -> Result<Client, Failure> {
        Ok(Client::connect(self.bootstrap.list())?)
    }
}

/// Runs the parsed command.
///
/// # Errors
/// [`Failure`], with the message for standard error and the exit code.
pub fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        Command::Start(args) => start::run(&args),
        Command::Topic(command) => topic::run(command),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Pub(args) => publish::run(&args),
        Command::Sub(args) => subscribe::run(&args),
        Command::Map(command) => map::run(command),
        Command::Session(command) => session::run(command),
        Command::Group(command) => group::run(command),
        Command::Txn(command) => txn::run(command),
        Command::Cluster(command) => cluster::run(command),
        Command::Log(command) => log::run(command),
        Command::Config(command) => config::run(command),
        Command::Version => {
            writeln!(io::stdout(), "highwater {}", env!("CARGO_PKG_VERSION"))?;
            Ok(())
        }
    }
}
