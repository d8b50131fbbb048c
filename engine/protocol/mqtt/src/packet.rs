//! A packet of any type: the entry point for decoding and encoding.

use bytes::{BufMut, BytesMut};

use crate::header::check_flags;
use crate::reader::{Reader, check_shortest};
use crate::write::put_packet;
use crate::{
    Ack, ConnAck, Connect, DecodeError, FixedHeader, PacketType, Properties, Publish, Reason,
    Sender, SubAck, Subscribe, Unsubscribe, Version,
};

/// An MQTT control packet, which borrows its strings and binary data. Source: chapter 3.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packet<'a> {
    /// A client opens a session.
    Connect(Connect<'a>),
    /// The response to CONNECT.
    ConnAck(ConnAck<'a>),
    /// An application message.
    Publish(Publish<'a>),
    /// The response to PUBLISH with QoS 1.
    PubAck(Ack<'a>),
    /// The response to PUBLISH with QoS 2.
    PubRec(Ack<'a>),
    /// The response to PUBREC.
    PubRel(Ack<'a>),
    /// The response to PUBREL.
    PubComp(Ack<'a>),
    /// A client adds subscriptions.
    Subscribe(Subscribe<'a>),
    /// The response to SUBSCRIBE.
    SubAck(SubAck<'a>),
    /// A client removes subscriptions.
    Unsubscribe(Unsubscribe<'a>),
    /// The response to UNSUBSCRIBE.
    UnsubAck(SubAck<'a>),
    /// A client keeps the connection alive.
    PingReq,
    /// The response to PINGREQ.
    PingResp,
    /// The last packet of a connection. Before MQTT 5 only clients send it.
    Disconnect(Reason<'a>),
    /// A step of enhanced authentication, in MQTT 5 only.
    Auth(Reason<'a>),
}

impl<'a> Packet<'a> {
    /// Decodes `packet`, which is one whole packet with its fixed header. Does not allocate.
    ///
    /// `version` is ignored for CONNECT, which names its own. Every rule that needs no connection
    /// state is checked, except the syntax of topic filters: the broker rejects those one by one.
    ///
    /// # Errors
    /// If the packet is invalid, or `sender` may not send its type, reason code or properties.
    /// Close the connection; see [`DecodeError`].
    pub fn decode(packet: &'a [u8], version: Version, sender: Sender) -> Result<Self, DecodeError> {
        let header = FixedHeader::parse(packet)?.ok_or(DecodeError::Truncated("fixed header"))?;
        let rest = &packet[header.header_len..];
        if rest.len() < header.remaining_len {
            return Err(DecodeError::Truncated("packet body"));
        }
        if rest.len() > header.remaining_len {
            return Err(DecodeError::TrailingBytes(
                rest.len() - header.remaining_len,
            ));
        }
        let packet_type = header.packet_type();
        if !packet_type.is_allowed(version, sender) {
            return Err(DecodeError::UnexpectedPacketType(packet_type));
        }
        let reader = &mut Reader {
            rest,
            version,
            sender,
        };
        let decoded = match packet_type {
            PacketType::Connect => Self::Connect(Connect::decode(reader)?),
            PacketType::ConnAck => Self::ConnAck(ConnAck::decode(reader)?),
            PacketType::Publish => Self::Publish(Publish::decode(reader, header.first_byte)?),
            PacketType::PubAck => Self::PubAck(Ack::decode(reader, packet_type)?),
            PacketType::PubRec => Self::PubRec(Ack::decode(reader, packet_type)?),
            PacketType::PubRel => Self::PubRel(Ack::decode(reader, packet_type)?),
            PacketType::PubComp => Self::PubComp(Ack::decode(reader, packet_type)?),
            PacketType::Subscribe => Self::Subscribe(Subscribe::decode(reader)?),
            PacketType::SubAck => Self::SubAck(SubAck::decode(reader, packet_type)?),
            PacketType::Unsubscribe => Self::Unsubscribe(Unsubscribe::decode(reader)?),
            PacketType::UnsubAck => Self::UnsubAck(SubAck::decode(reader, packet_type)?),
            PacketType::PingReq => Self::PingReq,
            PacketType::PingResp => Self::PingResp,
            PacketType::Disconnect => Self::Disconnect(Reason::decode(reader, packet_type)?),
            PacketType::Auth => Self::Auth(Reason::decode_auth(reader)?),
        };
        // The version of a CONNECT is known only now.
        check_flags(header.first_byte, reader.version)?;
        if reader.version == Version::V5 {
            check_shortest(&packet[1..header.header_len])?;
        }
        match reader.rest.len() {
            0 => Ok(decoded),
            len => Err(DecodeError::TrailingBytes(len)),
        }
    }

    /// Appends the packet to `out`, in the shortest form that `version` allows.
    ///
    /// `version` is ignored for CONNECT. What an earlier version cannot express is left out or
    /// mapped, as the fields describe. The packet is not validated.
    ///
    /// # Panics
    /// If a string or binary field exceeds 65,535 bytes, or the packet
    /// [`PACKET_BYTES_MAX`](crate::PACKET_BYTES_MAX).
    pub fn encode(&self, version: Version, out: &mut BytesMut) {
        let packet_type = self.packet_type();
        match self {
            Self::Publish(publish) => {
                out.reserve(publish.packet_len(version, Properties::EMPTY));
                publish.encode_head(version, Properties::EMPTY, out);
                out.put_slice(publish.payload);
            }
            Self::Connect(connect) => put_packet(packet_type, out, |out| connect.encode_body(out)),
            Self::ConnAck(ack) => put_packet(packet_type, out, |out| ack.encode_body(version, out)),
            Self::PubAck(ack) | Self::PubRec(ack) | Self::PubRel(ack) | Self::PubComp(ack) => {
                put_packet(packet_type, out, |out| ack.encode_body(version, out));
            }
            Self::Subscribe(request) => {
                put_packet(packet_type, out, |out| request.encode_body(version, out));
            }
            Self::Unsubscribe(request) => {
                put_packet(packet_type, out, |out| request.encode_body(version, out));
            }
            Self::SubAck(ack) | Self::UnsubAck(ack) => {
                put_packet(packet_type, out, |out| {
                    ack.encode_body(packet_type, version, out)
                });
            }
            Self::PingReq | Self::PingResp => put_packet(packet_type, out, |_| {}),
            Self::Disconnect(reason) | Self::Auth(reason) => {
                put_packet(packet_type, out, |out| reason.encode_body(version, out));
            }
        }
    }

    /// The type of the packet.
    pub fn packet_type(&self) -> PacketType {
        match self {
            Self::Connect(_) => PacketType::Connect,
            Self::ConnAck(_) => PacketType::ConnAck,
            Self::Publish(_) => PacketType::Publish,
            Self::PubAck(_) => PacketType::PubAck,
            Self::PubRec(_) => PacketType::PubRec,
            Self::PubRel(_) => PacketType::PubRel,
            Self::PubComp(_) => PacketType::PubComp,
            Self::Subscribe(_) => PacketType::Subscribe,
            Self::SubAck(_) => PacketType::SubAck,
            Self::Unsubscribe(_) => PacketType::Unsubscribe,
            Self::UnsubAck(_) => PacketType::UnsubAck,
            Self::PingReq => PacketType::PingReq,
            Self::PingResp => PacketType::PingResp,
            Self::Disconnect(_) => PacketType::Disconnect,
            Self::Auth(_) => PacketType::Auth,
        }
    }
}
