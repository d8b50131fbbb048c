//! The admin requests that plan, start, describe and cancel a rebalance.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_metadata::rebalance::{Amount, Move, Plan, RebalanceError, RebalanceGoal};
use highwater_metadata::{CommitError, MetadataState};
use highwater_protocol_peer::{
    BrokerPlan, CancelRebalance, DescribeLogSizes, DescribeRebalance, Handlers, PartitionMove,
    PeerRejection, PlanRebalance, RebalancePlan, RebalanceStatus, Response, StartRebalance,
};
use highwater_runtime::task::timeout;
use highwater_types::BrokerId;

use super::{Rebalancer, elect_preferred_leaders, plan, sizes};
use crate::control::controller_client::FORWARD_TIMEOUT;

/// The number of moves that the response to [`PlanRebalance`] lists.
const LISTED_MAX: usize = 1_000;

/// The largest number of brokers in a request.
const BROKERS_MAX: usize = 1_000;

impl Rebalancer {
    pub(crate) fn add_handlers(self: &Arc<Self>, handlers: &mut Handlers) {
        handlers.add(&self.ctx, async |ctx, _, request: DescribeLogSizes| {
            Ok(sizes::describe(&ctx, request).await)
        });
        handlers.add(self, async |this, from, request: PlanRebalance| {
            check_length(&request.decommission)?;
            this.client
                .on_controller(from, &request, this.describe_plan(&request))
                .await
        });
        handlers.add(self, async |this, from, request: StartRebalance| {
            check_length(&request.decommission)?;
            this.client
                .on_controller(from, &request, this.start(&request))
                .await
        });
        handlers.add(self, async |this, from, request: DescribeRebalance| {
            this.client
                .on_controller(from, &request, this.status())
                .await
        });
        handlers.add(self, async |this, from, request: CancelRebalance| {
            this.client
                .on_controller(from, &request, this.cancel())
                .await
        });
    }

    fn brokers_to_remove(&self, requested: &[BrokerId]) -> Result<Vec<BrokerId>, PeerRejection> {
        self.ctx
            .metadata
            .state()
            .brokers_to_remove(requested)
            .map_err(PeerRejection::impossible)
    }

    async fn checked_plan(&self, removed: &[BrokerId]) -> Result<Plan, PeerRejection> {
        let ctx = &self.ctx;
        let permit = timeout(&ctx.runtime, FORWARD_TIMEOUT, self.planning.acquire()).await;
        let _permit = permit
            .ok_or_else(|| PeerRejection::unavailable("the controller is computing other plans"))?;
        ctx.metadata
            .state()
            .check_remaining_brokers(removed)
            .map_err(PeerRejection::impossible)?;
        plan(ctx, removed, sizes::disk_usage(ctx).await?).await
    }

    async fn describe_plan(&self, request: &PlanRebalance) -> Response<PlanRebalance> {
        let removed = self.brokers_to_remove(&request.decommission)?;
        let plan = self.checked_plan(&removed).await?;
        let state = self.ctx.metadata.state();
        let brokers = state.brokers().map(|broker| {
            let [before, after] = plan.loads.get(&broker.id).copied().unwrap_or_default();
            BrokerPlan {
                id: broker.id,
                rack: broker.rack.clone(),
                is_removed: removed.contains(&broker.id),
                replicas: (before.replicas, after.replicas),
                leaders: (before.leaders, after.leaders),
                bytes: (before.bytes, after.bytes),
            }
        });
        let brokers = Vec::from_iter(brokers);
        let total = Amount::default().plus(&plan.moves);
        Ok(RebalancePlan {
            warnings: warnings(
                &state,
                &plan,
                &brokers,
                self.ctx.settings().default_replication_factor,
            ),
            brokers,
            move_count: total.moves,
            copy_count: plan.moves.iter().flat_map(Move::added).count() as u64,
            copy_bytes: total.bytes,
            election_count: plan.election_count,
            moves: named(&state, plan.moves.iter().take(LISTED_MAX)),
        })
    }

    async fn start(&self, request: &StartRebalance) -> Response<StartRebalance> {
        let metadata = &self.ctx.metadata;
        if self.ctx.is_single_node() {
            return Err(PeerRejection::impossible(
                "a single-node broker has nothing to rebalance",
            ));
        }
        let removed = self.brokers_to_remove(&request.decommission)?;
        // The throttle can be changed even while a new plan would be rejected.
        let mut total = Amount::default();
        if metadata.state().running_rebalance().is_none()
            || metadata.state().decommissioning() != removed
        {
            total = total.plus(&self.checked_plan(&removed).await?.moves);
        }
        let goal = RebalanceGoal {
            decommission: request.decommission.clone(),
            throttle: request.throttle,
            is_automatic: false,
        };
        metadata
            .start_rebalance(&goal, total)
            .await
            .map_err(rejection)
    }

