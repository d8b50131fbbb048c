//! Tracks the files and bytes that have left a log but that recovery from a power loss may need.

use highwater_types::{Offset, SegmentNo};

use crate::segments::Segments;

/// The pending removals of a log. They are of two kinds:
///
/// - The files of segments that retention deleted. Each is removed after its delay, once the new
///   log start offset is durable.
/// - Leftovers: bytes and files that recovery, truncation or a swap left behind. They are removed
///   once their replacement is durable, so that a power loss before then restores the old log.
///
/// `sync_count` is always the log's number of successful sync jobs.
#[derive(Debug, Default)]
pub(super) struct PendingRemovals {
    /// Whether the current leftover segments are renamed instead of removed.
    pub(super) keeps_leftovers: bool,
    /// Whether a deleted file that was due could not be removed at the last attempt.
    pub(super) has_failed: bool,
    /// Oldest first.
    deletes: Vec<PendingDelete>,
    leftovers: Vec<(Leftover, Restorable)>,
    /// The removal of the latest leftovers is durable once `sync_count` reaches this value.
    leftovers_gone_at: u64,
}

/// Bytes or a file that are no longer part of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Leftover {
    /// The bytes of segment `no` from position `len` on.
    Tail { no: SegmentNo, len: u64 },
    /// A whole segment file.
    Segment { path: String },
}

/// What a power loss could restore into the log from a leftover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restorable {
    Nothing,
    /// The leftover starts with a complete batch.
    Records,
}

impl Restorable {
    pub(super) fn records_if(has_records: bool) -> Self {
        if has_records {
            Self::Records
        } else {
            Self::Nothing
        }
    }
}

/// A deleted segment whose file has not been removed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PendingDelete {
    pub(super) path: String,
    /// The segment's start offset.
    pub(super) start: Offset,
    /// The segment's end offset. The durable log start must reach it before the file is removed.
    pub(super) end: Offset,
    /// The number of the next segment.
    pub(super) next: SegmentNo,
    /// The snapshot that covers the segment's producers is durable after this many sync jobs.
    pub(super) sync_count: u64,
    pub(super) due_ms: i64,
}

impl PendingRemovals {
    pub(super) fn has_deletes(&self) -> bool {
        !self.deletes.is_empty()
    }

    pub(super) fn has_leftovers(&self) -> bool {
        !self.leftovers.is_empty()
    }

    /// The leftovers whose records a power loss could restore into the log.
    pub(super) fn restorable_leftovers(&self) -> impl Iterator<Item = &Leftover> {
        let leftovers = self.leftovers.iter();
        leftovers.filter_map(|(leftover, restorable)| {
            (*restorable == Restorable::Records).then_some(leftover)
        })
    }

    /// Whether the active segment is empty and the previous segment follows a truncation that is
    /// not durable. See `Log::may_roll`.
    pub(super) fn is_second_after_truncation(&self, segments: &Segments) -> bool {
        let Some(before) = segments.iter().rev().nth(1) else {
            return false;
        };
        let is_its_tail =
            |leftover: &Leftover| matches!(leftover, Leftover::Tail { no, .. } if *no == before.no);
        segments.active().is_empty() && !self.restorable_leftovers().all(is_its_tail)
    }

    /// The start offsets of the deleted segments that a power loss could restore into the log.
    pub(super) fn restorable_starts(&self, durable_start: Offset) -> Vec<Offset> {
        let restorable = self
            .deletes
            .iter()
            .filter(|delete| delete.end > durable_start);
        restorable.map(|delete| delete.start).collect()
    }

    /// The time at which [`PendingRemovals::remove_due`] next has work.
    pub(super) fn due_ms(&self, durable_start: Offset, sync_count: u64) -> Option<i64> {
        let deletes = self.deletes.iter();
        let removable = deletes.filter(|delete| self.may_remove(delete, durable_start, sync_count));
        removable.map(|delete| delete.due_ms).min()
    }

    /// Adds the bytes of segment `no` from position `len` on as a leftover.
    pub(super) fn add_tail(&mut self, no: SegmentNo, len: u64, restorable: Restorable) {
        self.leftovers
            .push((Leftover::Tail { no, len }, restorable));
    }

    /// Adds the segment file at `path` as a leftover.
    pub(super) fn add_file(&mut self, path: String, restorable: Restorable) {
        self.leftovers
            .push((Leftover::Segment { path }, restorable));
    }

    pub(super) fn add_delete(&mut self, delete: PendingDelete) {
        self.deletes.push(delete);
    }

    /// Makes all deleted files due at `due_ms` at the latest.
    pub(super) fn limit_due(&mut self, due_ms: i64) {
        for delete in &mut self.deletes {
            delete.due_ms = delete.due_ms.min(due_ms);
        }
    }

    /// Turns the deleted segments into leftovers: after a reset of the log, the log start offset
    /// that they wait for may never be reached.
    pub(super) fn on_reset(&mut self) {
        for delete in std::mem::take(&mut self.deletes) {
            self.add_file(delete.path, Restorable::Records);
        }
    }

