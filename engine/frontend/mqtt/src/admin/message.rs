//! Shows a record as the message that a subscriber gets, by the code that delivers it.

use bytes::BytesMut;
use highwater_metadata::MetadataState;
use highwater_protocol_mqtt::{Properties, Property};
use highwater_record::FrameView;
use highwater_types::{Offset, Position, TopicIdPartition};

use crate::mapping::source::RecordMapper;
use crate::mapping::{Message, remaining_seconds};
use crate::retained;

/// A message as an MQTT 5 subscriber gets it with QoS 2 and Retain As Published.
#[derive(Debug, Default)]
pub struct MessageView<'a> {
    /// The topic name.
    pub topic: &'a str,
    /// The QoS.
    pub qos: u8,
    /// The RETAIN flag.
    pub retain: bool,
    /// The publisher's client id, if Kafka consumers get it. Subscribers never do.
    pub client_id: Option<&'a str>,
    /// The content type.
    pub content_type: Option<&'a str>,
    /// The response topic.
    pub response_topic: Option<&'a str>,
    /// The correlation data.
    pub correlation_data: Option<&'a [u8]>,
    /// The payload format indicator.
    pub payload_format: Option<u8>,
    /// When the message expires, in ms since the Unix epoch.
    pub expires_ms: Option<i64>,
    properties: &'a [u8],
}

impl<'a> MessageView<'a> {
    /// `buffer` receives the encoded properties.
    fn new(message: &Message<'a>, buffer: &'a mut BytesMut) -> Self {
        buffer.clear();
        message.put_properties(buffer);
        let fields = &message.fields;
        let client_id = fields.client_id.filter(|_| !fields.is_client_id_hidden);
        let mut view = Self {
            topic: message.topic,
            qos: fields.qos,
            retain: fields.retain,
            client_id: client_id.and_then(|it| str::from_utf8(it).ok()),
            expires_ms: fields.expiry_ms,
            properties: buffer,
            ..Self::default()
        };
        for property in Properties::from_encoded(view.properties) {
            match property {
                Property::ContentType(text) => view.content_type = Some(text),
                Property::ResponseTopic(name) => view.response_topic = Some(name),
                Property::CorrelationData(data) => view.correlation_data = Some(data),
                Property::PayloadFormatIndicator(format) => view.payload_format = Some(format),
                _ => {}
            }
        }
        view
    }

    /// The user properties, in order.
    pub fn user_properties(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let properties = Properties::from_encoded(self.properties).into_iter();
        properties.filter_map(|property| match property {
            Property::UserProperty(name, value) => Some((name, value)),
            _ => None,
        })
    }
}

/// Maps the records of one partition to messages.
pub struct MessageViewer {
    mapper: RecordMapper,
    clocks: std::sync::Arc<highwater_types::ClockHistory>,
    properties: BytesMut,
}

impl MessageViewer {
    /// Uses the mapping rules of `state`.
    #[must_use]
    pub fn new(state: &MetadataState, partition: TopicIdPartition) -> Self {
        Self {
            mapper: RecordMapper::of(state, partition).with_backlog(),
            clocks: state.clock_history().clone(),
            properties: BytesMut::new(),
        }
    }

    /// The message that subscribers get for `frame` at the wall-clock time `now_ms`.
    ///
    /// # Errors
    /// Why they get none, as a clause about the record.
    pub fn view<'a>(
        &'a mut self,
        frame: FrameView<'a>,
        now_ms: i64,
    ) -> Result<MessageView<'a>, &'static str> {
        if !self.mapper.is_read(frame.offset) {
            return Err(RecordMapper::UNMAPPED);
        }
        let why = self.mapper.why_no_message(&frame);
        let (_, message) = self
            .mapper
            .messages([frame].into_iter())
            .next()
            .ok_or(why)?;
        let now_ms = self.clocks.time_for(message.timestamp, now_ms);
        match message.fields.expiry_ms {
            Some(at) if remaining_seconds(at, now_ms).is_none() => Err("it has expired"),
            _ => Ok(MessageView::new(&message, &mut self.properties)),
        }
    }
}

/// The message of a [`highwater_protocol_peer::TreeLevel`].
pub struct RetainedMessage<'a> {
    /// The partition of the record that was copied.
    pub partition: TopicIdPartition,
    /// The offset of that record, which may be deleted by now.
    pub offset: Offset,
    /// Its timestamp, in ms.
    pub timestamp: i64,
    /// Whether an MQTT client published it, and not a Kafka producer.
    pub is_from_mqtt: bool,
    /// The payload.
    pub payload: &'a [u8],
    /// The other parts of the message.
    pub message: MessageView<'a>,
}

impl<'a> RetainedMessage<'a> {
    /// Returns `None` if `bytes` are not the frame of a retained message. `buffer` is scratch space.
    #[must_use]
    pub fn decode(bytes: &'a [u8], buffer: &'a mut BytesMut) -> Option<Self> {
        let frame = FrameView::decode(bytes, Position(0)).ok()??;
        let (partition, offset) = retained::source_of(&frame)?;
        let message = Message::from_record(&frame)?;
        Some(Self {
            partition,
            offset,
            timestamp: frame.timestamp,
            is_from_mqtt: message.fields.client_id.is_some(),
            payload: message.payload,
            message: MessageView::new(&message, buffer),
        })
    }
}
