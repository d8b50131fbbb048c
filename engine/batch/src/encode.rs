//! Encodes a stored batch as one or more uncompressed v2 batches for a Fetch response.

use bytes::{BufMut, BytesMut};
use highwater_record::{
    BatchFacts, BatchKind, Check, Corrupt, Flags, FrameView, HeadersBuilder, Producer, StoredBatch,
    TransactionMarker, VerifiedFrames, crc,
};
use highwater_types::Offset;

use super::header::{self, attribute};
use super::outgoing_record::OutgoingRecord;
use super::{BatchHeader, HEADER_BYTES, varint};

/// A larger stored batch is split into several v2 batches ("pieces"), so that a client can receive
/// each: a compressed batch of 500 KB can hold 120 MB of records.
pub const PIECE_BYTES_MAX: usize = 1 << 20;

/// The result of [`encode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The offset after the last batch written, where the next fetch continues.
    pub end: Offset,
    /// Whether `end` is the end of the stored batch.
    pub is_whole: bool,
}

/// Appends `batch` to `out` as v2 batches, starting with the piece that contains `from`, until
/// `bytes_max` bytes have been written. Writes at least one piece.
///
/// A batch larger than [`PIECE_BYTES_MAX`] is split at the same records on every read. Each piece
/// has the sequence numbers of its own records. A placeholder becomes an empty batch, which
/// consumers skip. A segment header produces no output.
///
/// Bytes corrupted on disk never get a new, valid CRC: the records have the producer's CRC, or else
/// every frame is verified as [`StoredBatch::verify`] does, in the same pass.
///
/// # Errors
/// [`Corrupt`]: the log must not be served from that position on. `out` is unchanged.
pub fn encode(
    batch: &StoredBatch<'_>,
    from: Offset,
    bytes_max: usize,
    out: &mut BytesMut,
) -> Result<Encoded, Corrupt> {
    let start = out.len();
    let result = encode_pieces(batch, from, bytes_max, out);
    if result.is_err() {
        out.truncate(start);
    }
    result
}

fn encode_pieces(
    batch: &StoredBatch<'_>,
    from: Offset,
    bytes_max: usize,
    out: &mut BytesMut,
) -> Result<Encoded, Corrupt> {
    let facts = &batch.head.facts;
    let end = batch.head.end_offset();
    let whole = Encoded {
        end,
        is_whole: true,
    };
    match facts.kind {
        BatchKind::SegmentHeader => return Ok(whole),
        BatchKind::Placeholder => {
            Piece::start(
                facts,
                batch.head.base_offset(),
                batch.head.base_offset(),
                None,
                out,
            )
            .seal(batch.head.last_offset(), Some(facts.max_timestamp), out);
            return Ok(whole);
        }
        BatchKind::Control if let Some(marker) = facts.marker => {
            write_marker(batch, marker, out)?;
            return Ok(whole);
        }
        BatchKind::Records | BatchKind::Control => {}
    }

    let start = out.len();
    if write_with_records_crc(batch, out).is_some() {
        return Ok(whole);
    }
    out.truncate(start);
    let mut frames = batch.verified_frames();
    let mut base = batch.head.base_offset();
    loop {
        let piece_frames = frames.clone();
        let extent = if batch.bytes.len() <= PIECE_BYTES_MAX {
            Extent {
                frame_count: facts.record_count as usize,
                end,
                is_last: true,
            }
        } else {
            next_extent(&mut frames, end)?
        };
        if extent.is_last || extent.end > from {
            write_piece(batch, base, &extent, piece_frames, out)?;
        }
        if extent.is_last {
            return Ok(whole);
        }
        base = extent.end;
        if out.len() > start && out.len() - start >= bytes_max {
            return Ok(Encoded {
                end: base,
                is_whole: false,
            });
        }
    }
}

/// Fast path, with one CRC for the batch instead of two for each frame. After `None`, which need not
/// mean that the batch is corrupt, the caller must discard what was written.
#[inline(never)]
fn write_with_records_crc(batch: &StoredBatch<'_>, out: &mut BytesMut) -> Option<()> {
    let facts = &batch.head.facts;
    let expected = facts
        .records_crc
        .filter(|_| batch.bytes.len() <= PIECE_BYTES_MAX)?;
    let base = batch.head.base_offset();
    // Parsing the batch has verified the first frame's timestamp and the facts, and so the header.
    let first = batch.frames().next()?.ok()?;
    out.reserve(batch.bytes.len() + HEADER_BYTES);
    let mut piece = Piece::start(facts, base, base, Some(&first), out);
    for (offset_delta, record) in (0..).zip(batch.unverified_records()) {
        let record = OutgoingRecord {
            timestamp_delta: record.timestamp.wrapping_sub(piece.header.base_timestamp),
            offset_delta,
            key: record.key,
            value: record.value,
            headers: record.headers,
        };
        match (record.key, record.value, record.headers) {
            // The same call with constants, for which the compiler omits many checks.
            (None, Some(value), []) => OutgoingRecord {
                key: None,
                value: Some(value),
                headers: &[],
                ..record
            }
            .put(out),
            _ => record.put(out),
        };
    }
    piece.crc = crc::crc32c(&out[piece.crc_end..]);
    piece.crc_end = out.len();
    piece.header.record_count = facts.record_count as i32;
    (piece.crc == expected && out.len() - piece.at == facts.wire_len as usize)
        .then(|| piece.seal(batch.head.last_offset(), Some(facts.max_timestamp), out))
}

