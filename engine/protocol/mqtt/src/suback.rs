//! SUBACK and UNSUBACK, which have the same layout.
//!
//! ```text
//! packet identifier u16 | properties (MQTT 5) | reason code u8, for each topic filter
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::{DecodeError, PacketType, Properties, ReasonCode, Version};

/// The only error code of SUBACK before MQTT 5.
const FAILURE: u8 = 0x80;

/// The response to SUBSCRIBE or UNSUBSCRIBE. Source: sections 3.9 and 3.11.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubAck<'a> {
    /// The identifier of the request; not 0.
    pub packet_id: u16,
    /// A reason string and user properties.
    pub properties: Properties<'a>,
    /// A [`ReasonCode`] for each filter of the request, in order. Before MQTT 5, every error in
    /// SUBACK is sent as 0x80, and UNSUBACK has no codes.
    pub reasons: &'a [u8],
}

impl<'a> SubAck<'a> {
    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        packet_type: PacketType,
    ) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id(packet_type)?;
        let properties = Properties::decode(reader, packet_type)?;
        let mut reasons: &[u8] = &[];
        if reader.version == Version::V5 || packet_type == PacketType::SubAck {
            reasons = reader.take_rest();
            if reasons.is_empty() {
                return Err(DecodeError::EmptyPayload(packet_type));
            }
        }
        for &code in reasons {
            let exists = reader.version == Version::V5 || code <= FAILURE;
            if !exists || !ReasonCode(code).is_allowed(packet_type, reader.sender) {
                return Err(DecodeError::UnexpectedReasonCode(
                    packet_type,
                    ReasonCode(code),
                ));
            }
        }
        Ok(Self {
            packet_id,
            properties,
            reasons,
        })
    }

    pub(crate) fn encode_body(
        &self,
        packet_type: PacketType,
        version: Version,
        out: &mut BytesMut,
    ) {
        out.put_u16(self.packet_id);
        self.properties.encode(version, out);
        if version == Version::V5 {
            out.put_slice(self.reasons);
        } else if packet_type == PacketType::SubAck {
            out.extend(self.reasons.iter().map(|&code| code.min(FAILURE)));
        }
    }
}
