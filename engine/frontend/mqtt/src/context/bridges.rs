//! The state of the bridges that run on this broker, for health and metrics.

use highwater_broker::Broker;
use highwater_metadata::bridges::{BridgeDefinition, default_client_id};

/// The start of the client id of a bridge's stored session. Clients may not use it.
pub(crate) const BRIDGE_ID_PREFIX: &str = "$bridge/";

/// One bridge, since it started on this broker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BridgeStatus {
    /// Whether the remote broker has accepted the current connection.
    pub is_connected: bool,
    /// Why the last connection or attempt failed, unless a connection has lasted since.
    pub failure: Option<String>,
    /// The messages that wait because one side rejects them, unless a connection has lasted without any.
    pub rejected: Option<String>,
    /// Set until the bridge has dropped those messages for an operator.
    pub must_skip: bool,
    /// The messages that the remote broker has not acknowledged, as of a few seconds ago.
    pub backlog: u64,
    /// If false, `backlog` is a lower bound.
    pub is_backlog_exact: bool,
    /// The messages from the remote broker.
    pub received_count: u64,
    /// The messages to it, without retransmissions.
    pub sent_count: u64,
}

/// The bridges of the setting, and those that take the commands of links.
pub(crate) fn definitions(broker: &Broker) -> Vec<BridgeDefinition> {
    let (state, mut all) = (
        broker.metadata().state(),
        broker.settings().mqtt_bridges.clone(),
    );
    all.extend(
        state
            .links()
            .iter()
            .filter_map(|link| BridgeDefinition::of_link(link)),
    );
    all
}

/// The present definition with the name of `bridge`, unless it was removed.
pub(crate) fn current(broker: &Broker, bridge: &BridgeDefinition) -> Option<BridgeDefinition> {
    match bridge.link {
        Some(id) => BridgeDefinition::of_link(broker.metadata().state().links().get(id)?),
        None => broker
            .settings()
            .mqtt_bridges
            .iter()
            .find(|it| it.name == bridge.name)
            .cloned(),
    }
}

/// The bridge whose local session has `client_id`, unless it was removed.
pub(crate) fn bridge_of<'a>(
    bridges: &'a [BridgeDefinition],
    client_id: &str,
) -> Option<&'a BridgeDefinition> {
    let name = client_id.strip_prefix(BRIDGE_ID_PREFIX)?;
    bridges.iter().find(|bridge| bridge.name == name)
}

/// The client id of `bridge` at its remote broker.
pub(crate) fn remote_client_id(broker: &Broker, bridge: &BridgeDefinition) -> String {
    let default = || default_client_id(broker.metadata().state().cluster_id(), &bridge.name);
    bridge.client_id.clone().unwrap_or_else(default)
}

/// Whether `client_id` can only be that of a bridge of this cluster.
pub(crate) fn is_own_bridge(broker: &Broker, client_id: &str) -> bool {
    broker.settings().mqtt_bridges.iter().any(|it| {
        it.client_id.is_none()
            && client_id.ends_with(&it.name)
            && remote_client_id(broker, it) == client_id
    })
}
