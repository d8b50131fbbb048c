//! Conversion between Kafka's v2 record batches and the log's format.
//!
//! A Produce request carries one batch per partition. [`decode`] validates it and converts it to a
//! staged batch of protocol-neutral frames in one pass, without per-record allocations. For a Fetch
//! response, [`encode`] converts stored batches back to v2 batches. If the producer's original
//! batch is still in memory, has the same content and is in a form that every client can read,
//! [`original`] patches and serves that instead. [`Compressor`] applies a codec, and
//! [`restore()`] converts a batch of a packed block back to its frames. [`mirror`] converts the
//! batches that a link has fetched from another cluster.
//!
//! ```text
//! base_offset i64 | batch_len i32 | leader_epoch i32 | magic i8 (2) | crc u32
//!   | attributes i16 | last_offset_delta i32 | base_timestamp i64 | max_timestamp i64
//!   | producer_id i64 | producer_epoch i16 | base_sequence i32 | record_count i32 | records
//! ```
//!
//! `batch_len` counts the bytes after it; the CRC covers everything from the attributes on.
//! [`read`] and [`write()`] are the client side, used by the command line, the simulator and tests.
//! Source: Kafka's message format page; `docs/format/record.md` specifies the stored format.

mod codec;
mod compress;
mod decode;
mod encode;
mod error;
mod fetched;
mod framing;
mod header;
mod inflate;
pub mod mirror;
pub mod original;
mod outgoing_record;
mod read;
mod record;
mod restore;
pub mod varint;
mod write;

pub use codec::Codec;
pub use compress::Compressor;
pub use decode::{Decoded, Limits, Timestamps, decode};
pub use encode::{Encoded, PIECE_BYTES_MAX, encode};
pub use error::{BatchError, InflateError, RecordError, RecordReason};
pub use fetched::{Aborted, Fetched};
pub use header::{BatchHeader, HEADER_BYTES, attribute, producer_sequence, transactional_producer};
pub use inflate::Scratch;
pub use outgoing_record::OutgoingRecord;
pub use read::{WireBatch, WireHeader, WireRecord, read};
pub use restore::restore;
pub use write::write;

#[cfg(test)]
mod tests;
