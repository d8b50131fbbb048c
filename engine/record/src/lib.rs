//! The protocol-neutral on-disk format of records and record batches.
//!
//! A log segment is a sequence of *frames*, one per record (`docs/format/record.md`). Records that
//! a client sent as one batch are stored contiguously and form a *stored batch*. Its first frame is
//! flagged and carries the batch header fields ([`BatchFacts`]) in its protocol data. Recovery,
//! truncation, replication and reads all operate on whole stored batches.

mod batch_sizes;
mod builder;
mod cluster_path;
pub mod columns;
mod compact;
mod corrupt;
pub mod crc;
mod crc_seed;
mod facts;
mod frame;
mod headers;
mod mqtt;
mod new_frame;
mod partitioner;
mod restore;
mod segment_header;
mod sparse;
mod staged;
mod stored;
pub mod testing;
mod wire_len;

pub use batch_sizes::{BatchSizes, Packing};
pub use builder::{BatchBuilder, NewRecord};
pub use cluster_path::ClusterPath;
pub use compact::{BatchEdit, BatchRewriter, write_placeholder};
pub use corrupt::{Corrupt, CorruptReason};
pub use crc_seed::CrcSeed;
pub use facts::{BatchFacts, BatchKind, Producer, TransactionMarker, TransactionOutcome};
pub use frame::{Check, FIXED_BYTES, Flags, FrameView, SECTIONS_BYTES_MAX};
pub use headers::{Headers, HeadersBuilder};
pub use mqtt::MqttFields;
pub use partitioner::partition_for_key;
pub use restore::BatchOutline;
pub use segment_header::SegmentHeader;
pub use sparse::{SparseBuilder, SparseHeader};
pub use staged::StagedBatch;
pub use stored::{BatchHead, Frames, StoredBatch, VerifiedFrames};

#[cfg(test)]
mod tests;
