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

/// Encodes up to four varints into one little-endian word, and returns it with its length in bytes.
/// Returns `None` if any of them takes more than two bytes. There is no other data-dependent
/// branch, which avoids branch mispredictions.
#[inline(always)]
pub(super) fn pack<const N: usize>(values: [i64; N]) -> Option<(u64, usize)> {
    const { assert!(N <= 4, "at most eight bytes") };
    let values = values.map(zigzag);
    if values.iter().fold(0, |all, value| all | value) >= 1 << 14 {
        return None;
    }
    let (mut bytes, mut bits) = (0, 0);
    for value in values {
        let has_two = u64::from(value >= 0x80);
        let both = value & 0x7f | has_two << 7 | value >> 7 << 8;
        bytes |= both << bits;
        bits += 8 + 8 * has_two;
    }
    Some((bytes, bits as usize / 8))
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
    fn pack_matches_individual_puts() {
        let values = [
            0,
            -1,
            1,
            63,
            -64,
            64,
            -65,
            100,
            8_191,
            -8_192,
            8_192,
            -8_193,
            i64::MIN,
        ];
        for a in values {
            for b in values {
                let four = [a, b, a, b];
                let mut plain = BytesMut::new();
                four.iter().for_each(|value| put(*value, &mut plain));
                let is_short = four.iter().all(|value| len(*value) <= 2);
                let packed = pack(four);
                assert_eq!(packed.is_some(), is_short, "{four:?}");
                if let Some((bytes, len)) = packed {
                    assert_eq!(bytes.to_le_bytes()[..len], plain, "{four:?}");
                    assert!(len == 8 || bytes >> (8 * len) == 0, "{four:?}");
                }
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
