//! Kafka's signed varints: zigzag encoding, then seven bits per byte, least significant first.

use bytes::{BufMut, BytesMut};

use super::RecordReason;

/// Consumes a 32-bit varint from `input`.
///
/// # Errors
/// [`RecordReason::Truncated`] or [`RecordReason::Varint`]; `input` is unchanged.
#[inline(always)]
pub fn take_i32(input: &mut &[u8]) -> Result<i32, RecordReason> {
    // Fast paths for one and two bytes, which cover nearly every varint in a batch.
    match **input {
        [first, ref rest @ ..] if first < 0x80 => {
            *input = rest;
            Ok(unzigzag32(first.into()))
        }
        [first, second, ref rest @ ..] if second < 0x80 => {
            *input = rest;
            Ok(unzigzag32(u32::from(first & 0x7f) | u32::from(second) << 7))
        }
        _ => take_i32_slow(input),
    }
}

#[inline(never)]
fn take_i32_slow(input: &mut &[u8]) -> Result<i32, RecordReason> {
    let mut value: u32 = 0;
    for i in 0..5 {
        let byte = *input.get(i).ok_or(RecordReason::Truncated)?;
        value |= u32::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            *input = &input[i + 1..];
            return Ok(unzigzag32(value));
        }
    }
    Err(RecordReason::Varint)
}

/// Consumes a 64-bit varint from `input`.
///
/// # Errors
/// As for [`take_i32`].
#[inline(always)]
pub fn take_i64(input: &mut &[u8]) -> Result<i64, RecordReason> {
    match **input {
        [first, ref rest @ ..] if first < 0x80 => {
            *input = rest;
            Ok(unzigzag64(first.into()))
        }
        [first, second, ref rest @ ..] if second < 0x80 => {
            *input = rest;
            Ok(unzigzag64(u64::from(first & 0x7f) | u64::from(second) << 7))
        }
        _ => take_i64_slow(input),
    }
}

#[inline(never)]
fn take_i64_slow(input: &mut &[u8]) -> Result<i64, RecordReason> {
    let mut value: u64 = 0;
    for i in 0..10 {
        let byte = *input.get(i).ok_or(RecordReason::Truncated)?;
        value |= u64::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            *input = &input[i + 1..];
            return Ok(unzigzag64(value));
        }
    }
    Err(RecordReason::Varint)
}

/// Consumes a varint from `input`. Returns `None` if it is invalid, or not canonical: padded with
/// zero bits, or with bits beyond the 64th.
#[inline(always)]
pub(super) fn take_canonical(input: &mut &[u8]) -> Option<i64> {
    let start = *input;
    let value = take_i64(input).ok()?;
    let is_canonical = match start[..start.len() - input.len()] {
        [_] => true,
        [_, _, _, _, _, _, _, _, _, last] => last == 1,
        [.., last] => last != 0,
        [] => false,
    };
    is_canonical.then_some(value)
}

fn unzigzag32(value: u32) -> i32 {
    (value >> 1) as i32 ^ -((value & 1) as i32)
}

#[inline]
pub(super) fn unzigzag64(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

fn zigzag(value: i64) -> u64 {
    ((value << 1) ^ (value >> 63)) as u64
}

/// Returns the encoded size of `value`, in bytes.
#[inline]
pub(super) fn len(value: i64) -> usize {
    // Seven bits per byte; zero takes one byte.
    (70 - (zigzag(value) | 1).leading_zeros() as usize) / 7
}

/// Appends `value`. A 32-bit number has the same bytes as the equal 64-bit number.
#[inline]
pub fn put(value: i64, out: &mut BytesMut) {
    let mut bytes = [0; LEN_MAX];
    let len = write(value, &mut bytes, 0);
    out.put_slice(&bytes[..len]);
}

/// An encoded varint of one or two bytes.
#[derive(Clone, Copy)]
pub(super) struct Short {
    /// In little-endian order.
    pub(super) bytes: u16,
    /// 1 or 2.
    pub(super) len: usize,
}

impl Short {
    /// Returns `None` if `value` takes more than two bytes.
    #[inline(always)]
    pub(super) fn new(value: i64) -> Option<Self> {
        Self::of_zigzag(zigzag(value))
    }

    /// The length of `bytes`, or -1 for null.
    #[inline(always)]
    pub(super) fn of_len(bytes: Option<&[u8]>) -> Option<Self> {
        Self::of_zigzag(bytes.map_or(1, |bytes| 2 * bytes.len() as u64))
    }

    #[inline(always)]
    fn of_zigzag(value: u64) -> Option<Self> {
        let (bytes, len) = match value {
            0..0x80 => (value as u16, 1),
            0x80..0x4000 => ((value + (value & !0x7f)) as u16 | 0x80, 2),
            _ => return None,
        };
        Some(Self { bytes, len })
    }
}

/// Maximum encoded size of a varint, in bytes.
pub(super) const LEN_MAX: usize = 10;

/// Writes `value` into `out` at `at`. Returns the end position.
///
/// # Panics
/// If `out` is too short.
#[inline(always)]
pub(super) fn write(value: i64, out: &mut [u8], at: usize) -> usize {
    let mut rest = zigzag(value);
    let mut at = at;
    while rest >= 0x80 {
        out[at] = rest as u8 | 0x80;
        rest >>= 7;
        at += 1;
    }
    out[at] = rest as u8;
    at + 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip_and_match_len() {
        let mut values = vec![0, i64::MAX, i64::MIN];
        for bits in 0..63 {
            for near in [-2, -1, 0, 1, 2] {
                values.push((1i64 << bits) + near);
                values.push(-(1i64 << bits) + near);
            }
        }
        for value in values {
            let mut out = BytesMut::new();
            put(value, &mut out);
            assert_eq!(out.len(), len(value), "{value}");
            let mut rest = &out[..];
            assert_eq!(take_i64(&mut rest), Ok(value));
            assert!(rest.is_empty());
            if let Ok(small) = i32::try_from(value) {
                rest = &out[..];
                assert_eq!(take_i32(&mut rest), Ok(small));
                assert!(rest.is_empty());
            }
        }
    }

    #[test]
    fn an_unterminated_varint_is_rejected() {
        let endless = [0xff; 11];
        assert_eq!(take_i32(&mut &endless[..]), Err(RecordReason::Varint));
        assert_eq!(take_i64(&mut &endless[..]), Err(RecordReason::Varint));
        assert_eq!(take_i32(&mut &endless[..3]), Err(RecordReason::Truncated));
        assert_eq!(take_i64(&mut &endless[..9]), Err(RecordReason::Truncated));
        assert_eq!(take_i32(&mut &endless[..0]), Err(RecordReason::Truncated));
    }
}
