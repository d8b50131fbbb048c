//! How a node with an empty data folder finds its cluster, or founds one (ADR 13).
//!
//! One cluster must never become two. So a node with a list of nodes founds a cluster only if it is
//! the first in the list, all other listed nodes answer that their folders are empty, and no node
//! of a cluster has called any of them. Such a caller may have joined later, so that no list names
//! it, and may hold what is left of the cluster. All other nodes wait for a cluster and ask to be
//! taken in.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_protocol_peer::{Call, PeerRefusal, Reply};
use highwater_runtime::Runtime;
use highwater_runtime::task::within;
use highwater_types::BrokerId;

use crate::Broker;
use crate::cluster::ClusterConfig;
use crate::membership::registration::why;
use crate::peer::{Peers, is_loopback_address};

/// How long another node may take to answer [`Call::Look`].
const LOOK_LIMIT: Duration = Duration::from_secs(1);

/// How long nodes that start together may take to find each other. Only after that is a missing
/// node logged.
const TOGETHER: Duration = Duration::from_secs(2);

/// Within this time a node of a cluster calls a member that it misses: one attempt to connect, and
/// the pause after it.
const MISSED_WITHIN: Duration = Duration::from_secs(5);

/// The pause between two rounds of asking.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a node that was taken in waits for the cluster's metadata before it asks again.
const TAKEN_IN_LIMIT: Duration = Duration::from_secs(10);

/// The pause before a learner asks again to vote.
const VOTER_PAUSE: Duration = Duration::from_millis(500);

/// Why a node cannot name a controller to one that wants to join.
const HAS_NO_CONTROLLER: &str =
    "knows no controller; more than half of the nodes that vote must be up";
const HAS_NAMESAKE: &str =
    "has a controller with this node's number; if that runs, give this one another number";

/// Answers other nodes while the broker starts, so that they learn whether this node has a cluster.
pub(crate) struct Gate<R: Runtime> {
    pub(crate) node: BrokerId,
    /// Whether its data folder had no metadata when it started.
    pub(crate) was_empty: bool,
    /// Nodes of a cluster call this one as a member, although it has no cluster: see
    /// [`Peers::are_missing_this`].
    pub(crate) is_missed: Arc<AtomicBool>,
    pub(crate) broker: OnceLock<Arc<Broker<R>>>,
}

impl<R: Runtime> Gate<R> {
    pub(crate) fn new(node: BrokerId, was_empty: bool) -> Arc<Self> {
        Arc::new(Self {
            node,
            was_empty,
            is_missed: Arc::default(),
            broker: OnceLock::new(),
        })
    }

    /// The broker answers from now on.
    pub(crate) fn open(&self, broker: &Arc<Broker<R>>) {
        let set = self.broker.set(Arc::clone(broker));
        assert!(set.is_ok(), "a broker starts once");
    }
}

/// What a node with an empty folder does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beginning {
    /// It makes a new cluster.
    Found,
    /// It asks to be taken in.
    Join,
    /// It must not start: nodes of a cluster call it as a member, but the nodes in its list have no
    /// cluster.
    Missed,
}

