//! Decides which stored data a change deletes or orphans, for the command line and the console.
//!
//! Each loss is one sentence for the user, who must confirm it. What cannot be checked, for lack
//! of an ACL or of a broker, counts as a loss.

mod broker_levels;
mod cluster;
pub mod links;
mod retention;
#[cfg(test)]
mod tests;

use highwater_metadata::settings::{Key, SettingsLimits, broker_key, topic_key};
use highwater_protocol_admin::SessionDescription;

use crate::kafka::{Client, ClientError, ConfigResource};

pub use cluster::may_have_unread_copies;
pub use retention::{is_in_budget, of_writing};

/// A key with its new value; `None` removes the override.
pub type Change = (String, Option<String>);

/// Why the losses of a change are unknown.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("this release of highwater cannot parse the value of a setting.")]
    UnknownValue,
}

/// What `changes` to the settings of `topic`, or else of all brokers, would lose.
pub fn of_settings(client: &mut Client, topic: Option<&str>, changes: &[Change]) -> Vec<String> {
    check(client, topic, changes).unwrap_or_else(|error| {
        let owner = topic.map_or(ConfigResource::AllBrokers, ConfigResource::Topic);
        vec![format!(
            "The change may delete data of {owner}, which could not be checked: {error}"
        )]
    })
}

/// The messages that the client of `session` has not acknowledged, as in `3 messages`; `None` if
/// there are certainly none.
#[must_use]
pub fn backlog(session: &SessionDescription) -> Option<String> {
    match (
        session.backlog + u64::from(session.in_flight_count),
        session.is_backlog_exact,
    ) {
        (0, true) => None,
        (0, false) => Some("an unknown number of messages".to_owned()),
        (number, true) => Some(count(number, "message")),
        (number, false) => Some(format!("at least {}", count(number, "message"))),
    }
}

/// What deleting `session` would lose.
#[must_use]
pub fn of_session(session: &SessionDescription) -> Vec<String> {
    let client_id = &session.client_id;
    let shared = (session.subscriptions.iter())
        .filter(|(filter, qos)| filter.starts_with("$share/") && *qos > 0);
    // A shared subscription makes every backlog inexact.
    let has_own =
        session.backlog + u64::from(session.in_flight_count) > 0 || shared.clone().next().is_none();
    let own = (backlog(session).filter(|_| has_own))
        .map(|text| format!("Client {client_id:?} never receives its backlog of {text}."));
    let shared = shared.map(|(filter, _)| {
        format!("If client {client_id:?} is the last member of {filter:?}, the messages that wait there are never delivered.")
    });
    own.into_iter().chain(shared).collect()
}

fn check(
    client: &mut Client,
    topic: Option<&str>,
    changes: &[Change],
) -> Result<Vec<String>, CheckError> {
    let mut relevant = Vec::new();
    for (name, value) in changes {
        let key = match topic {
            Some(_) => topic_key(name)
                .ok()
                .filter(|it| retention::KEYS.contains(&it.name)),
            None => broker_key(name).ok().filter(|it| is_checked(it.name)),
        };
        if let Some(key) = key {
            let value = value.as_deref().map(|it| canonical(key, it)).transpose()?;
            relevant.push((key.name.to_owned(), value));
        }
    }
    match topic {
        _ if relevant.is_empty() => Ok(Vec::new()),
        Some(name) => retention::of_topic(client, name, &relevant),
        None => cluster::losses(client, &relevant),
    }
}

/// Whether a change of the broker key `name` can lose data.
fn is_checked(name: &str) -> bool {
    let topic_keys = retention::KEYS.iter().filter_map(|it| topic_key(it).ok());
    cluster::KEYS.contains(&name)
        || topic_keys
            .flat_map(|it| it.synonyms)
            .any(|it| it.key == name)
}

fn canonical(key: &Key, value: &str) -> Result<String, CheckError> {
    key.check(value, SettingsLimits::default())
        .or(Err(CheckError::UnknownValue))
}

fn count(number: u64, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

/// Parses a limit. A negative one, which means no limit, becomes `u64::MAX`.
fn limit(value: &str) -> u64 {
    value.parse().unwrap_or(u64::MAX)
}
