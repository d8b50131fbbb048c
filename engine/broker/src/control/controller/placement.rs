//! Moves the controller role away from a node that cannot reach a running broker (ADR 56).
//!
//! That broker stays fenced otherwise, and the partitions that need it stay offline.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_runtime::warn;
use highwater_types::BrokerId;

use crate::base::context::BrokerContext;
use crate::base::peer::{Peers, Probe};

/// A broker must be fenced at two checks in a row, so that a short failure causes no election.
const CHECK_INTERVAL: Duration = Duration::from_secs(8);

const PROBE_LIMIT: Duration = Duration::from_secs(2);

/// Runs until the broker stops.
pub(super) async fn run(ctx: Arc<BrokerContext>) {
    let peers = ctx.peers.clone().expect("a cluster has peers");
    let mut fenced_before = BTreeSet::new();
    while !ctx.is_stopping() {
        ctx.runtime.sleep(CHECK_INTERVAL).await;
        let mut fenced = other_brokers(&ctx, |broker| broker.fenced);
        fenced.retain(|_| ctx.metadata.is_controller());
        for broker in fenced.intersection(&fenced_before).copied() {
            if let Some(successor) = find_successor(&ctx, &peers, broker).await {
                ctx.runtime.mark("controller.link-failed");
                warn!(
                    ctx.runtime,
                    "cannot reach broker {broker}, but broker {successor} can: transferring the \
                     controller role to it"
                );
                ctx.metadata.quorum().transfer(successor);
                break;
            }
        }
        fenced_before = fenced;
    }
}

/// Returns a voter that can reach both the broker `unreachable` and every unfenced broker. Each
/// transfer thus increases the number of reachable brokers, so the role cannot move in a circle.
async fn find_successor(
    ctx: &BrokerContext,
    peers: &Peers,
    unreachable: BrokerId,
) -> Option<BrokerId> {
    if matches!(
        peers.probe(unreachable, PROBE_LIMIT).await,
        Probe::Alive { .. }
    ) {
        return None;
    }
    let unfenced = other_brokers(ctx, |broker| !broker.fenced);
    let members = ctx.metadata.quorum().status().members;
    let is_healthy = |id| unfenced.contains(&id) && ctx.metadata.state().disk_problem(id).is_none();
    let voters = members
        .iter()
        .filter(|member| member.is_voter && is_healthy(member.id));
    'voters: for voter in voters.map(|member| member.id) {
        for broker in [&unreachable].into_iter().chain(&unfenced) {
            if *broker != voter && !peers.has_link(voter, *broker).await {
                continue 'voters;
            }
        }
        return ctx.metadata.is_controller().then_some(voter);
    }
    None
}

fn other_brokers(ctx: &BrokerContext, is_selected: fn(&BrokerState) -> bool) -> BTreeSet<BrokerId> {
    let (state, me) = (ctx.metadata.state(), ctx.metadata.broker());
    let brokers = state
        .brokers()
        .filter(|broker| broker.id != me && is_selected(broker));
    brokers.map(|broker| broker.id).collect()
}
