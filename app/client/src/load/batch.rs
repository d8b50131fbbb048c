//! Generates v2 record batches, and changes and reads encoded ones in place.
//!
//! [`highwater_protocol_kafka::batch`] has the byte layout.

use bytes::{Bytes, BytesMut};
use highwater_protocol_kafka::batch::{
    self, Codec, HEADER_BYTES, WireBatch, WireRecord, attribute, varint,
};
use highwater_record::crc::crc32c;

const LEN_AT: usize = 8;
const LEN_END: usize = 12;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;
const LAST_DELTA_AT: usize = 23;
const PRODUCER_AT: usize = 43;
const COUNT_AT: usize = 57;

/// Encodes keys and values as one uncompressed batch, with the present time as its timestamp.
pub fn encode(records: impl IntoIterator<Item = (Option<Bytes>, Bytes)>) -> BytesMut {
    let now = jiff::Timestamp::now().as_millisecond();
    let record = |(key, value)| WireRecord::new(now, key, Some(value));
    let records = records.into_iter().map(record).collect();
    batch::write(&WireBatch::of(records), Codec::None)
}

/// Replaces the records of an uncompressed batch with `compressed`, their form in `codec`.
pub fn set_compressed(batch: &mut BytesMut, codec: Codec, compressed: &[u8]) {
    batch.truncate(HEADER_BYTES);
    batch.extend_from_slice(compressed);
    let len = (batch.len() - LEN_END) as u32;
    batch[LEN_AT..LEN_END].copy_from_slice(&len.to_be_bytes());
    batch[ATTRIBUTES_AT + 1] |= codec.wire() as u8;
    set_crc(batch);
}

/// Marks an encoded batch as the first one of a transaction, with base sequence 0.
pub fn set_transactional(batch: &mut [u8], producer_id: i64, epoch: i16) {
    batch[ATTRIBUTES_AT + 1] |= attribute::TRANSACTIONAL as u8;
    set_producer(batch, producer_id, epoch, 0);
}

/// Sets the producer and the base sequence of an encoded batch.
#[inline]
pub fn set_producer(batch: &mut [u8], producer_id: i64, epoch: i16, sequence: i32) {
    let producer = &mut batch[PRODUCER_AT..COUNT_AT];
    producer[..8].copy_from_slice(&producer_id.to_be_bytes());
    producer[8..10].copy_from_slice(&epoch.to_be_bytes());
    producer[10..].copy_from_slice(&sequence.to_be_bytes());
    set_crc(batch);
}

