//! Properties of the planner, on generated clusters.

use std::collections::BTreeSet;

use highwater_types::TopicId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use super::*;

fn brokers(count: usize, rack_count: usize) -> Vec<Broker<'static>> {
    let broker = |id: usize| Broker {
        id: BrokerId(id as u32),
        rack: Some(["a", "b", "c", "d"][id % rack_count]),
        is_eligible: true,
    };
    (0..count).map(broker).collect()
}

/// `count` partitions in topics of `topic_size`, placed round-robin on the first `used` brokers.
fn round_robin(count: usize, topic_size: usize, factor: usize, used: usize) -> Vec<Partition> {
    let partition = |at: usize| Partition {
        key: TopicIdPartition::new(
            TopicId(((at / topic_size) as u128).to_be_bytes()),
            at as u32,
        ),
        replicas: (at..at + factor)
            .map(|index| BrokerId((index % used) as u32))
            .collect(),
        replication_factor: factor,
        bytes: 0,
    };
    (0..count).map(partition).collect()
}

/// A skewed cluster with mixed replication factors, in which brokers are added or removed.
fn random(seed: u64, racks_max: usize, bytes_max: usize) -> (Vec<Broker<'static>>, Vec<Partition>) {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut up_to = |max: usize| 1 + rng.next_u64() as usize % max;
    let (count, used) = (up_to(9), up_to(10));
    let mut partitions = round_robin(up_to(120), up_to(20), 1, 1);
    for partition in &mut partitions {
        let mut free = Vec::from_iter((0..used as u32).map(BrokerId));
        partition.replication_factor = up_to(count.min(used).min(4));
        let skewed = |_| free.remove(up_to(free.len()).min(up_to(free.len())) - 1);
        partition.replicas = (0..partition.replication_factor).map(skewed).collect();
        partition.bytes = (up_to(bytes_max) >> up_to(8)) as u64;
    }
    (brokers(count, up_to(racks_max)), partitions)
}

