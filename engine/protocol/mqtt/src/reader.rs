//! Reads the data types of section 1.5 from the body of a packet.

use crate::{DecodeError, PacketType, ReasonCode, Sender, Version, topic};

/// The unread bytes of a packet. A `field` argument names the field in errors.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) rest: &'a [u8],
    pub(crate) version: Version,
    pub(crate) sender: Sender,
}

impl<'a> Reader<'a> {
    /// A reader for bytes that were validated or encoded earlier: it has the most lenient rules.
    #[inline]
    pub(crate) fn lenient(rest: &'a [u8]) -> Self {
        Self {
            rest,
            version: Version::V5,
            sender: Sender::Server,
        }
    }

    #[inline]
    pub(crate) fn take(
        &mut self,
        len: usize,
        field: &'static str,
    ) -> Result<&'a [u8], DecodeError> {
        self.rest
            .split_off(..len)
            .ok_or(DecodeError::Truncated(field))
    }

    #[inline]
    pub(crate) fn take_rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.rest)
    }

    #[inline]
    fn array<const N: usize>(&mut self, field: &'static str) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self
            .rest
            .split_first_chunk()
            .ok_or(DecodeError::Truncated(field))?;
        self.rest = rest;
        Ok(*array)
    }

    #[inline]
    pub(crate) fn u8(&mut self, field: &'static str) -> Result<u8, DecodeError> {
        self.array(field).map(u8::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u16(&mut self, field: &'static str) -> Result<u16, DecodeError> {
        self.array(field).map(u16::from_be_bytes)
    }

    #[inline]
    pub(crate) fn u32(&mut self, field: &'static str) -> Result<u32, DecodeError> {
        self.array(field).map(u32::from_be_bytes)
    }

    #[inline]
    pub(crate) fn varint(&mut self, field: &'static str) -> Result<u32, DecodeError> {
        let (value, len) = parse_varint(self.rest)?.ok_or(DecodeError::Truncated(field))?;
        check_shortest(self.take(len, field)?)?;
        Ok(value)
    }

    #[inline]
    pub(crate) fn binary(&mut self, field: &'static str) -> Result<&'a [u8], DecodeError> {
        let len = self.u16(field)?;
        self.take(len.into(), field)
    }

    /// Section 1.5.4 forbids U+0000, and lets the receiver reject the other control characters and
    /// the noncharacters. A server does, because a subscriber might disconnect on receiving them.
    pub(crate) fn string(&mut self, field: &'static str) -> Result<&'a str, DecodeError> {
        let bytes = self.binary(field)?;
        let is_allowed = |text: &&str| match self.sender {
            Sender::Client => topic::is_string(text),
            Sender::Server => !text.contains('\0'),
        };
        let text = str::from_utf8(bytes).ok().filter(is_allowed);
        text.ok_or(DecodeError::InvalidString(field))
    }

    /// A topic filter, of which only the length is checked.
    pub(crate) fn filter(&mut self) -> Result<&'a str, DecodeError> {
        match self.string("topic filter")? {
            "" => Err(DecodeError::EmptyFilter),
            filter => Ok(filter),
        }
    }

    #[inline]
    pub(crate) fn packet_id(&mut self, packet_type: PacketType) -> Result<u16, DecodeError> {
        match self.u16("packet identifier")? {
            0 => Err(DecodeError::ZeroPacketId(packet_type)),
            packet_id => Ok(packet_id),
        }
    }

    /// An MQTT 5 reason code.
    pub(crate) fn reason_code(
        &mut self,
        packet_type: PacketType,
    ) -> Result<ReasonCode, DecodeError> {
        let reason = ReasonCode(self.u8("reason code")?);
        if !reason.is_allowed(packet_type, self.sender) {
            return Err(DecodeError::UnexpectedReasonCode(packet_type, reason));
        }
        Ok(reason)
    }
}

/// Checks that the variable byte integer `encoded` has no more bytes than its value needs, which only
/// MQTT 5 requires. Source: MQTT-1.5.5-1.
#[inline]
pub(crate) fn check_shortest(encoded: &[u8]) -> Result<(), DecodeError> {
    match encoded {
        [_, .., 0] => Err(DecodeError::VariableByteInteger),
        _ => Ok(()),
    }
}

/// The value and size of the variable byte integer that starts `input`, or `None` if `input` ends
/// inside it. Source: section 1.5.5.
#[inline]
pub(crate) fn parse_varint(input: &[u8]) -> Result<Option<(u32, usize)>, DecodeError> {
    let mut value = 0;
    for index in 0..4 {
        let Some(&byte) = input.get(index) else {
            return Ok(None);
        };
        value |= u32::from(byte & 0x7F) << (7 * index);
        if byte < 0x80 {
            return Ok(Some((value, index + 1)));
        }
    }
    Err(DecodeError::VariableByteInteger)
}
