//! Rack-aware replica placement.
//!
//! In each round, every broker leads one partition. A failover elects the first follower, so a
//! leader gets another first follower in every round. The topic id, which is random, selects the
//! first leader and the first round, which also spreads topics with few partitions.

use std::ops::Range;

use highwater_types::{BrokerId, TopicId};

use super::create::PlacementRules;
use super::{MetadataState, PartitionState};

/// Bounds the work for a placement on racks of many different sizes.
const ROUNDS_MAX: usize = 60;

/// The replicas of new partitions, in a form that is cheap to validate however many there are.
#[derive(Debug)]
pub(super) struct Placement {
    /// The replicas of the first partitions; the others repeat them. Never empty.
    cycle: Vec<Vec<BrokerId>>,
    pub(super) partition_count: usize,
}

impl Placement {
    /// A manual assignment of at least one partition.
    pub(super) fn manual(replicas: Vec<Vec<BrokerId>>) -> Self {
        Self {
            partition_count: replicas.len(),
            cycle: replicas,
        }
    }

    /// The number of replicas on `broker`.
    pub(super) fn replicas_on(&self, broker: BrokerId) -> u64 {
        let among = |lists: &[Vec<BrokerId>]| {
            lists
                .iter()
                .filter(|replicas| replicas.contains(&broker))
                .count()
        };
        let (count, period) = (self.partition_count, self.cycle.len());
        (count / period * among(&self.cycle) + among(&self.cycle[..count % period])) as u64
    }

    /// Builds the partitions.
    pub(super) fn partitions(
        &self,
        rules: &PlacementRules<'_>,
    ) -> impl Iterator<Item = PartitionState> {
        let lists = self.cycle.iter().cycle().take(self.partition_count);
        lists.map(|replicas| rules.partition(replicas.clone()))
    }
}

/// A broker that has no replica of the partition being placed.
struct Candidate<'a> {
    id: BrokerId,
    rack: Option<&'a str>,
    /// The partition's replicas in `rack` so far.
    rack_replica_count: usize,
}

impl MetadataState {
    /// Places `partitions`, which is not empty, with `replicas` replicas each.
    pub(super) fn place(
        &self,
        topic: TopicId,
        partitions: Range<u32>,
        replicas: usize,
        rules: &PlacementRules<'_>,
    ) -> Placement {
        let rounds = match rules.live.len() {
            live if live < replicas => live.saturating_sub(1).max(1) * rules.brokers.len(),
            _ if replicas == 1 => 1,
            _ => self.round_count(rules.live),
        };
        let period = rules.live.len().max(1) * rounds.min(ROUNDS_MAX.max(rules.brokers.len()));
        let place = |partition| self.place_replicas(topic, partition, replicas, rules);
        Placement {
            partition_count: partitions.len(),
            cycle: partitions.take(period).map(place).collect(),
        }
    }

    /// The number of rounds after which every leader has had each possible first follower equally
    /// often: a common multiple of their numbers.
    fn round_count(&self, brokers: &[BrokerId]) -> usize {
        let choices = brokers.iter().map(|leader| {
            let in_other_racks = brokers
                .iter()
                .filter(|id| self.rack(**id) != self.rack(*leader));
            match in_other_racks.count() {
                0 => brokers.len() - 1,
                count => count,
            }
        });
        let choices: Vec<usize> = choices.collect();
        let is_common = |rounds: &usize| choices.iter().all(|count| rounds % count == 0);
        (1..=ROUNDS_MAX.max(brokers.len()))
            .find(is_common)
            .unwrap_or(usize::MAX)
    }

