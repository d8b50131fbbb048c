//! One record of a v2 batch.
//!
//! ```text
//! len varint | attributes i8 | timestamp_delta varint | offset_delta varint
//!   | key_len varint | key | value_len varint | value | header_count varint | headers
//! header: key_len varint | key | value_len varint | value
//! ```
//!
//! A negative key or value length means null. Kafka writes -1 and accepts any negative length.
//!
//! A record is *canonical* if its attributes are 0, null is -1, and each varint has its shortest
//! encoding. Clients write only canonical records, and differ in how they read others.

use bytes::BytesMut;
use highwater_types::Offset;

use super::encode::put_bytes;
use super::{BatchHeader, RecordReason, varint};

/// Minimum size of a record: its length, attributes and five one-byte varints.
pub(super) const RECORD_BYTES_MIN: usize = 7;

/// One record, borrowing the bytes of its batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct RawRecord<'a> {
    pub(super) timestamp_delta: i64,
    pub(super) offset_delta: i32,
    pub(super) key: Option<&'a [u8]>,
    pub(super) value: Option<&'a [u8]>,
    /// The number of bytes in the record after its value.
    pub(super) tail_len: usize,
    /// The header count and entries; empty if the count is 0.
    pub(super) headers: &'a [u8],
    /// Whether the record is canonical.
    pub(super) is_canonical: bool,
}

impl<'a> RawRecord<'a> {
    /// Consumes a record, including its length, from `bytes`. Returns `None` if it is malformed.
    #[inline(always)]
    pub(super) fn take(bytes: &mut &'a [u8]) -> Option<Self> {
        Self::take_fast(bytes).or_else(|| {
            let len = usize::try_from(varint::take_i32(bytes).ok()?).ok()?;
            Self::parse(bytes.split_off(..len)?).ok()
        })
    }

    /// Applies the deltas to `header`. Returns `None` if the offset is invalid.
    #[inline(always)]
    pub(super) fn offset_and_timestamp(&self, header: &BatchHeader) -> Option<(Offset, i64)> {
        let offset = header.base_offset.checked_add(self.offset_delta.into())?;
        let timestamp = header.base_timestamp.wrapping_add(self.timestamp_delta);
        Some((Offset::from_wire(offset)?, timestamp))
    }

    /// Fast path: consumes a record, including its length, from `bytes` if it is canonical and its
    /// leading varints take one or two bytes. This covers nearly every record and avoids per-byte
    /// bounds checks. `None` does not mean that the record is invalid: fall back to
    /// [`RawRecord::parse`].
    #[inline(always)]
    pub(super) fn take_fast(bytes: &mut &'a [u8]) -> Option<Self> {
        let start: &[u8; START_BYTES] = bytes.first_chunk()?;
        let mut numbers = ShortVarints::new(start, 0);
        let body_len = numbers.next()?;
        let body_at = numbers.len;
        let end = body_at + usize::try_from(body_len).ok()?;
        let record = bytes.get(..end)?;
        let attributes = start[body_at];
        let mut numbers = ShortVarints::new(start, body_at + 1);
        let timestamp_delta = numbers.next()?;
        let offset_delta = numbers.next()? as i32;
        let key_len = numbers.next()? as i32;
        let (key, value_len, value_at);
        if key_len <= 0 {
            key = if key_len == 0 { Some(&[][..]) } else { None };
            value_len = numbers.next()? as i32;
            value_at = body_at + 1 + numbers.len;
        } else {
            let key_at = body_at + 1 + numbers.len;
            let key_end = key_at + key_len as usize;
            key = Some(record.get(key_at..key_end)?);
            let mut rest = &record[key_end..];
            value_len = i32::try_from(varint::take_canonical(&mut rest)?).ok()?;
            value_at = end - rest.len();
        }
        if attributes != 0 || key_len < -1 || value_len < -1 {
            return None;
        }
        let value_end = value_at + value_len.max(0) as usize;
        let value = record.get(value_at..value_end)?;
        let tail = &record[value_end..];
        let headers = match tail {
            [0] => &[],
            _ => check_canonical_headers(tail).map(|()| tail)?,
        };
        *bytes = &bytes[end..];
        Some(Self {
            timestamp_delta,
            offset_delta,
            key,
            value: (value_len >= 0).then_some(value),
            tail_len: tail.len(),
            headers,
            is_canonical: true,
        })
    }

