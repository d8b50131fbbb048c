//! The plan of a rebalance: validates its goal, runs the planner on the metadata, and sums up.

use std::collections::BTreeMap;

use highwater_types::{BrokerId, TopicIdPartition, plant};
use thiserror::Error;

use super::operation::Move;
use super::planner::{self, Broker, Partition};
use crate::MetadataState;

/// Larger reported sizes are capped, so that no sum overflows.
pub(super) const PARTITION_BYTES_MAX: u64 = 1 << 44;

/// What the brokers report about their disks.
#[derive(Clone, Debug, Default)]
pub struct DiskUsage {
    /// The bytes of each partition on its leader. A missing one is empty.
    pub partitions: BTreeMap<TopicIdPartition, u64>,
    /// The bytes that each broker has free for new replicas, where known.
    pub free: BTreeMap<BrokerId, u64>,
}

/// What one broker hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerLoad {
    /// The number of replicas.
    pub replicas: u64,
    /// The number of partitions that it leads.
    pub leaders: u64,
    /// The size of the replicas.
    pub bytes: u64,
}

/// The moves that balance a cluster.
#[derive(Clone, Debug, Default)]
pub struct Plan {
    /// At most one for each partition.
    pub moves: Vec<Move>,
    /// The load of each broker before and after.
    pub loads: BTreeMap<BrokerId, [BrokerLoad; 2]>,
    /// The number of partitions whose leader changes.
    pub election_count: u64,
}

/// Why a rebalance cannot start, continue or be cancelled. An operator must act.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RebalanceError {
    /// A broker to decommission does not exist.
    #[error("no broker {0} is registered: `highwater cluster status` lists the brokers")]
    UnknownBroker(BrokerId),
    /// All brokers would be decommissioned.
    #[error("no broker would remain: add one first")]
    NoBrokerRemains,
    /// A remaining broker is fenced.
    #[error("broker {0} is down: start it, or decommission it")]
    BrokerDown(BrokerId),
    /// A remaining broker may not lead.
    #[error("broker {0} is drained: undrain it, or decommission it")]
    BrokerDrained(BrokerId),
    /// Too few brokers remain for a user's topic.
    #[error(
        "topic {topic} has a replication factor of {factor}, but only {remaining} of the brokers \
         would remain: add a broker, or lower the factor with `highwater cluster reassign`"
    )]
    ReplicationFactor {
        /// The first such topic.
        topic: String,
        /// Its replication factor.
        factor: usize,
        /// The number of remaining brokers.
        remaining: usize,
    },
    /// A partition cannot be copied.
    #[error(
        "partition {0} has no leader from which to copy it: start one of its replicas, elect one \
         with `highwater cluster elect --unclean`, or delete the topic"
    )]
    NoLeader(String),
    /// See [`crate::state::ReassignError::EpochsExhausted`].
    #[error(
        "the leader epoch of partition {0} is too close to 2^31 to move it: copy its records to a new topic"
    )]
    EpochsExhausted(String),
    /// The new replicas do not fit.
    #[error(
        "broker {broker} needs {needed_mib} MiB of free disk space for its new replicas, but has \
         {free_mib} MiB besides its reserve: free disk space, or add a broker"
    )]
    DiskSpace {
        /// The broker.
        broker: BrokerId,
        /// The size of the new replicas.
        needed_mib: u64,
        /// The free space without the reserve.
        free_mib: u64,
    },
    /// The removal of brokers has begun.
    #[error("all replicas have moved, and the removal of the brokers cannot be cancelled")]
    RemovalBegun,
}

impl Plan {
    /// Whether it changes the replica or leader count of a broker by more than 10 % and more than one.
    #[must_use]
    pub fn is_significant(&self) -> bool {
        let differs = |before: u64, after: u64| before.abs_diff(after) > (after / 10).max(1);
        !self.moves.is_empty()
            && self.loads.values().any(|[before, after]| {
                differs(before.replicas, after.replicas) || differs(before.leaders, after.leaders)
            })
    }

    fn add(&mut self, one: Move, leader: Option<BrokerId>) {
        let sides = [(&one.from, leader), (&one.to, Some(one.to[0]))];
        for (side, (replicas, leader)) in sides.into_iter().enumerate() {
            for id in replicas {
                let load = &mut self.loads.entry(*id).or_default()[side];
                load.replicas += 1;
                load.leaders += u64::from(leader == Some(*id));
                load.bytes += one.bytes;
            }
        }
        self.election_count += u64::from(leader != Some(one.to[0]));
        if one.from != one.to {
            self.moves.push(one);
        }
    }

