//! The fixed-size header of a v2 record batch.

use bytes::{BufMut, BytesMut};
use highwater_record::{Producer, crc};
use highwater_types::{ProducerEpoch, ProducerId};

use super::{BatchError, Codec};

/// Size of the batch header, in bytes.
pub const HEADER_BYTES: usize = 61;

/// Byte positions of the header fields.
pub(super) mod at {
    /// The number of leading bytes that `batch_len` does not count.
    pub(in super::super) const LEN_END: usize = 12;
    pub(in super::super) const LEADER_EPOCH: usize = 12;
    pub(super) const MAGIC: usize = 16;
    pub(in super::super) const CRC: usize = 17;
    /// The CRC covers the bytes from this position on.
    pub(in super::super) const ATTRIBUTES: usize = 21;
}

/// The magic byte of v2, the only accepted format.
const MAGIC: i8 = 2;

/// Attribute bits. The lowest three hold the codec id.
pub mod attribute {
    /// The codec's bits.
    pub const CODEC: u16 = 0b111;
    /// The timestamp type is LogAppendTime.
    pub const APPEND_TIME: u16 = 1 << 3;
    /// Part of a transaction.
    pub const TRANSACTIONAL: u16 = 1 << 4;
    /// A control batch.
    pub const CONTROL: u16 = 1 << 5;
    /// The base timestamp is a delete horizon.
    pub const DELETE_HORIZON: u16 = 1 << 6;
    /// All bits that Kafka defines.
    pub const DEFINED: u16 = (1 << 7) - 1;
}

/// The header of a v2 record batch, as on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// Offset of the first record.
    pub base_offset: i64,
    /// Bytes after this field.
    pub batch_len: i32,
    /// The epoch of the leader that appended the batch; -1 from producers.
    pub leader_epoch: i32,
    /// CRC-32C of everything after this field.
    pub crc: u32,
    /// Codec, timestamp type, transactional, control, delete horizon.
    pub attributes: u16,
    /// The last record's offset minus the base offset.
    pub last_offset_delta: i32,
    /// The timestamp that record timestamp deltas are relative to.
    pub base_timestamp: i64,
    /// The largest timestamp.
    pub max_timestamp: i64,
    /// The idempotent producer's id; negative for none.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The sequence number of the first record.
    pub base_sequence: i32,
    /// How many records follow.
    pub record_count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `wire`. Validates the length and magic, but not the CRC.
    ///
    /// # Errors
    /// [`BatchError::Empty`], [`BatchError::Truncated`] (also if the end of the batch is missing),
    /// [`BatchError::Length`], [`BatchError::OldMagic`] and [`BatchError::UnknownMagic`].
    pub fn parse(wire: &[u8]) -> Result<Self, BatchError> {
        if wire.is_empty() {
            return Err(BatchError::Empty);
        }
        // A short message set in an old format is rejected for its magic, not as truncated.
        if let Some(&magic) = wire.get(at::MAGIC) {
            match magic as i8 {
                MAGIC => {}
                old @ (0 | 1) => return Err(BatchError::OldMagic(old)),
                unknown => return Err(BatchError::UnknownMagic(unknown)),
            }
        }
        let mut rest = wire;
        let header = Self::fields(&mut rest);
        let batch_len = match (header, wire.first_chunk::<{ at::LEN_END }>()) {
            (Some(header), _) => header.batch_len,
            (None, Some(front)) => i32::from_be_bytes([front[8], front[9], front[10], front[11]]),
            (None, None) => {
                return Err(BatchError::Truncated {
                    claimed: HEADER_BYTES,
                    present: wire.len(),
                });
            }
        };
        let claimed = usize::try_from(batch_len).map_err(|_| BatchError::Length(batch_len))?;
        let claimed = claimed + at::LEN_END;
        if claimed < HEADER_BYTES {
            return Err(BatchError::Length(batch_len));
        }
        let present = wire.len();
        match header {
            Some(header) if claimed <= present => Ok(header),
            _ => Err(BatchError::Truncated { claimed, present }),
        }
    }

    /// Takes a header off the front of `rest`, and validates nothing. `None` if `rest` is too short.
    pub fn fields(rest: &mut &[u8]) -> Option<Self> {
        if rest.len() < HEADER_BYTES {
            return None;
        }
        let base_offset = i64::from_be_bytes(take(rest)?);
        let batch_len = i32::from_be_bytes(take(rest)?);
        let leader_epoch = i32::from_be_bytes(take(rest)?);
        let [_magic] = take(rest)?;
        Some(Self {
            base_offset,
            batch_len,
            leader_epoch,
            crc: u32::from_be_bytes(take(rest)?),
            attributes: u16::from_be_bytes(take(rest)?),
            last_offset_delta: i32::from_be_bytes(take(rest)?),
            base_timestamp: i64::from_be_bytes(take(rest)?),
            max_timestamp: i64::from_be_bytes(take(rest)?),
            producer_id: i64::from_be_bytes(take(rest)?),
            producer_epoch: i16::from_be_bytes(take(rest)?),
            base_sequence: i32::from_be_bytes(take(rest)?),
            record_count: i32::from_be_bytes(take(rest)?),
        })
    }

    /// Returns the size of the whole batch, in bytes.
    #[must_use]
    pub fn wire_len(&self) -> usize {
        at::LEN_END + self.batch_len.max(0) as usize
    }

    /// The codec.
    ///
    /// # Errors
    /// [`BatchError::UnknownCodec`].
    pub fn codec(&self) -> Result<Codec, BatchError> {
        let wire = self.attributes & attribute::CODEC;
        Codec::from_wire(wire).ok_or(BatchError::UnknownCodec(wire))
    }

    /// Returns the CRC of the whole batch, given that of its records. Combining is an XOR, so it also
    /// returns the CRC of the records, given that of the batch.
    pub(super) fn combine_crc(&self, other: u32) -> u32 {
        let own = crc::crc32c(&self.encoded()[at::ATTRIBUTES..]);
        crc::combine(own, other, self.wire_len() - HEADER_BYTES)
    }

    /// Serializes the header, using the length and CRC fields as they are.
    pub(super) fn encoded(&self) -> [u8; HEADER_BYTES] {
        let mut out = BytesMut::with_capacity(HEADER_BYTES);
        out.put_i64(self.base_offset);
        out.put_i32(self.batch_len);
        out.put_i32(self.leader_epoch);
        out.put_i8(MAGIC);
        out.put_u32(self.crc);
        out.put_u16(self.attributes);
        out.put_i32(self.last_offset_delta);
        out.put_i64(self.base_timestamp);
        out.put_i64(self.max_timestamp);
        out.put_i64(self.producer_id);
        out.put_i16(self.producer_epoch);
        out.put_i32(self.base_sequence);
        out.put_i32(self.record_count);
        *out.first_chunk().expect("the fields take 61 bytes")
    }
}

