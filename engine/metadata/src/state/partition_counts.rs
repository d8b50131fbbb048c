//! Counts the partitions and replicas of each creator, so that admitting new ones reads no other topic.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use highwater_types::{BrokerId, Principal};

use super::Topic;

/// An index that follows from the topics. Partitions without a creator count for the anonymous user.
///
/// Invariant: no count is 0, so equal topics give equal counts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PartitionCounts(BTreeMap<(Principal, Counted), usize>);

/// What a count is of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counted {
    Partitions,
    ReplicasOn(BrokerId),
}

impl PartitionCounts {
    pub(super) fn of<'a>(topics: impl Iterator<Item = &'a Topic>) -> Self {
        let mut counts = Self::default();
        topics.for_each(|topic| counts.add_topic(topic));
        counts
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Principal, Counted, usize)> {
        (self.0.iter()).map(|((creator, counted), count)| (creator, *counted, *count))
    }

    /// The replicas of all creators on `broker`.
    pub(super) fn replicas_on(&self, broker: BrokerId) -> usize {
        let hosted =
            (self.iter()).filter(|(_, counted, _)| *counted == Counted::ReplicasOn(broker));
        hosted.map(|(_, _, count)| count).sum()
    }

    pub(super) fn add_topic(&mut self, topic: &Topic) {
        (0..topic.partitions.len()).for_each(|index| self.add_partition(topic, index));
    }

    pub(super) fn remove_topic(&mut self, topic: &Topic) {
        (0..topic.partitions.len()).for_each(|index| self.remove_partition(topic, index));
    }

    pub(super) fn add_partition(&mut self, topic: &Topic, index: usize) {
        for key in keys_of(topic, index) {
            *self.0.entry(key).or_default() += 1;
        }
    }

    pub(super) fn remove_partition(&mut self, topic: &Topic, index: usize) {
        for key in keys_of(topic, index) {
            match self.0.entry(key) {
                Entry::Occupied(count) if *count.get() == 1 => drop(count.remove()),
                Entry::Occupied(mut count) => *count.get_mut() -= 1,
                Entry::Vacant(key) => panic!("{:?} of {} was not counted", key.key(), topic.name),
            }
        }
    }
}

fn keys_of(topic: &Topic, index: usize) -> impl Iterator<Item = (Principal, Counted)> {
    let created = topic.creators.range(..=index as u32).next_back();
    let creator = created.map_or_else(Principal::anonymous, |(_, creator)| creator.clone());
    let replicas = topic.partitions[index].replicas.iter().copied();
    let counted = replicas
        .map(Counted::ReplicasOn)
        .chain([Counted::Partitions]);
    counted.map(move |counted| (creator.clone(), counted))
}
