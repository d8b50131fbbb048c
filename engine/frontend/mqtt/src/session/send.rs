//! The packets to the peer. Before it writes them, the shell waits for
//! [`Session::required_snapshot`].

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, Reason, ReasonCode, Version,
};
use highwater_record::ClusterPath;
use highwater_types::plant;

use super::{ClientOptions, Effect, End, Reference, Remote, Session};
use crate::mapping::remaining_seconds;

/// A message for the peer.
pub(crate) struct Outgoing<'a> {
    /// The topic name, the properties and the payload.
    pub(crate) publish: Publish<'a>,
    pub(crate) reference: Reference,
    /// When it expires and the current time, in ms since the Unix epoch.
    pub(crate) expiry_ms: Option<(i64, i64)>,
}

impl Session {
    /// Encodes the responses that are due. Returns whether they end with the connection's last packet.
    #[inline]
    pub(crate) fn transmit(&mut self, out: &mut BytesMut) -> bool {
        let version = self.options.version;
        self.responses.encode_ready(version, out);
        let Some(end) = self.end.filter(|_| self.responses.is_empty()) else {
            return false;
        };
        let reason = match end {
            _ if self.remote.as_ref().is_some_and(|it| it.has_will) => return true,
            End::Closed(_) if self.remote.is_some() => ReasonCode::SUCCESS,
            End::Closed(reason) if version == Version::V5 => reason,
            _ => return true,
        };
        Packet::Disconnect(Reason::new(reason)).encode(version, out);
        true
    }

    /// Encodes the PUBRELs that an earlier connection owes (MQTT 5, 4.4).
    #[inline]
    pub(crate) fn transmit_releases(&mut self, out: &mut BytesMut) {
        plant!("pubrel-not-resent" => return);
        self.in_flight.take_releases(|id| {
            self.effects.push(Effect::Mark("mqtt.pubrel-resent"));
            Packet::PubRel(Ack::new(id, ReasonCode::SUCCESS)).encode(self.options.version, out);
        });
    }

    /// Whether the send quota allows a message with this `qos`.
    #[inline]
    pub(crate) fn can_send(&self, qos: QoS, is_resend: bool) -> bool {
        if is_resend {
            plant!("resends-ignore-quota" => return true);
            return self.in_flight.has_room_to_resend();
        }
        (qos == QoS::AtMostOnce || self.in_flight.has_room())
            && !(self.remote.as_ref()).is_some_and(|remote| remote.held.blocks_sending())
    }

    /// Encodes `message` up to its payload, which the caller adds. `extra` has its subscription
    /// identifiers, and `name` is scratch space. The caller has checked [`Session::can_send`].
    ///
    /// Returns `false` if the message is skipped instead: it has expired, is too large, or is a resend
    /// that the peer has acknowledged meanwhile.
    #[inline]
    pub(crate) fn send(
        &mut self,
        message: &Outgoing<'_>,
        (extra, name): (&mut BytesMut, &mut String),
        out: &mut BytesMut,
    ) -> bool {
        let is_sent = self.encode(message, (extra, name), out).is_some();
        let is_held = |remote: &Remote| remote.held.has_sent(message.reference.packet_id);
        if !is_sent && !self.remote.as_deref().is_some_and(is_held) {
            self.skip(&message.reference);
        }
        is_sent
    }

