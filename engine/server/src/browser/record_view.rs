//! A stored record as a Kafka consumer and as an MQTT subscriber get it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use highwater_broker::access::Records;
use highwater_frontend_mqtt::{MessageView, MessageViewer};
use highwater_metadata::MetadataState;
use highwater_record::{BatchHead, CrcSeed, Flags, FrameView, Headers, HeadersBuilder};
use highwater_types::{Offset, Position, TopicIdPartition};
use memchr::memmem::Finder;
use serde::Serialize;

/// Where a key, a value or a header is truncated, in bytes.
pub(super) const FIELD_BYTES: usize = 16 << 10;

/// Where a value is truncated if the full record is requested, in bytes.
const FULL_VALUE_BYTES: usize = 16 << 20;

/// A record shows no more headers, and no more user properties, after this many bytes.
const HEADERS_BYTES_MAX: usize = 128 << 10;

/// What a header counts for in a response in addition to its content, in bytes.
const HEADER_COST: usize = 64;

/// One record.
#[derive(Debug, Serialize)]
pub struct RecordView {
    /// The partition.
    pub partition: u32,
    /// The offset.
    pub offset: u64,
    /// In ms since the Unix epoch; `None` if the producer set none.
    pub timestamp_ms: Option<i64>,
    /// The protocol with which it was written: `kafka` or `mqtt`.
    pub origin: &'static str,
    /// The value, which is also the MQTT payload.
    pub value: Option<BytesView>,
    /// `None` only for a retained message whose record is deleted, or may not be read.
    pub kafka: Option<KafkaView>,
    /// `None` if subscribers get no message.
    pub mqtt: Option<MqttView>,
    /// Why `mqtt` is `None`, as a sentence.
    pub mqtt_absent: Option<String>,
}

/// What a Kafka consumer gets besides the value.
#[derive(Debug, Serialize)]
pub struct KafkaView {
    /// The key.
    pub key: Option<BytesView>,
    /// The first headers, in order.
    pub headers: Vec<HeaderView>,
    /// The number of further headers.
    pub omitted_headers: usize,
    /// The id of an idempotent producer.
    pub producer_id: Option<i64>,
    /// Whether the record is part of a transaction.
    pub is_transactional: bool,
}

/// One header of a [`KafkaView`].
#[derive(Debug, Serialize)]
pub struct HeaderView {
    /// The key.
    pub key: BytesView,
    /// The value.
    pub value: Option<BytesView>,
}

/// What an MQTT subscriber gets besides the payload: see [`MessageView`].
#[derive(Debug, Serialize)]
pub struct MqttView {
    /// The topic name.
    pub topic: String,
    /// The QoS.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The publisher's client id.
    pub client_id: Option<String>,
    /// The content type.
    pub content_type: Option<String>,
    /// The response topic.
    pub response_topic: Option<String>,
    /// The correlation data.
    pub correlation_data: Option<BytesView>,
    /// The payload format indicator.
    pub payload_format: Option<u8>,
    /// When the message expires, in ms since the Unix epoch.
    pub expires_ms: Option<i64>,
    /// The first user properties, in order.
    pub user_properties: Vec<PropertyView>,
}

/// One user property of an [`MqttView`].
#[derive(Debug, Serialize)]
pub struct PropertyView {
    /// The name.
    pub key: String,
    /// The value.
    pub value: String,
}

/// Bytes, or their first part. Exactly one of `text` and `base64` is present.
#[derive(Debug, Serialize)]
pub struct BytesView {
    /// The whole length in bytes.
    pub len: usize,
    /// The bytes, if they are UTF-8 without control characters other than tab and line breaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The bytes otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
    /// Whether they are fewer than `len`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_truncated: bool,
    /// The bytes as JSON, if they name a schema. The engine knows none, so its caller sets this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decoded: Option<DecodedView>,
    /// Why they are not decoded although they seem to name a schema, as a clause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undecoded: Option<String>,
}

/// See [`BytesView::decoded`].
#[derive(Debug, Serialize)]
pub struct DecodedView {
    /// The JSON text, or its start.
    pub json: String,
    /// Whether it is only the start.
    pub is_truncated: bool,
    /// The name of the format.
    pub format: &'static str,
    /// The id of the schema, if it is a registered one.
    pub schema_id: Option<u32>,
}

impl BytesView {
    pub(super) fn new(bytes: &[u8], bytes_max: usize) -> Self {
        Self::of_prefix(&bytes[..bytes.len().min(bytes_max)], bytes.len())
    }

