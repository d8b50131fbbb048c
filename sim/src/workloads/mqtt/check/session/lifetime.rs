//! Session present: a CONNACK reports a session if and only if one has outlived its connections.

use std::time::Duration;

use highwater_timeline::Actor;

use crate::history::Failure;
use crate::workloads::mqtt::history::{Connection, DRIFT_MAX, End, MqttHistory};

/// A run waits for the end of the sessions whose expiry is at most this.
pub const AWAITED_EXPIRY_MAX: Duration = Duration::from_secs(10);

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
    let past = PastConnections::new(history, history.rivals(index));
    let may_have_ended = past.may_have_ended(accepted);
    let problem = match is_present {
        true if connection.clean_start => "although it asked for a clean start",
        true if past.has_ended(history, connection.opened) => "although no session can exist",
        false if !connection.clean_start && !may_have_ended => {
            "although its session cannot have ended"
        }
        _ => return Ok(may_have_ended && !past.unanswered.is_empty()),
    };
    let (client_id, flag) = (&connection.client_id, u8::from(is_present));
    let previous = past
        .previous
        .map_or("none".to_owned(), |(index, _)| index.to_string());
    Err(Failure::safety(
        "MQTT session present: a session is resumed if and only if it has not ended",
        format!(
            "{client_id} got session present {flag}, {problem}; previous connection: {previous}"
        ),
    )
    .about(Actor::Session(client_id.to_owned()))
    .since(past.since))
}

/// Checks whether the session of `client_id` `is_listed` in a response to a request during `time`.
///
/// # Errors
/// A violation, or a liveness failure while the session has yet to expire.
pub fn check_listed(
    history: &MqttHistory,
    client_id: &str,
    is_listed: bool,
    time: std::ops::Range<Duration>,
) -> Result<(), Failure> {
    let all = history.connections.iter().enumerate();
    let past = PastConnections::new(history, all.filter(|(_, one)| one.client_id == client_id));
    let mut owners = past
        .unanswered
        .iter()
        .copied()
        .chain(past.previous.map(|(_, one)| one));
    let expires = owners.all(|one| one.end.is_some() && one.expiry_max() <= AWAITED_EXPIRY_MAX);
    let property = "MQTT session expiry: a session is deleted when it has expired, and not before";
    let failure = match is_listed {
        false if !past.may_have_ended(time.end) => {
            Failure::safety(property, format!("the session of {client_id} is missing"))
                .about(Actor::Session(client_id.to_owned()))
        }
        true if past.has_ended(history, time.start) => {
            Failure::safety(property, format!("the session of {client_id} is overdue"))
                .about(Actor::Session(client_id.to_owned()))
        }
        true if expires => {
            Failure::liveness(property, format!("the session of {client_id} still exists"))
                .about(Actor::Session(client_id.to_owned()))
        }
        _ => return Ok(()),
    };
    Err(failure.since(past.since))
}

/// The connections that determine whether a client id has a session.
struct PastConnections<'a> {
    /// The last one that was accepted, and when it was opened.
    previous: Option<(usize, &'a Connection)>,
    since: Duration,
    /// Those without a CONNACK that may have taken effect later.
    unanswered: Vec<&'a Connection>,
    /// Whether health has named the client id as ended by `mqtt.max.unread.bytes`.
    has_exceeded_limit: bool,
}

impl<'a> PastConnections<'a> {
    fn new(history: &MqttHistory, all: impl Iterator<Item = (usize, &'a Connection)>) -> Self {
        let (accepted, others): (Vec<_>, Vec<_>) = all.partition(|(_, one)| one.accepted.is_some());
        let previous = accepted.last().copied();
        let since = previous.map_or(Duration::ZERO, |(_, one)| one.opened);
        let others = others.into_iter().map(|(_, one)| one);
        let unanswered = others
            .filter(|one| history.may_connect_after(one, since))
            .collect();
        let is_named =
            |(_, one): (_, &Connection)| history.ended_by_limit.contains_key(&one.client_id);
        Self {
            previous,
            since,
            unanswered,
            has_exceeded_limit: previous.is_some_and(is_named),
        }
    }

    fn may_have_ended(&self, at: Duration) -> bool {
        let expires = |one: &Connection, from: Duration| {
            from.saturating_add(one.expiry_min()) <= at + DRIFT_MAX
        };
        let mut unanswered = self.unanswered.iter();
        self.has_exceeded_limit
            || (self.previous).is_none_or(|(_, one)| expires(one, one.last_served()))
            || unanswered.any(|one| one.clean_start || expires(one, one.opened.max(self.since)))
    }

    fn has_ended(&self, history: &MqttHistory, at: Duration) -> bool {
        self.unanswered.is_empty()
            && self
                .previous
                .is_none_or(|(_, one)| has_expired(history, one, at))
    }
}

/// Whether the session of `connection` has certainly ended by the time `at`.
pub fn has_expired(history: &MqttHistory, connection: &Connection, at: Duration) -> bool {
    let is_received = matches!(connection.end, Some((End::Disconnected, _)))
        && history.closed_by(connection).is_some();
    let expiry = connection.disconnect_expiry.filter(|_| is_received);
    let expiry = expiry.unwrap_or(connection.expiry_max());
    expiry.is_zero()
        || history
            .fired_by(connection, expiry)
            .is_some_and(|ended| ended < at)
}
