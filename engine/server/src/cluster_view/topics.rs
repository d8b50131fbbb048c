//! Merges the metadata and the reports of replicas into the descriptions of topics.

use highwater_metadata::acl::Operation;
use highwater_metadata::mapping::MESSAGES_TOPIC;
use highwater_metadata::settings::Source;
use highwater_metadata::{PartitionState, Topic};
use highwater_types::TopicIdPartition;
use serde::Serialize;

use super::lag;
use super::request::{Groups, Queries, Replicas, Request};
use super::rights::Rights;
use crate::health::PartitionFacts;
use crate::peer::ReplicaReport;

/// The topics of the cluster.
#[derive(Serialize)]
pub struct TopicList {
    /// When the list was made, in ms since the Unix epoch.
    pub time_ms: i64,
    /// The topics, ordered by name.
    pub topics: Vec<TopicSummary>,
}

/// One topic of a [`TopicList`]. A sum is `None` if the leader of any partition has not reported.
#[derive(Serialize)]
pub struct TopicSummary {
    /// The topic's name.
    pub name: String,
    /// Whether the broker keeps its own records in it.
    pub is_internal: bool,
    /// Whether it is mapped to MQTT topics.
    pub is_mqtt: bool,
    /// The number of partitions.
    pub partitions: usize,
    /// The replica count of partition 0, without those that a reassignment is adding.
    pub replication_factor: usize,
    /// `cleanup.policy`; needs DESCRIBE_CONFIGS.
    pub cleanup_policy: Option<&'static str>,
    /// The sum of high watermark minus log start offset.
    pub records: Option<u64>,
    /// The sum of the high watermarks.
    pub high_watermarks: Option<u64>,
    /// The size of the leaders' replicas; needs DESCRIBE on the cluster.
    pub bytes: Option<u64>,
    /// The partitions with a replica outside the ISR; `None` if the metadata may be stale.
    pub under_replicated: Option<usize>,
    /// The partitions that refuse `acks=all`; `None` if the metadata may be stale.
    pub under_min_isr: Option<usize>,
    /// The partitions without a leader; `None` if the metadata may be stale.
    pub offline: Option<usize>,
}

/// One topic with its settings and partitions.
#[derive(Serialize)]
pub struct TopicInfo {
    /// When the description was made, in ms since the Unix epoch.
    pub time_ms: i64,
    /// False if groups may be missing, or if leaders and ISRs may be stale.
    pub is_complete: bool,
    /// The topic's name.
    pub name: String,
    /// The topic id, as Kafka's tools print it.
    pub id: String,
    /// Whether the broker keeps its own records in it.
    pub is_internal: bool,
    /// The filters of the mapping rules that use it; needs DESCRIBE on the cluster.
    pub mqtt_filters: Option<Vec<String>>,
    /// Whether the user may read its records.
    pub can_read: bool,
    /// Whether the user may write records.
    pub can_write: bool,
    /// Whether the user may add partitions.
    pub can_alter: bool,
    /// Whether the user may change settings.
    pub can_alter_configs: bool,
    /// Whether the user may delete the topic.
    pub can_delete: bool,
    /// False if the user may publish to no MQTT topic.
    pub can_publish: bool,
    /// All settings, ordered by name; needs DESCRIBE_CONFIGS.
    pub settings: Option<Vec<Setting>>,
    /// The size in the object store, if the topic is tiered; needs DESCRIBE on the cluster.
    pub tiered_bytes: Option<u64>,
    /// The partitions, in order.
    pub partitions: Vec<PartitionInfo>,
}

/// One setting of a topic.
#[derive(Serialize)]
pub struct Setting {
    /// The key.
    pub name: &'static str,
    /// The effective value; `None` if it is secret.
    pub value: Option<String>,
    /// `topic`, `broker` or `default`.
    pub source: &'static str,
    /// What the setting does, as DescribeConfigs reports it. Code is in backticks.
    pub description: String,
}

/// One partition. Its offsets are `None` unless the leader has reported them.
#[derive(Serialize)]
pub struct PartitionInfo {
    /// The partition's index.
    pub partition: u32,
    /// The leader, if there is one.
    pub leader: Option<u32>,
    /// The leader epoch.
    pub leader_epoch: u32,
    /// `min.insync.replicas`, capped at the replication factor; needs DESCRIBE_CONFIGS.
    pub min_isr: Option<usize>,
    /// The log start offset.
    pub log_start: Option<u64>,
    /// The last stable offset.
    pub last_stable: Option<u64>,
    /// The high watermark.
    pub high_watermark: Option<u64>,
    /// The leader's log end offset.
    pub log_end: Option<u64>,
    /// The replicas; the first is the preferred leader.
    pub replicas: Vec<ReplicaInfo>,
    /// The groups that have committed an offset, ordered by id.
    pub groups: Vec<GroupPosition>,
}

