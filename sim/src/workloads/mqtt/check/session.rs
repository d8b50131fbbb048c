//! A model of an MQTT session. `lifetime.rs` gives the session present flag that a CONNECT must get,
//! and this file the PUBLISH and PUBREL packets that each state of a packet id allows.
//!
//! ```text
//!  QoS 1: free --PUBLISH--> Published --PUBACK--> free
//!  QoS 2: free --PUBLISH--> Published --PUBREC, PUBREL--> Released --PUBCOMP--> free
//! ```
//!
//! | the client's response to the last packet | after a resume, that packet |
//! |---|---|
//! | was not sent | must be resent; a PUBLISH in its order, with DUP, and before new ones |
//! | was sent | may be resent |
//! | has reached the broker | must not be resent, unless the broker failed before it saved that |
//!
//! Source: MQTT 5, 4.3, 4.4 and 4.6.

pub mod lifetime;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use highwater_protocol_mqtt::QoS;

use crate::exec;
use crate::exemption::{Exemption, Exemptions};
use crate::history::Failure;
use crate::workloads::mqtt::history::{Arrival, Delivery, MqttHistory, Session};

const RESENDS_FIRST: &str = "MQTT resend order: unacknowledged messages are resent first, in order";
const NO_REPEATS: &str = "no MQTT repeats: an acknowledged packet is not sent again";
const RELEASE: &str =
    "MQTT release: a PUBREL follows the PUBREC of its message, once on a connection";

/// The violated property, and the rest of a sentence about the packet.
type Violation = (&'static str, String);

/// The last use of a packet id.
#[derive(Clone, Copy)]
enum State<'a> {
    Published(&'a Delivery),
    Released(Arrival),
}

/// The state of a session that its client's packets imply.
pub struct Model<'a> {
    history: &'a MqttHistory,
    exemptions: &'a Exemptions,
    session: &'a Session,
    packet_ids: BTreeMap<u16, State<'a>>,
    /// The latest delivery of each message, except as a retained one.
    latest: BTreeMap<usize, &'a Delivery>,
    /// The connection of the last PUBLISH.
    connection: usize,
    /// Whether that connection has resumed the session, and has only had resends.
    allows_resends: bool,
    /// The deliveries of that connection that the client has not acknowledged.
    unacked: VecDeque<&'a Delivery>,
    /// Those of earlier connections that have yet to be resent.
    due: VecDeque<&'a Delivery>,
}

impl<'a> Model<'a> {
    /// Applies all packets that `session` has received.
    ///
    /// # Errors
    /// The first packet that the model does not allow.
    pub fn follow(
        history: &'a MqttHistory,
        exemptions: &'a Exemptions,
        session: &'a Session,
    ) -> Result<Self, Failure> {
        let mut model = Self {
            history,
            exemptions,
            session,
            packet_ids: BTreeMap::new(),
            latest: BTreeMap::new(),
            connection: session.connections[0],
            allows_resends: false,
            unacked: VecDeque::new(),
            due: VecDeque::new(),
        };
        let mut releases = session.releases.iter().peekable();
        for position in 0..=session.deliveries.len() {
            while let Some((_, release)) = releases.next_if(|it| it.0 == position) {
                let result = model.release(*release);
                result.map_err(|it| model.failure(State::Released(*release), it))?;
            }
            if let Some(delivery) = session.deliveries.get(position) {
                let result = model.publish(delivery);
                result.map_err(|it| model.failure(State::Published(delivery), it))?;
            }
        }
        Ok(model)
    }

