//! Leader election and ISR maintenance on the controller. Source: KIP-966.
//!
//! One function, [`PartitionState::next_leader_and_isr`], runs after every event: a broker is
//! fenced, returns, shuts down, restarts or is removed from the replicas. The leader comes from the
//! first of these sets that has a live replica:
//!
//! 1. The ISR. The leader commits nothing without its members.
//! 2. The eligible leader replicas (ELR). Nothing was committed since they left the ISR: a leader
//!    commits nothing while the ELR is not empty, whatever `min.insync.replicas` it sees.
//! 3. The other replicas, the last known leader first. This is an unclean election. It may lose
//!    committed records, and requires `unclean.leader.election.enable` or an operator's request.
//!
//! The first two have all committed records, so they are safe under any order of events. A member
//! that may have lost records in a crash counts as fenced until it is verified (see `unverified`).
//!
//! Committed records can be given up in these places. Each leads to a new `unclean_epoch`:
//!
//! - With `unclean.leader.election.enable`, in this order: `give_up_missing_directory`
//!   (`missing_directory.rs`) stops waiting for a lost data directory, `accept_longest_log`
//!   (`unverified.rs`) chooses an unverified member, and [`PartitionState::unclean_election`]
//!   chooses among the other replicas.
//! - At an operator's request: `force_unclean_election` (`elect_leaders.rs`).
//! - Whatever the setting, when the only ISR or ELR member has lost records: `after_loss`
//!   (`brokers.rs`).

use std::borrow::Cow;
use std::sync::Arc;

use highwater_types::{BrokerId, TopicIdPartition, plant};

use super::{
    BrokerStatus, ElectionConfig, ElectionContext, MetadataRecord, MetadataState, PartitionState,
    StatusOf, Topic,
};

/// The statuses of the brokers that may be elected, best first.
const ACTIVE_BY_PREFERENCE: [BrokerStatus; 3] = [
    BrokerStatus::Live,
    BrokerStatus::Degraded,
    BrokerStatus::Drained,
];

impl MetadataState {
    /// Returns the records that apply [`PartitionState::next_leader_and_isr`] to every partition.
    /// Kafka: `generateLeaderAndIsrUpdates`.
    #[must_use]
    pub fn leader_and_isr_updates(
        &self,
        context: &ElectionContext<'_>,
        deposed: Option<BrokerId>,
    ) -> Vec<MetadataRecord> {
        Self::leader_and_isr_updates_of(self.topics(), context, deposed)
    }

    /// Like [`MetadataState::leader_and_isr_updates`], for a change that concerns only `topics`.
    pub(crate) fn leader_and_isr_updates_of<'a>(
        topics: impl IntoIterator<Item = &'a Arc<Topic>>,
        context: &ElectionContext<'_>,
        deposed: Option<BrokerId>,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for topic in topics {
            let config = (context.topic_config)(topic);
            for (state, index) in topic.partitions.iter().zip(0..) {
                if let Some(next) =
                    state.next_leader_and_isr(context.broker_status, config, deposed)
                {
                    records.push(state.change_to(next, TopicIdPartition::new(topic.id, index)));
                }
            }
        }
        records
    }
}

impl PartitionState {
    /// Computes the leader, ISR and ELR from the brokers' current status; `None` if nothing
    /// changes. Kafka: `PartitionChangeBuilder`.
    ///
    /// `deposed` is a broker that restarted or resigned. If it is the leader, the leader epoch is
    /// bumped, because a broker must never write in an epoch in which its previous incarnation
    /// wrote. It may be re-elected in the new epoch.
    #[must_use]
    pub fn next_leader_and_isr(
        &self,
        status: StatusOf<'_>,
        mut config: ElectionConfig,
        deposed: Option<BrokerId>,
    ) -> Option<Self> {
        let mut state = Cow::Borrowed(self);
        if !self.unverified.is_empty() {
            let state = state.to_mut();
            state.verify_members(config.min_isr);
            plant!("empty-directory-leads" => state.give_up_missing_directory(status));
            if config.allows_unclean_election {
                state.give_up_missing_directory(status);
                state.accept_longest_log(status);
                // An unverified member probably has all committed records, so it is a better
                // candidate than any replica outside the ISR and ELR.
                config.allows_unclean_election = state.are_unverified_members_fenced(status);
            }
        }
        let candidate_status = |replica| state.candidate_status(status, replica);
        let mut next = state.run_election(&candidate_status, config, deposed);
        next.verify_members(config.min_isr);
        if *self == next {
            return None;
        }
        next.partition_epoch += 1;
        next.check();
        Some(next)
    }