/// One replica. Its offsets are `None` unless its broker has reported them.
#[derive(Serialize)]
pub struct ReplicaInfo {
    /// The broker that holds it.
    pub broker: u32,
    /// Whether it is in the ISR.
    pub is_in_sync: bool,
    /// Its log start offset.
    pub log_start: Option<u64>,
    /// The high watermark that it knows.
    pub high_watermark: Option<u64>,
    /// Its log end offset.
    pub log_end: Option<u64>,
    /// The size of its log; needs DESCRIBE on the cluster.
    pub bytes: Option<u64>,
}

/// The position of one group in a partition.
#[derive(Serialize)]
pub struct GroupPosition {
    /// The group id.
    pub group: String,
    /// The committed offset, or the start offset of a share group.
    pub committed: u64,
    /// See [`super::GroupOffset::lag`].
    pub lag: Option<u64>,
}

/// Asks the leader of every partition of `topics`.
pub(super) fn leader_queries(topics: &[&Topic]) -> Queries {
    let mut queries = Queries::new();
    for topic in topics {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            if let Some(leader) = partition.leader {
                queries
                    .entry((leader, TopicIdPartition::new(topic.id, index)))
                    .or_default();
            }
        }
    }
    queries
}

/// Asks every replica of `topic`.
pub(super) fn replica_queries(topic: &Topic) -> Queries {
    let mut queries = Queries::new();
    for (partition, index) in topic.partitions.iter().zip(0..) {
        for broker in &partition.replicas {
            queries
                .entry((*broker, TopicIdPartition::new(topic.id, index)))
                .or_default();
        }
    }
    queries
}

pub(super) fn list(
    request: &Request<'_>,
    rights: &Rights<'_>,
    topics: &[&Topic],
    replicas: &Replicas,
) -> TopicList {
    let shows_bytes = rights.describes_cluster();
    let topics = topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().zip(0..);
        let leaders = partitions
            .map(|(it, index)| replicas.led(it.leader, TopicIdPartition::new(topic.id, index)));
        let leaders: Option<Vec<_>> = leaders.collect();
        let sum = |of: fn(&ReplicaReport) -> u64| {
            let values = leaders.as_ref()?.iter().map(|it| of(it));
            Some(values.fold(0, u64::saturating_add))
        };
        let min_isr = request.local.topic_settings(topic).min_insync_replicas as usize;
        let count = |is_counted: fn(PartitionFacts) -> bool| {
            let partitions = topic.partitions.iter();
            let facts = partitions.map(|partition| PartitionFacts::of(partition, min_isr));
            let counted = facts.filter(|it| is_counted(*it));
            (!request.is_stale).then(|| counted.count())
        };
        let shows_settings = rights.on_topic(Operation::DescribeConfigs, &topic.name);
        let first = topic.partitions.first();
        TopicSummary {
            name: topic.name.to_string(),
            is_internal: topic.internal,
            is_mqtt: request.state.mapping().rules().uses(&topic.name),
            partitions: topic.partitions.len(),
            replication_factor: first.map_or(0, PartitionState::original_replica_count),
            cleanup_policy: shows_settings.then(|| cleanup_policy(request, topic)),
            records: sum(|it| it.high_watermark.since(it.log_start)),
            high_watermarks: sum(|it| it.high_watermark.0),
            bytes: sum(|it| it.bytes).filter(|_| shows_bytes),
            under_replicated: count(PartitionFacts::is_under_replicated),
            under_min_isr: count(PartitionFacts::is_under_min_isr),
            offline: count(PartitionFacts::is_offline),
        }
    });
    TopicList {
        time_ms: request.local.wall_ms(),
        topics: topics.collect(),
    }
}

