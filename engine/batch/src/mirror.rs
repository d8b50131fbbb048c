//! Converts the batches of a `read_committed` fetch to stored batches with the same offsets (ADR 57).
//!
//! Producer ids, transactional flags and delete horizons are dropped. Markers, aborted batches and
//! offsets without a batch become placeholders. A compacted batch keeps its gaps.

mod sparse;

use std::ops::Range;

use bytes::{Buf, Bytes};
use highwater_record::StagedBatch;
use highwater_types::{LeaderEpoch, Offset};

use super::decode::{FRAME_EXTRA_BYTES, check_crc, decode_records};
use super::fetched::CommittedFilter;
use super::{
    Aborted, BatchError, BatchHeader, HEADER_BYTES, Limits, Scratch, Timestamps, attribute,
};

/// The highest offset that is mirrored. A segment has at most 2^31 offsets, so gaps cost a log at most
/// 8,192 segments. A partition gets there after 200 days at a million records per second.
pub const OFFSET_MAX: Offset = Offset(1 << 44);

/// The most offsets in one placeholder.
const PLACEHOLDER_OFFSETS_MAX: u64 = 1 << 30;
/// The most offsets in the gaps of one step, which bounds the segments that it creates.
const STEP_OFFSETS_MAX: u64 = 8 * PLACEHOLDER_OFFSETS_MAX;
/// A batch is split when its frames reach this size, so that followers can fetch it.
const BATCH_BYTES: usize = 8 << 20;

/// Why a fetched batch cannot be mirrored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// The batch is corrupt or too large, or has an old message format.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// The offsets of the batch are negative, above [`OFFSET_MAX`], or below those of its predecessor.
    #[error("a batch has the base offset {base} and the last offset delta {last_delta}")]
    Offsets {
        /// Its base offset.
        base: i64,
        /// Its last offset delta.
        last_delta: i32,
    },
    /// A record of this many bytes does not fit into a replica fetch.
    #[error("a record has {0} bytes, and at most {max} can be stored", max = sparse::RECORD_BYTES_MAX)]
    RecordTooLarge(usize),
    /// A compressed record needs more memory than the caller allows.
    #[error("a record has {len} bytes after decompression, and the limit is {max}")]
    InflatedTooLarge {
        /// Its size in bytes.
        len: usize,
        /// The limit of [`Converter::step`].
        max: usize,
    },
}

/// What the header of a fetched batch says. No checksum has confirmed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// Its offsets, including those that compaction has removed; not empty.
    pub offsets: Range<Offset>,
    /// The epoch of the leader that appended it.
    pub leader_epoch: Option<LeaderEpoch>,
    /// Its size in bytes.
    pub wire_len: usize,
    /// Whether it has fewer records than offsets.
    pub has_gaps: bool,
}

/// The complete batches in `records`, the records field of one partition in a Fetch response. Ends
/// after the first error.
pub fn spans(mut records: &[u8]) -> impl Iterator<Item = Result<Span, MirrorError>> {
    let mut end = Offset::ZERO;
    std::iter::from_fn(move || {
        let rest = std::mem::take(&mut records);
        let next = next_batch(rest, end).transpose()?;
        Some(next.map(|(header, offsets)| {
            (records, end) = (&rest[header.wire_len()..], offsets.end);
            Span {
                offsets,
                leader_epoch: LeaderEpoch::from_wire(header.leader_epoch),
                wire_len: header.wire_len(),
                has_gaps: header.record_count <= header.last_offset_delta,
            }
        }))
    })
}

