//! A minimal encoder and reader for Kafka's v2 record batch.
//!
//! The load generator has its own encoder because the broker's codec is under measurement.
//!
//! ```text
//! base_offset i64 | batch_len i32 | leader_epoch i32 | magic i8 = 2 | crc u32
//! | attributes i16 | last_offset_delta i32 | base_timestamp i64 | max_timestamp i64
//! | producer_id i64 | producer_epoch i16 | base_sequence i32 | record_count i32 | records
//! ```
//! The CRC-32C covers everything from the attributes on.
//! Source: Kafka documentation, "Record Batch".

use std::io;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::LoadError;
use crate::codec::Codec;

/// Size of the batch header in bytes.
pub const HEADER_BYTES: usize = 61;

const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const LAST_DELTA_AT: usize = 23;
const PRODUCER_AT: usize = 43;
const COUNT_AT: usize = 57;

/// Bits in the second byte of the attributes.
const TRANSACTIONAL: u8 = 1 << 4;
const CONTROL: u8 = 1 << 5;

/// Encodes `values` as one batch without keys, stamped with the present time.
///
/// # Errors
/// [`LoadError::Io`] when the compressor fails.
pub fn encode(values: &[&[u8]], codec: Codec) -> Result<Vec<u8>, LoadError> {
    encode_with_key(None, values, codec)
}

/// As [`encode`], with the same `key` in every record.
///
/// # Errors
/// As [`encode`].
pub fn encode_with_key(
    key: Option<&[u8]>,
    values: &[&[u8]],
    codec: Codec,
) -> Result<Vec<u8>, LoadError> {
    encode_records(values.iter().map(|value| (key, *value)), codec)
}

/// As [`encode`], with a key and a value for each record.
///
/// # Errors
/// As [`encode`].
pub fn encode_records<'a>(
    pairs: impl ExactSizeIterator<Item = (Option<&'a [u8]>, &'a [u8])>,
    codec: Codec,
) -> Result<Vec<u8>, LoadError> {
    let count = i32::try_from(pairs.len()).map_err(|_| too_many())?;
    let mut records = Vec::new();
    for (delta, (key, value)) in pairs.enumerate() {
        push_record(&mut records, delta as i64, key, value);
    }
    let body = match codec {
        Codec::None => records,
        _ => codec
            .compress(&records)
            .map_err(LoadError::io("compress a batch"))?,
    };
    let now = wall_ms();
    let mut out = Vec::with_capacity(HEADER_BYTES + body.len());
    out.extend(0i64.to_be_bytes());
    let len = i32::try_from(HEADER_BYTES - 12 + body.len()).map_err(|_| too_many())?;
    out.extend(len.to_be_bytes());
    out.extend((-1i32).to_be_bytes());
    out.push(2);
    out.extend(0u32.to_be_bytes());
    out.extend(codec.attribute().to_be_bytes());
    out.extend((count - 1).to_be_bytes());
    out.extend(now.to_be_bytes());
    out.extend(now.to_be_bytes());
    out.extend((-1i64).to_be_bytes());
    out.extend((-1i16).to_be_bytes());
    out.extend((-1i32).to_be_bytes());
    out.extend(count.to_be_bytes());
    assert_eq!(out.len(), HEADER_BYTES, "the header has a fixed length");
    out.extend(body);
    set_crc(&mut out);
    Ok(out)
}

/// Marks an encoded batch as the first one of a transaction, with base sequence 0.
pub fn set_transactional(batch: &mut [u8], producer_id: i64, epoch: i16) {
    batch[ATTRIBUTES_AT + 1] |= TRANSACTIONAL;
    set_producer(batch, producer_id, epoch, 0);
}

/// Sets the producer and the base sequence of an encoded batch.
pub fn set_producer(batch: &mut [u8], producer_id: i64, epoch: i16, sequence: i32) {
    let producer = &mut batch[PRODUCER_AT..COUNT_AT];
    producer[..8].copy_from_slice(&producer_id.to_be_bytes());
    producer[8..10].copy_from_slice(&epoch.to_be_bytes());
    producer[10..].copy_from_slice(&sequence.to_be_bytes());
    set_crc(batch);
}

fn set_crc(batch: &mut [u8]) {
    let crc = crc32c::crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

fn too_many() -> LoadError {
    LoadError::Usage("a batch holds at most 2^31 bytes and records".to_owned())
}

/// Returns as many values of `record_bytes` (at least one) as fit in a batch of `batch_bytes`
/// before compression. The values resemble JSON, so they are compressible.
#[must_use]
pub fn values_for(record_bytes: usize, batch_bytes: usize) -> Vec<Vec<u8>> {
    let mut one = Vec::new();
    push_record(&mut one, 1_000, None, &vec![b'x'; record_bytes]);
    let count = (batch_bytes.saturating_sub(HEADER_BYTES) / one.len()).max(1);
    (0..count)
        .map(|at| json_like(record_bytes, at as u64))
        .collect()
}

/// Returns a value of exactly `len` bytes, with repeated keys and varying numbers.
fn json_like(len: usize, seed: u64) -> Vec<u8> {
    let mut value = Vec::with_capacity(len + 64);
    let mut state = seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    while value.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let (sensor, reading) = (state % 997, state >> 40);
        value.extend(format!("{{\"sensor\":{sensor},\"reading\":{reading}}}").bytes());
    }
    value.truncate(len);
    value
}

