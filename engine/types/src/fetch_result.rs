//! What a leader returns to a follower for one partition.

use bytes::Bytes;

use crate::{CleanOffsets, CompactionState, LeaderEpoch, Offset, ProducerId, SegmentBoundary};

/// The leader's response to a follower fetch for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchResult {
    /// Records from the follower's log end offset on. Without records, it carries new watermarks or
    /// a segment roll.
    Records {
        /// The follower's fetch offset.
        from: Offset,
        /// The leader's segment that holds `bytes`; its active segment when `bytes` is empty.
        segment: SegmentBoundary,
        /// The leader's high watermark.
        high_watermark: Offset,
        /// The leader's log start offset.
        log_start: Offset,
        /// The compaction state of the leader's log.
        compaction: CompactionState,
        /// How far all replicas are compacted.
        replicas_clean: CleanOffsets,
        /// Whole batches, exactly as in the leader's segment file. May be empty.
        bytes: Bytes,
    },
    /// The follower's log has diverged. Carries the leader's largest epoch at or below the
    /// follower's latest one, and its end offset on the leader (KIP-595 `DivergingEpoch`).
    Diverged(EpochEnd),
    /// The fetch offset is outside the leader's log, or the leader does not know the follower's
    /// latest epoch.
    OutOfRange {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's log end offset.
        end: Offset,
    },
    /// The partition was deleted, or the follower's leader epoch is stale.
    NotLeader,
    /// The leader cannot read the records now.
    Unavailable,
    /// The producer state that the follower has requested.
    Producers(ProducerPage),
    /// The follower must discard its compacted log and fetch it again. It is in neither the ISR nor
    /// the ELR.
    Restart {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's [`CompactionState::restart_epoch`].
        restart_epoch: LeaderEpoch,
    },
}

/// The leader's state of a range of producer ids, as of the follower's fetch offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerPage {
    /// The first id of the range.
    pub from: ProducerId,
    /// The first id of the next page; `None` for the last page.
    pub next: Option<ProducerId>,
    /// The producers and their open transactions, encoded as a producer snapshot.
    pub snapshot: Bytes,
}

/// The end offset of a leader epoch, as in an OffsetsForLeaderEpoch response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch in the log that is not greater than the requested one.
    pub epoch: LeaderEpoch,
    /// The offset after its last record.
    pub end_offset: Offset,
}
