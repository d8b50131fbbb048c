//! Random MQTT messages, and their form as MQTT properties and as Kafka headers.

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{Properties, Property, QoS};
use highwater_sim_runtime::{SimRng, chance};
use rand_chacha::rand_core::Rng;

use crate::exec;
use crate::history::{Header, SentRecord, TopicPartition};
use crate::plan::one_of;
use crate::workloads::mqtt::history::{Message, MessageProperties, MqttHistory, Origin, Rejection};

/// The MQTT topics of all messages.
pub(crate) const TOPICS: [&str; 10] = [
    "a", "a/x", "a/y", "a/x/1", "a/y/1", "b/x", "b/y", "b//1", "/a", "$own/x",
];

/// The filters of all subscriptions. Most of them overlap.
pub(super) const FILTERS: [&str; 12] = [
    "#", "a/#", "a/+", "+/x", "a/+/1", "+/+/1", "b/#", "+/+", "a/x", "b/y", "/a", "$own/#",
];

/// The filter of each shared subscription group.
pub(crate) const SHARED_FILTERS: [&str; 3] =
    ["$share/g0/a/#", "$share/g1/a/#", "$share/by-name/a/#"];

/// The topics of the shared subscription groups.
pub(crate) const SHARED_TOPICS: &str = "a/#";

/// The filters that match none of [`SHARED_TOPICS`]. Members of a group use no others, so a
/// message's topic shows whether it came through the group.
pub(super) const UNSHARED_FILTERS: [&str; 4] = ["b/#", "b/y", "/a", "$own/#"];

/// Draws a QoS.
pub(super) fn any_qos(rng: &mut SimRng) -> QoS {
    one_of(rng, &[QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce])
}

impl Message {
    /// A message at QoS 1 without properties. It belongs in the partition that Kafka's Java client
    /// chooses for the key `topic`.
    pub(super) fn new(
        topic: &'static str,
        payload: Bytes,
        origin: Origin,
        partitions: i32,
    ) -> Self {
        let hash = murmur2(topic.as_bytes()) & 0x7fff_ffff;
        Self {
            topic,
            payload,
            qos: QoS::AtLeastOnce,
            retain: false,
            properties: MessageProperties::default(),
            origin,
            partition: TopicPartition::mqtt(hash as i32 % partitions),
            sent: exec::now(),
            is_acked: false,
            is_resent: false,
            rejection: Rejection::None,
            committed: None,
        }
    }
}

impl MessageProperties {
    /// Draws properties for a message whose payload is ASCII.
    pub(super) fn draw(rng: &mut SimRng, expiry_s: u32) -> Self {
        if chance(rng, 500) {
            return Self::default();
        }
        let count = rng.next_u64() % 4;
        let user = |nth| {
            let name = one_of(rng, &["k", "k", "größe", "mqtt.qos"]);
            (name.to_owned(), "v".repeat(nth as usize))
        };
        Self {
            user: (0..count).map(user).collect(),
            content_type: chance(rng, 300).then(|| "text/plain".to_owned()),
            response_topic: chance(rng, 300).then(|| one_of(rng, &TOPICS).to_owned()),
            correlation_data: chance(rng, 300).then(|| vec![0xff, 0, rng.next_u64() as u8]),
            payload_format: chance(rng, 300).then_some(1),
            expiry_s: chance(rng, 300).then_some(expiry_s),
        }
    }

    /// Appends the properties in their MQTT 5 encoding.
    pub(super) fn encode(&self, out: &mut BytesMut) {
        let user = self.user.iter();
        let user = user.map(|(name, value)| Property::UserProperty(name, value));
        let others = [
            self.content_type.as_deref().map(Property::ContentType),
            self.response_topic.as_deref().map(Property::ResponseTopic),
            (self.correlation_data.as_deref()).map(Property::CorrelationData),
            self.payload_format.map(Property::PayloadFormatIndicator),
            self.expiry_s.map(Property::MessageExpiryInterval),
        ];
        let all = user.chain(others.into_iter().flatten());
        all.for_each(|property| property.encode(out));
    }

    /// Collects the message properties of a received PUBLISH.
    pub(super) fn decode(properties: Properties<'_>) -> Self {
        let mut all = Self::default();
        for property in properties {
            match property {
                // `check::replay` checks these.
                Property::UserProperty(name, _) if name.starts_with("$replay.") => {}
                Property::UserProperty(highwater_record::ClusterPath::HEADER, _) => {}
                Property::UserProperty(name, value) => all.user.push((name.into(), value.into())),
                Property::ContentType(text) => all.content_type = Some(text.into()),
                Property::ResponseTopic(topic) => all.response_topic = Some(topic.into()),
                Property::CorrelationData(data) => all.correlation_data = Some(data.into()),
                Property::PayloadFormatIndicator(format) => all.payload_format = Some(format),
                Property::MessageExpiryInterval(left) => all.expiry_s = Some(left),
                _ => {}
            }
        }
        all
    }
}

