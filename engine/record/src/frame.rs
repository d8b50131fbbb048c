//! The frame: the on-disk form of one record. All integers are big-endian.
//!
//! ```text
//! offset u64 | total_len u32 | metadata_len u32      | metadata
//!                            | protocol_data_len u32 | protocol_data
//!                            | data_len u32          | data
//! metadata: version u8 (1) | flags u16 | timestamp i64 | data_crc u32 | frame_crc u32
//!           | key_len u32 | key | headers (Kafka v2 encoding, present if flagged)
//! ```
//!
//! `total_len` counts the three sections and none of the 24 fixed bytes. `data_crc` is the CRC-32C
//! of data. `frame_crc` is the CRC-32C of everything from `total_len` to the end of protocol_data
//! plus `data_len`, with its own four bytes as zero, XORed with the CRC of the frame's location
//! (see [`CrcSeed`]). The location includes `offset`; `data` has its own CRC.
//! Specified in `docs/format/record.md`, which also lists what no later version may change.

use highwater_types::{LeaderEpoch, Offset, Position};

use crate::{Corrupt, CorruptReason, CrcSeed, NewRecord, crc};

/// The size of a frame excluding its three sections, in bytes.
pub const FIXED_BYTES: usize = 24;

/// The maximum total size of a frame's three sections: 1 GiB.
pub const SECTIONS_BYTES_MAX: usize = 1 << 30;

/// The version of the metadata that this build writes and reads.
pub(crate) const METADATA_VERSION: u8 = 1;

/// The size of the metadata excluding key and headers, in bytes.
pub(crate) const METADATA_FIXED_BYTES: usize = 23;

/// Positions of the fields in a frame, counted from its first byte.
pub(crate) mod at {
    /// `total_len`; the range covered by the frame CRC starts here.
    pub(crate) const TOTAL_LEN: usize = 8;
    /// `metadata_len`.
    pub(crate) const METADATA_LEN: usize = 12;
    /// `metadata`, which starts with its version.
    pub(crate) const METADATA: usize = 16;
    /// The flag bits.
    pub(crate) const FLAGS: usize = 17;
    /// The timestamp.
    pub(crate) const TIMESTAMP: usize = 19;
    /// The CRC of the data.
    pub(crate) const DATA_CRC: usize = 27;
    /// The CRC of the frame.
    pub(crate) const FRAME_CRC: usize = 31;
    /// The key's length.
    pub(crate) const KEY_LEN: usize = 35;
    /// The key.
    pub(crate) const KEY: usize = 39;
}

/// The flag bits of a frame's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Flags(pub u16);

impl Flags {
    /// The key is null (not empty).
    pub const NULL_KEY: u16 = 1 << 0;
    /// The value is null (not empty).
    pub const NULL_VALUE: u16 = 1 << 1;
    /// A header block follows the key.
    pub const HEADERS: u16 = 1 << 2;
    /// The first frame of a stored batch: its protocol data starts with the batch facts.
    pub const FIRST_OF_BATCH: u16 = 1 << 3;
    /// Part of a transaction.
    pub const TRANSACTIONAL: u16 = 1 << 4;
    /// Not application data: [`crate::BatchFacts::kind`] gives the kind.
    pub const CONTROL: u16 = 1 << 5;
    /// The timestamp is the log append time, not the producer's create time.
    pub const APPEND_TIME: u16 = 1 << 6;
    /// Set if the record came from an MQTT client, clear if from a Kafka client.
    pub const ORIGIN_MQTT: u16 = 1 << 7;
    /// The source of a pull link had the record before the link began. From cluster level 3 on.
    pub const BACKLOG: u16 = 1 << 8;

    /// The mask of per-frame flags.
    pub(crate) const OF_FRAME: u16 =
        Self::NULL_KEY | Self::NULL_VALUE | Self::HEADERS | Self::FIRST_OF_BATCH;
    /// The mask of flags that all frames of a batch share.
    pub(crate) const OF_BATCH: u16 =
        Self::TRANSACTIONAL | Self::CONTROL | Self::APPEND_TIME | Self::ORIGIN_MQTT | Self::BACKLOG;

    /// Whether every bit of `bits` is set.
    #[must_use]
    pub fn has(self, bits: u16) -> bool {
        self.0 & bits == bits
    }
}

/// How thoroughly a frame is validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// Validates the length fields, and the fields that must be consistent with them.
    Lengths,
    /// Also verifies the frame CRC, which covers the frame's location and everything except the
    /// data, including the stored data CRC.
    Head,
    /// Also verifies the data CRC.
    All,
}

