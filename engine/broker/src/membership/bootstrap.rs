//! Cluster bootstrap: a node with an empty data directory joins its cluster or creates one (ADR
//! 13).
//!
//! One cluster must never split into two. So a node with a node list bootstraps a cluster only if
//! it is first in the list, all other listed nodes report empty data directories, and no member of
//! an existing cluster has connected to any of them. Such a member may have joined later, so that
//! no list names it, and may hold the only remaining data. All other nodes wait for a cluster and
//! ask to be added to its quorum.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_protocol_peer::{Call, PeerRejection, Reply};
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, Runtime, error, info, warn};
use highwater_types::BrokerId;

use crate::Broker;
use crate::cluster::ClusterConfig;
use crate::membership::registration::rejection_reason;
use crate::peer::{Peers, is_loopback_address};

/// Timeout for a [`Call::Discover`] request.
const DISCOVER_TIMEOUT: Duration = Duration::from_secs(1);

/// How long nodes that start together may take to discover each other before a missing node is
/// logged.
const STARTUP_GRACE: Duration = Duration::from_secs(2);

/// A cluster member reconnects to an unreachable member within this time: one connection attempt
/// plus the backoff.
const RECONNECT_WINDOW: Duration = Duration::from_secs(5);

/// Backoff between discovery rounds.
const BACKOFF: Duration = Duration::from_millis(100);

/// How long a node that was added to the quorum waits for metadata before it repeats the request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval between a learner's requests to become a voter.
const VOTER_PAUSE: Duration = Duration::from_millis(500);

/// Reasons why a node cannot direct a joining node to a controller.
const HAS_NO_CONTROLLER: &str = "knows no controller; a majority of the voters must be up";
const HAS_DUPLICATE_ID: &str =
    "reports a controller with this node's id; if it is running, give this node another id";

/// Dispatches peer requests to the broker. Until the broker exists, it only reports whether this
/// node belongs to a cluster.
pub(crate) struct PeerDispatcher {
    pub(crate) node: BrokerId,
    /// Whether the data directory had no metadata at startup.
    pub(crate) was_empty: bool,
    /// Members of a cluster connect to this node although it has no cluster: see
    /// [`Peers::is_expected_member`].
    pub(crate) is_expected_member: Arc<AtomicBool>,
    pub(crate) broker: OnceLock<Arc<Broker>>,
}

impl PeerDispatcher {
    pub(crate) fn new(node: BrokerId, was_empty: bool) -> Arc<Self> {
        Arc::new(Self {
            node,
            was_empty,
            is_expected_member: Arc::default(),
            broker: OnceLock::new(),
        })
    }

    /// Routes all further requests to `broker`.
    pub(crate) fn open(&self, broker: &Arc<Broker>) {
        let set = self.broker.set(Arc::clone(broker));
        assert!(set.is_ok(), "a broker starts once");
    }
}

/// What a node with an empty data directory does at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BootstrapAction {
    /// Create a new cluster.
    Create,
    /// Ask to be added to an existing quorum.
    Join,
    /// Do not start: members of a cluster treat this node as a member, but the nodes in its list
    /// have no cluster.
    Abort,
}

/// Polls the other nodes until it is clear whether a cluster exists.
pub(crate) async fn discover_cluster(
    runtime: &Runtime,
    me: BrokerId,
    config: &ClusterConfig,
    peers: &Peers,
) -> BootstrapAction {
    let others = || config.nodes.iter().filter(|(node, _)| *node != me);
    if others().next().is_none() {
        return discover_without_peers(runtime, peers).await;
    }
    let is_first = config.nodes.first().is_some_and(|(node, _)| *node == me);
    let is_local = others().all(|(_, address)| is_loopback_address(address));
    let pause = if is_local {
        Duration::ZERO
    } else {
        RECONNECT_WINDOW
    };
    let began = runtime.mono();
    let mut wait_logs: BTreeMap<BrokerId, LogLimiter> = BTreeMap::new();
    let (mut empty_since, mut missed_since) = (None, None);
    loop {
        let is_late = runtime.mono() >= began + STARTUP_GRACE;
        let (mut all_empty, mut are_missed) = (true, peers.is_expected_member());
        for (node, address) in others() {
            match peers
                .call_at(address, Call::Discover, DISCOVER_TIMEOUT)
                .await
            {
                Ok(Reply::Discovered {
                    cluster: Some(_), ..
                }) => return BootstrapAction::Join,
                Ok(Reply::Discovered { cluster: None, .. }) => {}
                Ok(Reply::Rejected(PeerRejection::Impossible(_))) => are_missed = true,
                // That node is starting and has metadata: it will soon report its cluster.
                Ok(_) => all_empty = false,
                Err(error) => {
                    all_empty = false;
                    if is_late && wait_logs.entry(*node).or_default().allows(runtime.mono()) {
                        warn!(runtime, broker = node.0, "waiting for node {node}: {error}");
                    }
                }
            }
        }
        let now = runtime.mono();
        let since = |holds: bool, since: &mut Option<Duration>| match holds {
            true => now - *since.get_or_insert(now),
            false => {
                *since = None;
                Duration::ZERO
            }
        };
        // Members of a newly bootstrapped cluster connect to this node too. A listed node then soon
        // reports that cluster, so wait before aborting.
        if since(all_empty && are_missed, &mut missed_since) >= RECONNECT_WINDOW {
            return BootstrapAction::Abort;
        }
        let is_empty = all_empty && !are_missed;
        if since(is_empty, &mut empty_since) >= pause && is_empty && is_first {
            return BootstrapAction::Create;
        }
        runtime.sleep(BACKOFF).await;
    }
}

