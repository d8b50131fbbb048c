//! The replication factors that the partitions of a restore or an import have yet to reach.
//!
//! A target ends when it is reached, when an operator reassigns the partition, or with its topic.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::{BrokerId, TopicId, TopicIdPartition};

use super::growth::would_need_all;
use super::operation::Move;
use super::plan::PARTITION_BYTES_MAX;
use super::planner::{self, Partition};
use crate::settings::Layers;
use crate::{BrokerSettings, MetadataRecord, MetadataState};

/// The brokers that lack disk space for their new replicas, each with the free GiB that it needs.
/// The unit is coarse, so that growing logs rarely cause a commit.
pub type Shortages = BTreeMap<BrokerId, u64>;

/// The stored targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicationTargets {
    /// The replication factor that each partition is to reach.
    pub factors: BTreeMap<TopicIdPartition, u32>,
    /// As of the controller's last plan.
    pub shortages: Shortages,
}

/// What one broker reports about its disk.
#[derive(Clone, Debug)]
pub struct BrokerDisk {
    /// The bytes of its replicas of the partitions that have a target. A missing one is empty.
    pub replicas: BTreeMap<TopicIdPartition, u64>,
    /// The bytes that it has free for new replicas, if they are known.
    pub free: Option<u64>,
}

/// A partition that can get more replicas now.
pub struct Candidate {
    partition: Partition,
    /// The fewest brokers with which it grows.
    broker_count_min: usize,
}

impl ReplicationTargets {
    /// The record that ends the targets of `partitions`.
    pub(crate) fn end(&self, partitions: &[TopicIdPartition]) -> MetadataRecord {
        MetadataRecord::ReplicationTargetsChanged {
            factors: partitions.iter().map(|key| (*key, 0)).collect(),
            shortages: self.shortages.clone(),
        }
    }

    pub(crate) fn record(&self) -> Option<MetadataRecord> {
        (!self.factors.is_empty()).then(|| MetadataRecord::ReplicationTargetsChanged {
            factors: self.factors.clone(),
            shortages: self.shortages.clone(),
        })
    }

    pub(crate) fn set(&mut self, factors: &[(TopicIdPartition, u32)], shortages: &Shortages) {
        for &(key, factor) in factors {
            match factor {
                0 => self.factors.remove(&key),
                _ => self.factors.insert(key, factor),
            };
        }
        self.shortages.clone_from(shortages);
        self.clear_if_done();
    }

    pub(crate) fn remove_topic(&mut self, id: TopicId) {
        self.factors.retain(|key, _| key.topic != id);
        self.clear_if_done();
    }

    fn clear_if_done(&mut self) {
        if self.factors.is_empty() {
            self.shortages.clear();
        }
    }
}

impl MetadataState {
    /// The replication factors that are not reached yet.
    #[must_use]
    pub fn replication_targets(&self) -> &ReplicationTargets {
        &self.replication_targets
    }

    /// The replication factor of a partition once its reassignment and its target are complete.
    #[must_use]
    pub fn intended_replication(&self, key: TopicIdPartition) -> u32 {
        let assigned = self
            .partition_by_id(key)
            .map_or(0, |partition| partition.target_replicas().count());
        let target = self.replication_targets.factors.get(&key).copied();
        target.unwrap_or(0).max(assigned as u32)
    }

    /// Sets the targets in the initial state of a new cluster.
    pub fn initialize_replication_targets(&mut self, factor_of: impl Fn(TopicIdPartition) -> u32) {
        let factors = self.all_partitions().filter_map(|(key, partition)| {
            let factor = factor_of(key);
            (partition.replicas.len() < factor as usize
                && !partition.leader_epoch.is_nearly_exhausted())
            .then_some((key, factor))
        });
        let targets = ReplicationTargets {
            factors: factors.collect(),
            shortages: Shortages::new(),
        };
        self.replication_targets = targets.into();
    }

    /// The record that ends the target of a partition for which an operator's reassignment has
    /// resulted in `change`. A leadership transfer only reorders the replicas, and keeps the target.
    pub(crate) fn override_target(
        &self,
        key: TopicIdPartition,
        change: Option<&MetadataRecord>,
    ) -> Option<MetadataRecord> {
        self.replication_targets.factors.get(&key)?;
        let before = BTreeSet::from_iter(self.partition_by_id(key)?.target_replicas());
        match change {
            Some(MetadataRecord::PartitionChanged { state, .. })
                if BTreeSet::from_iter(state.target_replicas()) == before =>
            {
                None
            }
            _ => Some(self.replication_targets.end(&[key])),
        }
    }