    /// Checks that the broker has completed every exchange. The session's connection is open.
    ///
    /// # Errors
    /// A liveness failure that names a packet that still needs its PUBREL or a resend.
    pub fn check_completed(&self) -> Result<(), Failure> {
        let (history, session) = (self.history, self.session);
        // After a rollback, a QoS 1 message is read again only if it is still subscribed to.
        let is_subscribed = session
            .subscriptions
            .iter()
            .all(|it| it.unsubscribe.is_none());
        let unacked = self.latest.values().filter(|it| {
            let may_be_skipped = !is_subscribed
                || it.is_shared
                || history.may_have_expired(&history.messages[it.message], exec::now());
            let is_excused = || may_be_skipped && history.may_be_unsaved(it.arrival());
            it.qos == QoS::AtLeastOnce
                && !it.is_acked
                && !self.is_gone(it, exec::now())
                && !is_excused()
        });
        let qos2 = self
            .packet_ids
            .values()
            .copied()
            .filter(|it| it.is_in_qos2_exchange());
        let Some(state) = qos2.chain(unacked.map(|it| State::Published(it))).next() else {
            return Ok(());
        };
        let property = "MQTT progress: every delivery is completed after the faults end";
        Err(Failure {
            liveness: true,
            ..self.failure(state, (property, "and then no PUBREL or resend".to_owned()))
        })
    }

    fn publish(&mut self, delivery: &'a Delivery) -> Result<(), Violation> {
        if std::mem::replace(&mut self.connection, delivery.connection) != delivery.connection {
            self.allows_resends = true;
            self.unacked.append(&mut self.due);
            self.due = std::mem::take(&mut self.unacked);
        }
        if delivery.dup && !self.allows_resends {
            return Err((
                RESENDS_FIRST,
                "in a new session or after a new message".to_owned(),
            ));
        }
        self.allows_resends = delivery.dup;
        let may_be_replaced = delivery.dup && !delivery.is_shared;
        if may_be_replaced && delivery.qos > self.history.messages[delivery.message].qos {
            // The client may never have had the original, whose offset this record has taken.
            let property = "MQTT resend: a resend is of the message that was sent before";
            return Err((property, "above the QoS of the message".to_owned()));
        }
        let earlier = (!self.session.is_retained(delivery))
            .then(|| self.latest.insert(delivery.message, delivery))
            .flatten();
        match self
            .packet_ids
            .insert(delivery.packet_id, State::Published(delivery))
        {
            Some(state @ State::Published(original)) if is_resend(original, delivery) => {
                self.check_resend(state)?;
            }
            Some(state) if state.is_in_qos2_exchange() => {
                let property =
                    "MQTT packet ids: the id of a QoS 2 message is in use until its PUBCOMP";
                return Err(self.after(property, state));
            }
            // `shared.rs` and `replay.rs` check the messages that a group or a replay sends again.
            _ if delivery.is_shared || self.session.has_replay() => {}
            _ => earlier.map_or(Ok(()), |it| self.check_repetition(it, delivery))?,
        }
        self.check_order(delivery)
    }

    fn release(&mut self, release: Arrival) -> Result<(), Violation> {
        let Some(state) = self
            .packet_ids
            .insert(release.packet_id, State::Released(release))
        else {
            return self.check_unknown_release(release);
        };
        let is_resumed = state.arrival().connection != release.connection;
        match state {
            State::Released(_) if is_resumed => self.check_resend(state),
            State::Published(it) if it.qos != QoS::ExactlyOnce && is_resumed => {
                self.check_unknown_release(release)
            }
            State::Published(it)
                if it.qos == QoS::ExactlyOnce
                    && (it.is_acked || is_resumed && self.is_gone(it, release.at)) =>
            {
                Ok(())
            }
            _ => Err(self.after(RELEASE, state)),
        }
    }

    /// A broker releases a message that it cannot resend, even if the client never received it.
    fn check_unknown_release(&self, release: Arrival) -> Result<(), Violation> {
        if release.connection == self.session.connections[0] {
            return Err((RELEASE, "without a PUBLISH".to_owned()));
        }
        Ok(())
    }

    /// Checks that the last packet of `state` may be resent.
    fn check_resend(&self, state: State<'_>) -> Result<(), Violation> {
        let arrival = state.arrival();
        let served = self.history.connections[arrival.connection].served;
        if arrival.is_acked && served > arrival.at && !self.is_rollback(arrival) {
            return Err(self.after(NO_REPEATS, state));
        }
        Ok(())
    }

