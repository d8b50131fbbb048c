//! Turns the messages and sessions of another broker into the records of a new cluster (ADR 28).
//!
//! ```text
//!  mqtt.messages:  | retained and queued messages | messages that no session has yet |
//!                          ^     ^                ^
//!                   the queue of a session        the position of every session
//! ```
//! A queue cannot be an offset, because the other broker may have dropped messages from one queue
//! that it has kept in another. So a session lists the offsets of its queue.

use std::borrow::Cow;
use std::rc::Rc;

use highwater_coordinator::machine::Record;
use highwater_coordinator::sessions::imported_session;
use highwater_protocol_mqtt::{Publish, QoS, SubscriptionOptions, topic};
use highwater_record::{BatchBuilder, Flags, HeadersBuilder, MqttFields, NewRecord, StagedBatch};
use highwater_types::{Offset, SessionKey, TopicIdPartition};

use crate::context::bridges::BRIDGE_ID_PREFIX;
use crate::filter::{is_presence, is_replay, topic_filter};
use crate::mapping::offsets::StartOffsets;
use crate::mapping::{as_topic_name, checksum, to_record};
use crate::session::{Reference, Subscription};
use crate::store::format::{Progress, encode_subscription};

/// The length of a queue that leaves room in a snapshot for the session's other state.
pub const QUEUE_MESSAGES_MAX: usize = 150_000;

/// The limit on the topic name, the properties and the payload of a message, as for a client.
const MESSAGE_BYTES_MAX: usize = 48 << 20;

/// A session reads a whole batch for one message of its queue.
const BATCH_BYTES: usize = 16 << 10;

/// The contents of `mqtt.messages` and `__mqtt_sessions`.
#[derive(Debug, Default)]
pub struct MqttState<'a> {
    /// The index of a message is its offset. At most one of each topic name below `position` has
    /// the RETAIN flag.
    pub messages: Vec<ImportedMessage<'a>>,
    /// Subscriptions get the messages from this index on, and earlier ones only from their queue.
    pub position: usize,
    /// Each has another key.
    pub sessions: Vec<ImportedSession<'a>>,
}

/// One record of `mqtt.messages`.
#[derive(Clone, Debug)]
pub struct ImportedMessage<'a> {
    /// Its packet id is ignored.
    pub publish: Publish<'a>,
    /// The publisher's client id, of at most 65,535 bytes.
    pub client_id: String,
    /// The publisher's user name, likewise.
    pub user: Option<&'a str>,
    /// When it expires, in ms since the Unix epoch.
    pub expiry_ms: Option<i64>,
}

/// A stored session without a connection.
#[derive(Clone, Debug)]
pub struct ImportedSession<'a> {
    /// Of at most [`SessionKey::BYTES_MAX`].
    pub key: SessionKey,
    /// The seconds that it has left.
    pub expiry_s: u32,
    /// The packet id of the last message to the client.
    pub last_packet_id: u16,
    /// Filters for which [`can_subscribe`] holds, with their options and subscription identifiers.
    pub subscriptions: Vec<(Cow<'a, str>, SubscriptionOptions, Option<u32>)>,
    /// At most [`QUEUE_MESSAGES_MAX`]. Those with a packet id come first.
    pub queue: Vec<QueuedMessage>,
    /// The client's QoS 2 publishes that await their PUBREL: packet id and index of the message.
    pub unreleased: Vec<(u16, usize)>,
}

/// A message for one session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuedMessage {
    /// The index in [`MqttState::messages`].
    pub index: usize,
    /// The QoS of the delivery.
    pub qos: QoS,
    /// The RETAIN flag of the delivery.
    pub retain: bool,
    /// 0 if it was never sent; otherwise unique in the queue, and the QoS is not 0.
    pub packet_id: u16,
    /// Whether the client has sent its PUBREC.
    pub is_received: bool,
}

/// The client id of the local session of the bridge `name`.
#[must_use]
pub fn bridge_client_id(name: &str) -> String {
    format!("{BRIDGE_ID_PREFIX}{name}")
}

