//! The settings of a log, and the options for opening one.

use highwater_types::TopicId;

use highwater_runtime::BufferPool;

use crate::{BatchCodec, BlockCache, LogCheckpoint};

/// The settings of one log. All durations are milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// A segment that would grow past this many bytes is rolled (`segment.bytes`).
    pub segment_bytes: u64,
    /// A segment is rolled when its records are this old, even if the log is idle (`segment.ms`).
    pub segment_ms: u64,
    /// `retention.ms`. The cleaner merges no segments whose ages differ by more than half of it.
    pub retention_ms: Option<u64>,
    /// Retention needs the sizes of all segments once their plain files exceed this many bytes.
    pub measured_above_bytes: Option<u64>,
    /// The minimum number of bytes between two entries of the position index.
    pub index_bytes: u64,
    /// How far a record's timestamp may be ahead of the clock (`message.timestamp.after.max.ms`).
    pub timestamp_after_max_ms: u64,
    /// A producer's state expires after this much idle time (`producer.id.expiration.ms`).
    pub producer_expiry_ms: u64,
    /// The delay before the files of deleted segments are removed (`file.delete.delay.ms`).
    pub file_delete_delay_ms: u64,
    /// The cleaner's settings; `None` unless `cleanup.policy` includes `compact`.
    pub compaction: Option<CompactionConfig>,
    /// Which sealed segments are packed.
    pub packing: PackingConfig,
}

/// The settings for packed segments (ADR 29).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PackingConfig {
    /// `segment.compression`.
    pub compression: SegmentCompression,
    /// How blocks hold large batches.
    pub batch_codec: BatchCodec,
    /// The packed file replaces the plain one this many milliseconds after the roll (`segment.compression.delay.ms`).
    pub delay_ms: u64,
    /// Whether disk space is short, so that [`SegmentCompression::Producer`] packs all segments.
    pub is_space_short: bool,
    /// The cache through which packed segments are read.
    pub blocks: BlockCache,
    /// The buffers into which encoded blocks are read.
    pub buffers: BufferPool,
}

/// Which sealed segments are packed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SegmentCompression {
    /// Those in which over a quarter of the bytes arrived in compressed batches.
    Producer,
    /// All of them.
    Zstd,
    /// None. Segments that are packed already stay packed.
    #[default]
    None,
}

/// The cleaner's settings for one log. All durations are milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionConfig {
    /// How long a tombstone or marker is kept after its first pass (`delete.retention.ms`).
    pub delete_retention_ms: u64,
    /// A segment is cleaned only when its newest record is this old (`min.compaction.lag.ms`).
    pub lag_ms_min: u64,
    /// A dirty record of this age starts a pass (`max.compaction.lag.ms`).
    pub lag_ms_max: Option<u64>,
    /// A larger dirty ratio starts a pass (`min.cleanable.dirty.ratio`), in parts per million.
    pub dirty_ppm_min: u32,
}

impl Default for LogConfig {
    /// Kafka's defaults.
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            retention_ms: Some(7 * 24 * 3_600_000),
            measured_above_bytes: None,
            index_bytes: 16 << 10,
            timestamp_after_max_ms: 3_600_000,
            producer_expiry_ms: 24 * 3_600_000,
            file_delete_delay_ms: 60_000,
            compaction: None,
            packing: PackingConfig::default(),
        }
    }
}

/// Options for opening an existing log.
#[derive(Clone, Debug)]
pub struct OpenOptions {
    /// The topic that the directory must belong to.
    pub topic_id: TopicId,
    /// The log's settings.
    pub config: LogConfig,
    /// The clean-shutdown marker was found. If the checkpoint is also clean and matches the
    /// directory, recovery is skipped.
    pub clean: bool,
    /// This partition's entry in the checkpoint file. Without it the whole log is scanned.
    pub checkpoint: Option<LogCheckpoint>,
    /// No fsync has failed, so clean pages in the page cache are durable and the next fsync writes
    /// all others. If false, recovery rewrites the unsynced records that it finds.
    pub page_cache_trusted: bool,
}
