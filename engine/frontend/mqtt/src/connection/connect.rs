//! Reads a client's CONNECT and decides its CONNACK. Source: MQTT 5, 3.1 and 3.2.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_metadata::acl::Identity;
use highwater_metadata::settings::Protocol;
use highwater_protocol_mqtt::{
    ConnAck, Connect, Packet, Properties, Property, ReasonCode, Sender, Version, Will,
};
use highwater_runtime::Writer;
use highwater_runtime::task::timeout;
use highwater_types::plant;

use super::claim::{SESSION_TIMEOUT, acquire, release, take_over};
use super::input::{Input, InputError};
use super::login::{self, LoggedIn};
use super::resume::Resumed;
use super::{ClientOptions, FLUSH_TIMEOUT, TOPIC_ALIAS_MAXIMUM, inbound};
use crate::Hub;
use crate::authorization::session_user;
use crate::mapping::{check_properties, encode_properties};
use crate::registry::Registration;
use crate::store::SessionHandle;

/// A client id is stored in every record that its client publishes.
const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// A will stays in its coordinator's memory. MQTT limits its payload, but not this.
const WILL_PROPERTIES_BYTES_MAX: usize = 256 << 10;

/// The packet type of CONNECT, in the upper half of the first byte.
const CONNECT_TYPE: u8 = 1;

/// The start of a TLS handshake record. Its first byte alone could be an MQTT 3.1 CONNECT.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

/// A connection that holds its client id.
pub(super) struct Accepted {
    pub(super) identity: Identity,
    pub(super) registration: Registration,
    pub(super) options: ClientOptions,
    /// Present if the coordinator has a session or a will for the connection.
    pub(super) handle: Option<Box<SessionHandle>>,
    pub(super) resumed: Option<Resumed>,
    pub(super) connack: Bytes,
}

/// Handles the first packet of a connection, which was accepted at `accepted_at`, and its login.
/// Returns `None` if the connection must be closed.
pub(super) async fn accept(
    hub: &Rc<Hub>,
    input: &mut Input,
    writer: &mut Writer,
    (client, accepted_at): (&highwater_broker::Accepted, Duration),
) -> Option<Box<Accepted>> {
    let runtime = hub.runtime();
    let deadline = accepted_at + connect_timeout(hub);
    let left = || deadline.saturating_sub(runtime.mono());
    let len = timeout(runtime, left(), read_connect(hub, input, client)).await??;
    let (packet, peer) = (&input.buffered()[..len], client.peer);
    let (version, reason) = match Packet::decode(packet, Version::V5, Sender::Client) {
        Ok(Packet::Connect(Connect { version, .. })) => {
            let login = login::log_in(hub, (input, len), writer, client);
            let admitted = match timeout(runtime, left(), login).await {
                Some(Ok(login)) => {
                    let (packet, end) = (&input.buffered()[..len], len + login.auth_len);
                    let admitted = admit(hub, &decode_connect(packet), (login, peer)).await;
                    admitted.map(|accepted| (accepted, end))
                }
                Some(Err(reason)) => Err(reason?),
                None => {
                    let why = "MQTT: it took longer than connection.authentication.timeout.ms";
                    (hub.frontend.security).log_failure(
                        Protocol::Mqtt,
                        peer,
                        format_args!("{why}"),
                    );
                    return None;
                }
            };
            match admitted {
                Ok((accepted, end)) => {
                    hub.counters.received.add(&input.buffered()[..len]);
                    input.consume(end);
                    return Some(Box::new(accepted));
                }
                Err(reason) => (version, reason),
            }
        }
        Ok(_) => unreachable!("the first byte was checked"),
        Err(error) => {
            hub.frontend.client_log.closed(
                peer,
                "",
                error.reason_code(),
                format_args!("invalid CONNECT: {error}"),
            );
            match (Connect::peek_version(packet), error.reason_code()) {
                // A client of an unknown version gets the 3.1.1 form of CONNACK.
                (_, reason @ ReasonCode::UNSUPPORTED_PROTOCOL_VERSION) => (Version::V311, reason),
                (Some(Version::V5), reason) => (Version::V5, reason),
                // Earlier versions have no return code for a malformed packet.
                _ => return None,
            }
        }
    };
    input.clear();
    let mut parts = vec![connack(version, (reason, false), &[])];
    // The connection is closed either way.
    timeout(runtime, FLUSH_TIMEOUT, writer.write_all(&mut parts)).await;
    None
}