    async fn status(&self) -> Response<DescribeRebalance> {
        let Some(rebalance) = self.ctx.metadata.state().rebalance().cloned() else {
            return Ok(None);
        };
        let (copied, full) = sizes::copied_bytes(&self.ctx, &rebalance).await;
        let state = self.ctx.metadata.state();
        let is_leaderless = |key: &&_| {
            state
                .partition_by_id(**key)
                .is_some_and(|partition| partition.leader.is_none())
        };
        let blocked_by = match (
            state.check_remaining_brokers(&rebalance.goal.decommission),
            rebalance.moving.keys().find(is_leaderless),
        ) {
            _ if !rebalance.phase.is_running() => None,
            (Err(error @ RebalanceError::BrokerDown(_)), _) => Some(error.to_string()),
            (_, Some(key)) => {
                Some(RebalanceError::NoLeader(state.partition_name(*key)).to_string())
            }
            _ => full
                .map(|id| format!("the disk of broker {id} is full: free space there, or cancel"))
                .or_else(|| self.obstacle.lock().clone()),
        };
        Ok(Some(RebalanceStatus {
            id: rebalance.id,
            phase: rebalance.phase,
            is_automatic: rebalance.goal.is_automatic,
            decommission: rebalance.goal.decommission.clone(),
            throttle: rebalance.goal.throttle,
            started_ms: rebalance.started_ms,
            moves_done: rebalance.done.moves,
            moves_total: rebalance.total.moves,
            bytes_done: rebalance.done.bytes.saturating_add(copied),
            bytes_total: rebalance.total.bytes,
            moving: named(&state, rebalance.moving.values()),
            blocked_by,
        }))
    }

    async fn cancel(&self) -> Response<CancelRebalance> {
        let ctx = &self.ctx;
        let has_drained = !ctx.metadata.state().decommissioning().is_empty();
        let was_running = ctx.metadata.cancel_rebalance().await.map_err(rejection)?;
        if was_running {
            ctx.runtime.mark("rebalance.cancelled");
            if has_drained {
                elect_preferred_leaders(ctx, |_| true).await;
            }
        }
        Ok(was_running)
    }
}

fn check_length(brokers: &[BrokerId]) -> Result<(), PeerRejection> {
    if brokers.len() > BROKERS_MAX {
        return Err(PeerRejection::Impossible(format!(
            "a request may name at most {BROKERS_MAX} brokers"
        )));
    }
    Ok(())
}

fn rejection(error: CommitError<RebalanceError>) -> PeerRejection {
    match error {
        CommitError::Rejected(error) => PeerRejection::impossible(error),
        other => PeerRejection::unavailable(other),
    }
}

fn named<'a>(state: &MetadataState, moves: impl Iterator<Item = &'a Move>) -> Vec<PartitionMove> {
    let named = moves.filter_map(|planned| {
        Some(PartitionMove {
            topic: state.topic_by_id(planned.partition.topic)?.name.to_string(),
            partition: planned.partition.partition,
            from: planned.from.clone(),
            to: planned.to.clone(),
            bytes: planned.bytes,
        })
    });
    named.collect()
}

fn warnings(
    state: &MetadataState,
    plan: &Plan,
    brokers: &[BrokerPlan],
    default_factor: u32,
) -> Vec<String> {
    let mut warnings = Vec::new();
    let counts = brokers
        .iter()
        .filter(|broker| !broker.is_removed)
        .map(|broker| broker.replicas.1);
    let remaining = counts.clone().count();
    if counts.clone().max() > counts.min().map(|min| min + 1) {
        warnings.push(
            "the replica counts stay uneven, because the racks have different numbers of brokers"
                .to_owned(),
        );
    }
    if remaining == brokers.len() {
        return warnings;
    }
    let shrinking = named(
        state,
        plan.moves
            .iter()
            .filter(|planned| planned.to.len() < planned.from.len()),
    );
    let topics = BTreeSet::from_iter(shrinking.into_iter().map(|planned| planned.topic));
    if !topics.is_empty() {
        let topics = Vec::from_iter(topics).join(", ");
        warnings.push(format!(
            "the replication factor of {topics} falls to {remaining}"
        ));
    }
    if remaining < 3 {
        warnings.push(
            "a cluster of fewer than three brokers has one voter, and tolerates no failure"
                .to_owned(),
        );
    }
    if remaining < default_factor as usize {
        warnings.push(format!(
            "new topics will need `highwater config set default.replication.factor={remaining}`"
        ));
    }
    warnings
}
