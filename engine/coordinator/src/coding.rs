//! The field encodings of coordinator records. All integers are big-endian.
//!
//! ```text
//! str: len u16 | UTF-8     opt: a str, or len 0xffff for none     bytes: len u32 | bytes
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_types::Principal;

use crate::machine::RecordError;

const NO_STRING: u16 = u16::MAX;

/// Strings come from Kafka messages, where they are shorter than 2^15 bytes.
pub(crate) fn put_str(out: &mut BytesMut, text: &str) {
    let len = u16::try_from(text.len())
        .ok()
        .filter(|len| *len < NO_STRING);
    out.put_u16(len.expect("string lengths were validated"));
    out.put_slice(text.as_bytes());
}

pub(crate) fn put_opt(out: &mut BytesMut, text: Option<&str>) {
    match text {
        Some(text) => put_str(out, text),
        None => out.put_u16(NO_STRING),
    }
}

/// Writes `bytes` with their length.
pub fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    out.put_u32(u32::try_from(bytes.len()).expect("a request is shorter than 2^31 bytes"));
    out.put_slice(bytes);
}

/// Writes the user name of `owner` as `bytes`.
pub(crate) fn put_owner(out: &mut BytesMut, owner: &Principal) {
    put_bytes(
        out,
        owner.user_name().expect("an owner is a user").as_bytes(),
    );
}

/// Writes Kafka's UNSIGNED_VARINT, or its 64-bit form.
pub(crate) fn put_varint(out: &mut BytesMut, value: impl Into<u64>) {
    let mut value = value.into();
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// The remaining input. Every method fails with [`RecordError::Corrupt`] if the input is too short.
pub struct Input(pub Bytes);

impl Input {
    /// Checks that `bytes` start with the record type or version `expected`, and returns the rest.
    pub fn after(expected: u16, bytes: &Bytes) -> Result<Self, RecordError> {
        let mut input = Self(bytes.clone());
        match input.u16()? {
            found if found == expected => Ok(input),
            found => Err(RecordError::Unsupported(found)),
        }
    }

    /// Reads Kafka's UNSIGNED_VARINT.
    pub(crate) fn varint(&mut self) -> Result<u32, RecordError> {
        u32::try_from(self.varlong()?).map_err(|_| RecordError::Corrupt)
    }

    /// Reads an unsigned varint of at most 63 bits.
    pub(crate) fn varlong(&mut self) -> Result<u64, RecordError> {
        let mut value = 0u64;
        for shift in (0..63).step_by(7) {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(RecordError::Corrupt)
    }

    /// Reads Kafka's COMPACT_STRING.
    pub(crate) fn compact_str(&mut self) -> Result<Arc<str>, RecordError> {
        let len = self.varint()?.checked_sub(1).ok_or(RecordError::Corrupt)?;
        self.text(len as usize)
    }

    fn text(&mut self, len: usize) -> Result<Arc<str>, RecordError> {
        let bytes = self.take(len)?;
        let text = std::str::from_utf8(&bytes).map_err(|_| RecordError::Corrupt)?;
        Ok(Arc::from(text))
    }

    /// Reads one byte.
    pub fn u8(&mut self) -> Result<u8, RecordError> {
        self.0.try_get_u8().map_err(|_| RecordError::Corrupt)
    }

    /// Reads a `u16`.
    pub fn u16(&mut self) -> Result<u16, RecordError> {
        self.0.try_get_u16().map_err(|_| RecordError::Corrupt)
    }

    /// Reads a `u32`.
    pub fn u32(&mut self) -> Result<u32, RecordError> {
        self.0.try_get_u32().map_err(|_| RecordError::Corrupt)
    }

    /// Reads a `u64`.
    pub fn u64(&mut self) -> Result<u64, RecordError> {
        self.0.try_get_u64().map_err(|_| RecordError::Corrupt)
    }

    /// Reads an `i32`.
    pub fn i32(&mut self) -> Result<i32, RecordError> {
        self.0.try_get_i32().map_err(|_| RecordError::Corrupt)
    }

    /// Reads an `i64`.
    pub fn i64(&mut self) -> Result<i64, RecordError> {
        self.0.try_get_i64().map_err(|_| RecordError::Corrupt)
    }

    /// Reads a topic id.
    pub fn id(&mut self) -> Result<[u8; 16], RecordError> {
        let mut id = [0; 16];
        self.0
            .try_copy_to_slice(&mut id)
            .map_err(|_| RecordError::Corrupt)?;
        Ok(id)
    }

    pub(crate) fn take(&mut self, len: usize) -> Result<Bytes, RecordError> {
        if len > self.0.len() {
            return Err(RecordError::Corrupt);
        }
        // Copy, so that a few bytes of state do not keep the view of a whole segment alive.
        Ok(Bytes::copy_from_slice(&self.0.split_to(len)))
    }

    pub(crate) fn str(&mut self) -> Result<Arc<str>, RecordError> {
        self.opt()?.ok_or(RecordError::Corrupt)
    }

    pub(crate) fn opt(&mut self) -> Result<Option<Arc<str>>, RecordError> {
        let len = self.u16()?;
        if len == NO_STRING {
            return Ok(None);
        }
        self.text(usize::from(len)).map(Some)
    }

    /// Reads a copy of what [`put_bytes`] wrote.
    pub fn bytes(&mut self) -> Result<Bytes, RecordError> {
        let len = self.u32()? as usize;
        self.take(len)
    }

    /// Reads what [`put_owner`] wrote.
    pub(crate) fn owner(&mut self) -> Result<Principal, RecordError> {
        let len = self.u32()? as usize;
        Ok(Principal::user(&self.text(len)?))
    }

    /// Checks that no input is left.
    pub fn end(&self) -> Result<(), RecordError> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(RecordError::Corrupt)
        }
    }
}
