//! The MQTT workload: starts the clients, and checks that they make progress after the faults end.

mod client;
mod connection;
mod drains;
mod message;
mod presence;
mod publisher;
mod remote_broker;
mod replays;
mod routing;
mod session_list;
mod subscriber;

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::{QoS, Version};

use self::client::MqttClient;
use super::plan::{MqttClientPlan, PublishPlan, SubscribePlan};
use super::{MqttPlan, check};
use crate::cluster::SESSIONS_TOPIC;
use crate::cluster::process::setting;
use crate::exec;
use crate::history::Failure;
use crate::run::{Phase, Run};
use crate::workloads::mqtt;

pub(crate) use drains::observe_drains;
pub(crate) use message::address_record;
pub(crate) use message::{SHARED_FILTERS, SHARED_TOPICS, TOPICS, kafka_headers};

/// The time between two reads of the committed logs.
const OBSERVE_INTERVAL: Duration = Duration::from_millis(20);

/// Timeout for each step of [`finish`].
const FINISH_LIMIT: Duration = Duration::from_secs(30);

/// The time in which a coordinator reads one segment from a slow simulated disk, with a margin.
const SEGMENT_LOAD_TIME: Duration = Duration::from_millis(70);

/// The number of segments whose load [`crate::history::RECOVERY_TIME`] includes.
const USUAL_SEGMENTS_MAX: usize = 50;

/// Starts the MQTT clients of the plan.
pub(super) fn start(run: &Rc<Run>, plan: &MqttPlan) {
    {
        let mut history = run.history.borrow_mut();
        let history = history.mqtt_mut();
        // Kafka producers set deadlines by the virtual time.
        let (behind_ms, ahead_ms) = run.plan.clock_errors_ms();
        history.clock_error = Duration::from_millis((behind_ms.max(0) + ahead_ms.max(0)) as u64);
        history.will_grace = Duration::from_secs(setting(&run.plan, mqtt::plan::WILL_GRACE));
        history.queues_qos0 = run.plan.enables(mqtt::plan::QUEUE_QOS0);
        history.keeps_unread = mqtt::unread::keeps_unread(&run.plan);
        history.message_expiry_s = plan.message_expiry_s;
        history.has_routing_changes = plan.routing_pause_max.is_some();
        history.is_single_node = run.cluster.is_single_node();
    }
    if let Some(pause_max) = plan.routing_pause_max {
        run.spawn(
            routing::NAME.to_owned(),
            routing::run(Rc::clone(run), pause_max),
        );
    }
    if let Some(time_max) = plan.drain_time_max.filter(|_| run.plan.brokers > 1) {
        run.spawn(
            drains::NAME.to_owned(),
            drains::run(Rc::clone(run), time_max),
        );
    }
    if let Some(bridge) = plan.bridge {
        remote_broker::start(run, bridge);
    }
    presence::start(run);
    for (number, client) in plan.clients.iter().enumerate() {
        MqttClient::spawn(run, format!("mqtt{number}"), client.clone());
    }
    let run = Rc::clone(run);
    exec::spawn(async move {
        let mut epochs = None;
        while run.phase.get() != Phase::Done {
            mqtt::watch::observe(&run);
            check::presence_records::observe(&run);
            mqtt::watch::observe_cuts(&run);
            mqtt::watch::faults::observe(&run);
            observe_drains(&run);
            observe_coordinators(&run, &mut epochs);
            exec::sleep(OBSERVE_INTERVAL).await;
        }
    });
}

/// Records a change of the leader `epochs` of `__mqtt_sessions`, whose sum is kept between calls.
fn observe_coordinators(run: &Run, epochs: &mut Option<u32>) {
    let metadata = run.cluster.latest_metadata();
    let Some(topic) = metadata.as_ref().and_then(|it| it.topic(SESSIONS_TOPIC)) else {
        return;
    };
    let sum = topic.partitions.iter().map(|it| it.leader_epoch.0).sum();
    if epochs.replace(sum).is_some_and(|before| before != sum) {
        let mut history = run.history.borrow_mut();
        let changes = &mut history.mqtt_mut().coordinator_changes;
        changes.record(exec::now()..exec::now() + extra_load_time(run));
    }
}

