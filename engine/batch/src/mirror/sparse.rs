//! Converts a fetched batch that has gaps, is wanted only in part, or must be split.

use std::ops::Range;

use bytes::BytesMut;
use highwater_record::{CrcSeed, NewRecord, SparseBuilder, SparseHeader, StagedBatch};
use highwater_types::{LeaderEpoch, Offset, TopicId};

use super::{BATCH_BYTES, MirrorError};
use crate::inflate::Inflate;
use crate::record::RawRecord;
use crate::{
    BatchError, BatchHeader, Codec, RecordError, RecordReason, Scratch, attribute, varint,
};

/// With the records before it in its batch, a larger record may not fit into a replica fetch.
pub(super) const RECORD_BYTES_MAX: usize = 110 << 20;

/// The limit on one decompressed batch, of which only a part is in memory at a time.
const INFLATED_BYTES_MAX: usize = 1 << 30;

/// One call returns at most this many batches. The next one decompresses from the start again.
const PIECES_MAX: usize = 4;
/// Bounds how often a batch is decompressed again under a low limit.
const PIECE_BYTES_MIN: usize = 256 << 10;

/// Converts the records in `wanted`, which ends where the batch does. The results are contiguous from
/// its start, and may end early. There are none if no record is wanted.
pub(super) fn convert(
    header: &BatchHeader,
    payload: &[u8],
    wanted: Range<Offset>,
    inflated_bytes_max: usize,
    scratch: &mut Scratch,
) -> Result<Vec<StagedBatch>, MirrorError> {
    let (count, bytes) = (header.record_count, payload.len());
    let count = u32::try_from(count).map_err(|_| BatchError::RecordCount { count, bytes })?;
    // Compaction leaves the codec bits of a batch whose records it has removed.
    if count == 0 {
        return Ok(Vec::new());
    }
    let codec = header.codec()?;
    // The records of an uncompressed batch are in memory already.
    let len_max = if codec == Codec::None {
        usize::MAX
    } else {
        inflated_bytes_max
    };
    let piece_len = (len_max / PIECES_MAX).clamp(PIECE_BYTES_MIN, BATCH_BYTES);
    let mut inflate = scratch.inflate(codec, payload, INFLATED_BYTES_MAX);
    let (mut pieces, mut piece) = (Vec::new(), Piece::new(header, wanted.start));
    let mut previous_delta = -1;
    for index in 0..count {
        let reject = |reason| BatchError::Record(RecordError { index, reason });
        let body = next_body(&mut inflate, index, len_max)?;
        let record = RawRecord::parse(&inflate.window()[body.clone()]).map_err(reject)?;
        let delta = record.offset_delta;
        if delta <= previous_delta || delta > header.last_offset_delta {
            return Err(reject(RecordReason::OffsetDelta(delta)).into());
        }
        previous_delta = delta;
        let offset = Offset(header.base_offset as u64 + delta as u64);
        if offset >= wanted.start {
            if body.len() > RECORD_BYTES_MAX {
                return Err(MirrorError::RecordTooLarge(body.len()));
            }
            if piece.frames.len() >= piece_len {
                let full = std::mem::replace(&mut piece, Piece::new(header, offset));
                pieces.extend(full.finish(offset));
                if pieces.len() == PIECES_MAX {
                    return Ok(pieces);
                }
            }
            piece.push(header, offset, &record);
        }
        inflate.consume(body.end);
    }
    while inflate.window().is_empty() && inflate.fill()? {}
    if let len @ 1.. = inflate.window().len() {
        return Err(BatchError::TrailingBytes(len).into());
    }
    pieces.extend(piece.finish(wanted.end));
    Ok(pieces)
}

/// Fills the window until it has the record `index`, and returns where that is, without its length.
fn next_body(
    inflate: &mut Inflate<'_>,
    index: u32,
    len_max: usize,
) -> Result<Range<usize>, MirrorError> {
    let reject = |reason| BatchError::Record(RecordError { index, reason }).into();
    loop {
        let mut rest = inflate.window();
        match varint::take_i32(&mut rest) {
            Ok(len @ ..0) => return Err(reject(RecordReason::Length(len))),
            Ok(len) if len as usize > len_max => {
                return Err(MirrorError::InflatedTooLarge {
                    len: len as usize,
                    max: len_max,
                });
            }
            Ok(len) if len as usize <= rest.len() => {
                let start = inflate.window().len() - rest.len();
                return Ok(start..start + len as usize);
            }
            Ok(len) if len as usize > RECORD_BYTES_MAX => {
                return Err(MirrorError::RecordTooLarge(len as usize));
            }
            Ok(_) | Err(RecordReason::Truncated) => {}
            Err(reason) => return Err(reject(reason)),
        }
        if !inflate.fill()? {
            return Err(reject(RecordReason::Truncated));
        }
    }
}

/// A stored batch that is being written.
struct Piece {
    builder: SparseBuilder,
    frames: BytesMut,
}

impl Piece {
    fn new(header: &BatchHeader, base: Offset) -> Self {
        // The append binds the frames to their partition and leader epoch.
        let seed = CrcSeed::new(TopicId::NONE, 0);
        let header = SparseHeader {
            base,
            leader_epoch: LeaderEpoch(0),
            attributes: header.attributes & (attribute::CODEC | attribute::APPEND_TIME),
            producer: None,
            delete_horizon: None,
            marker: None,
        };
        let frames = BytesMut::new();
        Self {
            builder: SparseBuilder::new(seed, &header, &frames),
            frames,
        }
    }

    fn push(&mut self, header: &BatchHeader, offset: Offset, record: &RawRecord<'_>) {
        let timestamp = if header.attributes & attribute::APPEND_TIME == 0 {
            header.base_timestamp.wrapping_add(record.timestamp_delta)
        } else {
            header.max_timestamp
        };
        let canonical = (!record.is_canonical).then(|| record.canonical_headers());
        let new = NewRecord {
            timestamp,
            key: record.key,
            value: record.value,
            headers: canonical.as_deref().unwrap_or(record.headers),
        };
        self.builder.push(offset, &new, &mut self.frames);
    }

    /// `None` if it has no records.
    fn finish(self, end: Offset) -> Option<StagedBatch> {
        (!self.frames.is_empty()).then(|| self.builder.into_staged(end, self.frames))
    }
}
