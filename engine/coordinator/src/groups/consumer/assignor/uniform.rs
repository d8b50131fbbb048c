//! The `uniform` assignor: as balanced as the subscriptions allow, and sticky.
//!
//! Balance comes first: no other assignment has a smaller maximum or a larger minimum number of
//! partitions per member. An assignment that is that balanced already does not change. If all
//! members have the same subscription, the fewest possible partitions change their owner. With
//! different subscriptions, the assignor prefers partitions without an owner and short chains of
//! moves, which does not always give the minimum. Racks are ignored, as in Kafka.
//!
//! Source: KIP-848, "Server Side Mode".

use std::collections::{BTreeMap, VecDeque};

use highwater_types::TopicId;

use super::balancer::{self, Share};
use super::pool::Pool;
use super::{Assignment, Subscriber};

/// The previous owner of each partition, if that member still subscribes to the topic.
type Owners = BTreeMap<TopicId, Vec<Option<usize>>>;

pub(super) fn assign(
    members: &[Subscriber<'_>],
    partition_counts: &BTreeMap<TopicId, u32>,
) -> Vec<Assignment> {
    let pools = Pool::all(members, partition_counts);
    let owners = previous_owners(members, &pools);
    let mut shares = Vec::new();
    for (index, pool) in pools.iter().enumerate() {
        shares.extend(initial_shares(index, pool, &owners));
    }
    balancer::balance(&mut shares, members.len(), pools.len());
    let mut assignments = vec![Assignment::new(); members.len()];
    for shares in shares.chunk_by_mut(|one, next| one.pool == next.pool) {
        distribute(&pools[shares[0].pool], shares, &owners, &mut assignments);
    }
    assignments
}

fn previous_owners(members: &[Subscriber<'_>], pools: &[Pool]) -> Owners {
    let topics = pools.iter().flat_map(|pool| &pool.topics);
    let unowned = topics.map(|(topic, count)| (*topic, vec![None; *count as usize]));
    let mut owners: Owners = unowned.collect();
    for (index, member) in members.iter().enumerate() {
        for (topic, partitions) in member.previous {
            if member.topics.contains(topic)
                && let Some(owners) = owners.get_mut(topic)
            {
                // The leader of a classic group may have assigned a partition twice.
                for partition in partitions.range(..owners.len() as u32) {
                    owners[*partition as usize].get_or_insert(index);
                }
            }
        }
    }
    owners
}

/// Gives each subscriber of `pool` its previous partitions and an equal part of the others.
fn initial_shares(index: usize, pool: &Pool, owners: &Owners) -> Vec<Share> {
    let empty = |member: &usize| Share {
        member: *member,
        pool: index,
        count: 0,
        previous_count: 0,
    };
    let mut shares: Vec<Share> = pool.members.iter().map(empty).collect();
    // Each pool starts with another subscriber, which leaves less for the balancer to move.
    let mut turn = index;
    for owner in pool.topics.iter().flat_map(|(topic, _)| &owners[topic]) {
        turn += usize::from(owner.is_none());
        let rank = owner.map_or(turn % shares.len(), |owner| rank_of(pool, owner));
        shares[rank].count += 1;
        shares[rank].previous_count += usize::from(owner.is_some());
    }
    shares
}

/// Chooses the partitions for the `shares` of `pool`, and counts each share down to zero.
fn distribute(pool: &Pool, shares: &mut [Share], owners: &Owners, assignments: &mut [Assignment]) {
    let mut give = |share: &mut Share, topic: TopicId, partition: u32| {
        share.count -= 1;
        let partitions = assignments[share.member].entry(topic).or_default();
        partitions.insert(partition);
    };
    // Topics differ in their traffic, so a member should have partitions of many. It therefore
    // keeps its lowest partitions of every topic, and the others are dealt out in turn.
    let mut partitions = Vec::new();
    for (topic, _) in &pool.topics {
        let numbered = (0..).zip(&owners[topic]);
        partitions.extend(numbered.map(|(partition, owner)| (partition, *topic, *owner)));
    }
    partitions.sort_unstable();
    let mut unassigned = Vec::new();
    for (partition, topic, owner) in partitions {
        match owner.map(|owner| &mut shares[rank_of(pool, owner)]) {
            Some(share) if share.count > 0 => give(share, topic, partition),
            _ => unassigned.push((topic, partition)),
        }
    }
    unassigned.sort_unstable();
    let mut waiting: VecDeque<&mut Share> = shares.iter_mut().filter(|it| it.count > 0).collect();
    for (topic, partition) in unassigned {
        let share = waiting.pop_front().expect("the shares add up to the pool");
        give(share, topic, partition);
        if share.count > 0 {
            waiting.push_back(share);
        }
    }
}

/// The position of `member` among the subscribers of `pool`.
fn rank_of(pool: &Pool, member: usize) -> usize {
    let rank = pool.members.binary_search(&member);
    rank.expect("an owner subscribes to the topic")
}
