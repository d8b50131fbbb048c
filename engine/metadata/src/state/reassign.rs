//! Partition reassignment: the added replicas catch up, then the old ones are removed.

use highwater_types::{BrokerId, TopicId, TopicIdPartition};
use thiserror::Error;

use super::error::AssignmentError;
use super::{ElectionContext, MetadataRecord, MetadataState, PartitionState, StatusOf, create};

/// A request to reassign one partition. Source: KIP-455.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The partition.
    pub partition: TopicIdPartition,
    /// The ids of the new replicas as a client sends them, the preferred leader first. `None` cancels
    /// the reassignment in progress.
    pub target: Option<Vec<i32>>,
}

impl Reassignment {
    /// The request to reassign `partition` of `topic` to `target`.
    #[must_use]
    pub fn new(topic: TopicId, partition: u32, target: Option<Vec<i32>>) -> Self {
        let partition = TopicIdPartition::new(topic, partition);
        Self { partition, target }
    }
}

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

    /// Completes a reassignment once every added replica is in the ISR, a target replica in the ISR
    /// is active, and enough target replicas are in the ISR: at least `min_isr` and the current ISR
    /// size, or all of them. Otherwise the last good copy of a record could be removed.
    pub(super) fn maybe_complete_reassignment(&mut self, status: StatusOf<'_>, min_isr: usize) {
        if !self.is_reassigning() {
            return;
        }
        let target_isr = || {
            self.in_sync
                .iter()
                .filter(|member| !self.removing.contains(member))
        };
        let are_added_in_sync = self
            .adding
            .iter()
            .all(|replica| self.in_sync.contains(replica));
        let has_target_leader = target_isr().any(|member| status(*member).is_active());
        let isr_count_min = min_isr
            .max(self.in_sync.len())
            .min(self.target_replicas().count());
        if !are_added_in_sync || !has_target_leader || target_isr().count() < isr_count_min {
            return;
        }
        let removing = std::mem::take(&mut self.removing);
        for brokers in [&mut self.replicas, &mut self.in_sync, &mut self.eligible] {
            brokers.retain(|broker| !removing.contains(broker));
        }
        self.adding.clear();
    }

    /// The replicas without those that the reassignment in progress adds.
    fn original_replicas(&self) -> Vec<BrokerId> {
        let replicas = self.replicas.iter().copied();
        replicas
            .filter(|replica| !self.adding.contains(replica))
            .collect()
    }

    /// Returns the state with a reassignment to `target` in place of the one in progress, if any.
    fn with_target(&self, target: Vec<BrokerId>, status: StatusOf<'_>, min_isr: usize) -> Self {
        let original = self.original_replicas();
        let mut next = self.clone();
        next.adding = target
            .iter()
            .copied()
            .filter(|id| !original.contains(id))
            .collect();
        next.removing = original
            .into_iter()
            .filter(|id| !target.contains(id))
            .collect();
        next.replicas = target;
        next.replicas.extend(&next.removing);

        // An ISR or ELR member that the replaced reassignment was adding is removed immediately if
        // enough ISR members remain (at least two, if there are that many replicas) and one of them
        // is active. Otherwise it is removed later, because it may soon hold the only complete log.
        let dropped: Vec<BrokerId> = self
            .isr_and_elr()
            .filter(|id| !next.replicas.contains(id))
            .collect();
        let remaining_isr = || self.in_sync.iter().filter(|id| !dropped.contains(id));
        let isr_count_min = next.effective_min_isr(min_isr.max(2)).max(1);
        let can_remove_now = remaining_isr().count() >= isr_count_min
            && remaining_isr().any(|id| self.candidate_status(status, *id).is_active());
        if can_remove_now {
            next.in_sync.retain(|id| !dropped.contains(id));
            next.eligible.retain(|id| !dropped.contains(id));
        } else {
            next.replicas.extend(&dropped);
            next.removing.extend(&dropped);
        }
        next
    }
}

impl MetadataState {
    /// Returns the record that starts, replaces or cancels a reassignment; `None` if nothing changes.
    ///
    /// # Errors
    /// [`ReassignError`]; nothing changes.
    pub fn reassign(
        &self,
        request: &Reassignment,
        context: &ElectionContext<'_>,
    ) -> Result<Option<MetadataRecord>, ReassignError> {
        let key = request.partition;
        let (topic, state) = self
            .topic_and_partition(key)
            .ok_or(ReassignError::Unknown)?;
        let target = match &request.target {
            None if !state.is_reassigning() => return Err(ReassignError::NothingToCancel),
            None => state.original_replicas(),
            Some(ids) => create::check_replica_list(ids, ids.len(), &self.broker_ids())?,
        };
        let gets_new_replica = |id: &&BrokerId| target.contains(id) && !state.replicas.contains(id);
        if let Some(id) = self.decommissioning().iter().find(gets_new_replica) {
            return Err(ReassignError::Decommissioning(*id));
        }
        let status = context.broker_status;
        let config = (context.topic_config)(topic);
        let next = state.with_target(target, status, config.min_isr);
        if !next.adding.is_empty() && state.leader_epoch.is_nearly_exhausted() {
            return Err(ReassignError::EpochsExhausted);
        }
        if next == *state {
            return Ok(None);
        }
        let mut next = next
            .next_leader_and_isr(status, config, None)
            .unwrap_or(next);
        next.leader = next.leader.filter(|leader| next.in_sync.contains(leader));
        // A removed replica deletes its log. Bump the leader epoch so that its old fetch position
        // does not count if it is added again.
        let removes_replica = state.replicas.iter().any(|id| !next.replicas.contains(id));
        let needs_new_epoch = removes_replica || next.leader != state.leader;
        if needs_new_epoch && next.leader_epoch == state.leader_epoch {
            next.leader_epoch = next.leader_epoch.next();
        }
        Ok(Some(state.change_to(next, key)))
    }
}
