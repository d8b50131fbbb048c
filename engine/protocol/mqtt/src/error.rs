//! The ways in which a packet can be invalid, and the reason code of each.

use crate::properties::COUNT_MAX;
use crate::{PacketType, ReasonCode};

/// A packet violates the protocol. The receiver closes the connection; with MQTT 5 it first sends
/// [`reason_code`](Self::reason_code) in a CONNACK or DISCONNECT. Source: section 4.13.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Packet type 0.
    #[error("packet type 0 is reserved")]
    ReservedPacketType,
    /// The packet type does not exist in this version or direction.
    #[error("{0} is not allowed from this sender in this protocol version")]
    UnexpectedPacketType(PacketType),
    /// The flags in the first byte are wrong for the packet type.
    #[error("{0} has the invalid fixed header flags {1:#06b}")]
    HeaderFlags(PacketType, u8),
    /// A variable byte integer is too long.
    #[error("a variable byte integer has more than four bytes, or more than its value needs")]
    VariableByteInteger,
    /// The named field extends past the end of the packet or of its properties.
    #[error("the {0} is missing or incomplete")]
    Truncated(&'static str),
    /// This many bytes follow the last field.
    #[error("{0} bytes follow the last field of the packet")]
    TrailingBytes(usize),
    /// The named field is not a valid string.
    #[error("the {0} is not UTF-8, or contains a control character or a noncharacter")]
    InvalidString(&'static str),
    /// The client identifier of an MQTT 5 CONNECT is not a valid string.
    #[error(
        "the client identifier is not UTF-8, or contains a control character or a noncharacter"
    )]
    InvalidClientId,
    /// CONNECT names another protocol.
    #[error("the protocol name is neither MQTT nor MQIsdp")]
    ProtocolName,
    /// CONNECT has a protocol level that is unknown or belongs to the other protocol name.
    #[error("protocol level {0} is not supported; use MQTT with 4 or 5, or MQIsdp with 3")]
    ProtocolLevel(u8),
    /// The connect flags have the reserved bit set or contradict each other.
    #[error("the connect flags {0:#010b} are invalid")]
    ConnectFlags(u8),
    /// The flags of CONNACK have a reserved bit set, or report a session along with an error.
    #[error("the connect acknowledge flags {0:#010b} are invalid")]
    ConnAckFlags(u8),
    /// The packet identifier is 0.
    #[error("{0} has the packet identifier 0")]
    ZeroPacketId(PacketType),
    /// The reason code is not defined for this packet type and sender.
    #[error("reason code {1} is not allowed in {0} from this sender")]
    UnexpectedReasonCode(PacketType, ReasonCode),
    /// PUBLISH has neither a topic name nor a topic alias.
    #[error("PUBLISH has an empty topic name and no topic alias")]
    MissingTopic,
    /// The topic name of PUBLISH contains a wildcard.
    #[error("the topic name contains + or #, which only topic filters may contain")]
    WildcardInTopic,
    /// The will topic is not a topic name.
    #[error("the will topic is empty or contains + or #")]
    InvalidWillTopic,
    /// A packet that lists topic filters or their reason codes lists none.
    #[error("{0} has an empty payload")]
    EmptyPayload(PacketType),
    /// A topic filter is the empty string.
    #[error("a topic filter is empty")]
    EmptyFilter,
    /// Subscription options have a bit set that is reserved in this version.
    #[error("the subscription options {0:#010b} have a reserved bit set")]
    ReservedOptions(u8),
    /// Subscription options have the value 3 as QoS or retain handling.
    #[error("the subscription options {0:#010b} have QoS 3 or retain handling 3")]
    InvalidOptions(u8),
    /// A shared subscription has the No Local option.
    #[error("a shared subscription has the No Local option")]
    SharedNoLocal,
    /// No property has this identifier.
    #[error("property {0:#04X} is unknown")]
    UnknownProperty(u8),
    /// The property is not defined for this packet type, or for the will.
    #[error("property {1:#04X} is not allowed at this place in {0}")]
    MisplacedProperty(PacketType, u8),
    /// Only the other side may send the property in this packet type.
    #[error("property {1:#04X} is not allowed in {0} from this sender")]
    UnexpectedProperty(PacketType, u8),
    /// A property that may appear once appears again.
    #[error("property {0:#04X} appears more than once")]
    DuplicateProperty(u8),
    /// The property with this identifier has a value outside its range.
    #[error("property {0:#04X} has the invalid value {1}")]
    PropertyValue(u8, u32),
    /// A client has sent more properties than the broker decodes.
    #[error("{0} has more than {COUNT_MAX} properties")]
    TooManyProperties(PacketType),
    /// The topic alias is 0.
    #[error("the topic alias is 0")]
    ZeroTopicAlias,
    /// The response topic is not a topic name.
    #[error("the response topic is empty or contains + or #")]
    InvalidResponseTopic,
    /// AUTH, or a packet with authentication data, names no authentication method.
    #[error("{0} lacks the authentication method")]
    MissingAuthenticationMethod(PacketType),
}

impl DecodeError {
    /// The MQTT 5 reason code that reports the error to the sender.
    pub fn reason_code(&self) -> ReasonCode {
        match self {
            Self::HeaderFlags(..)
            | Self::VariableByteInteger
            | Self::Truncated(_)
            | Self::TrailingBytes(_)
            | Self::InvalidString(_)
            | Self::ProtocolName
            | Self::ConnectFlags(_)
            | Self::ConnAckFlags(_)
            // The standard names no code for identifier 0; this split is Mosquitto's.
            | Self::ZeroPacketId(PacketType::Subscribe | PacketType::Unsubscribe)
            | Self::WildcardInTopic
            | Self::EmptyFilter
            | Self::ReservedOptions(_)
            | Self::UnknownProperty(_)
            | Self::MisplacedProperty(..) => ReasonCode::MALFORMED_PACKET,
            Self::ReservedPacketType
            | Self::UnexpectedPacketType(_)
            | Self::ZeroPacketId(_)
            | Self::UnexpectedReasonCode(..)
            | Self::MissingTopic
            | Self::EmptyPayload(_)
            | Self::InvalidOptions(_)
            | Self::SharedNoLocal
            | Self::UnexpectedProperty(..)
            | Self::DuplicateProperty(_)
            | Self::PropertyValue(..)
            | Self::InvalidResponseTopic
            | Self::MissingAuthenticationMethod(_) => ReasonCode::PROTOCOL_ERROR,
            Self::ProtocolLevel(_) => ReasonCode::UNSUPPORTED_PROTOCOL_VERSION,
            Self::InvalidClientId => ReasonCode::CLIENT_IDENTIFIER_NOT_VALID,
            Self::InvalidWillTopic => ReasonCode::TOPIC_NAME_INVALID,
            Self::TooManyProperties(_) => ReasonCode::QUOTA_EXCEEDED,
            Self::ZeroTopicAlias => ReasonCode::TOPIC_ALIAS_INVALID,
        }
    }
}
