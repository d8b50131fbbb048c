//! The history of the MQTT clients, and the committed content of `mqtt.messages`.

mod bridge;
mod connection;
mod disturbances;
mod lost_range;
mod session;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_mqtt::QoS;
use highwater_timeline::text::joined;
use highwater_timeline::{Actor, Subject};

use super::check::presence_records::PresenceLog;
use crate::history::{MQTT_TOPIC, ReadRecord, TopicPartition};

pub use bridge::{BridgeHistory, Forwarded};
pub use connection::{Connection, DRIFT_MAX, End, KEEP_ALIVE};
pub use disturbances::{Disturbances, Faults};
pub use lost_range::LostRange;
pub use session::{Arrival, Delivery, Request, Session, Subscription};

/// Everything that the MQTT clients of one run sent and observed. Messages, connections and
/// sessions are identified by their index.
#[derive(Debug, Default)]
pub struct MqttHistory {
    /// Every message that subscribers may receive. Those of one connection are in publish order,
    /// except that its will comes first.
    pub messages: Vec<Message>,
    /// Every connection, in the order of the CONNECT packets.
    pub connections: Vec<Connection>,
    /// Every session, in the order of the first CONNACK packets.
    pub sessions: Vec<Session>,
    /// What the remote broker of the bridge saw.
    pub bridge: BridgeHistory,
    /// When faults affected each broker and session.
    pub faults: Faults,
    /// The ranges that cannot be judged, by partition and time of the loss.
    pub lost: BTreeMap<(TopicPartition, Duration), LostRange>,
    /// When a partition of `__mqtt_sessions` got a new leader epoch, with or without a fault. If it
    /// has many segments, the change lasts until it can have been loaded.
    pub coordinator_changes: Disturbances,
    /// When a broker of a cluster was drained or stopping, by its number and incarnation.
    pub drains: BTreeMap<(u8, u64), Disturbances>,
    /// `mqtt.drain.will.grace.seconds`.
    pub will_grace: Duration,
    /// `mqtt.queue.qos0.messages`.
    pub queues_qos0: bool,
    /// Whether retention deletes no message that a stored session, a shared subscription or a bridge
    /// waits for.
    pub keeps_unread: bool,
    /// The client ids and shared subscriptions that `mqtt.max.unread.bytes` has ended, and when health
    /// first named each. It may end them again.
    pub ended_by_limit: BTreeMap<String, Duration>,
    /// The expiry interval of the messages that have one, in seconds.
    pub message_expiry_s: u32,
    /// An upper bound of the error with which the brokers' wall clocks measure an interval.
    pub clock_error: Duration,
    /// Whether the run has a single broker.
    pub is_single_node: bool,
    /// Whether topics move between partitions during the run.
    pub has_routing_changes: bool,
    /// The committed messages of each partition.
    pub logs: BTreeMap<TopicPartition, CommittedLog>,
    /// The committed presence records.
    pub presence: PresenceLog,
    by_identity: BTreeMap<Bytes, usize>,
}

/// An application message.
#[derive(Clone, Debug)]
pub struct Message {
    /// The MQTT topic.
    pub topic: &'static str,
    /// The payload. It is unique within the run, or empty for at most one message of each topic.
    pub payload: Bytes,
    /// The QoS.
    pub qos: QoS,
    /// The retain flag.
    pub retain: bool,
    /// The MQTT 5 properties.
    pub properties: MessageProperties,
    /// The sender.
    pub origin: Origin,
    /// The partition that must store the message. With routing changes, it is known only once the
    /// message is committed.
    pub partition: TopicPartition,
    /// When the message was created. No broker had it earlier.
    pub sent: Duration,
    /// Whether a broker told the MQTT publisher that the message is committed.
    pub is_acked: bool,
    /// Whether a later connection of the session sent the message again, which only QoS 2 does.
    pub is_resent: bool,
    /// Whether a limit has rejected the last attempt to publish the message.
    pub rejection: Rejection,
    /// The offset, and when the simulator first saw it below a high watermark.
    pub committed: Option<(i64, Duration)>,
}

/// What a publisher knows about a rejection of its message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// No limit has rejected it.
    None,
    /// The connection ended without a response while a limit was reached.
    Possible,
    /// A PUBACK or PUBREC has reported it.
    Reported,
}

/// The properties that travel from a publisher to the subscribers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageProperties {
    /// The user properties, in order. Names may repeat.
    pub user: Vec<(String, String)>,
    /// The content type.
    pub content_type: Option<String>,
    /// The response topic.
    pub response_topic: Option<String>,
    /// The correlation data.
    pub correlation_data: Option<Vec<u8>>,
    /// The payload format indicator.
    pub payload_format: Option<u8>,
    /// The message expiry interval in seconds.
    pub expiry_s: Option<u32>,
}

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A PUBLISH on this connection.
    Publish(usize),
    /// The will of this connection.
    Will(usize),
    /// The remote broker of the bridge.
    Bridge,
    /// A Kafka producer.
    Kafka,
}