    /// Returns all leftovers for removal, which the next sync job makes durable.
    pub(super) fn take_leftovers(
        &mut self,
        sync_count: u64,
    ) -> impl Iterator<Item = Leftover> + use<> {
        self.check(sync_count);
        if self.has_leftovers() {
            self.leftovers_gone_at = sync_count + 1;
        }
        let leftovers = std::mem::take(&mut self.leftovers);
        leftovers.into_iter().map(|(leftover, _)| leftover)
    }

    /// Passes the deleted files that are due to `remove`, which returns whether the file is gone.
    /// Returns the number of removed files.
    pub(super) fn remove_due(
        &mut self,
        durable_start: Offset,
        sync_count: u64,
        now_ms: i64,
        mut remove: impl FnMut(&str) -> bool,
    ) -> usize {
        self.check(sync_count);
        let deletes = std::mem::take(&mut self.deletes);
        let count = deletes.len();
        self.has_failed = false;
        for delete in deletes {
            let is_due =
                self.may_remove(&delete, durable_start, sync_count) && delete.due_ms <= now_ms;
            if !(is_due && remove(&delete.path)) {
                self.has_failed |= is_due;
                self.deletes.push(delete);
            }
        }
        count - self.deletes.len()
    }

    /// Passes the oldest deleted file to `remove` ahead of the durable log start offset, to free
    /// space on a full disk. Returns whether the file was removed.
    ///
    /// Only one file is removed at a time, and only if the next segment `is_durable`, so a power
    /// loss leaves no gap.
    pub(super) fn remove_oldest(
        &mut self,
        sync_count: u64,
        is_durable: impl FnOnce(SegmentNo) -> bool,
        remove: impl FnOnce(&str) -> bool,
    ) -> bool {
        let is_removed = self.deletes.first().is_some_and(|oldest| {
            is_durable(oldest.next) && oldest.sync_count <= sync_count && remove(&oldest.path)
        });
        if is_removed {
            self.deletes.remove(0);
        }
        is_removed
    }

    /// Whether recovery from a power loss can no longer need the file. Leftovers of a truncation
    /// must be removed first, because after a power loss they would take this segment's place.
    fn may_remove(&self, delete: &PendingDelete, durable_start: Offset, sync_count: u64) -> bool {
        delete.end <= durable_start
            && delete.sync_count <= sync_count
            && self.leftovers.is_empty()
            && self.leftovers_gone_at <= sync_count
    }

    /// No removal waits for more than the sync job in progress and the next one.
    #[track_caller]
    fn check(&self, sync_count: u64) {
        let deletes = self.deletes.iter().map(|delete| delete.sync_count);
        let awaited = deletes.fold(self.leftovers_gone_at, u64::max);
        assert!(
            awaited <= sync_count + 2,
            "a removal waits for sync job {awaited}, but only {sync_count} are done"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Segments 0 and 1, of ten offsets each, due at 50 ms and after the first sync job.
    fn two_deletes() -> PendingRemovals {
        let mut removals = PendingRemovals::default();
        for no in 0..2 {
            removals.add_delete(PendingDelete {
                path: no.to_string(),
                start: Offset(no * 10),
                end: Offset(no * 10 + 10),
                next: SegmentNo(no + 1),
                sync_count: 1,
                due_ms: 50,
            });
        }
        removals
    }

    #[test]
    fn a_file_waits_for_the_durable_log_start_its_snapshot_and_its_delay() {
        for (start, sync_count, now_ms, removed) in [
            (9, 1, 50, 0),
            (20, 0, 50, 0),
            (20, 1, 49, 0),
            (10, 1, 50, 1),
            (20, 1, 50, 2),
        ] {
            let got = two_deletes().remove_due(Offset(start), sync_count, now_ms, |_| true);
            assert_eq!(got, removed, "{start} {sync_count} {now_ms}");
        }
    }

    #[test]
    fn a_file_waits_until_the_removal_of_leftovers_is_durable() {
        let mut removals = two_deletes();
        removals.add_tail(SegmentNo(2), 100, Restorable::Records);
        assert_eq!(removals.due_ms(Offset(20), 1), None);
        assert_eq!(removals.take_leftovers(1).count(), 1);
        assert_eq!(removals.due_ms(Offset(20), 1), None);
        assert_eq!(removals.due_ms(Offset(20), 2), Some(50));
    }

    #[test]
    fn a_failed_removal_stays_pending() {
        let mut removals = two_deletes();
        let removed = removals.remove_due(Offset(20), 1, 50, |path| path == "1");
        assert_eq!((removed, removals.has_failed), (1, true));
        assert_eq!(removals.restorable_starts(Offset::ZERO), [Offset(0)]);
    }

    #[test]
    fn a_full_disk_frees_the_oldest_file_only_if_the_next_segment_is_durable() {
        let mut removals = two_deletes();
        let is_durable = |no| no < SegmentNo(2);
        assert!(removals.remove_oldest(1, is_durable, |path| path == "0"));
        assert!(!removals.remove_oldest(1, is_durable, |_| true));
    }

    #[test]
    fn a_reset_turns_deleted_segments_into_restorable_leftovers() {
        let mut removals = two_deletes();
        removals.add_file("empty".to_owned(), Restorable::Nothing);
        removals.on_reset();
        assert_eq!(removals.restorable_leftovers().count(), 2);
        assert!(removals.restorable_starts(Offset::ZERO).is_empty());
    }
}
