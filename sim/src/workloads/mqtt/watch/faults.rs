//! Attributes each fault to the sessions that depend on its broker.
//!
//! A session depends on the broker of its connection, on the metadata quorum, and on the ISR of its
//! partition of `__mqtt_sessions` and of the partitions with messages. A member of a shared
//! subscription also depends on the other coordinators, one of which dispatches for its group.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_metadata::state::{PRESENCE_TOPIC, RETAINED_TOPIC};

use crate::cluster::{SESSIONS_TOPIC, id_of};
use crate::exec;
use crate::history::{MAPPED_TOPIC_NAME, MQTT_TOPIC_NAME, RECOVERY_TIME};
use crate::run::Run;
use crate::workloads::mqtt::MqttPlan;
use crate::workloads::operators::{ALTER_MIN_ISR, OperatorsPlan};

/// What sessions need a broker for, besides their connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Quorum,
    Messages,
    Coordinator(i32),
}

#[derive(Default)]
struct State {
    observed: Option<Duration>,
    /// When each broker last had each role. Requests may wait for it until they time out.
    roles: BTreeMap<(u8, Role), Duration>,
}

/// Records the faults since the previous call in the history.
pub fn observe(run: &Run) {
    crate::workloads::mqtt::unread::observe(run);
    let state = &mut *run.state::<RefCell<State>>().borrow_mut();
    let now = exec::now();
    let time = state.observed.replace(now).unwrap_or(now)..now;
    let disturbed = run.faults.disturbed_since(&run.cluster, time.start);
    state.roles.retain(|_, at| now <= *at + RECOVERY_TIME);
    let current = roles(run, &disturbed).into_iter();
    state.roles.extend(current.map(|it| (it, now)));
    let has_election = run.faults.had_election_since(time.start)
        && !run
            .faults
            .disturbed_since(&run.cluster, now.saturating_sub(RECOVERY_TIME))
            .is_empty();
    let Some(plan) = run
        .plan
        .get::<MqttPlan>()
        .filter(|_| has_election || !disturbed.is_empty())
    else {
        return;
    };
    let mut history = run.history.borrow_mut();
    let faults = &mut history.mqtt_mut().faults;
    faults.any_broker.record(time.clone());
    for node in &disturbed {
        if state.roles.contains_key(&(*node, Role::Messages)) {
            faults.message_replicas.record(time.clone());
        }
        faults
            .brokers
            .entry(*node)
            .or_default()
            .record(time.clone());
    }
    for client in &plan.clients {
        let own = run
            .cluster
            .partition_of_key(SESSIONS_TOPIC, &client.client_id);
        let is_member = client.subscribe.is_some_and(|it| it.share.is_some());
        let is_needed = |role| match role {
            Role::Coordinator(partition) => is_member || own == Some(partition),
            Role::Quorum | Role::Messages => true,
        };
        // Any broker may get a replica of a topic that has yet to be created.
        let is_on_all_brokers = has_election
            || own.is_none()
            || (state.roles.keys())
                .any(|(node, role)| disturbed.contains(node) && is_needed(*role));
        let session = faults.sessions.entry(client.client_id.clone()).or_default();
        for node in (1..=run.plan.brokers).filter(|it| is_on_all_brokers || disturbed.contains(it))
        {
            session.entry(node).or_default().record(time.clone());
        }
    }
}

/// The current roles of all brokers.
fn roles(run: &Run, disturbed: &BTreeSet<u8>) -> Vec<(u8, Role)> {
    let cluster = &run.cluster;
    let mut voters = cluster.voters();
    if 2 * voters.iter().filter(|it| disturbed.contains(it)).count() < voters.len() {
        voters = Vec::from_iter(cluster.controller());
    }
    let mut roles: Vec<_> = voters.into_iter().map(|it| (it, Role::Quorum)).collect();
    let metadata = cluster.latest_metadata().unwrap_or_default();
    let may_need_all = OperatorsPlan::has(&run.plan, ALTER_MIN_ISR);
    for name in [
        SESSIONS_TOPIC,
        MQTT_TOPIC_NAME,
        MAPPED_TOPIC_NAME,
        RETAINED_TOPIC,
        PRESENCE_TOPIC,
    ] {
        let partitions = metadata
            .topic(name)
            .into_iter()
            .flat_map(|it| &it.partitions);
        for (index, state) in (0..).zip(partitions) {
            let role = match name {
                SESSIONS_TOPIC => Role::Coordinator(index),
                _ => Role::Messages,
            };
            let awaits_replicas = may_need_all
                || state.leader.is_none()
                || state.in_sync.len() < cluster.min_in_sync(name).into();
            let needed = if awaits_replicas {
                &state.replicas
            } else {
                &state.in_sync
            };
            let nodes = (1..=run.plan.brokers).filter(|it| needed.contains(&id_of(*it)));
            roles.extend(nodes.map(|it| (it, role)));
        }
    }
    roles
}
