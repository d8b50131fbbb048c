//! `highwater cluster`: what a cluster looks like, and who leads and holds what in it.

mod drain;
mod elect;
mod reassign;
mod remove;
mod status;
mod transfer;
mod view;
mod which;

use std::io::{self, Write};

use clap::{Args, Subcommand};
use serde_json::json;

use super::Bootstrap;
use super::failure::Failure;
use super::output::{self, Output};
use crate::client::Outcome;

/// How many partitions of each kind are named.
const NAMED_MAX: usize = 5;

const EXAMPLES: &str = "\
Examples:
  highwater cluster status
  highwater cluster drain 2                          before a stop of broker 2
  highwater cluster undrain 2                        when it is back
  highwater cluster reassign orders --to 1,2,4 --wait";

/// What to do with a cluster.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ClusterCommand {
    /// Show brokers, the quorum, and partitions in trouble.
    #[command(after_help = status::EXAMPLES)]
    Status(status::StatusArgs),
    /// Let a broker lead nothing that another one can lead.
    #[command(after_help = drain::DRAIN_EXAMPLES)]
    Drain(drain::DrainArgs),
    /// Let a drained broker lead again, and give it back what it should lead.
    #[command(after_help = drain::UNDRAIN_EXAMPLES)]
    Undrain(drain::UndrainArgs),
    /// Give the leadership of a partition to another replica, for good.
    #[command(after_help = transfer::EXAMPLES)]
    TransferLeader(transfer::TransferArgs),
    /// Move the replicas of a topic to other brokers.
    #[command(after_help = reassign::EXAMPLES)]
    Reassign(reassign::ReassignArgs),
    /// Forget a broker that is gone for good.
    #[command(after_help = remove::EXAMPLES)]
    Remove(remove::RemoveArgs),
    /// Let the first replica of each partition lead it.
    #[command(after_help = elect::EXAMPLES)]
    Elect(elect::ElectArgs),
}

/// Runs a cluster command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status(args) => status::run(&args),
        ClusterCommand::Drain(args) => drain::drain(&args),
        ClusterCommand::Undrain(args) => drain::undrain(&args),
        ClusterCommand::TransferLeader(args) => transfer::run(&args),
        ClusterCommand::Reassign(args) => reassign::run(&args),
        ClusterCommand::Remove(args) => remove::run(&args),
        ClusterCommand::Elect(args) => elect::run(&args),
    }
}

/// What every command that moves something takes.
#[derive(Args)]
struct Moving {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Only show what would move.
    #[arg(long)]
    dry_run: bool,
    /// How to write it.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// One partition before and after a move: its leader or its replicas.
struct Moved {
    topic: String,
    partition: i32,
    before: Vec<i32>,
    after: Vec<i32>,
}

impl Moving {
    /// Prints which leaders changed, or would change; `nothing` is said when none.
    fn print_leaders(&self, moved: &[Moved], nothing: &str) -> Result<(), Failure> {
        self.print("leader", "now", moved, nothing)
    }

    /// Prints which leaders changed, and `end` below them for people.
    fn print_with(&self, moved: &[Moved], end: &str) -> Result<(), Failure> {
        self.print_leaders(moved, end)?;
        if !moved.is_empty() && self.output == Output::Table {
            writeln!(io::stdout(), "{end}")?;
        }
        Ok(())
    }

    /// Prints what moved, or would move; `what` is a leader or replicas, `now` the header of the
    /// column with the new state, `nothing` the sentence for people when nothing moved.
    fn print(&self, what: &str, now: &str, moved: &[Moved], nothing: &str) -> Result<(), Failure> {
        if moved.is_empty() && self.output == Output::Table {
            return Ok(writeln!(io::stdout(), "{nothing}")?);
        }
        let after = if self.dry_run { "would be" } else { now };
        let shown = |brokers: &Vec<i32>| match brokers[..] {
            [] | [-1] => "-".to_owned(),
            [one] if what == "leader" => one.to_string(),
            _ => output::list(brokers),
        };
        let row = |one: &Moved| {
            vec![
                one.topic.clone(),
                one.partition.to_string(),
                shown(&one.before),
                shown(&one.after),
            ]
        };
        let json = moved.iter().map(|one| {
            json!({
                "topic": one.topic,
                "partition": one.partition,
                "before": one.before,
                "after": one.after,
            })
        });
        let before = format!("{what} before");
        let rows: Vec<_> = moved.iter().map(row).collect();
        let header = ["topic", "partition", &before, after];
        output::print(self.output, &json.collect(), &header, &rows)?;
        Ok(())
    }
}

/// The first of `names` and how many more there are.
fn first_of(names: &[String]) -> String {
    let (first, more) = names.split_at(names.len().min(NAMED_MAX));
    match more.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// The first refusal's exit code with the messages of all.
fn check_all(outcomes: Vec<Outcome>) -> Result<(), Failure> {
    let refused = outcomes
        .into_iter()
        .filter_map(|(_, outcome)| outcome.err());
    let mut refused = refused.map(Failure::from);
    let Some(mut first) = refused.next() else {
        return Ok(());
    };
    for failure in refused {
        first.message = format!("{}\n{}", first.message, failure.message);
    }
    Err(first)
}
