//! One MQTT connection as its client saw it, and what that implies about the broker's side of it.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use highwater_protocol_mqtt::{ReasonCode, Version};

use super::{Arrival, Faults, MqttHistory};
use crate::history::{RECOVERY_TIME, TopicPartition};

/// The keep alive of all clients. It is not 0, so that a broker notices every lost connection.
pub const KEEP_ALIVE: Duration = Duration::from_secs(3);

/// How long a healthy broker may take to notice that a connection has ended and save its session.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a healthy broker may take to save the progress of a connected session.
const SAVE_TIME_MAX: Duration = Duration::from_secs(4);

/// How late a healthy coordinator may expire a session or publish a delayed will.
const TIMER_DELAY_MAX: Duration = Duration::from_secs(1);

/// How much the drift of a monotonic clock can shorten an interval within a run.
pub const DRIFT_MAX: Duration = Duration::from_millis(100);

/// One MQTT connection.
#[derive(Clone, Debug)]
pub struct Connection {
    /// The client id.
    pub client_id: String,
    /// The protocol version.
    pub version: Version,
    /// The broker's number.
    pub node: u8,
    /// The broker's incarnation.
    pub incarnation: u64,
    /// When CONNECT was sent.
    pub opened: Duration,
    /// The clean start or clean session flag.
    pub clean_start: bool,
    /// How long CONNECT asked the session to outlive the connection; `Duration::MAX` for ever.
    pub expiry: Duration,
    /// The session expiry in the client's DISCONNECT.
    pub disconnect_expiry: Option<Duration>,
    /// When a successful CONNACK arrived.
    pub accepted: Option<Duration>,
    /// The session that the connection began or resumed.
    pub session: Option<usize>,
    /// The log end offsets of the leaders of `mqtt.messages` that were up at the CONNACK.
    pub log_ends: BTreeMap<TopicPartition, i64>,
    /// Whether a broker got no response to a takeover between CONNECT and CONNACK.
    pub may_have_missed_peer: bool,
    /// Whether the cluster level had fence epochs when CONNECT was sent.
    pub has_fence_epochs: bool,
    /// When the last request was sent that got a response. The broker still served the connection
    /// after that time, and had handled all earlier packets.
    pub served: Duration,
    /// How and when the connection ended.
    pub end: Option<(End, Duration)>,
    /// Whether the next connection may have resumed the session without its last changes.
    pub may_be_rolled_back: bool,
    /// The will.
    pub will: Option<usize>,
    /// The will delay interval.
    pub will_delay: Duration,
    /// Whether the client sent a DISCONNECT that discards the will.
    pub sent_disconnect: bool,
}

/// The end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The client closed the connection, or provoked the broker to.
    Client,
    /// The client stopped using the connection and left it open.
    Abandoned,
    /// The broker closed the connection right after the client's DISCONNECT, and had no other
    /// reason to.
    Disconnected,
    /// The broker or the network closed the connection, with this reason in a CONNACK or
    /// DISCONNECT.
    Broker(Option<ReasonCode>),
}

impl Connection {
    /// A time at which the connection had not ended for its broker.
    pub fn last_served(&self) -> Duration {
        self.served.max(self.opened)
    }

    /// Like [`MqttHistory::closed_by`], in a run with these `faults`.
    pub fn closed_by(&self, faults: &Faults) -> Option<Duration> {
        let closed = match self.end? {
            (End::Abandoned, at) => at + KEEP_ALIVE * 3 / 2 + CLOSE_TIME_MAX,
            (_, at) => at + CLOSE_TIME_MAX,
        };
        let time = self.last_served()..closed;
        faults.of(self).is_undisturbed(time).then_some(closed)
    }

    /// The shortest session expiry that may be in effect: a DISCONNECT can get lost.
    pub fn expiry_min(&self) -> Duration {
        self.expiry
            .min(self.disconnect_expiry.unwrap_or(self.expiry))
    }

    /// The longest session expiry that may be in effect.
    pub fn expiry_max(&self) -> Duration {
        self.expiry
            .max(self.disconnect_expiry.unwrap_or(self.expiry))
    }
}

impl MqttHistory {
    /// The other connections that have the client id of connection `index`, with their indexes.
    pub fn rivals(&self, index: usize) -> impl Iterator<Item = (usize, &Connection)> {
        let client_id = &self.connections[index].client_id;
        let all = self.connections.iter().enumerate();
        all.filter(move |(other, one)| *other != index && one.client_id == *client_id)
    }