pub(super) fn describe(
    request: &Request<'_>,
    rights: &Rights<'_>,
    topic: &Topic,
    groups: &Groups,
    replicas: &Replicas,
) -> TopicInfo {
    let may = |operation| rights.on_topic(operation, &topic.name);
    let shows_settings = may(Operation::DescribeConfigs);
    let min_isr = shows_settings.then(|| request.local.topic_settings(topic).min_insync_replicas);
    let mut partitions = partitions(topic, replicas, min_isr, rights.describes_cluster());
    for group in groups.reports().filter(|it| rights.describes_group(&it.id)) {
        for &(index, committed) in group.offsets.iter().flat_map(|(_, offsets)| offsets) {
            if let Some(partition) = partitions.get_mut(index as usize) {
                let key = TopicIdPartition::new(topic.id, index);
                let leader = replicas.led(topic.partitions[index as usize].leader, key);
                let complete_count = request.complete_count(&group.id, key);
                partition.groups.push(GroupPosition {
                    group: group.id.clone(),
                    committed: committed.0,
                    lag: leader.map(|it| lag::record_count(it, committed, complete_count)),
                });
            }
        }
    }
    let tiers = (0..topic.partitions.len() as u32)
        .filter_map(|it| request.state.tier(TopicIdPartition::new(topic.id, it)));
    TopicInfo {
        time_ms: request.local.wall_ms(),
        is_complete: groups.is_complete && !request.is_stale,
        name: topic.name.to_string(),
        id: topic.id.kafka_text(),
        is_internal: topic.internal,
        mqtt_filters: (rights.describes_cluster()).then(|| mqtt_filters(request, topic)),
        can_read: may(Operation::Read),
        can_write: may(Operation::Write) && !topic.internal,
        can_alter: may(Operation::Alter),
        can_alter_configs: may(Operation::AlterConfigs),
        can_delete: may(Operation::Delete),
        can_publish: rights.authorizer.could_publish(rights.who),
        settings: shows_settings.then(|| settings(request, topic)),
        tiered_bytes: (topic.is_tiered() && rights.describes_cluster())
            .then(|| tiers.map(|it| it.log.stored_len()).sum()),
        partitions,
    }
}

/// The partitions of `topic`, without their groups.
fn partitions(
    topic: &Topic,
    reports: &Replicas,
    min_isr_setting: Option<u32>,
    shows_bytes: bool,
) -> Vec<PartitionInfo> {
    let partitions = topic.partitions.iter().zip(0..).map(|(partition, index)| {
        let replicas = partition.replicas.iter().map(|broker| {
            let report = reports.get(*broker, TopicIdPartition::new(topic.id, index));
            ReplicaInfo {
                broker: broker.0,
                is_in_sync: partition.in_sync.contains(broker),
                log_start: report.map(|it| it.log_start.0),
                high_watermark: report.map(|it| it.high_watermark.0),
                log_end: report.map(|it| it.log_end.0),
                bytes: report.map(|it| it.bytes).filter(|_| shows_bytes),
            }
        });
        let leader = reports.led(partition.leader, TopicIdPartition::new(topic.id, index));
        PartitionInfo {
            partition: index,
            leader: partition.leader.map(|it| it.0),
            leader_epoch: partition.leader_epoch.0,
            min_isr: min_isr_setting.map(|it| partition.original_replica_count().min(it as usize)),
            log_start: leader.map(|it| it.log_start.0),
            last_stable: leader.map(|it| it.last_stable.0),
            high_watermark: leader.map(|it| it.high_watermark.0),
            log_end: leader.map(|it| it.log_end.0),
            replicas: replicas.collect(),
            groups: Vec::new(),
        }
    });
    partitions.collect()
}

fn cleanup_policy(request: &Request<'_>, topic: &Topic) -> &'static str {
    let policy = request.local.topic_settings(topic).cleanup_policy;
    match (policy.compact, policy.delete) {
        (true, true) => "compact,delete",
        (true, false) => "compact",
        (false, true) => "delete",
        (false, false) => "",
    }
}

fn mqtt_filters(request: &Request<'_>, topic: &Topic) -> Vec<String> {
    let rules = request.state.mapping().rules().as_slice().iter();
    let filters = rules.filter(|it| *it.topic() == topic.name);
    let mut filters: Vec<_> = filters.map(|it| it.filter().to_owned()).collect();
    if *topic.name == *MESSAGES_TOPIC {
        // The catch-all rule.
        filters.push("#".to_owned());
    }
    filters
}

fn settings(request: &Request<'_>, topic: &Topic) -> Vec<Setting> {
    let layers = (request.state).layers(request.local.id(), request.local.statics());
    let described = layers.describe_topic(topic).into_iter();
    let settings = described.map(|it| Setting {
        name: it.name,
        value: it.value,
        description: it.doc.into_owned(),
        source: match it.source {
            Source::DynamicTopic => "topic",
            Source::DynamicGroup => "group",
            Source::DynamicBroker | Source::DynamicDefaultBroker | Source::Static => "broker",
            Source::Default => "default",
        },
    });
    settings.collect()
}
