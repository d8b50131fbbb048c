//! The message formats v0 and v1; every integer is big-endian, and a length of -1 means null.
//!
//! ```text
//! offset i64 | size i32 | crc u32 | magic i8 | attributes i8 | timestamp i64 (v1 only)
//!   | key_len i32 | key | value_len i32 | value
//! ```
//!
//! The CRC-32 covers everything after it. A compressed message is a wrapper: its value holds inner
//! messages, and its offset is that of the last one. Inner offsets are absolute in v0 and relative
//! in v1. Source: Kafka's message format page, KIP-31 and KIP-32.

use crate::Headers;
use crate::record::Fields;
use crate::window::take;

/// One message.
pub(crate) struct Message<'a> {
    pub(crate) magic: u8,
    pub(crate) attributes: u8,
    pub(crate) crc: u32,
    /// The bytes that the CRC covers.
    covered: &'a [u8],
    pub(crate) fields: Fields<'a>,
}

impl<'a> Message<'a> {
    /// Consumes a message from `rest`, without verifying its CRC. `None` if it is invalid.
    pub(crate) fn take(rest: &mut &'a [u8]) -> Option<Self> {
        let offset = i64::from_be_bytes(take(rest)?);
        let mut body = take_bytes(rest)??;
        let crc = u32::from_be_bytes(take(&mut body)?);
        let covered = body;
        let [magic, attributes] = take(&mut body)?;
        let timestamp = match magic {
            0 => -1,
            1 => i64::from_be_bytes(take(&mut body)?),
            _ => return None,
        };
        let (key, value) = (take_bytes(&mut body)?, take_bytes(&mut body)?);
        body.is_empty().then_some(Self {
            magic,
            attributes,
            crc,
            covered,
            fields: Fields {
                offset,
                timestamp,
                key,
                value,
                headers: Headers::default(),
            },
        })
    }

    pub(crate) fn crc_matches(&self) -> bool {
        let mut crc = flate2::Crc::new();
        crc.update(self.covered);
        crc.sum() == self.crc
    }
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    match usize::try_from(i32::from_be_bytes(take(rest)?)) {
        Ok(len) => rest.split_off(..len).map(Some),
        Err(_) => Some(None),
    }
}

/// Returns the LZ4 frame of a v0 wrapper with a correct header checksum.
///
/// Kafka computed that checksum over the magic number too, which a correct decoder rejects. Like
/// Kafka, this reader ignores it in v0: the message's CRC covers the frame. Source: KIP-57.
pub(crate) fn with_lz4_header_checksum(frame: &[u8]) -> Vec<u8> {
    const MAGIC_LEN: usize = 4;
    const HAS_CONTENT_SIZE: u8 = 0x08;
    let mut frame = frame.to_vec();
    let end = match frame.get(MAGIC_LEN) {
        Some(flags) if flags & HAS_CONTENT_SIZE != 0 => MAGIC_LEN + 10,
        _ => MAGIC_LEN + 2,
    };
    if end < frame.len() {
        frame[end] = (xxh32_short(&frame[MAGIC_LEN..end]) >> 8) as u8;
    }
    frame
}

/// XXH32 with seed 0, for fewer than 16 bytes. Source: the xxHash specification.
fn xxh32_short(mut input: &[u8]) -> u32 {
    const PRIME_1: u32 = 0x9e37_79b1;
    const PRIME_2: u32 = 0x85eb_ca77;
    const PRIME_3: u32 = 0xc2b2_ae3d;
    const PRIME_4: u32 = 0x27d4_eb2f;
    const PRIME_5: u32 = 0x1656_67b1;
    let mut hash = PRIME_5 + input.len() as u32;
    while let Some(word) = take(&mut input) {
        hash = hash.wrapping_add(u32::from_le_bytes(word).wrapping_mul(PRIME_3));
        hash = hash.rotate_left(17).wrapping_mul(PRIME_4);
    }
    for byte in input {
        hash = hash.wrapping_add(u32::from(*byte).wrapping_mul(PRIME_5));
        hash = hash.rotate_left(11).wrapping_mul(PRIME_1);
    }
    hash = (hash ^ hash >> 15).wrapping_mul(PRIME_2);
    hash = (hash ^ hash >> 13).wrapping_mul(PRIME_3);
    hash ^ hash >> 16
}