    /// The partitions that have reached their targets, in ascending order.
    #[must_use]
    pub fn reached_targets(&self) -> Vec<TopicIdPartition> {
        let reached = self
            .replication_targets
            .factors
            .iter()
            .filter(|(key, factor)| {
                self.partition_by_id(**key).is_some_and(|partition| {
                    !partition.is_reassigning() && partition.replicas.len() >= **factor as usize
                })
            });
        reached.map(|(key, _)| *key).collect()
    }

    /// The partitions that `live_count` brokers can bring closer to their targets.
    #[must_use]
    pub fn target_candidates(
        &self,
        layers: Layers<'_>,
        settings: &BrokerSettings,
        live_count: usize,
    ) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for topic in self.topics() {
            let min_isr = layers.topic_settings(topic).min_insync_replicas;
            candidates.extend(
                topic
                    .partitions
                    .iter()
                    .zip(0..)
                    .filter_map(|(state, index)| {
                        let key = TopicIdPartition::new(topic.id, index);
                        let target = *self.replication_targets.factors.get(&key)? as usize;
                        // Without a leader, the size of the partition is unknown.
                        state.leader?;
                        let replication_factor = target.min(live_count);
                        Some(Candidate {
                            broker_count_min: (2..=live_count)
                                .find(|count| !would_need_all(*count, target, min_isr, settings))?,
                            partition: Partition {
                                key,
                                replicas: self.replicas_to_extend(state, replication_factor)?,
                                replication_factor,
                                bytes: 0,
                            },
                        })
                    }),
            );
        }
        candidates
    }

    /// Places new replicas of `candidates` on the `live` brokers. A broker whose share does not fit
    /// gets none, and is returned unless the others can take that share. Call it on the compute pool.
    #[must_use]
    pub fn plan_targets(
        &self,
        candidates: &[Candidate],
        mut live: Vec<BrokerId>,
        disks: &BTreeMap<BrokerId, BrokerDisk>,
    ) -> (Vec<Move>, Shortages) {
        let replica_count =
            |moves: &[Move]| moves.iter().map(|planned| planned.to.len()).sum::<usize>();
        let mut moves = self.place_candidates(candidates, &live, disks);
        let wanted_count = replica_count(&moves);
        let mut shortages = self.shortages(&moves, disks);
        let mut excluded = shortages.clone();
        while !excluded.is_empty() {
            live.retain(|id| !excluded.contains_key(id));
            moves = self.place_candidates(candidates, &live, disks);
            excluded = self.shortages(&moves, disks);
        }
        if replica_count(&moves) == wanted_count {
            shortages.clear();
        }
        (moves, shortages)
    }

    fn place_candidates(
        &self,
        candidates: &[Candidate],
        eligible: &[BrokerId],
        disks: &BTreeMap<BrokerId, BrokerDisk>,
    ) -> Vec<Move> {
        let partitions = candidates
            .iter()
            .filter(|target| target.broker_count_min <= eligible.len())
            .map(|target| Partition {
                replication_factor: target.partition.replication_factor.min(eligible.len()),
                bytes: partition_len(disks, target.partition.key),
                ..target.partition.clone()
            });
        let partitions = Vec::from_iter(partitions);
        let placed = planner::grow(&self.planner_brokers(eligible), &partitions);
        let moves = partitions.iter().zip(placed).filter_map(|(partition, to)| {
            let one = Move {
                partition: partition.key,
                from: self.partition_by_id(partition.key)?.replicas.clone(),
                to,
                bytes: partition.bytes,
            };
            (one.added().next().is_some() || one.to.len() < one.from.len()).then_some(one)
        });
        moves.collect()
    }

    /// The brokers that have no room for `moves` and the rest of the copies in progress.
    fn shortages(&self, moves: &[Move], disks: &BTreeMap<BrokerId, BrokerDisk>) -> Shortages {
        let mut needed = BTreeMap::new();
        for one in moves {
            for id in one.added() {
                *needed.entry(id).or_insert(0_u64) += one.bytes;
            }
        }
        for key in self.replication_targets.factors.keys() {
            for id in self
                .partition_by_id(*key)
                .iter()
                .flat_map(|partition| &partition.adding)
            {
                let copied = disks
                    .get(id)
                    .and_then(|disk| disk.replicas.get(key).copied());
                let rest = partition_len(disks, *key).saturating_sub(copied.unwrap_or(0));
                needed.entry(*id).and_modify(|bytes| *bytes += rest);
            }
        }
        let short = needed.into_iter().filter_map(|(id, bytes)| {
            (disks.get(&id)?.free? < bytes.max(1)).then_some((id, bytes.max(1).div_ceil(1 << 30)))
        });
        short.collect()
    }
}

/// The bytes of the largest replica.
fn partition_len(disks: &BTreeMap<BrokerId, BrokerDisk>, key: TopicIdPartition) -> u64 {
    let lens = disks.values().filter_map(|disk| disk.replicas.get(&key));
    lens.max().map_or(0, |len| PARTITION_BYTES_MAX.min(*len))
}
