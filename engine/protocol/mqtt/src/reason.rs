//! The body of DISCONNECT and AUTH, which is also the end of an acknowledgement.
//!
//! ```text
//! [reason code u8 | [properties]] (MQTT 5)
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::{DecodeError, PacketType, Properties, ReasonCode, Version};

/// A reason code with properties. Source: sections 3.14 and 3.15.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason<'a> {
    /// 0x00 if the packet omits it, and before MQTT 5.
    pub reason: ReasonCode,
    /// Details of the reason, or the data of an authentication step.
    pub properties: Properties<'a>,
}

impl<'a> Reason<'a> {
    /// A reason without properties.
    #[inline]
    pub const fn new(reason: ReasonCode) -> Self {
        Self {
            reason,
            properties: Properties::EMPTY,
        }
    }

    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        packet_type: PacketType,
    ) -> Result<Self, DecodeError> {
        let mut decoded = Self::new(ReasonCode::SUCCESS);
        if reader.version == Version::V5 && !reader.rest.is_empty() {
            decoded.reason = reader.reason_code(packet_type)?;
            if !reader.rest.is_empty() {
                decoded.properties = Properties::decode(reader, packet_type)?;
            }
        }
        Ok(decoded)
    }

    /// AUTH needs an authentication method, except for a server's plain report of success.
    pub(crate) fn decode_auth(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let auth = Self::decode(reader, PacketType::Auth)?;
        // An omitted reason code has not been checked.
        if !auth.reason.is_allowed(PacketType::Auth, reader.sender) {
            return Err(DecodeError::UnexpectedReasonCode(
                PacketType::Auth,
                auth.reason,
            ));
        }
        if auth != Self::new(ReasonCode::SUCCESS) && !auth.properties.has_authentication_method() {
            return Err(DecodeError::MissingAuthenticationMethod(PacketType::Auth));
        }
        Ok(auth)
    }

    pub(crate) fn encode_body(&self, version: Version, out: &mut BytesMut) {
        if version == Version::V5 && *self != Self::new(ReasonCode::SUCCESS) {
            out.put_u8(self.reason.0);
            if self.properties != Properties::EMPTY {
                self.properties.encode(version, out);
            }
        }
    }
}
