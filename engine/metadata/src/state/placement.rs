//! Rack-aware replica placement.

use std::ops::Range;

use highwater_types::{BrokerId, TopicId};

use super::create::PlacementRules;
use super::{MetadataState, PartitionState};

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
        let among =
            |lists: &[Vec<BrokerId>]| lists.iter().filter(|it| it.contains(&broker)).count();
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

impl MetadataState {
    /// Places `partitions`, which is not empty, with `replicas` replicas each.
    pub(super) fn place(
        &self,
        topic: TopicId,
        partitions: Range<u32>,
        replicas: usize,
        rules: &PlacementRules<'_>,
    ) -> Placement {
        // `place_replicas` depends only on the partition's position in the rings that it uses.
        let period = match rules.live.len() {
            live if live >= replicas => live,
            live => live.max(1) * rules.brokers.len(),
        };
        let place = |partition| self.place_replicas(topic, partition, replicas, rules);
        Placement {
            partition_count: partitions.len(),
            cycle: partitions.take(period).map(place).collect(),
        }
    }

    /// Chooses the replicas of a new partition, using brokers that are down only if too few are
    /// alive. Leaders are assigned round-robin over the ring of brokers. Each topic starts at a
    /// different position, or one broker would lead every single-partition topic.
    fn place_replicas(
        &self,
        topic: TopicId,
        partition: u32,
        replicas: usize,
        rules: &PlacementRules<'_>,
    ) -> Vec<BrokerId> {
        let first = usize::from(topic.0[15]) + partition as usize;
        let live = self.spread(Vec::new(), replicas, first, rules.live);
        self.spread(live, replicas, first, rules.brokers)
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
        let rack = |id: BrokerId| self.broker(id).and_then(|broker| broker.rack.as_deref());
        while replicas.len() < count {
            let crowd = |id: &&BrokerId| {
                let neighbours = replicas.iter().filter(|other| rack(**other) == rack(**id));
                neighbours.count()
            };
            let ring = brokers.iter().cycle().skip(first % brokers.len().max(1));
            let free = ring.take(brokers.len()).filter(|id| !replicas.contains(id));
            // On a tie, `min_by_key` returns the first.
            let Some(next) = free.min_by_key(crowd) else {
                break;
            };
            replicas.push(*next);
        }
        replicas
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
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
    fn without_racks_placement_is_round_robin() {
        let (state, ids) = cluster(&["", "", ""]);
        let placed = |partition| state.place_replicas(TopicId([0; 16]), partition, 2, &rules(&ids));
        let numbers = [placed(0), placed(1), placed(2), placed(3)].map(|one| [one[0].0, one[1].0]);
        assert_eq!(numbers, [[1, 2], [2, 3], [3, 1], [1, 2]]);
    }

    #[test]
    fn spread_returns_at_most_one_replica_per_broker() {
        let (state, ids) = cluster(&["a", "b"]);
        assert_eq!(state.spread(vec![ids[1]], 5, 0, &ids), [ids[1], ids[0]]);
        assert_eq!(state.spread(Vec::new(), 1, 0, &[]), []);
    }

    #[test]
    fn a_placement_equals_placing_each_partition() {
        let ((state, ids), topic) = (cluster(&["a", "b", "a", "c", "a"]), TopicId([3; 16]));
        for live in 0..=ids.len() {
            let rules = PlacementRules {
                live: &ids[..live],
                ..rules(&ids)
            };
            for replicas in 1..=ids.len() {
                let place = |number| state.place_replicas(topic, number, replicas, &rules);
                let each: Vec<_> = (7..60).map(|it| rules.partition(place(it))).collect();
                let placement = state.place(topic, 7..60, replicas, &rules);
                assert_eq!(placement.partitions(&rules).collect::<Vec<_>>(), each);
                for id in &ids {
                    let hosted = each.iter().filter(|it| it.replicas.contains(id));
                    assert_eq!(placement.replicas_on(*id), hosted.count() as u64);
                }
            }
        }
    }
}