    /// Chooses the replicas of a new partition, using brokers that are down only if too few are
    /// alive. Each follower comes from a rack with the fewest replicas so far.
    fn place_replicas(
        &self,
        topic: TopicId,
        partition: u32,
        count: usize,
        rules: &PlacementRules<'_>,
    ) -> Vec<BrokerId> {
        let live_count = rules.live.len().max(1);
        let first = usize::from(topic.0[15]) + partition as usize;
        let round = usize::from(u16::from_be_bytes([topic.0[13], topic.0[14]]))
            + partition as usize / live_count;
        // The live brokers, from the leader on.
        let mut free: Vec<_> = rules
            .live
            .iter()
            .map(|id| Candidate {
                id: *id,
                rack: self.rack(*id),
                rack_replica_count: 0,
            })
            .collect();
        free.rotate_left(first % live_count);
        let mut replicas = Vec::with_capacity(count);
        while replicas.len() < count
            && let Some(fewest) = free
                .iter()
                .map(|candidate| candidate.rack_replica_count)
                .min()
        {
            let mut candidates =
                (0..free.len()).filter(|index| free[*index].rack_replica_count == fewest);
            let turn = if replicas.is_empty() {
                0
            } else {
                round % candidates.clone().count()
            };
            let chosen = candidates.nth(turn).expect("the turn is below the count");
            let Candidate { id, rack, .. } = free.remove(chosen);
            replicas.push(id);
            for other in &mut free {
                other.rack_replica_count += usize::from(other.rack == rack);
            }
        }
        self.spread(replicas, count, first, rules.brokers)
    }

    fn rack(&self, broker: BrokerId) -> Option<&str> {
        self.broker(broker)?.rack.as_deref()
    }

    /// Adds brokers to `replicas` until there are `count`, or no brokers are left. Each comes from
    /// a rack that has the fewest replicas so far; among several, it is the next one in the ring of
    /// `brokers`, from position `first` on. So the replicas are in as many racks as possible.
    /// Brokers without a rack count as one rack.
    #[must_use]
    pub fn spread(
        &self,
        mut replicas: Vec<BrokerId>,
        count: usize,
        first: usize,
        brokers: &[BrokerId],
    ) -> Vec<BrokerId> {
        while replicas.len() < count {
            let rack_replica_count = |id: &&BrokerId| {
                let in_same_rack = replicas
                    .iter()
                    .filter(|other| self.rack(**other) == self.rack(**id));
                in_same_rack.count()
            };
            let ring = brokers.iter().cycle().skip(first % brokers.len().max(1));
            let free = ring.take(brokers.len()).filter(|id| !replicas.contains(id));
            // On a tie, `min_by_key` returns the first.
            let Some(next) = free.min_by_key(rack_replica_count) else {
                break;
            };
            replicas.push(*next);
        }
        replicas
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;

    use super::*;
    use crate::settings::{Durability, SettingsLimits};
    use crate::state::{BrokerState, Limits, MetadataRecord};

    fn rules(brokers: &[BrokerId]) -> PlacementRules<'_> {
        PlacementRules {
            limits: Limits::default(),
            settings: SettingsLimits::default(),
            brokers,
            live: brokers,
            drained: &[],
            partitions_default: 1,
            replication_default: 1,
            offsets_topic_partitions: 1,
            transactions_topic_partitions: 1,
            durability_default: Durability::Fsync,
        }
    }

    /// Brokers 1, 2, … in these racks.
    fn cluster(racks: &[&str]) -> (MetadataState, Vec<BrokerId>) {
        let mut state = MetadataState::default();
        let ids: Vec<BrokerId> = (1..).map(BrokerId).take(racks.len()).collect();
        for (id, rack) in ids.iter().zip(racks) {
            let broker = BrokerState {
                rack: (!rack.is_empty()).then(|| (*rack).to_owned()),
                ..BrokerState::started(*id, 1)
            };
            let broker = Arc::new(broker);
            let record = MetadataRecord::BrokerRegistered { broker };
            state.apply(&record).expect("a first registration");
        }
        (state, ids)
    }

