//! Offsets in a set of partitions.

use std::ops::Range;

use highwater_types::{Offset, TopicIdPartition};

use crate::sorted_map::SortedMap;

/// Ranges of offsets, each with its partition.
pub(crate) type OffsetRanges = Vec<(TopicIdPartition, Range<Offset>)>;

/// The offsets from which records are read, sorted by partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StartOffsets(SortedMap<TopicIdPartition, Offset>);

impl StartOffsets {
    /// A partition or topic that was created after the offsets were taken is read from its start.
    #[inline]
    pub(crate) fn of(&self, partition: TopicIdPartition) -> Offset {
        self.get(partition).unwrap_or(Offset::ZERO)
    }

    #[inline]
    pub(crate) fn get(&self, partition: TopicIdPartition) -> Option<Offset> {
        self.0.get(&partition).copied()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (TopicIdPartition, Offset)> + Clone {
        self.0.entries().iter().copied()
    }

    /// The offsets that are above those of `floor`.
    pub(crate) fn above(&self, floor: &Self) -> impl Iterator<Item = (TopicIdPartition, Offset)> {
        self.iter()
            .filter(|(partition, offset)| *offset > floor.of(*partition))
    }

    pub(crate) fn set(&mut self, partition: TopicIdPartition, offset: Offset) {
        self.0.insert(partition, offset);
    }

    /// Raises each offset to that of `others`, and adds their other partitions.
    pub(crate) fn raise(&mut self, others: impl IntoIterator<Item = (TopicIdPartition, Offset)>) {
        for (partition, offset) in others {
            self.set(partition, offset.max(self.of(partition)));
        }
    }

    /// Like [`StartOffsets::raise`], on a copy.
    pub(crate) fn raised(&self, others: &Self) -> Self {
        let mut raised = self.clone();
        raised.raise(others.iter());
        raised
    }

    /// Lowers the offsets to the log end offsets `end_of`. Returns whether any has changed.
    pub(crate) fn truncate_to(&mut self, end_of: &dyn Fn(TopicIdPartition) -> Offset) -> bool {
        let lowered = self
            .iter()
            .map(|(key, it)| (key, it.min(end_of(key))))
            .collect();
        std::mem::replace(self, lowered) != *self
    }

    /// A copy in which no offset is above the one that `others` have for its partition.
    pub(crate) fn lowered(&self, others: &Self) -> Self {
        let lower = |(partition, offset): (_, Offset)| {
            (
                partition,
                offset.min(others.get(partition).unwrap_or(offset)),
            )
        };
        self.iter().map(lower).collect()
    }
}

impl FromIterator<(TopicIdPartition, Offset)> for StartOffsets {
    fn from_iter<I: IntoIterator<Item = (TopicIdPartition, Offset)>>(offsets: I) -> Self {
        let mut all = Self::default();
        all.raise(offsets);
        all
    }
}
