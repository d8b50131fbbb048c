//! Encodes and decodes record batches with the `kafka-protocol` crate, independently of the engine.

use std::cell::RefCell;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::indexmap::IndexMap;
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions, TimestampType,
};

use super::codec::{compress, decompress};
use crate::history::{Header, ReadRecord, SentRecord};

/// The producer id, producer epoch and base sequence of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProducerSequence {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub sequence: i32,
}

impl ProducerSequence {
    /// The values for a non-idempotent producer.
    pub const NONE: Self = Self {
        producer_id: -1,
        producer_epoch: -1,
        sequence: -1,
    };
}

/// A batch of a Fetch response. After compaction it may have no records.
pub(crate) struct WireBatch {
    /// The offset after the batch.
    pub end: i64,
    /// -1 for none.
    pub producer_id: i64,
    pub is_transactional: bool,
    pub is_control: bool,
    pub records: Vec<ReadRecord>,
}

/// Encodes `records` as one batch.
pub(crate) fn encode(
    records: &[SentRecord],
    stamp: ProducerSequence,
    compression: Compression,
) -> Bytes {
    let contents = records.iter().map(SentRecord::content);
    encode_batch(contents, stamp, false, compression)
}

/// Encodes `records` as one batch, ignoring their offsets.
pub(crate) fn encode_batch(
    records: impl Iterator<Item = ReadRecord>,
    stamp: ProducerSequence,
    transactional: bool,
    compression: Compression,
) -> Bytes {
    let records: Vec<Record> = records
        .enumerate()
        .map(|(at, sent)| {
            let mut headers = IndexMap::default();
            for (name, value) in &sent.headers {
                headers.insert(StrBytes::from_string(name.clone()), value.clone());
            }
            Record {
                transactional,
                control: false,
                delete_horizon: false,
                partition_leader_epoch: -1,
                producer_id: stamp.producer_id,
                producer_epoch: stamp.producer_epoch,
                timestamp_type: TimestampType::Creation,
                offset: at as i64,
                // The encoder starts a new batch at a sequence gap, so the records of a
                // non-idempotent producer count up from -1.
                sequence: stamp.sequence + at as i32,
                timestamp: sent.timestamp,
                key: sent.key,
                value: sent.value,
                headers,
            }
        })
        .collect();
    let mut batch = BytesMut::new();
    let options = RecordEncodeOptions {
        version: 2,
        compression,
    };
    let packer = |raw: &mut BytesMut, out: &mut BytesMut, codec| {
        out.put_slice(&compress(raw, codec)?);
        Ok(())
    };
    RecordBatchEncoder::encode_with_custom_compression(
        &mut batch,
        &records,
        &options,
        Some(packer),
    )
    .expect("the records are valid");
    batch.freeze()
}

/// Decodes the records of all complete batches, ignoring a partial batch at the end.
///
/// # Errors
/// The decoder's error, for example a CRC mismatch.
pub(crate) fn decode(mut batches: Bytes) -> Result<Vec<ReadRecord>, String> {
    let mut reads = Vec::new();
    while let Some(len) = batch_len(&batches) {
        let mut batch = batches.split_to(len);
        let raw = RefCell::new(Bytes::new());
        let unpacker = |packed: &mut Bytes, codec| {
            raw.replace(Bytes::from(decompress(packed, codec)?));
            Ok(raw.borrow().clone())
        };
        let set = RecordBatchDecoder::decode_with_custom_compression(&mut batch, Some(unpacker))
            .map_err(|error| format!("{error:#}"))?;
        let mut raw = raw.into_inner();
        for record in set.records {
            let headers = take_headers(&mut raw);
            let Record {
                offset,
                key,
                value,
                timestamp,
                ..
            } = record;
            reads.push(ReadRecord {
                offset,
                key,
                value,
                timestamp,
                headers,
            });
        }
    }
    Ok(reads)
}

/// Like [`decode`], but keeps the batches apart.
///
/// # Errors
/// The decoder's error.
pub(crate) fn decode_batches(mut batches: Bytes) -> Result<Vec<WireBatch>, String> {
    let mut decoded = Vec::new();
    while let Some(len) = batch_len(&batches) {
        let batch = batches.split_to(len);
        // The decoder has no result for an empty batch, but it validates the header.
        let records = decode(batch.clone())?;
        let attributes = (&batch[21..]).get_u16();
        decoded.push(WireBatch {
            end: (&batch[..]).get_i64() + i64::from((&batch[23..]).get_i32()) + 1,
            producer_id: (&batch[43..]).get_i64(),
            is_transactional: attributes & 0x10 != 0,
            is_control: attributes & 0x20 != 0,
            records,
        });
    }
    Ok(decoded)
}

/// Whether one of the complete batches is compressed with zstd.
pub(crate) fn has_zstd(mut batches: Bytes) -> bool {
    let next = || batch_len(&batches).map(|len| batches.split_to(len));
    std::iter::from_fn(next).any(|batch| batch[22] & 0b111 == Compression::Zstd as u8)
}

/// The leader epoch of the last complete batch.
pub(crate) fn last_leader_epoch(mut batches: Bytes) -> Option<i32> {
    let mut epoch = None;
    while let Some(len) = batch_len(&batches) {
        epoch = Some((&batches.split_to(len)[12..]).get_i32());
    }
    epoch
}

/// Takes one record, which the decoder has validated, off `records` and returns its headers. The
/// decoder's own map drops headers with duplicate names.
fn take_headers(records: &mut Bytes) -> Vec<Header> {
    let record = &mut take_field(records);
    // Attributes, timestamp delta, offset delta, key and value.
    record.advance(1);
    take_varint(record);
    take_varint(record);
    take_field(record);
    take_field(record);
    let count = take_varint(record);
    let header = |_| {
        let name = String::from_utf8_lossy(&take_field(record)).into_owned();
        (name, take_nullable(record))
    };
    (0..count).map(header).collect()
}

/// Takes a length and that many bytes. Null is returned as empty.
fn take_field(input: &mut Bytes) -> Bytes {
    take_nullable(input).unwrap_or_default()
}

fn take_nullable(input: &mut Bytes) -> Option<Bytes> {
    let len = usize::try_from(take_varint(input)).ok()?;
    Some(input.split_to(len))
}

fn take_varint(input: &mut Bytes) -> i64 {
    let mut zigzag = 0;
    for shift in (0..64).step_by(7) {
        let byte = input.get_u8();
        zigzag |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
    }
    (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64)
}

/// The length of the first batch, if it is complete.
fn batch_len(batches: &Bytes) -> Option<usize> {
    let len = batches.get(8..12)?;
    let len = 12 + u32::from_be_bytes([len[0], len[1], len[2], len[3]]) as usize;
    (len <= batches.len()).then_some(len)
}