fn push_record(out: &mut Vec<u8>, delta: i64, key: Option<&[u8]>, value: &[u8]) {
    let mut record = vec![0];
    push_varint(&mut record, 0);
    push_varint(&mut record, delta);
    push_varint(&mut record, key.map_or(-1, |key| key.len() as i64));
    record.extend(key.unwrap_or_default());
    push_varint(&mut record, value.len() as i64);
    record.extend(value);
    push_varint(&mut record, 0);
    push_varint(out, record.len() as i64);
    out.extend(record);
}

/// Appends `value` as a zigzag varint.
fn push_varint(out: &mut Vec<u8>, value: i64) {
    let mut left = ((value << 1) ^ (value >> 63)) as u64;
    while left >= 0x80 {
        out.push((left as u8) | 0x80);
        left >>= 7;
    }
    out.push(left as u8);
}

fn wall_ms() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// One complete batch in a Fetch response.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    bytes: &'a [u8],
}

/// One record of a [`Batch`]. A null key or value is empty.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The offset.
    pub offset: i64,
    /// The key.
    pub key: &'a [u8],
    /// The value.
    pub value: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Returns the offset after the batch's last record.
    #[must_use]
    pub fn next_offset(self) -> i64 {
        let base = i64::from_be_bytes(self.array(0));
        base + i64::from(i32::from_be_bytes(self.array(LAST_DELTA_AT))) + 1
    }

    /// Returns the number of records in the batch.
    #[must_use]
    pub fn count(self) -> u64 {
        u64::try_from(i32::from_be_bytes(self.array(COUNT_AT))).unwrap_or(0)
    }

    /// Whether the batch is a transaction marker.
    #[must_use]
    pub fn is_control(self) -> bool {
        self.bytes[ATTRIBUTES_AT + 1] & CONTROL != 0
    }

    /// Iterates over the records of an uncompressed batch; stops at a record that cannot be read.
    pub fn records(self) -> impl Iterator<Item = Record<'a>> {
        let base = i64::from_be_bytes(self.array(0));
        let mut rest = &self.bytes[HEADER_BYTES..];
        (0..self.count()).map_while(move |_| take_record(&mut rest, base))
    }

    fn array<const N: usize>(self, at: usize) -> [u8; N] {
        self.bytes[at..at + N]
            .try_into()
            .expect("a batch holds its header")
    }
}

fn take_record<'a>(rest: &mut &'a [u8], base_offset: i64) -> Option<Record<'a>> {
    // Skip the attributes and the timestamp delta.
    let mut record = take_bytes(rest)?.get(1..)?;
    take_varint(&mut record)?;
    Some(Record {
        offset: base_offset + take_varint(&mut record)?,
        key: take_bytes(&mut record)?,
        value: take_bytes(&mut record)?,
    })
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(take_varint(rest)?).unwrap_or(0);
    let (bytes, after) = rest.split_at_checked(len)?;
    *rest = after;
    Some(bytes)
}

fn take_varint(rest: &mut &[u8]) -> Option<i64> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let (first, after) = rest.split_first()?;
        *rest = after;
        value |= u64::from(first & 0x7f) << shift;
        if first & 0x80 == 0 {
            return Some(((value >> 1) as i64) ^ -((value & 1) as i64));
        }
    }
    None
}

/// Iterates over the complete batches in `records`, skipping a partial batch at the end.
pub fn batches(records: &[u8]) -> impl Iterator<Item = Batch<'_>> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let len: [u8; 4] = rest.get(8..12)?.try_into().ok()?;
        let len = 12 + usize::try_from(i32::from_be_bytes(len)).ok()?;
        let (bytes, after) = rest.split_at_checked(len)?;
        rest = after;
        (len >= HEADER_BYTES).then_some(Batch { bytes })
    })
}

/// Checks that the checksum of a batch agrees with its bytes.
///
/// # Errors
/// `InvalidData` with both values.
pub fn check_crc(batch: Batch<'_>) -> io::Result<()> {
    let stored = u32::from_be_bytes(batch.array(CRC_AT));
    let found = crc32c::crc32c(&batch.bytes[ATTRIBUTES_AT..]);
    if stored == found {
        return Ok(());
    }
    let what = format!("a batch's CRC is {stored:#x}, its bytes give {found:#x}");
    Err(io::Error::new(io::ErrorKind::InvalidData, what))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_back_from_an_encoded_batch() {
        let values = values_for(100, 4_096);
        let slices: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
        let encoded = encode(&slices, Codec::None).expect("encodes");
        let mut seen = Vec::new();
        for batch in batches(&encoded) {
            check_crc(batch).expect("the CRC holds");
            assert_eq!(batch.next_offset(), values.len() as i64);
            seen.extend(batch.records().map(|record| record.value.to_vec()));
        }
        assert_eq!(seen, values);
    }

    #[test]
    fn a_batch_fills_its_size_and_does_not_pass_it() {
        for record_bytes in [1, 100, 1_024, 10_240] {
            let values = values_for(record_bytes, 65_536);
            let slices: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
            let len = encode(&slices, Codec::None).expect("encodes").len();
            assert!(
                (54_000..=65_536).contains(&len),
                "{len} bytes of {record_bytes}-byte records"
            );
        }
    }

    #[test]
    fn a_torn_batch_is_not_seen() {
        let encoded = encode(&[b"a", b"b"], Codec::None).expect("encodes");
        for cut in 0..encoded.len() {
            assert_eq!(batches(&encoded[..cut]).count(), 0, "truncated at {cut}");
        }
    }
}
