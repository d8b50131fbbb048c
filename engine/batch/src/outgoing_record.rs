//! Writes one record of a v2 batch. [`super::record`] has the layout.

use std::mem::MaybeUninit;

use bytes::{BufMut, BytesMut};

use super::encode::{bytes_len, put_bytes};
use super::varint::{self, Short};

/// The longest encoding of a record without its key, value and headers, if its varints are short.
const SHORT_OVERHEAD_BYTES: usize = 12;

/// The fields of a record to be written.
#[derive(Clone, Copy, Debug)]
pub struct OutgoingRecord<'a> {
    /// The timestamp minus the batch's base timestamp, in ms.
    pub timestamp_delta: i64,
    /// The offset minus the batch's base offset.
    pub offset_delta: i64,
    /// The key; `None` is null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is null.
    pub value: Option<&'a [u8]>,
    /// The header count and entries; empty if there are none.
    pub headers: &'a [u8],
}

impl OutgoingRecord<'_> {
    /// Appends the record to `out`. Returns the position in `out` after the value.
    #[inline(always)]
    pub fn put(&self, out: &mut BytesMut) -> usize {
        if self.put_short(out).is_none() {
            let deltas = [self.timestamp_delta, self.offset_delta];
            put_any(deltas, self.key, self.value, self.headers, out);
        }
        out.len() - self.headers.len().max(1)
    }

    /// Fast path. Writes nothing and returns `None` if a varint takes more than two bytes.
    #[inline(always)]
    fn put_short(&self, out: &mut BytesMut) -> Option<()> {
        let (key, value) = (self.key.unwrap_or_default(), self.value.unwrap_or_default());
        let timestamp_delta = Short::new(self.timestamp_delta)?;
        let offset_delta = Short::new(self.offset_delta)?;
        let (key_len, value_len) = (Short::of_len(self.key)?, Short::of_len(self.value)?);
        let bytes_len = key.len() + value.len() + self.headers.len().max(1);
        let varints_len = timestamp_delta.len + offset_delta.len + key_len.len + value_len.len;
        let body_len = Short::new((1 + varints_len + bytes_len) as i64)?;

        out.reserve(SHORT_OVERHEAD_BYTES + bytes_len);
        let mut cursor = Cursor {
            room: out.spare_capacity_mut(),
            len: 0,
        };
        cursor.put_varint(body_len);
        cursor.put(&[0]);
        cursor.put_varint(timestamp_delta);
        cursor.put_varint(offset_delta);
        cursor.put_varint(key_len);
        if !key.is_empty() {
            cursor.put(key);
        }
        cursor.put_varint(value_len);
        cursor.put(value);
        match self.headers {
            [] => cursor.put(&[0]),
            headers => cursor.put(headers),
        }
        let end = cursor.len + out.len();
        // SAFETY: the cursor has initialized the first `len` bytes of the spare capacity.
        unsafe { out.set_len(end) };
        Some(())
    }
}

/// Writes a record with varints of any length. Takes the fields one by one, so that the fast path
/// need not store them in memory.
#[inline(never)]
fn put_any(
    deltas: [i64; 2],
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: &[u8],
    out: &mut BytesMut,
) {
    let headers = if headers.is_empty() { &[0] } else { headers };
    let deltas_len = varint::len(deltas[0]) + varint::len(deltas[1]);
    let body_len = 1 + deltas_len + bytes_len(key) + bytes_len(value) + headers.len();
    // Otherwise the last byte of a large record would double the buffer.
    out.reserve(varint::len(body_len as i64) + body_len);
    varint::put(body_len as i64, out);
    out.put_u8(0);
    varint::put(deltas[0], out);
    varint::put(deltas[1], out);
    put_bytes(key, out);
    put_bytes(value, out);
    out.put_slice(headers);
}

/// Writes into uninitialized memory. The first `len` bytes of `room` are initialized.
struct Cursor<'a> {
    room: &'a mut [MaybeUninit<u8>],
    len: usize,
}

impl Cursor<'_> {
    #[inline(always)]
    fn put(&mut self, bytes: &[u8]) {
        self.room[self.len..self.len + bytes.len()].write_copy_of_slice(bytes);
        self.len += bytes.len();
    }

    /// Always stores two bytes, which avoids a branch on the length.
    #[inline(always)]
    fn put_varint(&mut self, varint: Short) {
        self.room[self.len..self.len + 2].write_copy_of_slice(&varint.bytes.to_le_bytes());
        self.len += varint.len;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fast_path_agrees_with_the_slow_path() {
        let bytes = [7; 8_200];
        let lens = [0, 1, 56, 57, 58, 63, 64, 8_183, 8_184, 8_185, 8_191, 8_192];
        let fields = || {
            lens.map(|len| Some(&bytes[..len]))
                .into_iter()
                .chain([None])
        };
        for delta in [0, -1, 63, -64, 64, -65, 8_191, -8_192, 8_192, i64::MIN] {
            for (key, value) in fields().flat_map(|key| fields().map(move |value| (key, value))) {
                for headers in [&[][..], &[2, 2, b'h', 1]] {
                    let record = OutgoingRecord {
                        timestamp_delta: delta,
                        offset_delta: delta / 2,
                        key,
                        value,
                        headers,
                    };
                    let (mut fast, mut slow) = (BytesMut::new(), BytesMut::new());
                    record.put(&mut fast);
                    put_any([delta, delta / 2], key, value, headers, &mut slow);
                    assert!(fast == slow, "{record:?}");
                }
            }
        }
    }
}