    /// Parses a record from `body`, the bytes after its length.
    #[inline(never)]
    pub(super) fn parse(body: &'a [u8]) -> Result<Self, RecordReason> {
        // Attributes are unused and may be anything.
        let mut rest = body.get(1..).ok_or(RecordReason::Truncated)?;
        let timestamp_delta = varint::take_i64(&mut rest)?;
        let offset_delta = varint::take_i32(&mut rest)?;
        let key = take_bytes(&mut rest)?;
        let value = take_bytes(&mut rest)?;
        let tail_len = rest.len();
        let headers = headers(rest)?;
        Ok(Self {
            timestamp_delta,
            offset_delta,
            key,
            value,
            tail_len,
            headers,
            is_canonical: check_canonical(body).is_some(),
        })
    }

    /// Returns [`RawRecord::headers`] in canonical form.
    pub(super) fn canonical_headers(&self) -> BytesMut {
        const VALID: &str = "the headers were validated";
        let mut out = BytesMut::with_capacity(self.headers.len());
        let mut rest = self.headers;
        if !rest.is_empty() {
            varint::put(varint::take_i32(&mut rest).expect(VALID).into(), &mut out);
        }
        while !rest.is_empty() {
            put_bytes(take_bytes(&mut rest).expect(VALID), &mut out);
        }
        out
    }
}

/// Returns `Some` if `body`, the bytes after a record's length, is valid and canonical.
fn check_canonical(body: &[u8]) -> Option<()> {
    let mut rest = body.strip_prefix(&[0])?;
    let _timestamp_delta = varint::take_canonical(&mut rest)?;
    let _offset_delta = i32::try_from(varint::take_canonical(&mut rest)?).ok()?;
    let _key = take_canonical_bytes(&mut rest)?;
    let _value = take_canonical_bytes(&mut rest)?;
    check_canonical_headers(rest)
}

/// Returns `Some` if `tail`, the bytes after the value, is exactly the record's headers in
/// canonical form.
#[inline(always)]
fn check_canonical_headers(tail: &[u8]) -> Option<()> {
    let mut rest = tail;
    for _ in 0..u32::try_from(varint::take_canonical(&mut rest)?).ok()? {
        let _key = take_canonical_bytes(&mut rest)??;
        let _value = take_canonical_bytes(&mut rest)?;
    }
    rest.is_empty().then_some(())
}

/// Like [`take_bytes`], but returns `None` if the length is invalid or not canonical.
#[inline(always)]
fn take_canonical_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match varint::take_canonical(rest)? {
        -1 => Some(None),
        len => rest.split_off(..usize::try_from(len).ok()?).map(Some),
    }
}

/// Validates that `tail`, the bytes after the value, holds exactly the record's headers, and
/// returns them. Empty if there are none.
#[inline(always)]
fn headers(tail: &[u8]) -> Result<&[u8], RecordReason> {
    let mut rest = tail;
    let headers = match varint::take_i32(&mut rest)? {
        0 => &[],
        count @ 1.. => {
            skip_headers(&mut rest, count)?;
            &tail[..tail.len() - rest.len()]
        }
        count => return Err(RecordReason::Length(count)),
    };
    if !rest.is_empty() {
        return Err(RecordReason::AfterHeaders(rest.len()));
    }
    Ok(headers)
}

/// The leading bytes of a record that hold its attributes (one byte) and the varints before the
/// value (ten), if the varints are short and there is no key.
const START_BYTES: usize = 11;

/// Reads up to four varints of one or two bytes each from one 64-bit word.
struct ShortVarints {
    word: u64,
    /// Bytes consumed so far.
    len: usize,
}

impl ShortVarints {
    #[inline(always)]
    fn new(start: &[u8; START_BYTES], at: usize) -> Self {
        let word = start[at..].first_chunk().expect("at most three bytes in");
        let word = u64::from_le_bytes(*word);
        Self { word, len: 0 }
    }

    /// Returns the next varint; `None` if it takes more than two bytes or is not canonical.
    #[inline(always)]
    fn next(&mut self) -> Option<i64> {
        let first = self.word & 0x7f;
        if self.word & 0x80 == 0 {
            self.word >>= 8;
            self.len += 1;
            return Some(varint::unzigzag64(first));
        }
        if !matches!((self.word >> 8) as u8, 1..0x80) {
            return None;
        }
        let both = first | self.word >> 1 & 0x3f80;
        self.word >>= 16;
        self.len += 2;
        Some(varint::unzigzag64(both))
    }
}

