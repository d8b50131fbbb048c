//! The cluster configuration, and the state that the cluster tasks of a broker share.
//!
//! A single-node broker runs none of these tasks: it is its own controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use highwater_partition::ReadySet;
use highwater_protocol_peer::Notice;
use highwater_quorum::Transport;
use highwater_runtime::Lock;
use highwater_types::{BrokerId, LeaderEpoch, TopicId};

use crate::controller::sessions::Sessions;
use crate::peer::Peers;
use crate::repair::Unrepaired;
use crate::replication::follower_fetch::FollowerSession;
use crate::replication::throttle::ReplicationThrottle;

/// Cluster settings of a broker.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The initial nodes of the cluster, including this one, each with its peer address
    /// (`host:port`). More may join later.
    pub nodes: Vec<(BrokerId, String)>,
    /// The address (`host:port`) on which this node listens for peers.
    pub internal: String,
    /// The secret that all nodes share; may be empty if all of them run on one machine.
    pub secret: Vec<u8>,
}

/// A broker's peer connections and the state of its cluster tasks.
pub(crate) struct Cluster {
    /// Connections to the other nodes; `None` for a single-node broker.
    pub(crate) peers: Option<Arc<Peers>>,
    /// This node's peer address; empty for a single-node broker.
    pub(crate) address: String,
    /// When the leadership lease expires. Until then no other broker leads this broker's
    /// partitions.
    pub(crate) lease_deadline: Lock<Duration>,
    /// When the last heartbeat or registration that renewed the lease was sent.
    pub(crate) lease_renewed_at: Lock<Duration>,
    /// The leader epochs from which this broker resigned, by topic and partition.
    pub(crate) resigned: Lock<BTreeMap<(TopicId, u32), LeaderEpoch>>,
    /// Set during a controlled shutdown.
    pub(crate) leaving: AtomicBool,
    /// This node was, or is about to be, demoted to learner although no operator requested that.
    pub(crate) lost_vote: AtomicBool,
    /// The controller's broker sessions.
    pub(crate) sessions: Lock<Sessions>,
    /// The fetch sessions of this broker's followers, by connection.
    pub(crate) follower_sessions: Lock<BTreeMap<u64, Arc<FollowerSession>>>,
    /// The leaders that this broker fetches from, each with the ready set that wakes its fetcher.
    pub(crate) fetchers: Lock<BTreeMap<BrokerId, Arc<ReadySet>>>,
    /// Enforces `leader.replication.throttled.rate`.
    pub(crate) leader_throttle: ReplicationThrottle,
    /// Enforces `follower.replication.throttled.rate`.
    pub(crate) follower_throttle: ReplicationThrottle,
    /// Partitions whose ISR may have to change now.
    pub(crate) isr_changes: Arc<ReadySet>,
    /// Partitions with a sealed segment that may be corrupt.
    pub(crate) corruption: Arc<ReadySet>,
    /// Corrupt segments that could not be repaired from any replica yet.
    pub(crate) unrepaired: Lock<Unrepaired>,
}

impl Cluster {
    /// Creates the state for a broker that connects through `peers` and listens at `address`.
    pub(crate) fn new(peers: Option<Arc<Peers>>, address: String) -> Self {
        Self {
            peers,
            address,
            lease_deadline: Lock::default(),
            lease_renewed_at: Lock::default(),
            resigned: Lock::default(),
            leaving: AtomicBool::new(false),
            lost_vote: AtomicBool::new(false),
            sessions: Lock::default(),
            follower_sessions: Lock::default(),
            fetchers: Lock::default(),
            leader_throttle: ReplicationThrottle::default(),
            follower_throttle: ReplicationThrottle::default(),
            isr_changes: ReadySet::new(),
            corruption: ReadySet::new(),
            unrepaired: Lock::default(),
        }
    }

    /// Whether this is a single-node broker. It cannot join a cluster without a restart.
    pub(crate) fn is_single_node(&self) -> bool {
        self.peers.is_none()
    }
}

/// The quorum's transport: sends Raft messages as peer notices.
pub(crate) struct QuorumTransport(pub(crate) Arc<Peers>);

impl Transport for QuorumTransport {
    fn send(&self, to: BrokerId, message: Bytes) {
        self.0.notify(to, Notice::Quorum(message));
    }
}