    /// `prefix` are the first of `len` bytes.
    pub(super) fn of_prefix(prefix: &[u8], len: usize) -> Self {
        let is_truncated = prefix.len() < len;
        let text = match str::from_utf8(prefix) {
            // The prefix ends inside a character.
            Err(error) if is_truncated && error.error_len().is_none() => {
                str::from_utf8(&prefix[..error.valid_up_to()]).ok()
            }
            text => text.ok(),
        };
        let is_control = |byte| byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r');
        let text = text.filter(|it| !it.bytes().any(is_control));
        Self {
            len,
            text: text.map(str::to_owned),
            base64: text.is_none().then(|| STANDARD.encode(prefix)),
            is_truncated,
            decoded: None,
            undecoded: None,
        }
    }
}

impl MqttView {
    pub(super) fn new(message: &MessageView<'_>) -> Self {
        let mut room = Room(HEADERS_BYTES_MAX);
        let properties = message.user_properties();
        let properties = properties.take_while(|(key, value)| room.take(key.len() + value.len()));
        let property = |(key, value): (&str, &str)| PropertyView {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        Self {
            topic: message.topic.to_owned(),
            qos: message.qos,
            retain: message.retain,
            client_id: message.client_id.map(str::to_owned),
            content_type: message.content_type.map(str::to_owned),
            response_topic: message.response_topic.map(str::to_owned),
            correlation_data: (message.correlation_data).map(|it| BytesView::new(it, FIELD_BYTES)),
            payload_format: message.payload_format,
            expires_ms: message.expires_ms,
            user_properties: properties.map(property).collect(),
        }
    }
}

/// The bytes that are left for the headers of one record.
struct Room(usize);

impl Room {
    /// Returns whether there was room for another header, which has `len` bytes.
    fn take(&mut self, len: usize) -> bool {
        let left = self.0.saturating_sub(HEADER_COST + len);
        std::mem::replace(&mut self.0, left) > 0
    }
}

/// The header block that a Fetch response has for `frame`.
fn kafka_headers<'a>(frame: &FrameView<'a>, builder: &'a mut HeadersBuilder) -> Headers<'a> {
    Headers::new(match frame.mqtt() {
        Some(fields) => fields.to_headers(frame.headers, builder),
        None => frame.headers,
    })
}

/// Whether a record with this key and this value has the wanted text once it is decoded.
pub type DecodedSearch = Box<dyn FnMut(&[u8], &[u8]) -> bool>;

/// Selects the records that contain a text.
pub(super) struct Filter {
    pub(super) decoded: Option<DecodedSearch>,
    finder: Finder<'static>,
    headers: HeadersBuilder,
}

impl Filter {
    /// An empty `text` selects every record.
    pub(super) fn new(text: &str) -> Self {
        Self {
            decoded: None,
            finder: Finder::new(text).into_owned(),
            headers: HeadersBuilder::default(),
        }
    }

    pub(super) fn matches(&mut self, frame: &FrameView<'_>) -> bool {
        let has = |bytes: Option<&[u8]>| bytes.is_some_and(|it| self.finder.find(it).is_some());
        self.finder.needle().is_empty()
            || has(frame.key)
            || has(frame.value)
            || kafka_headers(frame, &mut self.headers).any(|it| has(Some(it.0)) || has(it.1))
            || (self.decoded.as_mut()).is_some_and(|has_decoded| {
                has_decoded(
                    frame.key.unwrap_or_default(),
                    frame.value.unwrap_or_default(),
                )
            })
    }
}

/// A copy of what is shown of a frame. It refers to no segment file.
pub(super) struct StoredRecord {
    pub(super) offset: Offset,
    pub(super) timestamp: i64,
    producer_id: Option<i64>,
    /// The length of the whole value.
    value_len: usize,
    bytes: Box<[u8]>,
}

impl StoredRecord {
    /// The application records of the batches in `records`, with their bytes and producer ids.
    pub(super) fn frames(
        records: &Records,
        TopicIdPartition { topic, partition }: TopicIdPartition,
    ) -> impl Iterator<Item = (FrameView<'_>, &[u8], Option<i64>)> {
        let (seed, mut producer_id) = (CrcSeed::new(topic, partition), None);
        records.frames_with_bytes().map(move |(frame, bytes)| {
            if frame.flags.has(Flags::FIRST_OF_BATCH) {
                let head = BatchHead::parse(bytes, Position(0), seed).ok().flatten();
                let facts = head.expect("the batch is verified").facts;
                producer_id = facts.producer.map(|it| it.id.0);
            }
            (frame, bytes, producer_id)
        })
    }

