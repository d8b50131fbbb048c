//! CONNACK, the response to CONNECT.
//!
//! ```text
//! MQTT 5:  flags u8 | reason code u8 | properties
//! earlier: flags u8 | return code u8
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::{DecodeError, PacketType, Properties, ReasonCode, Version};

/// The reason code for each return code. Source: MQTT 3.1.1, section 3.2.2.3.
const RETURN_CODES: [ReasonCode; 6] = [
    ReasonCode::SUCCESS,
    ReasonCode::UNSUPPORTED_PROTOCOL_VERSION,
    ReasonCode::CLIENT_IDENTIFIER_NOT_VALID,
    ReasonCode::SERVER_UNAVAILABLE,
    ReasonCode::BAD_USER_NAME_OR_PASSWORD,
    ReasonCode::NOT_AUTHORIZED,
];

/// Accepts or rejects a connection. Source: section 3.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnAck<'a> {
    /// Whether an existing session is resumed. False with an error, and in MQTT 3.1.
    pub session_present: bool,
    /// Before MQTT 5, a reason without a return code of its own is sent as "not authorized" if it
    /// concerns the client's identity, and otherwise as "server unavailable".
    pub reason: ReasonCode,
    /// The limits and capabilities of the server.
    pub properties: Properties<'a>,
}

impl<'a> ConnAck<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let flags = reader.u8("connect acknowledge flags byte")?;
        // The byte is unused in MQTT 3.1.
        let flags = if reader.version == Version::V31 {
            0
        } else {
            flags
        };
        let reason = if reader.version == Version::V5 {
            reader.reason_code(PacketType::ConnAck)?
        } else {
            let code = reader.u8("return code")?;
            let unknown = DecodeError::UnexpectedReasonCode(PacketType::ConnAck, ReasonCode(code));
            *RETURN_CODES.get(usize::from(code)).ok_or(unknown)?
        };
        if flags > 1 || (flags == 1 && reason.is_error()) {
            return Err(DecodeError::ConnAckFlags(flags));
        }
        Ok(Self {
            session_present: flags == 1,
            reason,
            properties: Properties::decode(reader, PacketType::ConnAck)?,
        })
    }

    pub(crate) fn encode_body(&self, version: Version, out: &mut BytesMut) {
        out.put_u8((self.session_present && version != Version::V31).into());
        out.put_u8(match (version, self.reason) {
            (Version::V5, reason) => reason.0,
            (_, ReasonCode::SUCCESS) => 0,
            (_, ReasonCode::UNSUPPORTED_PROTOCOL_VERSION) => 1,
            (_, ReasonCode::CLIENT_IDENTIFIER_NOT_VALID) => 2,
            (_, ReasonCode::BAD_USER_NAME_OR_PASSWORD) => 4,
            (_, ReasonCode::NOT_AUTHORIZED | ReasonCode::BANNED) => 5,
            (_, ReasonCode::BAD_AUTHENTICATION_METHOD) => 5,
            _ => 3,
        });
        self.properties.encode(version, out);
    }
}