    #[inline]
    fn encode(
        &mut self,
        message: &Outgoing<'_>,
        (extra, name): (&mut BytesMut, &mut String),
        out: &mut BytesMut,
    ) -> Option<()> {
        let Reference {
            packet_id,
            qos,
            retain,
            ..
        } = message.reference;
        let ClientOptions {
            version,
            packet_bytes_max,
            topic_alias_maximum,
            ..
        } = self.options;
        let publish = Publish {
            dup: packet_id != 0,
            qos,
            retain,
            packet_id,
            ..message.publish
        };
        let mut path = ClusterPath::default();
        // A retained copy may return to its source, which has lost it. It begins a new path.
        if let Some(remote) = &self.remote
            && let Some(guard) = &remote.loop_guard
            && remote.resync.copies != Some(message.reference.partition)
        {
            let Some(open) = guard.path_to_send(&publish) else {
                self.effects.push(Effect::Looped);
                self.remote().held.settle(packet_id);
                return None;
            };
            path = open;
        }
        if retain && let Some(remote) = &mut self.remote {
            let is_needed = remote.resync.send(&publish, message.reference.partition);
            is_needed.then_some(())?;
            // A resumed bridge does not skip retained QoS 0 messages.
            self.save_later();
        }
        // The remote broker does not have a held message, so no delivery of it has started.
        let is_held =
            (self.remote.as_deref()).is_some_and(|remote| remote.held.has_sent(packet_id));
        if is_held && !self.remote().forwards(publish.topic) {
            self.remote().held.settle(packet_id);
            return None;
        }
        let properties;
        let mut publish = self.for_peer(publish, name)?;
        if let Some(guard) = self.remote.as_ref().and_then(|it| it.loop_guard.as_ref()) {
            properties = guard.sent_properties(&publish, path);
            publish.properties = Properties::from_encoded(&properties);
        }
        if let Some((expiry_ms, now_ms)) = message.expiry_ms {
            // A delivery that has started is completed (MQTT 5, 3.3.2.3.3).
            let is_sent_anyway = publish.dup && !is_held;
            plant!("expired-message-sent" => let is_sent_anyway = true);
            let Some(seconds) =
                remaining_seconds(expiry_ms, now_ms).or(is_sent_anyway.then_some(0))
            else {
                self.effects.push(Effect::Expired);
                if is_held {
                    self.remote().held.settle(packet_id);
                }
                return None;
            };
            Property::MessageExpiryInterval(seconds).encode(extra);
        }
        let fits = |publish: &Publish<'_>, extra: &[u8]| {
            publish.packet_len(version, Properties::from_encoded(extra)) <= packet_bytes_max
        };
        // The message counts as sent (MQTT 5, 3.1.2.11.4). Whether it fits does not depend on aliases.
        if !fits(&publish, extra) {
            self.reject_oversized(&message.reference, &publish, extra);
            return None;
        }
        if publish.dup {
            self.in_flight.resend(packet_id).then_some(())?;
            self.effects.push(Effect::Mark("mqtt.resent"));
            if let Some(remote) = &mut self.remote {
                remote.held.set_name(packet_id, publish.topic);
            }
            plant!("resend-without-dup" => publish.dup = false);
        } else {
            publish.packet_id = self.start_delivery(&message.reference);
        }
        if topic_alias_maximum > 0 {
            self.aliases
                .apply(topic_alias_maximum, &mut publish, extra, fits);
        }
        publish.encode_head(version, Properties::from_encoded(extra), out);
        Some(())
    }

    /// Handles `publish`, which exceeds the maximum packet size. For a bridge, the limit of the remote
    /// broker is a rejection like any other.
    #[cold]
    fn reject_oversized(&mut self, message: &Reference, publish: &Publish<'_>, extra: &[u8]) {
        let len = publish.packet_len(self.options.version, Properties::from_encoded(extra));
        let may_hold = |remote: &Remote| {
            !remote.drops_rejected
                && len <= remote.dropped_above_bytes
                && Some(message.partition) != remote.resync.copies
        };
        if message.qos == QoS::AtMostOnce || !self.remote.as_deref().is_some_and(may_hold) {
            return self.effects.push(Effect::Oversized);
        }
        let packet_id = match message.packet_id {
            0 => self.start_delivery(message),
            resent => resent,
        };
        if !self.hold_sent(packet_id, ReasonCode::PACKET_TOO_LARGE) {
            self.effects
                .push(Effect::Refused(ReasonCode::PACKET_TOO_LARGE));
            self.remote().held.settle(packet_id);
        }
        self.remote().held.set_name(packet_id, publish.topic);
    }

    /// Records that `message` is sent for the first time, and returns its packet id.
    #[inline]
    fn start_delivery(&mut self, message: &Reference) -> u16 {
        let awaits_acknowledgement = message.qos != QoS::AtMostOnce;
        if let Some(remote) = &mut self.remote {
            remote.sent_count += 1;
        }
        if let Some(ticket) = message.ticket {
            self.effects.push(Effect::AssignmentSent {
                ticket,
                awaits_acknowledgement,
            });
        }
        // A resumed session skips QoS 0 messages, except those of a replay.
        if awaits_acknowledgement || message.ticket.is_some() || self.subscriptions.has_replay() {
            self.save_later();
        }
        // Otherwise the client could get the message again with another packet id after a crash.
        let needs_save = message.qos == QoS::ExactlyOnce;
        plant!("qos2-sent-before-save" => let needs_save = false);
        // A session that does not skip QoS 0 messages would repeat this one after a crash.
        let is_queued_qos0 = self.limits.queues_qos0 && !awaits_acknowledgement;
        if needs_save || is_queued_qos0 {
            self.save_before_write();
        }
        if awaits_acknowledgement {
            self.in_flight.start(*message)
        } else {
            0
        }
    }

    /// Gives up a message that cannot be sent.
    pub(crate) fn skip(&mut self, message: &Reference) {
        self.save_later();
        if message.is_resend() {
            if let Some(remote) = &mut self.remote {
                remote.held.settle(message.packet_id);
            }
            let ticket = self.in_flight.abandon(message.packet_id);
            self.effects.extend(ticket.map(Effect::AssignmentSettled));
            if message.qos == QoS::ExactlyOnce {
                self.save_before_write();
            }
        } else if let Some(ticket) = message.ticket {
            self.effects.push(Effect::AssignmentSent {
                ticket,
                awaits_acknowledgement: false,
            });
        }
    }
}
