//! Identifies a PUBLISH that is too large to read, so that a bridge can reject it like any other.

use bytes::{Buf, Bytes, BytesMut};
use highwater_protocol_mqtt::{
    FixedHeader, Packet, PacketType, Properties, Publish, QoS, Version, topic,
};

/// The fixed header, the longest topic name with its length, and the packet id.
pub(super) const PUBLISH_HEAD_BYTES_MAX: usize = 5 + 2 + u16::MAX as usize + 2;

/// The PUBLISH that begins with `bytes`, without its properties and payload. Returns `None` for another
/// packet, or if `bytes` end before the packet id.
pub(super) fn publish_head(bytes: &[u8], version: Version) -> Option<Bytes> {
    FixedHeader::parse(bytes).ok()??;
    let (flags, length) = bytes.split_first()?;
    (flags >> 4 == PacketType::Publish as u8).then_some(())?;
    let mut rest = &length[length.iter().position(|byte| byte & 0x80 == 0)? + 1..];
    let topic_len = rest.try_get_u16().ok()?;
    let (name, mut rest) = rest.split_at_checked(topic_len.into())?;
    let levels = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
    let qos = *levels.get(usize::from(flags >> 1 & 3))?;
    let publish = Publish {
        dup: flags & 8 != 0,
        qos,
        retain: flags & 1 != 0,
        topic: topic::as_name(name)?,
        packet_id: match qos {
            QoS::AtMostOnce => 0,
            _ => rest.try_get_u16().ok()?,
        },
        properties: Properties::EMPTY,
        payload: b"",
    };
    let mut head = BytesMut::new();
    Packet::Publish(publish).encode(version, &mut head);
    Some(head.freeze())
}
