//! Validates a produced v2 batch and converts it to a staged batch of protocol-neutral frames.
//! Kafka: LogValidator.

use highwater_record::{BatchBuilder, Flags, NewRecord, Producer, StagedBatch, crc};
use highwater_types::{ProducerEpoch, ProducerId};

use super::header::{at, attribute};
use super::inflate::Inflate;
use super::record::{RECORD_BYTES_MIN, RawRecord};
use super::{BatchError, BatchHeader, Codec, HEADER_BYTES, RecordError, RecordReason, Scratch};
use super::{framing, varint};

/// A topic's limits on produced batches.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum size of the batch as sent, in bytes (`max.message.bytes`).
    pub batch_bytes_max: usize,
    /// Maximum size in bytes of a compressed batch after decompression. Its frames, which add
    /// about 40 bytes to each record, may take twice as much.
    pub inflated_bytes_max: usize,
    /// The accepted timestamps.
    pub timestamps: Timestamps,
    /// Whether zstd is allowed, which requires Produce version 7 or later.
    pub zstd: bool,
    /// Whether a compressed batch stores its size.
    pub stores_compressed_len: bool,
}

impl Limits {
    /// A default for `inflated_bytes_max`: 64 MiB.
    pub const INFLATED_BYTES_MAX: usize = 64 << 20;
}

/// Which timestamps a topic accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timestamps {
    /// CreateTime: the producer's timestamp must be -1 or in `[min, max]`. The bounds derive from
    /// the current time, `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
    Create {
        /// The smallest accepted timestamp.
        min: i64,
        /// The largest accepted timestamp.
        max: i64,
    },
    /// LogAppendTime: any timestamp is accepted, and the log overwrites it
    /// (`message.timestamp.type`).
    Append,
}

impl Timestamps {
    /// Returns CreateTime bounds around `now_ms`. A distance of `i64::MAX` means unbounded.
    #[must_use]
    pub fn create(now_ms: i64, before_max_ms: i64, after_max_ms: i64) -> Self {
        Self::Create {
            min: now_ms
                .checked_sub(before_max_ms)
                .filter(|_| before_max_ms != i64::MAX)
                .unwrap_or(i64::MIN),
            max: now_ms.saturating_add(after_max_ms),
        }
    }

    #[inline]
    fn accepts(self, timestamp: i64) -> bool {
        match self {
            Self::Create { min, max } => (min..=max).contains(&timestamp) || timestamp == NONE,
            Self::Append => true,
        }
    }
}

/// "No timestamp", as old producers send it.
const NONE: i64 = -1;

/// A validated batch.
#[derive(Debug)]
pub struct Decoded {
    /// The batch's frames, ready to append.
    pub batch: StagedBatch,
    /// The codec that the producer used.
    pub codec: Codec,
    /// Size of the batch on the wire, in bytes. Trailing bytes are ignored, as in Kafka.
    pub wire_len: usize,
    /// Whether the producer's original bytes can be served once [`super::original::patch`] has set
    /// their offset.
    ///
    /// `false` if their content differs from the frames: the maximum timestamp had to be corrected,
    /// or the topic uses LogAppendTime. Also `false` if some client may be unable to read them:
    /// they have undefined attribute bits, a non-canonical record or an unusual compression
    /// framing.
    pub is_original: bool,
    /// Whether any record has a header.
    pub has_headers: bool,
}

impl Decoded {
    /// Checks that every record has a key, as a compacted topic requires.
    ///
    /// # Errors
    /// [`BatchError::NullKeys`].
    pub fn check_keys(&self) -> Result<(), BatchError> {
        let reason = RecordReason::NullKey;
        let missing = (0..)
            .zip(self.batch.frames())
            .filter(|(_, frame)| frame.key.is_none());
        let errors = missing.map(|(index, _)| RecordError { index, reason });
        let errors: Vec<_> = errors.take(BatchError::TIMESTAMPS_MAX).collect();
        errors
            .is_empty()
            .then_some(())
            .ok_or(BatchError::NullKeys(errors))
    }

    /// Whether the producer sent the batch as a part of a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.batch.facts().attributes & attribute::TRANSACTIONAL != 0
    }
}

