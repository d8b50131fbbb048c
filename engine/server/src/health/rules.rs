//! The rules of readiness and health: pure functions of [`Facts`].

use std::collections::BTreeSet;

use highwater_broker::{Conflict, ForeignNodes};
use highwater_types::BrokerId;

use super::Status::{self, Degraded, Down, Warning};
use super::facts::{Affected, BrokerFacts, ClusterFacts, Facts, VOTERS_MIN, id_list};
use super::{
    Report, dead_letters, limits, link_backlog, links, remote, retention, security, tls, unmappable,
};
use crate::peer::BrokerHealth;

/// Whether a broker serves clients. Problems of other brokers or of single partitions do not count:
/// a load balancer would otherwise remove every broker at once.
#[must_use]
pub(super) fn assess_readiness(broker: &BrokerFacts) -> Report {
    let mut report = Report::OK;
    let mut down = |code, message: &str| {
        report.add(Down, code, message.to_owned());
    };
    if broker.is_decommissioned {
        return Report::down("decommissioned", "This broker was decommissioned. Stop it.");
    }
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
    if broker.foreign.are_majority {
        assess_conflicts(&broker.foreign, Down, &mut report);
    }
    report
}

fn assess_conflicts(foreign: &ForeignNodes, severity: Status, report: &mut Report) {
    for conflict in BTreeSet::from_iter(foreign.nodes.values()) {
        let nodes = foreign.nodes.iter().filter(|(_, it)| *it == conflict);
        let nodes = Vec::from_iter(nodes.map(|(id, _)| *id));
        let cause = match conflict {
            Conflict::OtherId => {
                "The cluster ids differ, as after a restore or an import on one side"
            }
            Conflict::Recovered => "`highwater cluster recover` was run there without this broker",
            Conflict::NotRecovered => "`highwater cluster recover` was run here without that side",
            Conflict::RecoveredSeparately => {
                "`highwater cluster recover` was run on each side alone"
            }
        };
        let message = format!(
            "{} in another cluster. {cause}. Each side may have records that the other lacks: stop the \
             side that clients must not use, and keep its data directories. See \"Two clusters\" in \
             docs/operators/recovery.md.",
            named(&nodes)
        );
        report
            .add(severity, "cluster_conflict", message)
            .set_brokers(&nodes);
    }
}

/// The health of the cluster and of the broker that collected `facts`.
pub(super) fn assess(facts: &Facts) -> Report {
    let mut report = assess_readiness(&facts.own);
    for reason in report.reasons.iter_mut().filter(|it| it.brokers.is_empty()) {
        reason.set_brokers(&[facts.id]);
    }
    if !facts.own.foreign.are_majority {
        assess_conflicts(&facts.own.foreign, Degraded, &mut report);
    }
    if facts.cluster.lacks_controller {
        let message = "No controller is reachable: a majority of the voters must be up. If their \
                       disks are lost, see `highwater cluster recover --help`.";
        report.add(Down, "no_controller", message.to_owned());
    }
    // The metadata of a broker that is cut off from the controller may be arbitrarily old.
    if !facts.cluster.lacks_controller && !facts.own.is_lease_expired {
        report.tolerated_failures = Some(facts.cluster.tolerated_failures);
        assess_membership(&facts.cluster, &mut report);
        assess_broker_links(facts, &mut report);
        facts.cluster.slow_disks.assess(&mut report);
        assess_partitions(&facts.cluster, &mut report);
        assess_targets(&facts.cluster, &mut report);
        facts.cluster.backups.assess(&mut report);
    }
    assess_disks(facts, &mut report);
    facts.cluster.deletion.assess(&mut report);
    limits::assess(&facts.brokers, &mut report);
    tls::assess(&facts.brokers, &mut report);
    dead_letters::assess(&facts.topics, &mut report);
    unmappable::assess(&facts.topics, &mut report);
    links::assess(&facts.topics, &mut report);
    facts.cluster.sites.assess(&mut report);
    facts.cluster.losses.assess(&mut report);
    for (id, backlog) in &facts.cluster.link_backlogs {
        link_backlog::assess(*id, backlog, &mut report);
    }
    for (id, health) in &facts.brokers {
        assess_broker(*id, health, &mut report);
        retention::assess_space(*id, health, &mut report);
        remote::assess_store(*id, health, &mut report);
    }
    add_affected(
        &mut report,
        (Warning, "security_settings_differ"),
        (&security::differences(&facts.brokers), "security setting"),
        "not the same on all brokers, so a client's rights depend on its broker. Correct the \
         settings files and restart those brokers.",
    );
    report
}

