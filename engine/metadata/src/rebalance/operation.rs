//! The stored state of a rebalance, and the choice of its next moves.
//!
//! ```text
//! MovingReplicas --> RemovingBrokers --> ElectingLeaders --> Completed
//!       +--------------> Cancelled <-----------+
//! ```
//!
//! The metadata holds the goal and the moves in progress, but not the rest of the plan. A new
//! controller plans again from the current assignment.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use highwater_types::{BrokerId, Knob, RebalancePhase, TopicIdPartition};

use crate::MetadataState;

/// The largest number of moves in progress.
const MOVES_MAX: Knob<usize> = Knob::new("rebalance.moves", 256);

/// A broker gets no further replica while it is fetching this much.
const PER_BROKER_MAX: Amount = Amount {
    moves: 16,
    bytes: 1 << 30,
};

/// The number of planned moves that one call of [`Rebalance::begin_moves`] examines.
const LOOKAHEAD: usize = 1_024;

/// The reassignment of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition.
    pub partition: TopicIdPartition,
    /// Its replicas when the plan was made.
    pub from: Vec<BrokerId>,
    /// Its new replicas, with the preferred leader first.
    pub to: Vec<BrokerId>,
    /// The size of one replica when the plan was made.
    pub bytes: u64,
}

impl Move {
    /// The brokers that must copy the partition.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// An amount of work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The number of moves.
    pub moves: u64,
    /// The bytes that they copy.
    pub bytes: u64,
}

impl Amount {
    /// This amount plus that of `moves`.
    #[must_use]
    pub fn plus<'a>(self, moves: impl IntoIterator<Item = &'a Move>) -> Self {
        moves.into_iter().fold(self, |sum, one| Self {
            moves: sum.moves.saturating_add(1),
            bytes: one
                .added()
                .fold(sum.bytes, |sum, _| sum.saturating_add(one.bytes)),
        })
    }
}

/// What a rebalance is started with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RebalanceGoal {
    /// The brokers to remove.
    pub decommission: Vec<BrokerId>,
    /// The bytes per second that each broker may send, and receive, for new replicas.
    pub throttle: Option<u64>,
    /// Whether `auto.rebalance.enable` started it.
    pub is_automatic: bool,
}

/// The running rebalance of a cluster, or its last one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    /// Counts the rebalances, from 1.
    pub id: u64,
    /// How far it is.
    pub phase: RebalancePhase,
    /// What it must achieve.
    pub goal: RebalanceGoal,
    /// When it started, in ms since the Unix epoch.
    pub started_ms: i64,
    /// The finished moves.
    pub done: Amount,
    /// All moves, as of the latest plan.
    pub total: Amount,
    /// The moves in progress. Only these are throttled, and reverted by a cancellation.
    pub moving: BTreeMap<TopicIdPartition, Move>,
}

impl Rebalance {
    /// Removes the moves that have finished. Also removes those that were overridden, or whose
    /// target has a broker that is now being decommissioned: the next plan covers their partitions.
    pub fn finish_moves(&mut self, state: &MetadataState) {
        self.moving.retain(|key, one| {
            let partition = state.partition_by_id(*key);
            let Some(partition) = partition.filter(|partition| partition.has_target(&one.to))
            else {
                return false;
            };
            if !partition.is_reassigning() {
                self.done = self.done.plus([&*one]);
                return false;
            }
            !one.to.iter().any(|id| self.goal.decommission.contains(id))
        });
    }

    /// Takes the moves that can begin from `planned`, and discards those that are outdated.
    pub fn begin_moves(&mut self, state: &MetadataState, planned: &mut VecDeque<Move>) {
        let mut fetching = BTreeMap::<BrokerId, Amount>::new();
        let charge = |fetching: &mut BTreeMap<BrokerId, Amount>, one: &Move| {
            for id in one.added() {
                let amount = fetching.entry(id).or_default();
                *amount = amount.plus([one]);
            }
        };
        self.moving
            .values()
            .for_each(|one| charge(&mut fetching, one));
        for _ in 0..planned.len().min(LOOKAHEAD) {
            let Some(one) = planned.pop_front_if(|_| self.moving.len() < MOVES_MAX.get()) else {
                break;
            };
            let partition = state.partition_by_id(one.partition);
            let is_registered = one.to.iter().all(|id| state.broker(*id).is_some());
            let Some(partition) =
                partition.filter(|partition| partition.has_target(&one.from) && is_registered)
            else {
                continue;
            };
            let has_room = |id| {
                fetching.get(&id).is_none_or(|load| {
                    load.moves < PER_BROKER_MAX.moves && load.bytes < PER_BROKER_MAX.bytes
                })
            };
            // Another reassignment is awaited, unless it needs a broker that may never return.
            let evacuates = one
                .from
                .iter()
                .any(|id| self.goal.decommission.contains(id));
            let can_begin = (evacuates || !partition.is_reassigning())
                && partition.leader.is_some()
                && one.to.iter().all(|id| state.is_unfenced(*id))
                && one.added().all(has_room);
            if can_begin {
                charge(&mut fetching, &one);
                self.moving.insert(one.partition, one);
            } else {
                planned.push_back(one);
            }
        }
    }
}

impl MetadataState {
    /// The running rebalance, or else the last one.
    #[must_use]
    pub fn rebalance(&self) -> Option<&Arc<Rebalance>> {
        self.rebalance.as_ref()
    }

    /// The running rebalance.
    #[must_use]
    pub fn running_rebalance(&self) -> Option<&Arc<Rebalance>> {
        self.rebalance()
            .filter(|rebalance| rebalance.phase.is_running())
    }

    /// The brokers that are being decommissioned. They are drained, and get no new replicas.
    #[must_use]
    pub fn decommissioning(&self) -> &[BrokerId] {
        let rebalance = self
            .running_rebalance()
            .filter(|rebalance| rebalance.phase != RebalancePhase::ElectingLeaders);
        rebalance.map_or(&[], |rebalance| &rebalance.goal.decommission)
    }

    /// Whether `broker` was decommissioned. It can rejoin only with an empty data directory.
    #[must_use]
    pub fn is_decommissioned(&self, broker: BrokerId) -> bool {
        self.decommissioned.contains(&broker)
    }
}
