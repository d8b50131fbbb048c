//! The planner: a deterministic function from one replica assignment to a balanced one.
//!
//! Its goals, in order of priority:
//! 1. Each partition has the wanted number of replicas, spread over the racks as evenly as possible.
//! 2. The brokers' replica counts differ by at most one, as far as the racks allow.
//! 3. Their counts of preferred leaders are within 10 % of the mean, or within one.
//! 4. Their bytes are within 10 % of the mean, as far as exchanging replicas achieves that.
//!
//! A replica moves only for one of these goals. Among the replicas that could move, the planner
//! chooses one that spreads its topic more evenly.

mod equalizer;
mod swaps;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use highwater_types::{BrokerId, TopicIdPartition, plant};

use self::equalizer::{Equalizer, Role};

/// A broker that may keep its replicas.
#[derive(Clone, Copy, Debug)]
pub(super) struct Broker<'a> {
    pub id: BrokerId,
    /// Brokers without a rack count as one rack.
    pub rack: Option<&'a str>,
    /// Whether it may get more replicas and leaderships.
    pub is_eligible: bool,
}

/// A partition to assign. Those of one topic must be adjacent in the input.
#[derive(Clone, Debug)]
pub(super) struct Partition {
    pub key: TopicIdPartition,
    /// The preferred leader comes first. Replicas on unlisted brokers are replaced.
    pub replicas: Vec<BrokerId>,
    /// At least 1, and at most the number of eligible brokers.
    pub replication_factor: usize,
    pub bytes: u64,
}

/// Returns the balanced replicas of each of `partitions`.
pub(super) fn balance(brokers: &[Broker<'_>], partitions: &[Partition]) -> Vec<Vec<BrokerId>> {
    let mut assignment = Assignment::new(brokers, partitions);
    assignment.remove_rack_violations();
    assignment.add_missing_replicas();
    plant!("rebalance-only-evacuates" => return assignment.finish());
    Equalizer::run(&mut assignment, Role::Replica);
    assignment.swap_for_bytes();
    Equalizer::run(&mut assignment, Role::Leader);
    // Every swap makes the leader counts more even, so this ends.
    while assignment.swap_for_leaders() {
        Equalizer::run(&mut assignment, Role::Leader);
    }
    assignment.finish()
}

/// Adds the missing replicas of `partitions` and spreads their preferred leaders. Moves no replica.
pub(super) fn grow(brokers: &[Broker<'_>], partitions: &[Partition]) -> Vec<Vec<BrokerId>> {
    let mut assignment = Assignment::new(brokers, partitions);
    assignment.add_missing_replicas();
    Equalizer::run(&mut assignment, Role::Leader);
    assignment.finish()
}

/// The assignment under construction. Brokers, racks, topics and partitions are indexes.
struct Assignment<'a> {
    brokers: &'a [Broker<'a>],
    partitions: &'a [Partition],
    /// The rack of each broker.
    racks: Vec<usize>,
    /// The topic of each partition.
    topics: Vec<usize>,
    /// The brokers of each partition, with the preferred leader first.
    replicas: Vec<Vec<usize>>,
}

