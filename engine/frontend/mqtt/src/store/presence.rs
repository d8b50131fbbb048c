//! Turns the coordinator's presence events into the records of `__mqtt_presence`, and lists the
//! clients that are online. Specified in `docs/users/mqtt-reference.md`.

use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::access::{self, Router};
use highwater_coordinator::sessions::{DisconnectReason, PresenceEvent};
use highwater_metadata::mapping::PRESENCE_PREFIX;
use highwater_metadata::state::{NewTopic, PRESENCE_TOPIC, SESSIONS_TOPIC};
use highwater_protocol_mqtt::{ReasonCode, topic};
use highwater_record::{BatchBuilder, Flags, NewRecord};
use highwater_types::{
    OnlineClient, SessionKey, SessionRequest, SessionResponse, TopicIdPartition,
};
use serde::Serialize;

use super::rounds::RoundPublisher;
use super::{SessionStore, handle};
use crate::mapping::as_topic_name;

/// The value of a record, as JSON.
#[derive(Serialize)]
struct PresenceRecord<'a> {
    event: &'static str,
    client_id: &'a str,
    user: &'a str,
    address: &'a str,
    broker: u32,
    /// The coordinator does not keep the time of a connect, so a listed client has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    time: Option<i64>,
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

/// One page of the clients that are online.
pub(crate) struct OnlinePage {
    /// The topic name and the payload for each client.
    pub(crate) messages: Vec<(String, Vec<u8>)>,
    /// The cursor of the next page, `PARTITION/SESSION_KEY`; `None` on the last page.
    pub(crate) next: Option<String>,
}

/// Lists the online clients that match the presence `filter`, from `cursor` on, which is empty at
/// first. After `None`, retry with a backoff.
pub(crate) async fn list_online(
    store: &SessionStore,
    router: &Router,
    filter: &str,
    cursor: &str,
) -> Option<OnlinePage> {
    let sessions = (store.broker.metadata().state().topic(SESSIONS_TOPIC))
        .map(|it| (it.id, it.partitions.len() as u32));
    let (sessions_id, partition_count) = sessions?;
    let ids = filter.split_once('/').map_or("", |(_, ids)| ids);
    let (prefix, partitions) = match ids.find(['+', '#']) {
        None if !ids.is_empty() => {
            let only = store.coordinators.partition(ids)?.partition;
            (ids, only..only + 1)
        }
        // Without the last `/`, because `a/#` also matches `a`.
        wildcard => (
            &ids[..wildcard.unwrap_or(0).saturating_sub(1)],
            0..partition_count,
        ),
    };
    let (partition, first) = match cursor.split_once('/') {
        Some((partition, first)) => (partition.parse().ok()?, first),
        None => (partitions.start, ""),
    };
    let target = TopicIdPartition::new(sessions_id, partition);
    let request = SessionRequest::ListOnline {
        partition,
        prefix: prefix.to_owned(),
    };
    let response = handle::send(router, (target, &SessionKey::from_encoded(first)), request).await;
    let SessionResponse::Online { clients, next } = response else {
        return None;
    };
    Some(OnlinePage {
        messages: clients
            .iter()
            .filter_map(|it| online_message(it, filter))
            .collect(),
        next: match next {
            Some(key) => Some(format!("{partition}/{}", key.as_str())),
            None => (partition + 1 < partitions.end).then(|| format!("{}/", partition + 1)),
        },
    })
}

/// The topic name that the records of `client` have, and its payload, if the name matches `filter`.
fn online_message(client: &OnlineClient, filter: &str) -> Option<(String, Vec<u8>)> {
    let mut name = format!("{PRESENCE_PREFIX}/{}", client.key.client_id());
    if as_topic_name(name.as_bytes()).is_none() {
        name.truncate(PRESENCE_PREFIX.len());
    }
    let record = PresenceRecord {
        event: "connected",
        client_id: client.key.client_id(),
        user: client.key.user(),
        address: &client.address,
        broker: client.broker.0,
        time: None,
        reason: None,
        reason_code: None,
    };
    topic::matches(filter, &name)
        .then(|| (name, serde_json::to_vec(&record).expect("it has no maps")))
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
            time: Some(event.time_ms),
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