/// Validates the single batch in `wire` and converts it to frames.
///
/// `wire` is the records field of a Produce request for one partition. Memory stays within a small
/// multiple of `wire` or, for compressed batches, of `limits.inflated_bytes_max`.
///
/// # Errors
/// [`BatchError`]: the whole batch is rejected.
pub fn decode(wire: &[u8], limits: &Limits, scratch: &mut Scratch) -> Result<Decoded, BatchError> {
    let header = BatchHeader::parse(wire)?;
    let wire_len = header.wire_len();
    check_trailing(&wire[wire_len..])?;
    if header.base_offset != 0 {
        return Err(BatchError::BaseOffset(header.base_offset));
    }
    if wire_len > limits.batch_bytes_max {
        return Err(BatchError::TooLarge {
            bytes: wire_len,
            max: limits.batch_bytes_max,
        });
    }
    let wire = &wire[..wire_len];
    let payload = &wire[HEADER_BYTES..];
    if header.codec() == Ok(Codec::None) && has_large_records(&header, payload.len()) {
        // One pass: the CRCs of the values, which the frames need, give the batch's CRC.
        return decode_large(wire, &header, limits).map_err(|error| {
            match check_crc(wire, &header) {
                Ok(()) => error,
                Err(crc_error) => crc_error,
            }
        });
    }
    check_crc(wire, &header)?;
    decode_records(&header, payload, limits, scratch)
}

/// Converts the batch with `header` and the records in `payload`. The caller has checked its CRC.
pub(super) fn decode_records(
    header: &BatchHeader,
    payload: &[u8],
    limits: &Limits,
    scratch: &mut Scratch,
) -> Result<Decoded, BatchError> {
    let wire_len = header.wire_len();
    let codec = check(header, payload.len(), limits)?;
    let mut records = Records::new(header, limits, reserve(header, payload.len(), codec));
    match codec {
        Codec::None => records.push_all(payload)?,
        _ => {
            if limits.stores_compressed_len {
                records.builder.set_compressed_len(wire_len as u32);
            }
            let mut inflate = scratch.inflate(codec, payload, limits.inflated_bytes_max);
            records.inflate_all(&mut inflate)?;
            records.is_portable &=
                inflate.is_single_stream() && framing::is_portable(codec, payload);
        }
    }
    records.finish(header, codec, wire_len)
}

/// The length of the shortest message in any format, in bytes.
const MESSAGE_BYTES_MIN: i32 = 14;

/// Rejects bytes after the batch that are a complete second batch or start with an impossible
/// length. Any others count as a partial batch, which is ignored.
fn check_trailing(rest: &[u8]) -> Result<(), BatchError> {
    if let Some(&[.., a, b, c, d]) = rest.first_chunk::<{ at::LEN_END }>()
        && let len @ ..MESSAGE_BYTES_MIN = i32::from_be_bytes([a, b, c, d])
    {
        return Err(BatchError::Length(len));
    }
    match BatchHeader::parse(rest) {
        Ok(_) | Err(BatchError::OldMagic(_)) => Err(BatchError::SecondBatch),
        Err(_) => Ok(()),
    }
}

pub(super) fn check_crc(wire: &[u8], header: &BatchHeader) -> Result<(), BatchError> {
    let computed = crc::crc32c(&wire[at::ATTRIBUTES..]);
    let claimed = header.crc;
    if computed == claimed {
        Ok(())
    } else {
        Err(BatchError::Crc { claimed, computed })
    }
}

