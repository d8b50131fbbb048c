//! Single-pass encoder for one frame.

use std::mem::MaybeUninit;

use bytes::BytesMut;
use highwater_types::Offset;

use crate::frame::{METADATA_FIXED_BYTES, METADATA_VERSION, at};
use crate::{FIXED_BYTES, Flags, SECTIONS_BYTES_MAX, crc};

/// The size in bytes of a frame without key, headers, protocol data or value.
const BARE_BYTES: usize = FIXED_BYTES + METADATA_FIXED_BYTES;

/// The fields of a frame to be encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewFrame<'a> {
    pub(crate) offset: Offset,
    /// The flags that cannot be derived from the other fields.
    pub(crate) batch_flags: u16,
    pub(crate) timestamp: i64,
    pub(crate) data_crc: u32,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) headers: &'a [u8],
    pub(crate) protocol_data: &'a [u8],
    pub(crate) value: Option<&'a [u8]>,
}

impl NewFrame<'_> {
    /// Appends the frame to `out`, with a CRC that lacks the location mask. Writes whole words into
    /// uninitialized memory; [`NewFrame::put_reference`] is the safe reference implementation.
    ///
    /// # Panics
    /// If the sections are larger than [`SECTIONS_BYTES_MAX`].
    #[inline(always)]
    pub(crate) fn put(&self, out: &mut BytesMut) {
        let key = self.key.unwrap_or_default();
        if key.len() + self.headers.len() + self.protocol_data.len() == 0 {
            self.put_bare(out);
        } else {
            (*self).put_any(out);
        }
    }

    /// Fast path for a frame without key, headers or protocol data, which is typical of small
    /// records. Only the value length varies, so no loop or per-field check is needed.
    #[inline(always)]
    fn put_bare(&self, out: &mut BytesMut) {
        let value = self.value.unwrap_or_default();
        let words = self.words(METADATA_FIXED_BYTES, METADATA_FIXED_BYTES + value.len());
        // Two fields in one word: the protocol data length, which is 0, and the value length.
        let lens = value.len() as u64;
        let frame_crc = crc::of_words(words, 0, &lens.to_be_bytes());
        let frame_len = BARE_BYTES + value.len();
        out.reserve(frame_len);
        let room = &mut out.spare_capacity_mut()[..frame_len];
        let (fixed, data) = room
            .split_first_chunk_mut::<BARE_BYTES>()
            .expect("room for the fixed bytes");
        self.put_words(words, 0, frame_crc, fixed);
        fixed[at::KEY..].write_copy_of_slice(&lens.to_be_bytes());
        data.write_copy_of_slice(value);
        let end = out.len() + frame_len;
        // SAFETY: every byte up to `end` is initialized: the first 39 by `put_words`, the next
        // eight from `lens`, and `data` by a copy of the same length.
        unsafe { out.set_len(end) };
    }

    #[inline(always)]
    fn put_any(self, out: &mut BytesMut) {
        let key = self.key.unwrap_or_default();
        let value = self.value.unwrap_or_default();
        let metadata_len = METADATA_FIXED_BYTES + key.len() + self.headers.len();
        let total_len = metadata_len + self.protocol_data.len() + value.len();
        let words = self.words(metadata_len, total_len);
        let key_len = key.len() as u32;
        let frame_len = FIXED_BYTES + total_len;
        out.reserve(frame_len);
        let room = &mut out.spare_capacity_mut()[..frame_len];
        let (fixed, room) = room
            .split_first_chunk_mut::<{ at::KEY }>()
            .expect("at least 47 bytes");
        let (rest, data) = room.split_at_mut(frame_len - at::KEY - value.len());
        let (protocol_data_len, value_len) = (self.protocol_data.len() as u32, value.len() as u32);
        let rest = if self.protocol_data.is_empty() {
            // The two length fields are adjacent.
            let lens = u64::from(value_len);
            fill(rest, [key, self.headers, &lens.to_be_bytes()])
        } else {
            let protocol_data_len = protocol_data_len.to_be_bytes();
            let (protocol_data, value_len) = (self.protocol_data, value_len.to_be_bytes());
            let parts = [
                key,
                self.headers,
                &protocol_data_len,
                protocol_data,
                &value_len,
            ];
            fill(rest, parts)
        };
        let frame_crc = crc::of_words(words, key_len, rest);
        self.put_words(words, key_len, frame_crc, fixed);
        data.write_copy_of_slice(value);
        let end = out.len() + frame_len;
        // SAFETY: every byte up to `end` was written: the 39 of `fixed` by `put_words`, `rest` by
        // `fill`, which checks that its parts fill it, and `data` by a copy of its length.
        unsafe { out.set_len(end) };
    }

    /// Returns bytes 8 to 32 of the frame as integers, with the first byte of the CRC field zeroed.
    /// The CRC is computed from these registers rather than from memory.
    #[inline(always)]
    fn words(&self, metadata_len: usize, total_len: usize) -> [u64; 3] {
        assert!(
            total_len <= SECTIONS_BYTES_MAX,
            "validation accepted an oversized record of {total_len} bytes"
        );
        let mut flags = self.batch_flags;
        flags |= u16::from(self.key.is_none()) * Flags::NULL_KEY;
        flags |= u16::from(self.value.is_none()) * Flags::NULL_VALUE;
        flags |= u16::from(!self.headers.is_empty()) * Flags::HEADERS;
        let time = self.timestamp as u64;
        [
            (total_len as u64) << 32 | metadata_len as u64,
            u64::from(METADATA_VERSION) << 56 | u64::from(flags) << 40 | time >> 24,
            time << 40 | u64::from(self.data_crc) << 8,
        ]
    }

    /// Writes the first 39 bytes of the frame.
    #[inline(always)]
    fn put_words<const N: usize>(
        &self,
        words: [u64; 3],
        key_len: u32,
        frame_crc: u32,
        fixed: &mut [MaybeUninit<u8>; N],
    ) {
        fixed[..at::TOTAL_LEN].write_copy_of_slice(&self.offset.0.to_be_bytes());
        let (places, _) = fixed[at::TOTAL_LEN..].as_chunks_mut::<8>();
        for (place, word) in places.iter_mut().zip(words) {
            place.write_copy_of_slice(&word.to_be_bytes());
        }
        fixed[at::FRAME_CRC..at::KEY_LEN].write_copy_of_slice(&frame_crc.to_be_bytes());
        fixed[at::KEY_LEN..at::KEY].write_copy_of_slice(&key_len.to_be_bytes());
    }
}

