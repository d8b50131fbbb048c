//! The errors of log operations. Each variant documents what the caller should do.

use highwater_record::Corrupt;
use highwater_runtime::{DiskError, DiskErrorKind};
use highwater_types::{LeaderEpoch, Offset, Position, SegmentNo, TopicId};

use crate::ProducerRejection;

/// A log could not be created, opened or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The disk reported an error. After `Full` nothing changed; after any other error the
    /// partition is offline until it is reopened.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory holds another topic of the same name. Delete it, then create the partition.
    #[error("directory {dir:?} holds topic {found}, expected {expected}")]
    OtherTopic {
        /// The partition's directory.
        dir: String,
        /// The topic id found in it.
        found: TopicId,
        /// The expected topic id.
        expected: TopicId,
    },
    /// A file of another partition of this topic was moved here. Restore the correct file, or
    /// replicate the log from another replica.
    #[error("file {file:?} belongs to partition {found}: move it back and restore the original")]
    OtherPartition {
        /// The segment file, or `partition.meta`.
        file: String,
        /// The partition that the file names.
        found: u32,
    },
    /// An earlier write or fsync failed. Reopen the log.
    #[error("the log went offline: {0}")]
    Failed(DiskError),
    /// The log is not empty and ends before the requested offset. Call [`crate::Log::reset_to`].
    #[error("offset {requested} is past the log end {end}")]
    PastEnd {
        /// The requested offset.
        requested: Offset,
        /// The log end offset.
        end: Offset,
    },
}

/// A batch was not appended. Nothing changed, except after [`AppendError::Failed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// The disk is full. The producer may retry once space is freed.
    #[error("no space for the batch: {0}")]
    Full(DiskError),
    /// This or an earlier write or fsync failed. Reopen the log; synced data stays readable.
    #[error("the log is offline: {0}")]
    Failed(DiskError),
    /// The producer's epoch or sequence number is inconsistent with its earlier batches.
    #[error(transparent)]
    Producer(#[from] ProducerRejection),
    /// The log has a newer leader epoch, so this broker is no longer the leader.
    #[error("leader epoch {requested} is stale: the log is at epoch {current}")]
    StaleEpoch {
        /// The newest epoch in the log.
        current: LeaderEpoch,
        /// The epoch of the append.
        requested: LeaderEpoch,
    },
}

impl AppendError {
    /// Classifies an I/O error of an append: `Full` changed nothing, any other takes the log
    /// offline.
    pub(crate) fn from_disk(error: DiskError) -> Self {
        if error.kind == DiskErrorKind::Full {
            Self::Full(error)
        } else {
            Self::Failed(error)
        }
    }
}

/// A follower failed to append fetched batches. The only possible change is a new active segment,
/// except after [`ReplicaError::Failed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// The fetched bytes are not valid batches, or were corrupted in transit. Positions are
    /// relative to the first byte received. Fetch again.
    #[error("the leader sent invalid records: {0}")]
    Corrupt(#[from] Corrupt),
    /// The bytes end inside a batch. Fetch them again.
    #[error("the leader's records end early, in the batch at byte {}", .at.0)]
    Torn {
        /// The position of that batch in the received bytes.
        at: Position,
    },
    /// A batch does not start at the end of the previous batch, or at the log end. Fetch again from
    /// the log end offset.
    #[error("the leader sent offset {found}, expected {expected}")]
    UnexpectedOffset {
        /// The expected offset.
        expected: Offset,
        /// The batch's base offset, or the start offset of its segment.
        found: Offset,
    },
    /// A batch has an older epoch than the preceding record, so this log has diverged from the
    /// leader's. Request the divergence point from the leader.
    #[error("the leader sent epoch {found} after epoch {known}")]
    OldEpoch {
        /// The newest epoch before the batch.
        known: LeaderEpoch,
        /// The batch's epoch.
        found: LeaderEpoch,
    },
    /// A batch has a newer epoch than the followed leader, so a later leader wrote it
    /// (KAFKA-18991). Discard the response.
    #[error("the leader of epoch {epoch_max} sent a batch of the newer epoch {found}")]
    NewEpoch {
        /// The epoch of the followed leader.
        epoch_max: LeaderEpoch,
        /// The batch's epoch.
        found: LeaderEpoch,
    },
    /// The batches exceed the limits of one segment, although a leader reads them from one.
    #[error("the leader sent {bytes} bytes, which exceed the limits of one segment")]
    TooLarge {
        /// The number of bytes received.
        bytes: usize,
    },
    /// A truncation of this log is not durable yet, so after a crash old records could reappear
    /// before the new ones. Run the job from [`crate::Log::begin_sync`], then retry.
    #[error("the log was truncated and has not been synced since")]
    Unsynced,
    /// The disk is full. Retry once space is freed.
    #[error("no space for the leader's records: {0}")]
    Full(DiskError),
    /// This or an earlier write or fsync failed. Reopen the log.
    #[error("the log is offline: {0}")]
    Failed(DiskError),
}

/// The reason why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The offset is not in the log. The reader must reset its position.
    #[error("offset {requested} is outside of the log [{start}, {end}]")]
    OutOfRange {
        /// The requested offset.
        requested: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// Stored data is corrupt. The rest of the partition is still served.
    #[error("{file:?} is corrupt: {corrupt}")]
    Corrupt {
        /// The segment.
        segment: SegmentNo,
        /// Its file.
        file: String,
        /// The position and kind of the corruption.
        corrupt: Corrupt,
    },
    /// The segment file ends before records that it should contain.
    #[error("{file:?} ends at byte {at}, before offset {offset}")]
    Missing {
        /// The segment.
        segment: SegmentNo,
        /// Its file.
        file: String,
        /// The position at which the stored batches end.
        at: u64,
        /// The first missing offset.
        offset: Offset,
    },
    /// Corruption hides which transactions in `[from, end)` were aborted. Retry after the segment
    /// is repaired, or read at `read_uncommitted`.
    #[error(
        "{file:?} is corrupt, so it is unknown which transactions between offsets {from} and {end} \
         were aborted"
    )]
    TransactionsUnknown {
        /// The corrupt segment.
        segment: SegmentNo,
        /// Its file.
        file: String,
        /// The first affected offset.
        from: Offset,
        /// The offset after the last affected one.
        end: Offset,
    },
    /// An I/O error. A later read may succeed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}

impl ReadError {
    /// The error for a frame of `file` that cannot be decoded.
    pub(crate) fn of_frame(segment: SegmentNo, file: String, corrupt: Corrupt) -> Self {
        if corrupt.is_unknown_format() {
            return DiskError::unknown_format(&file).into();
        }
        Self::Corrupt {
            segment,
            file,
            corrupt,
        }
    }
}
