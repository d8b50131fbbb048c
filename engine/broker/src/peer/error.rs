//! Why another node gave no answer, in words that say who acts next.

use std::time::Duration;

use highwater_protocol_peer::{BadFrame, FrameTooLarge};
use highwater_runtime::NetError;
use highwater_types::BrokerId;

/// A call that got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// Nothing was sent: wait until the node is known.
    #[error("nobody has said yet where node {0} listens for other nodes")]
    NoAddress(BrokerId),
    /// Nothing was sent: try again.
    #[error("{address} cannot be reached: {reason}")]
    Unreachable {
        /// Where the node should listen.
        address: String,
        /// What the network says.
        reason: NetError,
    },
    /// Nothing was sent: an operator must act.
    #[error("no connection with {address}: {reason}")]
    Refused {
        /// Where the node listens.
        address: String,
        /// What is wrong.
        reason: Refusal,
    },
    /// Whether the call was carried out is unknown.
    #[error("the connection with {address} ended, maybe after it did what was asked: {reason}")]
    Broken {
        /// Where the node listens, or where it called from.
        address: String,
        /// Why it ended.
        reason: Ended,
    },
    /// No answer in time.
    #[error("{address} gave no answer within {limit:?}")]
    TimedOut {
        /// Where the node listens.
        address: String,
        /// How long the caller was ready to wait.
        limit: Duration,
        /// Whether anything was sent: if so, whether the call was carried out is unknown.
        sent: bool,
    },
    /// Nothing was sent: more waits for the node already than it takes. Try again.
    #[error("too much waits for {address} already")]
    Busy {
        /// Where the node listens.
        address: String,
    },
    /// Nothing was sent: ask for less at once.
    #[error(transparent)]
    TooLarge(#[from] FrameTooLarge),
}

impl PeerError {
    /// Whether the call may have been carried out all the same.
    pub fn may_have_acted(&self) -> bool {
        match self {
            Self::Broken { .. } => true,
            Self::TimedOut { sent, .. } => *sent,
            Self::NoAddress(_)
            | Self::Unreachable { .. }
            | Self::Refused { .. }
            | Self::Busy { .. }
            | Self::TooLarge(_) => false,
        }
    }
}

/// Why a connection that worked ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ended {
    /// The other side closed it, or died.
    #[error("it was closed")]
    Closed,
    /// Nothing arrives any more, not even pings: the other node or the network is down.
    #[error("nothing came any more")]
    Silent,
    /// The other side does not read.
    #[error("the other side takes nothing any more")]
    Stuck,
    /// The other side is no node, or a broken one.
    #[error("{0}")]
    Damaged(BadFrame),
    /// A frame that only the other end of a connection sends: a call from the side that accepted
    /// it, or a reply from the side that made it.
    #[error("the other side took the wrong part")]
    WrongPart,
    /// The node listens elsewhere now.
    #[error("the node has another address now")]
    Moved,
    /// No call or notice used it for a minute.
    #[error("nobody used it")]
    Unused,
    /// This node dropped the connection.
    #[error("this node closed it")]
    Dropped,
}

/// Why two nodes do not talk to each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The other side does not speak the protocol between nodes.
    #[error(
        "no node speaks like that; nodes listen for each other on a port of their own, not on the \
         one for clients"
    )]
    NoNode,
    /// The address is this node's own.
    #[error(
        "it is this node itself: its own address stands for another node in the list, or it was started with the \
         wrong number"
    )]
    Oneself,
    /// Two nodes have one number.
    #[error(
        "another node says that it is node {0}, as this one does; start one of them with a number \
         of its own"
    )]
    SameNumber(BrokerId),
    /// There is no version that both speak.
    #[error(
        "node {node} speaks versions {} to {} of the protocol between nodes and this one {} to {}; \
         upgrade the older of them",
        .theirs.0, .theirs.1, .ours.0, .ours.1
    )]
    Versions {
        /// The other node.
        node: BrokerId,
        /// Its oldest and its newest version.
        theirs: (u16, u16),
        /// This node's.
        ours: (u16, u16),
    },
    /// The nodes have metadata of different clusters.
    #[error(
        "node {0} belongs to another cluster, and each of the two has data of its own; leave it out, or \
         have it join with an empty data folder"
    )]
    OtherCluster(BrokerId),
    /// The nodes know different secrets.
    #[error("node {0} has another secret; start all nodes of a cluster with the same one")]
    OtherSecret(BrokerId),
    /// The other node knows no secret.
    #[error("node {0} has no secret and this one has; start it with the same one")]
    NoSecretThere(BrokerId),
    /// This node knows no secret.
    #[error("node {0} has a secret and this one has none; start this one with the same")]
    NoSecretHere(BrokerId),
    /// One of the nodes has an address that is not loopback, and no secret protects the connection.
    #[error(
        "without a secret nodes talk over loopback addresses only; start all nodes of the cluster \
         with the same secret"
    )]
    NeedsSecret,
    /// Another node has taken over the address.
    #[error("node {found} answers where node {expected} is said to listen")]
    OtherNode {
        /// The node that was called.
        expected: BrokerId,
        /// The node that answered.
        found: BrokerId,
    },
}
