//! The command line: nouns first, the same verbs everywhere.
//!
//! What a command answers goes to standard output, everything else to standard error. Exit codes
//! are in [`failure`].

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
pub mod log;
pub mod output;
pub mod partitioner;
pub mod place;
pub mod produce;
pub mod start;
pub mod topic;

use std::io::{self, Write};

use clap::{Args, Parser, Subcommand};

use crate::client::Client;
use failure::Failure;

/// The environment variable that says where the brokers are.
pub const BOOTSTRAP: &str = "HIGHWATER_BOOTSTRAP";

const EXAMPLES: &str = "\
Examples:
  highwater start                                  run a broker, data in ./highwater-data
  echo hello | highwater produce greetings         write one record to topic greetings
  highwater consume greetings -o start             read it, and wait for more

Exit codes: 0 done, 1 failed, 2 wrong usage, 3 cannot connect, 4 not authorised, 5 timed out,
6 data damaged.";

/// A message broker: Kafka clients read and write it, one binary runs it.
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
    /// Write records from standard input to a topic.
    Produce(produce::ProduceArgs),
    /// Read records of a topic.
    Consume(consume::ConsumeArgs),
    /// List, describe, reset and delete consumer groups.
    #[command(subcommand)]
    Group(group::GroupCommand),
    /// Show a cluster, move leaderships and replicas in it.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Look into a data folder without a broker, and repair it from another one.
    #[command(subcommand)]
    Log(log::LogCommand),
    /// Show, check and change the broker's settings.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Print the version.
    Version,
}

impl Cli {
    /// Whether it runs a broker.
    #[must_use]
    pub fn is_start(&self) -> bool {
        matches!(self.command, Command::Start(_))
    }
}

/// Where the broker is.
#[derive(Args)]
pub struct Bootstrap {
    /// Any brokers of the cluster, with commas between them; the first that answers is asked.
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

/// Runs what the arguments say.
///
/// # Errors
/// [`Failure`]: its message for standard error, its exit code.
pub fn run(cli: Cli) -> Result<(), Failure> {
    match cli.command {
        Command::Start(args) => start::run(&args),
        Command::Topic(command) => topic::run(command),
        Command::Produce(args) => produce::run(&args),
        Command::Consume(args) => consume::run(&args),
        Command::Group(command) => group::run(command),
        Command::Cluster(command) => cluster::run(command),
        Command::Log(command) => log::run(command),
        Command::Config(command) => config::run(command),
        Command::Version => {
            writeln!(io::stdout(), "highwater {}", env!("CARGO_PKG_VERSION"))?;
            Ok(())
        }
    }
}