    /// Keeps `value_bytes_max` of the value, and the rest of a UTF-8 character that begins there.
    pub(super) fn new(
        frame: &FrameView<'_>,
        bytes: &[u8],
        producer_id: Option<i64>,
        value_bytes_max: usize,
    ) -> Self {
        let value = frame.value.unwrap_or_default();
        let rest = value.iter().skip(value_bytes_max).take(3);
        let kept_len = value_bytes_max + rest.take_while(|byte| **byte & 0xc0 == 0x80).count();
        Self {
            value_len: value.len(),
            offset: frame.offset,
            timestamp: frame.timestamp,
            producer_id,
            bytes: frame.copy_with_short_value(bytes, kept_len),
        }
    }

    fn frame(&self) -> FrameView<'_> {
        let frame = FrameView::decode(&self.bytes, Position(0)).ok().flatten();
        frame.expect("it was decoded before")
    }
}

/// Turns stored records into views.
pub(super) struct RecordRenderer {
    pub(super) value_bytes_max: usize,
    headers: HeadersBuilder,
}

impl RecordRenderer {
    pub(super) fn new(is_full: bool) -> Self {
        Self {
            value_bytes_max: if is_full {
                FULL_VALUE_BYTES
            } else {
                FIELD_BYTES
            },
            headers: HeadersBuilder::default(),
        }
    }

    /// The approximate size of the view of `record` in bytes.
    pub(super) fn len_of(&self, record: &StoredRecord) -> usize {
        let frame = record.frame();
        let value_len = frame.value.map_or(0, <[u8]>::len);
        let count = Headers::new(frame.headers)
            .take(HEADERS_BYTES_MAX / HEADER_COST)
            .count();
        let rest_len = frame.frame_len - value_len + count * HEADER_COST;
        value_len.min(self.value_bytes_max) + rest_len.min(4 * HEADERS_BYTES_MAX)
    }

    /// Uses the mapping rules of `state`, at the wall-clock time `now_ms`.
    pub(super) fn render(
        &mut self,
        (state, now_ms): (&MetadataState, i64),
        partition: TopicIdPartition,
        record: &StoredRecord,
    ) -> RecordView {
        let (frame, mut viewer) = (record.frame(), MessageViewer::new(state, partition));
        let mqtt = viewer.view(frame, now_ms).map(|it| MqttView::new(&it));
        let absent = |why| format!("MQTT subscribers do not get this record: {why}.");
        RecordView {
            partition: partition.partition,
            offset: frame.offset.0,
            timestamp_ms: Some(frame.timestamp).filter(|it| *it != -1),
            origin: origin(frame.flags.has(Flags::ORIGIN_MQTT)),
            value: frame.value.map(|kept| {
                let shown = &kept[..kept.len().min(self.value_bytes_max)];
                BytesView::of_prefix(shown, record.value_len)
            }),
            kafka: Some(self.kafka_view(record)),
            mqtt_absent: mqtt.as_ref().err().map(absent),
            mqtt: mqtt.ok(),
        }
    }

    pub(super) fn kafka_view(&mut self, record: &StoredRecord) -> KafkaView {
        let field = |bytes| BytesView::new(bytes, FIELD_BYTES);
        let (frame, mut room) = (record.frame(), Room(HEADERS_BYTES_MAX));
        let (mut headers, mut omitted_headers) = (Vec::new(), 0);
        for (key, value) in kafka_headers(&frame, &mut self.headers) {
            let shown_len = |bytes: &[u8]| bytes.len().min(FIELD_BYTES);
            if room.take(shown_len(key) + value.map_or(0, shown_len)) {
                headers.push(HeaderView {
                    key: field(key),
                    value: value.map(field),
                })
            } else {
                omitted_headers += 1
            }
        }
        KafkaView {
            key: frame.key.map(field),
            headers,
            omitted_headers,
            producer_id: record.producer_id,
            is_transactional: frame.flags.has(Flags::TRANSACTIONAL),
        }
    }
}

/// The value of [`RecordView::origin`].
pub(super) fn origin(is_mqtt: bool) -> &'static str {
    if is_mqtt { "mqtt" } else { "kafka" }
}
