//! Raises the replication factor of the topics that the broker created, as the cluster grows.
//!
//! `min.insync.replicas` needs no change: it is capped by the number of replicas without those being
//! added, so it rises only when the new ones are in the ISR.

use highwater_types::{BrokerId, Knob, TopicIdPartition};

use super::planner::{self, Broker, Partition};
use crate::settings::{Layers, Source};
use crate::state::{
    PRESENCE_TOPIC, QUEUED_TOPIC, RETAINED_TOPIC, SESSIONS_TOPIC, TRANSACTIONS_TOPIC,
};
use crate::{BrokerSettings, MetadataState, PartitionState, Topic};

/// The replication factor of topics for MQTT messages if `default.replication.factor` is not set,
/// as on a broker that started alone.
const MESSAGE_REPLICAS: u32 = 3;

/// The largest number of partitions that start to grow at once.
pub(crate) const BATCH_MAX: Knob<usize> = Knob::new("rebalance.growth.partitions", 1_000);

impl MetadataState {
    /// Whether the replication factor of `topic` follows the size of the cluster: it is internal, or
    /// the broker created it for MQTT messages.
    #[must_use]
    pub fn has_managed_replication(&self, topic: &Topic) -> bool {
        topic.internal || !topic.creators.contains_key(&0) && self.is_required_topic(&topic.name)
    }

    /// The reassignments that add replicas on the `live` brokers, with evenly spread leaders.
    #[must_use]
    pub fn plan_growth(
        &self,
        layers: Layers<'_>,
        settings: &BrokerSettings,
        live: &[BrokerId],
    ) -> Vec<(TopicIdPartition, Vec<BrokerId>)> {
        let mut partitions = Vec::new();
        for topic in self
            .topics()
            .filter(|topic| self.has_managed_replication(topic))
        {
            let wanted = self.wanted_replicas(topic, layers, settings) as usize;
            let factor = wanted.min(live.len());
            let min_isr = layers.topic_settings(topic).min_insync_replicas;
            if would_need_all(self.brokers().count(), wanted, min_isr, settings) || factor == 0 {
                continue;
            }
            partitions.extend(
                topic
                    .partitions
                    .iter()
                    .zip(0..)
                    .filter_map(|(state, index)| {
                        Some(Partition {
                            key: TopicIdPartition::new(topic.id, index),
                            replicas: self.replicas_to_extend(state, factor)?,
                            replication_factor: factor,
                            bytes: 0,
                        })
                    }),
            );
        }
        // `plan_targets` places these.
        partitions.retain(|partition| {
            !self
                .replication_targets
                .factors
                .contains_key(&partition.key)
        });
        partitions.truncate(BATCH_MAX.get());
        let brokers = self.planner_brokers(live);
        partitions
            .iter()
            .map(|partition| partition.key)
            .zip(planner::grow(&brokers, &partitions))
            .collect()
    }

    pub(super) fn planner_brokers(&self, eligible: &[BrokerId]) -> Vec<Broker<'_>> {
        Vec::from_iter(self.brokers().map(|broker| Broker {
            id: broker.id,
            rack: broker.rack.as_deref(),
            is_eligible: eligible.contains(&broker.id),
        }))
    }

    fn wanted_replicas(&self, topic: &Topic, layers: Layers<'_>, settings: &BrokerSettings) -> u32 {
        match &*topic.name {
            TRANSACTIONS_TOPIC => settings.transactions.topic.replication,
            PRESENCE_TOPIC | SESSIONS_TOPIC => settings.mqtt_sessions_topic.replication,
            // These messages outlive their source records, so they need as many replicas.
            QUEUED_TOPIC | RETAINED_TOPIC => {
                let sources = self
                    .mapped_topics()
                    .into_iter()
                    .filter(|(_, history)| history.is_target());
                let counts =
                    sources.map(|(topic, _)| topic.partitions[0].target_replicas().count() as u32);
                counts.fold(settings.offsets_topic.replication, u32::max)
            }
            _ if topic.internal => settings.offsets_topic.replication,
            _ => match layers.broker_value("default.replication.factor") {
                Some(value) if value.source != Source::Default => {
                    settings.default_replication_factor
                }
                _ => MESSAGE_REPLICAS,
            },
        }
    }

    /// The replicas to keep, or `None` if the partition needs no reassignment now.
    pub(super) fn replicas_to_extend(
        &self,
        state: &PartitionState,
        factor: usize,
    ) -> Option<Vec<BrokerId>> {
        if state.replicas.iter().any(|id| self.broker(*id).is_none()) {
            return None;
        }
        if !state.is_reassigning() {
            return (state.replicas.len() < factor).then(|| state.replicas.clone());
        }
        // After a recovery, the lost replicas wait for their brokers unless others can take them all.
        if self.recovery_id().count > 0 && factor < state.replicas.len() {
            return None;
        }
        // A new replica whose broker is down may never catch up, so it is replaced. One that is in
        // the ISR stays: it may soon be the only one with all committed records.
        let is_stuck = |id: &BrokerId| {
            state.adding.contains(id) && !state.in_sync.contains(id) && !self.is_unfenced(*id)
        };
        (state.removing.is_empty() && state.replicas.iter().any(is_stuck)).then(|| {
            state
                .replicas
                .iter()
                .copied()
                .filter(|id| !is_stuck(id))
                .collect()
        })
    }
}

/// Whether a partition should wait for more brokers on its way to `wanted` replicas. Between one
/// broker and three, two replicas would both be needed for every write.
pub(super) fn would_need_all(
    broker_count: usize,
    wanted: usize,
    min_isr: u32,
    settings: &BrokerSettings,
) -> bool {
    broker_count < wanted
        && broker_count != settings.default_replication_factor as usize
        && broker_count <= min_isr as usize
}
