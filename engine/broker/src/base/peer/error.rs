//! Errors of peer connections and calls.

use std::time::Duration;

use highwater_protocol_peer::{DecodeError, FrameTooLarge};
use highwater_runtime::NetError;
use highwater_types::BrokerId;

/// Why a call got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// Nothing was sent: wait until the node's address is known.
    #[error("the peer address of node {0} is not known yet")]
    NoAddress(BrokerId),
    /// Nothing was sent: retry.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable {
        /// The node's address.
        address: String,
        /// The network error.
        reason: NetError,
    },
    /// The handshake failed and nothing was sent: an operator must act.
    #[error("handshake with {address} failed: {reason}")]
    Rejected {
        /// The node's address.
        address: String,
        /// Why the handshake failed.
        reason: HandshakeError,
    },
    /// The connection closed; the call may or may not have been executed.
    #[error("connection to {address} lost, the request may have been executed: {reason}")]
    Broken {
        /// The node's address, or the remote address of an inbound connection.
        address: String,
        /// Why the connection closed.
        reason: CloseReason,
    },
    /// No response arrived in time.
    #[error("{address} did not respond within {limit:?}")]
    TimedOut {
        /// The node's address.
        address: String,
        /// The caller's timeout.
        limit: Duration,
        /// Whether anything was sent; if so, the call may have been executed.
        sent: bool,
    },
    /// Nothing was sent because the send queue or the in-flight limit is full: retry.
    #[error("too many requests are pending for {address}")]
    Busy {
        /// The node's address.
        address: String,
    },
    /// Nothing was sent: split the request.
    #[error(transparent)]
    TooLarge(#[from] FrameTooLarge),
}

impl PeerError {
    /// Whether the call may have been executed despite the error.
    pub fn may_have_executed(&self) -> bool {
        match self {
            Self::Broken { .. } => true,
            Self::TimedOut { sent, .. } => *sent,
            Self::NoAddress(_)
            | Self::Unreachable { .. }
            | Self::Rejected { .. }
            | Self::Busy { .. }
            | Self::TooLarge(_) => false,
        }
    }
}

/// Why an established connection closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CloseReason {
    /// The peer closed the connection or died.
    #[error("closed by the peer")]
    Closed,
    /// Nothing arrives, not even pings: the peer or the network is down.
    #[error("the peer stopped sending")]
    ReadTimeout,
    /// The peer does not read.
    #[error("the peer stopped reading")]
    WriteTimeout,
    /// The peer sent a malformed frame.
    #[error("{0}")]
    Malformed(DecodeError),
    /// A frame in the wrong direction: a call from the accepting side, or a reply from the
    /// connecting side.
    #[error("the peer sent an unexpected kind of frame")]
    UnexpectedFrame,
    /// The node's address changed.
    #[error("the node's address changed")]
    Moved,
    /// The connection passed through a third node, which is no longer needed.
    #[error("a direct connection is possible again")]
    DirectAgain,
    /// No call or notice used the connection for a minute.
    #[error("the connection was idle")]
    Idle,
    /// This node dropped the connection.
    #[error("closed by this node")]
    Dropped,
}

/// Why a handshake was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HandshakeError {
    /// The other side does not speak the peer protocol.
    #[error(
        "the other side does not speak the peer protocol; nodes connect to each other on a \
         separate port, not on the client port"
    )]
    NotAPeer,
    /// The address is this node's own.
    #[error(
        "this node connected to itself: its own address is listed for another node, or it was \
         started with the wrong node id"
    )]
    SelfConnection,
    /// Two nodes have the same id.
    #[error("another node also has node id {0}; start one of them with a unique id")]
    DuplicateId(BrokerId),
    /// The nodes have no protocol version in common.
    #[error(
        "node {node} supports peer protocol versions {} to {} and this node {} to {}; \
         upgrade the older node",
        .theirs.0, .theirs.1, .ours.0, .ours.1
    )]
    Versions {
        /// The other node.
        node: BrokerId,
        /// The other node's oldest and newest versions.
        theirs: (u16, u16),
        /// This node's oldest and newest versions.
        ours: (u16, u16),
    },
    /// The nodes have metadata of different clusters.
    #[error(
        "node {0} belongs to another cluster, and both clusters have their own data: see \
         `highwater cluster status`"
    )]
    OtherCluster(BrokerId),
    /// The cluster was recovered without this node.
    #[error("node {0} was recovered without this node: see `highwater cluster status`")]
    Superseded(BrokerId),
    /// The cluster was recovered without the other node.
    #[error(
        "node {0} has a data directory from before `highwater cluster recover`: see \
         `highwater cluster status`"
    )]
    NotRecovered(BrokerId),
    /// The nodes were recovered from different sets of survivors.
    #[error(
        "node {0} and this node were recovered separately, and now are two clusters: see \
         `highwater cluster status`"
    )]
    RecoveredSeparately(BrokerId),
    /// The nodes have different secrets.
    #[error("node {0} has a different secret; start all nodes of a cluster with the same one")]
    OtherSecret(BrokerId),
    /// The other node has no secret.
    #[error("node {0} has no secret but this node does; start it with the same secret")]
    NoSecretThere(BrokerId),
    /// This node has no secret.
    #[error("node {0} has a secret but this node has none; use the same secret for both")]
    NoSecretHere(BrokerId),
    /// One of the nodes has an address that is not loopback, and no secret protects the connection.
    #[error(
        "without a secret, nodes connect over loopback addresses only; start all nodes of the \
         cluster with the same secret"
    )]
    NeedsSecret,
    /// Another node has taken over the address.
    #[error("found node {found} at the address of node {expected}")]
    OtherNode {
        /// The node that was called.
        expected: BrokerId,
        /// The node that responded.
        found: BrokerId,
    },
}