    /// The part of [`PartitionState::next_leader_and_isr`] that follows the verification of logs.
    fn run_election(
        &self,
        status: StatusOf<'_>,
        config: ElectionConfig,
        deposed: Option<BrokerId>,
    ) -> Self {
        let mut next = self.clone();
        if self.in_sync.iter().any(|id| status(*id).is_active()) {
            next.shrink_isr(status);
        } else if let Some(successor) = self.elect_outside_isr(status, config) {
            next.in_sync = vec![successor];
        }
        let is_unclean_election = !next.in_sync.iter().all(|id| self.is_in_isr_or_elr(*id));

        if is_unclean_election {
            // The former members will truncate to the new leader's log.
            next.eligible.clear();
        } else if next.in_sync.len() < self.effective_min_isr(config.min_isr) {
            next.move_former_members_to_elr(self);
        } else if next.in_sync.iter().any(|id| status(*id).is_alive()) {
            // Keep the ELR until an ISR member is known to be alive. Without a leader nothing is
            // committed that the ELR lacks, and an unresponsive leader may be down.
            next.eligible.clear();
        }
        next.maybe_complete_reassignment(status, config.min_isr);
        next.update_last_known(self);

        let is_leader_deposed = deposed.is_some() && self.leader == deposed;
        next.leader = next.elect_from_isr(status, self.leader.filter(|_| !is_leader_deposed));
        if is_leader_deposed || next.leader != self.leader || next.replicas != self.replicas {
            next.leader_epoch = next.leader_epoch.next();
        }
        if is_unclean_election {
            next.unclean_epoch = next.leader_epoch;
        }
        next
    }

    /// Removes the members that are fenced or shutting down from the ISR.
    fn shrink_isr(&mut self, status: StatusOf<'_>) {
        self.in_sync.retain(|member| {
            !matches!(
                status(*member),
                BrokerStatus::Fenced | BrokerStatus::Leaving
            )
        });
    }

    /// Chooses the leader from the ISR. The `current` leader stays while it is live or unresponsive.
    /// Otherwise the order of preference is live, degraded, drained, leaving. Among equals, the
    /// current leader comes first, and then the order of the replicas.
    fn elect_from_isr(&self, status: StatusOf<'_>, current: Option<BrokerId>) -> Option<BrokerId> {
        let current = current.filter(|leader| self.in_sync.contains(leader));
        let current_status = current.map(status);
        if current_status == Some(BrokerStatus::Unresponsive) {
            return current;
        }
        let mut by_preference = ACTIVE_BY_PREFERENCE
            .into_iter()
            .chain([BrokerStatus::Leaving]);
        by_preference.find_map(|wanted| {
            if current_status == Some(wanted) {
                return current;
            }
            let mut replicas = self.replicas.iter().copied();
            replicas.find(|replica| self.in_sync.contains(replica) && status(*replica) == wanted)
        })
    }

    /// Chooses the replica that replaces an ISR without an active member: an ELR member, or else
    /// the winner of an unclean election.
    fn elect_outside_isr(&self, status: StatusOf<'_>, config: ElectionConfig) -> Option<BrokerId> {
        let is_unresponsive = |member: &BrokerId| status(*member) == BrokerStatus::Unresponsive;
        if self.in_sync.iter().any(is_unresponsive) {
            // It either sends a heartbeat or is fenced within a session timeout.
            return None;
        }
        self.best_active_replica(status, |replica| self.eligible.contains(&replica))
            .or_else(|| self.unclean_election(status, config))
    }

    /// Decides an unclean election, for a partition without an active ISR or ELR member. The winner
    /// is the last known leader, or else any active replica that a reassignment is not adding.
    fn unclean_election(&self, status: StatusOf<'_>, config: ElectionConfig) -> Option<BrokerId> {
        if !config.allows_unclean_election {
            return None;
        }
        // Followers truncate to the new leader's log, so wait while a complete log may be available.
        let is_leaving = |member: &BrokerId| status(*member) == BrokerStatus::Leaving;
        let is_unresponsive = |member: &BrokerId| status(*member) == BrokerStatus::Unresponsive;
        if self.in_sync.iter().any(is_leaving) || self.eligible.iter().any(is_unresponsive) {
            return None;
        }
        self.best_active_replica(status, |replica| self.last_known == Some(replica))
            .or_else(|| self.best_active_replica(status, |replica| !self.adding.contains(&replica)))
    }

    /// The first replica with the best active status, among those for which `is_candidate` holds.
    fn best_active_replica(
        &self,
        status: StatusOf<'_>,
        is_candidate: impl Fn(BrokerId) -> bool,
    ) -> Option<BrokerId> {
        ACTIVE_BY_PREFERENCE.into_iter().find_map(|wanted| {
            let mut replicas = self.replicas.iter().copied();
            replicas.find(|replica| status(*replica) == wanted && is_candidate(*replica))
        })
    }

    /// Sets the ELR to the ISR and ELR members of `before` that are not in the ISR now. The ISR must
    /// be under min ISR: then nothing is committed, so they keep all committed records.
    pub(super) fn move_former_members_to_elr(&mut self, before: &Self) {
        let members = before.isr_and_elr();
        self.eligible = members
            .filter(|member| !self.in_sync.contains(member))
            .collect();
        self.eligible.sort_unstable();
        self.eligible.dedup();
    }

    /// Updates `last_known` to the replica that left the ISR last. `before` is the previous state.
    pub(super) fn update_last_known(&mut self, before: &Self) {
        let is_out_of_sync =
            |broker: &BrokerId| self.replicas.contains(broker) && !self.in_sync.contains(broker);
        let mut removed = before.in_sync.iter().copied().filter(is_out_of_sync);
        // If several leave at once, none of them has a longer log than the leader.
        let leader = before.leader.filter(is_out_of_sync);
        let last_known = leader.or_else(|| removed.next()).or(self.last_known);
        self.last_known = last_known.filter(is_out_of_sync);
    }
}

#[cfg(test)]
mod tests;
