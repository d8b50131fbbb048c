//! Tracks the synced records that the disk lost, until they are restored. See `data_loss`.

use std::ops::Range;

use highwater_log::RecoveryReport;
use highwater_types::Offset;

/// The lost records of a replica. Each recovery may report either range, so the fields are
/// independent of each other.
#[derive(Debug, Default)]
pub(crate) struct LostRanges {
    /// The first lost offset. It is below the log start offset if the head of the log was lost.
    first: Option<Offset>,
    /// The first offset of a lost tail, when the head of the log was lost too.
    tail: Option<Offset>,
    /// The log end offset before records were lost or discarded; `None` once they are refetched.
    end_before_loss: Option<Offset>,
    /// This replica has resigned, and there has been no leader since. The controller elects it again
    /// only after comparing its intact log end offset with those of the other replicas.
    pub(crate) awaits_log_comparison: bool,
}

impl LostRanges {
    /// The first lost offset.
    pub(crate) fn first(&self) -> Option<Offset> {
        self.first
    }

    /// The first lost offset, if it is below `log_start`.
    pub(crate) fn head(&self, log_start: Offset) -> Option<Offset> {
        self.first.filter(|first| *first < log_start)
    }

    /// Whether a log that ends at `log_end` still lacks lost records.
    pub(crate) fn is_incomplete(&self, log_end: Offset) -> bool {
        self.first.is_some()
            || self
                .end_before_loss
                .is_some_and(|old_end| log_end < old_end)
    }

    /// Records the losses in `report`, keeping the known ones if it has none.
    pub(crate) fn record(&mut self, report: &RecoveryReport) {
        let from = |range: Option<(Offset, Offset)>| range.map(|(from, _)| from);
        // The comparison may have used the log end offset from before this loss.
        self.awaits_log_comparison &= report.missing.is_none();
        self.first = from(report.missing).or(self.first);
        self.tail = from(report.missing_tail).or(self.tail);
    }

    /// Records that the log, which ended at `old_end`, must be refetched up to there.
    pub(crate) fn refetch_to(&mut self, old_end: Offset) {
        self.end_before_loss = self.end_before_loss.max(Some(old_end));
    }

    /// Records that the whole log, which ended at `old_end`, was discarded in order to refetch it.
    pub(crate) fn on_discard(&mut self, old_end: Offset) {
        (self.first, self.tail, self.awaits_log_comparison) = (None, None, false);
        self.refetch_to(old_end);
    }

    /// Records that the lost head need not be refetched, which leaves the lost tail, if any.
    pub(crate) fn accept_head_loss(&mut self) {
        self.first = self.tail.take();
    }

    /// Forgets the losses at or after the new log end offset `end`.
    pub(crate) fn on_truncation(&mut self, end: Offset) {
        self.first.take_if(|first| *first >= end);
        self.tail.take_if(|tail| *tail >= end);
    }

    /// Records a fetch after which the log ends at `log_end`. `is_caught_up` is set if the leader
    /// had no more records.
    pub(crate) fn on_fetch(&mut self, log_end: Offset, is_caught_up: bool) {
        self.end_before_loss
            .take_if(|old_end| is_caught_up || *old_end <= log_end);
    }

    /// Records that the segment with the offsets `segment` is intact.
    pub(crate) fn on_repair(&mut self, segment: Range<Offset>) {
        self.first.take_if(|first| segment.contains(first));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost_head_and_tail() -> LostRanges {
        let mut lost = LostRanges::default();
        lost.record(&RecoveryReport {
            missing: Some((Offset(0), Offset(10))),
            missing_tail: Some((Offset(15), Offset(20))),
            ..RecoveryReport::default()
        });
        lost
    }

    #[test]
    fn a_recovery_without_losses_keeps_the_known_ones() {
        let mut lost = lost_head_and_tail();
        lost.record(&RecoveryReport::default());
        assert_eq!(lost.head(Offset(10)), Some(Offset(0)));
    }

    #[test]
    fn a_lost_tail_remains_after_the_head_is_accepted_until_its_segment_is_repaired() {
        let mut lost = lost_head_and_tail();
        lost.accept_head_loss();
        lost.on_repair(Offset(10)..Offset(15));
        assert_eq!(lost.first(), Some(Offset(15)));
        lost.on_repair(Offset(15)..Offset(20));
        assert!(!lost.is_incomplete(Offset(20)));
    }

    #[test]
    fn a_truncation_forgets_only_the_losses_that_it_removes() {
        let mut lost = lost_head_and_tail();
        lost.on_truncation(Offset(15));
        assert_eq!(lost.first(), Some(Offset(0)));
        lost.accept_head_loss();
        assert_eq!(lost.first(), None);
    }

    #[test]
    fn a_discarded_log_is_incomplete_until_it_has_its_old_end_or_all_of_the_leaders_records() {
        for (end, is_caught_up, is_incomplete) in
            [(19, false, true), (20, false, false), (19, true, false)]
        {
            let mut lost = lost_head_and_tail();
            lost.on_discard(Offset(20));
            lost.on_fetch(Offset(end), is_caught_up);
            assert_eq!(lost.is_incomplete(Offset(end)), is_incomplete, "{end}");
        }
    }
}
