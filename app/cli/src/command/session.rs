//! `highwater session`: list, describe and delete stored MQTT sessions.

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::admin::{loss, user_name};
use highwater_client::kafka::{Client, Right};
use highwater_protocol_admin::{Disconnect, SessionDescription};
use highwater_real_runtime::time::rfc3339;
use highwater_types::SessionKey;
use serde_json::{Value, json};

use super::confirm::LossArgs;
use super::each::{describe_each, each};
use super::failure::Failure;
use super::output::{self, Output};
use super::{Bootstrap, ListArgs};
use crate::command::terminal;
use crate::units::duration_text;

const EXAMPLES: &str = "\
Examples:
  highwater session list
  highwater session describe sensor-7
  highwater session delete sensor-7

These commands see the sessions that outlive their connection, on all brokers.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater session list
  highwater session list -o json | jq -r '.[] | select(.backlog > 1000) | .client_id'

The backlog is the number of QoS 1 and 2 messages that were not sent yet, without those of shared
subscriptions. A + after it marks a lower bound: the log was too long to count, or unavailable.";

const DESCRIBE_EXAMPLES: &str = "\
Examples:
  highwater session describe sensor-7
  highwater session describe sensor-7 sensor-8 -o json | jq '.[].backlog'";

const DELETE_EXAMPLES: &str = "\
Examples:
  highwater session delete sensor-7

The client is disconnected and its will is published. Its subscriptions and backlog are discarded.";

/// The `session` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum SessionCommand {
    /// List the stored sessions with their backlogs.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Show the subscriptions, backlog and in-flight messages of sessions.
    #[command(after_help = DESCRIBE_EXAMPLES)]
    Describe(DescribeArgs),
    /// Delete sessions.
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
}

/// Arguments of `session describe`.
#[derive(Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    list: ListArgs,
    /// The client ids.
    #[arg(required = true, value_name = "CLIENT_ID")]
    client_ids: Vec<String>,
    /// The user of the sessions, if several users have a client id.
    #[arg(long, value_name = "USER", value_parser = user_name)]
    owner: Option<String>,
}

/// Arguments of `session delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The client ids.
    #[arg(required = true, value_name = "CLIENT_ID")]
    client_ids: Vec<String>,
    /// The user of the sessions, if several users have a client id.
    #[arg(long, value_name = "USER", value_parser = user_name)]
    owner: Option<String>,
    #[command(flatten)]
    loss: LossArgs,
}

/// Runs a session command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: SessionCommand) -> Result<(), Failure> {
    match command {
        SessionCommand::List(args) => list(&args),
        SessionCommand::Describe(args) => describe(&args),
        SessionCommand::Delete(args) => delete(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let (mut json, mut rows, mut after) = (Vec::new(), Vec::new(), String::new());
    loop {
        let page = client.sessions(&after)?;
        let Some(last) = page.last() else { break };
        let key = SessionKey::new(last.client_id.as_str().into(), &last.user);
        key.as_str().clone_into(&mut after);
        match args.output {
            Output::Table => rows.extend(page.iter().map(to_row)),
            Output::Json => json.extend(page.iter().map(to_json)),
        }
    }
    let header = [
        "client id",
        "user",
        "state",
        "broker",
        "subscriptions",
        "in flight",
        "backlog",
        "expires",
    ];
    Ok(output::print(args.output, &json.into(), &header, &rows)?)
}

fn describe(args: &DescribeArgs) -> Result<(), Failure> {
    let mut client = args.list.bootstrap.connect()?;
    describe_each(&args.client_ids, args.list.output, |client_id| {
        let session = client.session(client_id, args.owner.as_deref())?;
        let user = session
            .as_ref()
            .map(|it| &*it.user)
            .or(args.owner.as_deref());
        let last = client.last_disconnect(client_id, user)?;
        note_losses(&mut client, client_id, user);
        let session =
            session.ok_or_else(|| missing(client_id, args.owner.as_deref(), last.as_ref()))?;
        let mut json = to_json(&session);
        json["last_disconnect"] = json!(last);
        Ok((json, to_text(&session, last.as_ref())))
    })
}

/// Prints the warnings of health that name the session.
fn note_losses(client: &mut Client, client_id: &str, user: Option<&str>) {
    let is_named = |name: &str| match name.strip_prefix(client_id) {
        Some("") => true,
        rest => (rest.and_then(|rest| rest.strip_prefix(" of ")))
            .is_some_and(|named| user.is_none_or(|user| user == named)),
    };
    for reason in client
        .health()
        .map(|report| report.reasons)
        .unwrap_or_default()
    {
        let what = match &*reason.code {
            "mqtt_unread_deleted" => "retention has deleted unread messages of",
            "mqtt_sessions_ended" => "mqtt.max.unread.bytes has ended a session of",
            _ => continue,
        };
        if reason.details.iter().any(|detail| is_named(&detail.text)) {
            output::note(&format!("warning: {what} client {client_id:?}"));
        }
    }
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    each(&args.client_ids, |client_id| {
        let session = client.session(client_id, args.owner.as_deref());
        let session = session.map_err(|error| client.needs(Right::Cluster("alter"), error))?;
        let loss = session.as_ref().map(loss::of_session).unwrap_or_default();
        if !args.loss.review(loss.as_slice())? {
            Ok(())
        } else if client.delete_session(client_id, args.owner.as_deref())? {
            Ok(writeln!(terminal::stdout(), "deleted session {client_id}")?)
        } else {
            Err(missing(client_id, args.owner.as_deref(), None))
        }
    })
}

fn missing(client_id: &str, owner: Option<&str>, last: Option<&Disconnect>) -> Failure {
    let last = last.map(|it| {
        format!(
            "\nIts last disconnect: {}",
            terminal::printable(&disconnect_text(it))
        )
    });
    let owner = owner
        .map(|it| format!(" of user {it:?}"))
        .unwrap_or_default();
    Failure::failed(format!(
        "client {client_id:?}{owner} has no stored session. `highwater session list` shows the \
         sessions.{}",
        last.unwrap_or_default()
    ))
}

fn disconnect_text(last: &Disconnect) -> String {
    let Disconnect {
        broker,
        address,
        reason,
        ..
    } = last;
    format!(
        "{} from {address} on broker {broker}: {reason}",
        rfc3339(last.time_ms)
    )
}

fn state(session: &SessionDescription) -> &'static str {
    match session.disconnected_ms {
        None => "connected",
        Some(_) => "offline",
    }
}

