//! Turns the coordinator's presence events into the records of `__mqtt_presence`. Specified in
//! `docs/users/mqtt-reference.md`.

use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::{Broker, access};
use highwater_coordinator::sessions::{DisconnectReason, PresenceEvent};
use highwater_metadata::state::{NewTopic, PRESENCE_TOPIC};
use highwater_protocol_mqtt::ReasonCode;
use highwater_record::{BatchBuilder, Flags, NewRecord};
use highwater_types::TopicIdPartition;
use serde::Serialize;

use super::rounds::RoundPublisher;

/// The value of a record, as JSON.
#[derive(Serialize)]
struct PresenceRecord<'a> {
    event: &'static str,
    client_id: &'a str,
    user: &'a str,
    address: &'a str,
    broker: u32,
    time: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason_code: Option<u8>,
}

/// Handles `Call::PreparePresence`. After `None`, retry.
pub(super) async fn prepare(
    broker: &Arc<Broker>,
    rounds: &RoundPublisher,
    events: &[PresenceEvent],
) -> Option<(TopicIdPartition, Bytes)> {
    let topic = || Some(broker.metadata().state().topic(PRESENCE_TOPIC)?.id);
    if topic().is_none() {
        access::create_topics(broker, &[new_topic(broker)]).await;
    }
    let target = TopicIdPartition::new(topic()?, 0);
    let producer = rounds.take_producer(broker, target).await?;
    // Without ORIGIN_MQTT, subscribers get the records as those of any exposed topic.
    let mut builder = BatchBuilder::new(Flags(0), 0, Some(producer), 0);
    let mut value = Vec::new();
    for event in events {
        value.clear();
        serde_json::to_writer(&mut value, &PresenceRecord::of(event)).expect("it has no maps");
        builder.push(&NewRecord {
            timestamp: event.time_ms,
            key: Some(event.key.client_id().as_bytes()),
            value: Some(&value),
            headers: &[],
        });
    }
    broker.runtime().mark("mqtt.presence");
    Some((target, access::encode_batch(target, &mut builder.finish())))
}

/// The topic is replicated like `__mqtt_sessions`. The controller adds its other settings.
fn new_topic(broker: &Broker) -> NewTopic {
    let state = broker.metadata().state();
    let live = state.brokers().filter(|it| !it.fenced).count();
    let replicas = live.clamp(
        1,
        broker.settings().mqtt_sessions_topic.replication as usize,
    );
    NewTopic {
        replication: i16::try_from(replicas).unwrap_or(i16::MAX),
        ..NewTopic::named(PRESENCE_TOPIC)
    }
}

impl<'a> PresenceRecord<'a> {
    fn of(event: &'a PresenceEvent) -> Self {
        let (reason, reason_code) = event.reason.map(describe).unzip();
        Self {
            event: reason.map_or("connected", |_| "disconnected"),
            client_id: event.key.client_id(),
            user: event.key.user(),
            address: &event.address,
            broker: event.broker.0,
            time: event.time_ms,
            reason,
            reason_code: reason_code.flatten(),
        }
    }
}

fn describe(reason: DisconnectReason) -> (&'static str, Option<u8>) {
    let name = match reason {
        DisconnectReason::Disconnect => "disconnect",
        DisconnectReason::ConnectionLost => "connection_lost",
        DisconnectReason::Rejected => "rejected",
        DisconnectReason::BrokerLost => "broker_lost",
        DisconnectReason::Closed(code) => match ReasonCode(code) {
            ReasonCode::KEEP_ALIVE_TIMEOUT => "keep_alive_timeout",
            ReasonCode::SESSION_TAKEN_OVER => "taken_over",
            ReasonCode::SERVER_SHUTTING_DOWN => "server_shutdown",
            ReasonCode::USE_ANOTHER_SERVER => "drained",
            _ => return ("closed", Some(code)),
        },
    };
    (name, None)
}
