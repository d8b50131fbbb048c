//! A broker's part in its cluster: membership, copies between replicas, and the controller's work.
//!
//! ```text
//! every broker  member   registers, sends heartbeats, applies metadata
//!               join     finds or founds the cluster when the data folder is empty
//!               lease    until when nobody else can lead what this broker leads
//!               lost     reports lost or unreadable logs before this broker is unfenced
//!               ends     after a crash, gives way to a complete replica with a longer log
//!               forward  passes on what only the controller can answer
//!               writes   forwards Produce to leaders (forward_writes); lines keeps the order
//!               service  answers other nodes; queue keeps the order of what they forward
//! follower      copy     fetches from each leader
//! leader        supply   answers those fetches
//!               wishes   asks for another in-sync set, or resigns
//!               seal     reports sealed segments
//! repair        scrub finds damage; repair and gather copy from another replica
//! controller    controller  fences silent brokers; sessions has what it knows of them
//!               heartbeats  its answers to registrations and heartbeats
//!               admit       members of the quorum
//!               groom       preferred leaders, replicas of internal topics
//! ```
//! A lone broker runs none of these tasks: it is its own controller and registers with itself.

mod admit;
mod controller;
mod copy;
mod ends;
mod gather;
mod groom;
mod heartbeats;
mod join;
mod lease;
mod lost;
mod member;
mod repair;
mod scrub;
mod seal;
mod service;
mod sessions;
mod supply;
mod wishes;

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

pub(crate) use join::{Beginning, Gate, begin};
pub use member::AskError;
use repair::Unrepaired;
pub(crate) use sessions::Sessions;
use supply::Supply;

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
    address: String,
    /// When the leadership lease ends (`lease`): until then nobody else leads what this broker
    /// leads.
    awaited_until: Mutex<Duration>,
    /// Leaderships that this broker gave away, by topic and partition.
    given_away: Mutex<BTreeMap<(TopicId, u32), LeaderEpoch>>,
    /// This broker is stopping and gives its leaderships away.
    leaving: AtomicBool,
    /// This node lost its vote, or is about to, although no operator asked for that.
    lost_vote: AtomicBool,
    /// The logs are open, and the controller knows what they lost.
    gives_ends: AtomicBool,
    /// The controller's view of the brokers.
    sessions: Mutex<Sessions>,
    /// The positions of the replicas that copy from this broker, by connection.
    supplies: Mutex<BTreeMap<u64, Arc<Supply>>>,
    /// The leaders that this broker copies from, each with the bell that wakes its task.
    copied: Mutex<BTreeMap<BrokerId, Arc<Bell>>>,
    /// Partitions whose in-sync set may have to change now.
    wishes: Arc<Bell>,
    /// Partitions with a sealed segment that may be damaged.
    pub(crate) damage: Arc<Bell>,
    /// Damaged segments that no replica could repair yet.
    unrepaired: Mutex<Unrepaired>,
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
