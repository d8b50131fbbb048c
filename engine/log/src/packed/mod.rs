//! Packed segments: a seekable compression of a sealed segment's plain file, under the same name
//! (ADR 29, `docs/format/packed.md`).
//!
//! [`SegmentFile`] presents a packed file as the plain one. Positions, indexes, replication, repair
//! and the checksums in the cluster metadata therefore all refer to plain bytes, and each replica
//! packs its segments on its own.

mod block_cache;
mod codec;
mod format;
mod packed_file;
mod packer;
mod segment_file;

pub use block_cache::BlockCache;
pub use codec::{BlockCodec, compress_batches, decompress_batches};
pub(crate) use format::Table;
pub use format::{is_packed, unpack_intact_prefix};
pub(crate) use packed_file::PackedFile;
pub use packed_file::corrupt_blocks_len;
pub(crate) use packer::{CODEC, SUFFIX};
pub use packer::{PackStep, PackedSegment, SegmentPacker};
pub use segment_file::SegmentFile;
