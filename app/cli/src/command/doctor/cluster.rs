//! Checks what clients need beyond connections: leaders, a group coordinator and a controller.

use std::time::{Duration, Instant};

use highwater_client::kafka::{ClientError, Cluster, Connection};

use super::advertised::Entry;
use super::report::{Cause, Role, Section, Status};
use super::route::sentence;
use crate::command::output::{count, list};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The group whose coordinator is looked up. The lookup does not create it.
const GROUP: &str = "highwater-doctor";

/// Checks the cluster through the bootstrap broker.
pub fn check(entry: &Entry) -> Section {
    let mut section = Section::new(Role::Cluster, &entry.addr);
    let mut connection = entry.connection.lock();
    let cluster = &entry.overview.cluster;
    check_fenced(&mut section, &mut connection);
    check_leaders(&mut section, cluster);
    if check_coordinator(&mut section, &mut connection, cluster) {
        check_controller(&mut section, &mut connection, entry.overview.controller);
    }
    section
}

/// Adds a hop only if a broker is fenced. Not every Kafka version can list such brokers.
fn check_fenced(section: &mut Section, connection: &mut Connection) {
    let began = Instant::now();
    let fenced = connection.fenced_brokers().unwrap_or_default();
    if !fenced.is_empty() {
        let advice = "A fenced broker is down, hung or cut off from the controller. Clients do \
                      not use it, so its address was not checked. Check its process and its log.";
        let hop = section.add(
            "brokers",
            began.elapsed(),
            format!("fenced: {}", list(&fenced)),
        );
        hop.warn((Cause::FencedBroker, advice.to_owned()));
    }
}

fn check_leaders(section: &mut Section, cluster: &Cluster) {
    let (mut total, mut offline, mut under_replicated) = (0, Vec::new(), 0);
    for topic in cluster.topics.values() {
        for partition in &topic.partitions {
            total += 1;
            if !cluster.brokers.contains_key(&partition.leader) {
                offline.push((&topic.name, partition.index));
            }
            under_replicated += u64::from(partition.isr.len() < partition.replicas.len());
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
    } else if under_replicated > 0 {
        let advice = format!(
            "A replica is out of sync in {}: a broker is down or behind. See `highwater cluster \
             status`.",
            count(under_replicated, "partition")
        );
        hop.warn((Cause::UnderReplicated, advice));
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
