//! `highwater cluster`: cluster status, leader elections and replica reassignment.

mod acknowledge;
mod drain;
mod elect;
mod reassign;
mod rebalance;
mod recover;
mod remove;
pub(super) mod status;
mod throttle;
mod transfer;
mod upgrade;
mod view;
mod which;

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::kafka::Outcome;
use serde::Serialize;
use serde_json::json;

use super::Bootstrap;
use super::failure::Failure;
use super::output::{self, Output};
use crate::command::terminal;

/// Maximum number of partitions listed by name in each category.
const NAMED_MAX: usize = 5;

const EXAMPLES: &str = "\
Examples:
  highwater cluster status
  highwater cluster drain 2                          before stopping broker 2
  highwater cluster undrain 2                        after restarting it
  highwater cluster rebalance                        after adding a broker
  highwater cluster decommission 4
  highwater cluster reassign orders --to 1,2,4 --wait";

/// The `cluster` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ClusterCommand {
    /// Show the brokers, the metadata quorum and unhealthy partitions.
    #[command(after_help = status::EXAMPLES)]
    Status(status::StatusArgs),
    /// End the health warnings about messages that readers have lost.
    #[command(after_help = acknowledge::EXAMPLES)]
    AcknowledgeLosses(acknowledge::AcknowledgeArgs),
    /// Move partition leadership and MQTT clients off a broker.
    #[command(after_help = drain::DRAIN_EXAMPLES)]
    Drain(drain::DrainArgs),
    /// Undo a drain and restore the broker's preferred leaderships.
    #[command(after_help = drain::UNDRAIN_EXAMPLES)]
    Undrain(drain::UndrainArgs),
    /// Make another replica the leader and preferred leader of a partition.
    #[command(after_help = transfer::EXAMPLES)]
    TransferLeader(transfer::TransferArgs),
    /// Reassign the replicas of a topic to other brokers.
    #[command(after_help = reassign::EXAMPLES)]
    Reassign(reassign::ReassignArgs),
    /// Spread replicas and leaders evenly over the brokers.
    #[command(after_help = rebalance::REBALANCE_EXAMPLES)]
    Rebalance(rebalance::RebalanceArgs),
    /// Move all replicas off brokers, and remove them from the cluster.
    #[command(after_help = rebalance::DECOMMISSION_EXAMPLES)]
    Decommission(rebalance::DecommissionArgs),
    /// Unregister a stopped broker that has no replicas.
    #[command(after_help = remove::EXAMPLES)]
    Remove(remove::RemoveArgs),
    /// Run a preferred (or unclean) leader election.
    #[command(after_help = elect::EXAMPLES)]
    Elect(elect::ElectArgs),
    /// Show or finalize a rolling upgrade.
    #[command(subcommand)]
    Upgrade(upgrade::UpgradeCommand),
    /// Rebuild a cluster that has lost a majority of its disks.
    #[command(after_help = recover::EXAMPLES)]
    Recover(recover::RecoverArgs),
}

/// Runs a cluster command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: ClusterCommand) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status(args) => status::run(&args),
        ClusterCommand::AcknowledgeLosses(args) => acknowledge::run(&args),
        ClusterCommand::Drain(args) => drain::drain(&args),
        ClusterCommand::Undrain(args) => drain::undrain(&args),
        ClusterCommand::TransferLeader(args) => transfer::run(&args),
        ClusterCommand::Reassign(args) => reassign::run(&args),
        ClusterCommand::Rebalance(args) => rebalance::rebalance(&args),
        ClusterCommand::Decommission(args) => rebalance::decommission(&args),
        ClusterCommand::Remove(args) => remove::run(&args),
        ClusterCommand::Elect(args) => elect::run(&args),
        ClusterCommand::Upgrade(command) => upgrade::run(&command),
        ClusterCommand::Recover(args) => recover::run(&args),
    }
}

/// Options shared by the commands that change leaders or replicas.
#[derive(Args)]
struct ChangeOptions {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Show what would change, without changing it.
    #[arg(long)]
    dry_run: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// A partition's leader or replicas, before and after a change.
#[derive(Serialize)]
struct PartitionChange {
    topic: String,
    partition: i32,
    before: Vec<i32>,
    after: Vec<i32>,
}

impl ChangeOptions {
    /// Prints the leader changes, actual or planned, or `nothing` if there are none.
    fn print_leaders(&self, moved: &[PartitionChange], nothing: &str) -> Result<(), Failure> {
        self.print("leader", "now", moved, nothing)
    }

    /// Prints the leader changes, followed in table output by the line `end`.
    fn print_with(&self, moved: &[PartitionChange], end: &str) -> Result<(), Failure> {
        self.print_leaders(moved, end)?;
        if !moved.is_empty() && self.output == Output::Table {
            writeln!(terminal::stdout(), "{end}")?;
        }
        Ok(())
    }

    /// Prints the changes, actual or planned. `what` is "leader" or "replicas", `now` is the header
    /// of the column with the new state, and `nothing` replaces an empty table.
    fn print(
        &self,
        what: &str,
        now: &str,
        moved: &[PartitionChange],
        nothing: &str,
    ) -> Result<(), Failure> {
        if moved.is_empty() && self.output == Output::Table {
            return Ok(writeln!(terminal::stdout(), "{nothing}")?);
        }
        let after = if self.dry_run { "would be" } else { now };
        let shown = |brokers: &Vec<i32>| match brokers[..] {
            [] | [-1] => "-".to_owned(),
            [one] if what == "leader" => one.to_string(),
            _ => output::list(brokers),
        };
        let row = |one: &PartitionChange| {
            vec![
                one.topic.clone(),
                one.partition.to_string(),
                shown(&one.before),
                shown(&one.after),
            ]
        };
        let before = format!("{what} before");
        let rows: Vec<_> = moved.iter().map(row).collect();
        let header = ["topic", "partition", &before, after];
        output::print(self.output, &json!(moved), &header, &rows)?;
        Ok(())
    }
}

/// Lists the first [`NAMED_MAX`] of `names`, followed by the count of the rest.
fn abbreviated_list(names: &[String]) -> String {
    let (first, more) = names.split_at(names.len().min(NAMED_MAX));
    match more.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

/// Merges per-partition errors into one failure, with all messages and the first exit code.
fn check_all(outcomes: Vec<Outcome>) -> Result<(), Failure> {
    let rejected = outcomes
        .into_iter()
        .filter_map(|(_, outcome)| outcome.err());
    let mut rejected = rejected.map(Failure::from);
    let Some(mut first) = rejected.next() else {
        return Ok(());
    };
    for failure in rejected {
        first.message = format!("{}\n{}", first.message, failure.message);
    }
    Err(first)
}
