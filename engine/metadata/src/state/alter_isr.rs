//! AlterIsr on the controller: a leader changes its partition's ISR by compare-and-set. Source:
//! KIP-497, KIP-903.

use highwater_types::{BrokerId, IsrChange};
use thiserror::Error;

use super::MetadataState;
use super::elect::{BrokerStatus, ElectionContext};
use super::record::{MetadataRecord, PartitionState};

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

impl MetadataState {
    /// Returns the record for the ISR `change` requested by `sender`; `None` if nothing changes.
    ///
    /// # Errors
    /// [`AlterIsrError`]; nothing changes.
    pub fn alter_isr(
        &self,
        sender: BrokerId,
        change: &IsrChange,
        rulers: &ElectionContext<'_>,
    ) -> Result<Option<MetadataRecord>, AlterIsrError> {
        let topic = self
            .topic_by_id(change.topic)
            .ok_or(AlterIsrError::Unknown)?;
        let state = topic
            .partitions
            .get(change.partition as usize)
            .ok_or(AlterIsrError::Unknown)?;
        if state.leader != Some(sender) || state.leader_epoch != change.leader_epoch {
            return Err(AlterIsrError::Fenced);
        }
        if state.partition_epoch != change.partition_epoch {
            return Err(AlterIsrError::Outdated);
        }
        if change.resigns(sender) {
            let (rules, from_memory) = ((rulers.topic)(topic), (rulers.acks_before_fsync)(topic));
            let leader = (sender, !change.in_sync.is_empty());
            let next = resigned(state, leader, rulers, rules, from_memory)?;
            return Ok(Some(MetadataRecord::PartitionChanged {
                id: change.topic,
                partition: change.partition,
                state: next,
            }));
        }
        let members = change.in_sync.iter().map(|(broker, _)| *broker);
        let in_sync: Vec<BrokerId> = state
            .replicas
            .iter()
            .copied()
            .filter(|replica| members.clone().any(|member| member == *replica))
            .collect();
        if !in_sync.contains(&sender) || in_sync.len() != change.in_sync.len() {
            return Err(AlterIsrError::Ineligible);
        }
        for (broker, incarnation) in &change.in_sync {
            let joins = !state.in_sync.contains(broker);
            let current = self.broker(*broker).map(|broker| broker.incarnation);
            let same_start = current == Some(*incarnation) || (!joins && *incarnation == 0);
            // A member that restarted is out of sync until it has caught up again (KIP-903).
            if !same_start || (joins && !(rulers.broker_status)(*broker).is_active()) {
                return Err(AlterIsrError::Ineligible);
            }
        }
        let mut next = state.clone();
        let (min, unclean) = (rulers.topic)(topic);
        // A replica that joins has caught up with the leader.
        let joins = |broker: &_| in_sync.contains(broker) && !state.in_sync.contains(broker);
        next.unverified.retain(|broker, _| !joins(broker));
        next.in_sync = in_sync;
        if next.in_sync.len() < min.min(next.original_replica_count()) {
            // Under min ISR nothing is committed, so the removed replicas keep all committed
            // records and move to the ELR.
            let left = state.in_sync.iter().chain(&state.eligible).copied();
            next.eligible = left.filter(|b| !next.in_sync.contains(b)).collect();
            next.eligible.sort_unstable();
            next.eligible.dedup();
        } else {
            next.eligible.clear();
        }
        next.update_last_known(state);
        if next == *state {
            return Ok(None);
        }
        // The change may complete a reassignment, too.
        let settled = next.reconciled(rulers.broker_status, (min, unclean), None);
        let mut next = settled.unwrap_or(next);
        next.partition_epoch = state.partition_epoch + 1;
        next.check();
        Ok(Some(MetadataRecord::PartitionChanged {
            id: change.topic,
            partition: change.partition,
            state: next,
        }))
    }
}

/// Returns the partition's state after its leader resigned. Another ISR or ELR member becomes
/// leader.
///
/// While the partition is under min ISR, the old leader stays in the ELR, because its successor may
/// lose records too. `is_complete` is set if it resigns without suspecting data loss. Otherwise it
/// becomes unverified, or with `durability=replicated` (`from_memory`) leaves the ELR.
///
/// If no other member is alive, the partition waits for one. The old leader continues in a new
/// epoch only if it is still a verified member, or if the ISR and ELR have no other.
fn resigned(
    state: &PartitionState,
    (leader, is_complete): (BrokerId, bool),
    rulers: &ElectionContext<'_>,
    rules: (usize, bool),
    from_memory: bool,
) -> Result<PartitionState, AlterIsrError> {
    let mut state = state.clone();
    if !is_complete && !from_memory {
        state
            .unverified
            .insert(leader, super::Unverified::AwaitsReport);
    }
    let mut successors = state.clone();
    successors.in_sync.retain(|member| *member != leader);
    if successors.in_sync.is_empty() {
        successors.in_sync = std::mem::take(&mut successors.eligible);
    }
    let complete = successors.in_sync.iter().chain(&successors.eligible);
    let standings: Vec<BrokerStatus> = complete
        .map(|member| state.candidate_status(rulers.broker_status, *member))
        .collect();
    let is_there = |status: &BrokerStatus| status.is_active() || *status == BrokerStatus::Leaving;
    if is_complete || (!from_memory && rules.0 > 1) {
        successors.eligible.push(leader);
    }
    let next = if standings.iter().any(is_there) {
        successors
    } else if standings.contains(&BrokerStatus::Silent) {
        // The controller will soon know which brokers are alive, and the leader retries.
        return Err(AlterIsrError::Ineligible);
    } else if from_memory && !standings.is_empty() {
        successors
    } else {
        state
    };
    let next = next.reconciled(rulers.broker_status, rules, Some(leader));
    Ok(next.expect("a resignation always bumps the leader epoch"))
}

#[cfg(test)]
mod tests;
