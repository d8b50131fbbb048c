//! PUBACK, PUBREC, PUBREL and PUBCOMP, which have the same layout.
//!
//! ```text
//! packet identifier u16 | [reason code u8 | [properties]] (MQTT 5)
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::{DecodeError, PacketType, Properties, Reason, ReasonCode, Version};

/// A step in the acknowledgement of a PUBLISH. Source: sections 3.4 to 3.7.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack<'a> {
    /// The identifier of the PUBLISH; not 0.
    pub packet_id: u16,
    /// Not sent before MQTT 5, where every acknowledgement means success.
    pub reason: ReasonCode,
    /// A reason string and user properties.
    pub properties: Properties<'a>,
}

impl<'a> Ack<'a> {
    /// An acknowledgement without properties.
    #[inline]
    pub const fn new(packet_id: u16, reason: ReasonCode) -> Self {
        Self {
            packet_id,
            reason,
            properties: Properties::EMPTY,
        }
    }

    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        packet_type: PacketType,
    ) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id(packet_type)?;
        let Reason { reason, properties } = Reason::decode(reader, packet_type)?;
        Ok(Self {
            packet_id,
            reason,
            properties,
        })
    }

    pub(crate) fn encode_body(&self, version: Version, out: &mut BytesMut) {
        let Self {
            packet_id,
            reason,
            properties,
        } = *self;
        out.put_u16(packet_id);
        Reason { reason, properties }.encode_body(version, out);
    }
}