fn balanced(brokers: &[Broker<'_>], before: &[Partition]) -> Vec<Partition> {
    let all = before.iter().zip(balance(brokers, before));
    all.map(|(partition, replicas)| Partition {
        replicas,
        ..partition.clone()
    })
    .collect()
}

fn counts(brokers: &[Broker<'_>], partitions: &[Partition], role: Role) -> Vec<u64> {
    Assignment::new(brokers, partitions).totals(role, |_| 1)
}

fn range(counts: &[u64]) -> u64 {
    counts.iter().max().unwrap() - counts.iter().min().unwrap()
}

fn is_near_mean(totals: &[u64]) -> bool {
    let (count, sum) = (totals.len() as u64, totals.iter().sum::<u64>());
    totals
        .iter()
        .all(|total| (total * count).abs_diff(sum) <= count.max(sum / 10))
}

fn copy_count(before: &[Partition], after: &[Partition]) -> u64 {
    let added = before.iter().zip(after).flat_map(|(old, new)| {
        new.replicas
            .iter()
            .filter(|replica| !old.replicas.contains(replica))
    });
    added.count() as u64
}

#[test]
fn partitions_keep_their_replication_factor_and_use_all_racks() {
    for seed in 0..500 {
        let (brokers, before) = random(seed, 4, 1 << 32);
        let rack_count = BTreeSet::from_iter(brokers.iter().map(|broker| broker.rack)).len();
        for Partition {
            replicas,
            replication_factor,
            ..
        } in balanced(&brokers, &before)
        {
            let racks = BTreeSet::from_iter(
                replicas
                    .iter()
                    .map(|replica| brokers[replica.0 as usize].rack),
            );
            assert_eq!(replicas.len(), replication_factor, "seed {seed}");
            assert_eq!(
                BTreeSet::from_iter(&replicas).len(),
                replication_factor,
                "seed {seed}"
            );
            assert_eq!(
                racks.len(),
                rack_count.min(replication_factor),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn counts_are_even_if_the_racks_have_the_same_size() {
    for seed in 0..1_000 {
        let (brokers, before) = random(seed, 3, 1 << 32);
        let rack_count = BTreeSet::from_iter(brokers.iter().map(|broker| broker.rack)).len();
        let after = balanced(&brokers, &before);
        let replicas = counts(&brokers, &after, Role::Replica);
        let in_one_rack = Vec::from_iter(replicas.iter().copied().step_by(rack_count));
        assert!(range(&in_one_rack) <= 1, "seed {seed}: {replicas:?}");
        if brokers.len().is_multiple_of(rack_count) {
            let leaders = counts(&brokers, &after, Role::Leader);
            assert!(range(&replicas) <= 1, "seed {seed}: {replicas:?}");
            assert!(is_near_mean(&leaders), "seed {seed}: {leaders:?}");
        }
    }
}

#[test]
fn a_second_plan_is_empty() {
    for seed in 0..500 {
        let (brokers, before) = random(seed, 4, 1 << 18);
        let again = balance(&brokers, &balanced(&brokers, &before));
        assert_eq!(again, balance(&brokers, &before), "seed {seed}");
    }
}

#[test]
fn new_brokers_get_their_share_of_each_topic_with_the_fewest_copies() {
    for (used, count) in [(3, 4), (3, 5), (3, 6), (5, 10), (4, 12)] {
        let (brokers, before) = (brokers(count, 1), round_robin(120, 30, 3, used));
        let after = balanced(&brokers, &before);
        assert_eq!(
            copy_count(&before, &after),
            (360 / count * (count - used)) as u64
        );
        for topic in after.chunks(30) {
            let replicas = counts(&brokers, topic, Role::Replica);
            assert!(
                range(&replicas) <= 2,
                "{used} to {count} brokers: {replicas:?}"
            );
        }
    }
}

#[test]
fn removing_brokers_copies_only_their_replicas() {
    for (used, count) in [(4, 3), (5, 3), (5, 4), (6, 5), (10, 6)] {
        let before = round_robin(120, 30, 3, used);
        let after = balanced(&brokers(count, 1), &before);
        assert_eq!(
            copy_count(&before, &after),
            (360 / used * (used - count)) as u64
        );
    }
}

#[test]
fn bytes_are_balanced_although_the_counts_were_even() {
    let (brokers, mut before) = (brokers(6, 1), round_robin(240, 10, 2, 6));
    before
        .iter_mut()
        .step_by(6)
        .for_each(|partition| partition.bytes = 1 << 30);
    let bytes = Assignment::new(&brokers, &balanced(&brokers, &before))
        .totals(Role::Replica, |partition| partition.bytes);
    assert!(is_near_mean(&bytes), "{bytes:?}");
}

#[test]
fn growth_keeps_the_existing_replicas_and_spreads_leaders_and_their_successors() {
    let (mut brokers, mut before) = (brokers(4, 1), round_robin(12, 12, 1, 1));
    brokers[3].is_eligible = false;
    before
        .iter_mut()
        .for_each(|partition| partition.replication_factor = 3);
    let mut orders = BTreeMap::<_, u32>::new();
    for replicas in grow(&brokers, &before) {
        assert!(!replicas.contains(&BrokerId(3)));
        *orders.entry(replicas).or_default() += 1;
    }
    assert_eq!(Vec::from_iter(orders.into_values()), [2; 6]);
}

#[test]
#[ignore = "slow: ci/nightly runs it"]
fn a_cluster_with_100_000_partitions_is_balanced() {
    let (brokers, mut before) = (brokers(12, 3), round_robin(100_000, 50, 3, 9));
    before
        .iter_mut()
        .for_each(|partition| partition.bytes = u64::from(partition.key.partition % 97) << 20);
    let after = balanced(&brokers, &before);
    assert_eq!(copy_count(&before, &after), 75_000);
    assert!(range(&counts(&brokers, &after, Role::Leader)) <= 1);
}
