//! `highwater bridge`: manages the bridges to other MQTT brokers.

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::admin::loss::Change;
use highwater_client::admin::{AdminError, bridges};
use highwater_client::kafka::Client;
use serde_json::json;

use super::confirm::LossArgs;
use super::failure::Failure;
use super::{Bootstrap, ListArgs, output};
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater bridge add cloud mqtt://192.0.2.7 'out=sensors/#'
  highwater bridge list
  highwater bridge remove cloud";

const ADD_EXAMPLES: &str = "\
Examples:
  highwater bridge add cloud mqtt://192.0.2.7 'out=sensors/#' remote.prefix=site7/
  highwater bridge add cloud mqtt://192.0.2.7 'out=sensors/#' 'in=commands/#' --replace

The other bridges are kept. docs/users/mqtt-bridge.md lists the options.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater bridge list
  highwater bridge list -o json | jq '.[].backlog'

The backlog is the number of messages that the remote broker has not acknowledged. A + after it
marks a lower bound. The broker's log tells why a bridge is offline or blocked.";

const REMOVE_EXAMPLES: &str = "\
Examples:
  highwater bridge remove cloud --dry-run
  highwater bridge remove cloud

The bridge's backlog is never forwarded. The command shows its size and asks first.";

const SKIP_EXAMPLES: &str = "\
Examples:
  highwater bridge skip cloud --dry-run
  highwater bridge skip cloud

The rejected messages are never forwarded. The command describes them and asks first. To drop every
rejected message, give the bridge the option drop.rejected=true.";

/// The `bridge` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub(super) enum BridgeCommand {
    /// Add a bridge, or change one.
    #[command(after_help = ADD_EXAMPLES)]
    Add(AddArgs),
    /// List the bridges with their states and backlogs.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Remove a bridge, and discard its backlog.
    #[command(after_help = REMOVE_EXAMPLES, alias = "delete")]
    Remove(EditArgs),
    /// Drop the rejected messages at which a bridge is blocked.
    #[command(after_help = SKIP_EXAMPLES)]
    Skip(EditArgs),
}

#[derive(Args)]
pub(super) struct EditArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The name of the bridge.
    name: String,
    #[command(flatten)]
    loss: LossArgs,
}

#[derive(Args)]
pub(super) struct AddArgs {
    #[command(flatten)]
    edit: EditArgs,
    /// The remote broker, with the scheme mqtt, or mqtts for TLS.
    url: String,
    /// At least one out=FILTER, in=FILTER or both=FILTER, and any other options.
    #[arg(required = true, value_name = "KEY=VALUE")]
    options: Vec<String>,
    /// Replace the definition of an existing bridge with this name.
    #[arg(long)]
    replace: bool,
}

pub(super) fn run(command: &BridgeCommand) -> Result<(), Failure> {
    match command {
        BridgeCommand::Add(args) => {
            let text = format!("{} {} {}", args.edit.name, args.url, args.options.join(" "));
            args.edit.apply("saved", |client| {
                bridges::with(client, &text, !args.replace)
            })
        }
        BridgeCommand::List(args) => list(args),
        BridgeCommand::Remove(args) => {
            args.apply("removed", |client| bridges::without(client, &args.name))
        }
        BridgeCommand::Skip(args) => skip(args),
    }
}

impl EditArgs {
    fn apply(
        &self,
        verb: &str,
        edit: impl Fn(&mut Client) -> Result<Change, AdminError>,
    ) -> Result<(), Failure> {
        let mut client = self.bootstrap.connect()?;
        if self.loss.review(&bridges::losses(&mut client, &edit)?)? {
            bridges::apply(&mut client, edit)?;
            writeln!(terminal::stdout(), "{verb} bridge {:?}", self.name)?;
        }
        Ok(())
    }
}

fn skip(args: &EditArgs) -> Result<(), Failure> {
    let (mut client, name) = (args.bootstrap.connect()?, &args.name);
    let blocked = bridges::blocked(&mut client, name)?;
    let loss = format!(
        "Bridge {name:?} drops what it waits at: {}.",
        blocked.description
    );
    if args.loss.review(&[loss])? {
        let skipped = bridges::skip(&mut client, name, &blocked)?;
        writeln!(terminal::stdout(), "skipped in bridge {name:?}: {skipped}")?;
    }
    Ok(())
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    let blocked = bridges::all_blocked(&mut client)?;
    for definition in bridges::definitions(&mut client)? {
        let words = Vec::from_iter(definition.split_whitespace());
        let [name, url, options @ ..] = &words[..] else {
            continue;
        };
        let session = bridges::session(&mut client, name)?;
        let is_connected = session
            .as_ref()
            .is_some_and(|it| it.disconnected_ms.is_none());
        let state = match is_connected {
            true if blocked.contains_key(*name) => "blocked",
            true => "connected",
            false => "offline",
        };
        let is_exact = session.as_ref().is_some_and(|it| it.is_backlog_exact);
        let backlog = session.map(|it| it.backlog + u64::from(it.in_flight_count));
        let more = if is_exact { "" } else { "+" };
        let shown = backlog.map_or("?".to_owned(), |it| format!("{it}{more}"));
        rows.push(vec![
            (*name).to_owned(),
            (*url).to_owned(),
            state.to_owned(),
            shown,
            options.join(" "),
        ]);
        values.push(json!({
            "name": name,
            "url": url,
            "state": state,
            "options": options,
            "backlog": backlog,
            "backlog_is_exact": is_exact,
        }));
    }
    let header = ["name", "url", "state", "backlog", "options"];
    Ok(output::print(args.output, &values.into(), &header, &rows)?)
}