    #[test]
    fn replicas_span_as_many_racks_as_possible() {
        for racks in [
            &["a", "a", "b"][..],
            &["a", "a", "b", "b"],
            &["a", "b", "b", "b", "c"],
            &["a", "a", "", ""],
        ] {
            let (state, ids) = cluster(racks);
            let all: BTreeSet<&&str> = racks.iter().collect();
            for replicas in 1..=ids.len() {
                for partition in 0..20 {
                    let placed =
                        state.place_replicas(TopicId([1; 16]), partition, replicas, &rules(&ids));
                    let brokers: BTreeSet<BrokerId> = placed.iter().copied().collect();
                    assert_eq!(brokers.len(), replicas, "{placed:?}");
                    let used: BTreeSet<&str> =
                        placed.iter().map(|id| racks[id.0 as usize - 1]).collect();
                    assert_eq!(used.len(), all.len().min(replicas), "{racks:?} {placed:?}");
                }
            }
        }
    }

    #[test]
    fn every_round_gives_all_brokers_the_same_number_of_replicas() {
        for racks in [&[""; 5][..], &["a", "b", "c", "a", "b", "c"]] {
            let (state, ids) = cluster(racks);
            for rounds in 1..9 {
                let placed = state.place(
                    TopicId([7; 16]),
                    0..rounds * ids.len() as u32,
                    3,
                    &rules(&ids),
                );
                assert!(
                    ids.iter()
                        .all(|id| placed.replicas_on(*id) == 3 * u64::from(rounds)),
                    "{placed:?}"
                );
            }
        }
    }

    #[test]
    fn the_leaderships_of_a_broker_fail_over_evenly_to_the_other_racks() {
        for racks in [
            &[""; 3][..],
            &[""; 5],
            &["a", "b", "a", "b"],
            &["a", "b", "c", "a", "b"],
        ] {
            let (state, ids) = cluster(racks);
            let rules = rules(&ids);
            for (topics, partitions, percent) in [(1, 240, 0), (6_000_u128, 1, 10)] {
                let mut successors = BTreeMap::<BrokerId, BTreeMap<BrokerId, u32>>::new();
                for topic in 0..topics {
                    let id = TopicId((topic * 0x9e_3779).to_be_bytes());
                    for partition in state.place(id, 0..partitions, 3, &rules).partitions(&rules) {
                        *successors
                            .entry(partition.replicas[0])
                            .or_default()
                            .entry(partition.replicas[1])
                            .or_default() += 1;
                    }
                }
                for (leader, rack) in ids.iter().zip(racks) {
                    let others = match racks.iter().filter(|other| *other != rack).count() {
                        0 => ids.len() - 1,
                        count => count,
                    };
                    let counts = &successors[leader];
                    let even = counts.values().sum::<u32>() / others as u32;
                    assert!(
                        counts
                            .values()
                            .all(|count| count.abs_diff(even) * 100 <= even * percent),
                        "{racks:?}: {counts:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn spread_returns_at_most_one_replica_per_broker() {
        let (state, ids) = cluster(&["a", "b"]);
        assert_eq!(state.spread(vec![ids[1]], 5, 0, &ids), [ids[1], ids[0]]);
        assert_eq!(state.spread(Vec::new(), 1, 0, &[]), []);
    }

    #[test]
    fn a_placement_counts_the_replicas_that_it_builds() {
        let ((state, ids), topic) = (cluster(&["a", "b", "a", "c", "a"]), TopicId([3; 16]));
        for live in 0..=ids.len() {
            let rules = PlacementRules {
                live: &ids[..live],
                ..rules(&ids)
            };
            for replicas in 1..=ids.len() {
                let placement = state.place(topic, 7..160, replicas, &rules);
                let each: Vec<_> = placement.partitions(&rules).collect();
                assert_eq!(each.len(), 153);
                assert!(
                    each.iter()
                        .all(|partition| partition.replicas.len() == replicas)
                );
                for id in &ids {
                    let hosted = each
                        .iter()
                        .filter(|partition| partition.replicas.contains(id));
                    assert_eq!(placement.replicas_on(*id), hosted.count() as u64);
                }
            }
        }
    }
}
