//! Reads a client's CONNECT and decides its CONNACK. Source: MQTT 5, 3.1 and 3.2.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_broker::{ClientConnection, QuotaClient, StateQuota, Throttle, WritePriority};
use highwater_metadata::acl::Identity;
use highwater_metadata::quotas::QuotaKey;
use highwater_metadata::settings::Protocol;
use highwater_protocol_mqtt::{
    ConnAck, Connect, Packet, Properties, Property, Publish, ReasonCode, Sender, Version, Will,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{MqttStep, Writer, debug};
use highwater_types::{Principal, SessionKey, SiteKey, plant};

use super::input::{Input, InputError};
use super::login::{self, LoggedIn};
use super::{Driver, FLUSH_TIMEOUT, claim};
use crate::context::bridges::{BRIDGE_ID_PREFIX, is_own_bridge};
use crate::context::stats;
use crate::frontend::Hub;
use crate::mapping::routes::MIRRORED;
use crate::mapping::{check_properties, encode_properties};
use crate::publish::quota_len;
use crate::retained::admission::NO_ROOM;
use crate::session::loop_guard::{CLUSTER_ID_PROPERTY, cluster_id_in};
use crate::session::{ClientOptions, TOPIC_ALIAS_MAXIMUM};
use crate::store::SESSION_RECORD_BYTES;

/// A client id is part of a key of `__mqtt_sessions`.
const CLIENT_ID_BYTES_MAX: usize = SessionKey::BYTES_MAX;

/// A will stays in its coordinator's memory. MQTT limits its payload, but not this.
const WILL_PROPERTIES_BYTES_MAX: usize = 256 << 10;
/// How long a CONNECT waits to learn whether its retained will has room.
const WILL_DECISION_TIMEOUT: Duration = Duration::from_secs(1);

/// The will of a CONNECT up to this size counts only as state, so that a fleet that publishes at
/// its quota can still reconnect.
const FREE_CONNECT_BYTES: usize = 1 << 10;

/// The packet type of CONNECT, in the upper half of the first byte.
const CONNECT_TYPE: u8 = 1;
/// A CONNECT that has waited this long for admission is dropped if its connection is closed.
const ABANDONED_AFTER: Duration = Duration::from_millis(500);

/// The start of a TLS handshake record. Its first byte alone could be an MQTT 3.1 CONNECT.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

/// Handles the first packet of a connection, which was accepted at `accepted_at`, and its login.
/// Returns `None` if the connection must be closed.
pub(super) async fn accept(
    hub: &Rc<Hub>,
    input: &mut Input,
    writer: &mut Writer,
    (client, accepted_at): (&highwater_broker::Accepted, Duration),
    entry: (&Arc<ClientConnection>, Option<Box<LoggedIn>>),
) -> Option<Box<Driver>> {
    let runtime = hub.runtime();
    let deadline = accepted_at + connect_timeout(hub);
    let left = || deadline.saturating_sub(runtime.mono());
    let len = timeout(runtime, left(), read_connect(hub, input, client)).await??;
    let (packet, peer) = (&input.buffered()[..len], client.peer);
    let (version, reason) = match Packet::decode(packet, Version::V5, Sender::Client) {
        Ok(Packet::Connect(Connect {
            version,
            properties,
            ..
        })) => {
            let exchange_limit = login::authentication(properties).0.map(|_| left());
            match handshake(hub, (input, len), writer, (client, exchange_limit), entry).await {
                Ok(driver) => return Some(driver),
                Err(reason) => (version, reason?),
            }
        }
        Ok(_) => unreachable!("the first byte was checked"),
        Err(error) => {
            hub.ctx.client_log.closed(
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

/// Logs in and admits the client whose valid CONNECT is the first `len` bytes of `input`.
///
/// Enhanced authentication waits for the client, so it comes before admission and must end within
/// `exchange_limit`. The timeout of any other login starts at admission.
///
/// # Errors
/// The reason code for the CONNACK; `None` if the client gets none.
async fn handshake(
    hub: &Rc<Hub>,
    (input, len): (&mut Input, usize),
    writer: &mut Writer,
    (client, exchange_limit): (&highwater_broker::Accepted, Option<Duration>),
    (entry, site): (&Arc<ClientConnection>, Option<Box<LoggedIn>>),
) -> Result<Box<Driver>, Option<ReasonCode>> {
    let mut log_in = async |input: &mut Input, limit| {
        let login = Box::pin(login::log_in(hub, (input, len), writer, client));
        timeout(hub.runtime(), limit, login)
            .await
            .unwrap_or_else(|| {
                let why = "MQTT: it took longer than connection.authentication.timeout.ms";
                hub.ctx.security.log_failure(
                    client.interface(),
                    client.peer,
                    format_args!("{why}"),
                );
                Err(None)
            })
    };
    let (runtime, arrived_at) = (hub.runtime(), hub.runtime().mono());
    let login = match (site, exchange_limit) {
        (Some(login), _) => Ok(*login),
        // The login hook has a queue of its own, so that a slow service delays no other login.
        (None, None)
            if client.listener.security.has_sasl()
                && !login::uses_hook(hub, &input.buffered()[..len], client) =>
        {
            hub.logins
                .run(runtime, &Principal::address(client.peer.ip()), async || {
                    log_in(input, connect_timeout(hub)).await
                })
                .await
        }
        (None, limit) => log_in(input, limit.unwrap_or_else(|| connect_timeout(hub))).await,
    };
    let mut login = Box::new(login?);
    login.identity.certificate.clone_from(&client.certificate);
    let (connections, listener) = (hub.ctx.broker.connections(), &client.listener);
    let is_named_by_connect =
        !is_site(client) && (listener.security.has_sasl() || listener.mqtt_login.trusts_username);
    if is_named_by_connect && !connections.log_in(entry, listener, &login.identity) {
        return Err(Some(ReasonCode::QUOTA_EXCEEDED));
    }
    let principal = login.identity.owner().clone();
    if len > FREE_CONNECT_BYTES {
        Box::pin(charge_will(hub, &input.buffered()[..len], &login.identity)).await?;
    }
    if !hub.ctx.quotas.is_empty() {
        let packet = &input.buffered()[..len];
        Box::pin(charge_state(
            hub,
            packet,
            login.identity.user(),
            client.peer,
        ))
        .await?;
    }
    let admitted = async move || {
        // The client may have given up and connected again, and must not be displaced by this CONNECT.
        if runtime.mono() >= arrived_at + ABANDONED_AFTER
            && input.ends_after(len + login.auth_len, hub).await
        {
            return Err(None);
        }
        if entry.close_reason().is_some() {
            return Err(None);
        }
        // From here on the connection has a session, which it must release.
        entry.set_cancellable(false);
        let (packet, end) = (&input.buffered()[..len], len + login.auth_len);
        let driver = admit(hub, decode_connect(packet), *login, client).await?;
        hub.delivery.counters.received.add(packet);
        hub.delivery.counters.connects.add_local(1);
        input.consume(end);
        Ok(driver)
    };
    hub.connects.run(hub.runtime(), &principal, admitted).await
}

/// Waits for the [`StateQuota`] of `user`, and charges what the start and the end of the connection
/// will store. The end cannot wait, and may be written after this broker has failed.
async fn charge_state(
    hub: &Hub,
    packet: &[u8],
    user: &str,
    peer: SocketAddr,
) -> Result<(), ReasonCode> {
    let connect = decode_connect(packet);
    let client_id = connect.client_id;
    let record_len = SESSION_RECORD_BYTES + client_id.len() + user.len();
    // A will or a presence event is stored, copied into a round and published; a tombstone follows.
    let event_len = |len| 5 * record_len + 3 * len;
    let will_len = connect.will.map_or(0, |it| {
        event_len(it.topic.len() + it.properties.as_bytes().len() + it.payload.len())
    });
    let presence_len = if hub.ctx.broker.settings().mqtt_has_presence {
        2 * event_len(client_id.len())
    } else {
        0
    };
    if will_len + presence_len == 0 && ClientOptions::of(&connect).expiry_s == 0 {
        return Ok(());
    }
    let quota = StateQuota::new(&hub.ctx.quotas, QuotaClient { user, client_id });
    if !quota.wait(WritePriority::High, connect_timeout(hub)).await {
        let why =
            "its user writes sessions faster than its producer_byte_rate allows; raise that quota";
        hub.ctx
            .client_log
            .closed(peer, client_id, ReasonCode::QUOTA_EXCEEDED, why);
        return Err(ReasonCode::QUOTA_EXCEEDED);
    }
    quota.record(record_len + will_len + presence_len);
    Ok(())
}

/// Counts the CONNECT `packet` as a publish if it has a will, and waits for the quota of `who`.
async fn charge_will(hub: &Hub, packet: &[u8], who: &Identity) -> Result<(), ReasonCode> {
    let Connect {
        client_id,
        will: Some(will),
        ..
    } = decode_connect(packet)
    else {
        return Ok(());
    };
    let (runtime, quotas, mut throttle) = (hub.runtime(), &hub.ctx.quotas, Throttle::default());
    let user = who.user();
    let len = quota_len(&will_as_publish(will), packet.len(), (who, client_id));
    let charge = async {
        while throttle.bind(
            quotas,
            QuotaKey::ProducerByteRate,
            QuotaClient { user, client_id },
        ) {
            if throttle.allowance(quotas) > 0 {
                throttle.record(quotas, len);
                break;
            }
            let pause = throttle.pause(quotas);
            runtime
                .sleep(pause.clamp(Duration::from_millis(1), Throttle::RECHECK_INTERVAL))
                .await;
        }
    };
    timeout(runtime, connect_timeout(hub), charge)
        .await
        .ok_or(ReasonCode::QUOTA_EXCEEDED)
}

fn will_as_publish(will: Will<'_>) -> Publish<'_> {
    Publish {
        dup: false,
        qos: will.qos,
        retain: will.retain,
        topic: will.topic,
        packet_id: 0,
        properties: will.properties,
        payload: will.payload,
    }
}

/// How long a client may take for its WebSocket upgrade, its CONNECT and its login.
pub(crate) fn connect_timeout(hub: &Hub) -> Duration {
    Duration::from_millis(hub.ctx.broker.settings().authentication_timeout_ms)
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
        frontend.ctx.settings.packet_bytes_max,
    );
    let (len_max, too_large) = match frontend.ctx.security.settings().login_bytes_max {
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
            let principal = highwater_types::Principal::address(peer.ip());
            poll_fn(|context| input.poll_fill(context, hub, &principal))
                .await
                .ok()?
        }
        if input.buffered().starts_with(TLS_HANDSHAKE) {
            let why =
                "it started a TLS handshake on a plaintext listener; disable TLS in the client";
            frontend.ctx.client_log.unsupported(peer, "", why);
            return None;
        }
        let is_connect = input.buffered()[0] >> 4 == CONNECT_TYPE;
        let why = match input.next_packet_len(len_max) {
            Ok(Some(len)) if is_connect => return Some(len),
            Ok(None) if is_connect => continue,
            Err(InputError::TooLarge(_)) if is_connect => too_large,
            _ if [&b"PROXY "[..], b"\r\n\r\n\0"]
                .iter()
                .any(|it| input.buffered().starts_with(it)) =>
            {
                "it sent a PROXY header, but is not in proxy.protocol.trusted.addresses"
            }
            _ => "its first packet is not a valid CONNECT; this port serves MQTT over TCP only",
        };
        frontend
            .ctx
            .client_log
            .closed(peer, "", ReasonCode::MALFORMED_PACKET, why);
        return None;
    }
}

/// Checks `connect`, and takes over its client id and its session.
async fn admit(
    hub: &Rc<Hub>,
    sent: Connect<'_>,
    login: LoggedIn,
    client: &highwater_broker::Accepted,
) -> Result<Box<Driver>, ReasonCode> {
    let LoggedIn {
        identity,
        exchange,
        expires_at,
        ..
    } = login;
    let peer = client.peer;
    let client_id = choose_client_id(hub, &sent, &identity, client)?;
    let connect = &Connect {
        // An id that the broker has made up stays empty here: it has no session to take over.
        client_id: if replaces_client_id(client) {
            &client_id
        } else {
            sent.client_id
        },
        will: authorize_will(hub, (&identity, &client_id), sent.will)?,
        ..sent
    };
    let (frontend, runtime, mut options) =
        (&hub.frontend, hub.runtime(), ClientOptions::of(connect));
    plant!("session-never-expires" => if options.expiry_s > 0 { options.expiry_s = u32::MAX });
    options.topic_alias_maximum = options
        .topic_alias_maximum
        .min(hub.ctx.settings.outbound_aliases_max);
    options.mechanism = exchange.as_ref().map(|(mechanism, _)| *mechanism);
    check(hub, connect, peer)?;
    if SiteKey::is_client_id(connect.client_id) != is_site(client) {
        let (reason, why) = (
            ReasonCode::CLIENT_IDENTIFIER_NOT_VALID,
            "$site/ is for the client ids of links",
        );
        hub.ctx
            .client_log
            .closed(peer, connect.client_id, reason, why);
        return Err(reason);
    }
    if !is_site(client) && !hub.delivery.acls.may_connect(&identity, connect.client_id) {
        return Err(ReasonCode::NOT_AUTHORIZED);
    }
    let is_drained = hub.ctx.moves_clients();
    plant!("drain-accepts-clients" => let is_drained = false);
    if is_drained {
        // Unlike USE_ANOTHER_SERVER, clients of all versions know this as a reason to retry.
        return Err(ReasonCode::SERVER_UNAVAILABLE);
    }
    let is_assigned = sent.client_id.is_empty();
    if let Some(will) = connect.will.filter(|it| it.retain) {
        admit_retained_will(hub, (&identity, &client_id, peer), will).await?;
    }
    let cluster_id = cluster_id_in(connect.properties)
        .map(|_| Arc::clone(hub.ctx.broker.metadata().state().cluster_id()));
    let properties = [
        (cluster_id.as_deref()).map(|id| Property::UserProperty(CLUSTER_ID_PROPERTY, id)),
        (options.mechanism).map(|it| Property::AuthenticationMethod(it.name())),
        (exchange.as_ref()).map(|(_, last)| Property::AuthenticationData(last)),
        is_assigned.then_some(Property::AssignedClientIdentifier(&client_id)),
        Some(Property::ReceiveMaximum(
            super::unreleased::receive_maximum(&hub.ctx),
        )),
        Some(Property::TopicAliasMaximum(TOPIC_ALIAS_MAXIMUM)),
        options
            .limit_keep_alive(hub.ctx.broker.settings().mqtt_keep_alive_s_max)
            .map(Property::ServerKeepAlive),
        options
            .limit_expiry(hub.ctx.broker.settings().mqtt.expiry_s_max)
            .map(Property::SessionExpiryInterval),
        Some(Property::MaximumPacketSize(
            frontend.ctx.settings.packet_bytes_max as u32,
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
    let (driver, is_present) = claim::establish(
        hub,
        (identity, Arc::clone(&client_id), peer),
        (connect, options),
    )
    .await?;
    debug!(runtime, client_address = %peer, client_id = &*client_id, session_present = is_present, "MQTT client {peer} connected");
    driver.connection.observe(|| MqttStep::Connected {
        version: &options.version,
        is_resumed: is_present,
        expiry_s: options.expiry_s,
    });
    driver.connection.session().respond(connack(is_present));
    driver.connection.session().liveness.token_expires_at = expires_at;
    Ok(driver)
}

/// Whether a link has switched the connection of `client` to MQTT.
fn is_site(client: &highwater_broker::Accepted) -> bool {
    client.listener.protocol == Protocol::Kafka
}

fn replaces_client_id(client: &highwater_broker::Accepted) -> bool {
    client.listener.mqtt_login.replaces_client_id && !is_site(client)
}

/// The client id of the connection: the user name, the id in `connect`, or a new one.
fn choose_client_id(
    hub: &Hub,
    connect: &Connect<'_>,
    identity: &Identity,
    client: &highwater_broker::Accepted,
) -> Result<Arc<str>, ReasonCode> {
    if replaces_client_id(client) {
        let user = Some(identity.user()).filter(|it| *it != Identity::ANONYMOUS);
        let user = user
            .or(connect.username)
            .filter(|it| SessionKey::is_client_id(it));
        return user.map(Arc::from).ok_or_else(|| {
            let why = "it has no user name, which mqtt.username.as.client.id requires";
            let reason = ReasonCode::NOT_AUTHORIZED;
            hub.ctx
                .client_log
                .closed(client.peer, connect.client_id, reason, why);
            reason
        });
    }
    if !connect.client_id.is_empty() {
        return Ok(connect.client_id.into());
    }
    let number = hub.runtime().draw("mqtt.client-id") ^ hub.runtime().incarnation();
    Ok(format!("highwater-{number:016x}").into())
}

/// Returns `will`, unless it is denied and `mqtt.drop.denied.publishes` drops it.
fn authorize_will<'a>(
    hub: &Hub,
    client: (&Identity, &str),
    will: Option<Will<'a>>,
) -> Result<Option<Will<'a>>, ReasonCode> {
    let drops = hub.ctx.security.settings().drops_denied_publishes;
    let is_denied = |will: Will<'_>| match hub.check_topic(will.topic) {
        Ok(()) => !hub.delivery.acls.may_publish(client, will.topic),
        // If the will stays, `check` rejects it and logs the cause.
        Err((reason, _)) => drops && reason == ReasonCode::NOT_AUTHORIZED,
    };
    if !will.is_some_and(is_denied) {
        return Ok(will);
    }
    if !drops {
        return Err(ReasonCode::NOT_AUTHORIZED);
    }
    stats::add(&hub.ctx.stats.denied_messages, 1);
    Ok(None)
}

/// A will cannot be rejected when it is due. Without a decision it is accepted, so that a CONNECT
/// does not depend on `__mqtt_retained`.
async fn admit_retained_will(
    hub: &Hub,
    (who, client_id, peer): (&Identity, &str, SocketAddr),
    will: Will<'_>,
) -> Result<(), ReasonCode> {
    let publish = will_as_publish(will);
    let admitted =
        hub.frontend
            .retained
            .admission
            .admit(&hub.router, who, &publish, Duration::ZERO);
    if timeout(hub.runtime(), WILL_DECISION_TIMEOUT, admitted).await != Some(Some(false)) {
        return Ok(());
    }
    let reason = ReasonCode::QUOTA_EXCEEDED;
    hub.ctx.client_log.closed(
        peer,
        client_id,
        reason,
        format_args!("its will is retained, and {NO_ROOM}"),
    );
    Err(reason)
}

/// Rejects what the broker cannot serve.
fn check(hub: &Hub, connect: &Connect<'_>, peer: SocketAddr) -> Result<(), ReasonCode> {
    let (frontend, client_id) = (&hub.frontend, connect.client_id);
    let is_persistent = connect.version != Version::V5 && !connect.clean_start;
    let needs_id = is_persistent || connect.version == Version::V31;
    if client_id.len() > CLIENT_ID_BYTES_MAX
        || client_id.is_empty() && needs_id
        || client_id.starts_with(BRIDGE_ID_PREFIX)
    {
        let why = format_args!(
            "its client id must have 1 to {CLIENT_ID_BYTES_MAX} bytes, and not start with $bridge/"
        );
        let reason = ReasonCode::CLIENT_IDENTIFIER_NOT_VALID;
        frontend.ctx.client_log.closed(peer, client_id, reason, why);
        return Err(reason);
    }
    if is_own_bridge(&hub.ctx.broker, client_id) {
        let reason = ReasonCode::CLIENT_IDENTIFIER_NOT_VALID;
        let why = "it is a bridge of this cluster, which would forward its own messages for ever";
        hub.ctx.client_log.closed(peer, client_id, reason, why);
        return Err(reason);
    }
    // With that setting it is dropped when it is due, unless the link has been promoted by then.
    let may_drop = hub.ctx.security.settings().drops_denied_publishes;
    let check_will = |will: Will<'_>| match will.properties.as_bytes().len() {
        _ if !may_drop && hub.is_mirrored(will.topic) => Err(MIRRORED),
        0..=WILL_PROPERTIES_BYTES_MAX => hub
            .check_topic(will.topic)
            .and(check_properties(will.properties)),
        _ => Err((ReasonCode::QUOTA_EXCEEDED, "its properties exceed 256 KiB")),
    };
    if let Some(Err((reason, why))) = connect.will.map(check_will) {
        frontend.ctx.client_log.closed(
            peer,
            client_id,
            reason,
            format_args!("invalid will: {why}"),
        );
        return Err(reason);
    }
    Ok(())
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
