//! The `range` assignor: each subscriber of a topic gets a contiguous range of its partitions.
//!
//! The result depends only on the order of the subscribers, so topics with the same subscribers and
//! partition count are co-partitioned. Static members come first, ordered by instance id: they keep
//! their ranges when they restart with new member ids.
//!
//! Source: KIP-848, "Server Side Mode".

use std::collections::BTreeMap;

use highwater_types::TopicId;

use super::pool::Pool;
use super::{Assignment, Subscriber};

pub(super) fn assign(
    members: &[Subscriber<'_>],
    partition_counts: &BTreeMap<TopicId, u32>,
) -> Vec<Assignment> {
    let mut assignments = vec![Assignment::new(); members.len()];
    for mut pool in Pool::all(members, partition_counts) {
        pool.members.sort_unstable_by_key(|index| {
            let instance_id = members[*index].instance_id;
            (instance_id.is_none(), instance_id, *index)
        });
        let member_count = pool.members.len() as u32;
        for (topic, count) in pool.topics {
            let mut start = 0;
            for (rank, member) in (0..count).zip(&pool.members) {
                let end = start + count / member_count + u32::from(rank < count % member_count);
                assignments[*member].insert(topic, (start..end).collect());
                start = end;
            }
        }
    }
    assignments
}