/// Whether a client can connect with `client_id`.
#[must_use]
pub fn can_connect(client_id: &str) -> bool {
    SessionKey::is_client_id(client_id)
        && !client_id.starts_with(BRIDGE_ID_PREFIX)
        && !highwater_types::SiteKey::is_client_id(client_id)
}

/// Whether `filter` is valid, and has no meaning that is specific to Highwater.
#[must_use]
pub fn can_subscribe(filter: &str) -> bool {
    topic::is_valid_filter(filter)
        && !is_replay(filter)
        && !is_replay(topic_filter(filter))
        && !is_presence(topic_filter(filter))
}

/// Whether subscribers can get `publish` from the log.
#[must_use]
pub fn can_store(publish: &Publish<'_>) -> bool {
    let len = publish.topic.len() + publish.properties.as_bytes().len() + publish.payload.len();
    as_topic_name(publish.topic.as_bytes()).is_some()
        && !is_presence(publish.topic)
        && len <= MESSAGE_BYTES_MAX
}

impl MqttState<'_> {
    /// The batches of the messages, in order. Retention counts from `now_ms`.
    pub fn message_batches(&self, now_ms: i64) -> impl Iterator<Item = StagedBatch> {
        let (mut messages, mut headers) = (self.messages.iter(), HeadersBuilder::default());
        std::iter::from_fn(move || {
            let mut batch = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, None, 0);
            while batch.len() < BATCH_BYTES
                && let Some(message) = messages.next()
            {
                let publish = &message.publish;
                assert!(can_store(publish), "the message to {:?}", publish.topic);
                let fields = MqttFields {
                    client_id: Some(message.client_id.as_bytes()),
                    user: message.user.map(str::as_bytes),
                    expiry_ms: message.expiry_ms,
                    ..to_record(publish, now_ms, &mut headers)
                };
                let record = NewRecord {
                    timestamp: now_ms,
                    key: Some(publish.topic.as_bytes()),
                    value: Some(publish.payload),
                    headers: headers.finish(),
                };
                batch.push_mqtt(&record, &fields);
            }
            (!batch.is_empty()).then(|| batch.finish())
        })
    }

    /// The records of the session at `index`, if the messages are in `partition`.
    #[must_use]
    pub fn session_records(
        &self,
        index: usize,
        partition: TopicIdPartition,
        now_ms: i64,
    ) -> Vec<Record> {
        let session = &self.sessions[index];
        let checksum_of = |index: usize| {
            let publish = &self.messages[index].publish;
            checksum(publish.topic, publish.payload)
        };
        let reference = |queued: &QueuedMessage| Reference {
            packet_id: queued.packet_id,
            qos: queued.qos,
            retain: queued.retain,
            partition,
            offset: Offset(queued.index as u64),
            checksum: match queued.packet_id {
                0 => 0,
                _ => checksum_of(queued.index),
            },
            ticket: None,
        };
        let queue = &session.queue;
        assert!(
            queue.len() <= QUEUE_MESSAGES_MAX,
            "{} messages",
            queue.len()
        );
        assert!(queue.is_sorted_by_key(|queued| queued.packet_id == 0));
        let mut progress = Progress {
            positions: StartOffsets::from_iter([(partition, Offset(self.position as u64))]),
            last_packet_id: session.last_packet_id,
            in_flight: queue
                .iter()
                .map(|queued| (reference(queued), queued.is_received))
                .collect(),
            ..Progress::default()
        };
        for (packet_id, index) in &session.unreleased {
            progress.ledger.add_stored(*packet_id, checksum_of(*index));
        }
        let mut subscriptions = Vec::new();
        for (filter, options, id) in &session.subscriptions {
            let subscription = if topic::is_shared(filter) {
                // A member id must differ from the others of its session, and of its group.
                let owner = (index as u64 + 1) << 32;
                Subscription::of_member((*options, *id), owner | subscriptions.len() as u64)
            } else {
                Subscription::of_log((*options, *id), &Rc::default())
            };
            let value = encode_subscription(&subscription, &progress.positions);
            subscriptions.push((&**filter, value));
        }
        let time = (now_ms, session.expiry_s);
        imported_session(&session.key, time, progress.encode(), &subscriptions)
    }
}
