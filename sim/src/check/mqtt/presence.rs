//! Session present: a CONNACK reports a session if and only if one has outlived its connections.

use std::time::Duration;

use crate::history::Failure;
use crate::history::mqtt::{Connection, End, MqttHistory};

/// Checks the session present flag in the CONNACK that connection `index` has just received.
///
/// Returns whether the session may be another than the one of the previous connection: a CONNECT
/// without a CONNACK may have begun a new one, which MQTT gives the client no way to notice.
///
/// # Errors
/// The flag is wrong.
pub fn check(history: &MqttHistory, index: usize, is_present: bool) -> Result<bool, Failure> {
    let connection = &history.connections[index];
    let accepted = connection.accepted.expect("the CONNACK has arrived");
    let previous = history
        .rivals(index)
        .filter(|(_, one)| one.accepted.is_some())
        .last();
    let since = previous.map_or(Duration::ZERO, |(_, one)| one.opened);
    let rivals = history.rivals(index).map(|(_, one)| one);
    let unanswered: Vec<&Connection> = rivals
        .filter(|one| one.accepted.is_none() && history.may_connect_after(one, since))
        .collect();
    let may_have_ended = previous.is_none_or(|(_, previous)| {
        let expires = |one: &Connection, from: Duration| {
            from.saturating_add(one.expiry_min()) <= accepted + history.clock_error
        };
        let mut unanswered = unanswered.iter();
        expires(previous, previous.last_served())
            || unanswered.any(|one| one.clean_start || expires(one, one.opened.max(since)))
    });
    let has_ended = previous.is_none_or(|(_, one)| has_expired(history, one, connection.opened));
    let problem = match is_present {
        true if connection.clean_start => "although it asked for a clean start",
        true if has_ended && unanswered.is_empty() => "although no session can exist",
        false if !connection.clean_start && !may_have_ended => {
            "although its session cannot have ended"
        }
        _ => return Ok(may_have_ended && !unanswered.is_empty()),
    };
    let (client_id, flag) = (&connection.client_id, u8::from(is_present));
    let previous = previous.map_or("none".to_owned(), |(index, _)| index.to_string());
    Err(Failure::safety(
        "MQTT session present: a session is resumed if and only if it has not ended",
        format!(
            "{client_id} got session present {flag}, {problem}; previous connection: {previous}"
        ),
    )
    .since(since))
}

/// Whether the session of `connection` has certainly ended by the time `at`.
fn has_expired(history: &MqttHistory, connection: &Connection, at: Duration) -> bool {
    let is_received = matches!(connection.end, Some((End::Disconnected, _)))
        && history.closed_by(connection).is_some();
    let expiry = connection.disconnect_expiry.filter(|_| is_received);
    let expiry = expiry.unwrap_or(connection.expiry_max());
    expiry.is_zero()
        || history
            .fired_by(connection, expiry)
            .is_some_and(|ended| ended < at)
}
