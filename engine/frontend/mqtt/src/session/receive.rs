//! The packets from the peer, one at a time and in order.
//!
//! ```text
//!  receive --Publish--> the shell's checks --> admit --Writer, ExactlyOnce--> append --> appended
//! ```
//! Until `appended`, the shell may stop and pass the same packet again later.

use highwater_protocol_mqtt::{
    Ack, Packet, PacketType, Property, Publish, QoS, Reason, ReasonCode, Sender, Version,
};
use highwater_types::plant;

use super::ledger::State;
use super::rejected::Rejected;
use super::remote::SUBSCRIPTION_REJECTED;
use super::responses::Response;
use super::{Effect, End, Rejection, Session};
use crate::mapping::checksum;
use crate::mapping::routes::MIRRORED;

/// What the shell does with a packet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received<'p> {
    Done,
    /// Pass it again after the next commit.
    Wait,
    /// Check it, and call [`Session::admit`]. It has its local topic name.
    Publish(Publish<'p>),
    /// Handle it before any later packet.
    Request(Request),
    End(End),
}

/// The packets that need other services of the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    Subscribe,
    Unsubscribe,
    Authenticate,
}

/// The result of the shell's checks of a PUBLISH.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Verdict {
    Allowed,
    Invalid(ReasonCode, &'static str),
    /// By the ACLs.
    Denied,
    /// Denied, and acknowledged if the protocol has no error for it (`mqtt.drop.denied.publishes`).
    Dropped,
    /// Its Kafka topic is read-only until a link is promoted.
    Mirrored,
}

/// Where a PUBLISH goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// It has its response.
    Nowhere,
    /// Pass it again after the next commit.
    Wait,
    /// To the core's writer of its partition.
    Writer,
    /// To the session's own producer: see [`super::ledger`].
    ExactlyOnce,
}

