//! Decides what a pass keeps of each batch.

use std::collections::BTreeMap;

use highwater_record::{BatchEdit, BatchHead, BatchKind, Corrupt, FrameView, StoredBatch};
use highwater_types::{Offset, ProducerEpoch, ProducerId};

use super::offset_map::OffsetMap;
use super::{CleanerStats, FirstTombstone};
use crate::AbortedTransaction;

/// The inputs of a pass's decisions, other than the offset map.
pub(crate) struct Rules {
    /// Records from this offset on are kept, because the map does not cover them.
    pub(crate) end: Offset,
    /// The batches below this offset lose their tombstones and markers at their delete horizon.
    pub(crate) purge_below: Offset,
    /// The record at this offset is kept, even without a key.
    pub(crate) last_committed: Offset,
    /// The latest delete horizon that has passed.
    pub(crate) purge_ms: i64,
    /// The delete horizon of a batch that has none yet.
    pub(crate) delete_horizon: i64,
    /// Only batches below this offset get a delete horizon. Until every replica has removed the
    /// values that a tombstone deletes, a consumer can still read one, and needs the tombstone.
    pub(crate) horizon_below: Offset,
    /// The producers that have not expired.
    pub(crate) producers: BTreeMap<ProducerId, ProducerWindow>,
}

/// The batches that a replica needs to rebuild a producer's state. They keep their producer fields,
/// as placeholders if necessary. All others lose them: an old sequence number would be wrong
/// without the batches that followed it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProducerWindow {
    /// The smallest base offset.
    pub(crate) from: Offset,
    /// The smallest producer epoch.
    pub(crate) epoch: ProducerEpoch,
}

/// The aborted transactions that overlap one segment, sorted for lookup.
pub(super) struct Aborts(Vec<AbortedTransaction>);

impl Aborts {
    pub(super) fn new(mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|aborted| (aborted.producer, aborted.first_offset));
        Self(aborted)
    }

    /// Whether `head` is a batch of records in an aborted transaction.
    pub(super) fn contains(&self, head: &BatchHead) -> bool {
        let Some(producer) = head.facts.transactional_producer() else {
            return false;
        };
        let batch = (producer.id, head.base_offset());
        let after = self
            .0
            .partition_point(|aborted| (aborted.producer, aborted.first_offset) <= batch);
        let candidate = self.0[..after].last();
        candidate
            .is_some_and(|aborted| aborted.producer == batch.0 && batch.1 < aborted.marker_offset)
    }
}

/// Applies the rules to the batches of one segment.
pub(super) struct Filter<'a> {
    pub(super) rules: &'a Rules,
    pub(super) map: &'a OffsetMap,
    pub(super) aborts: &'a Aborts,
}

impl Filter<'_> {
    /// Verifies `batch` and replaces the contents of `survivors` with the frames to keep. Returns
    /// the new batch facts, or `None` if the batch stays as it is.
    pub(super) fn apply<'a>(
        &self,
        batch: &StoredBatch<'a>,
        survivors: &mut Vec<FrameView<'a>>,
        stats: &mut CleanerStats,
    ) -> Result<Option<BatchEdit>, Corrupt> {
        let (head, facts, rules) = (&batch.head, &batch.head.facts, self.rules);
        let is_data = facts.kind == BatchKind::Records;
        let record_count = if is_data { facts.record_count } else { 0 };
        stats.records_before += u64::from(record_count);
        survivors.clear();
        if head.base_offset() >= rules.end {
            stats.records_after += u64::from(record_count);
            return batch.verify().map(|()| None);
        }
        let is_aborted = self.aborts.contains(head);
        let is_expired = facts
            .delete_horizon
            .is_some_and(|horizon| horizon <= rules.purge_ms);
        let mut delete_horizon = None;
        for frame in batch.verified_frames() {
            let frame = frame?;
            let is_live = match facts.kind {
                BatchKind::Records => !is_aborted && self.is_newest(&frame),
                BatchKind::Control => true,
                BatchKind::Placeholder | BatchKind::SegmentHeader => false,
            };
            if !is_live {
                continue;
            }
            // The frame of a marker has a null value too.
            if frame.value.is_none() {
                if is_expired && head.end_offset() <= rules.purge_below {
                    stats.purged = frame.offset.plus(1);
                    continue;
                }
                let first =
                    (head.end_offset() <= rules.horizon_below).then_some(rules.delete_horizon);
                delete_horizon = facts.delete_horizon.or(first);
                // Without a horizon, a pass is due as soon as the batch can get one.
                stats.first_tombstone.get_or_insert(FirstTombstone {
                    offset: head.last_offset(),
                    delete_horizon: delete_horizon.unwrap_or(0),
                });
            }
            survivors.push(frame);
        }
        stats.records_after += if is_data { survivors.len() as u64 } else { 0 };
        let is_marker = facts.marker.is_some() && !survivors.is_empty();
        let edit = BatchEdit {
            producer: facts
                .producer
                .filter(|_| is_marker || self.is_in_window(head)),
            delete_horizon,
            is_committed: facts.transactional_producer().is_some(),
        };
        let keeps_all_records =
            survivors.len() == facts.record_count as usize || facts.kind == BatchKind::Placeholder;
        Ok((!keeps_all_records || edit != BatchEdit::unchanged(facts)).then_some(edit))
    }

    /// Whether no mapped record supersedes `frame`. As in Kafka, a record without a key, which was
    /// written before the topic was compacted, is removed.
    fn is_newest(&self, frame: &FrameView<'_>) -> bool {
        let is_newest_of = |key| {
            self.map
                .get(key)
                .is_none_or(|newest_offset| newest_offset <= frame.offset)
        };
        frame.offset >= self.rules.end.min(self.rules.last_committed)
            || frame.key.is_some_and(is_newest_of)
    }

    fn is_in_window(&self, head: &BatchHead) -> bool {
        head.facts.producer.is_some_and(|producer| {
            let window = self.rules.producers.get(&producer.id);
            window.is_some_and(|window| {
                window.from <= head.base_offset() && window.epoch <= producer.epoch
            })
        })
    }
}
