//! Maps an MQTT PUBLISH to a record, and a record to a PUBLISH. Specified in `docs/users/mqtt-reference.md`.

use bytes::BytesMut;
use highwater_metadata::settings::MqttSettings;
use highwater_protocol_mqtt::{Properties, Property, Publish, QoS, ReasonCode, topic};
use highwater_record::{ClusterPath, Flags, FrameView, Headers, HeadersBuilder, MqttFields};

/// A user property `mqtt.X` is stored as `mqtt.escaped.X`, so that it cannot forge a field.
const ESCAPED_PREFIX: &[u8] = b"mqtt.escaped.";

/// Only the broker sends user properties with this prefix, so that subscribers can trust them.
pub(crate) const REPLAY_PROPERTY_PREFIX: &str = "$replay.";

/// mosquitto closes a bridge on which a topic name with more levels arrives.
pub(crate) const LEVELS_MAX: usize = 201;

/// libmosquitto needs quadratic time for the properties of a message, and librdkafka rejects more
/// than 100,000 headers.
const USER_PROPERTIES_MAX: usize = 4_096;

/// Whether some subscribers would disconnect because of the depth of the topic `name`.
#[inline]
pub(crate) fn has_too_many_levels(name: &str) -> bool {
    name.len() >= LEVELS_MAX && name.split('/').count() > LEVELS_MAX
}

/// `bytes` as the topic name of a stored message, if subscribers accept it.
#[inline]
pub(crate) fn as_topic_name(bytes: &[u8]) -> Option<&str> {
    topic::as_name(bytes).filter(|name| !is_reserved(name) && !has_too_many_levels(name))
}

/// Checks that clients may publish to the valid topic name `name`.
#[inline]
pub(crate) fn check_name(
    name: &str,
    settings: &MqttSettings,
    is_exposed: impl FnOnce() -> bool,
) -> Result<(), (ReasonCode, &'static str)> {
    if name.len() > settings.topic_bytes_max {
        return Err((
            ReasonCode::TOPIC_NAME_INVALID,
            "the topic name exceeds mqtt.max.topic.bytes",
        ));
    }
    if has_too_many_levels(name) {
        return Err((
            ReasonCode::TOPIC_NAME_INVALID,
            "the topic name has more than 201 levels",
        ));
    }
    if is_reserved(name) {
        return Err((
            ReasonCode::NOT_AUTHORIZED,
            "clients may not publish to $SYS, $share and $replay",
        ));
    }
    // EMQX publishes such a message later, under the rest of the name.
    if name.starts_with("$delayed/") {
        return Err((
            ReasonCode::TOPIC_NAME_INVALID,
            "delayed publishes are not supported",
        ));
    }
    if is_exposed() {
        return Err((
            ReasonCode::NOT_AUTHORIZED,
            "clients may not publish to the names of an exposed Kafka topic",
        ));
    }
    Ok(())
}

/// Checks that subscribers and Kafka consumers accept the `properties` of a PUBLISH or a will.
#[inline]
pub(crate) fn check_properties(
    properties: Properties<'_>,
) -> Result<(), (ReasonCode, &'static str)> {
    let is_user = |it: &Property<'_>| matches!(it, Property::UserProperty(..));
    if properties.as_bytes().len() > USER_PROPERTIES_MAX
        && properties.into_iter().filter(is_user).count() > USER_PROPERTIES_MAX
    {
        return Err((
            ReasonCode::QUOTA_EXCEEDED,
            "the message has more than 4,096 user properties",
        ));
    }
    Ok(())
}

/// `bytes` as the text of a property. MQTT allows U+FEFF, but paho-mqtt fails to decode the packet.
fn as_property_text(bytes: &[u8]) -> Option<&str> {
    topic::as_string(bytes).filter(|text| !text.contains('\u{feff}'))
}

/// Whether only the broker may publish to `name`. A mosquitto bridge reports its state under `$SYS`.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.starts_with('$')
        && matches!(name.split('/').next(), Some("$SYS" | "$share" | "$replay"))
        && !topic::matches("$SYS/broker/connection/+/state", name)
}

/// Returns the MQTT fields of `publish`, received at `now_ms`, and writes its user properties to
/// `headers`. The caller adds the client id.
pub(crate) fn to_record<'a>(
    publish: &Publish<'a>,
    now_ms: i64,
    headers: &mut HeadersBuilder,
) -> MqttFields<'a> {
    let mut fields = MqttFields {
        qos: publish.qos.level(),
        retain: publish.retain,
        ..MqttFields::default()
    };
    headers.start(&[]);
    for property in publish.properties {
        match property {
            Property::UserProperty(name, value) => {
                match name.as_bytes().strip_prefix(MqttFields::HEADER_PREFIX) {
                    Some(rest) => headers.push(&[ESCAPED_PREFIX, rest], value.as_bytes()),
                    None => headers.push(&[name.as_bytes()], value.as_bytes()),
                }
            }
            Property::PayloadFormatIndicator(format) => fields.payload_format = Some(format.min(1)),
            Property::MessageExpiryInterval(seconds) => {
                fields.expiry_ms = Some(now_ms.saturating_add(i64::from(seconds) * 1_000));
            }
            Property::ContentType(text) => fields.content_type = Some(text.as_bytes()),
            Property::ResponseTopic(name) => fields.response_topic = Some(name.as_bytes()),
            Property::CorrelationData(data) => fields.correlation_data = Some(data),
            // Topic aliases and the will delay belong to the connection.
            _ => {}
        }
    }
    fields
}