/// One decoded frame, borrowing its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameView<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// The frame's flags.
    pub flags: Flags,
    /// Milliseconds since the Unix epoch, or -1 if the producer set none.
    pub timestamp: i64,
    /// CRC-32C of the data.
    pub data_crc: u32,
    /// The key; `None` is null, which differs from empty.
    pub key: Option<&'a [u8]>,
    /// The headers as Kafka v2 encodes them (count, then entries); empty when there are none.
    pub headers: &'a [u8],
    /// Protocol-specific bytes. In the first frame of a batch they start with the batch facts.
    pub protocol_data: &'a [u8],
    /// The value; `None` is null, which differs from empty.
    pub value: Option<&'a [u8]>,
    /// The size of the whole frame in bytes.
    pub frame_len: usize,
}

impl<'a> FrameView<'a> {
    /// Decodes the frame at the start of `input`; `at` is the position of `input` in its segment.
    /// Validates lengths but no CRC; [`crate::StoredBatch::verified_frames`] verifies those.
    ///
    /// Returns `Ok(None)` at the end of the log: `input` ends inside the frame, or starts with
    /// zeros.
    ///
    /// # Errors
    /// [`Corrupt`]: the segment must not be served from `at` onwards.
    #[inline(always)]
    pub fn decode(input: &'a [u8], at: Position) -> Result<Option<Self>, Corrupt> {
        Self::decode_with(input, at, None, false)
    }

    /// Copies `bytes`, from which this frame was decoded, with only the first `len` bytes of the value.
    /// The copy can be decoded, but not verified.
    #[must_use]
    pub fn copy_with_short_value(&self, bytes: &[u8], len: usize) -> Box<[u8]> {
        let cut_len = self.value.map_or(0, <[u8]>::len).saturating_sub(len);
        let mut copy = Box::<[u8]>::from(&bytes[..self.frame_len - cut_len]);
        if cut_len > 0 {
            let (total_len, data_at) = (copy.len() - FIXED_BYTES, copy.len() - len);
            copy[at::TOTAL_LEN..][..4].copy_from_slice(&(total_len as u32).to_be_bytes());
            copy[data_at - 4..data_at].copy_from_slice(&(len as u32).to_be_bytes());
        }
        copy
    }

    /// Like [`FrameView::decode`], but verifies the frame CRC if `expected` is given, and the data
    /// CRC if `verify_data` is set.
    #[inline(always)]
    pub(crate) fn decode_with(
        input: &'a [u8],
        at: Position,
        expected: Option<Expected>,
        verify_data: bool,
    ) -> Result<Option<Self>, Corrupt> {
        let Some(head) = Head::decode(input, at, expected)? else {
            return Ok(None);
        };
        let Some(data) = input.get(head.data_at..head.data_at + head.data_len) else {
            return Ok(None);
        };
        if verify_data && crc::crc32c(data) != head.data_crc {
            return Err(Corrupt {
                at,
                reason: CorruptReason::DataCrc,
            });
        }
        let flags = head.flags;
        Ok(Some(Self {
            offset: head.offset,
            flags,
            timestamp: head.timestamp,
            data_crc: head.data_crc,
            key: (!flags.has(Flags::NULL_KEY)).then_some(head.key),
            headers: head.headers,
            protocol_data: head.protocol_data,
            value: (!flags.has(Flags::NULL_VALUE)).then_some(data),
            frame_len: head.data_at + head.data_len,
        }))
    }

