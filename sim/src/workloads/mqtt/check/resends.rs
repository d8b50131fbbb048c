//! Resends: a resumed session gets its unacknowledged messages first, with their packet ids, with
//! DUP and in their original order. Nothing else is repeated, except QoS 1 messages after a fault
//! that kept a broker from saving the session. Source: MQTT 5, 4.3, 4.4 and 4.6.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol_mqtt::{QoS, ReasonCode};

use crate::exec;
use crate::exemption::{Exemption, Exemptions};
use crate::history::{Failure, History};
use crate::workloads::mqtt::history::{Delivery, End, Session};

const RESENDS_FIRST: &str = "MQTT resend order: unacknowledged messages are resent first, in order";

/// The violated property, and the rest of a sentence about the delivery.
type Violation = (&'static str, String);

/// Checks the packet ids, DUP flags and repetitions among the deliveries of `session`.
pub fn check(history: &History, exemptions: &Exemptions, session: &Session) -> Result<(), Failure> {
    let mut replay = Replay {
        history,
        exemptions,
        session,
        unacked: Vec::new(),
        latest: BTreeMap::new(),
        past_resends: None,
    };
    for (position, delivery) in session.deliveries.iter().enumerate() {
        replay.deliver(position).map_err(|(property, what)| {
            let message = &history.mqtt().messages[delivery.message];
            let Delivery {
                connection,
                at,
                packet_id,
                dup,
                ..
            } = delivery;
            let what = format!(
                "connection {connection} received {message} at {at:.3?} with QoS {}, \
                 packet id {packet_id} and DUP {dup}, {what}",
                delivery.qos.level(),
            );
            Failure::safety(property, what)
                .about(message)
                .about(&history.mqtt().connections[*connection])
                .since(*at)
        })?;
    }
    Ok(())
}

/// Checks that no resend to `session` is of another record that has taken the offset of a lost one.
/// The client may never have had the original, so this looks for resends that cannot have had one:
/// those with a higher QoS than their message's.
pub fn check_not_replaced(history: &History, session: &Session) -> Result<(), Failure> {
    let message = |delivery: &Delivery| &history.mqtt().messages[delivery.message];
    let mut resends = (session.deliveries.iter()).filter(|one| one.dup && !one.is_shared);
    let Some(resend) = resends.find(|one| one.qos > message(one).qos) else {
        return Ok(());
    };
    let property = "MQTT resend: a resend is of the message that was sent before";
    let what = format!("{} was resent {resend}", message(resend));
    Err(Failure::safety(property, what)
        .about(message(resend))
        .about(&history.mqtt().connections[resend.connection])
        .since(resend.at))
}

/// Checks that the broker has completed every delivery to `session`, whose connection is open.
///
/// # Errors
/// A liveness failure that names a message that still needs its PUBREL or a resend.
pub fn check_completed(history: &History, session: &Session) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    let latest = session
        .deliveries
        .iter()
        .rev()
        .filter(|one| seen.insert(one.message));
    // After a rollback, a QoS 1 message is read again only if it is still subscribed to.
    let is_subscribed = session
        .subscriptions
        .iter()
        .all(|one| one.unsubscribe.is_none());
    let unacked = latest.filter(|one| {
        let message = &history.mqtt().messages[one.message];
        let is_live = is_subscribed && !one.is_shared && !session.is_retained(one);
        is_live
            && one.qos == QoS::AtLeastOnce
            && !one.is_acked
            && !(history.mqtt().may_have_expired(message, exec::now())
                && may_be_rolled_back(history, session, one.connection, session.last_connection()))
            && !history.mqtt().is_deleted(message, exec::now())
    });
    let unreleased = session
        .unreleased
        .values()
        .map(|at| &session.deliveries[*at]);
    let Some(delivery) = unreleased.chain(unacked).next() else {
        return Ok(());
    };
    let message = &history.mqtt().messages[delivery.message];
    Err(Failure::liveness(
        "MQTT progress: every delivery is completed after the faults end",
        format!(
            "connection {} received {message} with packet id {}, and then no PUBREL or resend",
            delivery.connection, delivery.packet_id,
        ),
    )
    .about(message)
    .about(&history.mqtt().connections[delivery.connection])
    .since(delivery.at))
}

/// Whether `session` may have been rolled back to an earlier saved state between its connections
/// `from` and `to`.
pub fn may_be_rolled_back(history: &History, session: &Session, from: usize, to: usize) -> bool {
    let mut resumes = session.connections.windows(2);
    resumes.any(|pair| {
        let [older, newer] = [pair[0], pair[1]].map(|index| &history.mqtt().connections[index]);
        // A broker that shuts down saves its sessions, unless there is a second fault.
        let is_clean_stop = matches!(
            older.end,
            Some((End::Broker(Some(ReasonCode::SERVER_SHUTTING_DOWN)), _))
        ) && newer
            .accepted
            .is_some_and(|at| history.fault_count(older.last_served()..at) == 1);
        from <= pair[0]
            && pair[1] <= to
            && !is_clean_stop
            && (history.mqtt().may_be_unsaved(older, newer) || has_late_rival(history, pair[0]))
    })
}

/// Whether an earlier CONNECT, which a fault has delayed until its client gave up, may have taken the
/// session from connection `index` without reaching its broker.
fn has_late_rival(history: &History, index: usize) -> bool {
    let connection = &history.mqtt().connections[index];
    history.mqtt().rivals(index).any(|(_, rival)| {
        rival.accepted.is_none()
            && rival.node != connection.node
            && rival.opened < connection.opened
            && connection.may_have_missed_peer
            && history.mqtt().may_connect_after(rival, connection.opened)
            && !history.is_fault_free(rival.opened..connection.opened)
    })
}