/// The header and the offsets of the first batch in `records`, which must not start below `from`.
/// `None` if it is incomplete: a broker may cut the last batch at the size limit.
fn next_batch(
    records: &[u8],
    from: Offset,
) -> Result<Option<(BatchHeader, Range<Offset>)>, MirrorError> {
    let header = match BatchHeader::parse(records) {
        Ok(header) => header,
        Err(BatchError::Empty | BatchError::Truncated { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let (base, last_delta) = (header.base_offset, header.last_offset_delta);
    let start = Offset::from_wire(base).filter(|start| (from..OFFSET_MAX).contains(start));
    let offsets = start.zip(u64::try_from(last_delta).ok());
    let offsets = offsets.map(|(start, last_delta)| start..start.plus(last_delta + 1));
    match offsets {
        Some(offsets) if offsets.end <= OFFSET_MAX => Ok(Some((header, offsets))),
        _ => Err(MirrorError::Offsets { base, last_delta }),
    }
}

/// Converts one partition's part of a Fetch response, in steps of a bounded size.
///
/// Invariant: `next <= gap_end <= end`. The results so far cover exactly the offsets below `next`.
#[derive(Debug)]
pub struct Converter {
    /// The batches that are not converted completely.
    records: Bytes,
    filter: CommittedFilter,
    next: Offset,
    /// The offsets from `next` up to this one have no records.
    gap_end: Offset,
    end: Offset,
}

impl Converter {
    /// Prepares to convert `offsets`, which must not end inside a batch. Those that `records` has no
    /// batch for become a gap, so the caller must know that the source has no records there.
    ///
    /// # Panics
    /// If `offsets` is empty, or ends above [`OFFSET_MAX`].
    #[must_use]
    pub fn new(records: Bytes, aborted: Vec<Aborted>, offsets: Range<Offset>) -> Self {
        assert!(!offsets.is_empty(), "{offsets:?} is empty");
        assert!(offsets.end <= OFFSET_MAX, "{offsets:?} is too high");
        Self {
            records,
            filter: CommittedFilter::new(aborted),
            next: offsets.start,
            gap_end: offsets.start,
            end: offsets.end,
        }
    }

    /// The offsets that are not converted yet.
    #[must_use]
    pub fn remaining(&self) -> Range<Offset> {
        self.next..self.end
    }

    /// Adds the next batches to `out`, until their frames have `bytes_max` bytes. It belongs on a
    /// thread pool.
    ///
    /// A compressed batch of any size is converted in parts that have about `inflated_bytes_max` bytes
    /// and one record more. No record in it may be larger than that limit.
    ///
    /// # Errors
    /// [`MirrorError`] for the batch at the start of [`Converter::remaining`]. What was added to `out`
    /// before it is valid.
    pub fn step(
        &mut self,
        bytes_max: usize,
        inflated_bytes_max: usize,
        scratch: &mut Scratch,
        out: &mut Vec<StagedBatch>,
    ) -> Result<(), MirrorError> {
        let result = self.convert(bytes_max, inflated_bytes_max, scratch, out);
        self.put_gap(out);
        assert!(
            self.gap_end <= self.end,
            "{} is past {}",
            self.gap_end,
            self.end
        );
        result
    }

    fn convert(
        &mut self,
        bytes_max: usize,
        inflated_bytes_max: usize,
        scratch: &mut Scratch,
        out: &mut Vec<StagedBatch>,
    ) -> Result<(), MirrorError> {
        let (mut len, offset_limit) = (0, self.next.plus(STEP_OFFSETS_MAX));
        while self.gap_end < self.end.min(offset_limit) && len < bytes_max.max(1) {
            let next = next_batch(&self.records, Offset::ZERO)?;
            let Some((header, offsets)) = next.filter(|(_, offsets)| offsets.start < self.end)
            else {
                self.gap_end = self.end.min(offset_limit);
                break;
            };
            assert!(
                offsets.end <= self.end,
                "{offsets:?} ends after {}",
                self.end
            );
            let wire = self.records.slice(..header.wire_len());
            // Also for a batch that is dropped: its attributes or its offsets may be the corrupt part.
            check_crc(&wire, &header)?;
            if offsets.start > offset_limit {
                self.gap_end = offset_limit;
                break;
            }
            self.gap_end = self.gap_end.max(offsets.start);
            if self.filter.keeps(&header) && self.gap_end < offsets.end {
                let payload = &wire[HEADER_BYTES..];
                let wanted = self.gap_end..offsets.end;
                let whole = (wanted == offsets)
                    .then(|| decode_whole(&header, payload, inflated_bytes_max, scratch));
                let batches = match whole.flatten() {
                    Some(batch) => vec![batch],
                    None => sparse::convert(&header, payload, wanted, inflated_bytes_max, scratch)?,
                };
                if !batches.is_empty() {
                    len += batches.iter().map(StagedBatch::len).sum::<usize>();
                    self.put_batches(batches, out);
                    if self.next < offsets.end {
                        break;
                    }
                }
            }
            self.gap_end = self.gap_end.max(offsets.end);
            self.records.advance(wire.len());
        }
        Ok(())
    }

    /// Adds the pending gap, and then `batches`.
    fn put_batches(&mut self, batches: Vec<StagedBatch>, out: &mut Vec<StagedBatch>) {
        self.put_gap(out);
        for batch in batches {
            self.next = self.next.plus(u64::from(batch.facts().last_delta) + 1);
            out.push(batch);
        }
        self.gap_end = self.next;
    }

    fn put_gap(&mut self, out: &mut Vec<StagedBatch>) {
        while self.next < self.gap_end {
            let count = self.gap_end.since(self.next).min(PLACEHOLDER_OFFSETS_MAX);
            out.push(StagedBatch::gap(count));
            self.next = self.next.plus(count);
        }
    }
}

/// The fast path, which is that of Produce. `None` if the batch has gaps, is large or is invalid.
fn decode_whole(
    header: &BatchHeader,
    payload: &[u8],
    inflated_bytes_max: usize,
    scratch: &mut Scratch,
) -> Option<StagedBatch> {
    let extra = usize::try_from(header.record_count)
        .ok()?
        .checked_mul(FRAME_EXTRA_BYTES)?;
    if payload.len().saturating_add(extra) > BATCH_BYTES {
        return None;
    }
    let mut plain = BatchHeader {
        attributes: header.attributes & attribute::CODEC,
        producer_id: -1,
        ..*header
    };
    plain.crc = plain.combine_crc(header.combine_crc(header.crc));
    let is_append_time = header.attributes & attribute::APPEND_TIME != 0;
    let limits = Limits {
        batch_bytes_max: usize::MAX,
        inflated_bytes_max: BATCH_BYTES.min(inflated_bytes_max),
        timestamps: if is_append_time {
            Timestamps::Append
        } else {
            Timestamps::create(0, i64::MAX, i64::MAX)
        },
        zstd: true,
        stores_compressed_len: true,
    };
    let mut batch = decode_records(&plain, payload, &limits, scratch)
        .ok()?
        .batch;
    if is_append_time {
        batch.stamp_append_time(header.max_timestamp);
    }
    Some(batch)
}
