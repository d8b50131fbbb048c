//! Connects to the remote broker of a bridge: CONNECT, CONNACK and SUBSCRIBE.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_metadata::bridges::BridgeDefinition;
use highwater_protocol_mqtt::{
    Connect, Packet, Properties, Property, QoS, ReasonCode, RetainHandling, Sender, Subscribe,
    SubscribeFilters, SubscriptionOptions, Version,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{NetError, Writer};

use crate::connection::Connection;
use crate::connection::input::Input;
use crate::context::bridges::remote_client_id;
use crate::frontend::Hub;
use crate::mapping::encode_properties;
use crate::session::{ClientOptions, Rejection, Remote};

/// How long connecting may take, and then the CONNACK.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNACK_BYTES_MAX: usize = 64 << 10;
/// How long both sessions of a bridge outlive it: the default retention of the log.
pub(super) const SESSION_EXPIRY_S: u32 = 7 * 86_400;

/// Why a bridge is not connected. It tries again after a backoff.
#[derive(Debug, thiserror::Error)]
pub(super) enum BridgeFailure {
    #[error("cannot connect: {0}; check the address, and whether its port has TLS")]
    Net(#[from] NetError),
    #[error("no valid CONNACK arrived; check the port, the scheme and the option version")]
    NoConnAck,
    #[error("the remote broker rejected the CONNECT: {0}; check the bridge's login and version")]
    Refused(ReasonCode),
    #[error("the remote broker supports only QoS 0; add qos=0")]
    Qos,
    #[error("its session is not available: {0}")]
    Session(ReasonCode),
    #[error("a local subscription was rejected: {0}; check the ACLs of local.user")]
    Subscription(ReasonCode),
    #[error("its local.user was deleted; create that user again, or choose another")]
    UserDeleted,
    #[error("the connection was lost")]
    Lost,
    #[error("the connection was closed: {0}")]
    Closed(#[from] Rejection),
}

/// A CONNECT that resumes the session `client_id`.
pub(super) fn resuming(client_id: &str, version: Version) -> Connect<'_> {
    Connect {
        version,
        is_bridge: true,
        clean_start: false,
        keep_alive_s: 0,
        properties: Properties::EMPTY,
        client_id,
        will: None,
        username: None,
        password: None,
    }
}

/// The options of the subscriptions on both sides. No Local prevents loops. Before MQTT 5, the
/// bridge flag of the CONNECT asks the remote broker for it.
pub(super) fn subscription_options(bridge: &BridgeDefinition) -> SubscriptionOptions {
    SubscriptionOptions {
        qos: QoS::from_level(bridge.qos).expect("it was validated"),
        no_local: true,
        retain_as_published: true,
        retain_handling: RetainHandling::IfNew,
    }
}

/// Logs in, and makes the session of `connection` the client of the remote broker.
pub(super) async fn connect(
    hub: &Hub,
    bridge: &BridgeDefinition,
    connection: &Connection,
) -> Result<(Input, Writer), BridgeFailure> {
    let (ctx, version) = (
        &hub.ctx,
        if bridge.is_v5 {
            Version::V5
        } else {
            Version::V311
        },
    );
    let dialer = Arc::clone(&ctx.dialer.lock());
    let (reader, mut writer, password) = dialer.dial(bridge, TIMEOUT).await?;
    let client_id = remote_client_id(&ctx.broker, bridge);
    let clean_start = bridge.inbound.is_empty();
    let properties = encode_properties([
        Property::SessionExpiryInterval(if clean_start { 0 } else { SESSION_EXPIRY_S }),
        Property::ReceiveMaximum(ctx.settings.receive_maximum),
        Property::MaximumPacketSize(ctx.settings.packet_bytes_max as u32),
    ]);
    let connect = Connect {
        clean_start,
        is_bridge: !bridge.inbound.is_empty(),
        properties: Properties::from_encoded(&properties),
        keep_alive_s: bridge.keep_alive_s,
        username: bridge.user.as_deref(),
        password: password.as_deref(),
        ..resuming(&client_id, version)
    };
    let mut input = Input::new(reader);
    let exchange = async {
        writer
            .write_all(&mut vec![encode(Packet::Connect(connect), version)])
            .await
            .ok()?;
        input.read_before_login(0, CONNACK_BYTES_MAX).await.ok()
    };
    let len = timeout(hub.runtime(), TIMEOUT, exchange)
        .await
        .flatten()
        .ok_or(BridgeFailure::NoConnAck)?;
    let (remote, options) = read_connack(bridge, &input.buffered()[..len], version)?;
    input.consume(len);
    let mut session = connection.session();
    session.connected_to(remote, options, hub.runtime().mono());
    if !bridge.inbound.is_empty() {
        let mut filters = BytesMut::new();
        for filter in &bridge.inbound {
            SubscribeFilters::put(filter, subscription_options(bridge), &mut filters);
        }
        let subscribe = Subscribe {
            packet_id: session.next_packet_id(),
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        };
        session.respond(encode(Packet::Subscribe(subscribe), version));
    }
    Ok((input, writer))
}

fn read_connack(
    bridge: &BridgeDefinition,
    packet: &[u8],
    version: Version,
) -> Result<(Remote, ClientOptions), BridgeFailure> {
    let Ok(Packet::ConnAck(connack)) = Packet::decode(packet, version, Sender::Server) else {
        return Err(BridgeFailure::NoConnAck);
    };
    if connack.reason.is_error() {
        return Err(BridgeFailure::Refused(connack.reason));
    }
    let has = |property| connack.properties.into_iter().any(|it| it == property);
    if bridge.qos > 0 && has(Property::MaximumQos(QoS::AtMostOnce)) {
        return Err(BridgeFailure::Qos);
    }
    let mut options = ClientOptions::of(&resuming("", version));
    options.keep_alive_s = bridge.keep_alive_s;
    options.apply(connack.properties);
    options.receive_maximum = options.receive_maximum.min(bridge.in_flight_max);
    // That of the local session, whatever the remote broker grants.
    options.expiry_s = SESSION_EXPIRY_S;
    let remote = Remote {
        local_prefix: bridge.local_prefix.clone(),
        remote_prefix: bridge.remote_prefix.clone(),
        filters: bridge.inbound.clone(),
        is_retain_available: !has(Property::RetainAvailable(false)),
        ..Remote::default()
    };
    Ok((remote, options))
}

fn encode(packet: Packet<'_>, version: Version) -> Bytes {
    let mut out = BytesMut::new();
    packet.encode(version, &mut out);
    out.freeze()
}