#[cfg(test)]
impl NewFrame<'_> {
    /// Field-by-field reference implementation of [`NewFrame::put`].
    pub(crate) fn put_reference(&self, out: &mut BytesMut) {
        use bytes::BufMut;
        let key = self.key.unwrap_or_default();
        let value = self.value.unwrap_or_default();
        let metadata_len = METADATA_FIXED_BYTES + key.len() + self.headers.len();
        let mut flags = self.batch_flags;
        flags |= u16::from(self.key.is_none()) * Flags::NULL_KEY;
        flags |= u16::from(self.value.is_none()) * Flags::NULL_VALUE;
        flags |= u16::from(!self.headers.is_empty()) * Flags::HEADERS;
        let start = out.len();
        out.put_u64(self.offset.0);
        out.put_u32((metadata_len + self.protocol_data.len() + value.len()) as u32);
        out.put_u32(metadata_len as u32);
        out.put_u8(METADATA_VERSION);
        out.put_u16(flags);
        out.put_i64(self.timestamp);
        out.put_u32(self.data_crc);
        out.put_u32(0);
        out.put_u32(key.len() as u32);
        out.put_slice(key);
        out.put_slice(self.headers);
        out.put_u32(self.protocol_data.len() as u32);
        out.put_slice(self.protocol_data);
        out.put_u32(value.len() as u32);
        let frame_crc = crc_fast::crc32_iscsi(&out[start + at::TOTAL_LEN..]);
        out[start + at::FRAME_CRC..start + at::KEY_LEN].copy_from_slice(&frame_crc.to_be_bytes());
        out.put_slice(value);
    }
}

/// Writes `parts` contiguously into `room` and returns the initialized bytes.
///
/// # Panics
/// If the parts do not fill `room` exactly.
#[inline]
fn fill<'a, const N: usize>(room: &'a mut [MaybeUninit<u8>], parts: [&[u8]; N]) -> &'a [u8] {
    let mut at = 0;
    for part in parts {
        if !part.is_empty() {
            room[at..at + part.len()].write_copy_of_slice(part);
            at += part.len();
        }
    }
    assert_eq!(at, room.len(), "the parts must fill the buffer exactly");
    // SAFETY: the parts were written contiguously from the start, and `at == room.len()`.
    unsafe { room.assume_init_ref() }
}
