//! When leaders were deposed and topics were created or deleted, from successive metadata states.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::MetadataState;
use highwater_types::TopicId;

/// A partition, by topic id and index, and a broker.
pub type Replica = (TopicId, u32, u8);

/// The changes that the simulator has observed. It may observe one late, but never early.
#[derive(Default)]
pub struct MetadataChanges {
    /// When each former leader was deposed, unless it leads again.
    deposed: BTreeMap<Replica, Duration>,
    /// How often each topic name was seen to refer to another topic, or to none.
    topic_changes: BTreeMap<Arc<str>, u64>,
}

impl MetadataChanges {
    /// Records the changes from `old` to `new`, which was first seen at `now`. With `has_gap`,
    /// there may have been states between the two.
    pub fn record(
        &mut self,
        old: &MetadataState,
        new: &MetadataState,
        has_gap: bool,
        now: Duration,
    ) {
        for (one, other) in [(old, new), (new, old)] {
            for topic in one.topics() {
                if other.topic_by_id(topic.id).is_none() {
                    *self.topic_changes.entry(topic.name.clone()).or_default() += 1;
                }
            }
        }
        for topic in new.topics() {
            let before = old.topic_by_id(topic.id).into_iter();
            let before = before.flat_map(|topic| &topic.partitions);
            for (index, (before, after)) in (0..).zip(before.zip(&topic.partitions)) {
                if before.leader_epoch == after.leader_epoch {
                    continue;
                }
                // Any replica may have led in an epoch that was not observed.
                let is_skipped = has_gap && after.leader_epoch.0 > before.leader_epoch.0 + 1;
                for id in before.replicas.iter().chain(&after.replicas) {
                    let replica = (topic.id, index, id.0 as u8);
                    if after.leader == Some(*id) {
                        self.deposed.remove(&replica);
                    } else if before.leader == Some(*id) || is_skipped {
                        self.deposed.insert(replica, now);
                    }
                }
            }
        }
    }

    /// The former leaders that do not lead now, each with the time at which it was deposed.
    pub fn deposed(&self) -> &BTreeMap<Replica, Duration> {
        &self.deposed
    }

    /// A number that increases whenever the topic `name` is created or deleted.
    pub fn topic_changes(&self, name: &str) -> u64 {
        self.topic_changes.get(name).copied().unwrap_or(0)
    }
}