    /// Fast path of [`FrameView::decode_with`] that verifies both CRCs, for a frame without
    /// protocol data that is not the first of its batch. `batch_flags` are the flags that the
    /// frames of the batch share. `None` does not mean that the frame is corrupt.
    ///
    /// `IS_BARE` accepts only a frame with a value, a null key and no headers, in fewer instructions.
    #[inline(always)]
    pub(crate) fn decode_fast<const IS_BARE: bool>(
        input: &'a [u8],
        (seed, epoch): (CrcSeed, LeaderEpoch),
        batch_flags: u16,
    ) -> Option<Self> {
        const BARE_BYTES: usize = FIXED_BYTES + METADATA_FIXED_BYTES;
        let fixed = input.first_chunk::<BARE_BYTES>()?;
        let total_len = u32_at(fixed, at::TOTAL_LEN) as usize;
        let metadata_len = u32_at(fixed, at::METADATA_LEN) as usize;
        let key_len = u32_at(fixed, at::KEY_LEN) as usize;
        let flags = Flags(u16::from_be_bytes([fixed[at::FLAGS], fixed[at::FLAGS + 1]]));
        let is_bare = metadata_len == METADATA_FIXED_BYTES
            && key_len == 0
            && flags.0 == batch_flags | Flags::NULL_KEY;
        if IS_BARE && !is_bare {
            return None;
        }
        let frame = input.get(..FIXED_BYTES + total_len)?;
        let (head, data) = frame.split_at_checked(FIXED_BYTES + metadata_len)?;
        let (key_and_headers, lens) = head.get(at::KEY..)?.split_last_chunk()?;
        let (key, headers) = key_and_headers.split_at_checked(key_len)?;
        let allowed = (u16::from(key.is_empty()) * Flags::NULL_KEY)
            | (u16::from(data.is_empty()) * Flags::NULL_VALUE);
        let required = batch_flags | (u16::from(!headers.is_empty()) * Flags::HEADERS);
        let offset = Offset(i64_at(fixed, 0) as u64);
        let data_crc = u32_at(fixed, at::DATA_CRC);
        // `lens` holds `protocol_data_len`, which must be 0, and `data_len`.
        let is_valid = u64::from_be_bytes(*lens) == data.len() as u64
            && total_len <= SECTIONS_BYTES_MAX
            && fixed[at::METADATA] == METADATA_VERSION
            && (IS_BARE || flags.0 & !allowed == required)
            && frame_crc(head) ^ seed.mask(offset, Some(epoch)) == u32_at(fixed, at::FRAME_CRC)
            && crc::crc32c(data) == data_crc;
        is_valid.then(|| Self {
            offset,
            flags,
            timestamp: i64_at(fixed, at::TIMESTAMP),
            data_crc,
            key: (!IS_BARE && !flags.has(Flags::NULL_KEY)).then_some(key),
            headers,
            protocol_data: &[],
            value: (IS_BARE || !flags.has(Flags::NULL_VALUE)).then_some(data),
            frame_len: frame.len(),
        })
    }
}

/// Returns the record and the length of the frame at the start of `input`. Checks only bounds.
#[inline(always)]
pub(crate) fn unverified_record(input: &[u8]) -> Option<(NewRecord<'_>, usize)> {
    let fixed = input.first_chunk::<{ at::KEY }>()?;
    let flags = Flags(u16::from_be_bytes([fixed[at::FLAGS], fixed[at::FLAGS + 1]]));
    let frame = input.get(..FIXED_BYTES + u32_at(fixed, at::TOTAL_LEN) as usize)?;
    let metadata_end = at::METADATA + u32_at(fixed, at::METADATA_LEN) as usize;
    let data = frame.get(metadata_end + 8 + read_u32(frame, metadata_end)? as usize..)?;
    let key_len = u32_at(fixed, at::KEY_LEN) as usize;
    let (key, headers) = frame
        .get(at::KEY..metadata_end)?
        .split_at_checked(key_len)?;
    let record = NewRecord {
        timestamp: i64_at(fixed, at::TIMESTAMP),
        key: (!flags.has(Flags::NULL_KEY)).then_some(key),
        value: (!flags.has(Flags::NULL_VALUE)).then_some(data),
        headers,
    };
    Some((record, frame.len()))
}

/// The partition and leader epoch for which a frame must have been written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expected {
    pub(crate) seed: CrcSeed,
    /// The batch's leader epoch; `None` for the first frame of a batch.
    pub(crate) epoch: Option<LeaderEpoch>,
}

/// A decoded frame without its data, which need not be present in the input.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'a> {
    pub(crate) offset: Offset,
    pub(crate) flags: Flags,
    pub(crate) timestamp: i64,
    pub(crate) data_crc: u32,
    /// Empty when the key is null.
    pub(crate) key: &'a [u8],
    pub(crate) headers: &'a [u8],
    pub(crate) protocol_data: &'a [u8],
    /// The position of the data within the frame.
    pub(crate) data_at: usize,
    pub(crate) data_len: usize,
}

