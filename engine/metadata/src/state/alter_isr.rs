//! AlterIsr on the controller: a leader changes its partition's ISR by compare-and-set. Source:
//! KIP-497, KIP-903.

use highwater_types::{BrokerId, IsrChange, TopicIdPartition};
use thiserror::Error;

use super::{
    BrokerStatus, ElectionConfig, ElectionContext, MetadataRecord, MetadataState, PartitionState,
    StatusOf, Unverified,
};

/// Why the controller rejected an ISR change (KIP-903).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AlterIsrError {
    /// No such partition: it was deleted.
    #[error("there is no such partition")]
    Unknown,
    /// The sender is not the leader in this epoch; a metadata update will follow. Kafka:
    /// FENCED_LEADER_EPOCH.
    #[error("the leader epoch is stale")]
    Fenced,
    /// The partition epoch is stale; a metadata update will follow. Kafka: INVALID_UPDATE_VERSION.
    #[error("the partition epoch is stale")]
    Outdated,
    /// A proposed member may not be in the ISR now. Retry later. Kafka: INELIGIBLE_REPLICA.
    #[error("a member is fenced, is shutting down, or has restarted since it caught up")]
    Ineligible,
}

/// The state of the log of a leader that resigns.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaderLog {
    /// It has all committed records.
    Complete,
    /// It may have lost records after a disk error. The leader proposes an empty ISR to say so.
    Suspect,
}

impl MetadataState {
    /// Returns the record for the ISR `change` requested by `sender`; `None` if nothing changes.
    ///
    /// # Errors
    /// [`AlterIsrError`]; nothing changes.
    pub fn alter_isr(
        &self,
        sender: BrokerId,
        change: &IsrChange,
        context: &ElectionContext<'_>,
    ) -> Result<Option<MetadataRecord>, AlterIsrError> {
        let key = TopicIdPartition::new(change.topic, change.partition);
        let (topic, state) = self
            .topic_and_partition(key)
            .ok_or(AlterIsrError::Unknown)?;
        if state.leader != Some(sender) || state.leader_epoch != change.leader_epoch {
            return Err(AlterIsrError::Fenced);
        }
        if state.partition_epoch != change.partition_epoch {
            return Err(AlterIsrError::Outdated);
        }
        let status = context.broker_status;
        let config = (context.topic_config)(topic);
        if change.resigns(sender) {
            let log = if change.in_sync.is_empty() {
                LeaderLog::Suspect
            } else {
                LeaderLog::Complete
            };
            let next = state.after_resignation(sender, log, status, config)?;
            return Ok(Some(state.change_to(next, key)));
        }
        let next = state.with_isr(self.validate_isr(state, change, status)?, config);
        if next == *state {
            return Ok(None);
        }
        // The change may complete a reassignment, too.
        let next = next
            .next_leader_and_isr(status, config, None)
            .unwrap_or(next);
        Ok(Some(state.change_to(next, key)))
    }

    /// Returns the record that makes all copies of the rejected `change` outdated. A leader stops counting
    /// the proposed members at a rejection, so a delayed copy must not add them later. Returns `None` if
    /// the partition has changed since, possibly by such a copy.
    #[must_use]
    pub fn outdate_isr_change(&self, change: &IsrChange) -> Option<MetadataRecord> {
        let key = TopicIdPartition::new(change.topic, change.partition);
        let (_, state) = self.topic_and_partition(key)?;
        (state.partition_epoch == change.partition_epoch)
            .then(|| state.change_to(state.clone(), key))
    }

    /// Returns the ISR that `change` proposes, in the order of the replicas, if all its members are
    /// eligible.
    fn validate_isr(
        &self,
        state: &PartitionState,
        change: &IsrChange,
        status: StatusOf<'_>,
    ) -> Result<Vec<BrokerId>, AlterIsrError> {
        let is_proposed =
            |replica: &BrokerId| change.in_sync.iter().any(|(member, _)| member == replica);
        let isr: Vec<BrokerId> = state.replicas.iter().copied().filter(is_proposed).collect();
        if isr.len() != change.in_sync.len() {
            // A member is listed twice, or is not a replica.
            return Err(AlterIsrError::Ineligible);
        }
        for &(member, incarnation) in &change.in_sync {
            // A member that restarted is out of sync until it has caught up again (KIP-903).
            let is_current = self
                .broker(member)
                .is_some_and(|broker| broker.incarnation == incarnation);
            let is_eligible = if state.in_sync.contains(&member) {
                is_current || incarnation == IsrChange::ALREADY_IN_ISR
            } else {
                is_current && status(member).is_active()
            };
            if !is_eligible {
                return Err(AlterIsrError::Ineligible);
            }
        }
        Ok(isr)
    }
}

impl PartitionState {
    /// Returns the state after the leader has shrunk or expanded the ISR to `isr`.
    fn with_isr(&self, isr: Vec<BrokerId>, config: ElectionConfig) -> Self {
        let mut next = self.clone();
        // A replica that joins has caught up with the leader, which verifies its log.
        let joins = |replica: &BrokerId| isr.contains(replica) && !self.in_sync.contains(replica);
        next.unverified.retain(|replica, _| !joins(replica));
        next.in_sync = isr;
        if next.in_sync.len() < self.effective_min_isr(config.min_isr) {
            next.move_former_members_to_elr(self);
        } else {
            next.eligible.clear();
        }
        next.update_last_known(self);
        next
    }

    /// Returns the state after `leader` has resigned. Another ISR or ELR member becomes leader.
    ///
    /// While the partition is under min ISR, the old leader stays in the ELR, because its successor
    /// may lose records too. With a suspect `log` it stays only as an unverified member, and with
    /// `durability=replicated` not at all.
    ///
    /// If no other member is alive, the partition waits for one. The old leader continues in a new
    /// epoch only if it is still a verified member, or if the ISR and ELR have no other.
    fn after_resignation(
        &self,
        leader: BrokerId,
        log: LeaderLog,
        status: StatusOf<'_>,
        config: ElectionConfig,
    ) -> Result<Self, AlterIsrError> {
        let mut with_leader = self.clone();
        if log == LeaderLog::Suspect && !config.acks_before_fsync {
            with_leader
                .unverified
                .insert(leader, Unverified::AwaitsReport);
        }

        let mut without_leader = with_leader.clone();
        without_leader.in_sync.retain(|member| *member != leader);
        if without_leader.in_sync.is_empty() {
            without_leader.in_sync = std::mem::take(&mut without_leader.eligible);
        }
        let successor_statuses: Vec<BrokerStatus> = without_leader
            .isr_and_elr()
            .map(|member| with_leader.candidate_status(status, member))
            .collect();
        // A log is verified by comparing `min_isr` logs, which takes at least two.
        let can_be_verified = !config.acks_before_fsync && config.min_isr > 1;
        if log == LeaderLog::Complete || can_be_verified {
            without_leader.eligible.push(leader);
        }

        let next = if successor_statuses.iter().any(|status| status.is_alive()) {
            without_leader
        } else if successor_statuses.contains(&BrokerStatus::Unresponsive) {
            // The controller will soon know which brokers are alive, and the leader retries.
            return Err(AlterIsrError::Ineligible);
        } else if config.acks_before_fsync && !successor_statuses.is_empty() {
            without_leader
        } else {
            with_leader
        };
        let next = next.next_leader_and_isr(status, config, Some(leader));
        Ok(next.expect("a resignation always bumps the leader epoch"))
    }
}

#[cfg(test)]
mod tests;
