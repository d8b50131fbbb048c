//! Finds lost records that no invalid batch shows, by comparing a log with the files around it.
//!
//! Compaction leaves gaps in the offsets, and a follower copies them without running its own log
//! cleaner. So a gap is corruption only if other files contradict it, or if nothing in the directory
//! suggests compaction. Where the files cannot tell, it is a note.

use std::ops::Range;

use highwater_types::{LeaderEpoch, Offset};

use crate::partition::epoch_at;
use crate::{Batch, EpochStart, Fault, FaultClass, FaultKind, Faults, Partition, Segment};

/// What a data directory says about the compaction of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// `cleaner-offset-checkpoint` is missing or unreadable.
    Unknown,
    /// This broker's log cleaner has not compacted the log. The leader's may have.
    NotCleaned,
    /// The log cleaner has compacted the log below this offset; 0 if the topic is only known to
    /// have `cleanup.policy=compact`.
    Below(Offset),
    /// The log cannot be compacted: it is `__cluster_metadata-0`.
    Never,
}

/// Follows the offsets and leader epochs of one pass over a whole log.
pub(crate) struct Continuity<'a> {
    partition: &'a Partition,
    /// The entries of `leader-epoch-checkpoint`.
    epochs: Vec<EpochStart>,
    /// The offset up to which the log is accounted for; `None` after a corrupt batch.
    end: Option<Offset>,
    /// The lowest offset that the indexes of the last segment have beyond its batches.
    indexed_beyond: Option<Offset>,
    /// The gap before the current segment, until its first batch confirms the segment's name.
    pending: Option<(Range<Offset>, &'a Segment, bool)>,
    /// The first gap between two segments that nothing explains, and the first within a segment.
    between: Option<Fault>,
    within: Option<Fault>,
    /// Whether a batch lacks records, or a segment has a gap.
    looks_compacted: bool,
    has_wrong_epoch: bool,
}

impl<'a> Continuity<'a> {
    pub(crate) fn new(partition: &'a Partition, epochs: Vec<EpochStart>) -> Self {
        Self {
            partition,
            epochs,
            end: None,
            indexed_beyond: None,
            pending: None,
            between: None,
            within: None,
            looks_compacted: false,
            has_wrong_epoch: false,
        }
    }

    /// Takes the start of the next segment.
    pub(crate) fn on_segment(&mut self, segment: &'a Segment, faults: &mut Faults) {
        self.check_pending(Offset::MAX, faults);
        let (base, indexed) = (segment.base_offset, self.indexed_beyond.take());
        let end = self.end.unwrap_or(base);
        let is_indexed = indexed.is_some_and(|offset| (end..base).contains(&offset));
        self.pending = (end < base).then_some((end..base, segment, is_indexed));
        self.end = Some(end.max(base));
    }

    /// Takes the offset of an index entry beyond the last batch of the segment that has ended.
    pub(crate) fn on_index_beyond(&mut self, offset: Offset) {
        self.indexed_beyond = Some(self.indexed_beyond.map_or(offset, |it| it.min(offset)));
    }

    /// Takes a fault of class `corrupt`, which already accounts for the gap after it.
    pub(crate) fn on_corruption(&mut self) {
        self.end = None;
    }

    /// Takes the next valid batch, which is in `file`.
    pub(crate) fn on_batch(&mut self, batch: &Batch<'_>, file: &str, faults: &mut Faults) {
        let (base, end) = (batch.base_offset(), batch.last_offset().plus(1));
        self.check_pending(base, faults);
        self.looks_compacted |= batch.header.record_count as u64 != end.since(base);
        let fault = |kind, detail: String| Fault::new(file.into(), batch.position.0, kind, &detail);
        if let Some(from) = self.end.replace(end).filter(|from| *from < base) {
            self.looks_compacted = true;
            let is_known = self.partition.compaction != Compaction::Unknown;
            if is_known && self.within.is_none() && !self.is_explained(&(from..base)) {
                self.within = Some(fault(FaultKind::Gap, missing(&(from..base))));
            }
        }
        if let Some(epoch) = LeaderEpoch::from_wire(batch.header.leader_epoch)
            && let Some(listed) = epoch_at(&self.epochs, base).filter(|listed| *listed != epoch)
            && !std::mem::replace(&mut self.has_wrong_epoch, true)
        {
            let (epoch, listed) = (epoch.0, listed.0);
            let detail = format!("the batch has leader epoch {epoch}, but the checkpoint {listed}");
            faults.push(fault(FaultKind::Epochs, detail));
        }
    }

