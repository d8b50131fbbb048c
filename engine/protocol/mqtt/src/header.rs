//! The fixed header, which starts every packet and gives its length.
//!
//! ```text
//! packet type (4 bits) | flags (4 bits) | remaining length (variable byte integer, 1-4 bytes)
//! ```

use std::fmt;

use crate::reader::parse_varint;
use crate::write::VARINT_MAX;
use crate::{DecodeError, Sender, Version};

/// The size of the largest packet, with its fixed header.
pub const PACKET_BYTES_MAX: usize = VARINT_MAX + 5;

/// The flag of a retransmitted packet.
pub(crate) const DUP: u8 = 0b1000;

/// The start of a packet. Source: section 2.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FixedHeader {
    /// The packet type and the flags.
    pub first_byte: u8,
    /// The size of the fixed header: 2 to 5 bytes.
    pub header_len: usize,
    /// The number of bytes of the packet that follow the fixed header.
    pub remaining_len: usize,
}

impl FixedHeader {
    /// Parses the fixed header at the start of `input`. `None` means that more bytes are needed.
    ///
    /// Flags that only MQTT 3.1 allows pass here; [`Packet::decode`](crate::Packet::decode) rejects
    /// them in later versions.
    ///
    /// # Errors
    /// At the first byte that shows a reserved packet type, invalid flags, or a remaining length
    /// that is longer than four bytes. Close the connection.
    #[inline]
    pub fn parse(input: &[u8]) -> Result<Option<Self>, DecodeError> {
        let Some((&first_byte, rest)) = input.split_first() else {
            return Ok(None);
        };
        if first_byte >> 4 == 0 {
            return Err(DecodeError::ReservedPacketType);
        }
        check_flags(first_byte, Version::V31)?;
        Ok(parse_varint(rest)?.map(|(value, len)| Self {
            first_byte,
            header_len: 1 + len,
            remaining_len: value as usize,
        }))
    }

    /// The size of the whole packet, at most [`PACKET_BYTES_MAX`].
    #[inline]
    pub fn packet_len(&self) -> usize {
        self.header_len + self.remaining_len
    }

    /// The type of the packet. Panics on type 0, which [`parse`](Self::parse) never returns.
    #[inline]
    pub fn packet_type(&self) -> PacketType {
        PacketType::of(self.first_byte)
    }
}

/// Checks the flags in `first_byte`, whose packet type is not 0. Source: section 2.1.3.
#[inline]
pub(crate) fn check_flags(first_byte: u8, version: Version) -> Result<(), DecodeError> {
    use PacketType::*;
    let (packet_type, flags) = (PacketType::of(first_byte), first_byte & 0x0F);
    let is_valid = match (packet_type, version) {
        // Neither QoS 3, nor DUP with QoS 0.
        (Publish, _) => flags & 0b0110 != 0b0110 && flags & 0b1110 != DUP,
        // MQTT 3.1 ignores the flags of CONNECT, and sets DUP on every packet that it retransmits.
        (Connect, Version::V31) => true,
        // Some of its clients send these with QoS 0 instead of 1.
        (PubRel | Subscribe | Unsubscribe, Version::V31) => matches!(flags & !DUP, 0 | 0b0010),
        _ => first_byte == packet_type.first_byte(),
    };
    if is_valid {
        Ok(())
    } else {
        Err(DecodeError::HeaderFlags(packet_type, flags))
    }
}

/// The kind of a packet. Source: section 2.1.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants of `Packet` describe each type")]
pub enum PacketType {
    Connect = 1,
    ConnAck,
    Publish,
    PubAck,
    PubRec,
    PubRel,
    PubComp,
    Subscribe,
    SubAck,
    Unsubscribe,
    UnsubAck,
    PingReq,
    PingResp,
    Disconnect,
    Auth,
}

/// The packet types in the order of their numbers, from 1.
const PACKET_TYPES: [(PacketType, &str); 15] = [
    (PacketType::Connect, "CONNECT"),
    (PacketType::ConnAck, "CONNACK"),
    (PacketType::Publish, "PUBLISH"),
    (PacketType::PubAck, "PUBACK"),
    (PacketType::PubRec, "PUBREC"),
    (PacketType::PubRel, "PUBREL"),
    (PacketType::PubComp, "PUBCOMP"),
    (PacketType::Subscribe, "SUBSCRIBE"),
    (PacketType::SubAck, "SUBACK"),
    (PacketType::Unsubscribe, "UNSUBSCRIBE"),
    (PacketType::UnsubAck, "UNSUBACK"),
    (PacketType::PingReq, "PINGREQ"),
    (PacketType::PingResp, "PINGRESP"),
    (PacketType::Disconnect, "DISCONNECT"),
    (PacketType::Auth, "AUTH"),
];

impl PacketType {
    #[inline]
    fn of(first_byte: u8) -> Self {
        PACKET_TYPES[usize::from(first_byte >> 4) - 1].0
    }

    /// The type with its mandatory flags. PUBLISH adds its own flags.
    #[inline]
    pub(crate) fn first_byte(self) -> u8 {
        match self {
            Self::PubRel | Self::Subscribe | Self::Unsubscribe => (self as u8) << 4 | 0b0010,
            _ => (self as u8) << 4,
        }
    }

    /// Whether `sender` may send the type in `version`.
    pub(crate) fn is_allowed(self, version: Version, sender: Sender) -> bool {
        use PacketType::*;
        match self {
            Publish | PubAck | PubRec | PubRel | PubComp => true,
            Connect | Subscribe | Unsubscribe | PingReq => sender == Sender::Client,
            ConnAck | SubAck | UnsubAck | PingResp => sender == Sender::Server,
            Disconnect => sender == Sender::Client || version == Version::V5,
            Auth => version == Version::V5,
        }
    }
}

impl fmt::Display for PacketType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(PACKET_TYPES[*self as usize - 1].1)
    }
}
