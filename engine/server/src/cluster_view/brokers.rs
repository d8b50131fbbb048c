//! Merges the metadata and the status of each broker into the overview of the cluster.

use std::collections::BTreeMap;

use highwater_metadata::acl::{CLUSTER_NAME, Operation, ResourceType};
use highwater_metadata::{BrokerState, state};
use highwater_types::{BrokerId, Endpoint};
use serde::Serialize;

use super::request::{Groups, Request};
use super::rights::Rights;
use crate::health::{PartitionFacts, Report};
use crate::metrics::ProtocolTraffic;
use crate::peer::{MemoryReport, StatusReport, TrafficReport};

/// The brokers, and counts of what they hold.
#[derive(Serialize)]
pub struct Cluster {
    /// The cluster id.
    pub cluster_id: String,
    /// The controller, if this broker is in contact with one.
    pub controller: Option<u32>,
    /// When the overview was made, in ms since the Unix epoch.
    pub time_ms: i64,
    /// The result of `/health` on this broker, with the details that the user may see.
    pub health: Report,
    /// Whether the ACLs hide a topic or a group, which no count includes.
    pub is_restricted: bool,
    /// What the user may change.
    pub rights: ClusterRights,
    /// The number of topics, including internal ones.
    pub topics: usize,
    /// The number of their partitions.
    pub partitions: usize,
    /// The partitions with a replica outside the ISR; `None` if the metadata may be stale.
    pub under_replicated: Option<usize>,
    /// Likewise, those whose ISR is smaller than `min.insync.replicas`.
    pub under_min_isr: Option<usize>,
    /// Likewise, those without a leader.
    pub offline: Option<usize>,
    /// The number of groups; `None` while a coordinator is unavailable.
    pub groups: Option<usize>,
    /// When the newest complete backup began; needs DESCRIBE on the cluster.
    pub last_backup_ms: Option<i64>,
    /// The cluster level; needs DESCRIBE on the cluster.
    pub upgrade: Option<Upgrade>,
    /// The registered brokers, ordered by id.
    pub brokers: Vec<BrokerInfo>,
}

/// The changes of the cluster that the ACLs allow a user.
#[derive(Serialize)]
pub struct ClusterRights {
    /// ALTER on the cluster.
    pub can_alter: bool,
    /// ALTER_CONFIGS on the cluster.
    pub can_alter_configs: bool,
    /// CREATE on the cluster, or on some topic.
    pub can_create_topics: bool,
}

impl ClusterRights {
    fn of(rights: &Rights<'_>) -> Self {
        let may = |operation| rights.allows(operation, ResourceType::Cluster, CLUSTER_NAME);
        Self {
            can_alter: may(Operation::Alter),
            can_alter_configs: may(Operation::AlterConfigs),
            can_create_topics: may(Operation::Create)
                || (rights.authorizer).allows_any(
                    rights.who,
                    Operation::Create,
                    ResourceType::Topic,
                ),
        }
    }
}

/// The cluster level, and whether an upgrade waits to be finalized.
#[derive(Serialize)]
pub struct Upgrade {
    /// The committed level.
    pub level: u8,
    /// The highest level that any broker supports.
    pub target_level: u8,
}

/// One registered broker.
#[derive(Serialize)]
pub struct BrokerInfo {
    /// The broker id.
    pub id: u32,
    /// `up`; `draining` while it hands over its leaderships; `fenced` by the controller; or
    /// `unreachable` if it is not fenced and did not respond.
    pub state: &'static str,
    /// Whether it votes in the metadata quorum; needs DESCRIBE on the cluster.
    pub is_voter: Option<bool>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// The advertised Kafka listeners.
    pub listeners: Vec<ListenerInfo>,
    /// The number of partitions that it leads.
    pub leaders: usize,
    /// The number of replicas that are assigned to it.
    pub replicas: usize,
    /// What the broker reported; needs DESCRIBE on the cluster.
    pub status: Option<BrokerStatus>,
}

/// One advertised listener.
#[derive(Serialize)]
pub struct ListenerInfo {
    /// The listener's name.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
}

/// A broker's version, disk usage and counters.
#[derive(Serialize)]
pub struct BrokerStatus {
    /// The release.
    pub version: String,
    /// When the broker started, by its own clock. The counters start there.
    pub started_ms: i64,
    /// When the counters were read, by the same clock.
    pub time_ms: i64,
    /// The size of all its replicas.
    pub log_bytes: u64,
    /// The free space of the data directory's file system.
    pub disk_free_bytes: Option<u64>,
    /// The size of that file system.
    pub disk_total_bytes: Option<u64>,
    /// Whether writes are rejected because free space is low.
    pub is_disk_full: bool,
    /// The number of fsyncs.
    pub fsync_count: u64,
    /// Their total duration.
    pub fsync_seconds: f64,
    /// `memory.limit` and what uses it.
    pub memory: Option<MemoryReport>,
    /// The traffic of Kafka clients.
    pub kafka: ProtocolTraffic,
    /// The traffic of MQTT clients.
    pub mqtt: ProtocolTraffic,
}

