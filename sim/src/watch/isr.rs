//! ISR completeness: every replica in the ISR or ELR holds all committed records, fsynced unless
//! the topic has `durability=replicated`.

use std::collections::BTreeMap;

use highwater_metadata::MetadataState;
use highwater_timeline::Subject;
use highwater_types::{BrokerId, TopicId, TopicIdPartition};

use super::commits::Commits;
use crate::cluster::replica::Replica;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::plan::Durability;
use crate::run::Run;

/// The progress of one replica.
#[derive(Clone, Copy)]
struct ReplicaProgress {
    incarnation: u64,
    end: u64,
    synced: u64,
    /// Whether the replica was seen fully fsynced in this incarnation. Until then its fsynced
    /// offset may be too low, because recovery cannot prove that all recovered records are durable.
    is_proven: bool,
    is_online: bool,
    /// The round in which the replica was last observed. A broker that is down is not observed.
    round: u64,
}

/// The progress of every replica.
#[derive(Default)]
pub struct InSync {
    progress: BTreeMap<(u8, TopicId, u32), ReplicaProgress>,
    round: u64,
}

impl InSync {
    /// Records the progress of `replica`.
    pub fn observe(&mut self, replica: &Replica<'_>) {
        let TopicIdPartition { topic, partition } = replica.key;
        let incarnation = replica.incarnation;
        let place = (replica.node.number(), topic, partition);
        let before = self.progress.get(&place);
        let was_proven =
            before.is_some_and(|before| before.is_proven && before.incarnation == incarnation);
        let now = ReplicaProgress {
            incarnation,
            end: replica.offsets.end,
            synced: replica.synced,
            is_proven: replica.is_online && (was_proven || replica.synced == replica.offsets.end),
            is_online: replica.is_online,
            round: self.round,
        };
        self.progress.insert(place, now);
    }

    /// Compares all replicas with the newest metadata.
    ///
    /// # Errors
    /// A replica in the ISR or ELR is missing committed records.
    pub fn check(
        &mut self,
        run: &Run,
        truth: &MetadataState,
        commits: &Commits,
    ) -> Result<(), Failure> {
        let look = self.round;
        self.round += 1;
        for topic in truth.topics() {
            for (state, partition) in topic.partitions.iter().zip(0..) {
                let place = run.plan.place(&topic.name, partition);
                let from_memory =
                    place.is_some_and(|place| run.durability(place) == Durability::Replicated);
                let committed = commits.end(TopicIdPartition::new(topic.id, partition));
                for member in state.in_sync.iter().chain(&state.eligible) {
                    // It cannot be elected, and is checked as soon as it can.
                    if !state.is_verified(*member) {
                        continue;
                    }
                    let known = truth.broker(*member).map(|known| known.incarnation);
                    let reached = self.progress.get(&(member.0 as u8, topic.id, partition));
                    let is_current = |one: &&ReplicaProgress| {
                        Some(one.incarnation) == known && one.round == look
                    };
                    let Some(reached) = reached.filter(is_current) else {
                        continue;
                    };
                    let lacks_sync =
                        !from_memory && reached.is_proven && reached.synced < committed;
                    if reached.is_online && (reached.end < committed || lacks_sync) {
                        // The replica reports its loss as soon as it reaches a controller.
                        let has_failed_sync = place.filter(|_| from_memory).is_some_and(|place| {
                            let losses = run.losses.borrow();
                            losses.has_failed_sync(place, member.0 as u8, reached.incarnation)
                        });
                        let exemptions = &run.exemptions;
                        if exemptions.excuses(Exemption::FailedFsyncInIsr, has_failed_sync) {
                            continue;
                        }
                        let ReplicaProgress { end, synced, .. } = *reached;
                        let BrokerId(member) = *member;
                        return Err(Failure::safety(
                            "ISR completeness: ISR and ELR members hold all committed records",
                            format!(
                                "{}-{partition} is committed up to offset {committed}, but the log \
                                 of broker {member} ends at {end} and is fsynced up to {synced}; \
                                 ISR {:?}, ELR {:?}",
                                topic.name, state.in_sync, state.eligible
                            ),
                        )
                        .about(
                            Subject::default().partition(format!("{}-{partition}", topic.name)),
                        ));
                    }
                }
            }
        }
        Ok(())
    }
}
