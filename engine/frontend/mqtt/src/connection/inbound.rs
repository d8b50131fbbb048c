//! Handles the packets from a client, one at a time and in order.

use std::collections::{BTreeMap, BTreeSet};

use highwater_broker::Login;
use highwater_metadata::settings::MqttSettings;
use highwater_protocol_mqtt::{
    Ack, Packet, PacketType, Property, Publish, QoS, Reason, ReasonCode, Sender, Version,
};
use highwater_runtime::task::yield_now;
use highwater_types::plant;

use super::input::{Input, InputError};
use super::packet_ids::Acknowledged;
use super::responses::Response;
use super::throttle::PublishThrottle;
use super::{Connection, End, TOPIC_ALIAS_MAXIMUM, exactly_once, login, subscribe, until};
use crate::publisher::Blocked;
use crate::{Hub, mapping};

/// The loop yields to the other tasks of the core after this many bytes.
const TURN_BYTES: usize = 32 << 10;

/// The state of the inbound direction.
#[derive(Default)]
struct Inbound {
    /// The ids of this connection's QoS 2 publishes that wait for PUBREL. Source: MQTT 5, 4.3.3.
    unreleased: BTreeSet<u16>,
    /// Source: MQTT 5, 3.3.2.3.4.
    aliases: BTreeMap<u16, Box<str>>,
    /// Whether the last publish went through [`exactly_once`], and not through the hub's writers.
    was_exactly_once: bool,
    /// The re-authentication in progress.
    login: Option<Box<Login>>,
}

/// What handling a packet needs next.
enum Step {
    Done,
    /// Wait, then handle the packet again.
    Blocked(Blocked),
    /// Handle it as a SUBSCRIBE.
    Subscribe,
    /// Handle it as an UNSUBSCRIBE.
    Unsubscribe,
    /// Handle it as an AUTH.
    Authenticate,
}

/// Handles packets until the connection must end.
pub(super) async fn run(connection: &Connection, input: &mut Input) -> End {
    let Connection {
        hub,
        is_reading,
        last_input,
        ..
    } = connection;
    let (mut state, mut turn_bytes) = (Inbound::default(), 0);
    let mut throttle = PublishThrottle::default();
    loop {
        let len = match input.next_packet_len(hub.frontend.settings.packet_bytes_max) {
            Ok(Some(len)) => len,
            Ok(None) => {
                last_input.set(hub.runtime().mono());
                is_reading.set(true);
                match input.fill(&hub.frontend.broker).await {
                    Ok(()) => is_reading.set(false),
                    Err(error) => return input_failed(connection, error),
                }
                last_input.set(hub.runtime().mono());
                continue;
            }
            Err(error) => return input_failed(connection, error),
        };
        until(|| !connection.responses.borrow().is_full()).await;
        let packet = &input.buffered()[..len];
        if throttle.must_wait(connection, packet) {
            Box::pin(throttle.wait(connection)).await;
        }
        match state.handle(connection, packet) {
            Ok(Step::Done) => {}
            Ok(Step::Blocked(blocked)) => {
                if Box::pin(hub.unblock(blocked)).await {
                    continue;
                } else {
                    return End::Closed(ReasonCode::SERVER_BUSY);
                }
            }
            Ok(Step::Subscribe) => {
                if let Err(end) = Box::pin(subscribe::subscribe(connection, packet)).await {
                    return end;
                }
            }
            Ok(Step::Unsubscribe) => {
                if let Err(end) = Box::pin(subscribe::unsubscribe(connection, packet)).await {
                    return end;
                }
            }
            Ok(Step::Authenticate) => {
                let step = login::reauthenticate(connection, &mut state.login, packet);
                if let Err(end) = Box::pin(step).await {
                    return end;
                }
            }
            Err(end) => return end,
        }
        hub.counters.received.add(packet);
        throttle.record(connection, packet);
        input.consume(len);
        turn_bytes += len;
        if turn_bytes >= TURN_BYTES {
            turn_bytes = 0;
            yield_now().await;
        }
    }
}

fn input_failed(connection: &Connection, error: InputError) -> End {
    match error {
        InputError::Closed => End::Lost,
        InputError::TooSlow => connection.reject(
            ReasonCode::UNSPECIFIED_ERROR,
            "the rest of a packet did not arrive in time",
        ),
        InputError::TooLarge(len) => connection.reject(
            ReasonCode::PACKET_TOO_LARGE,
            format_args!("a packet of {len} bytes exceeds mqtt.max.packet.bytes"),
        ),
        InputError::Malformed(error) => connection.reject(error.reason_code(), error),
    }
}

/// Checks that clients may publish to the valid topic name `name`.
pub(super) fn check_topic(name: &str, hub: &Hub) -> Result<(), (ReasonCode, &'static str)> {
    check_name(name, &hub.frontend.settings, || hub.is_exposed(name))
}

