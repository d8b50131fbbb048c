//! Reads a client's CONNECT and decides its CONNACK. Source: MQTT 5, 3.1 and 3.2.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{
    ConnAck, Connect, Packet, Properties, Property, ReasonCode, Sender, Version, Will,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{Reader, Runtime, Writer};
use highwater_types::{ConnectionEnd, SessionWill};

use super::input::{Input, InputError};
use super::resume::Resumed;
use super::{ClientOptions, FLUSH_TIMEOUT, TOPIC_ALIAS_MAXIMUM, inbound};
use crate::mapping::encode_properties;
use crate::registry::Registration;
use crate::store::format::encode_will;
use crate::store::{AcquireError, SessionHandle, Snapshot};
use crate::{Hub, takeover};

/// How long a client may take to send its CONNECT.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a CONNECT waits for the client's previous connection, whose publishes are retried for
/// 30 seconds.
const PREVIOUS_TIMEOUT: Duration = Duration::from_secs(40);

/// How long a CONNECT waits for its session.
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the broker tries to give back a session that a rejected CONNECT may have acquired.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

const CLIENT_ID_BYTES_MAX: usize = 1_024;

/// A will stays in its coordinator's memory. MQTT limits its payload, but not this.
const WILL_PROPERTIES_BYTES_MAX: usize = 256 << 10;

/// The packet type of CONNECT, in the upper half of the first byte.
const CONNECT_TYPE: u8 = 1;

/// The start of a TLS handshake record. Its first byte alone could be an MQTT 3.1 CONNECT.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

/// A connection that holds its client id.
pub(super) struct Accepted {
    pub(super) registration: Registration,
    pub(super) options: ClientOptions,
    /// Present if the coordinator has a session or a will for the connection.
    pub(super) handle: Option<Box<SessionHandle>>,
    pub(super) resumed: Option<Resumed>,
    pub(super) connack: Bytes,
}