pub(super) fn cluster(
    request: &Request<'_>,
    rights: &Rights<'_>,
    mut statuses: BTreeMap<BrokerId, Box<StatusReport>>,
    mut memories: BTreeMap<BrokerId, Option<MemoryReport>>,
    groups: &Groups,
) -> Cluster {
    let topics = rights.visible_topics(&request.state);
    let (mut partitions, mut under_replicated, mut under_min_isr, mut offline) = (0, 0, 0, 0);
    let mut loads: BTreeMap<BrokerId, (usize, usize)> = BTreeMap::new();
    for topic in &topics {
        let setting = request.local.topic_settings(topic).min_insync_replicas;
        for partition in &topic.partitions {
            let facts = PartitionFacts::of(partition, setting as usize);
            partitions += 1;
            under_replicated += usize::from(facts.is_under_replicated());
            under_min_isr += usize::from(facts.is_under_min_isr());
            offline += usize::from(facts.is_offline());
            for broker in &partition.replicas {
                let (leaders, replicas) = loads.entry(*broker).or_default();
                *leaders += usize::from(partition.leader == Some(*broker));
                *replicas += 1;
            }
        }
    }
    let (shows_status, voters) = (rights.describes_cluster(), request.local.voters());
    let brokers = request.state.brokers().map(|broker| {
        let (leaders, replicas) = loads.get(&broker.id).copied().unwrap_or_default();
        let report = statuses.remove(&broker.id);
        BrokerInfo {
            id: broker.id.0,
            state: state_name(request, broker, report.is_some()),
            is_voter: shows_status.then(|| voters.contains(&broker.id)),
            rack: broker.rack.clone(),
            listeners: broker.endpoints.iter().map(listener).collect(),
            leaders,
            replicas,
            status: report
                .filter(|_| shows_status)
                .map(|it| status(*it, memories.remove(&broker.id).flatten())),
        }
    });
    let if_current = |count| (!request.is_stale).then_some(count);
    let visible_groups = groups.reports().filter(|it| rights.describes_group(&it.id));
    Cluster {
        cluster_id: request.state.cluster_id().to_string(),
        controller: request.local.controller().map(|it| it.0),
        time_ms: request.local.wall_ms(),
        health: request.local.health().restricted(&|topic| {
            topic.map_or(shows_status, |name| {
                rights.on_topic(Operation::Describe, name)
            })
        }),
        is_restricted: topics.len() < request.state.topics().count()
            || groups
                .reports()
                .any(|group| !rights.describes_group(&group.id)),
        rights: ClusterRights::of(rights),
        topics: topics.len(),
        partitions,
        under_replicated: if_current(under_replicated),
        under_min_isr: if_current(under_min_isr),
        offline: if_current(offline),
        groups: groups.is_complete.then(|| visible_groups.count()),
        last_backup_ms: (request.state.backups().last.as_ref())
            .filter(|_| shows_status)
            .map(|it| it.started_ms),
        upgrade: shows_status.then(|| Upgrade {
            level: request.state.level().0,
            target_level: request.state.upgrade_status(&[]).target().0,
        }),
        brokers: brokers.collect(),
    }
}

fn state_name(request: &Request<'_>, broker: &BrokerState, has_responded: bool) -> &'static str {
    let responsive = has_responded.then_some(broker.id).into_iter().collect();
    match request.state.broker_status(broker.id, &responsive) {
        state::BrokerStatus::Live | state::BrokerStatus::Degraded => "up",
        state::BrokerStatus::Leaving | state::BrokerStatus::Drained => "draining",
        state::BrokerStatus::Fenced => "fenced",
        state::BrokerStatus::Unresponsive => "unreachable",
    }
}

fn listener(endpoint: &Endpoint) -> ListenerInfo {
    let Endpoint { host, port, .. } = endpoint;
    ListenerInfo {
        name: endpoint.listener.clone(),
        address: if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        },
    }
}

fn status(report: StatusReport, memory: Option<MemoryReport>) -> BrokerStatus {
    let traffic = |it: TrafficReport| ProtocolTraffic {
        connections: it.connections,
        records_in: it.records_in,
        bytes_in: it.bytes_in,
        bytes_out: it.bytes_out,
    };
    BrokerStatus {
        version: report.version,
        started_ms: report.started_ms,
        time_ms: report.time_ms,
        log_bytes: report.log_bytes,
        disk_free_bytes: report.disk_free_bytes,
        disk_total_bytes: report.disk_total_bytes,
        is_disk_full: report.is_disk_full,
        fsync_count: report.fsync_count,
        fsync_seconds: report.fsync_us as f64 / 1e6,
        memory,
        kafka: traffic(report.kafka),
        mqtt: traffic(report.mqtt),
    }
}
