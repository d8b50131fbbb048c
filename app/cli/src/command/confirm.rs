//! The confirmation prompt for destructive commands.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use highwater_client::admin::loss::{self, Change};
use highwater_client::kafka::{Client, ConfigResource};

use super::failure::Failure;
use super::output;
use crate::command::terminal;

/// The options of a command that asks for confirmation only if it would lose data.
#[derive(Args)]
pub(super) struct LossArgs {
    /// Do not ask for confirmation if data would be lost.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be lost, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

impl LossArgs {
    pub(super) fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    /// Like [`accept_losses`]. Returns whether to make the change, which a dry run does not.
    pub(super) fn review(&self, losses: &[String]) -> Result<bool, Failure> {
        match losses {
            _ if !self.dry_run => accept_losses(losses, self.yes)?,
            [] => writeln!(terminal::stdout(), "no stored data would be lost")?,
            _ => writeln!(terminal::stdout(), "{}", losses.join("\n"))?,
        }
        Ok(!self.dry_run)
    }

    /// Reviews `changes` to the settings of `topic`, or else of all brokers.
    pub(super) fn review_settings(
        &self,
        client: &mut Client,
        topic: Option<&str>,
        changes: &[Change],
    ) -> Result<bool, Failure> {
        let losses = loss::of_settings(client, topic, changes);
        // The user is not asked to confirm what the broker would reject.
        if self.dry_run || !losses.is_empty() && !self.yes {
            let owner = topic.map_or(ConfigResource::AllBrokers, ConfigResource::Topic);
            client.validate_configs(owner, changes)?;
        }
        self.review(&losses)
    }
}

/// Prints `losses`, and has the user confirm them unless there are none or `yes` is set.
///
/// # Errors
/// If the user declines, or [`Failure::usage`] if standard input is not a terminal.
pub(super) fn accept_losses(losses: &[String], yes: bool) -> Result<(), Failure> {
    for loss in losses {
        output::note(loss);
    }
    if losses.is_empty() || yes || ask("accept", "this loss", "")? {
        return Ok(());
    }
    Err(Failure::failed("cancelled: nothing was changed"))
}

/// Prompts "`verb` `plan`?" and returns whether the user confirmed.
///
/// # Errors
/// [`Failure::usage`] if standard input is not a terminal.
pub(super) fn confirmed(verb: &str, plan: &str) -> Result<bool, Failure> {
    ask(verb, plan, ", or --dry-run to preview the change")
}

/// Asks for confirmation unless `yes`. If the user declines, fails with "cancelled: `outcome`".
pub(super) fn confirm(yes: bool, verb: &str, plan: &str, outcome: &str) -> Result<(), Failure> {
    if yes || confirmed(verb, plan)? {
        return Ok(());
    }
    Err(Failure::failed(format!("cancelled: {outcome}")))
}

fn ask(verb: &str, plan: &str, alternative: &str) -> Result<bool, Failure> {
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(format!(
            "cannot ask for confirmation to {verb} {plan}: standard input is not a terminal. Add \
             --yes to {verb} without confirmation{alternative}."
        )));
    }
    write!(terminal::stderr(), "{verb} {plan}? [y/N] ")?;
    let mut response = String::new();
    io::stdin().read_line(&mut response)?;
    Ok(matches!(response.trim(), "y" | "Y" | "yes"))
}
