//! Looks for nodes of other clusters at the addresses of the members that are missing (ADR 42).
//!
//! Only outbound connections count, so a copy at another address cannot affect a cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_protocol_peer::Discover;
use highwater_runtime::interval;
use highwater_types::{BrokerId, plant};

use super::bootstrap::DISCOVER_TIMEOUT;
use crate::base::config::ClusterConfig;
use crate::base::context::BrokerContext;
use crate::base::peer::{Conflict, ForeignNodes, PeerError};
use crate::control::controller_client::ControllerClient;

/// A node that has had a controller waits this long for the next one, before it accepts that a
/// recovered cluster has superseded its own.
const ELECTION_GRACE: Duration = Duration::from_secs(10);

/// The task that keeps [`crate::Peers::foreign_nodes`] current.
pub(crate) struct ConflictWatch {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    /// The ids in `cluster.nodes`, and this node's.
    listed: BTreeSet<BrokerId>,
    controller_seen_at: Option<Duration>,
}

impl ConflictWatch {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        config: &ClusterConfig,
    ) -> Self {
        let listed = config
            .nodes
            .iter()
            .map(|(id, _)| *id)
            .chain([ctx.metadata.broker()]);
        Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            listed: listed.collect(),
            controller_seen_at: None,
        }
    }

    /// Runs until the broker stops.
    pub(crate) async fn run(mut self) {
        while !self.ctx.is_stopping() {
            self.check_missing_members().await;
            self.ctx.runtime.sleep(interval::SLOW_TICK).await;
        }
    }

    /// Sends [`Discover`] to each member that is not known to be alive, and records the conflicts.
    async fn check_missing_members(&mut self) {
        let ctx = &self.ctx;
        let peers = ctx.peers.as_ref().expect("a cluster has peers");
        let state = ctx.metadata.state();
        let mut has_controller = self.client.live_controller().is_some();
        let mut missing = self.listed.clone();
        missing.extend(state.broker_ids());
        missing.retain(|id| {
            *id != ctx.metadata.broker()
                && !state.is_decommissioned(*id)
                && !(has_controller && state.is_unfenced(*id))
        });
        let calls = missing.into_iter().map(async |id| {
            Some((
                id,
                peers
                    .call_at(&peers.address(id)?, Discover {}, DISCOVER_TIMEOUT)
                    .await,
            ))
        });
        let mut found = ForeignNodes::default();
        for (id, response) in join_all(calls).await.into_iter().flatten() {
            match response {
                // A node that is starting has not heard from that controller yet.
                Ok(Ok(other)) => {
                    has_controller |= self.controller_seen_at.is_none() && other.leader.is_some()
                }
                Err(PeerError::Rejected { reason, .. }) => found
                    .nodes
                    .extend(Conflict::of(reason).map(|conflict| (id, conflict))),
                _ => {}
            }
        }
        let now = ctx.runtime.mono();
        plant!("recover-stops-healthy-nodes" => has_controller = false);
        if has_controller {
            self.controller_seen_at = Some(now);
        }
        if let Some((recovered_node, _)) = found
            .nodes
            .iter()
            .find(|(_, conflict)| **conflict == Conflict::Recovered)
            && self
                .controller_seen_at
                .is_none_or(|at| now >= at + ELECTION_GRACE)
        {
            peers.superseded.set(*recovered_node);
        }
        let foreign_count = self
            .listed
            .iter()
            .filter(|id| found.nodes.contains_key(id))
            .count();
        found.are_majority = 2 * foreign_count > self.listed.len();
        *peers.foreign.lock() = Some(found);
    }
}
