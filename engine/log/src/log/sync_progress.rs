//! Tracks how far a log is durable, the sync job in progress, and what must wait for a sync.

use highwater_types::{LeaderEpoch, Offset, SegmentNo};

use crate::checkpoint::LogCheckpoint;
use crate::segment::Segment;

/// A point up to which the log is durable, with the log's state at that point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SyncPoint {
    pub(super) segment: SegmentNo,
    pub(super) position: u64,
    pub(super) offset: Offset,
    pub(super) max_timestamp: i64,
    pub(super) first_timestamp: i64,
    pub(super) producers_empty: bool,
    pub(super) epoch_newest: Option<LeaderEpoch>,
}

impl SyncPoint {
    /// The sync point that `checkpoint` names.
    pub(super) fn of_checkpoint(checkpoint: &LogCheckpoint) -> Self {
        Self {
            segment: checkpoint.segment,
            position: checkpoint.position,
            offset: checkpoint.synced,
            max_timestamp: checkpoint.max_timestamp,
            first_timestamp: checkpoint.first_timestamp,
            producers_empty: checkpoint.producers_empty,
            epoch_newest: checkpoint.epoch_newest,
        }
    }

    /// The sync point at the start of `segment`, when nothing of the segment is durable.
    pub(super) fn start_of(segment: &Segment) -> Self {
        Self {
            segment: segment.no,
            position: 0,
            offset: segment.start,
            max_timestamp: -1,
            first_timestamp: -1,
            producers_empty: false,
            epoch_newest: None,
        }
    }
}

impl Default for SyncPoint {
    /// The sync point before the first byte of a log.
    fn default() -> Self {
        Self {
            segment: SegmentNo(0),
            position: 0,
            offset: Offset::ZERO,
            max_timestamp: -1,
            first_timestamp: -1,
            producers_empty: true,
            epoch_newest: None,
        }
    }
}

/// The durability of a log.
///
/// ```text
///  Idle --begin_job--> Running --finish_job--> Idle, and the sync point advances
///                         | invalidate_job
///                         v
///                      Outdated --finish_job--> Idle
/// ```
///
/// At most one job is in progress, and a log with an unverified tail never has one.
#[derive(Debug, Default)]
pub(super) struct SyncProgress {
    point: SyncPoint,
    job: Job,
    /// The number of successful sync jobs, including outdated ones.
    done_count: u64,
    /// The checkpoint that recovery started from, or the last one before a truncation whose batch
    /// boundary was hidden by corruption. Until the sync point advances, nothing newer is durable,
    /// and the next startup must recover from the same point.
    pinned_checkpoint: Option<LogCheckpoint>,
    /// The sync point from before the log was reset to another offset. Until `partition.meta` has
    /// the new log start offset, recovery begins here and no new record is durable.
    before_reset: Option<SyncPoint>,
    /// Appends are blocked until the sync point advances, because after a crash truncated records
    /// could reappear before newly appended ones.
    blocks_appends: bool,
    /// The disk was full during recovery, so records after the sync point could not be rewritten,
    /// or no new segment could be created after a torn tail. An fsync would not prove them durable,
    /// so syncs and appends are blocked until the log is reopened with more space.
    is_tail_unverified: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Job {
    #[default]
    Idle,
    Running,
    /// The log has changed in a way that the running job does not cover, as by a truncation.
    Outdated,
}

impl SyncProgress {
    /// The point up to which the log is durable.
    pub(super) fn point(&self) -> &SyncPoint {
        &self.point
    }

    /// The point that a checkpoint names, unless one is pinned.
    pub(super) fn recovery_point(&self) -> SyncPoint {
        self.before_reset.unwrap_or(self.point)
    }

    pub(super) fn pinned_checkpoint(&self) -> Option<LogCheckpoint> {
        self.pinned_checkpoint
    }

    pub(super) fn done_count(&self) -> u64 {
        self.done_count
    }

    /// The value of [`SyncProgress::done_count`] once a job that begins after now has succeeded.
    pub(super) fn done_count_after_next_job(&self) -> u64 {
        self.done_count + u64::from(self.job != Job::Idle) + 1
    }

    pub(super) fn blocks_appends(&self) -> bool {
        self.blocks_appends
    }

    pub(super) fn is_tail_unverified(&self) -> bool {
        self.is_tail_unverified
    }

    /// Whether a reset of the log waits for `partition.meta`.
    pub(super) fn has_pending_reset(&self) -> bool {
        self.before_reset.is_some()
    }

    pub(super) fn has_job(&self) -> bool {
        self.job != Job::Idle
    }

    pub(super) fn may_begin_job(&self) -> bool {
        self.job == Job::Idle && !self.is_tail_unverified
    }

    /// Whether no job is running, and nothing but appended records waits for one.
    pub(super) fn is_settled(&self) -> bool {
        self.may_begin_job()
            && self.point.position > 0
            && self.pinned_checkpoint.is_none()
            && !self.blocks_appends
    }

