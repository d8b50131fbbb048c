//! The requests with which replicas fetch and repair their logs.

use bytes::Bytes;
use highwater_codec::{encoded, tagged};
use highwater_types::{
    CompactionState, FetchResult, LeaderEpoch, Offset, ReplicaPosition, SegmentNo, TopicId,
    TopicIdPartition,
};

use crate::message;

message! {
    /// A follower's fetch request for many partitions. The leader remembers the positions sent over
    /// each connection, so a request lists only new and changed ones, like an incremental fetch in
    /// Kafka. The leader delays the response until it has something to return or the wait time
    /// expires, and omits partitions with nothing to return.
    #[derive(Default)]
    key 20, version 1: ReplicaFetch {
        /// Approximate limit on the record bytes in the response; a single batch may exceed it.
        pub bytes_max: u32,
        /// The same limit for the partitions that the follower's replication throttle applies to. With
        /// 0 they are left out; `u32::MAX` means that no rate is set.
        pub throttled_bytes_max: u32,
        /// How long the leader may wait for new data, in milliseconds.
        pub wait_ms: u32,
        /// New and changed positions.
        pub positions: Vec<ReplicaPosition>,
        /// Partitions that the sender no longer follows.
        pub forgotten: Vec<TopicIdPartition>,
    } -> Vec<PartitionFetchResponse>;

    /// A request for raw bytes of a segment. Only a segment with the same number and offset range
    /// matches. The response has at most 1 MiB of the file, and is empty at its end.
    #[derive(Copy)]
    key 21, version 1: SegmentFetch {
        /// The topic.
        pub topic: TopicId,
        /// The partition.
        pub partition: u32,
        /// The segment's number.
        pub no: SegmentNo,
        /// The segment's start offset.
        pub start: Offset,
        /// The start offset of the next segment.
        pub end: Offset,
        /// The file position of the first requested byte.
        pub at: u64,
    } -> Chunk;

    /// Requests records that the sender lost, regardless of the receiver's segment boundaries. The
    /// response has about 1 MiB of whole stored batches, at least one, and is empty at the log end.
    key 22, version 1: FetchRecords {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The base offset of the first requested batch.
        pub from: Offset,
    } -> Chunk;

    /// Like [`FetchRecords`], if the log of the sender or the receiver is compacted.
    key 23, version 1: FetchCompactedRecords {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// An offset in the first requested batch.
        pub from: Offset,
        /// Below this offset, the receiver removes aborted records and clears the transactional
        /// flag of committed ones.
        pub resolve_below: Offset,
    } -> CompactedRecords;
}

encoded! {
    /// One partition's part of the response to a follower fetch.
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct PartitionFetchResponse {
        /// The topic.
        pub topic: TopicId,
        /// The partition.
        pub partition: u32,
        /// The leader epoch of the position that this responds to. A follower ignores a response for
        /// another epoch.
        pub leader_epoch: LeaderEpoch,
        /// The result of the fetch.
        pub result: FetchResult,
        /// The bytes of [`FetchResult::Records`] are compressed blocks (`docs/format/peer.md`).
        pub is_compressed: bool,
    }
}

/// The response to [`SegmentFetch`] and [`FetchRecords`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Chunk {
    /// The requested bytes.
    Bytes(Bytes),
    /// The receiver's log is compacted: send [`FetchCompactedRecords`].
    Compacted,
}

tagged!(Chunk {
    1 Bytes(bytes),
    2 Compacted,
});

encoded! {
    /// The response to [`FetchCompactedRecords`].
    #[derive(Clone, Debug, PartialEq, Eq)]
    pub struct CompactedRecords {
        /// The compaction state of the batches.
        pub compaction: CompactionState,
        /// About 1 MiB of whole stored batches; none if their transaction is still open.
        pub bytes: Bytes,
    }
}

message! {
    /// Tells a leader what the retention budget of a follower requires.
    key 24, version 2: ReportBudget(pub Vec<ReplicaBudget>) -> ();
}

encoded! {
    /// What the retention budget of one broker requires of a partition.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ReplicaBudget {
        /// The partition.
        pub partition: TopicIdPartition,
        /// The replica's leader epoch. A leader in another epoch ignores the rest.
        pub leader_epoch: LeaderEpoch,
        /// The segments below this offset do not fit.
        pub delete_before: Offset,
        /// The segments below this offset are the next to be deleted.
        pub warn_before: Offset,
        /// The size at which the active segment must roll.
        pub segment_bytes: u64,
        /// The whole budget, from which the leader derives how quickly it must react.
        pub budget_bytes: u64,
        /// Whether publishers must wait until the broker has freed space.
        pub is_throttled: bool,
        /// Whether the broker has no room for what the other replicas keep, and must leave the ISR.
        pub exceeds_volume: bool,
    }
}
