//! Executes the stored rebalance step by step. Each step is one compare-and-set of its record, so a
//! concurrent cancellation or a failover finds a consistent state.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_metadata::rebalance::{Move, Rebalance};
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::info;
use highwater_types::{BrokerId, RebalancePhase};

use super::{elect_preferred_leaders, plan, removal, sizes};
use crate::base::context::BrokerContext;
use crate::control::controller::requests::commit_rejection;

/// A finished plan is followed by another, for what has changed meanwhile. After this many, only
/// decommissioning causes more: topics that come and go must not prolong a rebalance without end.
const PLANS_MAX: u32 = 3;

/// What the controller keeps in memory for one goal.
pub(super) struct Execution {
    ctx: Arc<BrokerContext>,
    id: u64,
    removed: Vec<BrokerId>,
    /// The moves that have not begun; `None` if a plan is needed.
    planned: Option<VecDeque<Move>>,
    finished_plans: u32,
}

impl Execution {
    pub(super) fn new(ctx: &Arc<BrokerContext>, rebalance: &Rebalance) -> Self {
        let (id, removed) = (rebalance.id, rebalance.goal.decommission.clone());
        if rebalance.moving.is_empty() && rebalance.done.moves == 0 {
            info!(ctx.runtime, "rebalance {id} started");
        } else {
            ctx.runtime.mark("rebalance.resumed");
            info!(ctx.runtime, "rebalance {id} continues with a new plan");
        }
        Self {
            ctx: Arc::clone(ctx),
            id,
            removed,
            planned: None,
            finished_plans: 0,
        }
    }

    pub(super) fn is_for(&self, rebalance: &Rebalance) -> bool {
        self.id == rebalance.id && self.removed == rebalance.goal.decommission
    }

    /// Does what can be done now.
    ///
    /// # Errors
    /// What the rebalance waits for. Call again later.
    pub(super) async fn step(&mut self, current: &Rebalance) -> Result<(), PeerRejection> {
        let mut next = current.clone();
        match current.phase {
            RebalancePhase::MovingReplicas => self.move_replicas(&mut next).await?,
            RebalancePhase::RemovingBrokers => {
                if removal::step(&self.ctx, &self.removed).await? {
                    next.phase = RebalancePhase::ElectingLeaders;
                }
            }
            RebalancePhase::ElectingLeaders => {
                self.elect_leaders().await?;
                next.phase = RebalancePhase::Completed;
            }
            RebalancePhase::Completed | RebalancePhase::Cancelled => {}
        }
        if next == *current {
            return Ok(());
        }
        self.ctx.runtime.mark("rebalance.advancing");
        // If the commit fails, the plan lacks the moves that were to begin.
        let planned = self.planned.take();
        if self
            .ctx
            .metadata
            .advance_rebalance(current, next)
            .await
            .map_err(commit_rejection)?
        {
            self.planned = planned;
        }
        Ok(())
    }

    async fn move_replicas(&mut self, next: &mut Rebalance) -> Result<(), PeerRejection> {
        let ctx = &self.ctx;
        let is_new = self.planned.is_none();
        let planned = match &mut self.planned {
            Some(planned) => planned,
            none => none.insert(
                plan(ctx, &self.removed, sizes::disk_usage(ctx).await?)
                    .await?
                    .moves
                    .into(),
            ),
        };
        let state = ctx.metadata.state();
        next.finish_moves(&state);
        if is_new {
            next.total = next.done.plus(next.moving.values()).plus(&*planned);
        }
        let is_balanced = is_new && planned.is_empty();
        next.begin_moves(&state, planned);
        if !next.moving.is_empty() {
            return Ok(());
        }
        if let Some(waiting) = planned.front() {
            let name = state.partition_name(waiting.partition);
            return Err(PeerRejection::Unavailable(format!(
                "partition {name} has no leader, or another reassignment of it is in progress"
            )));
        }
        self.planned = None;
        self.finished_plans += 1;
        let occupied = self.removed.iter().find(|id| state.holds_replicas(**id));
        match occupied {
            Some(id) if is_balanced => {
                return Err(PeerRejection::Impossible(format!(
                    "another reassignment is still moving replicas off broker {id}"
                )));
            }
            None if is_balanced || self.finished_plans >= PLANS_MAX => {
                next.total = next.done;
                next.phase = if self.removed.is_empty() {
                    RebalancePhase::ElectingLeaders
                } else {
                    RebalancePhase::RemovingBrokers
                };
            }
            _ => {}
        }
        Ok(())
    }

    /// Succeeds once every preferred leader that is neither drained nor degraded leads.
    async fn elect_leaders(&self) -> Result<(), PeerRejection> {
        elect_preferred_leaders(&self.ctx, |_| true).await;
        let state = self.ctx.metadata.state();
        for (key, partition) in state.all_partitions() {
            let preferred = partition.replicas[0];
            if partition.leader != Some(preferred)
                && !state.is_drained(preferred)
                && state.disk_problem(preferred).is_none()
            {
                return Err(PeerRejection::Unavailable(format!(
                    "broker {preferred}, the preferred leader of {}, is not in sync yet",
                    state.partition_name(key)
                )));
            }
        }
        Ok(())
    }
}