    /// The time by which the broker has noticed the end of `connection` and saved its session.
    /// `None` if the connection is open, or a fault may have prevented that.
    pub fn closed_by(&self, connection: &Connection) -> Option<Duration> {
        connection.closed_by(&self.faults)
    }

    /// Whether a drained or stopping broker may have closed `connection`. Not every client learns
    /// the reason.
    pub fn may_be_moved(&self, connection: &Connection) -> bool {
        let time = connection.opened..self.closed_by(connection).unwrap_or(Duration::MAX);
        self.was_drained((connection.node, connection.incarnation), time)
    }

    /// Whether a broker, given with its incarnation, was drained or stopping in or just before `time`.
    pub fn was_drained(&self, process: (u8, u64), time: Range<Duration>) -> bool {
        let drains = self.drains.get(&process);
        drains.is_some_and(|it| !it.is_undisturbed(time))
    }

    /// The longest grace period that the will of `connection` may have.
    pub fn will_grace_max(&self, connection: &Connection) -> Duration {
        if self.may_be_moved(connection) {
            self.will_grace
        } else {
            Duration::ZERO
        }
    }

    /// The time by which a timer of `interval` that starts at the end of `connection` has fired, as
    /// for [`MqttHistory::closed_by`]. A new coordinator at worst starts the interval again.
    pub fn fired_by(&self, connection: &Connection, interval: Duration) -> Option<Duration> {
        let closed = self.closed_by(connection)?;
        if interval.is_zero() {
            return Some(closed);
        }
        let length = interval.saturating_add(TIMER_DELAY_MAX);
        Some(self.faults.of(connection).undisturbed_for(
            &self.coordinator_changes,
            closed,
            length,
            RECOVERY_TIME,
        ))
    }

    /// Whether the CONNECT of `connection` may take effect after `at`. One without a successful
    /// CONNACK may wait in a paused broker or on its way to the coordinator, and then take the
    /// session over from a later connection.
    pub fn may_connect_after(&self, connection: &Connection, at: Duration) -> bool {
        match (connection.accepted, connection.end) {
            (Some(accepted), _) => accepted > at,
            (None, None) => true,
            // Without a reason code, the network may have reset the connection.
            (None, Some((End::Broker(Some(_)), ended))) if self.is_single_node => ended > at,
            (None, Some((_, ended))) => {
                let time = ended + CLOSE_TIME_MAX..at;
                !self.faults.of(connection).has_pause(time, RECOVERY_TIME)
            }
        }
    }

    /// Whether the broker of connection `index` may have failed to save the session before the time
    /// `resumed`. A takeover that reaches the broker waits for that, however long the coordinator takes.
    pub fn may_miss_last_save(&self, index: usize, resumed: Duration) -> bool {
        let older = &self.connections[index];
        let saved = self.closed_by(older).map_or(resumed, |at| at.min(resumed));
        let own = self.faults.of_broker(older.node);
        !own.is_undisturbed(older.last_served()..saved)
            || self
                .fencing_rivals(index, saved)
                .any(|it| it.node != older.node)
    }

    /// Whether the coordinator may have ended connection `index` by the time `at` without the consent
    /// of its broker, which the takeover by another connection did not reach.
    pub fn may_be_fenced(&self, index: usize, at: Duration) -> bool {
        self.fencing_rivals(index, at).next().is_some()
    }

    fn fencing_rivals(&self, index: usize, at: Duration) -> impl Iterator<Item = &Connection> {
        let connection = &self.connections[index];
        let rivals = self.rivals(index).map(|(_, rival)| rival);
        rivals.filter(move |rival| {
            rival.may_have_missed_peer
                && rival.opened < at
                && self.may_connect_after(rival, connection.opened)
                && self
                    .faults
                    .may_separate(connection, rival, rival.opened..at)
        })
    }

    /// Whether the session may have been resumed in a state from before `arrival` or its response.
    pub fn may_be_unsaved(&self, arrival: Arrival) -> bool {
        let connection = &self.connections[arrival.connection];
        let saved = arrival.at + SAVE_TIME_MAX;
        connection.may_be_rolled_back
            && (connection.served < saved
                || self.faults.of(connection).may_affect(arrival.at..saved))
    }
}
