//! Follower fetch positions, and the segment boundaries that leaders send to followers.

use crate::{CleanOffsets, CompactionState, LeaderEpoch, Offset, ProducerId, SegmentNo, TopicId};

/// The per-partition state that a follower reports to its leader in a follower fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaPosition {
    /// The topic id.
    pub topic: TopicId,
    /// The partition index.
    pub partition: u32,
    /// The epoch of the leader that the follower is fetching from.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end offset, which is also the fetch offset.
    pub end: Offset,
    /// All records below this offset are durable on the follower.
    pub synced: Offset,
    /// The latest leader epoch in the follower's log; `None` for an empty log that never had one.
    pub last_epoch: Option<LeaderEpoch>,
    /// The start offset of the follower's active segment; shows whether the leader has rolled
    /// since.
    pub segment_start: Offset,
    /// The smallest segment number that the follower's next segment may have.
    pub next_segment: SegmentNo,
    /// The follower's high watermark.
    pub high_watermark: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// The compaction state of the follower's log.
    pub compaction: CompactionState,
    /// What the leader last told the follower about the compaction of all replicas.
    pub replicas_clean: CleanOffsets,
    /// The follower may lack the state of the producers from this id on, and requests it.
    pub missing_producers: Option<ProducerId>,
    /// The follower cannot repair its compacted log, and requests [`crate::FetchResult::Restart`].
    pub requests_restart: bool,
}

impl ReplicaPosition {
    /// Whether the follower lost the head of its log and is requesting the leader's log start
    /// offset. It signals this with a high watermark below its log start offset, which an intact
    /// log never has.
    #[must_use]
    pub fn requests_log_start(&self) -> bool {
        self.high_watermark < self.log_start
    }
}

/// Identifies a segment of the leader's log. Followers roll at the same offsets as the leader and
/// write identical segment headers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentBoundary {
    /// The segment number.
    pub no: SegmentNo,
    /// The segment's start offset.
    pub start: Offset,
    /// When the leader created the segment, in wall-clock ms.
    pub created_ms: i64,
}