impl<'a> Head<'a> {
    /// Like [`FrameView::decode_with`], but neither reads the data nor verifies the data CRC.
    #[inline(always)]
    pub(crate) fn decode(
        input: &'a [u8],
        at: Position,
        expected: Option<Expected>,
    ) -> Result<Option<Self>, Corrupt> {
        let corrupt = |reason| Err(Corrupt { at, reason });
        let Some(fixed) = input.first_chunk::<{ at::METADATA }>() else {
            return Ok(None);
        };
        let offset = u64::from_be_bytes(*fixed.first_chunk().expect("8 of 16 bytes"));
        let total_len = u32_at(fixed, at::TOTAL_LEN) as usize;
        let metadata_len = u32_at(fixed, at::METADATA_LEN) as usize;
        if total_len == 0 {
            let zeros = input.iter().take(FIXED_BYTES).all(|byte| *byte == 0);
            return if zeros {
                Ok(None)
            } else {
                corrupt(CorruptReason::Lengths)
            };
        }
        if total_len > SECTIONS_BYTES_MAX
            || metadata_len < METADATA_FIXED_BYTES
            || metadata_len > total_len
        {
            return corrupt(CorruptReason::Lengths);
        }

        let metadata_end = at::METADATA + metadata_len;
        let Some(protocol_data_len) = read_u32(input, metadata_end) else {
            return Ok(None);
        };
        let protocol_data_at = metadata_end + 4;
        let protocol_data_len = protocol_data_len as usize;
        if protocol_data_len > total_len - metadata_len {
            return corrupt(CorruptReason::Lengths);
        }
        let protocol_data_end = protocol_data_at + protocol_data_len;
        let Some(data_len) = read_u32(input, protocol_data_end) else {
            return Ok(None);
        };
        let data_at = protocol_data_end + 4;
        if metadata_len + protocol_data_len + data_len as usize != total_len {
            return corrupt(CorruptReason::Lengths);
        }
        let flags = Flags(u16::from_be_bytes([input[at::FLAGS], input[at::FLAGS + 1]]));
        if let Some(Expected { seed, epoch }) = expected {
            // Checked first, because the two kinds of frame have different CRC masks.
            if flags.has(Flags::FIRST_OF_BATCH) != epoch.is_none() {
                return corrupt(CorruptReason::BatchStart);
            }
            let computed = frame_crc(&input[..data_at]) ^ seed.mask(Offset(offset), epoch);
            if computed != u32_at(input, at::FRAME_CRC) {
                return corrupt(CorruptReason::FrameCrc);
            }
        }

        if input[at::METADATA] != METADATA_VERSION
            || flags.0 & !(Flags::OF_FRAME | Flags::OF_BATCH) != 0
        {
            // Only a valid CRC distinguishes another release from a flipped bit.
            return corrupt(match expected {
                Some(_) => CorruptReason::UnknownFormat,
                None => CorruptReason::Metadata,
            });
        }
        let key_len = u32_at(input, at::KEY_LEN) as usize;
        let Some(headers_len) = (metadata_len - METADATA_FIXED_BYTES).checked_sub(key_len) else {
            return corrupt(CorruptReason::Metadata);
        };
        let agree = flags.has(Flags::HEADERS) == (headers_len > 0)
            && !(flags.has(Flags::NULL_KEY) && key_len > 0)
            && !(flags.has(Flags::NULL_VALUE) && data_len > 0)
            && offset <= Offset::MAX.0;
        if !agree {
            return corrupt(CorruptReason::Metadata);
        }
        let key_end = at::KEY + key_len;
        Ok(Some(Self {
            offset: Offset(offset),
            flags,
            timestamp: i64_at(input, at::TIMESTAMP),
            data_crc: u32_at(input, at::DATA_CRC),
            key: &input[at::KEY..key_end],
            headers: &input[key_end..metadata_end],
            protocol_data: &input[protocol_data_at..protocol_data_end],
            data_at,
            data_len: data_len as usize,
        }))
    }
}

/// Computes the frame CRC without its location mask; `head` is the frame up to its data. The
/// current value of the CRC field is ignored.
#[inline(always)]
pub(crate) fn frame_crc(head: &[u8]) -> u32 {
    let word = |at: usize| i64_at(head, at) as u64;
    // The last byte of the third word is the first byte of the CRC field, so mask it out.
    let words = [word(8), word(16), word(24) & !0xff];
    let key_len = u32_at(head, at::KEY_LEN);
    let rest = &head[at::KEY..];
    match rest.as_array::<8>() {
        // There is no key, header or protocol data. A constant length needs no loop.
        Some(last) => crc::of_words(words, key_len, last),
        None => crc::of_words(words, key_len, rest),
    }
}

#[inline]
fn u32_at(bytes: &[u8], at: usize) -> u32 {
    read_u32(bytes, at).expect("the caller checked the length")
}

#[inline]
fn i64_at(bytes: &[u8], at: usize) -> i64 {
    let field = bytes.get(at..).and_then(|rest| rest.first_chunk());
    i64::from_be_bytes(*field.expect("the caller checked the length"))
}

#[inline]
fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    bytes
        .get(at..)?
        .first_chunk()
        .map(|field| u32::from_be_bytes(*field))
}

/// XORs `mask` into the CRC field of the frame at the start of `frame`. Doing so twice undoes it.
#[inline(always)]
pub(crate) fn toggle_mask(frame: &mut [u8], mask: u32) {
    let masked = u32_at(frame, at::FRAME_CRC) ^ mask;
    frame[at::FRAME_CRC..at::KEY_LEN].copy_from_slice(&masked.to_be_bytes());
}
