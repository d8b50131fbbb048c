//! The allow-list of compression framings that every Kafka client can read.
//!
//! The broker's decompressors accept more than clients do. For example, the Java consumer rejects
//! LZ4 linked blocks, and librdkafka reads only the first gzip member. A batch in any other framing
//! is still accepted, but consumers get it re-encoded instead of the producer's bytes.
//!
//! The list includes what the Java client, librdkafka, kafka-python and KafkaJS write by default.

use zstd::zstd_safe;

use super::Codec;
use super::inflate::XERIAL_MAGIC;

/// Whether the framing of `payload`, the records of a batch, is on the allow-list.
///
/// `payload` must have been decompressed without error, because checksums are
/// not verified here. The end of a gzip member is known only to the decompressor: see
/// [`super::inflate::Inflate::is_single_stream`].
pub(super) fn is_portable(codec: Codec, payload: &[u8]) -> bool {
    match codec {
        Codec::None => true,
        Codec::Gzip => payload.starts_with(GZIP_HEADER),
        Codec::Snappy => check_snappy(payload).is_some(),
        Codec::Lz4 => check_lz4(payload).is_some(),
        Codec::Zstd => check_zstd(payload).is_some(),
    }
}

/// The magic, the deflate method, and no optional header fields. Source: RFC 1952.
const GZIP_HEADER: &[u8] = &[0x1f, 0x8b, 8, 0];

/// The version and the minimum compatible version of the xerial framing, both 1.
const XERIAL_VERSIONS: &[u8] = &[0, 0, 0, 1, 0, 0, 0, 1];

/// Allows one raw block, or version 1 of the xerial framing.
fn check_snappy(payload: &[u8]) -> Option<()> {
    let Some(rest) = payload.strip_prefix(XERIAL_MAGIC) else {
        return check_snappy_block(payload);
    };
    let mut rest = rest.strip_prefix(XERIAL_VERSIONS)?;
    while !rest.is_empty() {
        let len = u32::from_be_bytes(take(&mut rest)?);
        check_snappy_block(rest.split_off(..len as usize)?)?;
    }
    Some(())
}

/// Allows a block whose leading varint, the uncompressed length, is neither zero nor padded.
fn check_snappy_block(block: &[u8]) -> Option<()> {
    let last = block.iter().find(|byte| **byte < 0x80)?;
    (*last != 0).then_some(())
}

/// Source: LZ4 Frame Format Description 1.6.
pub(super) mod lz4 {
    pub(super) const MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];
    /// FLG: version 1 with independent blocks.
    pub(super) const INDEPENDENT_V1: u8 = 0x60;
    /// FLG: the header has the content size. kafka-python sets it.
    pub(super) const CONTENT_SIZE: u8 = 0x08;
    /// FLG: a checksum follows the end mark.
    pub(super) const CONTENT_CHECKSUM: u8 = 0x04;
    /// BD: a maximum block size of 64 KiB, 256 KiB, 1 MiB or 4 MiB.
    pub(super) const BLOCK_SIZES: [u8; 4] = [0x40, 0x50, 0x60, 0x70];
    /// The bit of a block's length that marks the block as uncompressed.
    pub(crate) const UNCOMPRESSED: u32 = 1 << 31;
}

/// Allows exactly one frame of independent, non-empty blocks, with an end mark, and without a
/// dictionary id or block checksums.
fn check_lz4(payload: &[u8]) -> Option<()> {
    let mut rest = payload.strip_prefix(lz4::MAGIC)?;
    let [flags, block_size] = take(&mut rest)?;
    if flags & !(lz4::CONTENT_SIZE | lz4::CONTENT_CHECKSUM) != lz4::INDEPENDENT_V1
        || !lz4::BLOCK_SIZES.contains(&block_size)
    {
        return None;
    }
    if flags & lz4::CONTENT_SIZE != 0 {
        take::<8>(&mut rest)?;
    }
    let [_header_checksum] = take(&mut rest)?;
    loop {
        match u32::from_le_bytes(take(&mut rest)?) {
            0 => break,
            // The Java client takes an empty block for the end mark.
            lz4::UNCOMPRESSED => return None,
            len => {
                let block = rest.split_off(..(len & !lz4::UNCOMPRESSED) as usize)?;
                if len & lz4::UNCOMPRESSED == 0 {
                    check_lz4_block(block)?;
                }
            }
        }
    }
    if flags & lz4::CONTENT_CHECKSUM != 0 {
        take::<4>(&mut rest)?;
    }
    rest.is_empty().then_some(())
}

/// Allows a block that ends in at least 5 literals, and whose last match starts at least 12 bytes
/// before its end. The reference decoder and the Java client rely on both; `lz4_flex` does not.
///
/// Source: LZ4 Block Format Description, "End of block conditions".
fn check_lz4_block(mut block: &[u8]) -> Option<()> {
    let mut last_match_len = None;
    loop {
        let [token] = take(&mut block)?;
        let literals_len = take_lz4_len(token >> 4, &mut block)?;
        block.split_off(..literals_len)?;
        if block.is_empty() {
            let is_allowed = |match_len| literals_len >= 5 && match_len + literals_len >= 12;
            return last_match_len.is_none_or(is_allowed).then_some(());
        }
        let _distance = take::<2>(&mut block)?;
        last_match_len = Some(4 + take_lz4_len(token & 0xf, &mut block)?);
    }
}

/// Returns the length that starts with `nibble` of a token and may continue in `rest`.
fn take_lz4_len(nibble: u8, rest: &mut &[u8]) -> Option<usize> {
    let mut len = usize::from(nibble);
    let mut continues = nibble == 0xf;
    while continues {
        let [byte] = take(rest)?;
        len += usize::from(byte);
        continues = byte == 0xff;
    }
    Some(len)
}

/// Source: RFC 8878, section 3.1.1.
mod zstandard {
    pub(super) const MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
    /// Frame header descriptor: the size of the content size field.
    pub(super) const CONTENT_SIZE: u8 = 0xc0;
    /// Frame header descriptor: the window is the whole content.
    pub(super) const SINGLE_SEGMENT: u8 = 0x20;
    /// Frame header descriptor: a checksum follows the last block.
    pub(super) const CONTENT_CHECKSUM: u8 = 0x04;
    /// The largest window that the RFC recommends every decoder to support: 8 MiB.
    pub(super) const WINDOW_BYTES_MAX: u64 = 8 << 20;
}

/// Allows exactly one frame with a window of at most 8 MiB and without a dictionary id.
fn check_zstd(payload: &[u8]) -> Option<()> {
    use zstandard::{CONTENT_CHECKSUM, CONTENT_SIZE, MAGIC, SINGLE_SEGMENT, WINDOW_BYTES_MAX};
    let [flags, window] = take(&mut payload.strip_prefix(MAGIC)?)?;
    let window_bytes = if flags & SINGLE_SEGMENT != 0 {
        zstd_safe::get_frame_content_size(payload).ok()??
    } else {
        let base = 1u64 << (10 + (window >> 3));
        base + base / 8 * u64::from(window & 7)
    };
    let is_allowed = flags & !(CONTENT_SIZE | SINGLE_SEGMENT | CONTENT_CHECKSUM) == 0
        && window_bytes <= WINDOW_BYTES_MAX
        && zstd_safe::find_frame_compressed_size(payload) == Ok(payload.len());
    is_allowed.then_some(())
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}