/// [`check_topic`] without a hub.
#[inline]
pub(crate) fn check_name(
    name: &str,
    settings: &MqttSettings,
    is_exposed: impl FnOnce() -> bool,
) -> Result<(), (ReasonCode, &'static str)> {
    if name.len() > settings.topic_bytes_max {
        return Err((
            ReasonCode::TOPIC_NAME_INVALID,
            "the topic name exceeds mqtt.max.topic.bytes",
        ));
    }
    if mapping::has_too_many_levels(name) {
        return Err((
            ReasonCode::TOPIC_NAME_INVALID,
            "the topic name has more than 201 levels",
        ));
    }
    if mapping::is_reserved(name) {
        return Err((
            ReasonCode::NOT_AUTHORIZED,
            "clients may not publish to $SYS and $share",
        ));
    }
    if is_exposed() {
        return Err((
            ReasonCode::NOT_AUTHORIZED,
            "clients may not publish to the names of an exposed Kafka topic",
        ));
    }
    Ok(())
}

impl Inbound {
    fn handle(&mut self, connection: &Connection, packet: &[u8]) -> Result<Step, End> {
        let packet = Packet::decode(packet, connection.options.version, Sender::Client);
        let packet = packet.map_err(|error| connection.reject(error.reason_code(), error))?;
        let response = match packet {
            Packet::Publish(publish) => return self.publish(connection, &publish),
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => {
                acknowledge(connection, packet.packet_type(), &ack)?
            }
            Packet::PubRel(ack) => return Ok(self.release(connection, ack.packet_id)),
            Packet::Subscribe(_) => return Ok(Step::Subscribe),
            Packet::Unsubscribe(_) => return Ok(Step::Unsubscribe),
            Packet::PingReq => Some(Response::PingResp),
            Packet::Disconnect(reason) => return Err(disconnect(connection, &reason)),
            Packet::Auth(_) => return Ok(Step::Authenticate),
            // A second CONNECT.
            _ => {
                let why = format_args!("unexpected {}", packet.packet_type());
                return Err(connection.reject(ReasonCode::PROTOCOL_ERROR, why));
            }
        };
        if let Some(response) = response {
            connection.responses.borrow_mut().push(None, response);
        }
        Ok(Step::Done)
    }

    /// Stores a publish. Handling it again after [`Step::Blocked`] has no further effect.
    fn publish(&mut self, connection: &Connection, publish: &Publish<'_>) -> Result<Step, End> {
        let Connection { hub, options, .. } = connection;
        let (id, is_v5) = (publish.packet_id, options.version == Version::V5);
        let topic = resolve_alias(&mut self.aliases, publish, &hub.frontend.settings)
            .map_err(|(reason, why)| connection.reject(reason, why))?;
        let mut responses = connection.responses.borrow_mut();
        let response = |reason| match publish.qos {
            QoS::AtMostOnce => Response::None,
            QoS::AtLeastOnce => Response::PubAck(id, reason),
            QoS::ExactlyOnce => Response::PubRec(id, reason),
        };
        plant!(Qos2ReplayStored => self.unreleased.remove(&id));
        if publish.qos == QoS::ExactlyOnce && self.unreleased.contains(&id) {
            hub.runtime().mark("mqtt.qos2-duplicate");
            responses.push(None, response(ReasonCode::SUCCESS));
            return Ok(Step::Done);
        }
        let has_ack = publish.qos != QoS::AtMostOnce;
        let unacknowledged = responses.puback_count() + self.unreleased.len();
        let maximum = hub.frontend.settings.receive_maximum;
        if is_v5 && has_ack && unacknowledged >= maximum.into() {
            let why = format_args!(
                "more than {maximum} publishes (mqtt.receive.maximum) are unacknowledged"
            );
            return Err(connection.reject(ReasonCode::RECEIVE_MAXIMUM_EXCEEDED, why));
        }
        match check_topic(topic, hub).and(mapping::check_properties(publish.properties)) {
            Ok(()) => {}
            Err((reason, _)) if is_v5 && has_ack => {
                responses.push(None, response(reason));
                return Ok(Step::Done);
            }
            // There is no other way to tell the client that the message is not stored.
            Err((reason, why)) => return Err(connection.reject(reason, why)),
        }
        let stored = connection
            .stored
            .as_deref()
            .filter(|_| publish.qos == QoS::ExactlyOnce);
        let resolved = Publish { topic, ..*publish };
        if !hub.may_publish(connection.session.client(), topic)
            && stored.is_none_or(|stored| exactly_once::deny(connection, stored, &resolved))
        {
            if has_ack && !is_v5 {
                let why = "the ACLs deny its PUBLISH, which only MQTT 5 can report";
                return Err(connection.reject(ReasonCode::NOT_AUTHORIZED, why));
            }
            if has_ack {
                responses.push(None, response(ReasonCode::NOT_AUTHORIZED));
            }
            return Ok(Step::Done);
        }
        // The two paths do not keep the order between them.
        plant!(Qos2Overtaken => self.was_exactly_once = stored.is_some());
        if stored.is_some() != self.was_exactly_once
            && let Some(earlier) = responses.uncommitted()
        {
            return Ok(Step::Blocked(Blocked::Backpressure(earlier)));
        }
        self.was_exactly_once = stored.is_some();
        let accepted = match stored {
            Some(stored) => exactly_once::accept(connection, stored, &resolved),
            None => hub
                .publish(&connection.session.client_id, &resolved)
                .map(Some),
        };
        plant!(PubackBeforeCommit => let accepted = accepted.map(|_| None));
        match accepted {
            Ok(receipt) => responses.push(receipt, response(ReasonCode::SUCCESS)),
            Err(blocked) => return Ok(Step::Blocked(blocked)),
        }
        if publish.qos == QoS::ExactlyOnce {
            self.unreleased.insert(id);
        }
        Ok(Step::Done)
    }

