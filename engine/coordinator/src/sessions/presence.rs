//! The connects and disconnects that wait to be published as presence records.
//!
//! An event is stored in the same batch as the change of its session. The oldest events are then
//! replaced by a round, which is published exactly once like a round of wills. There is one round at
//! a time, so the events keep their order.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{BrokerId, ConnectionEnd, SessionUser, TopicIdPartition};

use super::Call;
use super::record::Key;
use super::table::Session;
use super::writer::{Effects, SessionWriter};
use crate::machine::{Effect, Now};

/// While this many events wait, new connections get no records. A disconnect is never dropped.
pub(super) const QUEUED_MAX: usize = 100_000;

/// The events in one round.
const ROUND_EVENTS_MAX: usize = 1_000;

/// The start or the end of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresenceEvent {
    /// The client id.
    pub client_id: Arc<str>,
    /// The client's user.
    pub user: SessionUser,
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
            ConnectionEnd::WithWill => close_reason.map_or(Self::ConnectionLost, Self::Closed),
            ConnectionEnd::WithoutWill => Self::Disconnect,
            ConnectionEnd::Rejected => Self::Rejected,
        }
    }
}

/// The unpublished events of one partition.
#[derive(Debug, Default)]
pub(super) struct PresenceQueue {
    /// The numbers start again whenever this is empty, so that compaction leaves few tombstones.
    pub(super) events: BTreeMap<u64, PresenceEvent>,
    /// How many of the first events are being prepared.
    preparing_count: usize,
    /// The batch that is being appended, and its target.
    pub(super) round: Option<(TopicIdPartition, Bytes)>,
    /// The connections that [`PresenceQueue::admit`] has left out.
    pub(super) skipped_count: u64,
}

impl PresenceQueue {
    /// Returns the [`Session::presence_address`] of a new connection from `address`.
    pub(super) fn admit(&mut self, address: String) -> Option<Arc<str>> {
        let has_room = self.events.len() < QUEUED_MAX;
        self.skipped_count += u64::from(!has_room);
        has_room.then(|| address.into())
    }

    /// Adds an event of the connection of `session`, if that gets presence records.
    pub(super) fn push(
        &mut self,
        now: Now,
        (client_id, session): (&Arc<str>, &Session),
        reason: Option<DisconnectReason>,
        writer: &mut SessionWriter,
    ) {
        let Some(address) = session.presence_address.clone() else {
            return;
        };
        let number = self.events.last_key_value().map_or(0, |(last, _)| last + 1);
        let event = PresenceEvent {
            client_id: Arc::clone(client_id),
            user: session.user.clone(),
            address,
            broker: session.owner.node,
            time_ms: now.wall_ms,
            reason,
        };
        self.events.insert(number, event);
        writer.mark_dirty(Key::PresenceEvent(number));
    }

    /// Has the next events prepared, unless earlier ones are in progress.
    pub(super) fn prepare(&mut self, effects: &mut Effects) {
        if self.preparing_count == 0 && self.round.is_none() && !self.events.is_empty() {
            self.preparing_count = self.events.len().min(ROUND_EVENTS_MAX);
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
            let (number, _) = self.events.pop_first().expect("it is being prepared");
            writer.mark_dirty(Key::PresenceEvent(number));
        }
        self.round = Some(round);
        writer.mark_dirty(Key::PresenceRound);
        self.publish_round(writer);
    }

    /// Publishes the round, if there is one, once it is durable.
    pub(super) fn publish_round(&self, writer: &mut SessionWriter) {
        if let Some((target, batch)) = self.round.clone() {
            writer.call(Call::PublishPresence(target, batch));
        }
    }

    pub(super) fn published(&mut self, writer: &mut SessionWriter) {
        self.round = None;
        writer.mark_dirty(Key::PresenceRound);
    }
}