/// How long a client may take for its WebSocket upgrade, its CONNECT and its login.
pub(crate) fn connect_timeout(hub: &Hub) -> Duration {
    Duration::from_millis(hub.frontend.broker.settings().authentication_timeout_ms)
}

/// Decodes a CONNECT that is known to be valid.
pub(super) fn decode_connect(packet: &[u8]) -> Connect<'_> {
    match Packet::decode(packet, Version::V5, Sender::Client) {
        Ok(Packet::Connect(connect)) => connect,
        _ => unreachable!("the packet was decoded before"),
    }
}

/// Reads until the input starts with a whole CONNECT, and returns its length.
async fn read_connect(
    hub: &Hub,
    input: &mut Input,
    client: &highwater_broker::Accepted,
) -> Option<usize> {
    let (frontend, peer) = (&hub.frontend, client.peer);
    let (has_sasl, packet_bytes_max) = (
        client.listener.security.has_sasl(),
        frontend.settings.packet_bytes_max,
    );
    let (len_max, too_large) = match frontend.security.settings().login_bytes_max {
        len if has_sasl && len < packet_bytes_max => {
            (len, "its CONNECT exceeds sasl.server.max.receive.size")
        }
        _ => (
            packet_bytes_max,
            "its CONNECT exceeds mqtt.max.packet.bytes",
        ),
    };
    loop {
        if has_sasl {
            input.fill_before_login(len_max).await.ok()?
        } else {
            input.fill(&frontend.broker).await.ok()?
        }
        if input.buffered().starts_with(TLS_HANDSHAKE) {
            let why =
                "it started a TLS handshake on a plaintext listener; disable TLS in the client";
            frontend.client_log.unsupported(peer, "", why);
            return None;
        }
        let is_connect = input.buffered()[0] >> 4 == CONNECT_TYPE;
        let why = match input.next_packet_len(len_max) {
            Ok(Some(len)) if is_connect => return Some(len),
            Ok(None) if is_connect => continue,
            Err(InputError::TooLarge(_)) if is_connect => too_large,
            _ => "its first packet is not a valid CONNECT; this port serves MQTT over TCP only",
        };
        frontend
            .client_log
            .closed(peer, "", ReasonCode::MALFORMED_PACKET, why);
        return None;
    }
}

/// Checks `connect`, and takes over its client id and its session.
async fn admit(
    hub: &Rc<Hub>,
    connect: &Connect<'_>,
    (
        LoggedIn {
            identity, exchange, ..
        },
        peer,
    ): (LoggedIn, SocketAddr),
) -> Result<Accepted, ReasonCode> {
    let (frontend, runtime, mut options) = (&hub.frontend, hub.runtime(), options_of(connect));
    plant!(SessionNeverExpires => if options.expiry_s > 0 { options.expiry_s = u32::MAX });
    options.mechanism = exchange.as_ref().map(|(mechanism, _)| *mechanism);
    check(hub, connect, peer)?;
    let is_assigned = connect.client_id.is_empty();
    let client_id: Arc<str> = if is_assigned {
        format!(
            "highwater-{:016x}",
            runtime.draw("mqtt.client-id") ^ runtime.incarnation()
        )
        .into()
    } else {
        connect.client_id.into()
    };
    if (connect.will).is_some_and(|will| !hub.may_publish((&identity, &client_id), will.topic)) {
        return Err(ReasonCode::NOT_AUTHORIZED);
    }
    let properties = [
        (options.mechanism).map(|it| Property::AuthenticationMethod(it.name())),
        (exchange.as_ref()).map(|(_, last)| Property::AuthenticationData(last)),
        is_assigned.then_some(Property::AssignedClientIdentifier(&client_id)),
        Some(Property::ReceiveMaximum(frontend.settings.receive_maximum)),
        Some(Property::TopicAliasMaximum(TOPIC_ALIAS_MAXIMUM)),
        Some(Property::MaximumPacketSize(
            frontend.settings.packet_bytes_max as u32,
        )),
    ];
    let properties = encode_properties(properties.into_iter().flatten());
    let connack = |is_present| {
        connack(
            connect.version,
            (ReasonCode::SUCCESS, is_present),
            &properties,
        )
    };
    if connack(false).len() > options.packet_bytes_max {
        return Err(ReasonCode::PACKET_TOO_LARGE);
    }
    if frontend.is_unavailable() || !hub.ensure_topics().await {
        return Err(ReasonCode::SERVER_UNAVAILABLE);
    }
    let user = session_user(&identity);
    plant!(MqttSessionOwnerIgnored => let user = highwater_types::SessionUser::Broker);
    let registration = take_over(hub, (client_id, &user), is_assigned, peer).await?;
    let stores = options.expiry_s > 0 || connect.will.is_some();
    let (mut handle, mut resumed) = (None, None);
    if stores || !is_assigned {
        let client_id = Arc::clone(&registration.client_id);
        let new = timeout(
            runtime,
            SESSION_TIMEOUT,
            hub.session_handle((client_id, user), options.expiry_s),
        );
        let mut new = new.await.flatten().ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
        resumed = match acquire(hub, (connect, &identity), &mut new, &registration).await {
            Ok(resumed) => resumed,
            Err((reason, why)) => {
                frontend
                    .client_log
                    .closed(peer, &registration.client_id, reason, why);
                if stores || !connect.clean_start {
                    runtime.spawn("mqtt release", release(Rc::clone(hub), new, registration));
                }
                return Err(reason);
            }
        };
        handle = (stores || resumed.is_some()).then(|| Box::new(new));
    }
    registration.set_admitted();
    Ok(Accepted {
        identity,
        connack: connack(resumed.is_some()),
        registration,
        options,
        handle,
        resumed,
    })
}

