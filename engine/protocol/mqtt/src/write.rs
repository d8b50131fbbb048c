//! Writes the data types of section 1.5, and the fixed header.

use bytes::{BufMut, BytesMut};

use crate::PacketType;

/// The largest variable byte integer.
pub(crate) const VARINT_MAX: usize = 268_435_455;

/// The encoded size of `value`.
#[inline]
pub(crate) fn varint_len(value: usize) -> usize {
    match value {
        0..0x80 => 1,
        0x80..0x4000 => 2,
        0x4000..0x20_0000 => 3,
        _ => 4,
    }
}

#[inline]
pub(crate) fn put_varint(mut value: usize, out: &mut impl BufMut) {
    assert!(
        value <= VARINT_MAX,
        "{value} exceeds a variable byte integer"
    );
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Appends a string or binary data with its length.
#[inline]
pub(crate) fn put_prefixed(field: impl AsRef<[u8]>, out: &mut BytesMut) {
    let field = field.as_ref();
    let len = field.len();
    assert!(
        len <= usize::from(u16::MAX),
        "a field of {len} bytes exceeds 65535"
    );
    out.put_u16(len as u16);
    out.put_slice(field);
}

/// Appends a packet whose body `put_body` writes. A body of 128 bytes or more is moved once, to
/// make room for its length.
#[inline]
pub(crate) fn put_packet(
    packet_type: PacketType,
    out: &mut BytesMut,
    put_body: impl FnOnce(&mut BytesMut),
) {
    out.put_slice(&[packet_type.first_byte(), 0]);
    let start = out.len();
    put_body(out);
    let end = out.len();
    let shift = varint_len(end - start) - 1;
    if shift > 0 {
        out.resize(end + shift, 0);
        out.copy_within(start..end, start + shift);
    }
    put_varint(end - start, &mut &mut out[start - 1..]);
}
