//! Batch facts: the batch header fields, stored in the protocol data of a batch's first frame.
//!
//! ```text
//! kind u8 | version u8 (1) | present u8 | base_delta u32 | last_delta u32 | record_count u32
//!   | frames_len u32 | wire_len u32 | leader_epoch u32 | attributes u16 | max_timestamp i64
//!   | producer_id i64, producer_epoch i16, base_sequence i32   (if bit 0 of present)
//!   | delete_horizon i64                                       (if bit 1 of present)
//!   | outcome u8, coordinator_epoch i32                        (if bit 2 of present)
//!   | compressed_len u32                                       (if bit 3 of present)
//!   | records_crc u32                                          (if bit 4 of present)
//!   | kind-specific data
//! ```
//!
//! Specified in `docs/format/record.md`; a change here must update that page and the version.

use bytes::{BufMut, BytesMut};
use highwater_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

use crate::CorruptReason;

/// The version of the batch facts that this build writes and reads.
pub(crate) const FACTS_VERSION: u8 = 1;

/// The size of the mandatory fields, in bytes.
pub(crate) const FACTS_FIXED_BYTES: usize = 37;

/// The size with all optional fields, in bytes.
pub(crate) const FACTS_BYTES_MAX: usize = FACTS_FIXED_BYTES + 14 + 8 + 5 + 4 + 4;

/// Bit of `present`: a producer follows.
const HAS_PRODUCER: u8 = 1 << 0;
/// Bit of `present`: a delete horizon follows.
const HAS_DELETE_HORIZON: u8 = 1 << 1;
/// Bit of `present`: a transaction marker follows.
const HAS_MARKER: u8 = 1 << 2;
/// Bit of `present`: the compressed size follows.
const HAS_COMPRESSED_LEN: u8 = 1 << 3;
/// Bit of `present`: the CRC of the v2 records follows.
const HAS_RECORDS_CRC: u8 = 1 << 4;
const KNOWN_FIELDS: u8 = (HAS_RECORDS_CRC << 1) - 1;

/// The header fields of one stored batch. They survive compaction: the first remaining frame
/// carries them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchFacts {
    /// The kind of batch.
    pub kind: BatchKind,
    /// Offset of the first stored frame minus the batch's base offset; 0 unless compacted.
    pub base_delta: u32,
    /// The batch's last offset minus its base offset; may be past the last stored frame.
    pub last_delta: u32,
    /// The number of stored frames, at least 1.
    pub record_count: u32,
    /// The size in bytes of all frames of this batch, including the first; the next batch follows.
    pub frames_len: u32,
    /// The size in bytes of this batch as one uncompressed Kafka v2 batch, including the batch
    /// header; 0 for a segment header. Gives the size of a Fetch response without reading records.
    pub wire_len: u32,
    /// The epoch of the leader that appended the batch.
    pub leader_epoch: LeaderEpoch,
    /// Kafka's batch attributes as sent by the producer (codec, timestamp type, transactional,
    /// control, delete horizon). Records are stored uncompressed regardless of the codec bits.
    pub attributes: u16,
    /// The largest timestamp in ms, or -1 for none; the append time with `LogAppendTime`.
    pub max_timestamp: i64,
    /// The producer id, epoch and sequence, if the producer is idempotent.
    pub producer: Option<Producer>,
    /// When this batch's tombstones and markers may be removed, in ms (set by compaction).
    pub delete_horizon: Option<i64>,
    /// Set if the batch is a transaction marker: a control batch with a producer and one frame.
    pub marker: Option<TransactionMarker>,
    /// The size in bytes of the compressed v2 batch that the producer sent. `None` if the batch was
    /// uncompressed, imported or compacted, or if the topic has a codec of its own.
    pub compressed_len: Option<u32>,
    /// The CRC-32C of the records of the uncompressed v2 batch that the producer sent. A reader that
    /// encodes records with this CRC need not verify their frames; with another CRC it must.
    pub records_crc: Option<u32>,
}

/// The end of a transaction in one partition. Kafka: `EndTransactionMarker`.
///
/// It is part of the batch facts, so that a scan of batch headers can rebuild transaction state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionMarker {
    /// Whether the transaction was committed or aborted.
    pub outcome: TransactionOutcome,
    /// The epoch of the transaction coordinator that wrote the marker, as in WriteTxnMarkers.
    pub coordinator_epoch: i32,
}

/// How a transaction ended. The values are the on-disk codes and Kafka's control record types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionOutcome {
    /// `read_committed` consumers skip the transaction's records.
    Abort = 0,
    /// The transaction's records are visible to all consumers.
    Commit = 1,
}

impl TransactionMarker {
    /// Returns the key (`version i16 | type i16`) and the value (`version i16 | coordinator_epoch
    /// i32`) of the marker's control record in a v2 batch. Both versions are 0.
    ///
    /// Source: KIP-98, "Control Messages".
    #[must_use]
    pub fn key_and_value(self) -> ([u8; 4], [u8; 6]) {
        let [a, b, c, d] = self.coordinator_epoch.to_be_bytes();
        ([0, 0, 0, self.outcome as u8], [0, 0, a, b, c, d])
    }
}