/// Rejects what the broker cannot serve.
fn check(hub: &Hub, connect: &Connect<'_>, peer: SocketAddr) -> Result<(), ReasonCode> {
    let (frontend, client_id) = (&hub.frontend, connect.client_id);
    let is_persistent = connect.version != Version::V5 && !connect.clean_start;
    let needs_id = is_persistent || connect.version == Version::V31;
    if client_id.len() > CLIENT_ID_BYTES_MAX || client_id.is_empty() && needs_id {
        let why = format_args!("its client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes");
        let reason = ReasonCode::CLIENT_IDENTIFIER_NOT_VALID;
        frontend.client_log.closed(peer, client_id, reason, why);
        return Err(reason);
    }
    let check_will = |will: Will<'_>| match will.properties.as_bytes().len() {
        0..=WILL_PROPERTIES_BYTES_MAX => {
            inbound::check_topic(will.topic, hub).and(check_properties(will.properties))
        }
        _ => Err((ReasonCode::QUOTA_EXCEEDED, "its properties exceed 256 KiB")),
    };
    if let Some(Err((reason, why))) = connect.will.map(check_will) {
        frontend
            .client_log
            .closed(peer, client_id, reason, format_args!("invalid will: {why}"));
        return Err(reason);
    }
    Ok(())
}

pub(super) fn options_of(connect: &Connect<'_>) -> ClientOptions {
    let mut options = ClientOptions {
        version: connect.version,
        is_bridge: connect.is_bridge,
        mechanism: None,
        keep_alive_s: connect.keep_alive_s,
        receive_maximum: u16::MAX,
        topic_alias_maximum: 0,
        packet_bytes_max: highwater_protocol_mqtt::PACKET_BYTES_MAX,
        // Before MQTT 5 a session without the clean session flag never expires.
        expiry_s: if connect.version == Version::V5 || connect.clean_start {
            0
        } else {
            u32::MAX
        },
    };
    for property in connect.properties {
        match property {
            Property::ReceiveMaximum(count) => options.receive_maximum = count,
            Property::TopicAliasMaximum(count) => {
                options.topic_alias_maximum = count.min(TOPIC_ALIAS_MAXIMUM)
            }
            Property::MaximumPacketSize(len) => {
                options.packet_bytes_max = options.packet_bytes_max.min(len as usize)
            }
            Property::SessionExpiryInterval(seconds) => options.expiry_s = seconds,
            _ => {}
        }
    }
    options
}

fn connack(
    version: Version,
    (reason, session_present): (ReasonCode, bool),
    properties: &[u8],
) -> Bytes {
    let mut out = BytesMut::new();
    let properties = Properties::from_encoded(properties);
    Packet::ConnAck(ConnAck {
        // MQTT 3.1 has no such flag.
        session_present: session_present && version != Version::V31,
        reason,
        properties,
    })
    .encode(version, &mut out);
    out.freeze()
}
