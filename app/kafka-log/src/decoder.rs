//! Decompresses and validates the records of a batch whose checksum matches.

use highwater_protocol_kafka::batch::{
    BatchError, BatchHeader, Codec, HEADER_BYTES, Scratch, attribute, varint,
};
use highwater_types::{Offset, Position};

use crate::Batch;
use crate::legacy::{self, Message};
use crate::record::Fields;

/// The memory for bytes that may be garbage: 64 MiB. A larger batch is loaded only if its checksum
/// matches, and decompressed further only while its records are valid.
pub const UNVERIFIED_BYTES_MAX: usize = 64 << 20;

/// Kafka's clients count the decompressed size of a batch in an `i32`.
const INFLATED_BYTES_MAX: usize = 1 << 31;

/// Why the records of a batch do not decode.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error(transparent)]
    Batch(BatchError),
    #[error("the batch decompresses to more than {0} bytes, which is not supported")]
    TooLarge(usize),
    #[error("record {0} of the batch is invalid")]
    Record(i32),
    #[error("the header counts {claimed} records, but the batch has {found}")]
    Count { claimed: i32, found: i32 },
    #[error("the offsets of the records are out of order or out of range")]
    Offsets,
}

impl From<BatchError> for DecodeError {
    fn from(error: BatchError) -> Self {
        match error {
            // Its own message is advice for a producer.
            BatchError::InflatedTooLarge { max } => Self::TooLarge(max),
            other => Self::Batch(other),
        }
    }
}

/// A valid batch, without its bytes.
#[derive(Clone, Copy)]
pub(crate) struct Decoded {
    pub(crate) header: BatchHeader,
    pub(crate) magic: u8,
    codec: Codec,
    inner_base: i64,
}

impl Decoded {
    /// The last offset. It is below `i64::MAX`, but may be negative: no checksum covers offsets.
    pub(crate) fn last_offset(&self) -> i64 {
        self.header.base_offset + i64::from(self.header.last_offset_delta)
    }
}

/// Decodes batches, and holds the decompressed records of the last one.
#[derive(Default)]
pub(crate) struct Decoder {
    scratch: Scratch,
}

impl Decoder {
    /// Before a large batch is loaded, frees what decompressing an earlier one has allocated.
    pub(crate) fn make_room(&mut self, batch_len: usize) {
        if batch_len > UNVERIFIED_BYTES_MAX / 16 {
            self.scratch = Scratch::new();
        }
    }

    /// Decodes `raw`, which is one whole batch of format `magic`.
    pub(crate) fn decode(&mut self, raw: &[u8], magic: u8) -> Result<Decoded, DecodeError> {
        let decoded = match magic {
            2 => self.decode_v2(raw)?,
            _ => self.decode_legacy(raw)?,
        };
        let (base, delta) = (decoded.header.base_offset, decoded.header.last_offset_delta);
        if delta < 0 || base.checked_add(i64::from(delta) + 1).is_none() {
            return Err(DecodeError::Offsets);
        }
        Ok(decoded)
    }

    /// The batch that the last call of [`Decoder::decode`] made of `raw`.
    pub(crate) fn batch<'a>(&'a self, decoded: &Decoded, raw: &'a [u8]) -> Batch<'a> {
        Batch {
            file: "",
            position: Position(0),
            raw,
            magic: decoded.magic,
            codec: decoded.codec,
            header: decoded.header,
            payload: self.payload(raw, decoded.magic, decoded.codec),
            from: Offset(0),
            has_timestamps: decoded.magic > 0,
            inner_base: decoded.inner_base,
        }
    }

    fn payload<'a>(&'a self, raw: &'a [u8], magic: u8, codec: Codec) -> &'a [u8] {
        match (codec, magic) {
            (Codec::None, 2) => &raw[HEADER_BYTES..],
            (Codec::None, _) => raw,
            _ => self.scratch.inflated(),
        }
    }

    fn inflate(&mut self, codec: Codec, compressed: &[u8], magic: u8) -> Result<(), DecodeError> {
        let mut max = UNVERIFIED_BYTES_MAX;
        loop {
            match self.scratch.inflate_all(codec, compressed, max) {
                Err(BatchError::InflatedTooLarge { .. }) if max < INFLATED_BYTES_MAX => {
                    check_complete_records(self.scratch.inflated(), magic)?;
                    max *= 2;
                }
                result => return Ok(result?),
            }
        }
    }