/// Everything that was ever committed in a partition, including records that were deleted since.
#[derive(Debug, Default)]
pub struct CommittedLog {
    /// The offset and message of each record that subscribers may receive, in offset order.
    pub messages: Vec<(i64, usize)>,
    /// The timestamp of every record, by offset.
    pub timestamps: BTreeMap<i64, i64>,
    /// The offset after the last known record.
    pub end: i64,
    /// Each increase of the highest log start offset of any replica, and when it was seen.
    pub starts: Vec<(i64, Duration)>,
}

impl CommittedLog {
    /// The highest log start offset that was seen until `at`.
    pub fn start_at(&self, at: Duration) -> i64 {
        let seen = self.starts.iter().rfind(|(_, seen)| *seen <= at);
        seen.map_or(0, |(start, _)| *start)
    }
}

impl MqttHistory {
    /// Adds a message that is about to be sent and returns its index.
    pub fn add(&mut self, message: Message) -> usize {
        let index = self.messages.len();
        let identity = identity(message.topic.as_bytes(), &message.payload);
        let identity = Bytes::copy_from_slice(identity);
        let other = self.by_identity.insert(identity, index);
        assert!(other.is_none(), "{message:?} is not unique");
        self.messages.push(message);
        index
    }

    /// The message that has this topic and payload.
    pub fn find(&self, topic: &[u8], payload: &[u8]) -> Option<usize> {
        let index = *self.by_identity.get(identity(topic, payload))?;
        (self.messages[index].topic.as_bytes() == topic).then_some(index)
    }

    /// The message that a Kafka consumer read from `partition` as `record`, if an MQTT client sent it.
    pub fn published_as(&self, partition: TopicPartition, record: &ReadRecord) -> Option<usize> {
        let index = self.find(record.key.as_ref()?, record.value.as_ref()?)?;
        let is_published = self.messages[index].origin != Origin::Kafka;
        (partition.topic == MQTT_TOPIC && is_published).then_some(index)
    }

    /// Whether `message` was below a log start offset at the time `at`.
    pub fn is_deleted(&self, message: &Message, at: Duration) -> bool {
        let start = self
            .logs
            .get(&message.partition)
            .map(|log| log.start_at(at));
        (message.committed).is_some_and(|(offset, _)| Some(offset) < start)
    }

    /// Whether `message` must outlive retention for a known reader whose subscription has `qos`.
    pub fn is_kept(&self, message: &Message, qos: QoS) -> bool {
        self.keeps_unread && qos.min(message.qos) > QoS::AtMostOnce
    }

    /// Whether `session` outlives all its connections, so that retention knows of it.
    pub fn is_known_reader(&self, session: &Session) -> bool {
        let mut connections = session.connections.iter().map(|it| &self.connections[*it]);
        connections.all(|it| {
            !it.expiry_min().is_zero() && !self.ended_by_limit.contains_key(&it.client_id)
        })
    }

    /// Whether `message` may have expired at the time `at`, by the wall clock of some broker.
    pub fn may_have_expired(&self, message: &Message, at: Duration) -> bool {
        let expiry = message
            .properties
            .expiry_s
            .map(|it| Duration::from_secs(it.into()));
        expiry.is_some_and(|expiry| message.sent + expiry <= at + self.clock_error)
    }

    /// The connection that sent `message`, if an MQTT client did.
    pub fn sender(&self, message: &Message) -> Option<&Connection> {
        match message.origin {
            Origin::Publish(index) | Origin::Will(index) => Some(&self.connections[index]),
            Origin::Bridge | Origin::Kafka => None,
        }
    }
}

impl std::fmt::Display for Message {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let prefix = self.payload.split(|byte| *byte == b':').next();
        let name = String::from_utf8_lossy(prefix.unwrap_or_default());
        let retained = if self.retain { ", retained" } else { "" };
        let (topic, qos, partition) = (self.topic, self.qos.level(), self.partition);
        write!(f, "{name:?} on {topic} (QoS {qos}{retained}, {partition}")?;
        match self.committed {
            Some((offset, _)) => write!(f, " offset {offset})"),
            None => write!(f, ")"),
        }
    }
}

/// What distinguishes a message from all others.
fn identity<'a>(topic: &'a [u8], payload: &'a [u8]) -> &'a [u8] {
    if payload.is_empty() { topic } else { payload }
}

impl From<&Message> for Subject {
    fn from(message: &Message) -> Self {
        Self::from(message.partition).value(identity(message.topic.as_bytes(), &message.payload))
    }
}

impl From<&Connection> for Subject {
    fn from(connection: &Connection) -> Self {
        Actor::Session(connection.client_id.clone()).into()
    }
}

impl std::fmt::Display for MessageProperties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let user = self
            .user
            .iter()
            .map(|(name, value)| format!("user property {name}={value}"));
        let others = [
            self.content_type
                .as_ref()
                .map(|it| format!("content type {it}")),
            self.response_topic
                .as_ref()
                .map(|it| format!("response topic {it}")),
            self.correlation_data
                .as_ref()
                .map(|it| format!("correlation data {}", it.escape_ascii())),
            self.payload_format.map(|it| format!("payload format {it}")),
            self.expiry_s.map(|it| format!("expiry {it} s")),
        ];
        write!(
            f,
            "the properties [{}]",
            joined(user.chain(others.into_iter().flatten()))
        )
    }
}
