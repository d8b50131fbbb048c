//! This node's membership in the metadata quorum: joining as a learner, and promotion to voter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_protocol_peer::{Discover, Discovered, PeerRejection};
use highwater_runtime::task::timeout;
use highwater_runtime::{LogLimiter, error, interval, warn};

use super::bootstrap::{DISCOVER_TIMEOUT, STARTUP_GRACE};
use crate::base::config::ClusterConfig;
use crate::base::context::{BrokerContext, QuorumRole};
use crate::control::controller_client::ControllerClient;

/// How long a node that was added to the quorum waits for metadata before it repeats the request.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

/// Reasons why a node cannot direct a joining node to a controller.
const HAS_NO_CONTROLLER: &str = "knows no controller; a majority of the voters must be up";
const HAS_DUPLICATE_ID: &str =
    "reports a controller with this node's id; if it is running, give this node another id";

/// Asks the controller to add this node to the quorum, and to promote it.
pub(super) struct QuorumMember {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    /// This node was, or is about to be, demoted to learner although no operator requested that.
    lost_vote: AtomicBool,
}

impl QuorumMember {
    pub(super) fn new(ctx: &Arc<BrokerContext>, client: &Arc<ControllerClient>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            lost_vote: AtomicBool::new(false),
        })
    }

    /// Asks the quorum leader to add this node, until this node has the cluster's metadata.
    pub(super) async fn join(&self, config: &ClusterConfig) {
        let ctx = &self.ctx;
        let me = ctx.metadata.broker();
        let peers = ctx.peers.as_ref().expect("a cluster has peers");
        let mut addresses: Vec<String> = config
            .nodes
            .iter()
            .filter(|(node, _)| *node != me)
            .map(|(_, address)| address.clone())
            .collect();
        let (began, unreachable_log) = (ctx.runtime.mono(), LogLimiter::default());
        let mut wait_logs: BTreeMap<String, LogLimiter> = BTreeMap::new();
        while !ctx.metadata.state().has_cluster_id() {
            // Nodes that start together are added one at a time, so a short wait is not logged.
            let is_late = ctx.runtime.mono() >= began + STARTUP_GRACE;
            let mut leader_address = None;
            for address in &addresses {
                let wait_log = &*wait_logs.entry(address.clone()).or_default();
                let may_log = || is_late && wait_log.allows(ctx.runtime.mono());
                let request = ctx.join_request(QuorumRole::Learner);
                match peers.call_at(address, request, DISCOVER_TIMEOUT * 5).await {
                    Ok(Ok(())) => {
                        // If this node retried too soon, the controller would conclude that it had
                        // lost its disk again.
                        let received =
                            timeout(&ctx.runtime, JOIN_TIMEOUT, self.await_cluster_id()).await;
                        if received.is_none() && unreachable_log.allows(ctx.runtime.mono()) {
                            error!(
                                ctx.runtime,
                                "{address} added this node to the quorum, but no node reaches it \
                                 at {}: check that this is its address in cluster.nodes and that \
                                 the other nodes can connect to it",
                                ctx.address
                            );
                        }
                        break;
                    }
                    Ok(Err(PeerRejection::NotController(_))) => {
                        let response = peers.call_at(address, Discover {}, DISCOVER_TIMEOUT).await;
                        let leader = match response {
                            Ok(Ok(Discovered { leader, .. })) => leader,
                            _ => None,
                        };
                        if let Some((leader, address)) = leader.clone()
                            && leader != me
                        {
                            // The leader may have joined later, so that this node's list does not
                            // name it.
                            peers.set_address(leader, &address);
                            leader_address = Some(address);
                        } else if may_log() {
                            let reason = match leader {
                                Some(_) => HAS_DUPLICATE_ID,
                                None => HAS_NO_CONTROLLER,
                            };
                            warn!(
                                ctx.runtime,
                                "waiting to join the cluster: {address} {reason}. This node's data directory \
                                 is empty: if it was a member, check that its volume is mounted"
                            );
                        }
                    }
                    Ok(Err(PeerRejection::UnsupportedLevel(level))) => {
                        ctx.report_unsupported(level)
                    }
                    Ok(Err(rejection)) if may_log() => {
                        warn!(
                            ctx.runtime,
                            "{address} rejected this node's join request: {rejection}"
                        );
                    }
                    Err(error) if may_log() => {
                        warn!(ctx.runtime, "waiting to join the cluster: {error}");
                    }
                    Ok(_) | Err(_) => {}
                }
            }
            if let Some(leader) = leader_address.filter(|leader| !addresses.contains(leader)) {
                addresses.insert(0, leader);
            }
            ctx.runtime.sleep(interval::POLL).await;
        }
        let state = ctx.metadata.state();
        peers.set_cluster_id(state.cluster_id(), state.recovery_id());
    }

    /// Rejoins the quorum after the data directory was restored from an old copy, which lacks votes
    /// and metadata that other nodes rely on.
    ///
    /// This node is removed from the quorum and added again as if the directory were empty, but it
    /// keeps its data.
    pub(super) async fn rejoin(&self) {
        let ctx = &self.ctx;
        ctx.runtime.mark("quorum.rejoining");
        self.lost_vote.store(true, Ordering::Relaxed);
        warn!(
            ctx.runtime,
            "the data directory is an old copy: rejoining the quorum and replicating the missing \
             data"
        );
        let request = ctx.join_request(QuorumRole::Learner);
        if let Ok(Ok(())) = self.client.call(request, DISCOVER_TIMEOUT * 5).await {
            // If this node retried too soon, the controller would conclude that it had lost its
            // disk again.
            let entries_restored = async {
                while ctx.metadata.quorum().status().lost_entries {
                    timeout(&ctx.runtime, interval::POLL, ctx.metadata.next_event()).await;
                }
            };
            timeout(&ctx.runtime, JOIN_TIMEOUT, entries_restored).await;
        }
    }

    async fn await_cluster_id(&self) {
        while !self.ctx.metadata.state().has_cluster_id() {
            timeout(
                &self.ctx.runtime,
                interval::POLL,
                self.ctx.metadata.next_event(),
            )
            .await;
        }
    }

    /// Requests promotion to voter again if needed. Called after this process had to re-register:
    /// another process may have used its node id for a while, which demotes the node.
    pub(super) fn reclaim_vote(&self) {
        let members = self.ctx.metadata.quorum().status().members;
        let me = self.ctx.metadata.broker();
        if !members
            .iter()
            .any(|member| member.id == me && member.is_voter)
        {
            self.lost_vote.store(true, Ordering::Relaxed);
        }
    }

    /// Requests promotion until this node is a voter.
    ///
    /// If an operator demotes the node, it asks again only after a restart. In a quorum of two it
    /// keeps asking, and is promoted once there is a third node.
    pub(super) async fn become_voter(&self) {
        let ctx = &self.ctx;
        let me = ctx.metadata.broker();
        let mut wants_promotion = true;
        while !ctx.is_stopping() {
            let members = ctx.metadata.quorum().status().members;
            let own_member = members.iter().find(|member| member.id == me);
            let is_voter = own_member.is_some_and(|member| member.is_voter);
            let lost_vote = !is_voter && self.lost_vote.swap(false, Ordering::Relaxed);
            // The controller grants this request only if the decommissioning is cancelled.
            let is_decommissioning = ctx.metadata.state().decommissioning().contains(&me);
            wants_promotion = !is_voter
                && (wants_promotion
                    || lost_vote
                    || is_decommissioning
                    || own_member.is_some() && members.len() == 2);
            if wants_promotion {
                let request = ctx.join_request(QuorumRole::Voter);
                // The quorum's status shows the result.
                let _ = self.client.call(request, DISCOVER_TIMEOUT * 5).await;
            }
            ctx.runtime.sleep(interval::TICK).await;
        }
    }
}