/// The kind of a stored batch. Only `Records` holds application data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchKind {
    /// Application records.
    Records,
    /// A control batch (transaction marker): visible to protocols, but not to applications.
    Control,
    /// A single frame that preserves the batch facts after compaction removed all records.
    Placeholder,
    /// The first frame of a segment file. It carries the segment's start offset but does not occupy
    /// an offset in the log.
    SegmentHeader,
}

/// The id, epoch and base sequence of the idempotent producer that wrote a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
    /// Sequence number of the batch's base offset; -1 for markers. Wraps at 2^31 - 1 to 0.
    pub base_sequence: i32,
}

impl BatchKind {
    /// Returns the on-disk code.
    fn code(self) -> u8 {
        match self {
            Self::Records => 1,
            Self::Control => 2,
            Self::Placeholder => 3,
            Self::SegmentHeader => 4,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        [
            Self::Records,
            Self::Control,
            Self::Placeholder,
            Self::SegmentHeader,
        ]
        .into_iter()
        .find(|kind| kind.code() == code)
    }
}

impl BatchFacts {
    /// The bit of `attributes` that marks a batch as part of a transaction.
    pub const TRANSACTIONAL: u16 = 1 << 4;
    /// The bits of `attributes` with the producer's codec: 1 gzip, 2 snappy, 3 lz4, 4 zstd.
    pub const CODEC: u16 = 0b111;
    /// The timestamp type bit of `attributes`; set for `LogAppendTime`.
    pub const APPEND_TIME: u16 = 1 << 3;
    /// The bit of `attributes` that marks a control batch.
    pub const CONTROL: u16 = 1 << 5;
    /// The bit of `attributes` for records imported from Kafka's message format v0, which has no
    /// timestamps. It is not one of Kafka's bits, and is never served.
    pub const NO_TIMESTAMP_TYPE: u16 = 1 << 14;
    /// The bit of `attributes` for an imported batch that had no leader epoch, as in the message
    /// formats v0 and v1. `leader_epoch` is then that of the previous batch, or 0. It is not one of
    /// Kafka's bits, and is never served.
    pub const NO_LEADER_EPOCH: u16 = 1 << 15;

    /// The producer of a batch of application records that is part of a transaction; `None` for
    /// any other batch, including a marker.
    #[must_use]
    pub fn transactional_producer(&self) -> Option<Producer> {
        let is_transactional =
            self.kind == BatchKind::Records && self.attributes & Self::TRANSACTIONAL != 0;
        self.producer.filter(|_| is_transactional)
    }

    /// Returns the sequence number of the batch's last offset. As in Kafka, sequence numbers wrap
    /// from `i32::MAX` to 0 (KIP-98).
    #[must_use]
    pub fn last_sequence(&self) -> Option<i32> {
        let producer = self.producer?;
        if producer.base_sequence < 0 {
            return Some(producer.base_sequence);
        }
        let sum = i64::from(producer.base_sequence) + i64::from(self.last_delta);
        Some((sum % (i64::from(i32::MAX) + 1)) as i32)
    }

    /// Encodes the batch facts.
    pub(crate) fn encoded(&self) -> BytesMut {
        let mut out = BytesMut::with_capacity(FACTS_BYTES_MAX);
        self.put(&mut out);
        assert!(out.len() <= FACTS_BYTES_MAX);
        out
    }

    /// Appends the encoded batch facts to `out`.
    pub(crate) fn put(&self, out: &mut impl BufMut) {
        let mut present = 0;
        if self.producer.is_some() {
            present |= HAS_PRODUCER;
        }
        if self.delete_horizon.is_some() {
            present |= HAS_DELETE_HORIZON;
        }
        if self.marker.is_some() {
            present |= HAS_MARKER;
        }
        if self.compressed_len.is_some() {
            present |= HAS_COMPRESSED_LEN;
        }
        if self.records_crc.is_some() {
            present |= HAS_RECORDS_CRC;
        }
        out.put_slice(&[self.kind.code(), FACTS_VERSION, present]);
        out.put_u32(self.base_delta);
        out.put_u32(self.last_delta);
        out.put_u32(self.record_count);
        out.put_u32(self.frames_len);
        out.put_u32(self.wire_len);
        out.put_u32(self.leader_epoch.0);
        out.put_u16(self.attributes);
        out.put_i64(self.max_timestamp);
        if let Some(producer) = self.producer {
            out.put_i64(producer.id.0);
            out.put_i16(producer.epoch.0);
            out.put_i32(producer.base_sequence);
        }
        if let Some(horizon) = self.delete_horizon {
            out.put_i64(horizon);
        }
        if let Some(marker) = self.marker {
            out.put_u8(marker.outcome as u8);
            out.put_i32(marker.coordinator_epoch);
        }
        if let Some(len) = self.compressed_len {
            out.put_u32(len);
        }
        if let Some(crc) = self.records_crc {
            out.put_u32(crc);
        }
    }