fn assess_membership(cluster: &ClusterFacts, report: &mut Report) {
    let missing = cluster.unknown_nodes.iter().copied();
    let missing = missing.filter(|_| cluster.is_forming()).collect();
    for (code, brokers, predicate) in [
        (
            "fenced_brokers",
            &cluster.fenced_brokers,
            "fenced: down, unreachable or still starting.",
        ),
        (
            "leaving_brokers",
            &cluster.leaving_brokers,
            "shutting down or waiting for a disk that hangs.",
        ),
        (
            "unreachable_brokers",
            &cluster.unreachable_brokers,
            "not fenced, but not responding to this broker. If this persists, check the network \
             between the brokers.",
        ),
        (
            "all_brokers_drained",
            &cluster.drained_brokers,
            "drained, and no other broker is ready for clients. Run `highwater cluster undrain`.",
        ),
        (
            "missing_brokers",
            &missing,
            "in cluster.nodes, but not in the cluster. Start every node, or correct the setting.",
        ),
    ] {
        if !brokers.is_empty() {
            let message = format!("{} {predicate}", named(brokers));
            report.add(Degraded, code, message).set_brokers(brokers);
        }
    }
    if cluster.node_count >= VOTERS_MIN && cluster.voter_count < VOTERS_MIN {
        let (voters, nodes) = (cluster.voter_count, cluster.node_count);
        let message =
            format!("The quorum cannot lose a voter: it has only {voters} among {nodes} nodes.");
        report.add(Degraded, "too_few_voters", message);
    }
}

fn assess_broker_links(facts: &Facts, report: &mut Report) {
    let mut pairs = BTreeSet::new();
    for (id, health) in &facts.brokers {
        pairs.extend(
            health
                .relayed_brokers
                .iter()
                .map(|other| [*id.min(other), *id.max(other)]),
        );
    }
    for pair @ [one, other] in pairs {
        let message = format!(
            "The link between brokers {one} and {other} has failed. Their clients' requests pass \
             through the controller, but the two cannot replicate from each other. Check the network, \
             firewalls and DNS between them."
        );
        report
            .add(Degraded, "broken_link", message)
            .set_brokers(&pair);
    }
}

fn assess_partitions(cluster: &ClusterFacts, report: &mut Report) {
    let offline = match cluster.awaited_brokers.len() {
        0 => "without a leader.".to_owned(),
        count => format!(
            "without a leader, waiting for broker{} {}. No live replica is known to have all \
             acknowledged records. Start these brokers with their previous data directories; \
             if they are permanently lost, \
             `highwater cluster elect TOPIC:PARTITION --unclean` elects a live replica, if there \
             is one, and may lose records.",
            if count == 1 { "" } else { "s" },
            id_list(&cluster.awaited_brokers)
        ),
    };
    let under_min = "under min.insync.replicas: writes with acks=all fail.";
    for (kind, affected, predicate) in [
        ((Down, "offline_partitions"), &cluster.offline, &*offline),
        (
            (Degraded, "under_min_isr"),
            &cluster.under_min_isr,
            under_min,
        ),
        (
            (Degraded, "under_replicated"),
            &cluster.under_replicated,
            "under-replicated.",
        ),
    ] {
        add_affected(report, kind, (affected, "partition"), predicate);
    }
    let factor = cluster.default_replica_count;
    add_affected(
        report,
        (Warning, "low_replication_factor"),
        (&cluster.low_replication, "topic"),
        &format!(
            "below the default replication factor of {factor}. Add replicas with `highwater \
             cluster reassign TOPIC --to BROKERS --replication-factor {factor}`."
        ),
    );
}

fn assess_targets(cluster: &ClusterFacts, report: &mut Report) {
    add_affected(
        report,
        (Warning, "replication_pending"),
        (&cluster.below_target, "partition"),
        "waiting for replicas after a restore or an import. The controller adds them as brokers join.",
    );
    add_affected(
        report,
        (Warning, "replication_needs_brokers"),
        (&cluster.lacking_brokers, "partition"),
        "waiting for more brokers. Add or undrain brokers, or choose a lower replication factor \
         with `highwater cluster reassign`.",
    );
    for (id, gib) in &cluster.shortages {
        let message = format!(
            "Broker {id} gets no restored or imported replicas, because they need up to {gib} GiB \
             of free disk space there. Enlarge its disk, add a broker, or delete topics."
        );
        report
            .add(Degraded, "replication_needs_space", message)
            .set_brokers(&[*id]);
    }
}

