//! ISR completeness: every replica in the ISR or ELR holds all committed records, fsynced unless
//! the topic has `durability=replicated`.

use std::collections::BTreeMap;

use highwater_metadata::state::SKIPPED_EPOCHS;
use highwater_metadata::{MetadataState, PartitionState};
use highwater_timeline::Subject;
use highwater_types::{BrokerId, TopicId, TopicIdPartition};

use super::commits::Commits;
use crate::cluster::replica::Replica;
use crate::exemption::Exemption;
use crate::history::{Failure, TopicPartition};
use crate::plan::Durability;
use crate::run::Run;

const PROPERTY: &str = "ISR completeness: ISR and ELR members hold all committed records";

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
        let topic_partition = (replica.node.number(), topic, partition);
        let before = self.progress.get(&topic_partition);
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
        self.progress.insert(topic_partition, now);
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
                let topic_partition = run.plan.partition(&topic.name, partition);
                let acks_before_fsync = topic_partition.is_some_and(|topic_partition| {
                    run.durability(topic_partition) == Durability::Replicated
                });
                let committed = commits.end(TopicIdPartition::new(topic.id, partition));
                if let Some(topic_partition) = topic_partition.filter(|_| committed > 0) {
                    check_lost_disks(truth, topic_partition, state)?;
                }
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
                        !acks_before_fsync && reached.is_proven && reached.synced < committed;
                    if reached.is_online && (reached.end < committed || lacks_sync) {
                        // The replica reports its loss as soon as it reaches a controller.
                        let has_failed_sync = topic_partition
                            .filter(|_| acks_before_fsync)
                            .is_some_and(|topic_partition| {
                                let losses = run.losses.borrow();
                                losses.has_failed_sync(
                                    topic_partition,
                                    member.0 as u8,
                                    reached.incarnation,
                                )
                            });
                        let exemptions = &run.exemptions;
                        if exemptions.excuses(Exemption::FailedFsyncInIsr, has_failed_sync) {
                            continue;
                        }
                        let ReplicaProgress { end, synced, .. } = *reached;
                        let BrokerId(member) = *member;
                        return Err(Failure::safety(
                            PROPERTY,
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

/// A broker has incarnation 0 from the commit that records the loss of its disk until it registers.
/// Meanwhile it is not in the ELR, even as an unverified member, unless the last complete replica was lost.
fn check_lost_disks(
    truth: &MetadataState,
    partition: TopicPartition,
    state: &PartitionState,
) -> Result<(), Failure> {
    let has_lost_disk = |id: &&BrokerId| truth.broker(**id).is_some_and(|it| it.incarnation == 0);
    match state.eligible.iter().find(has_lost_disk) {
        // A recovery or restore of the cluster also resets the incarnations of intact brokers.
        Some(id) if state.unclean_epoch.0 == 0 && state.leader_epoch.0 < SKIPPED_EPOCHS => {
            let what = format!(
                "broker {id} is known to have lost its disk, but is in the ELR of {partition}"
            );
            Err(Failure::safety(PROPERTY, what).about(partition))
        }
        _ => Ok(()),
    }
}
