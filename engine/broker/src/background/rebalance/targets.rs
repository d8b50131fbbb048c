//! Adds replicas until the partitions of a restore or an import have their replication factors.
//!
//! Each step follows from the metadata, so a new controller continues where the last one stopped.

use highwater_metadata::rebalance::Shortages;
use highwater_protocol_peer::PeerRejection;
use highwater_types::TopicIdPartition;

use super::{elect_preferred_leaders, live_brokers, sizes};
use crate::base::context::BrokerContext;
use crate::control::controller::requests::commit_rejection;

/// Ends the targets that are reached, starts the reassignments that are possible now, and returns
/// their partitions.
///
/// # Errors
/// A broker did not respond, or a commit failed. Call again later.
pub(super) async fn step(ctx: &BrokerContext) -> Result<Vec<TopicIdPartition>, PeerRejection> {
    let metadata = &ctx.metadata;
    let settings = ctx.settings();
    let reached = metadata.state().reached_targets();
    if !reached.is_empty() {
        if settings.leader_rebalance {
            elect_preferred_leaders(ctx, |key| reached.binary_search(&key).is_ok()).await;
        }
        metadata
            .end_replication_targets(&reached)
            .await
            .map_err(commit_rejection)?;
    }
    let state = metadata.state();
    let factors = &state.replication_targets().factors;
    if factors.is_empty() || ctx.is_single_node() {
        return Ok(Vec::new());
    }
    let mut live = live_brokers(ctx);
    live.retain(|id| state.is_unfenced(*id));
    let layers = state.layers(metadata.broker(), metadata.statics());
    let candidates = state.target_candidates(layers, &settings, live.len());
    let (moves, shortages) = if candidates.is_empty() {
        (Vec::new(), Shortages::new())
    } else {
        let disks = sizes::broker_disks(ctx, &state).await?;
        ctx.runtime
            .compute(move || state.plan_targets(&candidates, live, &disks))
            .await
    };
    metadata
        .advance_replication_targets(&moves, &shortages)
        .await
        .map_err(commit_rejection)?;
    Ok(moves.iter().map(|planned| planned.partition).collect())
}