impl<'a> Assignment<'a> {
    fn new(brokers: &'a [Broker<'a>], partitions: &'a [Partition]) -> Self {
        let indexes: BTreeMap<_, _> = brokers.iter().map(|broker| broker.id).zip(0..).collect();
        let racks: BTreeMap<_, _> = brokers.iter().map(|broker| broker.rack).zip(0..).collect();
        let topics = partitions
            .chunk_by(|a, b| a.key.topic == b.key.topic)
            .enumerate();
        let kept = |partition: &Partition| {
            partition
                .replicas
                .iter()
                .filter_map(|id| indexes.get(id).copied())
                .collect()
        };
        Self {
            brokers,
            partitions,
            racks: brokers.iter().map(|broker| racks[&broker.rack]).collect(),
            topics: topics
                .flat_map(|(topic, all)| all.iter().map(move |_| topic))
                .collect(),
            replicas: partitions.iter().map(kept).collect(),
        }
    }

    /// The number of replicas of `partition` in the rack of `broker`.
    fn rack_count(&self, partition: usize, broker: usize) -> usize {
        let replicas = self.replicas[partition].iter();
        replicas
            .filter(|replica| self.racks[**replica] == self.racks[broker])
            .count()
    }

    fn can_add(&self, partition: usize, broker: usize) -> bool {
        self.brokers[broker].is_eligible && !self.replicas[partition].contains(&broker)
    }

    /// Whether the replica on `from` can move without making the spread over the racks less even.
    fn can_move(&self, partition: usize, from: usize, to: usize) -> bool {
        self.can_add(partition, to)
            && (self.racks[from] == self.racks[to]
                || self.rack_count(partition, to) < self.rack_count(partition, from))
    }

    /// Exchanges two brokers in the replica list. If only one is in it, its replica moves.
    fn exchange(&mut self, partition: usize, one: usize, other: usize) {
        for broker in &mut self.replicas[partition] {
            if *broker == one {
                *broker = other;
            } else if *broker == other {
                *broker = one;
            }
        }
    }

    /// For each broker, the sum of `weight` over the partitions in which it has `role`.
    fn totals(&self, role: Role, weight: impl Fn(&Partition) -> u64) -> Vec<u64> {
        let mut totals = vec![0; self.brokers.len()];
        for (replicas, partition) in self.replicas.iter().zip(self.partitions) {
            role.among(replicas)
                .iter()
                .for_each(|broker| totals[*broker] += weight(partition));
        }
        totals
    }

    fn ids(&self, partition: usize) -> impl Iterator<Item = BrokerId> {
        self.replicas[partition]
            .iter()
            .map(|broker| self.brokers[*broker].id)
    }

    fn is_changed(&self, partition: usize) -> bool {
        self.ids(partition)
            .ne(self.partitions[partition].replicas.iter().copied())
    }

    /// Removes the replicas that a rack has in excess of an even spread.
    fn remove_rack_violations(&mut self) {
        let mut counts = self.totals(Role::Replica, |_| 1);
        for partition in 0..self.replicas.len() {
            // Chooses all replicas again, preferring the existing ones, and keeps only those.
            let existing = std::mem::take(&mut self.replicas[partition]);
            self.fill(partition, |broker| {
                (!existing.contains(&broker), counts[broker])
            });
            let chosen = &self.replicas[partition];
            let (kept, removed): (Vec<usize>, _) =
                existing.iter().partition(|broker| chosen.contains(broker));
            removed.into_iter().for_each(|broker| counts[broker] -= 1);
            self.replicas[partition] = kept;
        }
    }

    fn add_missing_replicas(&mut self) {
        let mut counts = self.totals(Role::Replica, |_| 1);
        let mut first = 0;
        for topic in self.partitions.chunk_by(|a, b| a.key.topic == b.key.topic) {
            let range = first..first + topic.len();
            first = range.end;
            let mut of_topic = vec![0_u32; self.brokers.len()];
            self.replicas[range.clone()]
                .iter()
                .flatten()
                .for_each(|broker| of_topic[*broker] += 1);
            for partition in range {
                let kept = self.replicas[partition].len();
                self.fill(partition, |broker| (counts[broker], of_topic[broker]));
                for added in &self.replicas[partition][kept..] {
                    counts[*added] += 1;
                    of_topic[*added] += 1;
                }
            }
        }
    }

    /// Adds replicas up to the replication factor, each from a rack with the fewest so far, and
    /// among those on the broker with the lowest `rank`.
    fn fill<K: Ord>(&mut self, partition: usize, rank: impl Fn(usize) -> K) {
        while self.replicas[partition].len() < self.partitions[partition].replication_factor {
            let free = (0..self.brokers.len()).filter(|broker| self.can_add(partition, *broker));
            let best =
                free.min_by_key(|broker| (self.rack_count(partition, *broker), rank(*broker)));
            self.replicas[partition].push(best.expect("there are enough eligible brokers"));
        }
    }

    /// Orders the followers of the partitions that change anyway. A failover elects the second
    /// replica, so those of one leader should differ.
    fn finish(mut self) -> Vec<Vec<BrokerId>> {
        let mut successors = vec![vec![0_u32; self.brokers.len()]; self.brokers.len()];
        let all = 0..self.replicas.len();
        let mut order = Vec::from_iter(all.clone().map(|index| (self.is_changed(index), index)));
        order.sort_unstable();
        for (is_changed, partition) in order {
            let (leader, followers) = self.replicas[partition].split_at_mut(1);
            let counts = &mut successors[leader[0]];
            if is_changed {
                followers.sort_by_key(|broker| counts[*broker]);
            }
            if let Some(second) = followers.first() {
                counts[*second] += 1;
            }
        }
        all.map(|index| self.ids(index).collect()).collect()
    }
}

/// The brokers, from the highest of `totals` to the lowest.
fn descending(totals: &[u64]) -> Vec<usize> {
    let mut brokers = Vec::from_iter(0..totals.len());
    brokers.sort_by_key(|broker| Reverse(totals[*broker]));
    brokers
}