/// Asks the other nodes until it is clear whether there is a cluster.
pub(crate) async fn begin<R: Runtime>(
    runtime: &R,
    me: BrokerId,
    config: &ClusterConfig,
    peers: &Peers<R>,
) -> Beginning {
    let others = || config.nodes.iter().filter(|(node, _)| *node != me);
    if others().next().is_none() {
        return begin_alone(runtime, peers).await;
    }
    let is_first = config.nodes.first().is_some_and(|(node, _)| *node == me);
    let is_desk = others().all(|(_, address)| is_loopback_address(address));
    let pause = if is_desk {
        Duration::ZERO
    } else {
        MISSED_WITHIN
    };
    let (began, mut told) = (runtime.mono(), false);
    let (mut empty_since, mut missed_since) = (None, None);
    loop {
        let tells = !told && runtime.mono() >= began + TOGETHER;
        let (mut all_empty, mut are_missed) = (true, peers.are_missing_this());
        for (node, address) in others() {
            match peers.call_at(address, Call::Look, LOOK_LIMIT).await {
                Ok(Reply::Seen {
                    cluster: Some(_), ..
                }) => return Beginning::Join,
                Ok(Reply::Seen { cluster: None, .. }) => {}
                Ok(Reply::Refused(PeerRefusal::Impossible(_))) => are_missed = true,
                // That node is starting and has metadata: soon it answers with its cluster.
                Ok(_) => all_empty = false,
                Err(error) => {
                    all_empty = false;
                    if tells {
                        told = true;
                        runtime.log(format_args!("waiting for node {node}: {error}"));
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
        // Nodes of a cluster that was just founded call this one, too. Then a listed node soon
        // answers with that cluster, so this waits.
        if since(all_empty && are_missed, &mut missed_since) >= MISSED_WITHIN {
            return Beginning::Missed;
        }
        let is_empty = all_empty && !are_missed;
        if since(is_empty, &mut empty_since) >= pause && is_empty && is_first {
            return Beginning::Found;
        }
        runtime.sleep(PAUSE).await;
    }
}

/// A node without a list of others founds a cluster, unless a node of a cluster calls it: then it
/// was a member of that cluster before it lost its disk.
async fn begin_alone<R: Runtime>(runtime: &R, peers: &Peers<R>) -> Beginning {
    runtime.log(format_args!(
        "the folder is empty, and other nodes may know this one: they are given {} seconds to say so",
        MISSED_WITHIN.as_secs()
    ));
    let until = runtime.mono() + MISSED_WITHIN;
    while runtime.mono() < until {
        if peers.are_missing_this() {
            return Beginning::Missed;
        }
        runtime.sleep(PAUSE).await;
    }
    Beginning::Found
}

impl<R: Runtime> Broker<R> {
    /// Asks the quorum's leader to be taken in, until this node has the cluster's metadata.
    pub(crate) async fn join(self: &Arc<Self>, config: &ClusterConfig) {
        let me = self.metadata.broker();
        let peers = self.cluster.peers.as_ref().expect("a cluster has peers");
        let mut addresses: Vec<String> = config
            .nodes
            .iter()
            .filter(|(node, _)| *node != me)
            .map(|(_, address)| address.clone())
            .collect();
        let (began, mut told) = (self.runtime.mono(), false);
        while !self.metadata.state().has_cluster_id() {
            // Nodes that start together are taken in one at a time, so a short wait is not logged.
            let tells = !told && self.runtime.mono() >= began + TOGETHER;
            let mut next = None;
            for address in &addresses {
                let call = Call::Join {
                    node: me,
                    address: self.cluster.address.clone(),
                    voter: false,
                };
                match peers.call_at(address, call, LOOK_LIMIT * 5).await {
                    Ok(Reply::Joined) => {
                        // If this node asked again too soon, the cluster would think that it had
                        // lost its disk again.
                        let heard = within(&self.runtime, TAKEN_IN_LIMIT, self.has_cluster()).await;
                        if heard.is_none() && !std::mem::replace(&mut told, true) {
                            self.runtime.log(format_args!(
                                "{address} has taken this node in, and nobody reaches it at {}: see whether that is \
                                 its address in cluster.nodes, and open to the other nodes",
                                self.cluster.address
                            ));
                        }
                        break;
                    }
                    Ok(Reply::Refused(PeerRefusal::NotController(_))) => {
                        let seen = peers.call_at(address, Call::Look, LOOK_LIMIT).await;
                        let leader = match seen {
                            Ok(Reply::Seen { leader, .. }) => leader,
                            _ => None,
                        };
                        if let Some((leader, address)) = leader.clone()
                            && leader != me
                        {
                            // The leader may have joined later: then this node's list does not name
                            // it.
                            peers.know(leader, &address);
                            next = Some(address);
                        } else if tells {
                            told = true;
                            let why = match leader {
                                Some(_) => HAS_NAMESAKE,
                                None => HAS_NO_CONTROLLER,
                            };
                            self.runtime
                                .log(format_args!("waiting to be taken in: {address} {why}"));
                        }
                    }
                    Ok(other) if tells => {
                        told = true;
                        self.runtime.log(format_args!(
                            "{address} does not take this node in: {}",
                            why(&other)
                        ));
                    }
                    Err(error) if tells => {
                        told = true;
                        self.runtime
                            .log(format_args!("waiting to be taken in: {error}"));
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            if let Some(leader) = next.filter(|leader| !addresses.contains(leader)) {
                addresses.insert(0, leader);
            }
            self.runtime.sleep(PAUSE).await;
        }
        peers.belong_to(self.metadata.state().cluster_id());
    }

    /// The data folder is an older copy: it lacks votes and metadata that others count on. So this
    /// node is removed from the quorum and added again, as if the folder were empty, but it keeps
    /// what it has.
    pub(crate) async fn come_back(self: &Arc<Self>) {
        self.runtime.mark("quorum.forgot");
        self.cluster.lost_vote.store(true, Ordering::Relaxed);
        self.runtime.log(format_args!(
            "the data folder is older than what this node had before: it is taken in again, and copies what it lacks"
        ));
        let call = Call::Join {
            node: self.metadata.broker(),
            address: self.cluster.address.clone(),
            voter: false,
        };
        if let Ok(Reply::Joined) = self.ask_controller(call, LOOK_LIMIT * 5).await {
            // If this node asked again too soon, the cluster would think that it had lost its disk
            // again.
            let remembers = async {
                while self.metadata.quorum().status().forgot {
                    within(&self.runtime, PAUSE, self.metadata.news()).await;
                }
            };
            within(&self.runtime, TAKEN_IN_LIMIT, remembers).await;
        }
    }

    /// Takes the addresses of other nodes from metadata, because this node's list lacks those that
    /// joined later. If the list has another address for a node, both are tried: either may be the
    /// newer one.
    pub(crate) fn know_members(&self) {
        let Some(peers) = &self.cluster.peers else {
            return;
        };
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let others = state.brokers().filter(|broker| broker.id != me);
        for broker in others.filter(|broker| !broker.address.is_empty()) {
            peers.may_be_at(broker.id, &broker.address);
        }
    }

    /// Notes the address of a node that asks to join or to vote. It may have joined while this node
    /// was down: this node's vote may be needed, but its metadata does not name the other node yet.
    pub(crate) fn meet(&self, node: BrokerId, address: &str) {
        if let Some(peers) = &self.cluster.peers
            && node != self.metadata.broker()
        {
            peers.may_be_at(node, address);
        }
    }

    async fn has_cluster(&self) {
        while !self.metadata.state().has_cluster_id() {
            within(&self.runtime, PAUSE, self.metadata.news()).await;
        }
    }

    /// Called after this process had to register again: another one may have taken its place for a
    /// while, which costs the vote.
    pub(crate) fn reclaim_vote(&self) {
        let (members, me) = (
            self.metadata.quorum().status().members,
            self.metadata.broker(),
        );
        if !members.iter().any(|one| one.id == me && one.is_voter) {
            self.cluster.lost_vote.store(true, Ordering::Relaxed);
        }
    }

    /// Asks for a vote until this node has one. If an operator takes its vote away, it asks
    /// again only after its next start. In a quorum of two it goes on asking, and gets the vote
    /// when there is a third node.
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
                let _ = self.ask_controller(call, LOOK_LIMIT * 5).await;
            }
            self.runtime.sleep(VOTER_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_disk::TestRuntime;

    use super::*;
    use crate::peer::{Caller, Service};

    #[test]
    fn only_a_node_that_began_with_an_empty_folder_says_that_it_has_no_cluster() {
        let world = TestRuntime::new(1);
        let caller = Caller {
            node: BrokerId(1),
            incarnation: 1,
            connection: 1,
        };
        let look = |was_empty| {
            let gate = Gate::<TestRuntime>::new(BrokerId(2), was_empty);
            world.block_on(gate.call(&caller, Call::Look))
        };
        assert!(matches!(look(true), Reply::Seen { cluster: None, .. }));
        assert!(matches!(look(false), Reply::Refused(_)));
        let gate = Gate::<TestRuntime>::new(BrokerId(2), true);
        gate.is_missed.store(true, Ordering::Relaxed);
        let look = world.block_on(gate.call(&caller, Call::Look));
        assert!(matches!(look, Reply::Refused(PeerRefusal::Impossible(_))));
    }
}