/// Returns the producer id, epoch and base sequence of the batch at the start of `wire`, even if
/// the rest of the batch is invalid. `None` if the producer is not idempotent.
#[must_use]
pub fn producer_sequence(wire: &[u8]) -> Option<Producer> {
    let header = BatchHeader::fields(&mut &*wire)?;
    (header.producer_id >= 0).then_some(Producer {
        id: ProducerId(header.producer_id),
        epoch: ProducerEpoch(header.producer_epoch),
        base_sequence: header.base_sequence,
    })
}

/// Like [`producer_sequence`], but `None` unless the batch is part of a transaction.
#[must_use]
pub fn transactional_producer(wire: &[u8]) -> Option<Producer> {
    let header = BatchHeader::fields(&mut &*wire)?;
    producer_sequence(wire).filter(|_| header.attributes & attribute::TRANSACTIONAL != 0)
}

/// Writes the header before the records already in `batch`, and sets the length and CRC.
/// `records_crc` is the CRC-32C of the records.
pub(super) fn seal(header: &BatchHeader, records_crc: u32, batch: &mut [u8]) {
    let records_len = batch.len() - HEADER_BYTES;
    let batch_len = i32::try_from(batch.len() - at::LEN_END).expect("a batch is below 2 GiB");
    let bytes = BatchHeader {
        batch_len,
        ..*header
    }
    .encoded();
    let crc = crc::combine(
        crc::crc32c(&bytes[at::ATTRIBUTES..]),
        records_crc,
        records_len,
    );
    batch[..HEADER_BYTES].copy_from_slice(&bytes);
    batch[at::CRC..at::ATTRIBUTES].copy_from_slice(&crc.to_be_bytes());
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (field, after) = rest.split_first_chunk()?;
    *rest = after;
    Some(*field)
}