/// Handles the first packet of a connection. Returns `None` if the connection must be closed.
pub(super) async fn accept<R: Runtime>(
    hub: &Rc<Hub<R>>,
    input: &mut Input<impl Reader>,
    writer: &mut impl Writer,
    client: &highwater_broker::Accepted,
) -> Option<Box<Accepted>> {
    let peer = client.peer;
    let len = timeout(
        hub.runtime(),
        CONNECT_TIMEOUT,
        read_connect(hub, input, peer),
    )
    .await??;
    let packet = &input.buffered()[..len];
    let (version, reason) = match Packet::decode(packet, Version::V5, Sender::Client) {
        Ok(Packet::Connect(connect)) => match admit(hub, &connect, peer).await {
            Ok(accepted) => {
                hub.counters.received.add(packet);
                input.consume(len);
                return Some(Box::new(accepted));
            }
            Err(reason) => (connect.version, reason),
        },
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
    let mut parts = vec![connack(version, (reason, false), &[])];
    // The connection is closed either way.
    timeout(hub.runtime(), FLUSH_TIMEOUT, writer.write_all(&mut parts)).await;
    None
}

/// Reads until the input starts with a whole CONNECT, and returns its length.
async fn read_connect<R: Runtime>(
    hub: &Hub<R>,
    input: &mut Input<impl Reader>,
    peer: SocketAddr,
) -> Option<usize> {
    let frontend = &hub.frontend;
    loop {
        input.fill(&frontend.broker).await.ok()?;
        if input.buffered().starts_with(TLS_HANDSHAKE) {
            let why =
                "it started a TLS handshake on a plaintext listener; disable TLS in the client";
            frontend.client_log.unsupported(peer, "", why);
            return None;
        }
        let is_connect = input.buffered()[0] >> 4 == CONNECT_TYPE;
        let why = match input.next_packet_len(frontend.settings.packet_bytes_max) {
            Ok(Some(len)) if is_connect => return Some(len),
            Ok(None) if is_connect => continue,
            Err(InputError::TooLarge(_)) if is_connect => {
                "its CONNECT exceeds mqtt.max.packet.bytes"
            }
            _ => "its first packet is not a valid CONNECT; this port serves MQTT over TCP only",
        };
        frontend
            .client_log
            .closed(peer, "", ReasonCode::MALFORMED_PACKET, why);
        return None;
    }
}

/// Checks `connect`, and takes over its client id and its session.
async fn admit<R: Runtime>(
    hub: &Rc<Hub<R>>,
    connect: &Connect<'_>,
    peer: SocketAddr,
) -> Result<Accepted, ReasonCode> {
    let (frontend, runtime, options) = (&hub.frontend, hub.runtime(), options_of(connect));
    check(hub, connect, peer)?;
    let is_assigned = connect.client_id.is_empty();
    let client_id: Arc<str> = match is_assigned {
        true => format!(
            "highwater-{:016x}",
            runtime.draw("mqtt.client-id") ^ runtime.incarnation()
        )
        .into(),
        false => connect.client_id.into(),
    };
    let properties = [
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
    let registration = take_over(hub, client_id, is_assigned).await?;
    let stores = options.expiry_s > 0 || connect.will.is_some();
    let (mut handle, mut resumed) = (None, None);
    if stores || !is_assigned {
        let client_id = Arc::clone(&registration.client_id);
        let new = timeout(
            runtime,
            SESSION_TIMEOUT,
            hub.session_handle(client_id, options.expiry_s),
        );
        let mut new = new.await.flatten().ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
        resumed = match acquire(hub, connect, &mut new, &registration).await {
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
    Ok(Accepted {
        connack: connack(resumed.is_some()),
        registration,
        options,
        handle,
        resumed,
    })
}

/// Closes the other connections with `client_id`, and waits until they have saved their sessions.
async fn take_over<R: Runtime>(
    hub: &Hub<R>,
    client_id: Arc<str>,
    is_assigned: bool,
) -> Result<Registration, ReasonCode> {
    let (frontend, runtime) = (&hub.frontend, hub.runtime());
    let (registration, previous) = frontend.registry.register(client_id, runtime.wall_ms());
    if let Some(ended) = previous {
        runtime.mark("mqtt.takeover");
        // Its publishes come before those of this connection. If this connection is taken over
        // meanwhile, its successor waits for it in turn.
        let _ = timeout(runtime, PREVIOUS_TIMEOUT, ended)
            .await
            .ok_or(ReasonCode::SERVER_UNAVAILABLE)?;
    }
    // Planted bug: the other brokers are not told.
    let is_local = is_assigned || runtime.planted_bug("bug.takeover-local-only");
    let is_claimed =
        is_local || takeover::claim(&hub.router, &frontend.missed_claims, &registration).await;
    if frontend.is_unavailable() {
        return Err(ReasonCode::SERVER_UNAVAILABLE);
    }
    if !is_claimed || !registration.set_connected() {
        runtime.mark("mqtt.claim-lost");
        return Err(ReasonCode::SERVER_BUSY);
    }
    Ok(registration)
}

/// Makes the connection the owner of its session, and stores its will. Returns the session if it is
/// resumed.
async fn acquire<R: Runtime>(
    hub: &Hub<R>,
    connect: &Connect<'_>,
    handle: &mut SessionHandle,
    registration: &Registration,
) -> Result<Option<Resumed>, (ReasonCode, &'static str)> {
    let will = connect.will.map(|will| {
        let delay = will
            .properties
            .into_iter()
            .find_map(|property| match property {
                Property::WillDelayInterval(seconds) => Some(seconds),
                _ => None,
            });
        // Planted bug: the will delay is not stored.
        let delay = delay.filter(|_| !hub.runtime().planted_bug("bug.will-delay-ignored"));
        SessionWill {
            delay_s: delay.unwrap_or(0),
            message: encode_will(&will),
        }
    });
    let acquired = handle.acquire(&hub.router, (connect.clean_start, will), || {
        registration.is_held()
    });
    match timeout(hub.runtime(), SESSION_TIMEOUT, acquired).await {
        Some(Ok(None)) => Ok(None),
        Some(Ok(Some(state))) => Resumed::load(hub, state).await.map(Some),
        Some(Err(AcquireError::TooManySessions)) => Err((
            ReasonCode::QUOTA_EXCEEDED,
            "its session would exceed mqtt.max.sessions",
        )),
        Some(Err(AcquireError::Abandoned)) => Err((
            ReasonCode::SERVER_BUSY,
            "it was taken over or closed before its CONNACK",
        )),
        None => Err((
            ReasonCode::SERVER_UNAVAILABLE,
            "its partition of __mqtt_sessions is unavailable, or its previous will cannot be published",
        )),
    }
}

/// Gives back the session of a rejected CONNECT. The client's next connection waits for that, or it
/// would cause the will of this one to be published.
async fn release<R: Runtime>(
    hub: Rc<Hub<R>>,
    handle: SessionHandle,
    mut registration: Registration,
) {
    registration.stop.close();
    timeout(
        hub.runtime(),
        RELEASE_TIMEOUT,
        handle.release(&hub.router, Snapshot::default(), ConnectionEnd::Rejected),
    )
    .await;
}

/// Rejects what the broker cannot serve.
fn check<R: Runtime>(
    hub: &Hub<R>,
    connect: &Connect<'_>,
    peer: SocketAddr,
) -> Result<(), ReasonCode> {
    let (frontend, client_id) = (&hub.frontend, connect.client_id);
    let is_persistent = connect.version != Version::V5 && !connect.clean_start;
    let needs_id = is_persistent || connect.version == Version::V31;
    if client_id.len() > CLIENT_ID_BYTES_MAX || client_id.is_empty() && needs_id {
        let why = format_args!("its client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes");
        let reason = ReasonCode::CLIENT_IDENTIFIER_NOT_VALID;
        frontend.client_log.closed(peer, client_id, reason, why);
        return Err(reason);
    }
    if connect
        .properties
        .into_iter()
        .any(|it| matches!(it, Property::AuthenticationMethod(_)))
    {
        frontend.client_log.unsupported(
            peer,
            client_id,
            "this broker has no authentication methods",
        );
        return Err(ReasonCode::BAD_AUTHENTICATION_METHOD);
    }
    let check_will = |will: Will<'_>| match will.properties.as_bytes().len() {
        0..=WILL_PROPERTIES_BYTES_MAX => inbound::check_topic(will.topic, hub),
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

fn options_of(connect: &Connect<'_>) -> ClientOptions {
    let mut options = ClientOptions {
        version: connect.version,
        is_bridge: connect.is_bridge,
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
            Property::MaximumPacketSize(len) => options.packet_bytes_max = len as usize,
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
