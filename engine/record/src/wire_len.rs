//! Computes [`BatchFacts::wire_len`]: the size of a stored batch as one uncompressed Kafka v2
//! batch.
//!
//! Source: Kafka documentation, "Message Format". The tests of `highwater-batch` compare
//! the result with the output of its encoder.

use highwater_types::Offset;

use crate::{BatchFacts, BatchKind, FrameView, MqttFields, NewRecord, TransactionMarker};

/// The size of a v2 batch without records, in bytes.
pub(crate) const BATCH_HEADER_BYTES: usize = 61;

/// Returns the `wire_len` of the batch with `facts`, the base offset `base` and `frames`.
pub(crate) fn of_batch<'a>(
    facts: &BatchFacts,
    base: Offset,
    frames: impl Iterator<Item = FrameView<'a>>,
) -> u32 {
    match facts.kind {
        BatchKind::SegmentHeader => return 0,
        BatchKind::Placeholder => return BATCH_HEADER_BYTES as u32,
        BatchKind::Records | BatchKind::Control => {}
    }
    let marker = facts.marker.map(TransactionMarker::key_and_value);
    // In a v2 batch, the delete horizon replaces the base timestamp (KIP-534).
    let mut base_timestamp = facts.delete_horizon;
    let mut len = BATCH_HEADER_BYTES;
    for frame in frames {
        let (key, value) = match &marker {
            Some((key, value)) => (Some(&key[..]), Some(&value[..])),
            None => (frame.key, frame.value),
        };
        let record = NewRecord {
            timestamp: frame.timestamp,
            key,
            value,
            headers: frame.headers,
        };
        let base_timestamp = *base_timestamp.get_or_insert(frame.timestamp);
        let offset_delta = frame.offset.0.wrapping_sub(base.0);
        len += of_record(&record, frame.mqtt().as_ref(), base_timestamp, offset_delta);
    }
    narrow(len)
}

/// Returns the size of `record` in a v2 batch, in bytes.
#[inline(always)]
pub(crate) fn of_record(
    record: &NewRecord<'_>,
    mqtt: Option<&MqttFields<'_>>,
    base_timestamp: i64,
    offset_delta: u64,
) -> usize {
    // The length of null is -1, which takes one byte, as 0 does.
    let field = |bytes: Option<&[u8]>| with_length(bytes.map_or(0, <[u8]>::len));
    let attributes_len = 1;
    let headers_len = match mqtt {
        Some(fields) => fields.headers_len(record.headers),
        // Without headers, their count of 0 takes one byte.
        None => record.headers.len().max(1),
    };
    with_length(
        attributes_len
            + varint_len(record.timestamp.wrapping_sub(base_timestamp))
            + varint_len(offset_delta as i64)
            + field(record.key)
            + field(record.value)
            + headers_len,
    )
}

/// Converts a batch size to the type of the stored field.
pub(crate) fn narrow(len: usize) -> u32 {
    u32::try_from(len).expect("validation limits a batch to under 4 GiB")
}

/// The size of `len` bytes with their varint length prefix.
#[inline(always)]
pub(crate) fn with_length(len: usize) -> usize {
    varint_len(len as i64) + len
}

/// The size of a zigzag varint: seven bits per byte, and one byte for zero.
#[inline(always)]
pub(crate) fn varint_len(value: i64) -> usize {
    let zigzag = ((value << 1) ^ (value >> 63)) as u64;
    // Equal to `ilog2 / 7 + 1` for every `ilog2` below 64.
    ((zigzag | 1).ilog2() as usize * 9 + 73) / 64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_varint_takes_one_byte_per_seven_bits() {
        assert_eq!((varint_len(0), varint_len(-1)), (1, 1));
        for bit in 0..63 {
            // The zigzag encoding of 2^bit has `bit + 2` bits.
            assert_eq!(varint_len(1 << bit), (bit + 2usize).div_ceil(7), "2^{bit}");
        }
    }
}