    fn decode_v2(&mut self, raw: &[u8]) -> Result<Decoded, DecodeError> {
        let header = BatchHeader::parse(raw)?;
        let codec = header.codec()?;
        let compressed = &raw[HEADER_BYTES..];
        if codec != Codec::None {
            // Kafka does not decompress a batch without records, whatever its codec.
            let source = if compressed.is_empty() {
                Codec::None
            } else {
                codec
            };
            self.inflate(source, compressed, 2)?;
        }
        let mut rest = self.payload(raw, 2, codec);
        let (mut found, mut previous) = (0, -1);
        while !rest.is_empty() {
            let record = Fields::take(&mut rest).filter(Fields::has_valid_headers);
            let delta = record.ok_or(DecodeError::Record(found))?.offset;
            if delta <= previous || delta > header.last_offset_delta.into() {
                return Err(DecodeError::Offsets);
            }
            (found, previous) = (found + 1, delta);
        }
        let claimed = header.record_count;
        if found != claimed {
            return Err(DecodeError::Count { claimed, found });
        }
        Ok(Decoded {
            header,
            magic: 2,
            codec,
            inner_base: 0,
        })
    }

    fn decode_legacy(&mut self, raw: &[u8]) -> Result<Decoded, DecodeError> {
        let outer = Message::take(&mut &*raw).ok_or(DecodeError::Record(0))?;
        let codec_id = u16::from(outer.attributes) & attribute::CODEC;
        let codec = Codec::from_wire(codec_id).filter(|codec| *codec != Codec::Zstd);
        let codec = codec.ok_or(BatchError::UnknownCodec(codec_id))?;
        let (last, timestamp) = (outer.fields.offset, outer.fields.timestamp);
        let inner = match codec {
            Codec::None => Inner {
                first: last,
                last,
                count: 1,
                max_timestamp: timestamp,
            },
            _ => self.decode_wrapper(&outer, codec)?,
        };
        let inner_base = match outer.magic {
            0 => (inner.last <= last).then_some(0),
            _ => last.checked_sub(inner.last),
        };
        let offsets = inner_base.and_then(|inner_base| {
            let base = inner_base.checked_add(inner.first)?;
            let delta = last.checked_sub(base)?.try_into().ok()?;
            Some((inner_base, base, delta))
        });
        let (inner_base, base_offset, last_offset_delta) = offsets.ok_or(DecodeError::Offsets)?;
        let (append_time, max_timestamp) = match u16::from(outer.attributes) {
            bits if outer.magic == 1 && bits & attribute::APPEND_TIME != 0 => {
                (attribute::APPEND_TIME, timestamp)
            }
            _ => (0, inner.max_timestamp),
        };
        let header = BatchHeader {
            base_offset,
            batch_len: raw.len() as i32 - 12,
            leader_epoch: -1,
            crc: outer.crc,
            attributes: codec_id | append_time,
            last_offset_delta,
            base_timestamp: timestamp,
            max_timestamp,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: inner.count,
        };
        Ok(Decoded {
            header,
            magic: outer.magic,
            codec,
            inner_base,
        })
    }

    fn decode_wrapper(&mut self, outer: &Message<'_>, codec: Codec) -> Result<Inner, DecodeError> {
        let value = outer.fields.value.unwrap_or_default();
        if (outer.magic, codec) == (0, Codec::Lz4) {
            let frame = legacy::with_lz4_header_checksum(value);
            self.inflate(codec, &frame, outer.magic)?;
        } else {
            self.inflate(codec, value, outer.magic)?;
        }
        let mut rest = self.scratch.inflated();
        let mut inner = Inner {
            first: 0,
            last: -1,
            count: 0,
            max_timestamp: i64::MIN,
        };
        while inner.count == 0 || !rest.is_empty() {
            let message = Message::take(&mut rest).filter(|message| {
                let is_compressed = u16::from(message.attributes) & attribute::CODEC != 0;
                message.magic == outer.magic && !is_compressed && message.crc_matches()
            });
            let fields = message.ok_or(DecodeError::Record(inner.count))?.fields;
            if fields.offset <= inner.last {
                return Err(DecodeError::Offsets);
            }
            if inner.count == 0 {
                inner.first = fields.offset;
            }
            inner.last = fields.offset;
            inner.count += 1;
            inner.max_timestamp = inner.max_timestamp.max(fields.timestamp);
        }
        Ok(inner)
    }
}

/// Checks the records in `rest`, which may end inside one.
fn check_complete_records(mut rest: &[u8], magic: u8) -> Result<(), DecodeError> {
    let mut count = 0;
    // In every format, the length of a record is within its first 12 bytes.
    while let Some((&[.., a, b, c, d], mut body)) = rest.split_first_chunk::<12>() {
        let (len, is_valid) = if magic == 2 {
            body = rest;
            (
                varint::take_i32(&mut body).unwrap_or(0),
                Fields::take(&mut rest).is_some(),
            )
        } else {
            (
                i32::from_be_bytes([a, b, c, d]),
                Message::take(&mut rest).is_some(),
            )
        };
        if usize::try_from(len).is_ok_and(|len| len > body.len()) {
            break;
        }
        if !is_valid {
            return Err(DecodeError::Record(count));
        }
        count += 1;
    }
    Ok(())
}

/// The messages of a v0 or v1 batch. `first` and `last` are their offset fields.
struct Inner {
    first: i64,
    last: i64,
    count: i32,
    max_timestamp: i64,
}
