//! The requests with which a broker appends and reads on a partition's leader, for its front ends.

use bytes::Bytes;
use highwater_codec::{encoded, tagged};
use highwater_types::{
    FenceEpoch, Offset, ProducerIdAndEpoch, RoutingEpoch, TopicId, TopicIdPartition,
};

use crate::message;

message! {
    /// Asks a partition's leader to append a batch with acks=all.
    key 30, version 1: Append {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// One stored batch, with the CRCs of this partition and any base offset.
        pub batch: Bytes,
        /// Whether the batch may use the disk's reserve, because no client can send it again.
        pub uses_reserve: bool,
    } -> AppendOutcome;

    /// Like [`Append`], for the records of the sender's client connections. The leader appends them
    /// only if it knows the fencing `known`, and the sender was not fenced after `admitted`.
    key 30, version 2: AppendForClients {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// As in [`Append`].
        pub batch: Bytes,
        /// The sender's fence epoch when it last knew that the connections were not replaced.
        pub admitted: FenceEpoch,
        /// The latest fence epoch in the sender's metadata.
        pub known: FenceEpoch,
    } -> AppendOutcome;

    /// Like [`Append`], for a caller that does not retry and needs the offset. The response
    /// is the base offset, or the reason why the batch was not acknowledged. It may be in the log
    /// then.
    key 31, version 1: AppendOnce {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// As in [`Append`].
        pub batch: Bytes,
    } -> Result<Offset, String>;

    /// Like [`AppendOnce`], but only if the batch gets this offset. The response is `None` if the log
    /// ends elsewhere; nothing was appended then.
    key 36, version 1: AppendAt {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The log end offset up to which the caller has read.
        pub offset: Offset,
        /// As in [`Append`].
        pub batch: Bytes,
    } -> Option<Result<Offset, String>>;

    /// Reads committed batches from a partition's leader.
    key 32, version 1: Read {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The first batch contains this offset.
        pub from: Offset,
        /// Limit on the bytes of the response; a single batch may exceed it.
        pub bytes_max: u32,
        /// How long the leader may wait for records, in milliseconds.
        pub wait_ms: u32,
    } -> ReadOutcome;

    /// Requests the log end offset of a partition's leader, once that offset is committed, or the
    /// last stable offset if that is lower. The response also has the leader's routing epoch.
    key 33, version 1: CommittedEnd(pub TopicIdPartition) -> (Offset, RoutingEpoch);

    /// Asks a partition's confirmed leader for the next sequence number of a producer, once the
    /// producer's batches are committed. The response is 0 if the leader has no batch of that
    /// producer epoch.
    key 34, version 1: NextSequence {
        /// The topic and partition.
        pub partition: TopicIdPartition,
        /// The producer.
        pub producer: ProducerIdAndEpoch,
    } -> i32;

    /// Asks a leader where reads of its partitions start and end. The response is in request order
    /// and as of before the wait, with `None` for a partition that the receiver does not lead.
    key 35, version 1: SeekQuery {
        /// The topic.
        pub topic: TopicId,
        /// The partitions, each with the position to resolve.
        pub partitions: Vec<(u32, SeekTarget)>,
        /// Whether the caller reads the newest records first.
        pub is_backward: bool,
        /// How long the leader may wait until a partition has a record at its position, in ms.
        pub wait_ms: u32,
    } -> Vec<Option<SeekResult>>;
}

/// The response to [`Append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendOutcome {
    /// The batch is committed.
    Committed,
    /// The confirmed leader lacks the producer's previous batch.
    SequenceGap,
    /// The batch has an old routing epoch or fence epoch, and no leader will append it any more. An
    /// earlier attempt may have stored it: the value is the response to [`NextSequence`] for its
    /// producer.
    Fenced(i32),
}

tagged!(AppendOutcome {
    1 Committed,
    2 SequenceGap,
    3 Fenced(next_sequence),
});

/// The response to [`Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadOutcome {
    /// Whole stored batches; none if the wait time expired.
    Batches(Bytes),
    /// The offset is outside the log.
    OutOfRange {
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
}

tagged!(ReadOutcome {
    1 Batches(bytes),
    2 OutOfRange { start, end },
});

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeekTarget {
    /// This offset. Below the log it stands for the log start offset, and above it for the end.
    Offset(Offset),
    /// The last stable offset.
    End,
    /// The first record with at least this timestamp, in ms; the end if there is none.
    Time(i64),
    /// The first offset on the leader's disk. Earlier ones may be in the object store.
    LocalStart,
}

tagged!(SeekTarget {
    1 Offset(offset),
    2 End,
    3 Time(timestamp),
    4 LocalStart,
});

encoded! {
    /// A resolved [`SeekTarget`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct SeekResult {
        /// The position.
        pub offset: Offset,
        /// The last stable offset. It may be below `offset`.
        pub end: Offset,
        /// The first timestamp of the batch at `offset`, or with [`SeekQuery::is_backward`] the largest
        /// of the batch before `end`. `None` if there is no such batch, or reading it takes too long.
        pub timestamp: Option<i64>,
    }
}
