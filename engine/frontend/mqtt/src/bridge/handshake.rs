//! Connects to the remote broker of a bridge, and negotiates the protocol version.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_metadata::bridges::{BridgeDefinition, BridgeTopic};
use highwater_protocol_admin::links::LinkProblem;
use highwater_protocol_mqtt::{
    Connect, Packet, Properties, Property, QoS, ReasonCode, RetainHandling, Sender,
    SubscriptionOptions, Version,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{NetError, Writer};

use super::notification::Notification;
use crate::connection::input::Input;
use crate::context::bridges::remote_client_id;
use crate::context::dialer::Dialed;
use crate::frontend::Hub;
use crate::mapping::encode_properties;
use crate::session::loop_guard::{CLUSTER_ID_PROPERTY, LoopGuard};
use crate::session::{ClientOptions, Refusal, Rejection, Remote, SUBSCRIPTION_REJECTED};

/// How long connecting may take, and then the CONNACK.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONNACK_BYTES_MAX: usize = 64 << 10;
/// How long the local session outlives a bridge whose definition has gone without a command.
pub(super) const SESSION_EXPIRY_S: u32 = 7 * 86_400;

/// Why a bridge is not connected. It tries again after a backoff.
#[derive(Debug, thiserror::Error)]
pub(super) enum BridgeFailure {
    #[error("cannot connect: {}{}", .0, match .0 {
        NetError::Failed(_) => "",
        _ => "; check the address, and whether its port has TLS",
    })]
    Net(#[from] NetError),
    #[error("{}", .0.message)]
    Link(LinkProblem),
    #[error(
        "no valid CONNACK arrived; check the port, the scheme and the options version and try.private"
    )]
    NoConnAck,
    #[error("the remote broker rejected the CONNECT: {0}")]
    Refused(Refusal),
    #[error("the remote broker supports at most QoS {0}; add qos={0}")]
    Qos(u8),
    #[error("its session is not available: {0}")]
    Session(ReasonCode),
    #[error("a local subscription was rejected: {0}; check the ACLs of local.user")]
    Subscription(ReasonCode),
    #[error("its local.user was deleted; create that user again, or choose another")]
    UserDeleted,
    #[error(
        "the connection was lost without a reason; if that repeats, the remote broker may have another \
         client with this client.id, or need max.packet.bytes, outgoing.retain=false, a lower qos or \
         narrower filters"
    )]
    Lost,
    #[error("{0}")]
    Rejected(String),
    #[error("the connection was closed: {0}")]
    Closed(#[from] Rejection),
}