    /// Reports what only the whole log shows. It ends at `log_end`.
    pub(crate) fn finish(mut self, log_end: Offset, faults: &mut Faults) {
        self.check_pending(Offset::MAX, faults);
        let compaction = self.partition.compaction;
        let is_never = compaction == Compaction::Never;
        let is_dense = compaction == Compaction::NotCleaned && !self.looks_compacted;
        let gaps = [
            (self.between.take(), is_never || is_dense),
            (self.within.take(), is_never),
        ];
        for (fault, is_lost) in gaps {
            let Some(mut fault) = fault else { continue };
            if is_lost {
                fault.detail += ", and the log was not compacted";
            } else {
                fault.class = FaultClass::Note;
                fault.detail += "; the files do not show whether compaction removed them";
            }
            faults.push(fault);
        }
        self.check_start(faults);
        self.check_end(log_end, faults);
    }

    /// Judges the gap before the current segment, whose first batch starts at `first`.
    fn check_pending(&mut self, first: Offset, faults: &mut Faults) {
        let Some((gap, segment, is_indexed)) = self.pending.take() else {
            return;
        };
        let (partition, gap) = (self.partition, gap.start..gap.end.min(first));
        if gap.is_empty() || gap.end <= partition.log_start {
            return;
        }
        let file = partition.relative(&segment.name);
        let mut fault = Fault::new(file, 0, FaultKind::Gap, &missing(&gap));
        if is_indexed || partition.has_lost_segment(&gap) {
            fault.detail += ", although an index has them";
            faults.push(fault);
        } else if self.between.is_none() && !self.is_explained(&gap) {
            self.between = Some(fault);
        }
    }

    fn is_explained(&self, gap: &Range<Offset>) -> bool {
        let is_cleaned =
            matches!(self.partition.compaction, Compaction::Below(it) if gap.end <= it);
        is_cleaned || gap.end <= self.partition.log_start
    }

    /// Kafka moves the first epoch up when it deletes segments, except with tiered storage.
    fn check_start(&self, faults: &mut Faults) {
        let partition = self.partition;
        let Some((epoch, segment)) = self.epochs.first().zip(partition.segments.first()) else {
            return;
        };
        let gap = epoch.start..partition.log_start;
        let is_checked = partition.is_clean_shutdown && partition.compaction != Compaction::Never;
        if !is_checked || gap.is_empty() || gap.end != segment.base_offset {
            return;
        }
        let file = partition.relative(&segment.name);
        let mut fault = Fault::new(file, 0, FaultKind::Gap, &missing(&gap));
        if partition.has_lost_segment(&gap) {
            fault.detail += ", although an index has them";
        } else {
            fault.class = FaultClass::Note;
            fault.detail += "; they were deleted, are in tiered storage, or are lost";
        }
        faults.push(fault);
    }

    fn check_end(&self, log_end: Offset, faults: &mut Faults) {
        let partition = self.partition;
        let is_reported = self.end.is_none() && !partition.segments.is_empty();
        let gap = log_end..partition.checkpointed_end;
        if gap.is_empty() || is_reported {
            return;
        }
        let last = partition.segments.last();
        let (name, len) = last.map_or(("", 0), |segment| (&segment.name, segment.len));
        let mut fault = Fault::new(
            partition.relative(name),
            len,
            FaultKind::Gap,
            &missing(&gap),
        );
        if partition.is_clean_shutdown {
            fault.detail += ", although the checkpoints of a clean shutdown have them";
        } else {
            fault.class = FaultClass::Note;
            fault.detail += "; by the checkpoints, they were truncated just before the crash or \
                             are lost";
        }
        faults.push(fault);
    }
}

fn missing(gap: &Range<Offset>) -> String {
    format!("offsets {} to {} are missing", gap.start, gap.end.0 - 1)
}
