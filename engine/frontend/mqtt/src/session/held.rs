//! The messages of a bridge that one side has rejected. They wait, and so do the later ones in their
//! direction, while the other direction goes on.
//!
//! ```text
//!  sent:      in flight --error--> held --retry: the first, then the rest--> acknowledged
//!  received:  rejected --> held: nothing is acknowledged --reconnect--> the remote broker resends
//! ```
//! Nothing here is stored: a sent message stays in flight, and a received one with the remote broker.

use std::collections::BTreeMap;
use std::fmt;

use highwater_protocol_mqtt::{Publish, QoS, ReasonCode};

use super::resync::Phase;
use super::{Effect, Reference, Session};

/// See the module's documentation.
#[derive(Debug, Default)]
pub(crate) struct Held {
    /// By packet id. Each is in flight.
    sent: BTreeMap<u16, HeldSent>,
    /// Set when the first of `sent` was accepted, so that the others follow at once.
    has_progress: bool,
    pub(crate) received: Option<HeldReceived>,
}

#[derive(Debug)]
struct HeldSent {
    reason: ReasonCode,
    /// The remote topic name, which is known from the first retry on.
    name: Option<Box<str>>,
    is_retrying: bool,
    /// Whether the next rejection drops it.
    is_skipped: bool,
}

/// The first publish of the remote broker that is not acknowledged.
#[derive(Debug)]
pub(crate) struct HeldReceived {
    /// The local topic name.
    pub(crate) name: Box<str>,
    pub(crate) reason: ReasonCode,
    packet_id: u16,
    qos: QoS,
}

impl Held {
    /// Whether new messages must wait.
    #[inline]
    pub(super) fn blocks_sending(&self) -> bool {
        !self.sent.is_empty()
    }

    pub(super) fn has_sent(&self, packet_id: u16) -> bool {
        self.sent.contains_key(&packet_id)
    }

    /// Records that the message `packet_id` is no longer in flight, or has had its PUBREC.
    pub(super) fn settle(&mut self, packet_id: u16) {
        self.has_progress |= self.sent.remove(&packet_id).is_some();
    }

    pub(super) fn set_name(&mut self, packet_id: u16, name: &str) {
        if let Some(sent) = self.sent.get_mut(&packet_id) {
            sent.name = Some(name.into());
        }
    }

    /// Whether skipped messages await their last attempt.
    pub(crate) fn is_skipping(&self) -> bool {
        self.sent.values().any(|sent| sent.is_skipped)
    }

    /// The number of held messages.
    pub(crate) fn count(&self) -> usize {
        self.sent.len() + usize::from(self.received.is_some())
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.sent.values().find(|sent| sent.name.is_some());
        if let Some(first) = named.or(self.sent.values().next()) {
            match self.sent.len() {
                1 => write!(f, "the remote broker rejects a message")?,
                count => write!(f, "the remote broker rejects {count} messages, the first")?,
            }
            if let Some(name) = &first.name {
                write!(f, " to {name:?}")?;
            }
            write!(f, " with {}", first.reason)?;
        }
        if let Some(HeldReceived { name, reason, .. }) = &self.received {
            let and = if self.sent.is_empty() { "" } else { ", and " };
            write!(
                f,
                "{and}this cluster rejects a message to {name:?} with {reason}"
            )?;
        }
        Ok(())
    }
}

impl Session {
    /// Keeps the sent message `packet_id` in flight, although the remote broker has rejected it. Returns
    /// `false` if it is to be dropped instead.
    pub(super) fn hold_sent(&mut self, packet_id: u16, reason: ReasonCode) -> bool {
        let remote = self.remote.as_mut().expect("only a bridge holds messages");
        highwater_types::plant!("rejected-message-dropped" => return false);
        let found = self.in_flight.find(packet_id);
        // The next connection sends the copy of a retained message again.
        let is_original = found.is_some_and(|sent| Some(sent.partition) != remote.resync.copies);
        let is_skipped = (remote.held.sent.get(&packet_id)).is_some_and(|sent| sent.is_skipped);
        let is_wanted =
            !is_skipped && (!remote.drops_rejected || reason == ReasonCode::QUOTA_EXCEEDED);
        if !is_original || !is_wanted || !self.in_flight.unsend(packet_id) {
            return false;
        }
        let name = remote.held.sent.remove(&packet_id).and_then(|old| old.name);
        let sent = HeldSent {
            reason,
            name,
            is_retrying: false,
            is_skipped: false,
        };
        remote.held.sent.insert(packet_id, sent);
        self.effects.push(Effect::Mark("mqtt.bridge-holds-sent"));
        true
    }

    /// Leaves `publish` with the remote broker, because it is rejected here. Returns `false` if it is to
    /// be dropped instead.
    pub(super) fn hold_received(&mut self, publish: &Publish<'_>, reason: ReasonCode) -> bool {
        let remote = self.remote();
        // The next connection gets the copy of a retained message again.
        let is_copy = publish.retain && remote.resync.phase == Phase::Comparing;
        if remote.drops_rejected || !remote.has_session || is_copy || publish.qos == QoS::AtMostOnce
        {
            return false;
        }
        remote.held.received = Some(HeldReceived {
            name: publish.topic.into(),
            reason,
            packet_id: publish.packet_id,
            qos: publish.qos,
        });
        self.effects
            .push(Effect::Mark("mqtt.bridge-holds-received"));
        true
    }

    /// Whether the publishes of the remote broker get no acknowledgement on this connection.
    #[inline]
    pub(super) fn holds_received(&self) -> bool {
        (self.remote.as_ref()).is_some_and(|remote| remote.held.received.is_some())
    }

    /// The held messages to send again now: the first one if a retry `is_due`, and all once that is
    /// accepted. So none overtakes another when the cause of the rejections ends.
    pub(crate) fn retry_held(&mut self, is_due: bool) -> Vec<Reference> {
        let held = &mut self.remote.as_mut().expect("the bridge is connected").held;
        let count = if std::mem::take(&mut held.has_progress) {
            usize::MAX
        } else {
            is_due.into()
        };
        if held.sent.values().any(|sent| sent.is_retrying) {
            return Vec::new();
        }
        let in_order = self.in_flight.messages().map(|(message, _)| message);
        let retried = in_order.filter(|message| match held.sent.get_mut(&message.packet_id) {
            Some(sent) => !std::mem::replace(&mut sent.is_retrying, true),
            None => false,
        });
        retried.take(count).collect()
    }

    /// Drops the held received message, and each sent one that is rejected once more. Returns whether one
    /// was received, so that the bridge must reconnect for the later ones.
    pub(crate) fn skip_held(&mut self) -> bool {
        let held = &mut self.remote().held;
        held.has_progress = true;
        for sent in held.sent.values_mut() {
            sent.is_skipped = true;
        }
        let received = held.received.take();
        if let Some(received) = &received {
            self.effects.push(Effect::Refused(received.reason));
            self.acknowledge_publish(received.packet_id, received.qos, ReasonCode::SUCCESS);
        }
        received.is_some()
    }
}
