//! Checks what clients need beyond connections: leaders, a group coordinator, a controller, and
//! the health that the broker reports.

use std::time::{Duration, Instant};

use highwater_client::kafka::{ClientError, Cluster, Connection};
use highwater_protocol_admin::health::Status as Severity;
use highwater_protocol_peer::PeerRejection;

use super::advertised::Entry;
use super::report::{Cause, Role, Section, Status};
use super::route::sentence;
use crate::command::output::count;

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The group whose coordinator is looked up. The lookup does not create it.
const GROUP: &str = "highwater-doctor";

/// Checks the cluster through the bootstrap broker.
pub fn check(entry: &Entry) -> Section {
    let mut section = Section::new(Role::Cluster, &entry.addr);
    let mut connection = entry.connection.lock();
    let cluster = &entry.overview.cluster;
    check_leaders(&mut section, cluster);
    if check_coordinator(&mut section, &mut connection, cluster) {
        check_controller(&mut section, &mut connection, entry.overview.controller);
    }
    section
}

/// Adds a hop for each reason of the broker's health report. This must be the last use of the
/// connection, because Apache Kafka closes it.
pub fn check_health(section: &mut Section, entry: &Entry) {
    let began = Instant::now();
    let response = entry.connection.lock().health();
    let elapsed = began.elapsed();
    let mut skip =
        |why: &str| section.add("health", elapsed, why.to_owned()).status = Status::Skipped;
    let report = match response {
        Ok(Ok(report)) => report,
        Ok(Err(PeerRejection::Denied(_))) => return skip("needs describe on the cluster"),
        Ok(Err(_)) | Err(ClientError::Closed { .. } | ClientError::Broken { .. }) => {
            return skip("not reported by this broker");
        }
        Err(error) => {
            let hop = section.add("health", elapsed, "unknown".to_owned());
            return hop.fail((Cause::RequestFailed, sentence(&error)));
        }
    };
    if let Some(tolerated) = report.tolerated_failures.filter(|_| report.is_healthy()) {
        section.add(
            "health",
            elapsed,
            format!("failures tolerated: {tolerated}"),
        );
    }
    for reason in report.reasons {
        let hop = section.add("health", elapsed, reason.code.clone());
        match reason.severity {
            Severity::Warning => hop.warn((Cause::HealthWarning, reason.to_string())),
            _ => hop.fail((Cause::Unhealthy, reason.to_string())),
        }
    }
}

/// Unlike the health report, this covers leaders that lack the client's listener.
fn check_leaders(section: &mut Section, cluster: &Cluster) {
    let (mut total, mut offline) = (0, Vec::new());
    for topic in cluster.topics.values() {
        for partition in &topic.partitions {
            total += 1;
            if !cluster.brokers.contains_key(&partition.leader) {
                offline.push((&topic.name, partition.index));
            }
        }
    }
    let detail = format!(
        "{} of {} have one",
        total - offline.len() as u64,
        count(total, "partition")
    );
    let hop = section.add("leaders", Duration::ZERO, detail);
    if let Some((topic, index)) = offline.first() {
        let advice = format!(
            "{}, such as {topic}-{index}, cannot be written or read. Start the brokers that hold \
             the replicas (`highwater topic describe {topic}`). If they are up, check that each \
             has a listener with the name of this one.",
            count(offline.len() as u64, "partition")
        );
        hop.fail((Cause::NoLeader, advice));
    } else if total == 0 {
        (hop.status, hop.detail) = (Status::Skipped, "no topic is visible".to_owned());
    }
}

/// Returns whether the connection is still usable.
fn check_coordinator(
    section: &mut Section,
    connection: &mut Connection,
    cluster: &Cluster,
) -> bool {
    let began = Instant::now();
    // FindCoordinator would create the topic.
    let is_safe = cluster.topics.contains_key(OFFSETS_TOPIC);
    let found = is_safe.then(|| connection.group_coordinator(GROUP));
    let hop = section.add("coordinator", began.elapsed(), String::new());
    match found {
        Some(Ok(id)) => hop.detail = format!("broker {id}, for the group {GROUP}"),
        None => {
            hop.status = Status::Skipped;
            hop.detail = format!("{OFFSETS_TOPIC} is unused or not visible");
        }
        Some(Err(error)) if error.is_denied() => {
            hop.status = Status::Skipped;
            hop.detail = format!("needs describe on the group {GROUP}");
        }
        Some(Err(error)) => {
            let advice = format!(
                "{} Consumer groups need a leader for every partition of {OFFSETS_TOPIC}: check \
                 that all brokers are up.",
                sentence(&error)
            );
            hop.detail = "not found".to_owned();
            hop.fail((Cause::NoCoordinator, advice));
            return matches!(error, ClientError::Rejected { .. });
        }
    }
    true
}

/// `listed` is the controller id of Metadata, which is any broker that forwards admin requests.
fn check_controller(section: &mut Section, connection: &mut Connection, listed: i32) {
    let began = Instant::now();
    let quorum = connection.quorum();
    let hop = section.add("controller", began.elapsed(), "none".to_owned());
    let is_hidden = |error: &ClientError| {
        error.is_denied() || matches!(error, ClientError::UnsupportedVersion { .. })
    };
    match quorum {
        Ok(quorum) if quorum.leader >= 0 => hop.detail = format!("node {}", quorum.leader),
        Err(error) if is_hidden(&error) && listed >= 0 => {
            hop.status = Status::Skipped;
            hop.detail = format!("not visible; admin requests go to broker {listed}");
        }
        _ => {
            let advice = "The broker cannot reach a controller, so no topic can be created and no \
                          leader elected. A majority of the voters must be up and reach each other \
                          (cluster.nodes; in Kafka, controller.quorum.voters). See `highwater \
                          cluster status`.";
            hop.fail((Cause::NoController, advice.to_owned()));
        }
    }
}