impl Session {
    /// Handles one whole `packet`. `name` is scratch space.
    ///
    /// # Errors
    /// The peer has violated the protocol. Close the connection.
    #[inline]
    pub(crate) fn receive<'p>(
        &mut self,
        packet: &'p [u8],
        name: &'p mut String,
    ) -> Result<Received<'p>, Rejection> {
        let sender = if self.remote.is_some() {
            Sender::Server
        } else {
            Sender::Client
        };
        let packet = Packet::decode(packet, self.options.version, sender);
        let packet = packet.map_err(|error| Rejection::new(error.reason_code(), error))?;
        match packet {
            Packet::Publish(publish) => return self.publish(publish, name),
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => {
                self.acknowledge(packet.packet_type(), &ack)?
            }
            Packet::PubRel(ack) => return Ok(self.release(ack.packet_id)),
            // The subscription starts after the client's own earlier publishes.
            Packet::Subscribe(_) if !self.responses.is_all_committed() => {
                return Ok(Received::Wait);
            }
            Packet::Subscribe(_) => return Ok(Received::Request(Request::Subscribe)),
            Packet::Unsubscribe(_) => return Ok(Received::Request(Request::Unsubscribe)),
            Packet::Auth(_) => return Ok(Received::Request(Request::Authenticate)),
            Packet::PingReq => {
                self.liveness.pinged();
                self.responses.push(Response::PingResp);
            }
            Packet::PingResp => {
                // A broker that throttles the bridge may send more responses than it got requests.
                let remote = self.remote();
                remote.ping_response_count = remote.ping_count.min(remote.ping_response_count + 1);
            }
            Packet::SubAck(ack) => {
                if let Some(reason) = ack
                    .reasons
                    .iter()
                    .map(|it| ReasonCode(*it))
                    .find(|it| it.is_error())
                {
                    let why = format_args!("{SUBSCRIPTION_REJECTED}: {reason}");
                    return Err(Rejection::new(ReasonCode::UNSPECIFIED_ERROR, why));
                }
                if let Some(remote) = &mut self.remote {
                    remote.is_newly_subscribed = true;
                }
            }
            Packet::Disconnect(reason) => return self.disconnect(&reason).map(Received::End),
            Packet::Connect(_) | Packet::ConnAck(_) | Packet::UnsubAck(_) => {
                let why = format_args!("unexpected {}", packet.packet_type());
                return Err(Rejection::new(ReasonCode::PROTOCOL_ERROR, why));
            }
        }
        Ok(Received::Done)
    }

    #[inline]
    fn publish<'p>(
        &mut self,
        mut publish: Publish<'p>,
        name: &'p mut String,
    ) -> Result<Received<'p>, Rejection> {
        let aliased = self
            .aliases
            .resolve(&publish, self.limits.topic_bytes_max)?;
        if let Some(remote) = &mut self.remote {
            let remote_name = aliased.unwrap_or(publish.topic);
            if let Some(guard) = &mut remote.loop_guard {
                guard.on_received(remote_name);
            }
            let Some(local) = remote.to_local(remote_name, name) else {
                self.respond_to(&publish, ReasonCode::SUCCESS);
                return Ok(Received::Done);
            };
            publish.topic = local;
        } else if let Some(aliased) = aliased {
            aliased.clone_into(name);
            publish.topic = name;
        }
        plant!("qos2-replay-stored" => self.unreleased.remove(&publish.packet_id));
        if publish.qos == QoS::ExactlyOnce && self.unreleased.contains_key(&publish.packet_id) {
            self.effects.push(Effect::Mark("mqtt.qos2-duplicate"));
            self.respond_to(&publish, ReasonCode::SUCCESS);
            return Ok(Received::Done);
        }
        let maximum = self.limits.receive_maximum;
        // Some clients ignore the maximum. With QoS 1, the full queue of responses slows them down.
        if publish.qos == QoS::ExactlyOnce
            && self.can_report(&publish)
            && self.remote.is_none()
            && self.unreleased.len() >= maximum.into()
        {
            let why = format_args!(
                "more than {maximum} publishes (mqtt.receive.maximum) are unacknowledged"
            );
            return Err(Rejection::new(ReasonCode::RECEIVE_MAXIMUM_EXCEEDED, why));
        }
        Ok(Received::Publish(publish))
    }

    /// Decides on a PUBLISH from [`Session::receive`].
    ///
    /// # Errors
    /// There is no other way to tell the client that the message is not stored.
    #[inline]
    pub(crate) fn admit(
        &mut self,
        publish: &Publish<'_>,
        verdict: Verdict,
    ) -> Result<Route, Rejection> {
        if publish.qos != QoS::AtMostOnce && self.holds_received() {
            return Ok(Route::Nowhere);
        }
        let can_report = self.can_report(publish);
        let stored = self
            .stored
            .as_mut()
            .filter(|_| publish.qos == QoS::ExactlyOnce);
        let route = if stored.is_some() {
            Route::ExactlyOnce
        } else {
            Route::Writer
        };
        if let Some(stored) = stored {
            let (packet_id, checksum) =
                (publish.packet_id, checksum(publish.topic, publish.payload));
            // It still needs its PUBREC and PUBREL, whatever the ACLs and the rules say by now.
            if stored.ledger.find(publish, checksum) == Some(State::Stored) {
                self.effects.push(Effect::Mark("mqtt.qos2-stored-before"));
                self.appended(publish, false);
                return Ok(Route::Nowhere);
            }
            if publish.dup
                && can_report
                && let Some(reason) = stored.ledger.rejected.repeated_reason(packet_id, checksum)
            {
                self.effects.push(Effect::Mark("mqtt.qos2-rejected-before"));
                self.respond_to(publish, reason);
                return Ok(Route::Nowhere);
            }
            if matches!(verdict, Verdict::Allowed) {
                stored.ledger.rejected.on_accept(packet_id);
            } else {
                stored.ledger.cancel_reservation();
                if stored.ledger.release(packet_id) {
                    // No PUBREL follows an error, and the client may use the packet id again.
                    self.save_before_write();
                }
            }
        }
        match verdict {
            Verdict::Allowed => {}
            Verdict::Invalid(reason, why) => return self.refuse(publish, reason, why),
            // A bridge leaves the message with the remote broker, which sends it again after a promotion.
            Verdict::Mirrored => {
                let (reason, why) = MIRRORED;
                if publish.qos != QoS::AtMostOnce
                    && (self.remote.is_some() || !self.can_report(publish))
                {
                    return Err(Rejection::new(reason, why));
                }
                self.report(publish, reason);
                return Ok(Route::Nowhere);
            }
            Verdict::Denied | Verdict::Dropped => {
                let may_drop =
                    publish.qos == QoS::AtMostOnce || matches!(verdict, Verdict::Dropped);
                if may_drop && self.remote.is_none() && !self.can_report(publish) {
                    self.effects.push(Effect::Denied);
                    self.respond_to(publish, ReasonCode::SUCCESS);
                    return Ok(Route::Nowhere);
                }
                let why = "the ACLs deny its PUBLISH, which only MQTT 5 can report; allow it, or \
                           set mqtt.drop.denied.publishes=true";
                return self.refuse(publish, ReasonCode::NOT_AUTHORIZED, why);
            }
        }
        // The two routes do not keep the order between them.
        plant!("qos2-overtaken" => self.last_route = route);
        if route != self.last_route && !self.responses.is_all_committed() {
            return Ok(Route::Wait);
        }
        self.last_route = route;
        Ok(route)
    }

    /// Queues the response to `publish`. With `is_new_append`, the shell owes another call of
    /// [`Session::committed`]; otherwise the message is part of an earlier append.
    #[inline]
    pub(crate) fn appended(&mut self, publish: &Publish<'_>, is_new_append: bool) {
        plant!("bridge-acks-before-commit" =>
            if self.remote.is_some() { return self.ack_before_commit(publish, is_new_append) });
        let append = self.responses.start_append(is_new_append);
        self.respond_to(publish, ReasonCode::SUCCESS);
        if publish.qos == QoS::ExactlyOnce {
            self.unreleased.insert(publish.packet_id, append);
        }
        if let Some(remote) = &mut self.remote {
            remote.received_count += 1;
        }
    }

    fn refuse(
        &mut self,
        publish: &Publish<'_>,
        reason: ReasonCode,
        why: &str,
    ) -> Result<Route, Rejection> {
        if self.remote.is_some() {
            if !self.hold_received(publish, reason) {
                self.effects.push(Effect::Refused(reason));
                self.respond_to(publish, ReasonCode::SUCCESS);
            }
        } else if self.can_report(publish) {
            self.report(publish, reason);
        } else {
            return Err(Rejection::new(reason, why));
        }
        Ok(Route::Nowhere)
    }

    /// Responds to `publish` with the error `reason`.
    fn report(&mut self, publish: &Publish<'_>, reason: ReasonCode) {
        self.respond_to(publish, reason);
        if let (QoS::ExactlyOnce, Some(stored)) = (publish.qos, &mut self.stored) {
            stored.ledger.rejected.push(Rejected {
                packet_id: publish.packet_id,
                checksum: checksum(publish.topic, publish.payload),
                reason,
                followed_by: None,
            });
        }
    }

    /// Whether the response to `publish` has a reason code.
    #[inline]
    fn can_report(&self, publish: &Publish<'_>) -> bool {
        self.options.version == Version::V5 && publish.qos != QoS::AtMostOnce
    }

    #[inline]
    pub(super) fn respond_to(&mut self, publish: &Publish<'_>, reason: ReasonCode) {
        if !self.holds_received() {
            self.acknowledge_publish(publish.packet_id, publish.qos, reason);
        }
    }

    #[inline]
    pub(super) fn acknowledge_publish(&mut self, id: u16, qos: QoS, reason: ReasonCode) {
        match qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => self.responses.push(Response::PubAck(id, reason)),
            QoS::ExactlyOnce => self.responses.push(Response::PubRec(id, reason)),
        }
    }

    /// Handles a PUBREL.
    fn release(&mut self, id: u16) -> Received<'static> {
        let mut was_in_use = false;
        if let Some(stored) = &mut self.stored {
            if self
                .unreleased
                .get(&id)
                .is_some_and(|it| !self.responses.is_committed(*it))
            {
                return Received::Wait;
            }
            stored.ledger.rejected.on_release(id);
            was_in_use = stored.ledger.release(id);
            if was_in_use {
                stored.ledger.reserve_after(id);
            }
        }
        // Otherwise the next message with this id could be taken for the old one after a crash.
        if was_in_use {
            self.save_before_write();
        }
        let reason = if self.unreleased.remove(&id).is_some() || was_in_use {
            ReasonCode::SUCCESS
        } else {
            ReasonCode::PACKET_IDENTIFIER_NOT_FOUND
        };
        self.responses.push(Response::PubComp(id, reason));
        Received::Done
    }

    fn acknowledge(&mut self, packet: PacketType, ack: &Ack<'_>) -> Result<(), Rejection> {
        let (id, reason) = (ack.packet_id, ack.reason);
        if self.remote.is_some() && packet != PacketType::PubComp {
            if reason.is_error() {
                if self.hold_sent(id, reason) {
                    return Ok(());
                }
                self.effects.push(Effect::Refused(reason));
            }
            self.remote().held.settle(id);
        }
        let Ok(acknowledged) = self.in_flight.acknowledge(packet, id, reason) else {
            let why = format_args!("{packet} does not fit the state of packet id {id}");
            return Err(Rejection::new(ReasonCode::PROTOCOL_ERROR, why));
        };
        self.effects
            .extend(acknowledged.ticket.map(Effect::AssignmentSettled));
        self.save_later();
        // After the PUBREL the client would take a repeated PUBLISH for a new message.
        if acknowledged.is_received {
            self.save_before_write();
        }
        if let Some(reason) = acknowledged.release {
            self.responses.push(Response::PubRel(id, reason));
        }
        Ok(())
    }

    /// Source: MQTT 5, 3.14.2.2.2 and 3.14.4.
    fn disconnect(&mut self, disconnect: &Reason<'_>) -> Result<End, Rejection> {
        if self.remote.is_some() {
            let refusal = super::Refusal::new(disconnect.reason, disconnect.properties);
            let why = format_args!("the remote broker sent DISCONNECT: {refusal}");
            return Err(Rejection::new(disconnect.reason, why));
        }
        for property in disconnect.properties {
            let Property::SessionExpiryInterval(expiry_s) = property else {
                continue;
            };
            if self.options.expiry_s == 0 && expiry_s > 0 {
                let why = "DISCONNECT sets a session expiry, but CONNECT had none";
                return Err(Rejection::new(ReasonCode::PROTOCOL_ERROR, why));
            }
            plant!("disconnect-expiry-ignored" => continue);
            self.options.expiry_s = expiry_s.min(self.limits.expiry_s_max);
        }
        Ok(match disconnect.reason {
            ReasonCode::SUCCESS => End::Disconnected,
            _ => End::Lost,
        })
    }
}

#[cfg(debug_assertions)]
impl Session {
    /// Planted bug: queues the response before the append that it must wait for.
    fn ack_before_commit(&mut self, publish: &Publish<'_>, is_new_append: bool) {
        self.respond_to(publish, ReasonCode::SUCCESS);
        self.responses.start_append(is_new_append);
    }
}
