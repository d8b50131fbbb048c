//! `highwater cluster rebalance` and `cluster decommission`. The controller does the work.

mod report;

use std::io::Write;

use clap::Args;
use highwater_client::kafka::{Client, ClientError};
use highwater_protocol_admin::{RebalancePlan, RebalanceStatus};
use highwater_types::{BrokerId, RebalancePhase};
use serde_json::json;

use super::super::confirm::confirmed;
use super::super::failure::Failure;
use super::super::output::{self, Output};
use super::super::wait::{Polled, wait_for};
use super::ChangeOptions;
use crate::command::terminal;
use crate::units::ByteRate;

pub(super) const REBALANCE_EXAMPLES: &str = "\
Examples:
  highwater cluster rebalance --dry-run
  highwater cluster rebalance --throttle 50MiB
  highwater cluster rebalance --status
  highwater cluster rebalance --cancel

The rebalance continues if this command exits or the controller fails. While it runs, the command
waits for it, and --throttle changes its rate. --cancel reverts the unfinished moves.";

pub(super) const DECOMMISSION_EXAMPLES: &str = "\
Examples:
  highwater cluster decommission 4 --dry-run
  highwater cluster decommission 4 5 --throttle 50MiB

This is a rebalance without these brokers, which may be running or down: see `highwater cluster
rebalance` for --status and --cancel. Stop them afterwards. They can rejoin only with an empty data
directory.";

#[derive(Args)]
struct StartOptions {
    #[command(flatten)]
    change: ChangeOptions,
    /// Copy at most this many bytes per second to and from each broker, such as 50MiB.
    #[arg(long, value_name = "RATE")]
    throttle: Option<ByteRate>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Return once the rebalance has started.
    #[arg(long)]
    no_wait: bool,
}

/// Arguments of `cluster rebalance`.
#[derive(Args)]
pub struct RebalanceArgs {
    #[command(flatten)]
    options: StartOptions,
    /// Show the running rebalance, or the last one.
    #[arg(long, conflicts_with_all = ["cancel", "throttle", "dry_run", "no_wait"])]
    status: bool,
    /// Cancel the running rebalance or decommissioning.
    #[arg(long, conflicts_with_all = ["throttle", "dry_run", "no_wait"])]
    cancel: bool,
}

/// Arguments of `cluster decommission`.
#[derive(Args)]
pub struct DecommissionArgs {
    #[command(flatten)]
    options: StartOptions,
    /// The ids of the brokers to remove.
    #[arg(required = true, value_name = "ID", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(..1 << 31))]
    brokers: Vec<u32>,
}

pub(super) fn rebalance(args: &RebalanceArgs) -> Result<(), Failure> {
    if !args.status && !args.cancel {
        return args.options.run(Vec::new());
    }
    let mut client = args.options.change.bootstrap.connect()?;
    if args.cancel && !client.cancel_rebalance()? {
        output::note("no rebalance is running");
    }
    let status = client.rebalance_status()?;
    match (args.options.change.output, status) {
        (Output::Json, status) => {
            output::print_json(&json!(status.as_ref().map(report::status_json)))?
        }
        (Output::Table, Some(status)) => {
            write!(terminal::stdout(), "{}", report::status_text(&status))?
        }
        (Output::Table, None) => {
            writeln!(terminal::stdout(), "the cluster has never been rebalanced")?
        }
    }
    Ok(())
}

pub(super) fn decommission(args: &DecommissionArgs) -> Result<(), Failure> {
    args.options
        .run(args.brokers.iter().copied().map(BrokerId).collect())
}

impl StartOptions {
    fn run(&self, removed: Vec<BrokerId>) -> Result<(), Failure> {
        let mut client = self.change.bootstrap.connect()?;
        let running = client
            .across_failover(Client::rebalance_status)?
            .filter(|it| it.phase.is_running());
        let is_running =
            running.is_some_and(|it| removed.iter().all(|id| it.decommission.contains(id)));
        let mut plan = None;
        if self.change.dry_run || !is_running {
            let plan = plan.insert(client.plan_rebalance(removed.clone())?);
            if !self.review(plan)? {
                return self.print(Some(plan), None);
            }
        }
        let id = client.start_rebalance(removed, self.throttle.map(|rate| rate.0))?;
        let status = if self.no_wait {
            client.rebalance_status()?
        } else {
            Some(wait(&mut client, id)?)
        };
        self.print(plan.as_ref(), status.as_ref())?;
        match status {
            Some(it) if it.phase == RebalancePhase::Cancelled => Err(Failure::failed(format!(
                "rebalance {id} was cancelled before it finished"
            ))),
            _ => Ok(()),
        }
    }

    /// Shows `plan`, and returns whether to execute it.
    fn review(&self, plan: &RebalancePlan) -> Result<bool, Failure> {
        let has_work = !self.change.dry_run && !report::is_empty(plan);
        let text = report::plan_text(plan, self.change.dry_run);
        match self.change.output {
            Output::Table => write!(terminal::stdout(), "{text}")?,
            Output::Json if has_work && !self.yes => output::note(&text),
            Output::Json => {}
        }
        if has_work && !self.yes && !confirmed("execute", "this plan")? {
            return Err(Failure::failed("nothing was changed"));
        }
        Ok(has_work)
    }

    fn print(
        &self,
        plan: Option<&RebalancePlan>,
        status: Option<&RebalanceStatus>,
    ) -> Result<(), Failure> {
        match self.change.output {
            Output::Json => output::print_json(&json!({
                "plan": plan.map(report::plan_json),
                "status": status.map(report::status_json),
            }))?,
            Output::Table => write!(
                terminal::stdout(),
                "{}",
                status.map(report::status_text).unwrap_or_default()
            )?,
        }
        Ok(())
    }
}

/// Shows the progress of rebalance `id` until it ends.
fn wait(client: &mut Client, id: u64) -> Result<RebalanceStatus, Failure> {
    output::note(&format!(
        "waiting for rebalance {id}, which continues if this command is interrupted"
    ));
    let ended = wait_for(client, |client| {
        let status = client.rebalance_status()?.filter(|it| it.id >= id);
        // A deposed controller may not know the rebalance.
        let status = status.ok_or(ClientError::NoController)?;
        Ok(match Some(status).filter(|it| it.id == id) {
            Some(status) if status.phase.is_running() => Polled::Running {
                done: status.bytes_done.saturating_add(status.moves_done),
                total: status.bytes_total.saturating_add(status.moves_total),
                line: report::progress(&status),
                blocked_by: status.blocked_by,
            },
            ended => Polled::Ended(ended),
        })
    })?;
    ended.ok_or_else(|| {
        Failure::failed(format!(
            "rebalance {id} has ended and another has started, so its result is unknown. Run this \
             command again."
        ))
    })
}
