//! The engine's basic types: newtypes for all numbers that could be confused with each other.

mod ids;
mod offset;
mod replica;
mod sealed;

pub use ids::{
    BrokerId, LeaderEpoch, ProducerEpoch, ProducerId, SegmentNo, TopicId, TopicPartition,
};
pub use offset::{Offset, Position};
pub use replica::{ReplicaPosition, SegmentPlace};
pub use sealed::SealedSegment;
