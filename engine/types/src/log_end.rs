//! The log end offset of a replica, as its broker reports it to the controller after a crash.

use crate::{LeaderEpoch, Offset, TopicId};

/// The log end offset of the sender's replica of a partition that has no leader. Source: KIP-966.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEndReport {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The leader epoch in which the partition has no leader. The log does not grow in this epoch.
    pub leader_epoch: LeaderEpoch,
    /// The log end offset, or the first offset that the replica knows to be missing.
    pub end: Offset,
}
