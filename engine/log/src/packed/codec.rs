//! Compresses a run of stored batches as a column block, for a packed segment or a follower fetch.
//!
//! ```text
//! codec u8 | plain_len u32 | plain_crc u32 | columns_len u32 | compressed columns
//! ```

use bytes::BufMut;
use highwater_batch::Scratch;
use highwater_codec::Input;
use highwater_record::crc::crc32c;
use highwater_record::{Corrupt, CrcSeed, from_columns, to_columns};
use highwater_types::Position;

use super::encoded_block::{EncodedBlock, is_encoded};

const LZ4: u8 = 3;
const ZSTD: u8 = 4;

/// How much longer than the batches their columns can be.
const COLUMNS_EXCESS_BYTES: usize = 20;

/// The compressor of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockCodec {
    /// An LZ4 block.
    Lz4,
    /// A zstd frame.
    Zstd {
        /// The compression level, from 1 to 22.
        level: i32,
    },
}

/// Verifies and compresses complete stored batches, less than 4 GiB. `at` is their position, for
/// errors. Takes milliseconds per MiB.
///
/// # Errors
/// [`Corrupt`] if a batch is corrupt or incomplete.
pub fn compress_batches(
    batches: &[u8],
    at: Position,
    seed: CrcSeed,
    codec: BlockCodec,
) -> Result<Vec<u8>, Corrupt> {
    let columns = to_columns(batches, at, seed)?;
    let (id, compressed) = match codec {
        BlockCodec::Lz4 => (LZ4, lz4_flex::block::compress(&columns)),
        BlockCodec::Zstd { level } => {
            let compressed = zstd::bulk::compress(&columns, level);
            (ZSTD, compressed.expect("the buffer fits any result"))
        }
    };
    let len = |bytes: &[u8]| u32::try_from(bytes.len()).expect("a segment is below 4 GiB");
    let columns_len = len(&columns);
    drop(columns);
    let mut out = Vec::with_capacity(13 + compressed.len());
    out.put_u8(id);
    out.put_u32(len(batches));
    out.put_u32(crc32c(batches));
    out.put_u32(columns_len);
    out.put_slice(&compressed);
    Ok(out)
}

/// Restores the batches that [`compress_batches`] or [`super::BlockEncoder::encode`] was given. Returns
/// `None` if `block` is corrupt, or if the batches are longer than `len_max` bytes.
#[must_use]
pub fn decompress_batches(block: &[u8], len_max: usize) -> Option<Vec<u8>> {
    let Decompressed {
        batches,
        expected_crc,
    } = decompress_unchecked(block, len_max)?;
    (crc32c(&batches) == expected_crc).then_some(batches)
}

/// The stored batches of a block, not yet compared with their CRC.
pub(super) struct Decompressed {
    pub(super) batches: Vec<u8>,
    pub(super) expected_crc: u32,
}

/// Like [`decompress_batches`], without verifying the CRC.
pub(super) fn decompress_unchecked(block: &[u8], len_max: usize) -> Option<Decompressed> {
    if is_encoded(block) {
        EncodedBlock::parse(block, len_max)?.restore(&mut Scratch::new())
    } else {
        decompress_columns(block, len_max)
    }
}

/// Like [`decompress_unchecked`], for a column block.
pub(super) fn decompress_columns(block: &[u8], len_max: usize) -> Option<Decompressed> {
    let mut input = Input::new(block);
    let id = input.u8().ok()?;
    let len = input.u32().ok()? as usize;
    let crc = input.u32().ok()?;
    let columns_len = input.u32().ok()? as usize;
    if len > len_max || columns_len > len + COLUMNS_EXCESS_BYTES {
        return None;
    }
    let columns = match id {
        LZ4 => lz4_flex::block::decompress(input.rest(), columns_len).ok()?,
        ZSTD => zstd::bulk::decompress(input.rest(), columns_len).ok()?,
        _ => return None,
    };
    Some(Decompressed {
        batches: from_columns(&columns, len)?,
        expected_crc: crc,
    })
}
