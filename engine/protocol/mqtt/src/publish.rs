//! PUBLISH, which carries a message in either direction.
//!
//! ```text
//! flags in the fixed header: DUP (bit 3) | QoS (bits 2-1) | RETAIN (bit 0)
//! topic name | packet identifier u16 (QoS 1 and 2) | properties (MQTT 5) | payload
//! ```

use bytes::{BufMut, BytesMut};

use crate::header::DUP;
use crate::reader::Reader;
use crate::write::{put_prefixed, put_varint, varint_len};
use crate::{DecodeError, PacketType, Properties, Property, QoS, Version, topic};

/// An application message. Source: section 3.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publish<'a> {
    /// Whether the packet may have been sent before. False with QoS 0.
    pub dup: bool,
    /// The delivery guarantee.
    pub qos: QoS,
    /// Whether the message is to be retained or, from a server, was retained.
    pub retain: bool,
    /// A topic name without wildcards. Empty only with a topic alias.
    pub topic: &'a str,
    /// 0 exactly if the QoS is 0.
    pub packet_id: u16,
    /// The properties of the message and of this delivery.
    pub properties: Properties<'a>,
    /// The content of the message.
    pub payload: &'a [u8],
}

impl<'a> Publish<'a> {
    /// The size of the whole packet with the further properties `extra`, in bytes. A packet above
    /// [`PACKET_BYTES_MAX`](crate::PACKET_BYTES_MAX) cannot be encoded.
    #[inline]
    pub fn packet_len(&self, version: Version, extra: Properties<'_>) -> usize {
        let remaining_len = self.remaining_len(version, extra);
        1 + varint_len(remaining_len) + remaining_len
    }

    /// Appends everything but the payload, which the caller sends next. The properties `extra`
    /// are written before those of `self`.
    ///
    /// # Panics
    /// If the topic exceeds 65,535 bytes or the packet the maximum size.
    #[inline]
    pub fn encode_head(&self, version: Version, extra: Properties<'_>, out: &mut BytesMut) {
        let dup = if self.dup { DUP } else { 0 };
        let flags = dup | self.qos.level() << 1 | u8::from(self.retain);
        out.put_u8(PacketType::Publish.first_byte() | flags);
        put_varint(self.remaining_len(version, extra), out);
        put_prefixed(self.topic, out);
        if self.qos != QoS::AtMostOnce {
            out.put_u16(self.packet_id);
        }
        if version == Version::V5 {
            put_varint(self.properties_len(extra), out);
            out.put_slice(extra.as_bytes());
            out.put_slice(self.properties.as_bytes());
        }
    }

    #[inline]
    fn remaining_len(&self, version: Version, extra: Properties<'_>) -> usize {
        let mut len = 2 + self.topic.len() + self.payload.len();
        if self.qos != QoS::AtMostOnce {
            len += 2;
        }
        if version == Version::V5 {
            let properties_len = self.properties_len(extra);
            len += varint_len(properties_len) + properties_len;
        }
        len
    }

    #[inline]
    fn properties_len(&self, extra: Properties<'_>) -> usize {
        extra.as_bytes().len() + self.properties.as_bytes().len()
    }

    pub(crate) fn decode(reader: &mut Reader<'a>, first_byte: u8) -> Result<Self, DecodeError> {
        let qos = QoS::from_level(first_byte >> 1 & 0b11).expect("the flags were checked");
        let topic = reader.string("topic name")?;
        if topic::has_wildcard(topic) {
            return Err(DecodeError::WildcardInTopic);
        }
        let packet_id = match qos {
            QoS::AtMostOnce => 0,
            _ => reader.packet_id(PacketType::Publish)?,
        };
        let properties = Properties::decode(reader, PacketType::Publish)?;
        let is_alias = |property| matches!(property, Property::TopicAlias(_));
        if topic.is_empty() && !properties.into_iter().any(is_alias) {
            return Err(DecodeError::MissingTopic);
        }
        Ok(Self {
            dup: first_byte & DUP != 0,
            qos,
            retain: first_byte & 1 != 0,
            topic,
            packet_id,
            properties,
            payload: reader.take_rest(),
        })
    }
}
