//! The topics that exist for the whole run.

use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};

use super::{Plan, pick};
use crate::history::{MQTT_TOPIC, TopicPartition};

/// A topic's `durability` setting: when a write may be acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After the fsync. An acknowledged record is never lost.
    Fsync,
    /// From the page cache. A power loss may lose acknowledged records.
    Replicated,
}

/// A topic that exists for the whole run.
#[derive(Clone, Debug)]
pub struct TopicPlan {
    /// Number of partitions.
    pub partitions: i32,
    /// The topic's `durability`.
    pub durability: Durability,
    /// The topic's `segment.bytes`.
    pub segment_bytes: u32,
    /// The topic's `retention.ms`, if set.
    pub retention_ms: Option<u64>,
    /// The topic's `retention.bytes`, if set.
    pub retention_bytes: Option<u64>,
    /// Whether a client calls DeleteRecords on the topic.
    pub deletes_records: bool,
    /// The compaction settings, if `cleanup.policy` includes `compact`.
    pub compaction: Option<CompactionPlan>,
    /// The replication factor.
    pub replicas: u8,
    /// The topic's `min.insync.replicas`.
    pub min_in_sync: u8,
    /// The topic's `unclean.leader.election.enable`.
    pub unclean: bool,
}

impl TopicPlan {
    /// One partition that keeps all its records, with the usual replication on `brokers` brokers.
    pub(crate) fn plain(brokers: u8) -> Self {
        Self {
            partitions: 1,
            durability: Durability::Fsync,
            segment_bytes: 16_384,
            retention_ms: None,
            retention_bytes: None,
            deletes_records: false,
            compaction: None,
            replicas: brokers.min(3),
            min_in_sync: brokers.min(2),
            unclean: false,
        }
    }

    pub(crate) fn draw(rng: &mut SimRng) -> Self {
        Self {
            partitions: pick(rng, 1, 4) as i32,
            durability: if chance(rng, 150) {
                Durability::Replicated
            } else {
                Durability::Fsync
            },
            segment_bytes: 1 << pick(rng, 12, 18),
            retention_ms: chance(rng, 150).then(|| pick(rng, 500, 15_000)),
            retention_bytes: chance(rng, 150).then(|| pick(rng, 0, 60_000)),
            deletes_records: chance(rng, 250),
            compaction: None,
            replicas: 1,
            min_in_sync: 1,
            unclean: false,
        }
    }

    pub(crate) fn replicate(&mut self, brokers: u8, rng: &mut SimRng) {
        self.replicas = if chance(rng, 850) {
            brokers.min(3)
        } else {
            pick(rng, 1, u64::from(brokers)) as u8
        };
        self.min_in_sync = pick(rng, 1, u64::from(self.replicas.div_ceil(2))) as u8;
    }

    /// Whether the log start offset may advance, through DeleteRecords or retention.
    pub fn may_advance_log_start(&self) -> bool {
        self.deletes_records || self.retention_ms.is_some() || self.retention_bytes.is_some()
    }

    /// The partitions of this topic, whose index is `topic`.
    pub fn partitions_of(&self, topic: u16) -> impl Iterator<Item = TopicPartition> + use<> {
        (0..self.partitions).map(move |partition| TopicPartition { topic, partition })
    }
}

/// The compaction settings of a topic.
#[derive(Clone, Copy, Debug)]
pub struct CompactionPlan {
    /// `delete.retention.ms`.
    pub delete_retention: Duration,
    /// `min.compaction.lag.ms`.
    pub lag_min: Duration,
    /// `min.cleanable.dirty.ratio`, in percent.
    pub dirty_percent: u64,
}

impl Plan {
    /// The topics that exist for the whole run, each with its index.
    pub fn all_topics(&self) -> impl Iterator<Item = (u16, &TopicPlan)> {
        let keyed = self.keyed_topics.iter();
        self.plain_topics()
            .chain(keyed.map(|(index, topic)| (*index, topic)))
    }

    /// The topics that exist for the whole run.
    pub fn topics_mut(&mut self) -> impl Iterator<Item = &mut TopicPlan> {
        let mqtt = &mut self.mqtt_topic;
        let keyed = self.keyed_topics.iter_mut();
        let plain = self.topics.iter_mut().chain(mqtt);
        plain.chain(keyed.map(|(_, topic)| topic))
    }

    /// The topics without transactions and compaction, whose offsets have no gaps.
    fn plain_topics(&self) -> impl Iterator<Item = (u16, &TopicPlan)> {
        let mqtt = self.mqtt_topic.iter().map(|it| (MQTT_TOPIC, it));
        (0..).zip(&self.topics).chain(mqtt)
    }

    /// The topic of `partition`, which must be one of [`Plan::partitions`].
    pub fn topic(&self, partition: TopicPartition) -> &TopicPlan {
        let found = self
            .all_topics()
            .find(|(index, _)| *index == partition.topic);
        found.expect("the partition is in the plan").1
    }

    /// The partition with this topic name and index, if the topic is in the plan.
    pub fn partition(&self, topic: &str, partition: u32) -> Option<TopicPartition> {
        let topic_partition = TopicPartition::named(topic, partition);
        topic_partition.filter(|topic_partition| {
            self.all_topics()
                .any(|(index, _)| index == topic_partition.topic)
        })
    }

    /// All partitions of the topics that exist for the whole run.
    pub fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.all_topics()
            .flat_map(|(topic, plan)| plan.partitions_of(topic))
    }

    /// The partitions that are not part of the keyed workload.
    pub fn plain_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.plain_topics()
            .flat_map(|(topic, plan)| plan.partitions_of(topic))
    }

    /// The partitions that may be compacted, and have transactions.
    pub fn keyed_partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.keyed_topics
            .iter()
            .flat_map(|(topic, plan)| plan.partitions_of(*topic))
    }

    /// The retention budget, if the plan has one.
    pub(crate) fn retention_budget(&self) -> Option<u64> {
        self.settings.get("mqtt.retention.bytes")?.parse().ok()
    }

    /// The size that every volume reports, if the retention budget follows from it.
    pub(crate) fn volume_bytes(&self) -> Option<u64> {
        let budget = self.retention_budget().filter(|_| self.default_budget);
        budget.map(|bytes| 4 * bytes)
    }
}