    fn check_disk_space(&self, usage: &DiskUsage) -> Result<(), RebalanceError> {
        for (&broker, [before, after]) in &self.loads {
            let needed = after.bytes.saturating_sub(before.bytes);
            if let Some(&free) = usage.free.get(&broker)
                && after.bytes > before.bytes
                && needed > free
            {
                let (needed_mib, free_mib) = (needed.div_ceil(1 << 20), free >> 20);
                return Err(RebalanceError::DiskSpace {
                    broker,
                    needed_mib,
                    free_mib,
                });
            }
        }
        Ok(())
    }
}

impl MetadataState {
    /// Plans an even assignment to all brokers but `removed`. Reassignments in progress count as
    /// complete. The run time is linear in the number of partitions: call it on the compute pool.
    ///
    /// # Errors
    /// [`RebalanceError`] if there is no such assignment, or it cannot be reached.
    pub fn plan_rebalance(
        &self,
        removed: &[BrokerId],
        usage: &DiskUsage,
    ) -> Result<Plan, RebalanceError> {
        self.check_replication_factors(removed)?;
        let remaining = self
            .brokers()
            .filter(|broker| !removed.contains(&broker.id));
        let brokers = Vec::from_iter(remaining.map(|broker| Broker {
            id: broker.id,
            rack: broker.rack.as_deref(),
            is_eligible: true,
        }));
        let partitions = Vec::from_iter(self.all_partitions().map(|(key, state)| {
            let replicas = Vec::from_iter(state.target_replicas());
            let replication_factor = replicas.len().min(brokers.len());
            plant!("decommission-drops-replicas" =>
                let replication_factor = replicas.iter().filter(|replica| !removed.contains(replica)).count().max(1));
            let bytes = usage.partitions.get(&key).map_or(0, |bytes| PARTITION_BYTES_MAX.min(*bytes));
            Partition { key, replicas, replication_factor, bytes }
        }));
        let targets = planner::balance(&brokers, &partitions);
        let mut plan = Plan::default();
        for ((old, to), (partition, state)) in partitions
            .into_iter()
            .zip(targets)
            .zip(self.all_partitions())
        {
            let one = Move {
                partition,
                from: old.replicas,
                to,
                bytes: old.bytes,
            };
            if one.added().next().is_some() {
                if state.leader.is_none() {
                    return Err(RebalanceError::NoLeader(self.partition_name(partition)));
                }
                if state.leader_epoch.is_nearly_exhausted() {
                    return Err(RebalanceError::EpochsExhausted(
                        self.partition_name(partition),
                    ));
                }
            }
            plan.add(one, state.leader);
        }
        plan.check_disk_space(usage)?;
        Ok(plan)
    }

    /// The brokers that a rebalance would remove: `requested`, and those of the running one. Brokers
    /// that are already decommissioned are ignored, so that a request can be repeated.
    ///
    /// # Errors
    /// [`RebalanceError::UnknownBroker`].
    pub fn brokers_to_remove(
        &self,
        requested: &[BrokerId],
    ) -> Result<Vec<BrokerId>, RebalanceError> {
        let mut all = self.decommissioning().to_vec();
        for &id in requested {
            if !all.contains(&id) && !self.is_decommissioned(id) {
                all.push(self.broker(id).ok_or(RebalanceError::UnknownBroker(id))?.id);
            }
        }
        all.sort_unstable();
        Ok(all)
    }

    /// Checks that all brokers but `removed` can take replicas and leaderships now.
    ///
    /// # Errors
    /// [`RebalanceError`] for the first one that cannot.
    pub fn check_remaining_brokers(&self, removed: &[BrokerId]) -> Result<(), RebalanceError> {
        for broker in self
            .brokers()
            .filter(|broker| !removed.contains(&broker.id))
        {
            if broker.fenced {
                return Err(RebalanceError::BrokerDown(broker.id));
            }
            if self.is_drained(broker.id) {
                return Err(RebalanceError::BrokerDrained(broker.id));
            }
        }
        Ok(())
    }

    /// Checks that the topics of users fit on the brokers that remain. The others shrink.
    pub(crate) fn check_replication_factors(
        &self,
        removed: &[BrokerId],
    ) -> Result<(), RebalanceError> {
        let remaining = self
            .brokers()
            .filter(|broker| !removed.contains(&broker.id))
            .count();
        if remaining == 0 {
            return Err(RebalanceError::NoBrokerRemains);
        }
        for topic in self.topics() {
            let factors = topic
                .partitions
                .iter()
                .map(|partition| partition.target_replicas().count());
            let factor = factors.max().unwrap_or(0);
            if factor > remaining && !self.has_managed_replication(topic) {
                let topic = topic.name.to_string();
                return Err(RebalanceError::ReplicationFactor {
                    topic,
                    factor,
                    remaining,
                });
            }
        }
        Ok(())
    }

    /// `TOPIC-INDEX`, for a message.
    #[must_use]
    pub fn partition_name(&self, key: TopicIdPartition) -> String {
        let topic = self.topic_by_id(key.topic).map_or("", |topic| &topic.name);
        format!("{topic}-{}", key.partition)
    }
}