    /// Whether `segment` has bytes after the sync point.
    pub(super) fn is_behind(&self, segment: &Segment) -> bool {
        (segment.no, segment.len) > (self.point.segment, self.point.position)
    }

    /// Whether segment `no` and the header of a later one are durable, so that recovery will not
    /// scan `no` again.
    pub(super) fn is_past(&self, no: SegmentNo) -> bool {
        no < self.point.segment && self.point.position > 0 && self.pinned_checkpoint.is_none()
    }

    /// Sets the sync point of a log that is being created or recovered.
    pub(super) fn start_at(&mut self, point: SyncPoint) {
        self.point = point;
    }

    /// Pins `checkpoint` until the sync point advances, unless one is pinned already.
    pub(super) fn pin_checkpoint(&mut self, checkpoint: LogCheckpoint) {
        self.pinned_checkpoint.get_or_insert(checkpoint);
    }

    /// Blocks syncs and appends for good. Only recovery calls this.
    pub(super) fn mark_tail_unverified(&mut self) {
        self.is_tail_unverified = true;
        self.check();
    }

    /// Blocks appends until the sync point advances.
    pub(super) fn block_appends(&mut self) {
        self.blocks_appends = true;
    }

    /// Keeps the job in progress, if any, from advancing the sync point.
    pub(super) fn invalidate_job(&mut self) {
        if self.job == Job::Running {
            self.job = Job::Outdated;
        }
    }

    /// Moves the sync point back to `end`, the log end after a truncation, if it is past that.
    pub(super) fn on_truncation(&mut self, end: SyncPoint) {
        if self.point.offset > end.offset || self.point.segment > end.segment {
            self.point = end;
        }
    }

    /// Records that the log restarts at `start`, and that nothing after it is durable.
    /// `needs_meta` is set if `partition.meta` has another log start offset.
    pub(super) fn on_reset(&mut self, start: SyncPoint, needs_meta: bool) {
        self.invalidate_job();
        if needs_meta {
            self.before_reset.get_or_insert(self.point);
        }
        self.point = start;
    }

    pub(super) fn begin_job(&mut self) {
        assert_eq!(self.job, Job::Idle, "a sync job is in progress");
        self.job = Job::Running;
        self.check();
    }

    /// Records that the job has made the log durable up to `point`. Returns whether the sync point
    /// advanced, which it does unless the job is outdated.
    pub(super) fn finish_job(&mut self, point: SyncPoint) -> bool {
        let job = std::mem::take(&mut self.job);
        assert_ne!(job, Job::Idle, "no sync job is in progress");
        self.done_count += 1;
        if job == Job::Running {
            self.point = point;
            (self.before_reset, self.pinned_checkpoint) = (None, None);
            self.blocks_appends = false;
        }
        self.check();
        job == Job::Running
    }

    #[track_caller]
    fn check(&self) {
        let has_synced = self.job != Job::Idle || self.done_count > 0;
        assert!(
            !(self.is_tail_unverified && has_synced),
            "an unverified tail was synced: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(segment: u64, offset: u64) -> SyncPoint {
        SyncPoint {
            segment: SegmentNo(segment),
            position: 100,
            offset: Offset(offset),
            ..SyncPoint::default()
        }
    }

    #[test]
    fn only_a_job_that_began_after_a_truncation_advances_the_point_and_unblocks_appends() {
        let mut sync = SyncProgress::default();
        sync.begin_job();
        sync.invalidate_job();
        sync.block_appends();
        assert_eq!(sync.done_count_after_next_job(), 2);
        assert!(!sync.finish_job(point(0, 9)));
        assert!(sync.blocks_appends());
        assert_eq!(sync.point().offset, Offset::ZERO);
        sync.invalidate_job();
        sync.begin_job();
        assert!(sync.finish_job(point(1, 4)));
        assert!(!sync.blocks_appends());
        assert_eq!((*sync.point(), sync.done_count()), (point(1, 4), 2));
    }

    #[test]
    fn recovery_begins_before_the_first_reset_until_a_job_succeeds() {
        let mut sync = SyncProgress::default();
        sync.start_at(point(0, 5));
        sync.on_reset(point(1, 20), true);
        sync.on_reset(point(2, 30), true);
        assert_eq!(sync.recovery_point(), point(0, 5));
        sync.begin_job();
        sync.finish_job(point(2, 30));
        assert_eq!(sync.recovery_point(), point(2, 30));
    }

    #[test]
    fn a_truncation_never_moves_the_point_forward() {
        let mut sync = SyncProgress::default();
        sync.start_at(point(1, 5));
        sync.on_truncation(point(1, 8));
        assert_eq!(*sync.point(), point(1, 5));
        sync.on_truncation(point(0, 5));
        assert_eq!(*sync.point(), point(0, 5));
    }

    #[test]
    fn an_unverified_tail_is_never_synced() {
        let mut sync = SyncProgress::default();
        sync.mark_tail_unverified();
        assert!(!sync.may_begin_job());
    }
}
