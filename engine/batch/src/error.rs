//! Validation errors for v2 record batches.

use super::Codec;

/// The reason why a batch is rejected. None of its records is stored.
///
/// Each variant names the Kafka error code that the Kafka front end maps it to.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The records field is empty: INVALID_RECORD.
    #[error("the records field is empty")]
    Empty,
    /// The input ends inside the batch: INVALID_RECORD.
    #[error("the batch is truncated: expected {claimed} bytes, got {present}")]
    Truncated {
        /// The batch's declared size, or the header size if the input is too short to hold a
        /// length.
        claimed: usize,
        /// The number of bytes present.
        present: usize,
    },
    /// The batch length is negative or shorter than a header: CORRUPT_MESSAGE.
    #[error("a batch length of {0} is too short")]
    Length(i32),
    /// A message set of magic 0 or 1: INVALID_RECORD.
    #[error("message format v{0} is not supported: use a client that produces v2 batches")]
    OldMagic(i8),
    /// An unknown magic byte: CORRUPT_MESSAGE.
    #[error("unknown magic byte {0}")]
    UnknownMagic(i8),
    /// A second batch for the same partition: INVALID_RECORD.
    #[error("a Produce request must contain exactly one batch per partition")]
    SecondBatch,
    /// A base offset other than 0: INVALID_RECORD.
    #[error("the base offset of a produced batch must be 0, but is {0}")]
    BaseOffset(i64),
    /// The batch exceeds `max.message.bytes`: MESSAGE_TOO_LARGE.
    #[error("a batch of {bytes} bytes exceeds max.message.bytes ({max})")]
    TooLarge {
        /// The size of the batch, in bytes.
        bytes: usize,
        /// The topic's `max.message.bytes`.
        max: usize,
    },
    /// CRC mismatch: CORRUPT_MESSAGE.
    #[error("batch CRC mismatch: computed {computed:08x}, header has {claimed:08x}")]
    Crc {
        /// The CRC in the batch header.
        claimed: u32,
        /// The CRC computed from the batch's bytes.
        computed: u32,
    },
    /// A control batch from a client: INVALID_RECORD.
    #[error("a client may not write control batches")]
    Control,
    /// The client set the delete horizon flag: INVALID_RECORD.
    #[error("a client may not set a delete horizon")]
    DeleteHorizon,
    /// The record count is zero, negative, or more than the bytes can hold: INVALID_RECORD.
    #[error("invalid record count {count} for {bytes} bytes of records")]
    RecordCount {
        /// The declared record count.
        count: i32,
        /// The size of the batch's records, in bytes.
        bytes: usize,
    },
    /// The last offset delta is not the record count minus one: INVALID_RECORD.
    #[error("last offset delta {last} does not match the record count {count}")]
    LastOffsetDelta {
        /// The declared last offset delta.
        last: i32,
        /// The declared record count.
        count: i32,
    },
    /// A producer id without a sequence: INVALID_RECORD.
    #[error("invalid base sequence {sequence} for producer {producer_id}")]
    Sequence {
        /// The producer id.
        producer_id: i64,
        /// The negative base sequence.
        sequence: i32,
    },
    /// Codecs 5 to 7: INVALID_RECORD.
    #[error("unknown compression codec {0}")]
    UnknownCodec(u16),
    /// zstd in a request version that does not support it: UNSUPPORTED_COMPRESSION_TYPE.
    #[error("zstd requires Produce version 7 or later")]
    ZstdUnsupported,
    /// Decompression failed: INVALID_RECORD.
    #[error("cannot decompress the {codec} batch: {why}")]
    Inflate {
        /// The batch's codec.
        codec: Codec,
        /// The error reported by the codec's library.
        why: InflateError,
    },
    /// The decompressed size exceeds the limit: MESSAGE_TOO_LARGE.
    #[error("the batch decompresses to more than {max} bytes: send smaller batches")]
    InflatedTooLarge {
        /// The limit.
        max: usize,
    },
    /// Bytes after the last record: INVALID_RECORD.
    #[error("{0} or more bytes after the last record")]
    TrailingBytes(usize),
    /// An invalid record: INVALID_RECORD.
    #[error("{0}")]
    Record(RecordError),
    /// Invalid timestamps: INVALID_TIMESTAMP, with the records' indexes. At most
    /// [`BatchError::TIMESTAMPS_MAX`] are listed.
    #[error("{} of the batch's timestamps are invalid, first: {}", .0.len(), .0[0])]
    Timestamps(Vec<RecordError>),
    /// Records without a key for a compacted topic: INVALID_RECORD, with the records' indexes. At
    /// most [`BatchError::TIMESTAMPS_MAX`] are listed.
    #[error("{}", .0[0])]
    NullKeys(Vec<RecordError>),
}

impl BatchError {
    /// Maximum number of records with invalid timestamps or keys that are listed.
    pub const TIMESTAMPS_MAX: usize = 100;

    /// Returns the records that caused the rejection, by index in the batch. As in Kafka, a batch
    /// that cannot be parsed lists none: it is invalid as a whole.
    #[must_use]
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            Self::Record(error) if !error.reason.is_parse_error() => std::slice::from_ref(error),
            Self::Timestamps(errors) | Self::NullKeys(errors) => errors,
            _ => &[],
        }
    }
}

/// An invalid record, which causes its whole batch to be rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("record {index}: {reason}")]
pub struct RecordError {
    /// The record's zero-based index in the batch.
    pub index: u32,
    /// Why the record is invalid.
    pub reason: RecordReason,
}

/// The reason why a record is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordReason {
    /// The input ends inside the record.
    #[error("the record is truncated")]
    Truncated,
    /// A varint longer than 5 bytes, or a varlong longer than 10.
    #[error("a varint is too long for its type")]
    Varint,
    /// A length that does not fit into the record.
    #[error("invalid length {0}")]
    Length(i32),
    /// A record without a key for a compacted topic.
    #[error("a compacted topic does not accept a record without a key")]
    NullKey,
    /// A header without a key.
    #[error("header {0} has a null key")]
    HeaderKey(u32),
    /// Bytes between the last header and the record's end.
    #[error("{0} trailing bytes after the headers")]
    AfterHeaders(usize),
    /// An offset delta other than the record's index.
    #[error("offset delta {0} does not match the record's index")]
    OffsetDelta(i32),
    /// The client set the timestamp type to LogAppendTime.
    #[error("a client may not set the timestamp type to LogAppendTime")]
    LogAppendTimeSet,
    /// A timestamp outside of the topic's bounds.
    #[error("timestamp {timestamp} is not within [{min}, {max}]")]
    Timestamp {
        /// The record's timestamp.
        timestamp: i64,
        /// The smallest accepted timestamp.
        min: i64,
        /// The largest accepted timestamp.
        max: i64,
    },
}

impl RecordReason {
    fn is_parse_error(self) -> bool {
        use RecordReason::{AfterHeaders, HeaderKey, Length, Truncated, Varint};
        matches!(
            self,
            Truncated | Varint | Length(_) | HeaderKey(_) | AfterHeaders(_)
        )
    }
}

/// A decompression error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InflateError {
    /// The codec's library rejected the data.
    #[error("invalid data")]
    Invalid,
    /// The compressed data is truncated.
    #[error("truncated data")]
    Truncated,
}