/// Validates the header fields other than the lengths and the CRC.
fn check(header: &BatchHeader, payload_len: usize, limits: &Limits) -> Result<Codec, BatchError> {
    if header.attributes & attribute::CONTROL != 0 {
        return Err(BatchError::Control);
    }
    if header.attributes & attribute::DELETE_HORIZON != 0 {
        return Err(BatchError::DeleteHorizon);
    }
    let codec = header.codec()?;
    if codec == Codec::Zstd && !limits.zstd {
        return Err(BatchError::ZstdUnsupported);
    }
    let count = header.record_count;
    let bytes_max = if codec == Codec::None {
        payload_len
    } else {
        limits.inflated_bytes_max
    };
    let count_max = bytes_max / RECORD_BYTES_MIN;
    if !usize::try_from(count).is_ok_and(|count| (1..=count_max).contains(&count)) {
        return Err(BatchError::RecordCount {
            count,
            bytes: payload_len,
        });
    }
    if header.last_offset_delta != count - 1 {
        return Err(BatchError::LastOffsetDelta {
            last: header.last_offset_delta,
            count,
        });
    }
    if header.producer_id >= 0 && header.base_sequence < 0 {
        return Err(BatchError::Sequence {
            producer_id: header.producer_id,
            sequence: header.base_sequence,
        });
    }
    check_timestamp_type(header, limits.timestamps)?;
    Ok(codec)
}

/// A client may not set LogAppendTime. If its batch has timestamps and the topic uses CreateTime,
/// the flag is cleared instead of rejected.
fn check_timestamp_type(header: &BatchHeader, timestamps: Timestamps) -> Result<(), BatchError> {
    let keeps_timestamps = timestamps != Timestamps::Append && header.max_timestamp != NONE;
    if header.attributes & attribute::APPEND_TIME == 0 || keeps_timestamps {
        return Ok(());
    }
    let reason = RecordReason::LogAppendTimeSet;
    let indexes = (0..header.record_count as u32).take(BatchError::TIMESTAMPS_MAX);
    let errors = indexes.map(|index| RecordError { index, reason });
    Err(BatchError::Timestamps(errors.collect()))
}

/// For records of at least this size, combining the CRCs of their values is cheaper than also
/// computing the CRC of the whole batch.
const LARGE_RECORD_BYTES: usize = 512;

fn has_large_records(header: &BatchHeader, payload_len: usize) -> bool {
    usize::try_from(header.record_count)
        .is_ok_and(|count| count.saturating_mul(LARGE_RECORD_BYTES) <= payload_len)
}

/// Size overhead of a frame over the record on the wire, in bytes, rounded up.
pub(super) const FRAME_EXTRA_BYTES: usize = 48;

/// Returns the number of bytes to reserve for the frames. A compressed batch's record count is
/// untrusted, so the result is bounded by the compressed length.
fn reserve(header: &BatchHeader, payload_len: usize, codec: Codec) -> usize {
    let extra = (header.record_count as usize).saturating_mul(FRAME_EXTRA_BYTES);
    match codec {
        Codec::None => payload_len + extra + 2 * FRAME_EXTRA_BYTES,
        _ => (8 * payload_len)
            .saturating_add(extra)
            .min(16 * payload_len),
    }
}

/// Decodes an uncompressed batch of large records, combining the batch CRC from the value CRCs.
fn decode_large(wire: &[u8], header: &BatchHeader, limits: &Limits) -> Result<Decoded, BatchError> {
    let payload = &wire[HEADER_BYTES..];
    let codec = check(header, payload.len(), limits)?;
    let mut records = Records::new(header, limits, reserve(header, payload.len(), codec));
    let mut computed = crc::crc32c(&wire[at::ATTRIBUTES..HEADER_BYTES]);
    let mut seen = 0;
    let mut rest = payload;
    while records.has_remaining() {
        let record = records.take(&mut rest)?;
        let value_len = record.value.map_or(0, <[u8]>::len);
        let value_at = payload.len() - rest.len() - record.tail_len - value_len;
        let value_crc = records.push(&record);
        let between = &payload[seen..value_at];
        computed = crc::combine(crc::append(computed, between), value_crc, value_len);
        seen = value_at + value_len;
    }
    if !rest.is_empty() {
        return Err(BatchError::TrailingBytes(rest.len()));
    }
    computed = crc::append(computed, &payload[seen..]);
    if computed != header.crc {
        return Err(BatchError::Crc {
            claimed: header.crc,
            computed,
        });
    }
    records.finish(header, codec, wire.len())
}

/// With fewer records, verifying their frames is a small part of the cost of fetching the batch.
const RECORDS_CRC_COUNT_MIN: i32 = 8;

