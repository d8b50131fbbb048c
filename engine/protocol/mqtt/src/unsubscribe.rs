//! UNSUBSCRIBE.
//!
//! ```text
//! packet identifier u16 | properties (MQTT 5) | topic filter, once or more
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::write::put_prefixed;
use crate::{DecodeError, PacketType, Properties, Version};

/// A request to remove subscriptions. Source: section 3.10.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsubscribe<'a> {
    /// The identifier that UNSUBACK repeats; not 0.
    pub packet_id: u16,
    /// User properties.
    pub properties: Properties<'a>,
    /// At least one filter. None is empty, but their syntax has not been checked.
    pub filters: UnsubscribeFilters<'a>,
}

impl<'a> Unsubscribe<'a> {
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let packet_id = reader.packet_id(PacketType::Unsubscribe)?;
        let properties = Properties::decode(reader, PacketType::Unsubscribe)?;
        let filters = UnsubscribeFilters(reader.rest);
        if reader.rest.is_empty() {
            return Err(DecodeError::EmptyPayload(PacketType::Unsubscribe));
        }
        while !reader.rest.is_empty() {
            reader.filter()?;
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
        out.put_slice(self.filters.0);
    }
}

/// The encoded payload of UNSUBSCRIBE. Iterates over the topic filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsubscribeFilters<'a>(&'a [u8]);

impl<'a> UnsubscribeFilters<'a> {
    /// Appends one entry to `out`. Panics if `filter` exceeds 65,535 bytes.
    pub fn put(filter: &str, out: &mut BytesMut) {
        put_prefixed(filter, out);
    }

    /// Wraps bytes that [`put`](Self::put) wrote. They are not validated: iteration ends at the
    /// first entry that does not decode.
    pub const fn from_encoded(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }
}

impl<'a> Iterator for UnsubscribeFilters<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let mut reader = Reader::lenient(self.0);
        let filter = reader.string("topic filter").ok()?;
        self.0 = reader.rest;
        Some(filter)
    }
}
