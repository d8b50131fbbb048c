//! The property list of an MQTT 5 packet, and the rules for what each packet's list may contain.
//!
//! ```text
//! length (variable byte integer) | property | property | ...
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::write::put_varint;
use crate::{DecodeError, PacketType, Property, Sender, Version, topic};

/// Millions of properties would occupy a core for seconds.
pub(crate) const COUNT_MAX: usize = 1 << 16;

/// Valid encoded properties, without the length prefix. Iterates over them in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Properties<'a>(&'a [u8]);

/// The owner of a property list.
#[derive(Clone, Copy)]
enum Owner {
    Packet(PacketType),
    Will,
}

impl<'a> Properties<'a> {
    /// No properties, as in every packet before MQTT 5.
    pub const EMPTY: Self = Self(&[]);

    /// Wraps bytes that [`Property::encode`] wrote. They are not validated: they are encoded as
    /// they are, and iteration ends at the first property that does not decode.
    #[inline]
    pub const fn from_encoded(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// The encoded properties, without the length prefix.
    #[inline]
    pub const fn as_bytes(&self) -> &'a [u8] {
        self.0
    }

    /// Reads and validates the properties of a packet. Reads nothing before MQTT 5.
    #[inline]
    pub(crate) fn decode(
        reader: &mut Reader<'a>,
        packet_type: PacketType,
    ) -> Result<Self, DecodeError> {
        Self::decode_of(reader, Owner::Packet(packet_type))
    }

    /// Like [`decode`](Self::decode), for the will in CONNECT.
    pub(crate) fn decode_will(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Self::decode_of(reader, Owner::Will)
    }

    #[inline]
    fn decode_of(reader: &mut Reader<'a>, owner: Owner) -> Result<Self, DecodeError> {
        if reader.version != Version::V5 {
            return Ok(Self::EMPTY);
        }
        let len = reader.varint("property length")?;
        let rest = reader.take(len as usize, "property list")?;
        if !rest.is_empty() {
            validate(Reader { rest, ..*reader }, owner)?;
        }
        Ok(Self(rest))
    }

    /// Appends the properties with their length. Appends nothing before MQTT 5.
    pub(crate) fn encode(&self, version: Version, out: &mut BytesMut) {
        if version == Version::V5 {
            put_varint(self.0.len(), out);
            out.put_slice(self.0);
        }
    }

    pub(crate) fn has_authentication_method(mut self) -> bool {
        self.any(|property| matches!(property, Property::AuthenticationMethod(_)))
    }
}

impl<'a> Iterator for Properties<'a> {
    type Item = Property<'a>;

    #[inline]
    fn next(&mut self) -> Option<Property<'a>> {
        if self.0.is_empty() {
            return None;
        }
        let mut reader = Reader::lenient(self.0);
        let property = Property::decode(&mut reader).ok()?;
        self.0 = reader.rest;
        Some(property)
    }
}

fn validate(mut reader: Reader<'_>, owner: Owner) -> Result<(), DecodeError> {
    let packet_type = match owner {
        Owner::Packet(packet_type) => packet_type,
        Owner::Will => PacketType::Connect,
    };
    let mut seen = 0_u64;
    let mut count = 0;
    while !reader.rest.is_empty() {
        count += 1;
        if count > COUNT_MAX && reader.sender == Sender::Client {
            return Err(DecodeError::TooManyProperties(packet_type));
        }
        let property = Property::decode(&mut reader)?;
        let id = property.id();
        if !is_defined_for(property, owner) {
            return Err(DecodeError::MisplacedProperty(packet_type, id));
        }
        let may_repeat = match (property, packet_type, reader.sender) {
            // Sections 3.3.4 and 3.14.2.2.2.
            (Property::SubscriptionIdentifier(_), PacketType::Publish, Sender::Client)
            | (Property::SessionExpiryInterval(_), PacketType::Disconnect, Sender::Server) => {
                return Err(DecodeError::UnexpectedProperty(packet_type, id));
            }
            (Property::SubscriptionIdentifier(_), PacketType::Publish, Sender::Server)
            | (Property::UserProperty(..), ..) => true,
            _ => false,
        };
        if seen & 1 << id != 0 && !may_repeat {
            return Err(DecodeError::DuplicateProperty(id));
        }
        seen |= 1 << id;
        check_value(property)?;
    }
    Ok(())
}

fn check_value(property: Property<'_>) -> Result<(), DecodeError> {
    match property {
        Property::SubscriptionIdentifier(0)
        | Property::ReceiveMaximum(0)
        | Property::MaximumPacketSize(0) => Err(DecodeError::PropertyValue(property.id(), 0)),
        Property::TopicAlias(0) => Err(DecodeError::ZeroTopicAlias),
        Property::ResponseTopic(name) if !topic::is_name(name) => {
            Err(DecodeError::InvalidResponseTopic)
        }
        _ => Ok(()),
    }
}

/// Source: table 2-4 in section 2.2.2.2.
fn is_defined_for(property: Property<'_>, owner: Owner) -> bool {
    use Owner::{Packet, Will};
    use PacketType::*;
    use Property::*;
    match property {
        PayloadFormatIndicator(_)
        | MessageExpiryInterval(_)
        | ContentType(_)
        | ResponseTopic(_)
        | CorrelationData(_) => matches!(owner, Packet(Publish) | Will),
        WillDelayInterval(_) => matches!(owner, Will),
        TopicAlias(_) => matches!(owner, Packet(Publish)),
        SubscriptionIdentifier(_) => matches!(owner, Packet(Publish | Subscribe)),
        SessionExpiryInterval(_) => matches!(owner, Packet(Connect | ConnAck | Disconnect)),
        AuthenticationMethod(_) | AuthenticationData(_) => {
            matches!(owner, Packet(Connect | ConnAck | Auth))
        }
        RequestProblemInformation(_) | RequestResponseInformation(_) => {
            matches!(owner, Packet(Connect))
        }
        ReceiveMaximum(_) | TopicAliasMaximum(_) | MaximumPacketSize(_) => {
            matches!(owner, Packet(Connect | ConnAck))
        }
        AssignedClientIdentifier(_)
        | ServerKeepAlive(_)
        | ResponseInformation(_)
        | MaximumQos(_)
        | RetainAvailable(_)
        | WildcardSubscriptionAvailable(_)
        | SubscriptionIdentifiersAvailable(_)
        | SharedSubscriptionAvailable(_) => matches!(owner, Packet(ConnAck)),
        ServerReference(_) => matches!(owner, Packet(ConnAck | Disconnect)),
        ReasonString(_) => !matches!(
            owner,
            Packet(Connect | Publish | Subscribe | Unsubscribe) | Will
        ),
        UserProperty(..) => true,
    }
}
