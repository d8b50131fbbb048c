//! A verified batch of a Kafka log, in any message format.

use highwater_protocol_kafka::batch::{BatchHeader, Codec, HEADER_BYTES, attribute};
use highwater_record::TransactionOutcome;
use highwater_types::{Offset, Position};

use crate::Records;
use crate::window::take;

/// A batch whose checksum matches and whose records decode. In v0 and v1, a batch is one
/// uncompressed message or one compressed wrapper message.
#[derive(Clone, Copy)]
pub struct Batch<'a> {
    /// The segment, relative to the data directory.
    pub file: &'a str,
    /// The position in the segment.
    pub position: Position,
    /// The bytes on disk, including the 12 bytes of offset and length.
    pub raw: &'a [u8],
    /// The message format: 0, 1 or 2.
    pub magic: u8,
    /// The compression codec.
    pub codec: Codec,
    /// The v2 header. For v0 and v1 it is derived from the messages: leader epoch, producer id,
    /// producer epoch and base sequence are -1, as are the timestamps of v0.
    pub header: BatchHeader,
    /// The uncompressed records, in the encoding of `magic`.
    pub payload: &'a [u8],
    /// The offset at which reading started; [`Batch::records`] skips the records below it.
    pub from: Offset,
    /// Whether the records have timestamps, which those of v0 do not.
    pub has_timestamps: bool,
    /// What is added to the offset field of a v0 or v1 message to get its offset.
    pub(crate) inner_base: i64,
}

/// Who set the timestamps of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// Format v0 has no timestamps; they read as -1.
    None,
    /// The producer (CreateTime).
    Create,
    /// The broker (LogAppendTime).
    Append,
}

/// The end of a transaction. Source: KIP-98.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    /// Commit or abort.
    pub outcome: TransactionOutcome,
    /// The epoch of the transaction coordinator; -1 if the record's value is too short for one.
    pub coordinator_epoch: i32,
}

impl<'a> Batch<'a> {
    /// The uncompressed v2 batch at the start of `wire`, which this process has encoded: nothing
    /// but its length is verified. `None` if `wire` starts with no such batch.
    #[must_use]
    pub fn of_encoded(wire: &'a [u8]) -> Option<Self> {
        let header = BatchHeader::parse(wire).ok()?;
        let raw = &wire[..header.wire_len()];
        Some(Self {
            file: "",
            position: Position(0),
            raw,
            magic: 2,
            codec: header.codec().ok().filter(|codec| *codec == Codec::None)?,
            header,
            payload: &raw[HEADER_BYTES..],
            from: Offset(0),
            has_timestamps: true,
            inner_base: 0,
        })
    }

    /// The first offset. After compaction, the first record of a v2 batch may be above it.
    #[must_use]
    pub fn base_offset(&self) -> Offset {
        Offset(self.header.base_offset as u64)
    }

    /// The last offset, inclusive and below `i64::MAX`. After compaction, the last record may be
    /// below it.
    #[must_use]
    pub fn last_offset(&self) -> Offset {
        Offset(self.base_offset().0 + self.header.last_offset_delta as u64)
    }

    /// Who set the timestamps.
    #[must_use]
    pub fn timestamp_type(&self) -> TimestampType {
        if self.has_timestamps {
            TimestampType::of(&self.header)
        } else {
            TimestampType::None
        }
    }

    /// Whether the batch is part of a transaction, or its marker.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.header.attributes & attribute::TRANSACTIONAL != 0
    }

    /// Whether this is a control batch: a transaction marker, or a control record of KRaft.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.header.attributes & attribute::CONTROL != 0
    }

    /// When compaction may remove the batch's tombstones or marker, in ms since the Unix epoch.
    /// Source: KIP-534.
    #[must_use]
    pub fn delete_horizon(&self) -> Option<i64> {
        let is_set = self.header.attributes & attribute::DELETE_HORIZON != 0;
        is_set.then_some(self.header.base_timestamp)
    }

    /// The transaction marker in this batch. `None` for data, for other control records, and for a
    /// control batch that compaction has emptied.
    #[must_use]
    pub fn marker(&self) -> Option<Marker> {
        if !self.is_control() || !self.is_transactional() {
            return None;
        }
        let record = self.all_records().next()?;
        // Key and value both start with a version of two bytes.
        let outcome = match record.key?.get(2..4)? {
            [0, 0] => TransactionOutcome::Abort,
            [0, 1] => TransactionOutcome::Commit,
            _ => return None,
        };
        let epoch = record.value.and_then(|value| take(&mut value.get(2..)?));
        Some(Marker {
            outcome,
            coordinator_epoch: epoch.map_or(-1, i32::from_be_bytes),
        })
    }

    /// The records at or above [`Batch::from`], in ascending offset order.
    #[must_use]
    pub fn records(&self) -> Records<'a> {
        Records::new(self, self.from)
    }

    /// The offset of the first of [`Batch::records`] with at least this timestamp.
    #[must_use]
    pub fn find_timestamp(&self, timestamp: i64) -> Option<Offset> {
        let first = self.records().find(|record| record.timestamp >= timestamp);
        first.map(|record| record.offset)
    }

    /// All `header.record_count` records.
    #[must_use]
    pub fn all_records(&self) -> Records<'a> {
        Records::new(self, Offset(0))
    }
}

impl TimestampType {
    /// The timestamp type of a v2 batch.
    #[must_use]
    pub fn of(header: &BatchHeader) -> Self {
        match header.attributes & attribute::APPEND_TIME {
            0 => Self::Create,
            _ => Self::Append,
        }
    }

    /// The value of `timestamp_type` in JSON output.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Create => "create",
            Self::Append => "append",
        }
    }
}
