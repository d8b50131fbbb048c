//! A change of a partition's ISR, as its leader proposes it to the controller.

use crate::{BrokerId, LeaderEpoch, TopicId};

/// An AlterIsr request for one partition. Kafka: AlterPartition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The sender's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch that the change is based on.
    pub partition_epoch: u32,
    /// The proposed ISR, each member with the incarnation in which it caught up, or
    /// [`IsrChange::ALREADY_IN_ISR`]. A leader resigns by omitting itself. An empty list also means
    /// that its disk may have lost records that other replicas have.
    pub in_sync: Vec<(BrokerId, u64)>,
}

impl IsrChange {
    /// Stands for the incarnation of a member that is already in the ISR.
    pub const ALREADY_IN_ISR: u64 = 0;

    /// Whether the sender, `leader`, resigns with this change.
    pub fn resigns(&self, leader: BrokerId) -> bool {
        self.in_sync.iter().all(|(broker, _)| *broker != leader)
    }
}
