//! The connects and disconnects that wait to be published as presence records.
//!
//! An event is stored in the same batch as the change of its session. The oldest events are then
//! replaced by a round, which is published exactly once like a round of wills. There is one round at
//! a time, so the events keep their order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_runtime::{MemoryAccount, Table};
use highwater_types::{
    BrokerId, ConnectionEnd, Growth, Knob, MemoryKind, Principal, SessionKey, TopicIdPartition,
};

use super::Call;
use super::record::Key;
use super::table::Session;
use super::writer::{Effects, SessionWriter};
use crate::machine::{Effect, Now};

/// The events in one round.
const ROUND_EVENTS_MAX: Knob<usize> = Knob::new("mqtt.presence.round.events", 1_000);

/// The start or the end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceEvent {
    /// The session key.
    pub key: SessionKey,

    /// The client's IP address and port.
    pub address: Arc<str>,
    /// The broker of the connection.
    pub broker: BrokerId,
    /// When the coordinator learned of the event, in ms since the Unix epoch.
    pub time_ms: i64,
    /// `None` for a connect.
    pub reason: Option<DisconnectReason>,
}

/// Why a connection has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisconnectReason {
    /// The client sent a normal DISCONNECT.
    Disconnect,
    /// The socket was closed, or the client's DISCONNECT asked for the will.
    ConnectionLost,
    /// The CONNECT failed after the session was acquired.
    Rejected,
    /// The connection's broker did not report the end.
    BrokerLost,
    /// The broker closed the connection with this MQTT 5 reason code.
    Closed(u8),
}

impl DisconnectReason {
    /// The reason that a connection's last snapshot gives.
    pub(super) fn of(end: ConnectionEnd, close_reason: Option<u8>) -> Self {
        match end {
            ConnectionEnd::WithWill | ConnectionEnd::Moved { .. } => {
                close_reason.map_or(Self::ConnectionLost, Self::Closed)
            }
            ConnectionEnd::WithoutWill => close_reason.map_or(Self::Disconnect, Self::Closed),
            ConnectionEnd::Rejected => Self::Rejected,
        }
    }
}

/// The unpublished events of one partition.
#[derive(Debug)]
pub(super) struct PresenceQueue {
    /// The [`weight`] of `events`. When it is full, the new connections of the user with the most
    /// must ask again later. A disconnect is never dropped.
    usage: Table,
    /// The numbers start again whenever this is empty, so that compaction leaves few tombstones.
    pub(super) events: BTreeMap<u64, PresenceEvent>,
    /// How many of the first events are being prepared.
    preparing_count: usize,
    /// The batch that is being appended, and its target.
    pub(super) round: Option<(TopicIdPartition, Bytes)>,
    /// The connections that [`PresenceQueue::admit`] has left out.
    pub(super) skipped_count: u64,
}

impl Default for PresenceQueue {
    fn default() -> Self {
        Self {
            usage: Table::unmonitored(MemoryKind::MqttPresence, &MemoryAccount::default()),
            events: BTreeMap::new(),
            preparing_count: 0,
            round: None,
            skipped_count: 0,
        }
    }
}

impl PresenceQueue {
    /// Charges the events to `account`. Call it before [`Self::resume`].
    pub(super) fn set_account(&mut self, account: &MemoryAccount) {
        self.usage = Table::unmonitored(MemoryKind::MqttPresence, account);
    }

    /// Counts the loaded events, and continues the round of the previous coordinator.
    pub(super) fn resume(&mut self, writer: &mut SessionWriter) {
        for PresenceEvent { key, .. } in self.events.values() {
            self.usage.add(&Principal::user(key.user()), weight(key));
        }
        self.publish_round(writer);
    }

    /// Whether a new connection of `key` gets presence records.
    pub(super) fn admit(&mut self, key: &SessionKey, writer: &mut SessionWriter) -> bool {
        let admitted = self
            .usage
            .admit(&Principal::user(key.user()), weight(key), Growth::New);
        self.skipped_count += u64::from(admitted.is_err());
        admitted.map_err(|exceeded| writer.report(exceeded)).is_ok()
    }

    /// Adds an event of the connection of `session`, if that gets presence records.
    pub(super) fn push(
        &mut self,
        now: Now,
        (key, session): (&SessionKey, &Session),
        reason: Option<DisconnectReason>,
        writer: &mut SessionWriter,
    ) {
        let Some(address) = session.presence_address.clone() else {
            return;
        };
        let number = self.events.last_key_value().map_or(0, |(last, _)| last + 1);
        let event = PresenceEvent {
            key: key.clone(),

            address,
            broker: session.owner.node,
            time_ms: now.wall_ms,
            reason,
        };
        self.events.insert(number, event);
        self.usage.add(&Principal::user(key.user()), weight(key));
        writer.mark_dirty(Key::PresenceEvent(number));
    }

    /// Has the next events prepared, unless earlier ones are in progress.
    pub(super) fn prepare(&mut self, effects: &mut Effects) {
        if self.preparing_count == 0 && self.round.is_none() && !self.events.is_empty() {
            self.preparing_count = self.events.len().min(ROUND_EVENTS_MAX.get());
            let events = self.events.values().take(self.preparing_count).cloned();
            effects.push(Effect::Call(Call::PreparePresence(events.collect())));
        }
    }

    /// Replaces the events that were being prepared by their `round`.
    pub(super) fn prepared(
        &mut self,
        round: (TopicIdPartition, Bytes),
        writer: &mut SessionWriter,
    ) {
        for _ in 0..std::mem::take(&mut self.preparing_count) {
            let (number, PresenceEvent { key, .. }) =
                self.events.pop_first().expect("it is being prepared");
            self.usage.sub(&Principal::user(key.user()), weight(&key));
            writer.mark_dirty(Key::PresenceEvent(number));
        }
        self.round = Some(round);
        writer.mark_dirty(Key::PresenceRound);
        self.publish_round(writer);
    }

    /// Publishes the round, if there is one, once it is durable.
    fn publish_round(&self, writer: &mut SessionWriter) {
        if let Some((target, batch)) = self.round.clone() {
            writer.call(Call::PublishPresence(target, batch));
        }
    }

    pub(super) fn published(&mut self, writer: &mut SessionWriter) {
        self.round = None;
        writer.mark_dirty(Key::PresenceRound);
    }
}

/// The memory of an event in bytes.
pub(super) fn weight(key: &SessionKey) -> usize {
    160 + key.as_str().len()
}
