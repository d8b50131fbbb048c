//! A partition's leader asks to change the in-sync replicas, by compare and set.
//! Source: KIP-497, KIP-903.

use highwater_types::{BrokerId, LeaderEpoch, TopicId};
use thiserror::Error;

use super::MetadataState;
use super::elect::{ElectionContext, Standing};
use super::record::{MetadataRecord, PartitionState};

/// The leader's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InSyncChange {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The epoch in which the sender leads.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of the state that the leader wants to change.
    pub partition_epoch: u32,
    /// The new in-sync replicas, each with the incarnation in which it caught up, or 0 if
    /// it was in sync all along. A leader that is not among them resigns. If there are none, its
    /// disk may have lost records that others have.
    pub in_sync: Vec<(BrokerId, u64)>,
}

impl InSyncChange {
    /// Whether `leader`, which asks for this change, resigns.
    fn resigns(&self, leader: BrokerId) -> bool {
        self.in_sync.iter().all(|(broker, _)| *broker != leader)
    }
}

/// Why the in-sync replicas stay as they are (kafka rule 45).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AlterRefused {
    /// No such partition: it was deleted.
    #[error("there is no such partition")]
    Unknown,
    /// The sender does not lead in this epoch: newer metadata is on its way to it.
    #[error("the leadership is over")]
    Fenced,
    /// The state has changed since: newer metadata is on its way to the sender.
    #[error("the partition has changed since")]
    Outdated,
    /// A member may not be in sync now: ask again later.
    #[error("a member is fenced, leaving, or started anew since it caught up")]
    Ineligible,
}

impl MetadataState {
    /// The record for `change`, which `sender` asks for; `None` if nothing changes.
    ///
    /// # Errors
    /// [`AlterRefused`]; nothing changes.
    pub fn alter_in_sync(
        &self,
        sender: BrokerId,
        change: &InSyncChange,
        rulers: &ElectionContext<'_>,
    ) -> Result<Option<MetadataRecord>, AlterRefused> {
        let topic = self
            .topic_by_id(change.topic)
            .ok_or(AlterRefused::Unknown)?;
        let state = topic
            .partitions
            .get(change.partition as usize)
            .ok_or(AlterRefused::Unknown)?;
        if state.leader != Some(sender) || state.leader_epoch != change.leader_epoch {
            return Err(AlterRefused::Fenced);
        }
        if state.partition_epoch != change.partition_epoch {
            return Err(AlterRefused::Outdated);
        }
        if change.resigns(sender) {
            let (rules, from_memory) = ((rulers.topic)(topic), (rulers.from_memory)(topic));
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
            return Err(AlterRefused::Ineligible);
        }
        for (broker, incarnation) in &change.in_sync {
            let joins = !state.in_sync.contains(broker);
            let current = self.broker(*broker).map(|broker| broker.incarnation);
            let same_start = current == Some(*incarnation) || (!joins && *incarnation == 0);
            // A member that restarted is out of sync until it has caught up again (KIP-903).
            if !same_start || (joins && !(rulers.standing)(*broker).stays()) {
                return Err(AlterRefused::Ineligible);
            }
        }
        let mut next = state.clone();
        let (min, unclean) = (rulers.topic)(topic);
        next.in_sync = in_sync;
        if next.in_sync.len() < min.min(next.replica_count_before_move()) {
            // Too few stay to commit anything, so those that leave hold everything committed
            // until enough are back.
            let left = state.in_sync.iter().chain(&state.eligible).copied();
            next.eligible = left.filter(|b| !next.in_sync.contains(b)).collect();
            next.eligible.sort_unstable();
            next.eligible.dedup();
        } else {
            next.eligible.clear();
        }
        next.note_last_known(state);
        if next == *state {
            return Ok(None);
        }
        // The change may complete a reassignment, too.
        let settled = next.settled(rulers.standing, (min, unclean), None);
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

/// The partition's new state after its leader resigned: another complete replica leads.
///
/// If no other complete replica is alive, the leader's disk decides. If acknowledged means synced,
/// the disk still has everything committed: the leader goes on in a new epoch, in which followers
/// find where their logs differ from its log. If records are acknowledged from memory
/// (`from_memory`), the leader may have lost records that others have. The partition then waits for
/// one of them, and the leader goes on only if no other replica is complete.
///
/// A leader `is_complete` if it resigns for another reason. Then it stays eligible while too few
/// replicas are in sync: the heir may be gone already, with what it had in memory.
fn resigned(
    state: &PartitionState,
    (leader, is_complete): (BrokerId, bool),
    rulers: &ElectionContext<'_>,
    rules: (usize, bool),
    from_memory: bool,
) -> Result<PartitionState, AlterRefused> {
    let mut heirs = state.clone();
    heirs.in_sync.retain(|member| *member != leader);
    if heirs.in_sync.is_empty() {
        heirs.in_sync = std::mem::take(&mut heirs.eligible);
    }
    let complete = heirs.in_sync.iter().chain(&heirs.eligible);
    let standings: Vec<Standing> = complete.map(|member| (rulers.standing)(*member)).collect();
    let is_there = |standing: &Standing| standing.stays() || *standing == Standing::Leaving;
    if is_complete {
        heirs.eligible.push(leader);
    }
    let next = if standings.iter().any(is_there) {
        heirs
    } else if standings.contains(&Standing::Silent) {
        // The controller soon knows which brokers are alive; the leader asks again.
        return Err(AlterRefused::Ineligible);
    } else if from_memory && !standings.is_empty() {
        heirs
    } else {
        state.clone()
    };
    let next = next.settled(rulers.standing, rules, Some(leader));
    Ok(next.expect("the leadership ended"))
}

#[cfg(test)]
mod tests;
