//! Client-side decoding of the v2 batches in a Fetch response.

use bytes::Bytes;
use highwater_record::crc;

use super::header::{at, attribute};
use super::record::{RawRecord, take_bytes};
use super::varint;
use super::{BatchError, BatchHeader, Codec, HEADER_BYTES, RecordError, RecordReason, Scratch};

/// A v2 batch with its records decompressed and decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireBatch {
    /// The batch header. [`super::write()`] sets the length, CRC, codec bits and count itself.
    pub header: BatchHeader,
    /// The batch's records.
    pub records: Vec<WireRecord>,
}

/// One record as a client sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireRecord {
    /// The record's offset.
    pub offset: i64,
    /// The record's timestamp, or the batch's with LogAppendTime.
    pub timestamp: i64,
    /// The key; `None` is null.
    pub key: Option<Bytes>,
    /// The value; `None` is null.
    pub value: Option<Bytes>,
    /// The headers, in order, duplicates included.
    pub headers: Vec<WireHeader>,
}

/// A record header. Its key is arbitrary bytes, not necessarily UTF-8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireHeader {
    /// The key.
    pub key: Bytes,
    /// The value; `None` is null.
    pub value: Option<Bytes>,
}

impl WireBatch {
    /// Creates a batch from a non-idempotent producer, with offsets starting at 0.
    #[must_use]
    pub fn of(mut records: Vec<WireRecord>) -> Self {
        for (delta, record) in records.iter_mut().enumerate() {
            record.offset = delta as i64;
        }
        let count = i32::try_from(records.len()).expect("a batch has fewer than 2^31 records");
        let header = BatchHeader {
            base_offset: 0,
            batch_len: 0,
            leader_epoch: -1,
            crc: 0,
            attributes: 0,
            last_offset_delta: count - 1,
            base_timestamp: records.first().map_or(-1, |record| record.timestamp),
            max_timestamp: records
                .iter()
                .map(|record| record.timestamp)
                .max()
                .unwrap_or(-1),
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            record_count: count,
        };
        Self { header, records }
    }

    /// Sets the id, epoch and base sequence of an idempotent producer.
    #[must_use]
    pub fn with_producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> Self {
        self.header.producer_id = id;
        self.header.producer_epoch = epoch;
        self.header.base_sequence = base_sequence;
        self
    }

    /// Whether this is a control batch (a transaction marker) rather than application data.
    #[must_use]
    pub fn is_control(&self) -> bool {
        self.header.attributes & attribute::CONTROL != 0
    }

    /// Returns the offset after the batch, including offsets removed by compaction.
    #[must_use]
    pub fn end_offset(&self) -> i64 {
        self.header.base_offset + i64::from(self.header.last_offset_delta) + 1
    }
}

impl WireRecord {
    /// A record without headers.
    #[must_use]
    pub fn new(timestamp: i64, key: Option<Bytes>, value: Option<Bytes>) -> Self {
        Self {
            offset: 0,
            timestamp,
            key,
            value,
            headers: Vec::new(),
        }
    }
}

/// Maximum decompressed size of one batch on the client side: 256 MiB.
const INFLATED_BYTES_MAX: usize = 256 << 20;

/// Decodes the batches in `wire`, the records field of one partition in a Fetch response. A partial
/// batch at the end is ignored, because the broker may truncate at a byte limit.
///
/// # Errors
/// [`BatchError`]: the bytes are not valid v2 batches.
pub fn read(wire: &[u8]) -> Result<Vec<WireBatch>, BatchError> {
    let mut scratch = Scratch::new();
    let mut batches = Vec::new();
    let mut rest = wire;
    while !rest.is_empty() {
        let header = match BatchHeader::parse(rest) {
            Ok(header) => header,
            Err(BatchError::Truncated { .. }) => break,
            Err(error) => return Err(error),
        };
        let (batch, after) = rest.split_at(header.wire_len());
        batches.push(read_one(batch, header, &mut scratch)?);
        rest = after;
    }
    Ok(batches)
}

fn read_one(
    batch: &[u8],
    header: BatchHeader,
    scratch: &mut Scratch,
) -> Result<WireBatch, BatchError> {
    let computed = crc::crc32c(&batch[at::ATTRIBUTES..]);
    if computed != header.crc {
        return Err(BatchError::Crc {
            claimed: header.crc,
            computed,
        });
    }
    let codec = header.codec()?;
    let payload = &batch[HEADER_BYTES..];
    let records = match codec {
        Codec::None => Bytes::copy_from_slice(payload),
        _ => {
            let mut inflate = scratch.inflate(codec, payload, INFLATED_BYTES_MAX);
            while inflate.fill()? {}
            Bytes::copy_from_slice(inflate.window())
        }
    };
    let mut batch = WireBatch {
        header,
        records: Vec::new(),
    };
    let mut rest = &records[..];
    for index in 0..header.record_count.max(0) as u32 {
        let refuse = |reason| BatchError::Record(RecordError { index, reason });
        let body = take_bytes(&mut rest).map_err(refuse)?;
        let body = body.ok_or(refuse(RecordReason::Length(-1)))?;
        batch
            .records
            .push(to_record(body, &header, &records).map_err(refuse)?);
    }
    match rest.len() {
        0 => Ok(batch),
        rest => Err(BatchError::TrailingBytes(rest)),
    }
}

fn to_record(body: &[u8], header: &BatchHeader, all: &Bytes) -> Result<WireRecord, RecordReason> {
    let raw = RawRecord::parse(body)?;
    let is_append_time = header.attributes & attribute::APPEND_TIME != 0;
    let own = header.base_timestamp.wrapping_add(raw.timestamp_delta);
    let mut headers = Vec::new();
    if !raw.headers.is_empty() {
        let mut rest = raw.headers;
        for header_no in 0..varint::take_i32(&mut rest)? {
            let key = take_bytes(&mut rest)?;
            let key = key.ok_or(RecordReason::HeaderKey(header_no as u32))?;
            let value = take_bytes(&mut rest)?;
            let value = value.map(|value| all.slice_ref(value));
            headers.push(WireHeader {
                key: all.slice_ref(key),
                value,
            });
        }
    }
    Ok(WireRecord {
        offset: header.base_offset.wrapping_add(i64::from(raw.offset_delta)),
        timestamp: if is_append_time {
            header.max_timestamp
        } else {
            own
        },
        key: raw.key.map(|key| all.slice_ref(key)),
        value: raw.value.map(|value| all.slice_ref(value)),
        headers,
    })
}
