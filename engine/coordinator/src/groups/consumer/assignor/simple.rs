//! The `simple` assignor of share groups: every partition gets a member, and every member a
//! partition.
//!
//! The `uniform` assignor gives each partition one member. Each member that is left without a
//! partition then joins one that has the fewest members, or keeps its previous one if moving would
//! not improve the balance.
//!
//! Source: KIP-932, "The SimpleAssignor".

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::TopicId;

use super::{Assignment, Subscriber, uniform};

pub(super) fn assign(
    members: &[Subscriber<'_>],
    partition_counts: &BTreeMap<TopicId, u32>,
) -> Vec<Assignment> {
    let mut assignments = uniform::assign(members, partition_counts);
    let (mut loads, mut idle) = (BTreeMap::new(), Vec::new());
    for (member, assignment) in members
        .iter()
        .zip(&mut assignments)
        .filter(|it| it.1.is_empty())
    {
        for topic in member.topics {
            loads
                .entry(*topic)
                .or_insert_with(|| Load::new(partition_counts[topic]));
        }
        let previous = member.previous.iter().find_map(|(topic, partitions)| {
            let count = partition_counts[member.topics.get(topic)?];
            Some((*topic, *partitions.range(..count).next()?))
        });
        if let Some(previous) = previous {
            add(&mut loads, previous, 1);
        }
        idle.push((member, assignment, previous));
    }
    // New members go first, so that fewer of the others have to move.
    idle.sort_by_key(|(.., previous)| previous.is_some());
    for (member, assignment, previous) in idle {
        let previous = previous.map(|key| (add(&mut loads, key, -1), key));
        let least = member.topics.iter().filter_map(|topic| {
            let (count, partition) = *loads[topic].ordered.first()?;
            Some((count, (*topic, partition)))
        });
        if let Some((_, key)) = previous.into_iter().chain(least).min_by_key(|it| it.0) {
            add(&mut loads, key, 1);
            assignment.insert(key.0, [key.1].into());
        }
    }
    assignments
}

/// The number of additional members of each partition of a topic.
struct Load {
    counts: Vec<i32>,
    /// Pairs of a count and a partition.
    ordered: BTreeSet<(i32, u32)>,
}

impl Load {
    fn new(partition_count: u32) -> Self {
        Self {
            counts: vec![0; partition_count as usize],
            ordered: (0..partition_count).map(|it| (0, it)).collect(),
        }
    }
}

/// Adds `change` to the count of a partition, and returns the result.
fn add(
    loads: &mut BTreeMap<TopicId, Load>,
    (topic, partition): (TopicId, u32),
    change: i32,
) -> i32 {
    let load = loads.get_mut(&topic).expect("a member subscribes to it");
    let count = &mut load.counts[partition as usize];
    load.ordered.remove(&(*count, partition));
    *count += change;
    load.ordered.insert((*count, partition));
    *count
}
