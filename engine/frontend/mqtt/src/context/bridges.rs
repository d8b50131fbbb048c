//! The state of the bridges that run on this broker, for health and metrics.

/// The start of the client id of a bridge's stored session. Clients may not use it.
pub(crate) const BRIDGE_ID_PREFIX: &str = "$bridge/";

/// One bridge, since it started on this broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BridgeStatus {
    /// Whether the remote broker has accepted the current connection.
    pub is_connected: bool,
    /// Whether the last connection or attempt has failed, and no connection has lasted since.
    pub is_failing: bool,
    /// The messages that the remote broker has not acknowledged, as of a few seconds ago.
    pub backlog: u64,
    /// If false, `backlog` is a lower bound.
    pub is_backlog_exact: bool,
    /// The messages from the remote broker.
    pub received_count: u64,
    /// The messages to it, without retransmissions.
    pub sent_count: u64,
}
