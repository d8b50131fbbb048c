//! Decides when the active segment rolls.
//!
//! An append first rolls the active segment if: (a) 10,000 offsets were written since the last size
//! check and the segment is over 90 % of its size limit; (b) the batch would exceed the limit; or
//! (c) `segment.ms` has elapsed, measured by record timestamps or, without them, by the clock. A
//! segment that will be packed rolls earlier: see `packing`.

use highwater_record::StagedBatch;
use highwater_types::{Offset, SegmentBoundary, SegmentNo};

use super::LocalLog;
use crate::segment::SEGMENT_BYTES_MAX;

/// The number of offsets between two checks of the segment's size (condition (a)).
const CHECK_OFFSETS: u64 = 10_000;
/// The index stores offsets in 32 bits, relative to the segment's start offset.
pub(crate) const SEGMENT_OFFSETS_MAX: u64 = i32::MAX as u64;
/// The lowest `segment.bytes` in production.
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;
/// Up to this many segments, [`LocalLog::age_ms_min`] does not apply.
const UNDELAYED_SEGMENTS_MAX: usize = 100;
/// Each further segment delays a roll by age by this long.
const AGE_MS_PER_SEGMENT: u64 = 1_000;

impl LocalLog {
    /// Whether the active segment must be rolled before `batch` is appended. Unless the log
    /// `may_roll`, only the limits of the format force a roll.
    pub(crate) fn roll_is_due(&mut self, batch: &StagedBatch, may_roll: bool, now_ms: i64) -> bool {
        let segment = self.segments.active();
        if segment.is_empty() {
            return false;
        }
        let (len, end) = (segment.len, segment.end);
        let offsets = end.since(segment.start) + u64::from(batch.facts().last_delta);
        let grown = len + batch.len() as u64;
        if grown > self.config.segment_bytes
            || grown > SEGMENT_BYTES_MAX
            || offsets > SEGMENT_OFFSETS_MAX
        {
            return may_roll || grown > SEGMENT_BYTES_MAX || offsets > SEGMENT_OFFSETS_MAX;
        }
        if !may_roll {
            return false;
        }
        // The limit takes a pass over the segments, so it is checked once per MiB.
        if len >> 20 != grown >> 20 && self.packing().roll_bytes().is_some_and(|max| grown >= max) {
            return true;
        }
        if end.since(self.active.roll_checked) >= CHECK_OFFSETS {
            self.active.roll_checked = end;
            if len > self.config.segment_bytes / 10 * 9 {
                return true;
            }
        }
        let age_ms = || now_ms.abs_diff(self.active.first_append_ms.unwrap_or(now_ms));
        self.is_old(batch.facts().max_timestamp, now_ms) && age_ms() >= self.age_ms_min()
    }

    /// For how long, by the clock, the active segment is not rolled because of its age. Otherwise a
    /// tiny `segment.ms`, or timestamps far apart, would cost files and fsyncs for each batch. With
    /// one second more for each segment, a log gains about 1,100 small segments in a week.
    fn age_ms_min(&self) -> u64 {
        if self.segments.active().len >= SMALL_SEGMENT_BYTES
            || self.config.segment_bytes < SMALL_SEGMENT_BYTES
        {
            return 0;
        }
        AGE_MS_PER_SEGMENT * self.segments.len().saturating_sub(UNDELAYED_SEGMENTS_MAX) as u64
    }

    /// Whether `segment.ms` has elapsed between the first batch's timestamp and `timestamp`, or by
    /// the clock if either is missing.
    fn is_old(&self, timestamp: i64, now_ms: i64) -> bool {
        let first = self.active.first_timestamp;
        let elapsed_ms = if timestamp >= 0 && first >= 0 {
            timestamp.saturating_sub(first)
        } else {
            now_ms.saturating_sub(self.active.first_append_ms.unwrap_or(now_ms))
        };
        u64::try_from(elapsed_ms).is_ok_and(|elapsed_ms| elapsed_ms > self.config.segment_ms)
    }

    /// The time at which the active segment must be rolled even without appends; `None` if it is
    /// empty.
    #[must_use]
    pub fn idle_roll_due_ms(&self) -> Option<i64> {
        let first_ms = self.active.first_append_ms?;
        let age_ms = self.packing().roll_ms().unwrap_or(u64::MAX);
        let age_ms = age_ms.min(self.config.segment_ms).max(self.age_ms_min());
        Some(first_ms.saturating_add(i64::try_from(age_ms).unwrap_or(i64::MAX)))
    }

    /// Whether the fetched batches need a new segment: the leader's segment starts at this log's
    /// end, or the active segment would exceed the format's limits.
    pub(crate) fn rolls_for(&self, boundary: SegmentBoundary, last: Offset, len: u64) -> bool {
        let active = self.segments.active();
        if boundary.start == self.end() {
            // Segments with the same number and start offset must have the same header. In a new
            // log the header is rewritten (`rewrite_first_header`). Any other empty segment may be
            // the only evidence of a truncation, so a new segment replaces it.
            let own = active.boundary();
            let is_other = own.no == boundary.no && own != boundary && own.no != SegmentNo(0);
            return !active.is_empty() || boundary.no >= self.segments.next_no() || is_other;
        }
        let is_full =
            active.len + len > SEGMENT_BYTES_MAX || last.since(active.start) > SEGMENT_OFFSETS_MAX;
        is_full && !active.is_empty()
    }
}
