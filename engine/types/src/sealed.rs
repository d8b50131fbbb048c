//! The cluster metadata that describes a sealed segment.

use crate::{LeaderEpoch, Offset, SegmentNo, TopicId};

/// The range, size and checksum of a sealed segment on the partition leader. Replicas are
/// byte-identical, so each can be verified against it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealedSegment {
    /// The segment number.
    pub no: SegmentNo,
    /// The segment's start offset (inclusive).
    pub start: Offset,
    /// The start offset of the next segment; greater than `start`.
    pub end: Offset,
    /// The size in bytes, including the header. Positions in a segment fit in 32 bits.
    pub bytes: u32,
    /// The CRC-32C of the whole segment.
    pub crc: u32,
}

impl SealedSegment {
    /// Whether a segment with this number, start and end must be byte-identical to this one. A
    /// replica that truncated its log may hold the same records in a segment with a different
    /// header.
    #[must_use]
    pub fn is(&self, no: SegmentNo, start: Offset, end: Offset) -> bool {
        (self.no, self.start, self.end) == (no, start, end)
    }

    /// Whether the offset ranges of the two segments overlap.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.start < other.end && other.start < self.end
    }
}

/// A leader's report of its partition's sealed segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedReport {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: u32,
    /// The sender's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The leader's log start offset.
    pub start: Offset,
    /// New sealed segments, in order.
    pub segments: Vec<SealedSegment>,
}