/// Converts the records of one batch to frames.
struct Records {
    builder: BatchBuilder,
    base_timestamp: i64,
    timestamps: Timestamps,
    count: u32,
    index: u32,
    bad_timestamps: Vec<RecordError>,
    /// Whether every client can read the producer's bytes, as far as they have been decoded.
    is_portable: bool,
    has_headers: bool,
}

impl Records {
    fn new(header: &BatchHeader, limits: &Limits, reserve: usize) -> Self {
        let is_transactional = header.attributes & attribute::TRANSACTIONAL != 0;
        let flags = Flags(if is_transactional {
            Flags::TRANSACTIONAL
        } else {
            0
        });
        // Negative ids mean none.
        let producer = (header.producer_id >= 0).then_some(Producer {
            id: ProducerId(header.producer_id),
            epoch: ProducerEpoch(header.producer_epoch),
            base_sequence: header.base_sequence,
        });
        let attributes = header.attributes & attribute::DEFINED & !attribute::APPEND_TIME;
        let mut builder = BatchBuilder::new(flags, attributes, producer, reserve);
        if header.record_count >= RECORDS_CRC_COUNT_MIN
            && attributes & attribute::CODEC == 0
            && limits.timestamps != Timestamps::Append
        {
            builder.set_records_crc(header.combine_crc(header.crc));
        }
        Self {
            builder,
            base_timestamp: header.base_timestamp,
            timestamps: limits.timestamps,
            count: header.record_count as u32,
            index: 0,
            bad_timestamps: Vec::new(),
            is_portable: attributes == header.attributes,
            has_headers: false,
        }
    }

    #[inline]
    fn has_remaining(&self) -> bool {
        self.index < self.count
    }

    #[cold]
    fn reject(&self, reason: RecordReason) -> BatchError {
        BatchError::Record(RecordError {
            index: self.index,
            reason,
        })
    }