/// How much longer than usual a new coordinator may need to load its partition. Only the simulator
/// allows segments so small that `__mqtt_sessions` has hundreds of them.
fn extra_load_time(run: &Run) -> Duration {
    let mut segments_max = 0;
    for (_, broker) in run.cluster.brokers() {
        let catalog = broker.catalog();
        let topic = catalog.named(SESSIONS_TOPIC).into_iter();
        for partition in topic.flat_map(|it| it.online_partitions()) {
            segments_max = segments_max.max(partition.with_log(|log| log.segments().count()));
        }
    }
    SEGMENT_LOAD_TIME * segments_max.saturating_sub(USUAL_SEGMENTS_MAX) as u32
}

/// Waits for takeovers, wills and session expiry. A new client then reads the retained messages and
/// publishes to every topic, and all open connections must catch up.
///
/// # Errors
/// A liveness failure that names what is missing.
pub(crate) async fn finish(run: &Rc<Run>) -> Result<(), Failure> {
    let wait = async |check: &dyn Fn() -> Result<(), Failure>| {
        let failure = exec::wait(FINISH_LIMIT, || check().err()).await;
        failure.map_or(Ok(()), Err)
    };
    wait(&|| check::takeover::check_settled(&run.history.borrow())).await?;
    wait(&|| check::wills::check_published(run)).await?;
    check::wills::check_restarts(run)?;
    check::wills::check_superseded(run)?;
    if run.plan.enables("mqtt.presence.enable") {
        wait(&|| check::presence_records::check(run.history.borrow().mqtt())).await?;
    }
    presence::finish(run).await?;
    session_list::await_expiry(run).await?;
    wait(&|| mqtt::budget::check(run)).await?;
    wait(&|| mqtt::unread::check(run)).await?;
    let last_client_began = exec::now();
    MqttClient::spawn(run, "mqtt-last".to_owned(), last_client());
    let property = "MQTT progress: a new client can subscribe and publish after the faults end";
    wait(&|| {
        if run.busy.borrow().is_empty() {
            Ok(())
        } else {
            Err(Failure::liveness(
                property,
                format!("after {FINISH_LIMIT:?}"),
            ))
        }
    })
    .await?;
    // With a receive maximum of 1, a long backlog takes longer than any fixed limit.
    let records_read = || run.history.borrow().records_read;
    loop {
        let mut before = records_read();
        let result = wait(&|| check::check_caught_up(run, last_client_began)).await;
        if records_read() == before || !result.as_ref().is_err_and(|failure| failure.liveness) {
            return result;
        }
        // The check reads the whole history, so it is not repeated while messages still arrive.
        while records_read() > before {
            before = records_read();
            exec::sleep(Duration::from_secs(1)).await;
        }
    }
}

fn last_client() -> MqttClientPlan {
    MqttClientPlan {
        client_id: "last".to_owned(),
        version: Some(Version::V5),
        node: None,
        lifetime_max: None,
        reconnect_max: Duration::from_millis(200),
        vanishes_after: None,
        has_will: false,
        will_delay: Duration::ZERO,
        session: None,
        publish: Some(PublishPlan {
            qos: Some(QoS::AtLeastOnce),
            window: 1,
            pause_max: Duration::ZERO,
            payload_max: 0,
            retain_permille: 0,
        }),
        subscribe: Some(SubscribePlan {
            to_all: true,
            replays: false,
            share: None,
            receive_max: u16::MAX,
            read_pause_max: Duration::ZERO,
        }),
    }
}

/// The failure for a packet that the MQTT protocol does not allow.
fn protocol_violation(detail: String) -> Failure {
    let property = "MQTT conformance: every packet is well-formed and expected";
    Failure::safety(property, detail)
}
