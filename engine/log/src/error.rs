//! What can go wrong with a log, by operation; each says who acts next.

use highwater_record::Corrupt;
use highwater_runtime::{DiskError, DiskErrorKind};
use highwater_types::{LeaderEpoch, Offset, Position, SegmentNo, TopicId};

use crate::ProducerRefusal;

/// A log could not be created, opened or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogError {
    /// The disk reported an error. After `Full` nothing changed; after any other error the
    /// partition is offline until it is reopened.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The folder holds another topic of the same name: delete it, then create the partition.
    #[error("folder {folder:?} holds topic {found}, expected {expected}")]
    OtherTopic {
        /// The partition's folder.
        folder: String,
        /// The topic id found in it.
        found: TopicId,
        /// The topic id that was asked for.
        expected: TopicId,
    },
    /// A segment is of another partition of this topic: somebody moved it here. Put the right one
    /// back, or copy the log from another replica.
    #[error("file {file:?} belongs to partition {found}: move it back, and the right one here")]
    OtherPartition {
        /// The segment's file.
        file: String,
        /// The partition that its header names.
        found: u32,
    },
    /// A file of a newer format: start the newer release that wrote it.
    #[error("file {file:?} has format version {version}, which this release does not know")]
    NewerFormat {
        /// The file.
        file: String,
        /// Its version.
        version: u8,
    },
    /// An earlier write or sync failed: reopen the log.
    #[error("the log went offline: {0}")]
    Failed(DiskError),
    /// The log holds records and ends before the asked offset: call [`crate::Log::restart`].
    #[error("offset {asked} is past the log end {end}")]
    PastEnd {
        /// The offset asked for.
        asked: Offset,
        /// The log end.
        end: Offset,
    },
}

/// A batch was not appended. Nothing changed, except after [`AppendError::Failed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppendError {
    /// No space; the producer may try again when some was freed.
    #[error("no space for the batch: {0}")]
    Full(DiskError),
    /// This or an earlier write or sync failed: reopen the log. Synced data stays readable.
    #[error("the log is offline: {0}")]
    Failed(DiskError),
    /// The producer's epoch or sequence does not fit what it wrote before.
    #[error(transparent)]
    Producer(#[from] ProducerRefusal),
    /// The log has records of a newer leader: this leadership is over.
    #[error("leader epoch {asked} is over: the log is at epoch {current}")]
    StaleEpoch {
        /// The newest epoch in the log.
        current: LeaderEpoch,
        /// The epoch of the append.
        asked: LeaderEpoch,
    },
}

impl AppendError {
    /// Sorts a disk's answer to an append: `Full` changed nothing, all else takes the log offline.
    pub(crate) fn of_disk(error: DiskError) -> Self {
        if error.kind == DiskErrorKind::Full {
            Self::Full(error)
        } else {
            Self::Failed(error)
        }
    }
}

/// A leader's batches were not appended. At most a new active segment was opened, except after
/// [`ReplicaError::Failed`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// The bytes are not valid batches, or were damaged on the way. Positions count from the first
    /// byte received. Fetch them again.
    #[error("the leader sent no records: {0}")]
    Corrupt(#[from] Corrupt),
    /// The bytes end inside a batch. Fetch them again.
    #[error("the leader's records end early, in the batch at byte {}", .at.0)]
    Torn {
        /// The position of that batch in the received bytes.
        at: Position,
    },
    /// A batch does not start where the one before it, or the log, ends. Fetch again from the log
    /// end.
    #[error("the leader sent offset {found} where {expected} follows")]
    NotNext {
        /// The offset that would follow.
        expected: Offset,
        /// The batch's base offset, or the start of the segment that it lies in.
        found: Offset,
    },
    /// A batch has an older epoch than the record before it: this log and the leader's have
    /// diverged. Ask the leader where.
    #[error("the leader sent epoch {found} behind epoch {known}")]
    OldEpoch {
        /// The newest epoch before the batch.
        known: LeaderEpoch,
        /// The batch's epoch.
        found: LeaderEpoch,
    },
    /// A batch has a newer epoch than the followed leader: a later leader wrote it (kafka rule 37).
    /// Drop the response.
    #[error("the leader of epoch {epoch_max} sent epoch {found}")]
    NewEpoch {
        /// The epoch of the followed leader.
        epoch_max: LeaderEpoch,
        /// The batch's epoch.
        found: LeaderEpoch,
    },
    /// The batches do not fit into one segment, although a leader reads them from one.
    #[error("the leader sent {bytes} bytes as of one segment")]
    TooLarge {
        /// How many bytes came.
        bytes: usize,
    },
    /// A restart or truncation of this log is not durable yet: after a crash, old records could
    /// reappear in front of these. Run the job of [`crate::Log::begin_sync`], then try again.
    #[error("the log started over and is not synced since")]
    Unsynced,
    /// No space; try again when some was freed.
    #[error("no space for the leader's records: {0}")]
    Full(DiskError),
    /// This or an earlier write or sync failed: reopen the log.
    #[error("the log is offline: {0}")]
    Failed(DiskError),
}

/// A read found no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The offset is not in the log: the reader resets its position.
    #[error("offset {asked} is outside of the log [{start}, {end}]")]
    OutOfRange {
        /// The offset asked for.
        asked: Offset,
        /// The log start.
        start: Offset,
        /// The log end.
        end: Offset,
    },
    /// Stored bytes are damaged. The rest of the partition is still served.
    #[error("{file:?} is damaged: {corrupt}")]
    Corrupt {
        /// The segment.
        segment: SegmentNo,
        /// Its file.
        file: String,
        /// Where the damage is, and what is wrong there.
        corrupt: Corrupt,
    },
    /// The segment's file lacks records that the log should have in it.
    #[error("{file:?} ends at byte {at}, before offset {offset}")]
    Missing {
        /// The segment.
        segment: SegmentNo,
        /// Its file.
        file: String,
        /// Where the stored batches end.
        at: u64,
        /// The first offset that is not there.
        offset: Offset,
    },
    /// The disk refuses; a later read may succeed.
    #[error(transparent)]
    Disk(#[from] DiskError),
}
