//! One partition's log on disk: segments, indexes, leader epochs, producer state, recovery.
//!
//! [`Log`] owns the directory of one partition (`docs/format/log.md`). Its operations are short,
//! synchronous and work on the page cache. Work that needs an fsync is returned as a [`SyncJob`],
//! which the caller awaits outside its lock and completes with [`Log::finish_sync`]. [`DataDir`]
//! owns the state that all partitions share: identity, checkpoint file and clean-shutdown marker.
//!
//! The segment files are the source of truth. The position index, checkpoint, producer snapshots
//! and leader epoch cache are rebuilt from them if lost or corrupt.

#![forbid(unsafe_code)]

mod checkpoint;
mod cleaner;
mod coding;
mod config;
mod content;
mod data_dir;
mod epochs;
mod error;
#[cfg(debug_assertions)]
pub mod fuzz;
mod index;
mod journal_entry;
mod local_log;
mod log;
mod meta;
mod offline;
mod packed;
mod partition_dir;
mod plain_file;
mod producer_state;
mod report;
mod scan;
mod segment;
mod segment_size;
mod segments;
mod verified;

pub use checkpoint::LogCheckpoint;
pub use cleaner::{
    CleanError, CleanerPass, CleanerStats, FirstTombstone, GroupRewrite, PassInput,
    RewrittenSegment, SegmentId, SegmentWriter,
};
pub use config::{CompactionConfig, LogConfig, OpenOptions, PackingConfig, SegmentCompression};
pub use content::{Corruption, CorruptionKind, SegmentDigest, SegmentVerifier};
pub use data_dir::{
    ClockReading, DataDir, DataDirError, DataDirOptions, PAGE_CACHE_TRUST_FILE, PageCacheTrust,
    StoredCheckpoints, StoredLocation, read_checkpoints, stored_node_id,
};
pub use epochs::{EpochEntry, LeaderEpochCache};
pub use error::{AppendError, LogError, ReadError, ReplicaError};
pub use highwater_journal::{JournalSample, ReplayReport};
pub use index::delete_partition_indexes;
pub use journal_entry::{decode_entry, needs_replay};
pub use local_log::{
    LocalLog, MaxTimestamps, PackingPolicy, Prefetch, SegmentInfo, SegmentRange, SegmentScrub,
    TimestampAndOffset,
};
pub use log::{
    Appended, CleanLimits, JournalCommit, Log, ReadSlice, ReplaceError, Replacement,
    ReplicaAppended, ReplicaSlice, ResolveLimits, RetentionOutcome, SwapReason, SyncDone, SyncJob,
    SyncedReplacement, UnverifiedSlice,
};
pub use meta::{stored_epochs, stored_is_compacted, stored_start};
pub use offline::{
    Comparison, Difference, DifferenceKind, Finding, HeaderError, OfflineLog, OfflineSegment, Part,
    SegmentReader, Side, Tail, diff, dump, stored_crc_seed, stored_partition, verify,
};
pub use packed::{
    BLOCK_COPIES, BatchCodec, BatchSelector, BlockCache, BlockCodec, BlockEncoder, BlockRead,
    EncodedBatch, EncodedLimits, PackStep, PackedSegment, SegmentFile, SegmentPacker,
    compress_batches, compressed_batches, corrupt_blocks_len, decompress_batches, is_encoded,
    is_packed, unpack_intact_prefix,
};
pub use producer_state::{
    AbortedTransaction, BatchEntry, ProducerEntry, ProducerRejection, ProducerState, RejectedBatch,
};
pub use report::RecoveryReport;
pub use segment_size::SizeScan;
