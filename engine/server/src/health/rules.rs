//! The rules of readiness and health: pure functions of [`Facts`].

use highwater_frontend_mqtt::BridgeStatus;
use highwater_metadata::state::{AUDIT_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use highwater_types::BrokerId;
use std::collections::BTreeMap;

use super::facts::{BrokerFacts, ClusterFacts, Facts, StorageFacts};
use super::report::{Report, Status};

/// The number of voters with which the quorum tolerates the loss of one.
const VOTERS_MIN: usize = 3;

/// Whether a broker serves clients. Problems of other brokers or of single partitions do not count:
/// a load balancer would otherwise remove every broker at once.
#[must_use]
pub fn assess_readiness(broker: &BrokerFacts) -> Report {
    let mut report = Report::OK;
    let mut down = |code, message: &str| report.add(Status::Down, code, message.to_owned());
    if broker.is_stopping {
        down("stopping", "This broker is shutting down.");
    }
    if broker.is_lease_expired {
        down(
            "lease_expired",
            "This broker's lease has expired: the controller does not acknowledge its heartbeats. \
             Check the network and the other brokers.",
        );
    }
    if broker.is_fenced {
        down(
            "fenced",
            "This broker is fenced until it has caught up with the controller.",
        );
    }
    report
}

/// The health of the cluster and of the broker that collected `facts`.
#[must_use]
pub fn assess(facts: &Facts) -> Report {
    let mut report = assess_readiness(&facts.broker);
    if facts.cluster.lacks_controller {
        let message = "No controller is reachable: a majority of the voters must be up.";
        report.add(Status::Down, "no_controller", message.to_owned());
    }
    // The metadata of a broker that is cut off from the controller may be arbitrarily old.
    if !facts.cluster.lacks_controller && !facts.broker.is_lease_expired {
        assess_cluster(&facts.cluster, &mut report);
    }
    assess_storage(facts.storage, &mut report);
    report
}

fn assess_cluster(cluster: &ClusterFacts, report: &mut Report) {
    if cluster.offline_partitions > 0 {
        let subject = counted(cluster.offline_partitions, "partition");
        let message = format!("{subject} without a leader. {}", cluster.leaderless);
        report.add(
            Status::Down,
            "offline_partitions",
            message.trim_end().to_owned(),
        );
    }
    let mut degraded = |code, message| report.add(Status::Degraded, code, message);
    if cluster.under_min_isr_partitions > 0 {
        let subject = counted(cluster.under_min_isr_partitions, "partition");
        let message = format!("{subject} under min.insync.replicas: writes with acks=all fail.");
        degraded("under_min_isr", message);
    }
    if !cluster.fenced_brokers.is_empty() {
        let subject = named(&cluster.fenced_brokers);
        let message = format!("{subject} fenced: down, unreachable or still starting.");
        degraded("fenced_brokers", message);
    }
    if !cluster.leaving_brokers.is_empty() {
        let subject = named(&cluster.leaving_brokers);
        let message = format!("{subject} shutting down or waiting for a disk that hangs.");
        degraded("leaving_brokers", message);
    }
    if cluster.under_replicated_partitions > 0 {
        let subject = counted(cluster.under_replicated_partitions, "partition");
        degraded("under_replicated", format!("{subject} under-replicated."));
    }
    if cluster.node_count >= VOTERS_MIN && cluster.voter_count < VOTERS_MIN {
        let (voters, nodes) = (cluster.voter_count, cluster.node_count);
        let message =
            format!("The quorum cannot lose a voter: it has only {voters} among {nodes} nodes.");
        degraded("too_few_voters", message);
    }
}

fn assess_storage(storage: StorageFacts, report: &mut Report) {
    let mut degraded = |code, message| report.add(Status::Degraded, code, message);
    if storage.is_disk_full {
        let message = "This broker's disk is full, and it rejects writes. Delete topics or \
                       records, lower retention, or enlarge the disk.";
        degraded("disk_full", message.to_owned());
    }
    if storage.sessions_at_risk > 0 {
        let subject = counted(storage.sessions_at_risk, "stored MQTT session");
        let message = format!(
            "{subject} about to lose unread messages to the retention budget. Raise \
             mqtt.retention.bytes, or delete unused sessions (`highwater session list`)."
        );
        degraded("mqtt_backlog_at_risk", message);
    }
    if storage.offline_replicas > 0 {
        let subject = counted(storage.offline_replicas, "replica");
        let message = format!("{subject} offline on this broker. Its log has the cause.");
        degraded("offline_replicas", message);
    }
    if storage.corrupt_replicas > 0 {
        let subject = counted(storage.corrupt_replicas, "replica");
        let message =
            format!("{subject} corrupt or unreadable on this broker. Its log names the segments.");
        degraded("corrupt_replicas", message);
    }
}

/// Adds the cause for the first MQTT topic among the `rejected` ones.
pub(super) fn assess_mqtt_topics(rejected: &[(String, String)], report: &mut Report) {
    let is_other = |name: &str| [AUDIT_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC].contains(&name);
    if let Some((_, why)) = rejected.iter().find(|(name, _)| !is_other(name)) {
        let why = why.trim_end_matches('.');
        let message = format!(
            "MQTT cannot create a topic that it needs, which this broker's log names: {why}. Check \
             mqtt.num.partitions and default.replication.factor, or delete unused topics."
        );
        report.add(Status::Degraded, "mqtt_topic_missing", message);
    }
}

/// Adds the bridges of this broker that cannot reach their remote brokers.
pub(super) fn assess_bridges(bridges: &BTreeMap<String, BridgeStatus>, report: &mut Report) {
    for (name, bridge) in bridges.iter().filter(|(_, it)| it.is_failing) {
        let (backlog, bound) = (
            bridge.backlog,
            if bridge.is_backlog_exact {
                ""
            } else {
                "at least "
            },
        );
        let message = format!(
            "The MQTT bridge {name} is not connected, and has a backlog of {bound}{backlog} \
             messages. This broker's log has the cause."
        );
        report.add(Status::Degraded, "bridge_down", message);
    }
}

/// `1 partition is`, `2 partitions are`.
fn counted(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun} is"),
        _ => format!("{count} {noun}s are"),
    }
}

/// `Broker 2 is`, `Brokers 2, 3 are`.
fn named(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(BrokerId::to_string).collect();
    match &ids[..] {
        [id] => format!("Broker {id} is"),
        _ => format!("Brokers {} are", ids.join(", ")),
    }
}