    /// Handles a PUBREL.
    fn release(&mut self, connection: &Connection, packet_id: u16) -> Step {
        let mut was_in_use = false;
        if let Some(stored) = &connection.stored {
            if let Some(receipt) = stored.pending.borrow().receipt(packet_id) {
                return Step::Blocked(Blocked::Backpressure(receipt));
            }
            was_in_use = stored.ledger.borrow_mut().release(packet_id);
        }
        // Otherwise the next message with this id could be taken for the old one after a crash.
        if was_in_use {
            connection.save_before_write();
        }
        let reason = if self.unreleased.remove(&packet_id) || was_in_use {
            ReasonCode::SUCCESS
        } else {
            ReasonCode::PACKET_IDENTIFIER_NOT_FOUND
        };
        connection
            .responses
            .borrow_mut()
            .push(None, Response::PubComp(packet_id, reason));
        Step::Done
    }
}

/// Returns the topic name of `publish`, and records or looks up its topic alias.
fn resolve_alias<'a>(
    aliases: &'a mut BTreeMap<u16, Box<str>>,
    publish: &Publish<'a>,
    settings: &MqttSettings,
) -> Result<&'a str, (ReasonCode, &'static str)> {
    let alias = publish
        .properties
        .into_iter()
        .find_map(|property| match property {
            Property::TopicAlias(alias) => Some(alias),
            _ => None,
        });
    match (alias, publish.topic) {
        (None, topic) => Ok(topic),
        (Some(alias), _) if alias > TOPIC_ALIAS_MAXIMUM => Err((
            ReasonCode::TOPIC_ALIAS_INVALID,
            "a topic alias exceeds the maximum",
        )),
        (Some(alias), "") => match aliases.get(&alias) {
            Some(topic) => Ok(topic),
            None => Err((ReasonCode::PROTOCOL_ERROR, "a topic alias was not set")),
        },
        (Some(alias), topic) => {
            if aliases.get(&alias).is_none_or(|known| **known != *topic) {
                // One byte above the limit is enough to reject the name again.
                let len = topic.ceil_char_boundary(settings.topic_bytes_max + 1);
                aliases.insert(alias, topic[..len].into());
            }
            Ok(topic)
        }
    }
}

fn acknowledge(
    connection: &Connection,
    packet: PacketType,
    ack: &Ack<'_>,
) -> Result<Option<Response>, End> {
    let id = ack.packet_id;
    match connection
        .in_flight
        .borrow_mut()
        .acknowledge(packet, id, ack.reason)
    {
        Ok(Acknowledged {
            release,
            is_received,
            ticket,
        }) => {
            connection.settle(ticket);
            connection.save_later();
            // After the PUBREL the client would take a repeated PUBLISH for a new message.
            if is_received {
                connection.save_before_write();
            }
            Ok(release.map(|reason| Response::PubRel(id, reason)))
        }
        Err(_) => {
            let why = format_args!("{packet} does not fit the state of packet id {id}");
            Err(connection.reject(ReasonCode::PROTOCOL_ERROR, why))
        }
    }
}

/// Source: MQTT 5, 3.14.2.2.2 and 3.14.4.
fn disconnect(connection: &Connection, disconnect: &Reason<'_>) -> End {
    for property in disconnect.properties {
        let Property::SessionExpiryInterval(expiry_s) = property else {
            continue;
        };
        if connection.options.expiry_s == 0 && expiry_s > 0 {
            let why = "DISCONNECT sets a session expiry, but CONNECT had none";
            return connection.reject(ReasonCode::PROTOCOL_ERROR, why);
        }
        plant!(DisconnectExpiryIgnored => continue);
        if let Some(handle) = &connection.handle {
            handle.expiry_s.set(expiry_s);
        }
    }
    match disconnect.reason {
        ReasonCode::SUCCESS => End::Disconnected,
        _ => End::Lost,
    }
}