/// Follows the deliveries of one session.
struct Replay<'a> {
    history: &'a History,
    exemptions: &'a Exemptions,
    session: &'a Session,
    /// The deliveries that the client has not acknowledged, in the order of their first PUBLISH.
    unacked: Vec<&'a Delivery>,
    /// The latest delivery of each message, except as a retained one.
    latest: BTreeMap<usize, &'a Delivery>,
    /// The last connection that has received a message without DUP.
    past_resends: Option<usize>,
}

impl<'a> Replay<'a> {
    fn deliver(&mut self, position: usize) -> Result<(), Violation> {
        let delivery = &self.session.deliveries[position];
        if !delivery.dup {
            self.past_resends = Some(delivery.connection);
        } else if delivery.connection == self.session.connections[0] {
            return Err((RESENDS_FIRST, "although the session is new".to_owned()));
        } else if self.past_resends == Some(delivery.connection) {
            return Err((RESENDS_FIRST, "after a new message".to_owned()));
        }
        if let Some(unreleased) = delivery.repeats.map(|at| &self.session.deliveries[at]) {
            if !is_resend(unreleased, delivery) {
                let property =
                    "MQTT packet ids: the id of a QoS 2 message is in use until its PUBREL";
                return Err((
                    property,
                    format!("while {} has that id", self.name(unreleased)),
                ));
            }
        } else if let Some(earlier) = self.latest.get(&delivery.message)
            && !self.session.is_retained(delivery)
        {
            self.check_repetition(earlier, delivery)?;
        }
        if !self.session.is_retained(delivery) {
            self.latest.insert(delivery.message, delivery);
        }
        self.check_order(delivery)
    }

    /// Checks a `delivery` that the client takes for a new message, although it had it `earlier`.
    fn check_repetition(&self, earlier: &Delivery, delivery: &Delivery) -> Result<(), Violation> {
        let connection = &self.history.mqtt().connections[earlier.connection];
        let is_confirmed = earlier.is_acked && connection.served > earlier.at;
        let is_resend = is_resend(earlier, delivery);
        let property = match earlier.qos.max(delivery.qos) {
            // `shared.rs` checks the messages that a group dispatches again.
            _ if delivery.is_shared && !is_resend => return Ok(()),
            QoS::AtMostOnce => "MQTT at most once: a QoS 0 message is not repeated",
            QoS::ExactlyOnce => "MQTT exactly once: a subscriber gets a QoS 2 message once",
            QoS::AtLeastOnce if is_resend && !is_confirmed => return Ok(()),
            QoS::AtLeastOnce if self.is_rollback(earlier, delivery) => return Ok(()),
            QoS::AtLeastOnce if is_confirmed => {
                "no MQTT repeats: an acknowledged message is not sent again"
            }
            QoS::AtLeastOnce => "MQTT resend: a resend has the original packet id and the DUP flag",
        };
        let Delivery {
            connection,
            packet_id,
            ..
        } = earlier;
        Err((
            property,
            format!("after connection {connection} had it with packet id {packet_id}"),
        ))
    }

    /// Checks that `delivery` overtakes no message that must be resent before it.
    fn check_order(&mut self, delivery: &'a Delivery) -> Result<(), Violation> {
        let mut unacked = std::mem::take(&mut self.unacked);
        let resent = unacked.iter().position(|one| is_resend(one, delivery));
        // Any other resend is of a message that the client acknowledged or never received.
        let is_ahead = |one: &&&Delivery| !delivery.dup || one.connection == delivery.connection;
        let ahead = resent.unwrap_or_else(|| unacked.iter().take_while(is_ahead).count());
        let later = unacked.split_off(ahead);
        for one in unacked {
            if one.connection == delivery.connection {
                self.unacked.push(one);
            } else if !self.is_gone(one, delivery)
                && (one.qos == QoS::ExactlyOnce || !self.is_rollback(one, delivery))
            {
                return Err((
                    RESENDS_FIRST,
                    format!("before a resend of {}", self.name(one)),
                ));
            }
        }
        if delivery.qos != QoS::AtMostOnce && !delivery.is_acked {
            self.unacked.push(delivery);
        }
        self.unacked
            .extend(later.into_iter().skip(usize::from(resent.is_some())));
        Ok(())
    }

    fn is_rollback(&self, earlier: &Delivery, later: &Delivery) -> bool {
        let applies = may_be_rolled_back(
            self.history,
            self.session,
            earlier.connection,
            later.connection,
        );
        self.exemptions.excuses(Exemption::SessionNotSaved, applies)
    }

    /// Whether the broker may no longer have had the message of `earlier` at the time of `later`.
    fn is_gone(&self, earlier: &Delivery, later: &Delivery) -> bool {
        let history = self.history.mqtt();
        let message = &history.messages[earlier.message];
        if !self.session.is_retained(earlier) {
            return history.is_deleted(message, later.at);
        }
        let mut others = history.messages.iter();
        history.may_have_expired(message, later.at)
            || others.any(|other| {
                let is_newer = other.place != message.place || other.committed > message.committed;
                other.retain && other.topic == message.topic && other.sent < later.at && is_newer
            })
    }

    fn name(&self, delivery: &Delivery) -> String {
        let message = &self.history.mqtt().messages[delivery.message];
        format!("{message} of connection {}", delivery.connection)
    }
}

fn is_resend(earlier: &Delivery, later: &Delivery) -> bool {
    let identity = |one: &Delivery| (one.message, one.packet_id, one.qos);
    later.dup && earlier.connection != later.connection && identity(earlier) == identity(later)
}
