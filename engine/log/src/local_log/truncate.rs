//! Finds where in its file a segment is truncated, and shortens the segment.

use highwater_runtime::{DiskError, FileBackend};
use highwater_types::Offset;

use super::{ActiveState, LocalLog};
use crate::error::ReadError;
use crate::packed::SegmentFile;
use crate::scan::BatchScanner;
use crate::segment::{BatchBoundary, FIRST_BATCH_AT, Segment};

/// The point at which a log is truncated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncationPoint {
    /// The index of the segment that contains the point.
    pub(crate) at: usize,
    /// The new log end offset.
    pub(crate) offset: Offset,
    /// The number of bytes to keep in that segment's file.
    pub(crate) position: u64,
    /// Whether a batch starts at `position`. If not, corruption hides the batch boundary, and the
    /// whole file is kept.
    pub(crate) is_batch: bool,
}

/// The largest and first timestamps of a segment prefix; -1 for none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timestamps {
    pub(crate) max: i64,
    pub(crate) first: i64,
}

pub(crate) const NO_TIMESTAMPS: Timestamps = Timestamps { max: -1, first: -1 };

impl LocalLog {
    /// Truncates the active segment's file in place.
    pub(crate) fn truncate_in_place(&mut self, point: TruncationPoint) -> Result<(), DiskError> {
        let TruncationPoint {
            at,
            offset: new_end,
            position,
            ..
        } = point;
        let timestamps = self.timestamps_before(&self.segments[at], position);
        let file = self.segments[at].file()?;
        file.truncate(position)?;
        let segment = &mut self.segments[at];
        (segment.len, segment.end) = (position, new_end);
        segment.forget_content();
        let no = segment.no;
        segment.cache_mut().truncate_index(position);
        self.index_store.delete_from(no, position);
        self.active = ActiveState {
            max_timestamp: timestamps.max,
            first_timestamp: timestamps.first,
            first_append_ms: self
                .active
                .first_append_ms
                .filter(|_| position > FIRST_BATCH_AT),
            roll_checked: self.active.roll_checked.min(new_end),
            stored_entry_due_at: position,
            last_fingerprint: Some(0),
            ..self.active
        };
        Ok(())
    }

    /// Ends the segment with the index `at` at `position`, and returns its file, which is unchanged.
    pub(crate) fn end_segment(
        &mut self,
        at: usize,
        position: u64,
        timestamps: Timestamps,
    ) -> Result<SegmentFile, DiskError> {
        let segment = &mut self.segments[at];
        segment.len = position;
        segment.forget_content();
        segment.cache_mut().truncate_index(position);
        segment.cache_mut().on_sealed(timestamps.max);
        self.index_store.delete_from(segment.no, position);
        self.index_store
            .put_summary(segment.no, position, timestamps.max);
        segment.file()
    }

    /// The start of the batch that contains `end`, or `end` itself if corruption or an unreadable
    /// sector hides that batch.
    pub(crate) fn truncation_point(&self, end: Offset) -> TruncationPoint {
        let at = self.segments.index_at(end);
        let segment = &self.segments[at];
        match self.seek(segment, end) {
            Ok(found) => TruncationPoint {
                at,
                offset: found.head.base_offset(),
                position: found.at,
                is_batch: true,
            },
            Err(_) => TruncationPoint {
                at,
                offset: end,
                position: segment.len,
                is_batch: false,
            },
        }
    }

    /// The timestamps of the batches of `segment` before `position`. If the segment is corrupt or
    /// unreadable, `max` is an upper bound and `first` is -1.
    pub(crate) fn timestamps_before(&self, segment: &Segment, position: u64) -> Timestamps {
        let unknown = Timestamps {
            max: self.newest_possible_ms(segment),
            first: -1,
        };
        let Some(last) = position
            .checked_sub(1)
            .filter(|last| *last >= FIRST_BATCH_AT)
        else {
            return NO_TIMESTAMPS;
        };
        let found = self.scanner_from(segment, |index| index.floor_position(last, u32::MAX));
        let Ok((mut scanner, entry)) = found else {
            return unknown;
        };
        let first =
            BatchScanner::new(scanner.file(), FIRST_BATCH_AT, position, self.dir.crc_seed).next();
        let mut timestamps = Timestamps {
            max: entry.map_or(-1, |entry| entry.max_before.max(-1)),
            first: match first {
                Ok(Some((_, head))) => head.facts.max_timestamp,
                _ => -1,
            },
        };
        loop {
            match scanner.next() {
                Ok(Some((at, head))) if at < position => {
                    timestamps.max = timestamps.max.max(head.facts.max_timestamp);
                }
                Ok(None) if !scanner.reached_end() => return unknown,
                Ok(_) => return timestamps,
                Err(_) => return unknown,
            }
        }
    }

    /// The end position and end offset of a sealed segment's last live batch. Truncated batches may
    /// follow it in the file.
    pub(crate) fn content_end(&self, segment: &Segment) -> Result<BatchBoundary, ReadError> {
        let last = segment.end.0.checked_sub(1).map(Offset);
        let Some(last) = last.filter(|last| *last >= segment.start) else {
            return Ok(BatchBoundary {
                position: FIRST_BATCH_AT.min(segment.len),
                offset: segment.start,
            });
        };
        match self.seek(segment, last) {
            Ok(found) => Ok(BatchBoundary::after(found.at, &found.head)),
            // The segment lost its last records earlier; the remaining ones end here.
            Err(ReadError::Missing { at, .. }) => Ok(BatchBoundary {
                position: at,
                offset: segment.end,
            }),
            Err(error) => Err(error),
        }
    }
}
