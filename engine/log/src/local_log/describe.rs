//! Descriptions of a log's segments: their offsets, sizes and state.

use highwater_types::{Offset, SegmentBoundary, SegmentNo};

use super::LocalLog;
use crate::error::ReadError;

/// A description of one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The segment number.
    pub no: SegmentNo,
    /// The segment's start offset; no record in it has a lower offset.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
    /// The length in bytes. After a restart it may include truncated records still in the file.
    pub bytes: u64,
    /// The length of the file in bytes, if it is packed. `bytes` is then the length unpacked.
    pub packed_bytes: Option<u64>,
    /// The size that `retention.bytes` counts: that of the batches as their producers sent them. A
    /// lower bound until the segment is measured or packed (ADR 48).
    pub retention_bytes: u64,
    /// Whether the file is plain, and expected to be packed.
    pub awaits_packing: bool,
    /// Whether the file is plain, and would be packed at the latest when space is short.
    pub may_shrink: bool,
    /// The creation time, in wall-clock ms.
    pub created_ms: i64,
    /// Whether the segment is sealed, that is, no longer appended to.
    pub sealed: bool,
    /// Whether the header is corrupt, so that the segment is not served.
    pub broken: bool,
}

/// A sealed segment's number and offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentRange {
    /// The segment number.
    pub no: SegmentNo,
    /// The segment's start offset.
    pub start: Offset,
    /// The offset after its last record.
    pub end: Offset,
}

impl LocalLog {
    /// The end offset of the segment that holds `offset`, beyond which one read does not go.
    #[must_use]
    pub fn segment_end(&self, offset: Offset) -> Offset {
        self.segments.containing(offset).end
    }

    /// The segments, oldest first; the last one is active.
    pub(crate) fn segment_infos(&self) -> impl Iterator<Item = SegmentInfo> {
        let active = self.segments.active().no;
        self.segments.iter().map(move |segment| SegmentInfo {
            no: segment.no,
            start: segment.start,
            end: segment.end,
            bytes: segment.len,
            packed_bytes: segment.packed.as_ref().map(|_| segment.stored_len()),
            retention_bytes: self.retention_len(segment),
            awaits_packing: self.packing().awaits_packing(segment),
            may_shrink: self.packing().may_shrink(segment),
            created_ms: segment.created_ms,
            sealed: segment.no != active,
            broken: segment.broken.is_some(),
        })
    }

    /// The sealed segments, oldest first.
    pub fn sealed_segments(&self) -> impl Iterator<Item = SegmentRange> {
        let sealed = self.segments.sealed();
        sealed.iter().map(|segment| SegmentRange {
            no: segment.no,
            start: segment.start,
            end: segment.end,
        })
    }

    /// The number, start offset and creation time of the active segment.
    #[must_use]
    pub fn active_segment(&self) -> SegmentBoundary {
        self.segments.active().boundary()
    }

    /// The lowest number that the next segment can get.
    #[must_use]
    pub fn next_segment(&self) -> SegmentNo {
        self.segments.next_no()
    }

    /// Whether the first segment is sealed, and ends at or below the log start offset.
    pub(crate) fn first_is_below_start(&self) -> bool {
        self.segments.len() > 1 && self.segments[0].end <= self.start
    }

    /// The segment in which a read hit the corruption or I/O error `error`.
    #[must_use]
    pub fn segment_of(&self, error: &ReadError) -> Option<SegmentNo> {
        match error {
            ReadError::Corrupt { segment, .. }
            | ReadError::Missing { segment, .. }
            | ReadError::TransactionsUnknown { segment, .. } => Some(*segment),
            ReadError::Disk(error) => {
                let mut segments = self.segments.iter();
                let found = segments.find(|segment| segment.path() == error.path);
                found.map(|segment| segment.no)
            }
            _ => None,
        }
    }
}
