//! Finds the partition whose next batch does not fit in memory, so that the others can continue.
//!
//! A response that is too large is not read, so it names no partition. The partitions of its request
//! are requested again in halves.

use std::collections::BTreeMap;

use highwater_types::TopicIdPartition;

use super::fetch_session::Requested;

/// The partitions that were last in a request with a response that was too large.
#[derive(Debug, Default)]
pub(super) struct Suspects {
    /// Those with the same number are requested together, and without any others.
    groups: BTreeMap<TopicIdPartition, u64>,
    last_group: u64,
}

impl Suspects {
    /// Limits `partitions` to one group of suspects, which it releases. Returns false if there is none.
    pub(super) fn select<T>(&mut self, partitions: &mut Vec<Requested<T>>) -> bool {
        let group_of = |partition: &Requested<T>| self.groups.get(&partition.key).copied();
        let Some(group) = partitions.iter().filter_map(group_of).max() else {
            return false;
        };
        partitions.retain(|partition| group_of(partition) == Some(group));
        for partition in partitions {
            self.groups.remove(&partition.key);
        }
        true
    }

    /// Records that the response for `keys` was too large. Returns the cause, if that is known now.
    pub(super) fn split(&mut self, keys: &[TopicIdPartition]) -> Option<TopicIdPartition> {
        for half in keys.chunks(keys.len().div_ceil(2).max(1)) {
            self.last_group += 1;
            self.groups
                .extend(half.iter().map(|key| (*key, self.last_group)));
        }
        keys.first().copied().filter(|_| keys.len() == 1)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;
    use crate::pull::cursor::SourceLeader;

    #[test]
    fn one_of_a_thousand_partitions_is_found_with_twenty_requests() {
        let requested = |index| Requested {
            key: TopicIdPartition::new(TopicId([1; 16]), index),
            topic: "t".into(),
            leader: SourceLeader {
                broker: 1,
                epoch: None,
                topic_id: uuid::Uuid::nil(),
            },
            value: (),
        };
        let (mut suspects, large) = (Suspects::default(), requested(300).key);
        let found = (0..=20).find_map(|_| {
            let mut partitions = Vec::from_iter((0..1_000).map(requested));
            suspects.select(&mut partitions);
            let keys = Vec::from_iter(partitions.iter().map(|partition| partition.key));
            keys.contains(&large).then(|| suspects.split(&keys))?
        });
        assert_eq!(found, Some(large));
    }
}
