//! SUBSCRIBE and its subscription options.
//!
//! ```text
//! packet identifier u16 | properties (MQTT 5) | (topic filter | options u8), once or more
//! options: retain handling (bits 5-4) | retain as published (3) | no local (2) | QoS (1-0)
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::write::put_prefixed;
use crate::{DecodeError, PacketType, Properties, QoS, Version, topic};

const QOS: u8 = 0x03;
const NO_LOCAL: u8 = 0x04;
const RETAIN_AS_PUBLISHED: u8 = 0x08;
const RETAIN_HANDLING_SHIFT: u32 = 4;
const RESERVED: u8 = 0xC0;

/// A request to add or replace subscriptions. Source: section 3.8.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscribe<'a> {
    /// The identifier that SUBACK repeats; not 0.
    pub packet_id: u16,
    /// A subscription identifier and user properties.
    pub properties: Properties<'a>,
    /// At least one filter. None is empty, but [`topic::is_valid_filter`] has not been applied.
    pub filters: SubscribeFilters<'a>,
}

impl<'a> Subscribe<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id(PacketType::Subscribe)?;
        let properties = Properties::decode(reader, PacketType::Subscribe)?;
        let filters = SubscribeFilters(reader.rest);
        if reader.rest.is_empty() {
            return Err(DecodeError::EmptyPayload(PacketType::Subscribe));
        }
        while !reader.rest.is_empty() {
            let filter = reader.filter()?;
            if SubscriptionOptions::decode(reader)?.no_local && topic::is_shared(filter) {
                return Err(DecodeError::SharedNoLocal);
            }
        }
        Ok(Self {
            packet_id,
            properties,
            filters,
        })
    }

    pub(crate) fn encode_body(&self, version: Version, out: &mut BytesMut) {
        out.put_u16(self.packet_id);
        self.properties.encode(version, out);
        if version == Version::V5 {
            out.put_slice(self.filters.0);
        } else {
            for (filter, options) in self.filters {
                SubscribeFilters::put(filter, SubscriptionOptions::new(options.qos), out);
            }
        }
    }
}

/// The encoded payload of SUBSCRIBE. Iterates over the topic filters with their options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscribeFilters<'a>(&'a [u8]);

impl<'a> SubscribeFilters<'a> {
    /// Appends one entry to `out`. Panics if `filter` exceeds 65,535 bytes.
    pub fn put(filter: &str, options: SubscriptionOptions, out: &mut BytesMut) {
        put_prefixed(filter, out);
        out.put_u8(options.to_byte());
    }

    /// Wraps bytes that [`put`](Self::put) wrote. They are not validated: iteration ends at the
    /// first entry that does not decode.
    pub const fn from_encoded(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl<'a> Iterator for SubscribeFilters<'a> {
    type Item = (&'a str, SubscriptionOptions);

    fn next(&mut self) -> Option<Self::Item> {
        let mut reader = Reader::lenient(self.0);
        let filter = reader.string("topic filter").ok()?;
        let options = SubscriptionOptions::decode(&mut reader).ok()?;
        self.0 = reader.rest;
        Some((filter, options))
    }
}

/// How a subscription receives messages. Before MQTT 5 only the QoS is sent.
///
/// Source: section 3.8.3.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscriptionOptions {
    /// The highest QoS with which messages are delivered.
    pub qos: QoS,
    /// Whether to omit the messages that the same client identifier published.
    pub no_local: bool,
    /// Whether live messages keep the retain flag with which they were published.
    pub retain_as_published: bool,
    /// When retained messages are sent.
    pub retain_handling: RetainHandling,
}

/// Whether SUBSCRIBE causes the matching retained messages to be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetainHandling {
    /// For every SUBSCRIBE.
    Always = 0,
    /// Only if the subscription did not exist.
    IfNew = 1,
    /// For no SUBSCRIBE.
    Never = 2,
}

impl SubscriptionOptions {
    /// The options that give the behavior of MQTT 3.1.1.
    pub const fn new(qos: QoS) -> Self {
        Self {
            qos,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Always,
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let byte = reader.u8("subscription options byte")?;
        let reserved = if reader.version == Version::V5 {
            RESERVED
        } else {
            !QOS
        };
        if byte & reserved != 0 {
            return Err(DecodeError::ReservedOptions(byte));
        }
        Ok(Self {
            qos: QoS::from_level(byte & QOS).ok_or(DecodeError::InvalidOptions(byte))?,
            no_local: byte & NO_LOCAL != 0,
            retain_as_published: byte & RETAIN_AS_PUBLISHED != 0,
            retain_handling: match byte >> RETAIN_HANDLING_SHIFT {
                0 => RetainHandling::Always,
                1 => RetainHandling::IfNew,
                2 => RetainHandling::Never,
                _ => return Err(DecodeError::InvalidOptions(byte)),
            },
        })
    }

    fn to_byte(self) -> u8 {
        self.qos.level()
            | (u8::from(self.no_local) * NO_LOCAL)
            | (u8::from(self.retain_as_published) * RETAIN_AS_PUBLISHED)
            | (self.retain_handling as u8) << RETAIN_HANDLING_SHIFT
    }
}
