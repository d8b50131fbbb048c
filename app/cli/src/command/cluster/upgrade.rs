//! `highwater cluster upgrade`: shows and finalizes a rolling upgrade.

use std::io::Write;
use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use highwater_client::kafka::Client;
use highwater_types::{ClusterLevel, NodeRelease};
use serde_json::json;

use super::super::Bootstrap;
use super::super::confirm::confirmed;
use super::super::failure::Failure;
use super::super::output::{self, Output};
use super::super::wait::{Polled, wait_for};
use super::ChangeOptions;
use crate::command::terminal;

/// How long the brokers may take to apply a committed level.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

const EXAMPLES: &str = "\
Examples:
  highwater cluster upgrade status
  highwater cluster upgrade finalize

Restart one node at a time with the new release. The cluster keeps the formats of its level, so
any node can return to the previous release until the upgrade is finalized.";

const STATUS_EXAMPLES: &str = "\
Examples:
  highwater cluster upgrade status
  highwater cluster upgrade status -o json | jq -e .can_finalize";

const FINALIZE_EXAMPLES: &str = "\
Examples:
  highwater cluster upgrade finalize --dry-run
  highwater cluster upgrade finalize --level 2 --yes

Every node must be up and support the level. Afterwards, a release that does not support it no
longer starts. The command returns once all running brokers have applied the level, and is safe
to repeat.";

/// The `cluster upgrade` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum UpgradeCommand {
    /// Show the cluster level, each node's release, and what blocks the next level.
    #[command(after_help = STATUS_EXAMPLES)]
    Status(StatusArgs),
    /// Raise the cluster level. This cannot be undone.
    #[command(after_help = FINALIZE_EXAMPLES)]
    Finalize(FinalizeArgs),
}

/// Arguments of `cluster upgrade status`.
#[derive(Args)]
pub struct StatusArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Arguments of `cluster upgrade finalize`.
#[derive(Args)]
pub struct FinalizeArgs {
    #[command(flatten)]
    options: ChangeOptions,
    /// The new level [default: the highest that any node supports].
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..))]
    level: Option<u8>,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
}

pub(super) fn run(command: &UpgradeCommand) -> Result<(), Failure> {
    match command {
        UpgradeCommand::Status(args) => status(args),
        UpgradeCommand::Finalize(args) => finalize(args),
    }
}

fn status(args: &StatusArgs) -> Result<(), Failure> {
    let status = args.bootstrap.connect()?.upgrade_status()?;
    let (level, target) = (status.level, status.target());
    let blockers = if target > level {
        status.blockers(target)
    } else {
        Vec::new()
    };
    let blockers = Vec::from_iter(blockers.iter().map(ToString::to_string));
    let nodes = status.nodes.iter().map(|node| {
        let release = node.release.as_ref();
        json!({
            "id": node.id.0,
            "state": state_name(node),
            "version": release.map(|it| &it.version),
            "level_min": release.map(|it| it.levels.min.0),
            "level_max": release.map(|it| it.levels.max.0),
        })
    });
    let json = json!({
        "level": level.0,
        "target_level": target.0,
        "can_finalize": target > level && blockers.is_empty(),
        "blockers": blockers,
        "nodes": Vec::from_iter(nodes),
    });
    let rows = Vec::from_iter(status.nodes.iter().map(row));
    output::print(
        args.output,
        &json,
        &["node", "state", "release", "levels"],
        &rows,
    )?;
    if args.output == Output::Table {
        let next = if target == level {
            "No node supports a higher one.".to_owned()
        } else if blockers.is_empty() {
            format!("All nodes support level {target}: run `highwater cluster upgrade finalize`.")
        } else {
            format!(
                "Level {target} cannot be finalized yet:\n  {}",
                blockers.join("\n  ")
            )
        };
        writeln!(terminal::stdout(), "\nThe cluster level is {level}. {next}")?;
    }
    Ok(())
}

fn row(node: &NodeRelease) -> Vec<String> {
    let (version, levels) = match &node.release {
        Some(it) => (it.version.clone(), it.levels.to_string()),
        None => ("-".to_owned(), "-".to_owned()),
    };
    vec![
        node.id.to_string(),
        state_name(node).to_owned(),
        version,
        levels,
    ]
}

fn state_name(node: &NodeRelease) -> &'static str {
    match node.release {
        None => "unregistered",
        Some(_) if node.is_fenced => "fenced",
        Some(_) => "up",
    }
}

fn finalize(args: &FinalizeArgs) -> Result<(), Failure> {
    let options = &args.options;
    let mut client = options.bootstrap.connect()?;
    let status = client.upgrade_status()?;
    let (before, after) = (
        status.level,
        args.level.map_or(status.target(), ClusterLevel),
    );
    // The user is not asked to confirm what the controller would reject.
    client.finalize_upgrade(after, true)?;
    if !options.dry_run {
        if after > before {
            output::note(&format!(
                "Finalizing cannot be undone: a release that does not support level {after} will \
                 no longer start."
            ));
            if !args.yes && !confirmed("finalize", &format!("cluster level {after}"))? {
                return Err(Failure::failed("nothing was changed"));
            }
            client.finalize_upgrade(after, false)?;
        }
        await_applied(&mut client, after)?;
    }
    if options.output != Output::Table {
        let json = json!({ "before": before.0, "after": after.0, "dry_run": options.dry_run });
        return Ok(output::print_json(&json)?);
    }
    let line = if after == before {
        format!("the cluster level is already {after}")
    } else if options.dry_run {
        format!("would raise the cluster level from {before} to {after}, which cannot be undone")
    } else {
        format!("raised the cluster level from {before} to {after}")
    };
    Ok(writeln!(terminal::stdout(), "{line}")?)
}

/// Waits until every unfenced broker has applied `level`.
fn await_applied(client: &mut Client, level: ClusterLevel) -> Result<(), Failure> {
    let began = Instant::now();
    wait_for(client, |client| {
        let mut brokers = client.brokers()?.brokers;
        brokers.retain(|_, broker| !broker.is_fenced);
        let behind = Vec::from_iter(brokers.iter().filter_map(|(id, broker)| {
            match client.has_applied_level(&broker.addr, level) {
                Ok(true) => None,
                Ok(false) => Some(format!(
                    "broker {id} has not applied the level: check its log and its free disk space"
                )),
                Err(error) => Some(format!("broker {id} cannot be checked: {error}")),
            }
        }));
        Ok(if behind.is_empty() {
            Polled::Ended(Ok(()))
        } else if began.elapsed() > APPLY_TIMEOUT {
            let why = format!(
                "cluster level {level} is finalized, but {}",
                behind.join("; ")
            );
            Polled::Ended(Err(Failure::failed(why)))
        } else {
            Polled::Running {
                done: (brokers.len() - behind.len()) as u64,
                total: brokers.len() as u64,
                line: behind.join("; "),
                blocked_by: None,
            }
        })
    })?
}
