//! Commands that start, advance and cancel a rebalance, and that decommission a broker.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use highwater_types::{BrokerId, RebalancePhase, TopicIdPartition};

use super::{CommitError, Metadata};
use crate::rebalance::{
    Amount, BATCH_MAX, Move, Rebalance, RebalanceError, RebalanceGoal, Shortages,
};
use crate::state::{BrokerStatus, Reassignment, StatusOf};
use crate::state_machine::Draft;
use crate::{BrokerSettings, MetadataRecord, MetadataState};

impl Metadata {
    /// Starts a rebalance of about `total` and returns its id, or merges `goal` into the running
    /// one. A throttle of `None` keeps the current one, and 0 removes it.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn start_rebalance(
        &self,
        goal: &RebalanceGoal,
        total: Amount,
    ) -> Result<u64, CommitError<RebalanceError>> {
        let started_ms = self.shared.runtime.wall_ms();
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            let mut next = match state.running_rebalance() {
                Some(running) if goal.is_automatic => return Ok(running.id),
                Some(running) => Rebalance::clone(running),
                None => Rebalance {
                    id: state.rebalance().map_or(1, |last| last.id.wrapping_add(1)),
                    phase: RebalancePhase::MovingReplicas,
                    goal: RebalanceGoal::default(),
                    started_ms,
                    done: Amount::default(),
                    total,
                    moving: BTreeMap::new(),
                },
            };
            let removed = state.brokers_to_remove(&goal.decommission)?;
            let drains = removed != state.decommissioning();
            if drains {
                state.check_replication_factors(&removed)?;
                (next.phase, next.goal.decommission) = (RebalancePhase::MovingReplicas, removed);
            }
            next.goal.throttle = goal
                .throttle
                .or(next.goal.throttle)
                .filter(|throttle| *throttle > 0);
            next.goal.is_automatic = goal.is_automatic;
            let id = next.id;
            store(draft, next);
            if drains {
                self.add_leader_and_isr_updates(draft, None);
            }
            Ok(id)
        };
        self.run(command).await
    }

    /// Replaces `current` by `next`, and starts the reassignments of its new moves in the same commit.
    /// Returns false, and changes nothing, if the stored rebalance is no longer `current`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn advance_rebalance(
        &self,
        current: &Rebalance,
        next: Rebalance,
    ) -> Result<bool, CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            if draft
                .state()
                .rebalance()
                .is_none_or(|stored| **stored != *current)
            {
                return Ok(false);
            }
            for (key, planned) in &next.moving {
                let partition = draft.state().partition_by_id(*key);
                if current.moving.get(key) != Some(planned)
                    && partition.is_some_and(|partition| partition.has_target(&planned.from))
                {
                    self.try_reassign(draft, *key, &planned.to);
                }
            }
            store(draft, next.clone());
            Ok(true)
        };
        self.run(command).await
    }

    /// Cancels the running rebalance and its moves in progress. Returns whether there was one.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn cancel_rebalance(&self) -> Result<bool, CommitError<RebalanceError>> {
        let command = |draft: &mut Draft<'_>| {
            let Some(running) = draft.state().running_rebalance() else {
                return Ok(false);
            };
            if running.phase == RebalancePhase::RemovingBrokers {
                return Err(RebalanceError::RemovalBegun);
            }
            let mut next = Rebalance::clone(running);
            next.finish_moves(draft.state());
            next.phase = RebalancePhase::Cancelled;
            let moving = std::mem::take(&mut next.moving);
            store(draft, next);
            for (key, planned) in moving {
                // `from` also restores the preferred leader, and any reassignment that the move replaced.
                self.try_reassign(draft, key, &planned.from);
            }
            Ok(true)
        };
        self.run(command).await
    }

    /// Starts the reassignments of [`MetadataState::plan_growth`], and returns their partitions.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn grow_replication(
        &self,
        settings: &BrokerSettings,
    ) -> Result<Vec<TopicIdPartition>, CommitError<Infallible>> {
        let plan = |state: &MetadataState, status: StatusOf<'_>| {
            let mut live = state.broker_ids();
            live.retain(|id| status(*id) == BrokerStatus::Live);
            state.plan_growth(state.layers(self.broker(), self.statics()), settings, &live)
        };
        // Even a command without records costs a round trip to the voters.
        if plan(&self.state(), &|id| self.broker_status(id)).is_empty() {
            return Ok(Vec::new());
        }
        let command = |draft: &mut Draft<'_>| {
            let moves =
                self.with_draft_context(draft, |state, context| plan(state, context.broker_status));
            moves
                .iter()
                .for_each(|(key, to)| self.try_reassign(draft, *key, to));
            Ok(moves.into_iter().map(|(key, _)| key).collect())
        };
        self.run(command).await
    }

    /// Commits the result of [`MetadataState::plan_targets`], without the moves that are outdated.
    ///
    /// # Errors
    /// [`CommitError`]; some of the moves may have started.
    pub async fn advance_replication_targets(
        &self,
        moves: &[Move],
        shortages: &Shortages,
    ) -> Result<(), CommitError<Infallible>> {
        if self.state().replication_targets().shortages != *shortages {
            let command = |draft: &mut Draft<'_>| {
                draft.add(MetadataRecord::ReplicationTargetsChanged {
                    factors: BTreeMap::new(),
                    shortages: shortages.clone(),
                });
                Ok(())
            };
            self.run(command).await?;
        }
        for batch in moves.chunks(BATCH_MAX.get()) {
            let command = |draft: &mut Draft<'_>| {
                for planned in batch {
                    let state = draft.state();
                    let partition = state.partition_by_id(planned.partition);
                    if state
                        .replication_targets()
                        .factors
                        .contains_key(&planned.partition)
                        && partition.is_some_and(|partition| partition.has_target(&planned.from))
                    {
                        self.try_reassign(draft, planned.partition, &planned.to);
                    }
                }
                Ok(())
            };
            self.run(command).await?;
        }
        Ok(())
    }

    /// Ends the replication targets of `partitions`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn end_replication_targets(
        &self,
        partitions: &[TopicIdPartition],
    ) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            draft.add(draft.state().replication_targets().end(partitions));
            Ok(())
        };
        self.run(command).await
    }

    /// Unregisters `broker` and prevents its registration, if it is being decommissioned and has no
    /// replicas.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn decommission(&self, broker: BrokerId) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            let state = draft.state();
            if state.decommissioning().contains(&broker) && !state.holds_replicas(broker) {
                if state.broker(broker).is_some() {
                    draft.add_all(state.unregister_broker(broker));
                }
                draft.add(MetadataRecord::DecommissionChanged {
                    broker,
                    is_decommissioned: true,
                });
            }
            Ok(())
        };
        self.run(command).await
    }

    /// Lets a new broker use the id of the decommissioned `broker`.
    ///
    /// # Errors
    /// [`CommitError`].
    pub async fn release_broker_id(&self, broker: BrokerId) -> Result<(), CommitError<Infallible>> {
        let command = |draft: &mut Draft<'_>| {
            draft.add(MetadataRecord::DecommissionChanged {
                broker,
                is_decommissioned: false,
            });
            Ok(())
        };
        self.run(command).await
    }

    /// Starts a reassignment. A rejected one is left to the next plan.
    fn try_reassign(&self, draft: &mut Draft<'_>, key: TopicIdPartition, target: &[BrokerId]) {
        let target = Vec::from_iter(target.iter().map(|id| id.0.cast_signed()));
        let request = Reassignment {
            partition: key,
            target: Some(target),
        };
        let decided =
            self.with_draft_context(draft, |state, context| state.reassign(&request, context));
        if let Ok(Some(record)) = decided {
            draft.add(record);
        }
    }
}

fn store(draft: &mut Draft<'_>, rebalance: Rebalance) {
    draft.add(MetadataRecord::RebalanceChanged {
        rebalance: Arc::new(rebalance),
    });
}