/// The Kafka headers of `message` in a record with `timestamp`: the user properties, then the
/// reserved headers.
pub(crate) fn kafka_headers(message: &Message, client_id: &str, timestamp: i64) -> Vec<Header> {
    let properties = &message.properties;
    let user = properties.user.iter().map(|(name, value)| {
        let name = match name.strip_prefix("mqtt.") {
            Some(rest) => format!("mqtt.escaped.{rest}"),
            None => name.clone(),
        };
        (name, Some(Bytes::from(value.clone())))
    });
    let number = |number: i64| Bytes::from(number.to_string());
    let text = |text: &Option<String>| text.clone().map(Bytes::from);
    let deadline = |expiry_s: u32| number(timestamp + 1_000 * i64::from(expiry_s));
    let correlation_data = properties.correlation_data.clone().map(Bytes::from);
    let format = properties.payload_format.map(i64::from);
    let reserved = [
        ("mqtt.qos", Some(number(message.qos.level().into()))),
        ("mqtt.retain", message.retain.then(|| number(1))),
        ("mqtt.client-id", Some(Bytes::from(client_id.to_owned()))),
        ("mqtt.content-type", text(&properties.content_type)),
        ("mqtt.response-topic", text(&properties.response_topic)),
        ("mqtt.correlation-data", correlation_data),
        ("mqtt.payload-format", format.map(number)),
        ("mqtt.expiry", properties.expiry_s.map(deadline)),
    ];
    let reserved = reserved.into_iter();
    let reserved = reserved.filter_map(|(name, value)| Some((name.to_owned(), Some(value?))));
    user.chain(reserved).collect()
}

/// Gives a Kafka record for `partition` an MQTT topic as its key and properties as its headers, and
/// adds it to the messages that subscribers expect. Some records get a key that is not a topic
/// name instead; subscribers must not receive those.
pub(crate) fn address_record(
    record: &mut SentRecord,
    partition: TopicPartition,
    history: &mut MqttHistory,
    rng: &mut SimRng,
) {
    if chance(rng, 100) {
        let keys: [Option<&[u8]>; 5] = [
            None,
            Some(b"a/\n"),
            Some(b""),
            Some(b"a/+"),
            Some(b"a/\xff"),
        ];
        record.key = one_of(rng, &keys).map(Bytes::from_static);
        return;
    }
    let topic = match one_of(rng, &TOPICS) {
        // The record would be a message only while the rules map its key to `mqtt.messages`.
        topic if history.has_routing_changes && super::routing::may_be_mapped(topic) => TOPICS[0],
        topic => topic,
    };
    record.key = Some(Bytes::from_static(topic.as_bytes()));
    let payload = record.value.clone().unwrap_or_default();
    let mut message = Message::new(topic, payload, Origin::Kafka, 1);
    // Any key may be in any partition.
    message.partition = partition;
    if chance(rng, 500) {
        message.qos = any_qos(rng);
        message.retain = chance(rng, 30);
        message.properties = MessageProperties::draw(rng, history.message_expiry_s);
        // The record encoder cannot write duplicate names.
        message.properties.user.truncate(1);
        // The client id is forged, and must not affect no-local subscriptions. The header that the
        // record may already have is not UTF-8, so it does not become a user property.
        let headers = kafka_headers(&message, "device1", record.timestamp);
        record.headers.extend(headers);
    }
    history.add(message);
}

/// The key hash of Kafka's Java client. It shares no code with the engine.
fn murmur2(key: &[u8]) -> u32 {
    const M: u32 = 0x5bd1_e995;
    let word = |bytes: &[u8]| {
        let bytes = bytes.iter().rev();
        bytes.fold(0, |word, byte| word << 8 | u32::from(*byte))
    };
    let hash = key
        .chunks(4)
        .fold(0x9747_b28c ^ key.len() as u32, |hash, chunk| {
            if chunk.len() < 4 {
                return (hash ^ word(chunk)).wrapping_mul(M);
            }
            let mixed = word(chunk).wrapping_mul(M);
            hash.wrapping_mul(M) ^ (mixed ^ mixed >> 24).wrapping_mul(M)
        });
    let hash = (hash ^ hash >> 13).wrapping_mul(M);
    hash ^ hash >> 15
}