/// Consumes a length-prefixed byte string from `rest`. A negative length means null.
#[inline(always)]
pub(super) fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, RecordReason> {
    let len = varint::take_i32(rest)?;
    take(rest, len)
}

/// Consumes `len` bytes from `rest`. A negative length means null.
#[inline(always)]
fn take<'a>(rest: &mut &'a [u8], len: i32) -> Result<Option<&'a [u8]>, RecordReason> {
    if len < 0 {
        return Ok(None);
    }
    let (bytes, after) = rest
        .split_at_checked(len as usize)
        .ok_or(RecordReason::Length(len))?;
    *rest = after;
    Ok(Some(bytes))
}

fn skip_headers(rest: &mut &[u8], count: i32) -> Result<(), RecordReason> {
    // Each header takes at least two bytes, so a bogus count fails at the end of the input.
    for header_no in 0..count {
        take_bytes(rest)?.ok_or(RecordReason::HeaderKey(header_no as u32))?;
        take_bytes(rest)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn varints_of_every_length_are_parsed_in_the_record_prefix() {
        let numbers = [
            0i64,
            -1,
            1,
            63,
            -64,
            64,
            -65,
            8_191,
            -8_192,
            8_192,
            i64::from(i32::MAX),
        ];
        for timestamp_delta in numbers.into_iter().chain([i64::MAX, i64::MIN]) {
            for offset_delta in numbers {
                for key_len in [-1, 0, 1, 5, 64, 9_000] {
                    let mut body = BytesMut::from(&[0][..]);
                    varint::put(timestamp_delta, &mut body);
                    varint::put(offset_delta, &mut body);
                    varint::put(key_len, &mut body);
                    body.put_bytes(7, key_len.max(0) as usize);
                    body.put_slice(&[1, 0]);
                    let record = RawRecord::parse(&body).expect("a record");
                    assert_eq!(record.timestamp_delta, timestamp_delta);
                    assert_eq!(i64::from(record.offset_delta), offset_delta);
                    assert_eq!(record.key.map_or(-1, |key| key.len() as i64), key_len);
                    assert_eq!((record.value, record.headers), (None, &[][..]));
                    check_fast_path(&body);
                }
            }
        }
    }

    /// Checks that the fast path matches the slow path or declines. Returns whether it parsed a
    /// record.
    fn check_fast_path(body: &[u8]) -> bool {
        let mut bytes = BytesMut::new();
        varint::put(body.len() as i64, &mut bytes);
        bytes.extend_from_slice(body);
        let whole = bytes.len();
        bytes.extend_from_slice(b"next");
        let mut rest = &bytes[..];
        let Some(plain) = RawRecord::take_fast(&mut rest) else {
            assert_eq!(rest, bytes, "nothing was consumed");
            return false;
        };
        assert_eq!(rest, &bytes[whole..]);
        let slow = RawRecord::parse(body).expect("the fast path accepts only valid records");
        assert_eq!(format!("{plain:?}"), format!("{slow:?}"));
        true
    }

    #[test]
    fn the_fast_path_agrees_with_the_slow_path_on_any_bytes() {
        let mut random = ChaCha8Rng::seed_from_u64(11);
        let mut taken = 0;
        for _ in 0..200_000 {
            let pick =
                |random: &mut ChaCha8Rng, of: &[i64]| of[random.next_u32() as usize % of.len()];
            let mut body = BytesMut::from(&[0][..]);
            let number = pick(&mut random, &[0, 1, -1, 63, 64, 700, 8_191, 8_192, 1 << 40]);
            varint::put(number, &mut body);
            varint::put(pick(&mut random, &[0, 5, 300, 9_000]), &mut body);
            for _ in 0..2 {
                let len = pick(&mut random, &[-1, 0, 3, 70, 200]);
                varint::put(len, &mut body);
                body.put_bytes(b'v', len.max(0) as usize);
            }
            body.put_slice(
                [&[0][..], &[2, 2, b'h', 1], &[2, 1, 1], &[1]][random.next_u32() as usize % 4],
            );
            // Corrupt some of the records.
            if random.next_u32() % 2 == 0 {
                let at = random.next_u32() as usize % body.len();
                body[at] = random.next_u32() as u8;
            }
            if random.next_u32() % 8 == 0 {
                let len = random.next_u32() as usize % body.len();
                body.truncate(len);
            }
            taken += usize::from(check_fast_path(&body));
        }
        assert!(taken > 40_000, "only {taken} took the fast path");
    }
}