    /// Consumes the next record's length and body from `bytes`, and returns the body.
    #[inline(always)]
    fn next_body<'a>(&self, bytes: &mut &'a [u8]) -> Result<&'a [u8], BatchError> {
        let mut rest = *bytes;
        let len = varint::take_i32(&mut rest).map_err(|why| self.reject(why))?;
        if len < 0 {
            return Err(self.reject(RecordReason::Length(len)));
        }
        let Some((body, after)) = rest.split_at_checked(len as usize) else {
            return Err(self.reject(RecordReason::Truncated));
        };
        *bytes = after;
        Ok(body)
    }

    /// Consumes the next record from `bytes`.
    #[inline(always)]
    fn take<'a>(&self, bytes: &mut &'a [u8]) -> Result<RawRecord<'a>, BatchError> {
        if let Some(record) = self.take_fast(bytes) {
            return Ok(record);
        }
        let start = *bytes;
        let body = self.next_body(bytes)?;
        self.parse(start, body)
    }

    /// Like [`RawRecord::take_fast`], but also returns `None` if the offset delta is wrong.
    #[inline(always)]
    fn take_fast<'a>(&self, bytes: &mut &'a [u8]) -> Option<RawRecord<'a>> {
        let mut rest = *bytes;
        let record = RawRecord::take_fast(&mut rest)?;
        if record.offset_delta != self.index as i32 {
            return None;
        }
        *bytes = rest;
        Some(record)
    }

    /// Parses the record that begins at `start`; `body` is the part after its length.
    fn parse<'a>(&self, mut start: &[u8], body: &'a [u8]) -> Result<RawRecord<'a>, BatchError> {
        let mut record = RawRecord::parse(body).map_err(|why| self.reject(why))?;
        record.is_canonical &= varint::take_canonical(&mut start) == Some(body.len() as i64);
        if record.offset_delta != self.index as i32 {
            return Err(self.reject(RecordReason::OffsetDelta(record.offset_delta)));
        }
        Ok(record)
    }

    /// Writes the record's frame; returns its value's CRC.
    #[inline(always)]
    fn push(&mut self, record: &RawRecord<'_>) -> u32 {
        // As in Kafka's clients, the sum wraps.
        let timestamp = self.base_timestamp.wrapping_add(record.timestamp_delta);
        if !self.timestamps.accepts(timestamp) {
            self.bad_timestamp(timestamp);
        }
        self.index += 1;
        if !record.headers.is_empty() {
            self.has_headers = true;
        }
        if !record.is_canonical {
            return self.push_non_canonical(record, timestamp);
        }
        self.builder.push(&NewRecord {
            timestamp,
            key: record.key,
            value: record.value,
            headers: record.headers,
        })
    }

    /// Headers are served as they are stored, so they are stored in canonical form.
    #[cold]
    fn push_non_canonical(&mut self, record: &RawRecord<'_>, timestamp: i64) -> u32 {
        self.is_portable = false;
        self.builder.push(&NewRecord {
            timestamp,
            key: record.key,
            value: record.value,
            headers: &record.canonical_headers(),
        })
    }

    #[cold]
    fn bad_timestamp(&mut self, timestamp: i64) {
        let Timestamps::Create { min, max } = self.timestamps else {
            return;
        };
        if self.bad_timestamps.len() < BatchError::TIMESTAMPS_MAX {
            let reason = RecordReason::Timestamp {
                timestamp,
                min,
                max,
            };
            self.bad_timestamps.push(RecordError {
                index: self.index,
                reason,
            });
        }
    }

    fn push_all(&mut self, payload: &[u8]) -> Result<(), BatchError> {
        let mut rest = payload;
        while self.has_remaining() {
            let record = self.take(&mut rest)?;
            self.push(&record);
            rest = self.push_fast(rest);
        }
        if !rest.is_empty() {
            return Err(BatchError::TrailingBytes(rest.len()));
        }
        Ok(())
    }

    /// Pushes records from `bytes` as long as the fast path applies, and returns the other bytes.
    #[inline(never)]
    fn push_fast<'a>(&mut self, mut bytes: &'a [u8]) -> &'a [u8] {
        while self.has_remaining()
            && let Some(record) = self.take_fast(&mut bytes)
        {
            match (record.key, record.value, record.headers) {
                // The same call with constants, for which the compiler omits many checks.
                (None, Some(value), []) => self.push(&RawRecord {
                    key: None,
                    value: Some(value),
                    headers: &[],
                    ..record
                }),
                _ => self.push(&record),
            };
        }
        bytes
    }

    fn inflate_all(&mut self, inflate: &mut Inflate<'_>) -> Result<(), BatchError> {
        while self.has_remaining() {
            let window = inflate.window();
            let mut rest = window;
            let record = match self.take_fast(&mut rest) {
                Some(record) => record,
                None => match self.next_body(&mut rest) {
                    Ok(body) => self.parse(window, body)?,
                    // The record ends after the window.
                    Err(BatchError::Record(error)) if error.reason == RecordReason::Truncated => {
                        if !inflate.fill()? {
                            return Err(self.reject(RecordReason::Truncated));
                        }
                        continue;
                    }
                    Err(error) => return Err(error),
                },
            };
            self.push(&record);
            let consumed = window.len() - rest.len();
            inflate.consume(consumed);
            if self.builder.len() / 2 > inflate.max() {
                return Err(BatchError::InflatedTooLarge { max: inflate.max() });
            }
        }
        // Reading to the end also verifies the compressed stream's own checksum.
        while inflate.window().is_empty() {
            if !inflate.fill()? {
                return Ok(());
            }
        }
        Err(BatchError::TrailingBytes(inflate.window().len()))
    }

    fn finish(
        self,
        header: &BatchHeader,
        codec: Codec,
        wire_len: usize,
    ) -> Result<Decoded, BatchError> {
        if !self.bad_timestamps.is_empty() {
            return Err(BatchError::Timestamps(self.bad_timestamps));
        }
        let batch = self.builder.finish();
        let has_true_max = batch.facts().max_timestamp == header.max_timestamp;
        let is_original = self.is_portable && has_true_max && self.timestamps != Timestamps::Append;
        Ok(Decoded {
            batch,
            codec,
            wire_len,
            is_original,
            has_headers: self.has_headers,
        })
    }
}