/// The seconds that remain until `expiry_ms`, rounded up; `None` once that time has passed.
///
/// Source: MQTT 5, 3.3.2.3.3.
pub(crate) fn remaining_seconds(expiry_ms: i64, now_ms: i64) -> Option<u32> {
    let remaining_ms = u64::try_from(expiry_ms.checked_sub(now_ms)?).ok()?;
    Some(remaining_ms.div_ceil(1_000).try_into().unwrap_or(u32::MAX))
}

/// Whether the message expiry interval of `message` has passed.
pub(crate) fn has_expired(broker: &highwater_broker::Broker, message: &Message<'_>) -> bool {
    let now_ms = || broker.peer_clocks().time_for(message.timestamp);
    message
        .fields
        .expiry_ms
        .is_some_and(|at| remaining_seconds(at, now_ms()).is_none())
}

/// The CRC-32C of a message's topic name and payload, by which a stored session recognizes it.
pub(crate) fn checksum(topic: &str, payload: &[u8]) -> u32 {
    ClusterPath::checksum_of(topic.as_bytes(), payload)
}

/// A record as an MQTT message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Message<'a> {
    pub(crate) topic: &'a str,
    pub(crate) payload: &'a [u8],
    pub(crate) fields: MqttFields<'a>,
    /// The record's timestamp, in ms since the Unix epoch.
    pub(crate) timestamp: i64,
    /// The record's header block.
    pub(crate) headers: &'a [u8],
    /// Whether a Kafka client produced the record.
    pub(crate) is_from_kafka: bool,
    /// Whether it is older than the link that has mirrored it. Only a replay gets it.
    pub(crate) is_backlog: bool,
}

impl<'a> Message<'a> {
    /// Returns `None` if it has no payload, or the key is not a topic name that a client may use.
    pub(crate) fn from_record(frame: &FrameView<'a>) -> Option<Self> {
        Some(Self {
            topic: as_topic_name(frame.key?)?,
            payload: Self::payload_of(frame)?,
            fields: frame
                .mqtt()
                .unwrap_or_else(|| MqttFields::from_headers(frame.headers)),
            headers: frame.headers,
            timestamp: frame.timestamp,
            is_from_kafka: !frame.flags.has(Flags::ORIGIN_MQTT),
            is_backlog: frame.flags.has(Flags::BACKLOG),
        })
    }

    /// The value of `frame`. A Kafka producer's tombstone with `mqtt.retain=1` is an empty message, which
    /// clears the retained one.
    #[inline]
    pub(crate) fn payload_of(frame: &FrameView<'a>) -> Option<&'a [u8]> {
        frame.value.or_else(|| {
            let is_from_kafka = !frame.flags.has(Flags::ORIGIN_MQTT);
            (is_from_kafka && MqttFields::from_headers(frame.headers).retain).then_some(b"")
        })
    }

    /// A record of an exposed Kafka topic, under the name `topic`. Returns `None` if the value is
    /// null.
    pub(crate) fn exposed(frame: &FrameView<'a>, topic: &'a str) -> Option<Self> {
        Some(Self {
            topic,
            payload: frame.value?,
            fields: MqttFields {
                retain: false,
                ..MqttFields::from_headers(frame.headers)
            },
            headers: frame.headers,
            timestamp: frame.timestamp,
            is_from_kafka: true,
            is_backlog: frame.flags.has(Flags::BACKLOG),
        })
    }

    pub(crate) fn qos(&self) -> QoS {
        QoS::from_level(self.fields.qos).expect("both decoders check the QoS")
    }

    /// The headers that stand for user properties, with their stored names.
    pub(crate) fn user_headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        Headers::new(self.headers).filter(|(name, _)| {
            !name.starts_with(MqttFields::HEADER_PREFIX) || name.starts_with(ESCAPED_PREFIX)
        })
    }

    /// Appends the properties that are the same for every subscriber. Returns the number of headers
    /// that cannot be user properties.
    pub(crate) fn put_properties(&self, out: &mut BytesMut) -> u64 {
        let fields = &self.fields;
        // A subscriber may reject a payload that is not what the indicator says (3.3.2.3.2).
        let is_true = |format: &u8| *format == 0 || str::from_utf8(self.payload).is_ok();
        let response_topic = fields
            .response_topic
            .filter(|it| topic::as_name(it).is_some());
        let properties = [
            (fields.payload_format.filter(is_true)).map(Property::PayloadFormatIndicator),
            (fields.content_type.and_then(as_property_text)).map(Property::ContentType),
            (response_topic.and_then(as_property_text)).map(Property::ResponseTopic),
            fields.correlation_data.map(Property::CorrelationData),
        ];
        properties.iter().flatten().for_each(|it| it.encode(out));
        self.visit_user_properties(|name, value| Property::UserProperty(name, value).encode(out))
    }