/// Writes a transaction marker. The key and value of its control record come from the batch facts.
fn write_marker(
    batch: &StoredBatch<'_>,
    marker: TransactionMarker,
    out: &mut BytesMut,
) -> Result<(), Corrupt> {
    let stored = batch
        .verified_frames()
        .next()
        .expect("a batch has a frame")?;
    let (key, value) = marker.key_and_value();
    let frame = FrameView {
        key: Some(&key),
        value: Some(&value),
        data_crc: crc::crc32c(&value),
        ..stored
    };
    let (facts, base) = (&batch.head.facts, batch.head.base_offset());
    let mut piece = Piece::start(facts, base, base, Some(&frame), out);
    piece.push(&frame, out);
    piece.seal(base, Some(facts.max_timestamp), out);
    Ok(())
}

/// Which frames of a stored batch become one v2 batch.
struct Extent {
    frame_count: usize,
    /// The offset after the piece. Offsets that compaction removed belong to the piece before them.
    end: Offset,
    is_last: bool,
}

/// Advances past the frames of the next piece. `batch_end` is the end offset of the stored batch.
fn next_extent(frames: &mut VerifiedFrames<'_>, batch_end: Offset) -> Result<Extent, Corrupt> {
    let mut frame_count = 0;
    let mut frames_len = 0;
    loop {
        let before = frames.clone();
        let Some(frame) = frames.step(Check::Lengths).transpose()? else {
            return Ok(Extent {
                frame_count,
                end: batch_end,
                is_last: true,
            });
        };
        frames_len += frame.frame_len;
        if frame_count > 0 && frames_len > PIECE_BYTES_MAX {
            // This frame's offset becomes the end of the piece, and only its CRC proves the offset.
            before.clone().step(Check::Head).transpose()?;
            *frames = before;
            return Ok(Extent {
                frame_count,
                end: frame.offset,
                is_last: false,
            });
        }
        frame_count += 1;
    }
}

fn write_piece(
    batch: &StoredBatch<'_>,
    base: Offset,
    extent: &Extent,
    mut frames: VerifiedFrames<'_>,
    out: &mut BytesMut,
) -> Result<(), Corrupt> {
    let facts = &batch.head.facts;
    // An estimate: only the headers of MQTT fields can make a record longer than its frame.
    out.reserve(batch.bytes.len().min(PIECE_BYTES_MAX) + HEADER_BYTES);
    let mut piece: Option<Piece> = None;
    let mut headers = HeadersBuilder::default();
    let mut left = extent.frame_count;
    while left > 0 {
        let frame = frames.step(Check::All).expect("the extent was scanned")?;
        let piece = piece.get_or_insert_with(|| {
            Piece::start(facts, batch.head.base_offset(), base, Some(&frame), out)
        });
        left -= 1;
        if frame.flags.has(Flags::ORIGIN_MQTT) {
            piece.push_mqtt(frame, &mut headers, out);
        } else {
            piece.push(&frame, out);
            left -= piece.push_fast::<true>(&mut frames, left, out);
            left -= piece.push_fast::<false>(&mut frames, left, out);
        }
    }
    let piece = piece.expect("an extent has a frame");
    let is_whole = extent.is_last && base == batch.head.base_offset();
    let max_timestamp = is_whole.then_some(facts.max_timestamp);
    piece.seal(Offset(extent.end.0 - 1), max_timestamp, out);
    Ok(())
}

/// For a value of at least this size, combining its stored CRC with the batch's is cheaper than
/// reading the value again.
const LARGE_VALUE_BYTES: usize = 512;

/// A v2 batch that is being written.
struct Piece {
    header: BatchHeader,
    /// Where the batch starts in `out`.
    at: usize,
    /// The CRC of the records before the position `crc_end` in `out`.
    crc: u32,
    crc_end: usize,
    max_timestamp: i64,
}