#[inline]
fn set_crc(batch: &mut [u8]) {
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

/// Returns as many values of `record_bytes` (at least one) as fit in a batch of `batch_bytes`
/// before compression. The values resemble JSON, so they are compressible.
#[must_use]
pub fn values_for(record_bytes: usize, batch_bytes: usize) -> Vec<Bytes> {
    // The key stands for the second byte that the offset delta of most records takes.
    let sample = encode([(Some("k".into()), vec![0; record_bytes].into())]);
    let record_len = sample.len() - HEADER_BYTES;
    let count = (batch_bytes.saturating_sub(HEADER_BYTES) / record_len).max(1);
    (0..count as u64)
        .map(|seed| value(record_bytes, seed))
        .collect()
}

/// Returns a value of exactly `len` bytes, with repeated keys and varying numbers.
#[must_use]
pub fn value(len: usize, seed: u64) -> Bytes {
    let mut value = Vec::with_capacity(len + 64);
    let mut state = seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    while value.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        let (sensor, reading) = (state % 997, state >> 40);
        value.extend(format!("{{\"sensor\":{sensor},\"reading\":{reading}}}").bytes());
    }
    Bytes::copy_from_slice(&value[..len])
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
    /// Returns the size of the whole batch in bytes.
    #[must_use]
    pub fn wire_len(self) -> usize {
        self.bytes.len()
    }

    /// Whether the CRC matches the batch's bytes.
    #[must_use]
    pub fn has_valid_crc(self) -> bool {
        u32::from_be_bytes(self.array(CRC_AT)) == crc32c(&self.bytes[ATTRIBUTES_AT..])
    }

    /// Returns the offset of the batch's first record.
    #[must_use]
    #[inline]
    pub fn base_offset(self) -> i64 {
        i64::from_be_bytes(self.array(0))
    }

    /// Returns the offset after the batch's last record.
    #[must_use]
    #[inline]
    pub fn next_offset(self) -> i64 {
        self.base_offset() + i64::from(i32::from_be_bytes(self.array(LAST_DELTA_AT))) + 1
    }

    /// Returns the number of records in the batch.
    #[must_use]
    #[inline]
    pub fn count(self) -> u64 {
        u64::try_from(i32::from_be_bytes(self.array(COUNT_AT))).unwrap_or(0)
    }

    /// Whether the batch is a transaction marker.
    #[must_use]
    pub fn is_control(self) -> bool {
        self.bytes[ATTRIBUTES_AT + 1] & attribute::CONTROL as u8 != 0
    }

    /// Iterates over the records of an uncompressed batch; stops at a record that cannot be read.
    #[inline]
    pub fn records(self) -> impl Iterator<Item = Record<'a>> {
        let mut rest = &self.bytes[HEADER_BYTES..];
        (0..self.count()).map_while(move |_| take_record(&mut rest, self.base_offset()))
    }

    #[inline]
    fn array<const N: usize>(self, at: usize) -> [u8; N] {
        self.bytes[at..at + N]
            .try_into()
            .expect("a batch holds its header")
    }
}

#[inline]
fn take_record<'a>(rest: &mut &'a [u8], base_offset: i64) -> Option<Record<'a>> {
    // Skip the attributes and the timestamp delta.
    let mut record = take_bytes(rest)?.get(1..)?;
    varint::take_i64(&mut record).ok()?;
    Some(Record {
        offset: base_offset + varint::take_i64(&mut record).ok()?,
        key: take_bytes(&mut record)?,
        value: take_bytes(&mut record)?,
    })
}

#[inline]
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = usize::try_from(varint::take_i64(rest).ok()?).unwrap_or(0);
    let (bytes, after) = rest.split_at_checked(len)?;
    *rest = after;
    Some(bytes)
}

/// Iterates over the complete batches in `records`, skipping a partial batch at the end.
#[inline]
pub fn batches(records: &[u8]) -> impl Iterator<Item = Batch<'_>> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let len: [u8; 4] = rest.get(LEN_AT..LEN_END)?.try_into().ok()?;
        let len = LEN_END + usize::try_from(i32::from_be_bytes(len)).ok()?;
        let (bytes, after) = rest.split_at_checked(len)?;
        rest = after;
        (len >= HEADER_BYTES).then_some(Batch { bytes })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_come_back_from_an_encoded_batch() {
        let values = values_for(100, 4_096);
        let encoded = encode(values.iter().map(|value| (None, value.clone())));
        let mut seen = Vec::new();
        for batch in batches(&encoded) {
            assert!(batch.has_valid_crc());
            assert_eq!(batch.next_offset(), values.len() as i64);
            seen.extend(batch.records().map(|record| record.value.to_vec()));
        }
        assert_eq!(seen, values);
    }

    #[test]
    fn a_batch_fills_its_size_and_does_not_pass_it() {
        for record_bytes in [1, 100, 1_024, 10_240] {
            let values = values_for(record_bytes, 65_536);
            let len = encode(values.iter().map(|value| (None, value.clone()))).len();
            assert!(
                (54_000..=65_536).contains(&len),
                "{len} bytes of {record_bytes}-byte records"
            );
        }
    }

    #[test]
    fn a_torn_batch_is_not_seen() {
        let encoded = encode([(None, "a".into()), (None, "b".into())]);
        for cut in 0..encoded.len() {
            assert_eq!(batches(&encoded[..cut]).count(), 0, "truncated at {cut}");
        }
    }
}
