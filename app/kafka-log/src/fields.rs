//! Reads the fields of the records in Kafka's internal topics.
//!
//! Source: Kafka's protocol guide, "Protocol Primitive Types"; KIP-482 for flexible versions.

use highwater_types::TopicId;

/// A record of an internal topic ends inside a field, or a field is invalid. Its state is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record does not have Kafka's format")]
pub struct Malformed;

/// The unread rest of a key or value.
pub(crate) struct Fields<'a> {
    rest: &'a [u8],
    /// Whether lengths are varints that count from 1.
    pub(crate) is_flexible: bool,
}

impl<'a> Fields<'a> {
    pub(crate) fn new(rest: &'a [u8], is_flexible: bool) -> Self {
        Self { rest, is_flexible }
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        self.rest.split_off(..len).ok_or(Malformed)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        self.take(N)?.try_into().map_err(|_| Malformed)
    }

    pub(crate) fn i8(&mut self) -> Result<i8, Malformed> {
        self.array().map(i8::from_be_bytes)
    }

    pub(crate) fn i16(&mut self) -> Result<i16, Malformed> {
        self.array().map(i16::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Malformed> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Malformed> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn partition(&mut self) -> Result<u32, Malformed> {
        self.i32()?.try_into().map_err(|_| Malformed)
    }

    pub(crate) fn topic_id(&mut self) -> Result<TopicId, Malformed> {
        self.array().map(TopicId)
    }

    /// An UNSIGNED_VARINT.
    pub(crate) fn varint(&mut self) -> Result<u32, Malformed> {
        let mut value = 0u64;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return value.try_into().map_err(|_| Malformed);
            }
        }
        Err(Malformed)
    }

    /// A string that may be null. Kafka's strings are shorter than 2^15 bytes.
    pub(crate) fn nullable_string(&mut self) -> Result<Option<&'a str>, Malformed> {
        let len = if self.is_flexible {
            i16::try_from(i64::from(self.varint()?) - 1).map_err(|_| Malformed)?
        } else {
            self.i16()?
        };
        let Ok(len) = usize::try_from(len) else {
            return Ok(None);
        };
        str::from_utf8(self.take(len)?)
            .map(Some)
            .map_err(|_| Malformed)
    }

    pub(crate) fn string(&mut self) -> Result<&'a str, Malformed> {
        self.nullable_string()?.ok_or(Malformed)
    }

    /// The number of elements of an array; 0 if it is null.
    pub(crate) fn count(&mut self) -> Result<u32, Malformed> {
        if self.is_flexible {
            Ok(self.varint()?.saturating_sub(1))
        } else {
            Ok(self.i32()?.try_into().unwrap_or(0))
        }
    }

    pub(crate) fn i32s(&mut self) -> Result<Vec<i32>, Malformed> {
        (0..self.count()?).map(|_| self.i32()).collect()
    }

    /// The tagged fields at the end of a struct; none unless the version is flexible.
    pub(crate) fn tagged(&mut self) -> Result<Vec<(u32, Self)>, Malformed> {
        let count = if self.is_flexible { self.varint()? } else { 0 };
        let field = |_| {
            let (tag, len) = (self.varint()?, self.varint()?);
            Ok((tag, Self::new(self.take(len as usize)?, true)))
        };
        (0..count).map(field).collect()
    }
}
