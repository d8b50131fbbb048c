//! Tracks the sealed segments of every replicated partition, as the reference for scrub and repair.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_types::{BrokerId, Offset, SealedReport, SealedSegment, TopicId, TopicIdPartition};

use super::MetadataState;
use super::alter_isr::AlterIsrError;
use super::record::MetadataRecord;

/// The sorted sealed segments of each partition. Copy-on-write, because the state is cloned often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sealed(Arc<BTreeMap<TopicIdPartition, Arc<[SealedSegment]>>>);

impl Sealed {
    /// Adds new segments, which are in order, and removes those that end at `start` or before.
    pub fn merge(&mut self, key: TopicIdPartition, start: Offset, new: &[SealedSegment]) {
        let known = self.of(key);
        let all = merged(known, start, new);
        if all == known {
            return;
        }
        let partitions = Arc::make_mut(&mut self.0);
        if all.is_empty() {
            partitions.remove(&key);
        } else {
            partitions.insert(key, all.into());
        }
    }

    fn of(&self, key: TopicIdPartition) -> &[SealedSegment] {
        self.0.get(&key).map_or(&[], |known| known)
    }

    /// Removes a topic.
    pub fn remove_topic(&mut self, id: TopicId) {
        let of_topic = TopicIdPartition::new(id, 0)..=TopicIdPartition::new(id, u32::MAX);
        if self.0.range(of_topic).next().is_some() {
            Arc::make_mut(&mut self.0).retain(|TopicIdPartition { topic, .. }, _| *topic != id);
        }
    }

    /// Removes a partition: after an unclean election its segments may be different ones.
    pub fn remove_partition(&mut self, key: TopicIdPartition) {
        if self.0.contains_key(&key) {
            Arc::make_mut(&mut self.0).remove(&key);
        }
    }

    /// The records that build this from an empty one.
    pub fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.0
            .iter()
            .map(|(key, segments)| MetadataRecord::SegmentsSealed {
                id: key.topic,
                partition: key.partition,
                start: Offset::ZERO,
                segments: segments.to_vec(),
            })
    }
}

impl MetadataState {
    /// The known sealed segments of a partition, in order. Its leader reports new ones a little
    /// later than it seals them.
    #[must_use]
    pub fn sealed(&self, topic: TopicId, partition: u32) -> &[SealedSegment] {
        self.sealed.of(TopicIdPartition::new(topic, partition))
    }

    /// Returns the record for the `report` from `sender`; `None` if it contains nothing new.
    ///
    /// # Errors
    /// [`AlterIsrError`]; nothing changes.
    pub fn record_sealed(
        &self,
        sender: BrokerId,
        report: &SealedReport,
    ) -> Result<Option<MetadataRecord>, AlterIsrError> {
        let key = TopicIdPartition::new(report.topic, report.partition);
        let state = self.partition_by_id(key).ok_or(AlterIsrError::Unknown)?;
        if state.leader != Some(sender) || state.leader_epoch != report.leader_epoch {
            return Err(AlterIsrError::Fenced);
        }
        let segments = &report.segments;
        let is_valid = segments.iter().all(|segment| segment.start < segment.end)
            && segments.is_sorted_by(|before, next| before.end <= next.start);
        if !is_valid {
            // The segments are empty, unsorted or overlapping.
            return Err(AlterIsrError::Ineligible);
        }
        let known = self.sealed(report.topic, report.partition);
        if merged(known, report.start, segments) == known {
            return Ok(None);
        }
        Ok(Some(MetadataRecord::SegmentsSealed {
            id: report.topic,
            partition: report.partition,
            start: report.start,
            segments: segments.clone(),
        }))
    }
}

/// Merges `new` into `known`, dropping overlapped segments and those below the log start offset.
fn merged(known: &[SealedSegment], start: Offset, new: &[SealedSegment]) -> Vec<SealedSegment> {
    let replaced = |old: &SealedSegment| new.iter().any(|new| new.overlaps(old));
    let kept = known.iter().filter(|old| !replaced(old));
    let mut all: Vec<SealedSegment> = kept.chain(new).copied().collect();
    all.retain(|segment| segment.end > start);
    all.sort_unstable_by_key(|segment| segment.start);
    all
}

#[cfg(test)]
mod tests;
