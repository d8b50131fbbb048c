//! Packed segments: a seekable compression of a sealed segment's plain file, under the same name
//! (ADR 29, `docs/format/packed.md`).
//!
//! [`SegmentFile`] presents a packed file as the plain one. Positions, indexes, replication, repair
//! and the checksums in the cluster metadata therefore all refer to plain bytes, and each replica
//! packs its segments on its own.
//!
//! A block has one of two forms. A column block (`codec`) is the smaller. An encoded block (`encoded_block`)
//! holds large batches as compressed v2 batches, which a [`BlockRead`] copies for Fetch.

mod batch_selector;
mod block_cache;
mod block_encoder;
mod block_read;
mod codec;
mod column_search;
mod encoded_block;
mod format;
mod packed_file;
mod packer;
mod partial;
mod segment_file;

pub use batch_selector::{BatchSelector, EncodedBatch, EncodedLimits, compressed_batches};
pub use block_cache::BlockCache;
pub use block_encoder::{BatchCodec, BlockEncoder};
pub use block_read::BlockRead;
pub use codec::{BlockCodec, compress_batches, decompress_batches};
pub(crate) use column_search::ColumnSearch;
pub use encoded_block::is_encoded;
pub(crate) use encoded_block::{EncodedBlock, Item};
pub(crate) use format::Table;
pub use format::{is_packed, unpack_intact_prefix};
pub use packed_file::corrupt_blocks_len;
pub(crate) use packed_file::{PackedFile, ReadFormat};
pub(crate) use packer::{CODEC, Goal, PROBED_BATCHES, PackInput, SUFFIX};
pub use packer::{PackStep, PackedSegment, SegmentPacker};
pub(crate) use partial::PartialState;
pub use segment_file::SegmentFile;

/// Packing or unpacking a block holds its batches, their columns or records, and the block itself.
pub const BLOCK_COPIES: usize = 3;