/// A node without a list of other nodes bootstraps a cluster, unless a member of a cluster connects
/// to it: it then belonged to that cluster before it lost its disk.
async fn discover_without_peers(runtime: &Runtime, peers: &Peers) -> BootstrapAction {
    info!(
        runtime,
        "the data directory is empty: waiting {} seconds in case an existing cluster contacts this \
         node",
        RECONNECT_WINDOW.as_secs()
    );
    let until = runtime.mono() + RECONNECT_WINDOW;
    while runtime.mono() < until {
        if peers.is_expected_member() {
            return BootstrapAction::Abort;
        }
        runtime.sleep(BACKOFF).await;
    }
    BootstrapAction::Create
}

impl Broker {
    /// Asks the quorum leader to add this node, until this node has the cluster's metadata.
    pub(crate) async fn join(self: &Arc<Self>, config: &ClusterConfig) {
        let me = self.metadata.broker();
        let peers = self.cluster.peers.as_ref().expect("a cluster has peers");
        let mut addresses: Vec<String> = config
            .nodes
            .iter()
            .filter(|(node, _)| *node != me)
            .map(|(_, address)| address.clone())
            .collect();
        let (began, unreachable_log) = (self.runtime.mono(), LogLimiter::default());
        let mut wait_logs: BTreeMap<String, LogLimiter> = BTreeMap::new();
        while !self.metadata.state().has_cluster_id() {
            // Nodes that start together are added one at a time, so a short wait is not logged.
            let is_late = self.runtime.mono() >= began + STARTUP_GRACE;
            let mut next = None;
            for address in &addresses {
                let wait_log = &*wait_logs.entry(address.clone()).or_default();
                let may_log = || is_late && wait_log.allows(self.runtime.mono());
                let call = Call::Join {
                    node: me,
                    address: self.cluster.address.clone(),
                    voter: false,
                };
                match peers.call_at(address, call, DISCOVER_TIMEOUT * 5).await {
                    Ok(Reply::Joined) => {
                        // If this node retried too soon, the controller would conclude that it had
                        // lost its disk again.
                        let received =
                            timeout(&self.runtime, JOIN_TIMEOUT, self.await_cluster_id()).await;
                        if received.is_none() && unreachable_log.allows(self.runtime.mono()) {
                            error!(
                                self.runtime,
                                "{address} added this node to the quorum, but no node reaches it \
                                 at {}: check that this is its address in cluster.nodes and that \
                                 the other nodes can connect to it",
                                self.cluster.address
                            );
                        }
                        break;
                    }
                    Ok(Reply::Rejected(PeerRejection::NotController(_))) => {
                        let seen = peers
                            .call_at(address, Call::Discover, DISCOVER_TIMEOUT)
                            .await;
                        let leader = match seen {
                            Ok(Reply::Discovered { leader, .. }) => leader,
                            _ => None,
                        };
                        if let Some((leader, address)) = leader.clone()
                            && leader != me
                        {
                            // The leader may have joined later, so that this node's list does not
                            // name it.
                            peers.set_address(leader, &address);
                            next = Some(address);
                        } else if may_log() {
                            let why = match leader {
                                Some(_) => HAS_DUPLICATE_ID,
                                None => HAS_NO_CONTROLLER,
                            };
                            warn!(self.runtime, "waiting to join the cluster: {address} {why}");
                        }
                    }
                    Ok(other) if may_log() => {
                        warn!(
                            self.runtime,
                            "{address} rejected this node's join request: {}",
                            rejection_reason(&other)
                        );
                    }
                    Err(error) if may_log() => {
                        warn!(self.runtime, "waiting to join the cluster: {error}");
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            if let Some(leader) = next.filter(|leader| !addresses.contains(leader)) {
                addresses.insert(0, leader);
            }
            self.runtime.sleep(BACKOFF).await;
        }
        peers.set_cluster_id(self.metadata.state().cluster_id());
    }

    /// Rejoins the quorum after the data directory was restored from an old copy, which lacks votes
    /// and metadata that other nodes rely on.
    ///
    /// This node is removed from the quorum and added again as if the directory were empty, but it
    /// keeps its data.
    pub(crate) async fn rejoin(self: &Arc<Self>) {
        self.runtime.mark("quorum.rejoining");
        self.cluster.lost_vote.store(true, Ordering::Relaxed);
        warn!(
            self.runtime,
            "the data directory is an old copy: rejoining the quorum and replicating the missing \
             data"
        );
        let call = Call::Join {
            node: self.metadata.broker(),
            address: self.cluster.address.clone(),
            voter: false,
        };
        if let Ok(Reply::Joined) = self.call_controller(call, DISCOVER_TIMEOUT * 5).await {
            // If this node retried too soon, the controller would conclude that it had lost its
            // disk again.
            let remembers = async {
                while self.metadata.quorum().status().lost_entries {
                    timeout(&self.runtime, BACKOFF, self.metadata.next_event()).await;
                }
            };
            timeout(&self.runtime, JOIN_TIMEOUT, remembers).await;
        }
    }

    /// Learns the addresses of other nodes from the metadata, because the configured list lacks
    /// nodes that joined later. If the list has a different address for a node, both are tried:
    /// either may be the newer one.
    pub(crate) fn learn_member_addresses(&self) {
        let Some(peers) = &self.cluster.peers else {
            return;
        };
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let others = state.brokers().filter(|broker| broker.id != me);
        for broker in others.filter(|broker| !broker.address.is_empty()) {
            peers.add_address(broker.id, &broker.address);
        }
    }

    /// Records the address of a node that sent [`Call::Join`]. It may have joined while this node
    /// was down: this node's vote may be needed although its metadata does not name the other node
    /// yet.
    pub(crate) fn learn_peer_address(&self, node: BrokerId, address: &str) {
        if let Some(peers) = &self.cluster.peers
            && node != self.metadata.broker()
        {
            peers.add_address(node, address);
        }
    }

    async fn await_cluster_id(&self) {
        while !self.metadata.state().has_cluster_id() {
            timeout(&self.runtime, BACKOFF, self.metadata.next_event()).await;
        }
    }

    /// Requests promotion to voter again if needed. Called after this process had to re-register:
    /// another process may have used its node id for a while, which demotes the node.
    pub(crate) fn reclaim_vote(&self) {
        let (members, me) = (
            self.metadata.quorum().status().members,
            self.metadata.broker(),
        );
        if !members.iter().any(|one| one.id == me && one.is_voter) {
            self.cluster.lost_vote.store(true, Ordering::Relaxed);
        }
    }

    /// Requests promotion until this node is a voter.
    ///
    /// If an operator demotes the node, it asks again only after a restart. In a quorum of two it
    /// keeps asking, and is promoted once there is a third node.
    pub(crate) async fn become_voter(self: Arc<Self>) {
        let me = self.metadata.broker();
        let mut asks = true;
        while !self.is_stopping() {
            let members = self.metadata.quorum().status().members;
            let mine = members.iter().find(|one| one.id == me);
            let votes = mine.is_some_and(|one| one.is_voter);
            let lost = !votes && self.cluster.lost_vote.swap(false, Ordering::Relaxed);
            asks = !votes && (asks || lost || mine.is_some() && members.len() == 2);
            if asks {
                let call = Call::Join {
                    node: me,
                    address: self.cluster.address.clone(),
                    voter: true,
                };
                // The quorum's status shows the result.
                let _ = self.call_controller(call, DISCOVER_TIMEOUT * 5).await;
            }
            self.runtime.sleep(VOTER_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;
    use crate::peer::{Caller, Service};

    #[test]
    fn only_a_node_that_started_with_an_empty_data_directory_reports_no_cluster() {
        let world = TestRuntime::new(1);
        let caller = Caller {
            node: BrokerId(1),
            incarnation: 1,
            connection: 1,
        };
        let look = |was_empty| {
            let gate = PeerDispatcher::new(BrokerId(2), was_empty);
            world.block_on(gate.call(&caller, Call::Discover))
        };
        assert!(matches!(
            look(true),
            Reply::Discovered { cluster: None, .. }
        ));
        assert!(matches!(look(false), Reply::Rejected(_)));
        let gate = PeerDispatcher::new(BrokerId(2), true);
        gate.is_expected_member.store(true, Ordering::Relaxed);
        let look = world.block_on(gate.call(&caller, Call::Discover));
        assert!(matches!(
            look,
            Reply::Rejected(PeerRejection::Impossible(_))
        ));
    }
}
