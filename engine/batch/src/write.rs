//! Client-side encoding of records as a producer's v2 batch.

use bytes::BytesMut;

use super::encode::put_bytes;
use super::{BatchHeader, Codec, Compressor, OutgoingRecord, WireBatch, WireRecord, varint};

/// Encodes `batch` as a v2 batch, compressed with `codec`. Sets the length, CRC, codec bits and
/// record count; the other header fields are written unchanged.
///
/// # Panics
/// When a record's offset is more than 2^31 away from the base offset.
#[must_use]
pub fn write(batch: &WireBatch, codec: Codec) -> BytesMut {
    let (mut records, mut headers) = (BytesMut::new(), BytesMut::new());
    for record in &batch.records {
        put_record(record, &batch.header, &mut headers, &mut records);
    }
    let header = BatchHeader {
        record_count: batch.records.len() as i32,
        ..batch.header
    };
    let mut out = BytesMut::new();
    Compressor::new(codec, None).put_batch(&header, &records, &mut out);
    out
}

/// `headers` is a buffer for reuse.
fn put_record(
    record: &WireRecord,
    header: &BatchHeader,
    headers: &mut BytesMut,
    out: &mut BytesMut,
) {
    let offset_delta = i32::try_from(record.offset - header.base_offset)
        .expect("a record is within 2^31 offsets of its batch");
    headers.clear();
    varint::put(record.headers.len() as i64, headers);
    for header in &record.headers {
        put_bytes(Some(&header.key), headers);
        put_bytes(header.value.as_deref(), headers);
    }
    let outgoing = OutgoingRecord {
        timestamp_delta: record.timestamp.wrapping_sub(header.base_timestamp),
        offset_delta: offset_delta.into(),
        key: record.key.as_deref(),
        value: record.value.as_deref(),
        headers,
    };
    outgoing.put(out);
}