fn assess_disks(facts: &Facts, report: &mut Report) {
    let full = facts.brokers.iter().filter(|(_, it)| it.is_disk_full);
    let full: Vec<BrokerId> = full.map(|(id, _)| *id).collect();
    if full.is_empty() {
        return;
    }
    let are_all = full.len() == facts.brokers.len() && facts.cluster.unreachable_brokers.is_empty();
    let severity = if are_all { Down } else { Degraded };
    let message = format!(
        "{} out of disk space and rejecting writes. Delete topics or records, lower retention, or \
         enlarge the disk. The log says how many MiB or inodes must be free.",
        named(&full)
    );
    report
        .add(severity, "disk_full", message)
        .set_brokers(&full);
    // Such a broker rejects writes as a leader, and any failover may make it one.
    if let Some(tolerated) = &mut report.tolerated_failures
        && full.iter().any(|id| facts.cluster.hosts.contains(id))
    {
        tolerated.writes = 0;
    }
}

fn assess_broker(id: BrokerId, health: &BrokerHealth, report: &mut Report) {
    let mut degraded = |code, message| report.add(Degraded, code, message).set_brokers(&[id]);
    if health.sessions_at_risk > 0 {
        let subject = counted(health.sessions_at_risk, "stored MQTT session");
        let message = format!(
            "{subject} about to end or to lose unread messages on broker {id}. Raise mqtt.retention.bytes \
             if you have set it, and otherwise mqtt.max.unread.bytes, or delete unused sessions \
             (`highwater session list`)."
        );
        degraded("mqtt_backlog_at_risk", message);
    }
    if health.exceeds_volume {
        let message = format!(
            "The volume of broker {id} is too small for the MQTT messages that the other replicas keep, \
             so it no longer replicates them. Check that the right volume is mounted, enlarge it, or \
             lower mqtt.retention.bytes on all brokers."
        );
        degraded("volume_too_small", message);
    }
    if health.offline_replicas > 0 {
        let subject = counted(health.offline_replicas, "replica");
        let message = format!("{subject} offline on broker {id}. Its log has the cause.");
        degraded("offline_replicas", message);
    }
    if health.corrupt_replicas > 0 {
        let subject = counted(health.corrupt_replicas, "replica");
        let message =
            format!("{subject} corrupt or unreadable on broker {id}. Its log names the segments.");
        degraded("corrupt_replicas", message);
    }
    if let Some(why) = &health.mqtt_topic_error {
        let message = format!(
            "MQTT cannot create a topic that it needs, which the log of broker {id} names: {}. \
             Check mqtt.num.partitions and default.replication.factor, or delete unused topics.",
            why.trim_end_matches('.')
        );
        degraded("mqtt_topic_missing", message);
    }
    if let Some(cause) = &health.login_hook_failure {
        let message = format!(
            "The login hook of broker {id} is failing, so the clients that it decides on cannot log \
             in. Check the service at login.hook.url."
        );
        let reason = report.add(Degraded, "login_hook_failing", message);
        reason.set_brokers(&[id]);
        reason.cause = Some(cause.clone());
    }
    for bridge in &health.failing_bridges {
        let bound = if bridge.is_backlog_exact {
            ""
        } else {
            "at least "
        };
        let message = format!(
            "The MQTT bridge {} is not connected or is blocked, and has a backlog of {bound}{} messages.",
            bridge.name, bridge.backlog
        );
        let reason = report.add(Degraded, "bridge_down", message);
        reason.set_brokers(&[id]);
        reason.cause = Some(bridge.cause.clone());
    }
}

/// Adds the reason `2 NOUNs are PREDICATE`, unless nothing is affected.
fn add_affected(
    report: &mut Report,
    (severity, code): (Status, &str),
    (affected, noun): (&Affected, &str),
    predicate: &str,
) {
    if affected.count > 0 {
        let message = format!("{} {predicate}", counted(affected.count, noun));
        let reason = report.add(severity, code, message);
        (reason.count, reason.details) = (Some(affected.count), affected.first.clone());
    }
}

/// `1 partition is`, `2 partitions are`.
fn counted(count: u64, noun: &str) -> String {
    match count {
        1 => format!("1 {noun} is"),
        _ => format!("{count} {noun}s are"),
    }
}

/// `Broker 2 is`, `Brokers 2, 3 are`.
fn named(brokers: &[BrokerId]) -> String {
    match brokers {
        [id] => format!("Broker {id} is"),
        _ => format!("Brokers {} are", id_list(brokers)),
    }
}
