//! Groups topics by their subscribers, so that the assignors' work does not grow with the product of
//! members and topics. If all members have the same subscription, there is one pool.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

use super::Subscriber;

/// Topics that have the same subscribers, and whose partitions are therefore interchangeable.
#[derive(Debug)]
pub(super) struct Pool {
    /// The topics with their partition counts, ordered by id.
    pub topics: Vec<(TopicId, u32)>,
    /// The indices of the subscribers, in ascending order. Never empty.
    pub members: Vec<usize>,
}

impl Pool {
    /// Returns the pools of all topics that have a subscriber and a partition count.
    pub fn all(members: &[Subscriber<'_>], partition_counts: &BTreeMap<TopicId, u32>) -> Vec<Self> {
        let mut subscriptions: BTreeMap<&BTreeSet<TopicId>, Vec<usize>> = BTreeMap::new();
        for (index, member) in members.iter().enumerate() {
            subscriptions.entry(member.topics).or_default().push(index);
        }
        let mut subscriptions_of: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
        for (index, topics) in subscriptions.keys().enumerate() {
            for topic in *topics {
                subscriptions_of.entry(*topic).or_default().push(index);
            }
        }
        let mut pools: BTreeMap<Vec<usize>, Vec<(TopicId, u32)>> = BTreeMap::new();
        for (topic, indices) in subscriptions_of {
            if let Some(count) = partition_counts.get(&topic) {
                pools.entry(indices).or_default().push((topic, *count));
            }
        }
        let subscribers: Vec<Vec<usize>> = subscriptions.into_values().collect();
        let pool = |(indices, topics): (Vec<usize>, _)| {
            let members = indices.iter().flat_map(|index| &subscribers[*index]);
            let mut members: Vec<usize> = members.copied().collect();
            members.sort_unstable();
            Self { topics, members }
        };
        pools.into_iter().map(pool).collect()
    }
}
