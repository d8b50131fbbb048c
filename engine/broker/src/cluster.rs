//! The cluster configuration, and the state that the cluster tasks of a broker share.
//!
//! A single-node broker runs none of these tasks: it is its own controller.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use highwater_partition::Bell;
use highwater_protocol_peer::Notice;
use highwater_quorum::Post;
use highwater_runtime::Runtime;
use highwater_types::{BrokerId, LeaderEpoch, TopicId};

use crate::repair::Unrepaired;
use crate::replication::follower_fetch::Supply;

use crate::controller::sessions::Sessions;
use crate::peer::Peers;

/// The settings of a broker that is part of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterConfig {
    /// The nodes that the cluster starts with, including this one, each with the address
    /// (`host:port`) where it listens for the others. More may join later.
    pub nodes: Vec<(BrokerId, String)>,
    /// Where this node listens for the others: `host:port`.
    pub internal: String,
    /// The secret that all nodes share; may be empty if all of them run on one machine.
    pub secret: Vec<u8>,
}

/// What a broker knows about the other nodes, and the state of its cluster tasks.
pub(crate) struct Cluster<R: Runtime> {
    /// Connections to the other nodes; `None` for a lone broker.
    pub(crate) peers: Option<Arc<Peers<R>>>,
    /// Where this node listens for the others; empty for a lone one.
    pub(crate) address: String,
    /// When the leadership lease ends (`lease`): until then nobody else leads what this broker
    /// leads.
    pub(crate) awaited_until: Mutex<Duration>,
    /// Leaderships that this broker gave away, by topic and partition.
    pub(crate) given_away: Mutex<BTreeMap<(TopicId, u32), LeaderEpoch>>,
    /// This broker is stopping and gives its leaderships away.
    pub(crate) leaving: AtomicBool,
    /// This node lost its vote, or is about to, although no operator asked for that.
    pub(crate) lost_vote: AtomicBool,
    /// The logs are open, and the controller knows what they lost.
    pub(crate) gives_ends: AtomicBool,
    /// The controller's view of the brokers.
    pub(crate) sessions: Mutex<Sessions>,
    /// The positions of the replicas that copy from this broker, by connection.
    pub(crate) supplies: Mutex<BTreeMap<u64, Arc<Supply>>>,
    /// The leaders that this broker copies from, each with the bell that wakes its task.
    pub(crate) copied: Mutex<BTreeMap<BrokerId, Arc<Bell>>>,
    /// Partitions whose in-sync set may have to change now.
    pub(crate) wishes: Arc<Bell>,
    /// Partitions with a sealed segment that may be damaged.
    pub(crate) damage: Arc<Bell>,
    /// Damaged segments that no replica could repair yet.
    pub(crate) unrepaired: Mutex<Unrepaired>,
}

impl<R: Runtime> Cluster<R> {
    /// A broker that reaches others by `peers`, and listens at `address`.
    pub(crate) fn new(peers: Option<Arc<Peers<R>>>, address: String) -> Self {
        Self {
            peers,
            address,
            awaited_until: Mutex::default(),
            given_away: Mutex::default(),
            leaving: AtomicBool::new(false),
            lost_vote: AtomicBool::new(false),
            gives_ends: AtomicBool::new(false),
            sessions: Mutex::default(),
            supplies: Mutex::default(),
            copied: Mutex::default(),
            wishes: Bell::new(),
            damage: Bell::new(),
            unrepaired: Mutex::default(),
        }
    }

    /// Whether this is a lone broker. It cannot become part of a cluster before its next start.
    pub(crate) fn is_alone(&self) -> bool {
        self.peers.is_none()
    }
}

/// The quorum's messages travel as notices.
pub(crate) struct QuorumPost<R: Runtime>(pub(crate) Arc<Peers<R>>);

impl<R: Runtime> Post for QuorumPost<R> {
    fn send(&self, to: BrokerId, message: Bytes) {
        self.0.notify(to, Notice::Quorum(message));
    }
}