impl Piece {
    /// Starts a batch, reserving space for its header. `batch_base` is the stored batch's base
    /// offset, and `piece_base` that of this piece.
    fn start(
        facts: &BatchFacts,
        batch_base: Offset,
        piece_base: Offset,
        first: Option<&FrameView<'_>>,
        out: &mut BytesMut,
    ) -> Self {
        let imported = BatchFacts::NO_TIMESTAMP_TYPE | BatchFacts::NO_LEADER_EPOCH;
        let mut attributes =
            facts.attributes & !(attribute::CODEC | attribute::DELETE_HORIZON | imported);
        if facts.delete_horizon.is_some() {
            attributes |= attribute::DELETE_HORIZON;
        }
        let (producer_id, producer_epoch, base_sequence) = match facts.producer {
            Some(producer) => {
                let skipped = piece_base.since(batch_base);
                (
                    producer.id.0,
                    producer.epoch.0,
                    sequence_at(producer, skipped),
                )
            }
            None => (-1, -1, -1),
        };
        let first_timestamp = first.map_or(facts.max_timestamp, |frame| frame.timestamp);
        let at = out.len();
        out.put_bytes(0, HEADER_BYTES);
        Self {
            header: BatchHeader {
                base_offset: piece_base.wire(),
                batch_len: 0,
                leader_epoch: facts.leader_epoch.wire(),
                crc: 0,
                attributes,
                last_offset_delta: 0,
                base_timestamp: facts.delete_horizon.unwrap_or(first_timestamp),
                max_timestamp: -1,
                producer_id,
                producer_epoch,
                base_sequence,
                record_count: 0,
            },
            at,
            crc: 0,
            crc_end: out.len(),
            max_timestamp: -1,
        }
    }

    /// Like [`Piece::push`], with the record's MQTT fields as headers after its own.
    #[inline(never)]
    fn push_mqtt(
        &mut self,
        frame: FrameView<'_>,
        builder: &mut HeadersBuilder,
        out: &mut BytesMut,
    ) {
        let headers = match frame.mqtt() {
            Some(fields) => fields.to_headers(frame.headers, builder),
            None => frame.headers,
        };
        self.push(&FrameView { headers, ..frame }, out);
    }

    /// Pushes up to `count_max` of `frames`, as long as their fast path applies. Returns how many.
    #[inline(never)]
    fn push_fast<const IS_BARE: bool>(
        &mut self,
        frames: &mut VerifiedFrames<'_>,
        count_max: usize,
        out: &mut BytesMut,
    ) -> usize {
        // A local copy can stay in registers.
        let (mut rest, mut count) = (frames.clone(), 0);
        while count < count_max
            && let Some(frame) = rest.step_fast::<IS_BARE>()
        {
            self.push(&frame, out);
            count += 1;
        }
        *frames = rest;
        count
    }

    /// Appends the record of `frame`, whose `data_crc` has been verified.
    #[inline(always)]
    fn push(&mut self, frame: &FrameView<'_>, out: &mut BytesMut) {
        let record = OutgoingRecord {
            timestamp_delta: frame.timestamp.wrapping_sub(self.header.base_timestamp),
            offset_delta: frame.offset.0 as i64 - self.header.base_offset,
            key: frame.key,
            value: frame.value,
            headers: frame.headers,
        };
        let value_end = record.put(out);
        let value_len = frame.value.map_or(0, <[u8]>::len);
        if value_len >= LARGE_VALUE_BYTES {
            let before = crc::append(self.crc, &out[self.crc_end..value_end - value_len]);
            self.crc = crc::combine(before, frame.data_crc, value_len);
            self.crc_end = value_end;
        }
        self.header.record_count += 1;
        self.max_timestamp = self.max_timestamp.max(frame.timestamp);
    }

    /// Writes the header. `last` is the batch's last offset. `max_timestamp` is the stored batch's,
    /// or `None` if this piece covers only part of it.
    fn seal(mut self, last: Offset, max_timestamp: Option<i64>, out: &mut BytesMut) {
        self.header.last_offset_delta = (last.wire() - self.header.base_offset) as i32;
        self.header.max_timestamp = max_timestamp.unwrap_or(self.max_timestamp);
        let crc = crc::append(self.crc, &out[self.crc_end..]);
        header::seal(&self.header, crc, &mut out[self.at..]);
    }
}

/// Returns the sequence number `count` records after the producer's base sequence. Markers have
/// none.
fn sequence_at(producer: Producer, count: u64) -> i32 {
    if producer.base_sequence < 0 {
        return producer.base_sequence;
    }
    ((producer.base_sequence as u64 + count) % (1 << 31)) as i32
}

#[inline]
pub(super) fn bytes_len(bytes: Option<&[u8]>) -> usize {
    bytes.map_or(1, |bytes| varint::len(bytes.len() as i64) + bytes.len())
}

#[inline]
pub(super) fn put_bytes(bytes: Option<&[u8]>, out: &mut BytesMut) {
    match bytes {
        None => varint::put(-1, out),
        Some(bytes) => {
            varint::put(bytes.len() as i64, out);
            out.put_slice(bytes);
        }
    }
}
