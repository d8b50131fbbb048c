//! Exposes private decoders to the fuzz targets (`docs/contributors/fuzzing.md`).

use bytes::BytesMut;
use highwater_protocol_mqtt::{Packet, Properties, Publish, Sender, Version};
use highwater_record::FrameView;

pub use crate::connection::websocket::fuzz::{websocket_frames, websocket_handshake};
use crate::mapping::Message;
pub use crate::retained::fuzz::retained_record;
pub use crate::shared_subscription::fuzz::shared_group;
pub use crate::store::fuzz::{progress, subscriptions, will};
pub use crate::unread::queue::fuzz::queued_record;

/// Parses the prefixes `$share` and `$replay` of a valid topic filter.
pub fn filter(text: &str) {
    let _ = crate::delivery::replay::start_of(text, 1 << 40);
    assert!(text.ends_with(crate::filter::topic_filter(text)));
}

/// Converts a record to a PUBLISH. Whatever a Kafka producer wrote, a subscriber must accept it.
pub fn message(frame: &FrameView<'_>) -> bool {
    let Some(message) = Message::from_record(frame) else {
        return false;
    };
    let (mut properties, mut packet) = (BytesMut::new(), BytesMut::new());
    message.put_properties(&mut properties);
    let publish = Publish {
        dup: false,
        qos: message.qos(),
        retain: false,
        topic: message.topic,
        packet_id: message.qos().level().into(),
        properties: Properties::from_encoded(&properties),
        payload: message.payload,
    };
    Packet::Publish(publish).encode(Version::V5, &mut packet);
    let decoded = Packet::decode(&packet, Version::V5, Sender::Server);
    if message.is_from_kafka {
        assert_eq!(decoded, Ok(Packet::Publish(publish)));
    }
    decoded.is_ok()
}
