//! Records of one local partition for one remote partition, held in memory.
//!
//! ```text
//! (offset u64 | timestamp i64 | key_len i32 | value_len i32 | headers_len i32 | key | value | headers)*
//! ```
//! A length of -1 is null. A record is not shorter here than in an uncompressed v2 batch.

use bytes::{Buf, BufMut, Bytes};
use highwater_record::NewRecord;
use highwater_types::Offset;

/// The bytes of a record before its key.
const FIXED_BYTES: usize = 28;

/// One period in which this broker pushes a partition of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SourceId {
    pub(super) partition: u32,
    /// Tells this period from earlier ones, whose requests may still complete.
    pub(super) serial: u64,
}

/// At least one record, in the order of their offsets, with the headers of their origin.
#[derive(Clone, Debug)]
pub(super) struct Chunk {
    pub(super) source: SourceId,
    /// The offset of the first record.
    pub(super) first: Offset,
    /// The offset after the last record.
    pub(super) end: Offset,
    pub(super) record_count: usize,
    /// Whether it is the retry of a rejected record, which gets a batch of its own.
    pub(super) is_suspect: bool,
    bytes: Bytes,
}

/// Collects the records of a [`Chunk`].
#[derive(Debug, Default)]
pub(super) struct ChunkBuilder {
    bytes: Vec<u8>,
    end: Offset,
    record_count: usize,
}

impl Chunk {
    /// The bytes that it holds.
    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The records with their local offsets.
    pub(super) fn records(&self) -> impl Iterator<Item = (Offset, NewRecord<'_>)> {
        let mut rest = &self.bytes[..];
        std::iter::from_fn(move || (!rest.is_empty()).then(|| take_record(&mut rest)))
    }

    /// Continues the CRC-32C `crc` with the records. Their headers are left out, because a later
    /// release may add others.
    pub(super) fn crc(&self, mut crc: u32) -> u32 {
        let mut rest = &self.bytes[..];
        while !rest.is_empty() {
            crc = highwater_record::crc::append(crc, &rest[..FIXED_BYTES - size_of::<i32>()]);
            let (_, record) = take_record(&mut rest);
            let fields = [record.key, record.value].into_iter().flatten();
            crc = fields.fold(crc, highwater_record::crc::append);
        }
        crc
    }

    /// Removes and returns the longest prefix within both limits, but at least one record. Returns
    /// `None`, and changes nothing, if that is the whole chunk.
    pub(super) fn split_front(&mut self, count_max: usize, len_max: usize) -> Option<Self> {
        if self.record_count <= count_max && self.len() <= len_max {
            return None;
        }
        let mut rest = &self.bytes[..];
        let mut last = take_record(&mut rest).0;
        let mut record_count = 1;
        while !rest.is_empty() {
            let len = self.len() - rest.len();
            let next = take_record(&mut rest).0;
            if record_count >= count_max || self.len() - rest.len() > len_max {
                self.record_count -= record_count;
                return Some(Self {
                    first: std::mem::replace(&mut self.first, next),
                    end: last.plus(1),
                    record_count,
                    bytes: self.bytes.split_to(len),
                    ..*self
                });
            }
            last = next;
            record_count += 1;
        }
        None
    }
}

impl ChunkBuilder {
    pub(super) fn push(&mut self, offset: Offset, record: &NewRecord<'_>) {
        assert!(offset >= self.end, "{offset} follows {}", self.end);
        let fields = [record.key, record.value, Some(record.headers)];
        let len: usize = fields.into_iter().flatten().map(<[u8]>::len).sum();
        self.bytes.reserve(FIXED_BYTES + len);
        self.bytes.put_u64(offset.0);
        self.bytes.put_i64(record.timestamp);
        for field in fields {
            let len = field.map_or(Ok(-1), |field| i32::try_from(field.len()));
            self.bytes.put_i32(len.expect("a frame is below 2 GiB"));
        }
        for field in fields.into_iter().flatten() {
            self.bytes.extend_from_slice(field);
        }
        self.end = offset.plus(1);
        self.record_count += 1;
    }

    /// Call it after at least one [`ChunkBuilder::push`].
    pub(super) fn finish(self, source: SourceId) -> Chunk {
        Chunk {
            source,
            first: take_record(&mut &self.bytes[..]).0,
            end: self.end,
            record_count: self.record_count,
            is_suspect: false,
            bytes: self.bytes.into_boxed_slice().into(),
        }
    }
}

fn take_record<'a>(rest: &mut &'a [u8]) -> (Offset, NewRecord<'a>) {
    let offset = Offset(rest.get_u64());
    let timestamp = rest.get_i64();
    let lens = [rest.get_i32(), rest.get_i32(), rest.get_i32()];
    let [key, value, headers] = lens.map(|len| rest.split_off(..usize::try_from(len).ok()?));
    let record = NewRecord {
        timestamp,
        key,
        value,
        headers: headers.unwrap_or_default(),
    };
    (offset, record)
}
