//! Keeps a rejected QoS 2 publish from being stored after later ones.
//!
//! A client resends a publish whose PUBREC it has not received. If that PUBREC was a rejection whose
//! reason is gone by now, the publish would be stored after those that followed it. So the session
//! repeats the rejection until the client releases a later publish: PUBRECs arrive in order.
//!
//! Source: MQTT-4.6.0-3 and MQTT-4.6.0-6.

use std::collections::VecDeque;

use highwater_protocol_mqtt::ReasonCode;

/// The largest `mqtt.receive.maximum`. A client has the PUBRECs of all but that many publishes.
const COUNT_MAX: usize = 1_024;

/// A QoS 2 publish whose PUBREC has an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rejected {
    pub(crate) packet_id: u16,
    /// Of the topic name and payload.
    pub(crate) checksum: u32,
    pub(crate) reason: ReasonCode,
    /// The packet id of the next publish that was accepted. Until there is one, a resend is in order.
    pub(crate) followed_by: Option<u16>,
}

/// The rejections that the client may not have received, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RejectedPublishes(VecDeque<Rejected>);

impl RejectedPublishes {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn push(&mut self, rejected: Rejected) {
        self.0.retain(|old| old.packet_id != rejected.packet_id);
        if self.0.len() == COUNT_MAX {
            self.0.pop_front();
        }
        self.0.push_back(rejected);
    }

    /// Records that the publish `packet_id` was accepted.
    pub(crate) fn on_accept(&mut self, packet_id: u16) {
        self.0.retain_mut(|rejected| {
            rejected.followed_by.get_or_insert(packet_id);
            rejected.packet_id != packet_id
        });
    }

    /// Records a PUBREL, which shows that the client has all PUBRECs before that of `packet_id`.
    pub(crate) fn on_release(&mut self, packet_id: u16) {
        self.0
            .retain(|rejected| rejected.followed_by != Some(packet_id));
    }

    /// The rejections that must be repeated, each with its `followed_by`.
    pub(crate) fn followed(&self) -> impl Iterator<Item = (&Rejected, u16)> {
        self.0
            .iter()
            .filter_map(|rejected| Some((rejected, rejected.followed_by?)))
    }

    /// The reason with which a resend of this publish must be rejected, if any.
    pub(crate) fn repeated_reason(&self, packet_id: u16, checksum: u32) -> Option<ReasonCode> {
        self.followed()
            .find(|(rejected, _)| (rejected.packet_id, rejected.checksum) == (packet_id, checksum))
            .map(|(rejected, _)| rejected.reason)
    }
}
