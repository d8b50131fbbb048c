//! Compresses a run of stored batches as a column block, for a packed segment or a follower fetch.
//!
//! ```text
//! codec u8 | plain_len u32 | plain_crc u32 | columns_len u32 | compressed columns
//! ```

use std::io::Read;

use bytes::BufMut;
use highwater_batch::Scratch;
use highwater_codec::Input;
use highwater_record::columns::{PREFIX_BYTES, from_columns, len_before_bodies, to_columns};
use highwater_record::crc::crc32c;
use highwater_record::{Corrupt, CrcSeed};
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
    let block = ColumnBlock::parse(block, len_max)?;
    Some(Decompressed {
        batches: from_columns(&block.columns()?, block.plain_len)?,
        expected_crc: block.plain_crc,
    })
}

/// The columns of a column block, at least up to their bodies, which are most of the work.
pub(super) fn decompress_to_bodies(block: &[u8], len_max: usize) -> Option<Vec<u8>> {
    let block = ColumnBlock::parse(block, len_max)?;
    if block.codec != ZSTD {
        return block.columns();
    }
    let mut decoder = zstd::Decoder::with_buffer(block.compressed).ok()?;
    let mut prefix = [0; PREFIX_BYTES];
    decoder.read_exact(&mut prefix).ok()?;
    let len = len_before_bodies(&prefix).min(block.columns_len as u64);
    let mut columns = prefix.to_vec();
    decoder.take(len).read_to_end(&mut columns).ok()?;
    Some(columns)
}

struct ColumnBlock<'a> {
    codec: u8,
    plain_len: usize,
    plain_crc: u32,
    columns_len: usize,
    compressed: &'a [u8],
}

impl<'a> ColumnBlock<'a> {
    fn parse(block: &'a [u8], len_max: usize) -> Option<Self> {
        let mut input = Input::new(block);
        let block = Self {
            codec: input.u8().ok()?,
            plain_len: input.u32().ok()? as usize,
            plain_crc: input.u32().ok()?,
            columns_len: input.u32().ok()? as usize,
            compressed: input.rest(),
        };
        let columns_len_max = block.plain_len + COLUMNS_EXCESS_BYTES;
        (block.plain_len <= len_max && block.columns_len <= columns_len_max).then_some(block)
    }

    fn columns(&self) -> Option<Vec<u8>> {
        match self.codec {
            LZ4 => lz4_flex::block::decompress(self.compressed, self.columns_len).ok(),
            ZSTD => zstd::bulk::decompress(self.compressed, self.columns_len).ok(),
            _ => None,
        }
    }
}