/// When an offline session expires, in ms since the Unix epoch.
fn expires_ms(session: &SessionDescription) -> Option<i64> {
    let since = session
        .disconnected_ms
        .filter(|_| session.expiry_s != u32::MAX)?;
    Some(since.saturating_add(i64::from(session.expiry_s) * 1_000))
}

fn expiry_text(session: &SessionDescription) -> String {
    match (expires_ms(session), session.expiry_s) {
        (Some(at), _) => rfc3339(at),
        (None, u32::MAX) => "never".to_owned(),
        (None, seconds) => format!(
            "{} after a disconnect",
            duration_text(i64::from(seconds) * 1_000)
        ),
    }
}

fn backlog_text(session: &SessionDescription) -> String {
    let more = if session.is_backlog_exact { "" } else { "+" };
    format!("{}{more}", session.backlog)
}

fn to_row(session: &SessionDescription) -> Vec<String> {
    vec![
        session.client_id.clone(),
        session.user.clone(),
        state(session).to_owned(),
        session.broker.to_string(),
        session.subscriptions.len().to_string(),
        session.in_flight_count.to_string(),
        backlog_text(session),
        expiry_text(session),
    ]
}

fn to_json(session: &SessionDescription) -> Value {
    let subscription = |(filter, qos): &(String, u8)| json!({"filter": filter, "qos": qos});
    let more = json!({
        "state": state(session),
        "expiry_seconds": Some(session.expiry_s).filter(|it| *it != u32::MAX),
        "expires_ms": expires_ms(session),
        "subscriptions": session.subscriptions.iter().map(subscription).collect::<Vec<_>>(),
    });
    output::extended(session, more)
}

fn to_text(session: &SessionDescription, last: Option<&Disconnect>) -> String {
    let since = session
        .disconnected_ms
        .map(|at| format!(" since {}", rfc3339(at)));
    let rows = [
        (
            "state",
            format!("{}{}", state(session), since.unwrap_or_default()),
        ),
        ("user", session.user.clone()),
        ("broker", session.broker.to_string()),
        ("connections", session.epoch.to_string()),
        (
            "last disconnect",
            last.map_or_else(|| "none known".to_owned(), disconnect_text),
        ),
        ("expires", expiry_text(session)),
        (
            "will",
            if session.has_will { "yes" } else { "no" }.to_owned(),
        ),
        ("backlog", backlog_text(session)),
        ("in flight", session.in_flight_count.to_string()),
        ("awaiting PUBREL", session.unreleased_count.to_string()),
        ("deleted offsets", session.deleted_offsets.to_string()),
    ];
    let lines = rows.map(|(name, value)| format!("  {name:15}  {}\n", terminal::printable(&value)));
    let subscriptions = session.subscriptions.iter();
    let cells = subscriptions.map(|(filter, qos)| vec![filter.clone(), qos.to_string()]);
    let table = output::table(&["filter", "qos"], &cells.collect::<Vec<_>>());
    format!(
        "{}\n{}{table}",
        terminal::printable(&session.client_id),
        lines.concat()
    )
}
