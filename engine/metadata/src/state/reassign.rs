//! Partition reassignment: the added replicas catch up, then the old ones are removed.

use highwater_types::{BrokerId, TopicId};
use thiserror::Error;

use super::elect::ElectionContext;
use super::error::AssignmentError;
use super::record::{MetadataRecord, PartitionState};
use super::{MetadataState, create};

/// Why a reassignment was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ReassignError {
    /// There is no such partition.
    #[error("there is no such topic or partition")]
    Unknown,
    /// The list of brokers is not valid.
    #[error(transparent)]
    Assignment(#[from] AssignmentError),
    /// There is no reassignment to cancel.
    #[error("no reassignment of this partition is in progress")]
    NothingToCancel,
    /// Replicas would run out of leader epochs, without which they cannot detect divergence.
    #[error(
        "the partition's leader epoch is too close to 2^31 for more replicas: copy its records to \
         a new topic"
    )]
    EpochsExhausted,
    /// A new replica would be on a broker that is being removed.
    #[error("broker {0} is being decommissioned, and gets no new replicas")]
    Decommissioning(BrokerId),
}

impl PartitionState {
    /// Whether a reassignment is in progress.
    #[must_use]
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// The replicas after the reassignment in progress, if any.
    pub fn target_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas
            .iter()
            .copied()
            .filter(|id| !self.removing.contains(id))
    }

    pub(crate) fn has_target(&self, replicas: &[BrokerId]) -> bool {
        self.target_replicas().eq(replicas.iter().copied())
    }
}

impl MetadataState {
    /// Returns the record that reassigns a partition to the replicas `target`, in that order. A
    /// `target` of `None` cancels the reassignment in progress. Source: KIP-455.
    ///
    /// # Errors
    /// [`ReassignError`]; nothing changes.
    pub fn reassign(
        &self,
        id: TopicId,
        partition: u32,
        target: Option<&[i32]>,
        rulers: &ElectionContext<'_>,
    ) -> Result<Option<MetadataRecord>, ReassignError> {
        let topic = self.topic_by_id(id).ok_or(ReassignError::Unknown)?;
        let state = topic.partitions.get(partition as usize);
        let state = state.ok_or(ReassignError::Unknown)?;
        let before = |broker: &&BrokerId| !state.adding.contains(broker);
        let before: Vec<BrokerId> = state.replicas.iter().filter(before).copied().collect();
        let mut next = state.clone();
        let target = match target {
            None if !state.is_reassigning() => {
                return Err(ReassignError::NothingToCancel);
            }
            None => before.clone(),
            Some(requested) => {
                create::check_replica_list(requested, requested.len(), &self.broker_ids())?
            }
        };
        let mut leaving = self.decommissioning().iter();
        if let Some(id) = leaving.find(|id| target.contains(id) && !state.replicas.contains(id)) {
            return Err(ReassignError::Decommissioning(*id));
        }
        let is_new = |broker: &&BrokerId| !before.contains(broker);
        next.adding = target.iter().filter(is_new).copied().collect();
        if !next.adding.is_empty() && state.leader_epoch.is_nearly_exhausted() {
            return Err(ReassignError::EpochsExhausted);
        }
        let goes = |broker: &&BrokerId| !target.contains(broker);
        next.removing = before.iter().filter(goes).copied().collect();
        next.replicas = target;
        next.replicas.extend(&next.removing);
        let replicas = next.replicas.clone();
        let stays = |broker: &BrokerId| replicas.contains(broker);
        // A replica that the cancelled reassignment was adding is removed immediately if enough ISR
        // members remain (at least two, if there are that many replicas) and one of them is alive.
        // Otherwise it is removed later, because it may soon hold the only complete log.
        next.in_sync.retain(stays);
        next.eligible.retain(stays);
        let rules = (rulers.topic)(topic);
        let is_there = |broker: &BrokerId| {
            state
                .candidate_status(rulers.broker_status, *broker)
                .is_active()
        };
        let enough = rules.0.max(2).min(next.original_replica_count()).max(1);
        let complete = |one: &PartitionState| one.in_sync.len() + one.eligible.len();
        let loses = complete(&next) < complete(state);
        if loses && (next.in_sync.len() < enough || !next.in_sync.iter().any(is_there)) {
            let needed = state.in_sync.iter().chain(&state.eligible);
            let needed: Vec<BrokerId> = needed.filter(|one| !stays(one)).copied().collect();
            next.in_sync = state.in_sync.clone();
            next.eligible = state.eligible.clone();
            next.replicas.extend(&needed);
            next.removing.extend(&needed);
        }
        if next == *state {
            return Ok(None);
        }
        let mut next = next
            .reconciled(rulers.broker_status, rules, None)
            .unwrap_or(next);
        next.partition_epoch = state.partition_epoch + 1;
        next.leader = next.leader.filter(|leader| next.in_sync.contains(leader));
        // A removed replica deletes its log. Bump the leader epoch so that its old fetch position
        // does not count if it is added again.
        let goes = |broker: &BrokerId| !next.replicas.contains(broker);
        let ends = next.leader != state.leader || state.replicas.iter().any(goes);
        if ends && next.leader_epoch == state.leader_epoch {
            next.leader_epoch = next.leader_epoch.next();
        }
        next.check();
        Ok(Some(MetadataRecord::PartitionChanged {
            id,
            partition,
            state: next,
        }))
    }
}
