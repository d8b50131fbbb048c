//! The cursor for decoding, and its errors.

use bytes::{Buf, Bytes};

use crate::Field;

/// Bytes that no version of this codec wrote. Reject them, and do not retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed message at byte {at}: {reason}")]
pub struct DecodeError {
    /// The number of bytes decoded before the error.
    pub at: usize,
    /// The decoding error.
    pub reason: BadReason,
}

/// Why a message is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadReason {
    /// The length prefix is out of range.
    #[error("invalid frame length {0}")]
    Len(u32),
    /// The message ends inside a field or a list.
    #[error("unexpected end of message")]
    Short,
    /// Bytes remain after the last field.
    #[error("{0} trailing bytes")]
    Left(usize),
    /// A kind or a tag that this version does not know.
    #[error("unknown tag {0}")]
    Tag(u8),
    /// A string that is not UTF-8.
    #[error("a string is not valid UTF-8")]
    Text,
    /// A number outside the range of its field.
    #[error("value {0} is out of range")]
    Range(u64),
    /// Fields that are well-formed, but violate a rule of their type.
    #[error("invalid {0}")]
    Invalid(&'static str),
}

/// Bytes that are being decoded.
pub struct Input {
    rest: Bytes,
    len: usize,
}

impl Input {
    /// Decodes all of `bytes` with `take`. Byte strings in the result are slices of `bytes`.
    ///
    /// # Errors
    /// [`DecodeError`], also if bytes remain. Decoding allocates at most a small multiple of the
    /// size of `bytes`.
    pub fn decode<T>(
        bytes: Bytes,
        take: impl FnOnce(&mut Self) -> Result<T, BadReason>,
    ) -> Result<T, DecodeError> {
        let mut input = Self::new(bytes);
        let value = take(&mut input).and_then(|value| match input.left() {
            0 => Ok(value),
            left => Err(BadReason::Left(left)),
        });
        let at = input.at();
        value.map_err(|reason| DecodeError { at, reason })
    }

    /// Consumes the remaining bytes.
    pub fn rest(&mut self) -> Bytes {
        std::mem::take(&mut self.rest)
    }

    fn new(bytes: Bytes) -> Self {
        Self {
            len: bytes.len(),
            rest: bytes,
        }
    }

    /// The number of bytes consumed.
    fn at(&self) -> usize {
        self.len - self.rest.len()
    }

    /// The number of bytes remaining.
    fn left(&self) -> usize {
        self.rest.len()
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], BadReason> {
        let array = *self.rest.first_chunk().ok_or(BadReason::Short)?;
        self.rest.advance(N);
        Ok(array)
    }

    /// Reads a count of items. Fails if the rest of the input is too short for so many items of
    /// `each` bytes.
    pub(crate) fn count(&mut self, each: usize) -> Result<usize, BadReason> {
        let count = u32::take(self)? as usize;
        if count > self.left() / each.max(1) {
            return Err(BadReason::Short);
        }
        Ok(count)
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes, BadReason> {
        let len = self.count(1)?;
        Ok(self.rest.split_to(len))
    }
}
