//! One connection per client id: a CONNECT ends the older connection, and nothing else does.
//!
//! A broker that a fault has made unreachable learns of a takeover only when it is back.
//! [`check_settled`] covers that case.

use std::time::Duration;

use highwater_protocol_mqtt::ReasonCode;

use crate::exemption::{Exemption, Exemptions};
use crate::history::{Failure, History};
use crate::workloads::mqtt::history::{Connection, End, Faults};

/// How long a broker may take to notice that a client has closed its connection.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(1);

/// Checks connection `index` against the others with its client id.
pub fn check(history: &History, exemptions: &Exemptions, index: usize) -> Result<(), Failure> {
    let connection = &history.mqtt().connections[index];
    let faults = &history.mqtt().faults;
    for (other, newer) in history.mqtt().rivals(index) {
        let may_be_missed = |at| {
            connection.node != newer.node
                && newer.may_have_missed_peer
                && faults.may_separate(connection, newer, newer.opened..at)
        };
        if let Some(at) = newer.accepted
            && is_before(connection, newer)
            && at < connection.served
            && !exemptions.excuses(Exemption::SessionBrokerFault, may_be_missed(at))
        {
            return Err(Failure::safety(
                "MQTT takeover: a connection is closed before its client id is accepted again",
                format!(
                    "connection {index} was served at {:?}, after the CONNACK of {other}",
                    connection.served
                ),
            )
            .about(connection)
            .since(connection.served));
        }
    }
    let Some((End::Broker(reason), ended)) = connection.end else {
        return Ok(());
    };
    let is_taken_over = reason == Some(ReasonCode::SESSION_TAKEN_OVER);
    // `mqtt.max.unread.bytes` also ends a session whose client is connected.
    let named = history.mqtt().ended_by_limit.get(&connection.client_id);
    if named.is_some_and(|at| *at <= ended) {
        return Ok(());
    }
    if faults.of(connection).may_affect(connection.opened..ended) {
        let is_alone = history.mqtt().rivals(index).next().is_none();
        if !(is_taken_over && is_alone) {
            let is_unexplained = successors_with(history, &Faults::default(), index)
                .next()
                .is_none();
            exemptions.excuses(Exemption::ClosedDuringFault, is_unexplained);
            return Ok(());
        }
    }
    let is_drained = |index: usize| {
        let connection = &history.mqtt().connections[index];

        // A drain that closes a connection before its CONNACK gives no specific reason.
        let Some((End::Broker(reason), _)) = connection.end else {
            return false;
        };
        (connection.accepted.is_none()
            || reason.is_none_or(|it| it == ReasonCode::USE_ANOTHER_SERVER))
            && history.mqtt().may_be_moved(connection)
    };
    if is_drained(index) {
        return Ok(());
    }
    // Of two concurrent connections, exactly one must survive.
    let is_mutual = |other: usize| {
        let rival = &history.mqtt().connections[other];
        let is_closed = matches!(rival.end, Some((End::Broker(_), at))
            if !faults.may_separate(connection, rival, connection.opened..at));
        is_closed && !is_drained(other) && successors(history, other).eq([index])
    };
    if successors(history, index).all(is_mutual) {
        return Err(Failure::safety(
            "MQTT connection stability: without faults, only a newer connection ends a connection",
            format!("connection {index} was closed at {ended:?}, reason {reason:?}"),
        )
        .about(connection)
        .since(ended));
    }
    Ok(())
}

/// Checks that no two open connections have the same client id.
///
/// # Errors
/// A liveness failure that names them.
pub fn check_settled(history: &History) -> Result<(), Failure> {
    let connections = history.mqtt().connections.iter().enumerate();
    for (index, _) in connections.filter(|(_, one)| one.end.is_none()) {
        if let Some((other, _)) = history
            .mqtt()
            .rivals(index)
            .find(|(_, one)| one.end.is_none())
        {
            return Err(Failure::liveness(
                "MQTT takeover: a client id has one connection after the faults end",
                format!("connections {index} and {other} are open"),
            )
            .about(&history.mqtt().connections[index]));
        }
    }
    Ok(())
}

/// The connections that may have taken over connection `index` before it ended.
pub fn successors(history: &History, index: usize) -> impl Iterator<Item = usize> {
    successors_with(history, &history.mqtt().faults, index)
}

fn successors_with(
    history: &History,
    faults: &Faults,
    index: usize,
) -> impl Iterator<Item = usize> {
    let connection = &history.mqtt().connections[index];
    let ended = connection.end.map_or(Duration::MAX, |(_, at)| at);
    let may_be_newer = move |(_, other): &(usize, &Connection)| {
        let closed = other
            .end
            .map_or(Duration::MAX, |(_, at)| at + CLOSE_TIME_MAX);
        let is_older = is_before(other, connection) || closed < connection.opened;
        // A fault can delay a CONNECT or a takeover notice for any time.
        other.opened <= ended
            && (!is_older || faults.may_separate(connection, other, other.opened..ended))
    };
    history
        .mqtt()
        .rivals(index)
        .filter(may_be_newer)
        .map(|(other, _)| other)
}

/// Whether `older` was accepted before `newer` sent its CONNECT.
pub fn is_before(older: &Connection, newer: &Connection) -> bool {
    older
        .accepted
        .is_some_and(|accepted| accepted < newer.opened)
}
