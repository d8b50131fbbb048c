//! Client-side encoding of records as a producer's v2 batch.

use bytes::{BufMut, BytesMut};

use super::encode::{bytes_len, put_bytes};
use super::{BatchHeader, Codec, Compressor, WireBatch, WireRecord, varint};

/// Encodes `batch` as a v2 batch, compressed with `codec`. Sets the length, CRC, codec bits and
/// record count; the other header fields are written unchanged.
///
/// # Panics
/// When a record's offset is more than 2^31 away from the base offset.
#[must_use]
pub fn write(batch: &WireBatch, codec: Codec) -> BytesMut {
    let mut records = BytesMut::new();
    for record in &batch.records {
        put_record(record, &batch.header, &mut records);
    }
    let header = BatchHeader {
        record_count: batch.records.len() as i32,
        ..batch.header
    };
    let mut out = BytesMut::new();
    Compressor::new(codec, None).put_batch(&header, &records, &mut out);
    out
}

fn put_record(record: &WireRecord, header: &BatchHeader, out: &mut BytesMut) {
    let timestamp_delta = record.timestamp.wrapping_sub(header.base_timestamp);
    let offset_delta = i32::try_from(record.offset - header.base_offset)
        .expect("a record is within 2^31 offsets of its batch");
    let mut headers = BytesMut::new();
    varint::put(record.headers.len() as i64, &mut headers);
    for header in &record.headers {
        put_bytes(Some(&header.key), &mut headers);
        put_bytes(header.value.as_deref(), &mut headers);
    }
    let (key, value) = (record.key.as_deref(), record.value.as_deref());
    let body_len = 1
        + varint::len(timestamp_delta)
        + varint::len(offset_delta.into())
        + bytes_len(key)
        + bytes_len(value)
        + headers.len();
    varint::put(body_len as i64, out);
    out.put_u8(0);
    varint::put(timestamp_delta, out);
    varint::put(offset_delta.into(), out);
    put_bytes(key, out);
    put_bytes(value, out);
    out.put_slice(&headers);
}
