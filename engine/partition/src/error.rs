//! The errors with which a partition rejects a request. The broker maps them to wire error codes.

use highwater_log::{AppendError, ReadError};
use highwater_types::{LeaderEpoch, Offset};

use crate::Offsets;

/// Why a batch was not appended.
#[derive(Debug, thiserror::Error)]
pub enum ProduceError {
    /// The log rejected the batch.
    #[error(transparent)]
    Log(#[from] AppendError),
    /// This broker is not the leader. Refresh metadata.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The ISR is too small for acks=all. Nothing was written; retry.
    #[error("{in_sync} replicas are in sync, and min.insync.replicas is {min}")]
    NotEnoughReplicas {
        /// The ISR size.
        in_sync: usize,
        /// The required ISR size.
        min: usize,
    },
    /// The partition is offline while it recovers from a disk failure. Retry.
    #[error("the partition is offline: {0}")]
    Offline(String),
    /// The batch is transactional, and its transaction is not verified or has ended since. Verify
    /// it again: see [`crate::Partition::begin_verification`].
    #[error(
        "the transaction coordinator has not confirmed that the partition is in the transaction"
    )]
    Unverified,
    /// Only a link appends to the partition, until the link is promoted. Do not retry.
    #[error("the topic is read-only, because a link mirrors it from another cluster")]
    Mirrored,
    /// The marker belongs to a transaction that has ended before. Do not send it again.
    #[error("the producer has begun a later transaction")]
    LateMarker,
}

/// Why an appended batch will not be acknowledged. It may or may not stay in the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AckError {
    /// A write or sync failed. Retry; if the batch survived, an idempotent producer's retry is
    /// deduplicated.
    #[error("the disk failed before the batch was durable: {0}")]
    Storage(String),
    /// Leadership was lost before the whole ISR had the batch. Refresh metadata and retry.
    #[error("leadership was lost before the batch was acknowledged")]
    NotLeader,
    /// This broker is isolated and another may be the leader by now. Refresh metadata from another
    /// broker and retry.
    #[error("this broker is isolated from the cluster and no follower is fetching from it")]
    Isolated,
    /// The ISR became too small after the append. The batch is in the log; an idempotent producer's
    /// retry is deduplicated. Kafka: NOT_ENOUGH_REPLICAS_AFTER_APPEND.
    #[error(
        "appended, but only {in_sync} replicas are in sync now, and min.insync.replicas is {min}"
    )]
    NotEnoughReplicas {
        /// The ISR size.
        in_sync: usize,
        /// The required ISR size.
        min: usize,
    },
    /// The partition was deleted after the append.
    #[error("the partition was deleted")]
    Deleted,
}

/// Why an offset cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum OffsetError {
    /// The offset is outside `[start, end]`. The client applies `auto.offset.reset`.
    #[error("offset {asked} is outside [{start}, {end}]")]
    OutOfRange {
        /// The requested offset.
        asked: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset, or the high watermark for DeleteRecords.
        end: Offset,
    },
    /// The request's leader epoch is stale. Refresh metadata. Kafka: FENCED_LEADER_EPOCH.
    #[error("epoch {asked} is older than {current}")]
    Fenced {
        /// The caller's epoch.
        asked: LeaderEpoch,
        /// This broker's epoch.
        current: LeaderEpoch,
    },
    /// The request's leader epoch is newer than this broker's. Retry. Kafka: UNKNOWN_LEADER_EPOCH.
    #[error("epoch {asked} is newer than {current}")]
    UnknownEpoch {
        /// The caller's epoch.
        asked: LeaderEpoch,
        /// This broker's epoch.
        current: LeaderEpoch,
    },
    /// DeleteRecords timed out waiting for an ISR member to advance its log start offset. Retry.
    #[error("an in-sync replica still has the deleted records")]
    DeleteNotReplicated,
    /// This broker is not the leader. Refresh metadata.
    #[error("this broker does not lead the partition")]
    NotLeader,
    /// The records are deleted on the leader, but a replica that may become leader still has them.
    /// Retry later.
    #[error("an in-sync replica still has records that the leader has deleted")]
    DeletedOnLeaderOnly(Offsets),
    /// The log cannot be read: corrupt bytes or a failed disk.
    #[error(transparent)]
    Log(#[from] ReadError),
    /// The records are corrupt on this broker, and their segment is being repaired from another
    /// replica. Retry.
    #[error("{0}; the segment is being repaired from another replica")]
    Corrupt(ReadError),
    /// The partition is offline after a disk failure: retry.
    #[error("the partition is offline: {0}")]
    Offline(String),
    /// The high watermark is not known yet, because recovered records are still being synced or a
    /// new leader is waiting for its followers. Retry shortly.
    #[error("the high watermark is not known yet (the log ends at offset {})", .0.end)]
    HighWatermarkUnknown(Offsets),
    /// The partition was deleted: refresh metadata.
    #[error("the partition was deleted")]
    Deleted,
}