    /// Decodes the batch facts at the start of `protocol_data`; also returns the kind-specific
    /// data. The caller has verified the frame CRC.
    pub(crate) fn decode(
        protocol_data: &[u8],
        first_offset: Offset,
    ) -> Result<(Self, &[u8]), CorruptReason> {
        let mut rest = protocol_data;
        let [kind, version, present] = take(&mut rest)?;
        let kind = BatchKind::from_code(kind).ok_or(CorruptReason::UnknownFormat)?;
        if version != FACTS_VERSION || present & !KNOWN_FIELDS != 0 {
            return Err(CorruptReason::UnknownFormat);
        }
        let mut facts = Self {
            kind,
            base_delta: u32::from_be_bytes(take(&mut rest)?),
            last_delta: u32::from_be_bytes(take(&mut rest)?),
            record_count: u32::from_be_bytes(take(&mut rest)?),
            frames_len: u32::from_be_bytes(take(&mut rest)?),
            wire_len: u32::from_be_bytes(take(&mut rest)?),
            leader_epoch: LeaderEpoch(u32::from_be_bytes(take(&mut rest)?)),
            attributes: u16::from_be_bytes(take(&mut rest)?),
            max_timestamp: i64::from_be_bytes(take(&mut rest)?),
            producer: None,
            delete_horizon: None,
            marker: None,
            compressed_len: None,
            records_crc: None,
        };
        if present & HAS_PRODUCER != 0 {
            facts.producer = Some(Producer {
                id: ProducerId(i64::from_be_bytes(take(&mut rest)?)),
                epoch: ProducerEpoch(i16::from_be_bytes(take(&mut rest)?)),
                base_sequence: i32::from_be_bytes(take(&mut rest)?),
            });
        }
        if present & HAS_DELETE_HORIZON != 0 {
            facts.delete_horizon = Some(i64::from_be_bytes(take(&mut rest)?));
        }
        if present & HAS_MARKER != 0 {
            let outcome = match take(&mut rest)? {
                [0] => TransactionOutcome::Abort,
                [1] => TransactionOutcome::Commit,
                _ => return Err(CorruptReason::Facts),
            };
            facts.marker = Some(TransactionMarker {
                outcome,
                coordinator_epoch: i32::from_be_bytes(take(&mut rest)?),
            });
        }
        if present & HAS_COMPRESSED_LEN != 0 {
            facts.compressed_len = Some(u32::from_be_bytes(take(&mut rest)?));
        }
        if present & HAS_RECORDS_CRC != 0 {
            facts.records_crc = Some(u32::from_be_bytes(take(&mut rest)?));
        }
        facts.check(first_offset)?;
        Ok((facts, rest))
    }

    /// Checks that the fields are consistent with each other and with `first_offset`.
    fn check(&self, first_offset: Offset) -> Result<(), CorruptReason> {
        let last_offset = first_offset
            .0
            .checked_sub(u64::from(self.base_delta))
            .and_then(|base| base.checked_add(u64::from(self.last_delta)));
        let may_be_marker =
            self.kind == BatchKind::Control && self.producer.is_some() && self.last_delta == 0;
        let holds = last_offset.is_some_and(|last| last < Offset::MAX.0)
            && self.base_delta <= self.last_delta
            && self.last_delta <= i32::MAX as u32
            && self.record_count > 0
            && self.record_count - 1 <= self.last_delta - self.base_delta
            && self.leader_epoch.0 <= i32::MAX as u32
            && (self.marker.is_none() || may_be_marker);
        if holds {
            Ok(())
        } else {
            Err(CorruptReason::Facts)
        }
    }

    /// Whether compaction removed offsets from the batch.
    #[must_use]
    pub fn has_gaps(&self) -> bool {
        u64::from(self.record_count) != u64::from(self.last_delta) + 1
    }
}

/// Returns what follows the batch facts in the protocol data of a batch's first frame.
pub(crate) fn skip(protocol_data: &[u8]) -> &[u8] {
    let present = protocol_data.get(2).copied().unwrap_or(0);
    let optional = [
        (HAS_PRODUCER, 14),
        (HAS_DELETE_HORIZON, 8),
        (HAS_MARKER, 5),
        (HAS_COMPRESSED_LEN, 4),
        (HAS_RECORDS_CRC, 4),
    ];
    let lens = optional.map(|(bit, len)| if present & bit != 0 { len } else { 0 });
    let len = FACTS_FIXED_BYTES + lens.iter().sum::<usize>();
    protocol_data.get(len..).unwrap_or_default()
}

/// Removes and returns the first `N` bytes of `rest`.
fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], CorruptReason> {
    let (field, after) = rest.split_first_chunk().ok_or(CorruptReason::Facts)?;
    *rest = after;
    Ok(*field)
}
