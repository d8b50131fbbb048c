//! One MQTT 5 property: an identifier, then a value whose type the identifier determines.

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::write::{put_prefixed, put_varint};
use crate::{DecodeError, QoS};

/// An optional field of an MQTT 5 packet. Source: section 2.2.2.2.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Property<'a> {
    /// 1 if the payload is UTF-8, otherwise 0. The codec does not check the payload.
    PayloadFormatIndicator(u8),
    /// The remaining lifetime of the message, in seconds.
    MessageExpiryInterval(u32),
    /// The type of the payload, as the application defines it.
    ContentType(&'a str),
    /// The topic name for a response to the message.
    ResponseTopic(&'a str),
    /// Data that associates a response with its request.
    CorrelationData(&'a [u8]),
    /// The number that the client gave a subscription: 1 to 268,435,455.
    SubscriptionIdentifier(u32),
    /// How long the session outlives the connection, in seconds; `u32::MAX` is forever.
    SessionExpiryInterval(u32),
    /// The identifier that the server chose for a client that sent an empty one.
    AssignedClientIdentifier(&'a str),
    /// The keep alive that replaces the one in CONNECT, in seconds.
    ServerKeepAlive(u16),
    /// The name of the method of enhanced authentication.
    AuthenticationMethod(&'a str),
    /// Data that the authentication method defines.
    AuthenticationData(&'a [u8]),
    /// Whether acknowledgements may carry a reason string and user properties.
    RequestProblemInformation(bool),
    /// How long the server waits before it publishes the will, in seconds.
    WillDelayInterval(u32),
    /// Whether CONNACK may carry response information.
    RequestResponseInformation(bool),
    /// The basis from which the client builds response topics.
    ResponseInformation(&'a str),
    /// Another server for the client to use.
    ServerReference(&'a str),
    /// A diagnostic message for people.
    ReasonString(&'a str),
    /// How many unacknowledged QoS 1 and 2 messages the sender accepts; not 0.
    ReceiveMaximum(u16),
    /// The highest topic alias that the sender accepts.
    TopicAliasMaximum(u16),
    /// A number that stands for the topic name on this connection; not 0.
    TopicAlias(u16),
    /// The highest QoS that the server accepts: 0 or 1. Absent means 2.
    MaximumQos(QoS),
    /// Whether the server supports retained messages.
    RetainAvailable(bool),
    /// A name and a value. Names may repeat, and their order is preserved.
    UserProperty(&'a str, &'a str),
    /// The largest packet that the sender accepts, in bytes; not 0.
    MaximumPacketSize(u32),
    /// Whether the server supports wildcards in topic filters.
    WildcardSubscriptionAvailable(bool),
    /// Whether the server supports subscription identifiers.
    SubscriptionIdentifiersAvailable(bool),
    /// Whether the server supports shared subscriptions.
    SharedSubscriptionAvailable(bool),
}

impl<'a> Property<'a> {
    /// Appends the property to `out`.
    ///
    /// # Panics
    /// If a string or binary value exceeds 65,535 bytes, or a subscription identifier 268,435,455.
    pub fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.id());
        match *self {
            Self::PayloadFormatIndicator(value) => out.put_u8(value),
            Self::RequestProblemInformation(value)
            | Self::RequestResponseInformation(value)
            | Self::RetainAvailable(value)
            | Self::WildcardSubscriptionAvailable(value)
            | Self::SubscriptionIdentifiersAvailable(value)
            | Self::SharedSubscriptionAvailable(value) => out.put_u8(value.into()),
            Self::MaximumQos(qos) => out.put_u8(qos.level()),
            Self::ServerKeepAlive(value)
            | Self::ReceiveMaximum(value)
            | Self::TopicAliasMaximum(value)
            | Self::TopicAlias(value) => out.put_u16(value),
            Self::MessageExpiryInterval(value)
            | Self::SessionExpiryInterval(value)
            | Self::WillDelayInterval(value)
            | Self::MaximumPacketSize(value) => out.put_u32(value),
            Self::SubscriptionIdentifier(value) => put_varint(value as usize, out),
            Self::ContentType(text)
            | Self::ResponseTopic(text)
            | Self::AssignedClientIdentifier(text)
            | Self::AuthenticationMethod(text)
            | Self::ResponseInformation(text)
            | Self::ServerReference(text)
            | Self::ReasonString(text) => put_prefixed(text, out),
            Self::CorrelationData(data) | Self::AuthenticationData(data) => put_prefixed(data, out),
            Self::UserProperty(name, value) => {
                put_prefixed(name, out);
                put_prefixed(value, out);
            }
        }
    }

    /// Reads one property. The caller checks what the type of the value does not express.
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        const VALUE: &str = "value of a property";
        // The identifier is a variable byte integer, but all defined ones have a single byte.
        let id = reader.u8("identifier of a property")?;
        let flag = |reader: &mut Reader<'_>| match reader.u8(VALUE)? {
            value @ (0 | 1) => Ok(value == 1),
            value => Err(DecodeError::PropertyValue(id, value.into())),
        };
        Ok(match id {
            0x01 => Self::PayloadFormatIndicator(flag(reader)?.into()),
            0x02 => Self::MessageExpiryInterval(reader.u32(VALUE)?),
            0x03 => Self::ContentType(reader.string(VALUE)?),
            0x08 => Self::ResponseTopic(reader.string(VALUE)?),
            0x09 => Self::CorrelationData(reader.binary(VALUE)?),
            0x0B => Self::SubscriptionIdentifier(reader.varint(VALUE)?),
            0x11 => Self::SessionExpiryInterval(reader.u32(VALUE)?),
            0x12 => Self::AssignedClientIdentifier(reader.string(VALUE)?),
            0x13 => Self::ServerKeepAlive(reader.u16(VALUE)?),
            0x15 => Self::AuthenticationMethod(reader.string(VALUE)?),
            0x16 => Self::AuthenticationData(reader.binary(VALUE)?),
            0x17 => Self::RequestProblemInformation(flag(reader)?),
            0x18 => Self::WillDelayInterval(reader.u32(VALUE)?),
            0x19 => Self::RequestResponseInformation(flag(reader)?),
            0x1A => Self::ResponseInformation(reader.string(VALUE)?),
            0x1C => Self::ServerReference(reader.string(VALUE)?),
            0x1F => Self::ReasonString(reader.string(VALUE)?),
            0x21 => Self::ReceiveMaximum(reader.u16(VALUE)?),
            0x22 => Self::TopicAliasMaximum(reader.u16(VALUE)?),
            0x23 => Self::TopicAlias(reader.u16(VALUE)?),
            0x24 => Self::MaximumQos(if flag(reader)? {
                QoS::AtLeastOnce
            } else {
                QoS::AtMostOnce
            }),
            0x25 => Self::RetainAvailable(flag(reader)?),
            0x26 => Self::UserProperty(reader.string(VALUE)?, reader.string(VALUE)?),
            0x27 => Self::MaximumPacketSize(reader.u32(VALUE)?),
            0x28 => Self::WildcardSubscriptionAvailable(flag(reader)?),
            0x29 => Self::SubscriptionIdentifiersAvailable(flag(reader)?),
            0x2A => Self::SharedSubscriptionAvailable(flag(reader)?),
            _ => return Err(DecodeError::UnknownProperty(id)),
        })
    }

    /// The identifier, which is below 64.
    pub(crate) fn id(&self) -> u8 {
        match self {
            Self::PayloadFormatIndicator(_) => 0x01,
            Self::MessageExpiryInterval(_) => 0x02,
            Self::ContentType(_) => 0x03,
            Self::ResponseTopic(_) => 0x08,
            Self::CorrelationData(_) => 0x09,
            Self::SubscriptionIdentifier(_) => 0x0B,
            Self::SessionExpiryInterval(_) => 0x11,
            Self::AssignedClientIdentifier(_) => 0x12,
            Self::ServerKeepAlive(_) => 0x13,
            Self::AuthenticationMethod(_) => 0x15,
            Self::AuthenticationData(_) => 0x16,
            Self::RequestProblemInformation(_) => 0x17,
            Self::WillDelayInterval(_) => 0x18,
            Self::RequestResponseInformation(_) => 0x19,
            Self::ResponseInformation(_) => 0x1A,
            Self::ServerReference(_) => 0x1C,
            Self::ReasonString(_) => 0x1F,
            Self::ReceiveMaximum(_) => 0x21,
            Self::TopicAliasMaximum(_) => 0x22,
            Self::TopicAlias(_) => 0x23,
            Self::MaximumQos(_) => 0x24,
            Self::RetainAvailable(_) => 0x25,
            Self::UserProperty(..) => 0x26,
            Self::MaximumPacketSize(_) => 0x27,
            Self::WildcardSubscriptionAvailable(_) => 0x28,
            Self::SubscriptionIdentifiersAvailable(_) => 0x29,
            Self::SharedSubscriptionAvailable(_) => 0x2A,
        }
    }
}
