//! The records of a batch, borrowed from its uncompressed bytes.
//!
//! A v2 record, in which every number is a varint and a length of -1 means null:
//!
//! ```text
//! length | attributes i8 | timestamp_delta | offset_delta | key_len | key | value_len | value
//!   | header_count | (key_len | key | value_len | value)*
//! ```

use highwater_protocol_kafka::batch::varint;
use highwater_types::Offset;

use crate::legacy::Message;
use crate::{Batch, TimestampType};

/// A record, as a consumer sees it.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// The absolute offset.
    pub offset: Offset,
    /// In ms since the Unix epoch; the batch's with LogAppendTime; -1 for none.
    pub timestamp: i64,
    /// The key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is null.
    pub value: Option<&'a [u8]>,
    /// The headers, in order. Formats v0 and v1 have none.
    pub headers: Headers<'a>,
}

/// A header's key and value; `None` is null.
pub type Header<'a> = (&'a [u8], Option<&'a [u8]>);

/// An iterator over the headers of a record.
#[derive(Clone, Copy, Debug, Default)]
pub struct Headers<'a> {
    rest: &'a [u8],
    count: usize,
}

impl<'a> Headers<'a> {
    /// The remaining headers in the encoding of v2, without the count before them.
    #[must_use]
    pub fn encoded(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    #[inline]
    fn next(&mut self) -> Option<Header<'a>> {
        self.count = self.count.checked_sub(1)?;
        Some((take_bytes(&mut self.rest)??, take_bytes(&mut self.rest)?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.count, Some(self.count))
    }
}

impl ExactSizeIterator for Headers<'_> {}

/// An iterator over the records of a [`Batch`]. It cannot fail: the batch has been verified.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    rest: &'a [u8],
    is_legacy: bool,
    /// What the offset and timestamp fields of a record are relative to.
    base: (i64, i64),
    append_time: Option<i64>,
    from: Offset,
}

impl<'a> Records<'a> {
    pub(crate) fn new(batch: &Batch<'a>, from: Offset) -> Self {
        let is_legacy = batch.magic < 2;
        let is_append_time = batch.timestamp_type() == TimestampType::Append;
        Self {
            rest: batch.payload,
            is_legacy,
            base: if is_legacy {
                (batch.inner_base, 0)
            } else {
                (batch.header.base_offset, batch.header.base_timestamp)
            },
            append_time: is_append_time.then_some(batch.header.max_timestamp),
            from,
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        loop {
            let fields = if self.is_legacy {
                Message::take(&mut self.rest)?.fields
            } else {
                Fields::take(&mut self.rest)?
            };
            let offset = Offset(self.base.0.wrapping_add(fields.offset) as u64);
            if offset >= self.from {
                let timestamp = self.base.1.wrapping_add(fields.timestamp);
                return Some(Record {
                    offset,
                    timestamp: self.append_time.unwrap_or(timestamp),
                    key: fields.key,
                    value: fields.value,
                    headers: fields.headers,
                });
            }
        }
    }
}

/// A record as it is encoded: offset and timestamp may be relative.
pub(crate) struct Fields<'a> {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: Option<&'a [u8]>,
    pub(crate) headers: Headers<'a>,
}

impl<'a> Fields<'a> {
    /// Consumes a v2 record from `rest`, without decoding its headers. `None` if it is invalid.
    #[inline(always)]
    pub(crate) fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let (_attributes, mut body) = take_bytes(rest)??.split_first()?;
        let timestamp = varint::take_i64(&mut body).ok()?;
        let offset = varint::take_i32(&mut body).ok()?.into();
        let (key, value) = (take_bytes(&mut body)?, take_bytes(&mut body)?);
        let count = varint::take_i32(&mut body).ok()?.try_into().ok()?;
        Some(Self {
            offset,
            timestamp,
            key,
            value,
            headers: Headers { rest: body, count },
        })
    }

    /// Whether all headers decode, and end where the record does.
    #[inline(always)]
    pub(crate) fn has_valid_headers(&self) -> bool {
        let mut headers = self.headers;
        (0..headers.count).all(|_| headers.next().is_some()) && headers.rest.is_empty()
    }
}

/// Consumes a length and that many bytes. The outer `None` is invalid input, the inner one null.
#[inline(always)]
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(varint::take_i32(rest).ok()?) {
        Ok(len) => rest.split_off(..len).map(Some),
        Err(_) => Some(None),
    }
}
