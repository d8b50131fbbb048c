//! The records of one group's share partitions, durable and appended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use highwater_types::{ShareRange, TopicId, TopicIdPartition};

use super::SharePartitionValue;
use crate::groups::{Key, Record};

/// Each share partition is charged for this many ranges in advance. A write with no more than these
/// is never rejected for lack of memory.
pub const SHARE_RANGES_RESERVED: usize = 64;

/// The memory of an entry besides its ranges.
const ENTRY_BYTES: usize = 384;

/// A new value for a share partition; `None` deletes it.
pub(crate) type StateChange = (TopicIdPartition, Option<SharePartitionValue>);

/// The share partitions of one group. Requests are decided by the latest appended value, and
/// clients read the durable one.
#[derive(Debug, Default)]
pub(crate) struct ShareStates {
    entries: BTreeMap<TopicIdPartition, Entry>,
    /// Deleted topics that may still have entries, because the append of their tombstones failed.
    pub(crate) deleted_topics: BTreeSet<TopicId>,
    /// The deletions of the whole group that are not durable yet. No entry changes meanwhile.
    pub(crate) pending_deletions: usize,
}

#[derive(Debug, Default)]
struct Entry {
    durable: Option<SharePartitionValue>,
    /// The values and tombstones that are not durable yet, in log order.
    appended: VecDeque<Option<SharePartitionValue>>,
}

impl Entry {
    fn latest(&self) -> Option<&SharePartitionValue> {
        self.appended.back().unwrap_or(&self.durable).as_ref()
    }
}

impl ShareStates {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn durable(&self) -> impl Iterator<Item = (TopicIdPartition, &SharePartitionValue)> {
        self.entries
            .iter()
            .filter_map(|(key, it)| Some((*key, it.durable.as_ref()?)))
    }

    pub(crate) fn latest(&self, key: TopicIdPartition) -> Option<&SharePartitionValue> {
        self.entries.get(&key)?.latest()
    }

    /// The partitions of `topic` whose latest record is not a tombstone.
    pub(crate) fn partitions_of(&self, topic: TopicId) -> impl Iterator<Item = TopicIdPartition> {
        let entries = self.entries.range(all_of(topic));
        entries.filter_map(|(key, it)| it.latest().map(|_| *key))
    }

    /// See [`SharePartitionValue::initial_partitions`]. `None` if `topic` has no value.
    pub(crate) fn initial_partitions(&self, topic: TopicId) -> Option<u32> {
        let mut entries = self.entries.range(all_of(topic));
        entries.find_map(|(_, it)| Some(it.latest()?.initial_partitions))
    }

    /// Applies a replayed record.
    pub(crate) fn restore(&mut self, (key, value): StateChange) {
        self.update(key, |it| it.durable = value);
    }

    /// Returns the record for a change in `group`, which the caller must append.
    pub(crate) fn append(&mut self, group: &Arc<str>, (partition, value): StateChange) -> Record {
        assert_eq!(self.pending_deletions, 0, "{group} is being deleted");
        let key = key(group, partition);
        let record = value
            .as_ref()
            .map_or_else(|| key.tombstone(), |it| it.record(&key));
        self.update(partition, |it| it.appended.push_back(value));
        record
    }

    /// Called when the oldest append for `key` is durable.
    pub(crate) fn append_durable(&mut self, key: TopicIdPartition) {
        self.update(key, |it| {
            it.durable = it.appended.pop_front().expect("it was appended")
        });
    }

    /// Called when the newest append for `key` has failed.
    pub(crate) fn append_failed(&mut self, key: TopicIdPartition) {
        self.update(key, |it| {
            it.appended.pop_back().expect("it was appended");
        });
    }

    /// Returns the tombstones for the deletion of `group`.
    pub(crate) fn begin_deletion(&mut self, group: &Arc<str>) -> Vec<Record> {
        self.pending_deletions += 1;
        self.entries
            .keys()
            .map(|it| key(group, *it).tombstone())
            .collect()
    }

    /// Called when the deletion of the group is durable, or has failed.
    pub(crate) fn end_deletion(&mut self, is_durable: bool) {
        self.pending_deletions -= 1;
        if is_durable {
            self.entries.clear();
            self.deleted_topics.clear();
        }
    }

    /// The memory of each entry of `group`, in bytes.
    pub(crate) fn charges(&self, group: &str) -> impl Iterator<Item = usize> {
        self.entries.values().map(move |entry| {
            let values = entry.appended.iter().flatten().chain(&entry.durable);
            state_bytes(group, values.map(|it| it.range_count()).max().unwrap_or(0))
        })
    }

    /// How many of these `partitions` of `topic` have no value.
    pub(crate) fn missing_count(&self, topic: TopicId, partitions: Range<u32>) -> usize {
        let present = self
            .partitions_of(topic)
            .filter(|it| partitions.contains(&it.partition));
        partitions.len() - present.count()
    }

    fn update(&mut self, key: TopicIdPartition, change: impl FnOnce(&mut Entry)) {
        let entry = self.entries.entry(key).or_default();
        change(entry);
        if entry.durable.is_none() && entry.appended.is_empty() {
            self.entries.remove(&key);
        }
    }
}

/// The memory that is charged for a share partition. Each of its records repeats the group id.
pub(crate) fn state_bytes(group: &str, range_count: usize) -> usize {
    ENTRY_BYTES + group.len() + range_count.max(SHARE_RANGES_RESERVED) * size_of::<ShareRange>()
}

fn all_of(topic: TopicId) -> RangeInclusive<TopicIdPartition> {
    TopicIdPartition::new(topic, 0)..=TopicIdPartition::new(topic, u32::MAX)
}

fn key(group: &Arc<str>, partition: TopicIdPartition) -> Key {
    let group = Arc::clone(group);
    Key::SharePartition { group, partition }
}