    /// Checks a `delivery` that the client takes for a new message, although it had it `earlier`.
    fn check_repetition(&self, earlier: &Delivery, delivery: &Delivery) -> Result<(), Violation> {
        let is_resumed = earlier.connection != delivery.connection;
        let message = &self.history.messages[delivery.message];
        let property = match earlier.qos.max(delivery.qos) {
            QoS::AtLeastOnce if is_resumed && self.is_rollback(earlier.arrival()) => return Ok(()),
            // Its publisher may have sent a lost message again.
            _ if self.history.excuses_loss(message, self.exemptions) => return Ok(()),
            QoS::AtMostOnce => "MQTT at most once: a QoS 0 message is not repeated",
            QoS::ExactlyOnce => "MQTT exactly once: a subscriber gets a QoS 2 message once",
            QoS::AtLeastOnce if earlier.is_acked => NO_REPEATS,
            QoS::AtLeastOnce => "MQTT resend: a resend has the original packet id and the DUP flag",
        };
        Err(self.after(property, State::Published(earlier)))
    }

    /// Checks that `delivery` overtakes no message that must be resent before it.
    fn check_order(&mut self, delivery: &'a Delivery) -> Result<(), Violation> {
        // Any other resend is of a message that the client acknowledged or never received.
        let is_due = self.due.iter().any(|it| is_resend(it, delivery));
        while (is_due || !delivery.dup)
            && let Some(due) = self.due.pop_front().filter(|it| !is_resend(it, delivery))
        {
            if !self.is_gone(due, delivery.at)
                && (due.qos == QoS::ExactlyOnce || !self.is_rollback(due.arrival()))
            {
                let name = self.name(State::Published(due));
                return Err((RESENDS_FIRST, format!("before a resend of {name}")));
            }
        }
        if delivery.qos != QoS::AtMostOnce && !delivery.is_acked {
            self.unacked.push_back(delivery);
        }
        Ok(())
    }

    fn is_rollback(&self, arrival: Arrival) -> bool {
        let applies = self.history.may_be_unsaved(arrival);
        self.exemptions.excuses(Exemption::SessionNotSaved, applies)
    }

    /// Whether the broker may no longer have had the message of `delivery` at the time `at`.
    fn is_gone(&self, delivery: &Delivery, at: Duration) -> bool {
        let history = self.history;
        let message = &history.messages[delivery.message];
        let is_gone = if self.session.is_retained(delivery) {
            history.may_have_expired(message, at)
                || history.messages.iter().any(|other| {
                    let is_newer =
                        other.partition != message.partition || other.committed > message.committed;
                    other.retain
                        && other.topic == message.topic
                        && other.sent < at
                        && (is_newer || !history.is_exact(other))
                })
        } else {
            history.is_deleted(message, at)
                && !(history.is_known_reader(self.session)
                    && history.is_kept(message, delivery.qos))
        };
        is_gone || history.excuses_loss(message, self.exemptions)
    }

    fn after(&self, property: &'static str, state: State<'_>) -> Violation {
        (property, format!("after {}", self.name(state)))
    }

    fn failure(&self, state: State<'_>, (property, what): Violation) -> Failure {
        let failure = Failure::safety(
            property,
            format!("the client received {}, {what}", self.name(state)),
        )
        .about(&self.history.connections[state.arrival().connection])
        .since(state.arrival().at);
        match state {
            State::Published(it) => failure.about(&self.history.messages[it.message]),
            State::Released(_) => failure,
        }
    }

    fn name(&self, state: State<'_>) -> String {
        match state {
            State::Published(it) => format!("{} {it}", self.history.messages[it.message]),
            State::Released(it) => {
                format!(
                    "PUBREL {} on connection {} at {:.3?}",
                    it.packet_id, it.connection, it.at
                )
            }
        }
    }
}

impl State<'_> {
    fn arrival(self) -> Arrival {
        match self {
            Self::Published(delivery) => delivery.arrival(),
            Self::Released(arrival) => arrival,
        }
    }

    fn is_in_qos2_exchange(self) -> bool {
        match self {
            Self::Published(delivery) => delivery.qos == QoS::ExactlyOnce,
            Self::Released(arrival) => !arrival.is_acked,
        }
    }
}

fn is_resend(earlier: &Delivery, later: &Delivery) -> bool {
    let identity = |one: &Delivery| (one.message, one.packet_id, one.qos);
    later.dup && earlier.connection != later.connection && identity(earlier) == identity(later)
}