impl BridgeFailure {
    /// The failure as the status of a link shows it, which has none of the options of a bridge.
    pub(super) fn of_link(&self) -> LinkProblem {
        match self {
            Self::Link(problem) => problem.clone(),
            Self::NoConnAck | Self::Lost => LinkProblem::passing("the connection was lost"),
            Self::Closed(rejection) if rejection.to_string().contains(SUBSCRIPTION_REJECTED) => {
                LinkProblem::lasting(format!(
                    "{rejection}. Allow the link's user to subscribe to the filters of --down"
                ))
            }
            Self::Closed(rejection) if rejection.reason == ReasonCode::NOT_AUTHORIZED => {
                LinkProblem::lasting(
                    "the other cluster has withdrawn a right of the link's user. Allow it to subscribe to the filters of --down",
                )
            }
            Self::Closed(Rejection { reason, .. }) | Self::Refused(Refusal { reason, .. }) => {
                LinkProblem::passing(format!("the connection for commands was closed: {reason}"))
            }
            Self::Rejected(_) => LinkProblem::lasting(self.to_string()),
            _ => LinkProblem::passing(self.to_string()),
        }
    }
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
/// Of the `topics` with the filter of `topic`, the highest QoS applies.
pub(super) fn subscription_options(
    topic: &BridgeTopic,
    topics: &[BridgeTopic],
) -> SubscriptionOptions {
    let same = topics.iter().filter(|other| other.filter == topic.filter);
    let level = same.fold(topic.qos, |level, other| level.max(other.qos));
    SubscriptionOptions {
        qos: QoS::from_level(level).expect("it was validated"),
        // MQTT forbids it in a shared subscription.
        no_local: topic.share_group.is_none(),
        retain_as_published: true,
        retain_handling: RetainHandling::Never,
    }
}

/// The QoS of notifications, and the lowest one of retained messages.
pub(super) fn state_qos(bridge: &BridgeDefinition) -> QoS {
    match bridge.qos {
        0 => QoS::AtMostOnce,
        _ => QoS::AtLeastOnce,
    }
}

/// A connection that the remote broker has accepted.
pub(super) struct Link {
    pub(super) input: Input,
    pub(super) writer: Writer,
    pub(super) remote: Remote,
    pub(super) options: ClientOptions,
    /// Whether the remote broker has resumed the bridge's session.
    pub(super) is_resumed: bool,
}

pub(super) async fn dial(hub: &Hub, bridge: &BridgeDefinition) -> Result<Dialed, BridgeFailure> {
    if let Some(link) = bridge.link {
        let links = hub.ctx.links.get().expect("the server has set it");
        let (reader, writer) = links.connect(link).await.map_err(BridgeFailure::Link)?;
        return Ok((reader, writer, None));
    }
    let dialer = Arc::clone(&hub.ctx.dialer.lock());
    Ok(dialer.dial(bridge, TIMEOUT).await?)
}

/// Logs in with the newest protocol that the remote broker accepts. Only a CONNACK leads to an older
/// one: a connection that closes may be an outage, which must not downgrade the bridge.
pub(super) async fn connect(hub: &Hub, bridge: &BridgeDefinition) -> Result<Link, BridgeFailure> {
    const UNSUPPORTED: ReasonCode = ReasonCode::UNSUPPORTED_PROTOCOL_VERSION;
    for (level, version) in [(5, Version::V5), (4, Version::V311), (3, Version::V31)] {
        if bridge.protocol_level.is_some_and(|it| it != level) {
            continue;
        }
        let wants_flag =
            version != Version::V5 && bridge.tries_private && !bridge.inbound.is_empty();
        for is_bridge in wants_flag.then_some(true).into_iter().chain([false]) {
            let protocol = Connect {
                is_bridge,
                ..resuming("", version)
            };
            match log_in(hub, bridge, protocol).await {
                Err(BridgeFailure::Refused(refusal)) if refusal.reason == UNSUPPORTED => {}
                result => return result,
            }
        }
    }
    Err(BridgeFailure::Refused(Refusal::new(
        UNSUPPORTED,
        Properties::EMPTY,
    )))
}

/// Connects with the version and the bridge flag of `protocol`.
async fn log_in(
    hub: &Hub,
    bridge: &BridgeDefinition,
    protocol: Connect<'_>,
) -> Result<Link, BridgeFailure> {
    let ctx = &hub.ctx;
    let version = protocol.version;
    let (reader, mut writer, password) = dial(hub, bridge).await?;
    let notification = Notification::new(hub, bridge);
    let client_id = remote_client_id(&ctx.broker, bridge);
    let clean_start = !bridge.has_remote_session();
    let cluster_id = Arc::clone(ctx.broker.metadata().state().cluster_id());
    // With a maximum packet size, the remote broker would drop larger messages silently.
    let properties = encode_properties([
        Property::SessionExpiryInterval(if clean_start { 0 } else { u32::MAX }),
        Property::ReceiveMaximum(ctx.settings.receive_maximum),
        Property::UserProperty(CLUSTER_ID_PROPERTY, &cluster_id),
    ]);
    let connect = Connect {
        clean_start,
        client_id: &client_id,
        will: notification.remote_will(),
        properties: Properties::from_encoded(&properties),
        keep_alive_s: bridge.keep_alive_s,
        username: bridge.user.as_deref(),
        password: password.as_ref().map(|it| &it.expose()[..]),
        ..protocol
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
    let (remote, options, is_present) =
        read_connack(bridge, &cluster_id, &input.buffered()[..len], version)?;
    input.consume(len);
    Ok(Link {
        input,
        writer,
        remote,
        options,
        // MQTT 3.1 does not tell.
        is_resumed: is_present || version == Version::V31 && !clean_start,
    })
}

/// Also returns the flag Session Present.
fn read_connack(
    bridge: &BridgeDefinition,
    cluster_id: &str,
    packet: &[u8],
    version: Version,
) -> Result<(Remote, ClientOptions, bool), BridgeFailure> {
    // A broker rejects a CONNECT in the format of a version that it knows.
    let decode = |version| match Packet::decode(packet, version, Sender::Server) {
        Ok(Packet::ConnAck(connack)) => Some(connack),
        _ => None,
    };
    let rejection = || decode(Version::V31).filter(|it| it.reason.is_error());
    let Some(connack) = decode(version).or_else(rejection) else {
        return Err(BridgeFailure::NoConnAck);
    };
    if connack.reason.is_error() {
        return Err(BridgeFailure::Refused(Refusal::new(
            connack.reason,
            connack.properties,
        )));
    }
    let has = |property| connack.properties.into_iter().any(|it| it == property);
    for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
        if bridge.qos > qos.level() && has(Property::MaximumQos(qos)) {
            return Err(BridgeFailure::Qos(qos.level()));
        }
    }
    let mut options = ClientOptions::of(&resuming("", version));
    options.keep_alive_s = bridge.keep_alive_s;
    options.apply(connack.properties);
    // The notification is not among the session's messages in flight.
    let announced = options.receive_maximum.unwrap_or(u16::MAX);
    let free = announced.saturating_sub(bridge.notifications.remote.into());
    options.receive_maximum = Some(free.clamp(1, bridge.in_flight_max));
    options.packet_bytes_max = options.packet_bytes_max.min(bridge.packet_bytes_max);
    // That of the local session, whatever the remote broker grants.
    options.expiry_s = SESSION_EXPIRY_S;
    let remote = Remote {
        outbound: bridge.outbound.clone(),
        inbound: bridge.inbound.clone(),
        is_retain_available: bridge.sends_retain_flag && !has(Property::RetainAvailable(false)),
        drops_rejected: bridge.drops_rejected,
        dropped_above_bytes: bridge.packet_bytes_max,
        has_session: bridge.has_remote_session(),
        has_will: bridge.notifications.remote,
        loop_guard: (version == Version::V5)
            .then(|| LoopGuard::new(cluster_id, &bridge.name, connack.properties)),
        ..Remote::default()
    };
    Ok((remote, options, connack.session_present))
}

fn encode(packet: Packet<'_>, version: Version) -> Bytes {
    let mut out = BytesMut::new();
    packet.encode(version, &mut out);
    out.freeze()
}
