//! Tracks the segments of a partition that may be corrupt. See `scrub`.

use std::collections::BTreeSet;

use highwater_log::SegmentInfo;
use highwater_types::{Offset, SegmentNo};

/// Segments that may be corrupt, on their way to the broker's repair task.
///
/// ```text
///  unreadable header at startup --> broken ------------ next `roll_by_time` --> queued
///  failed read of the active one -> corrupt active -- rolled by the same -----> queued
///  failed read of a sealed one -----------------------------------------------> queued
/// ```
#[derive(Debug, Default)]
pub(crate) struct SuspectSegments {
    queued: BTreeSet<SegmentNo>,
    /// Segments whose header was unreadable when the log was opened. They are not served.
    broken: Vec<SegmentNo>,
    is_active_corrupt: bool,
    last_failed_read: Option<FailedRead>,
}

/// A read for a follower that has failed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FailedRead {
    pub(crate) offset: Offset,
    pub(crate) bytes_max: usize,
}

impl SuspectSegments {
    /// Records which of the `segments` of a newly opened log are broken.
    pub(crate) fn on_open(&mut self, segments: impl Iterator<Item = SegmentInfo>) {
        self.broken = segments
            .filter(|segment| segment.broken)
            .map(|segment| segment.no)
            .collect();
    }

    pub(crate) fn take_broken(&mut self) -> Vec<SegmentNo> {
        std::mem::take(&mut self.broken)
    }

    pub(crate) fn queue(&mut self, no: SegmentNo) {
        self.queued.insert(no);
    }

    pub(crate) fn unqueue(&mut self, no: SegmentNo) {
        self.queued.remove(&no);
    }

    pub(crate) fn is_queued(&self, no: SegmentNo) -> bool {
        self.queued.contains(&no)
    }

    pub(crate) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub(crate) fn take_queued(&mut self) -> BTreeSet<SegmentNo> {
        std::mem::take(&mut self.queued)
    }

    /// Records that a read found corruption in the active segment.
    pub(crate) fn mark_active_corrupt(&mut self) {
        self.is_active_corrupt = true;
    }

    /// Returns whether the active segment was marked as corrupt since the last call.
    pub(crate) fn take_active_corrupt(&mut self) -> bool {
        std::mem::take(&mut self.is_active_corrupt)
    }

    /// Records that a read for a follower failed at `offset`. Returns whether to log that: the
    /// follower's retries are not logged.
    pub(crate) fn on_failed_replica_read(&mut self, offset: Offset, bytes_max: usize) -> bool {
        let previous = self
            .last_failed_read
            .replace(FailedRead { offset, bytes_max });
        previous.is_none_or(|previous| previous.offset != offset)
    }

    pub(crate) fn last_failed_read(&self) -> Option<FailedRead> {
        self.last_failed_read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn segment(no: u64, broken: bool) -> SegmentInfo {
        SegmentInfo {
            no: SegmentNo(no),
            start: Offset(no),
            end: Offset(no + 1),
            bytes: 100,
            packed_bytes: None,
            retention_bytes: 0,
            awaits_packing: false,
            may_shrink: false,
            created_ms: 0,
            sealed: true,
            broken,
        }
    }

    #[test]
    fn reopening_the_log_replaces_the_broken_segments_and_keeps_the_queued_ones() {
        let mut suspects = SuspectSegments::default();
        suspects.on_open([segment(0, true)].into_iter());
        suspects.queue(SegmentNo(2));
        suspects.on_open([segment(0, false), segment(1, true)].into_iter());
        assert_eq!(suspects.take_broken(), [SegmentNo(1)]);
        assert_eq!(suspects.take_queued(), [SegmentNo(2)].into());
    }

    #[test]
    fn the_retry_of_a_failed_replica_read_is_not_logged() {
        let mut suspects = SuspectSegments::default();
        let logged = [4, 4, 7].map(|at| suspects.on_failed_replica_read(Offset(at), 1));
        assert_eq!(logged, [true, false, true]);
    }
}
