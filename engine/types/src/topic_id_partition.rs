//! The identity of a partition.

use crate::TopicId;

/// A partition by topic id, so it differs from that of a deleted topic with the same name. Ordered
/// by topic id, then by index. Source: KIP-516.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicIdPartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition's index, from 0.
    pub partition: u32,
}

impl TopicIdPartition {
    /// The partition with the index `partition` of `topic`.
    #[must_use]
    pub const fn new(topic: TopicId, partition: u32) -> Self {
        Self { topic, partition }
    }
}