    /// Passes the user properties that a subscriber gets to `visit`. Returns the number of headers that
    /// cannot be one.
    pub(crate) fn visit_user_properties(&self, mut visit: impl FnMut(&str, &str)) -> u64 {
        let (mut kept, mut dropped) = (0, 0);
        for (name, value) in self.user_headers() {
            let restored = (name.strip_prefix(ESCAPED_PREFIX))
                .map(|rest| [MqttFields::HEADER_PREFIX, rest].concat());
            let name = as_property_text(restored.as_deref().unwrap_or(name));
            let name = name.filter(|it| !it.starts_with(REPLAY_PROPERTY_PREFIX));
            match name.zip(value.and_then(as_property_text)) {
                Some((name, value)) if kept < USER_PROPERTIES_MAX => {
                    visit(name, value);
                    kept += 1;
                }
                _ => dropped += 1,
            }
        }
        dropped
    }
}

/// Encodes `properties` into a new buffer, for [`Properties::from_encoded`].
pub(crate) fn encode_properties<'a>(
    properties: impl IntoIterator<Item = Property<'a>>,
) -> BytesMut {
    let mut out = BytesMut::new();
    properties.into_iter().for_each(|it| it.encode(&mut out));
    out
}

/// A PUBLISH that outlives the packet that it came in.
#[derive(Debug)]
pub(crate) struct OwnedPublish {
    pub(crate) topic: Box<str>,
    pub(crate) properties: Box<[u8]>,
    pub(crate) payload: Box<[u8]>,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
}

impl Default for OwnedPublish {
    fn default() -> Self {
        Self {
            topic: Box::default(),
            properties: Box::default(),
            payload: Box::default(),
            qos: QoS::AtMostOnce,
            retain: false,
        }
    }
}

impl OwnedPublish {
    pub(crate) fn new(publish: &Publish<'_>) -> Self {
        Self {
            topic: publish.topic.into(),
            properties: publish.properties.as_bytes().into(),
            payload: publish.payload.into(),
            qos: publish.qos,
            retain: publish.retain,
        }
    }

    pub(crate) fn as_publish(&self) -> Publish<'_> {
        Publish {
            dup: false,
            qos: self.qos,
            retain: self.retain,
            topic: &self.topic,
            packet_id: 0,
            properties: Properties::from_encoded(&self.properties),
            payload: &self.payload,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties_of(fields: MqttFields<'_>, headers: &[u8]) -> (BytesMut, u64) {
        let message = Message {
            topic: "t",
            payload: b"",
            fields,
            headers,
            timestamp: 0,
            is_from_kafka: false,
            is_backlog: false,
        };
        let mut out = BytesMut::new();
        let dropped = message.put_properties(&mut out);
        (out, dropped)
    }

    #[test]
    fn user_properties_cannot_forge_fields_and_are_restored_in_order() {
        let names = ["a", "mqtt.retain", "a", "mqtt.escaped.x", ""];
        let sent = encode_properties(names.map(|name| Property::UserProperty(name, "1")));
        let publish = Publish {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: false,
            topic: "t",
            packet_id: 0,
            properties: Properties::from_encoded(&sent),
            payload: b"",
        };
        let mut headers = HeadersBuilder::default();
        let fields = to_record(&publish, 0, &mut headers);
        assert!(!MqttFields::from_headers(headers.finish()).retain);
        assert_eq!(properties_of(fields, headers.finish()), (sent.clone(), 0));
    }

    #[test]
    fn headers_that_mqtt_cannot_carry_are_dropped_and_counted() {
        let mut headers = HeadersBuilder::default();
        headers.start(b"\x02\x08null\x01");
        for value in [&b"\xff"[..], b"\0", &[b'a'; 65_536], b"kept"] {
            headers.push(&[b"name"], value);
        }
        headers.push(&[b"mqtt.unknown"], b"1");
        headers.push(&[b"mqtt.response-topic"], b"a/#");
        let block = headers.finish();
        let kept = encode_properties([Property::UserProperty("name", "kept")]);
        assert_eq!(
            properties_of(MqttFields::from_headers(block), block),
            (kept, 4)
        );
    }

    #[test]
    fn the_remaining_expiry_is_rounded_up_until_the_deadline_has_passed() {
        let remaining = [0, 1, 999, 1_000, 1_001].map(|now| remaining_seconds(1_000, now));
        assert_eq!(remaining, [Some(1), Some(1), Some(1), Some(0), None]);
        assert_eq!(remaining_seconds(i64::MAX, 5), Some(u32::MAX));
    }
}
