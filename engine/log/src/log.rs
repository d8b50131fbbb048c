//! One partition's log: its segments and the in-memory state derived from them.
//!
//! ```text
//!             append, roll          begin_sync ... finish_sync
//!  Serving --------------> Serving -----------------------------> Serving, `synced` advanced
//!     |  a write or fsync failed
//!     v
//!  Failed: appends are rejected, synced records stay readable; reopening recovers from disk
//! ```
//!
//! Each operation is implemented in its own file under `log/`.

mod append;
mod clean;
mod close;
mod compaction;
mod create;
mod describe;
mod follow;
mod leftovers;
mod offsets;
mod open;
mod pack;
mod prefetch;
mod producer_transfer;
mod read;
mod recover;
mod replace;
mod replay;
mod replica;
mod retain;
mod rewrite;
mod roll;
mod scrub;
mod seek;
mod snapshots;
mod state;
mod swap;
mod sync;
#[cfg(test)]
mod tests;
mod transactions;
mod truncate;

use highwater_record::CrcSeed;
use highwater_runtime::{Disk, DiskError, Kv, KvOp};
use highwater_types::{Offset, SegmentNo, TopicId, TopicPartition};

use crate::config::LogConfig;
use crate::epochs::LeaderEpochCache;
use crate::index::KvIndex;
use crate::packed::SegmentFile;
use crate::producer_state::ProducerState;
use crate::segment::Segment;

pub(crate) use open::Files;
pub(crate) use replace::TempFile;
pub(crate) use snapshots::SUFFIX as SNAPSHOT_SUFFIX;
pub(crate) use transactions::SegmentAborts;

pub use append::Appended;
pub use clean::CleanLimits;
pub use describe::SegmentInfo;
pub use prefetch::{MaxTimestamps, Prefetch};
pub use read::{ReadSlice, UnverifiedSlice};
pub use replace::{ReplaceError, Replacement, SyncedReplacement};
pub use replica::{ReplicaAppended, ReplicaSlice};
pub use retain::RetentionOutcome;
pub use scrub::SegmentScrub;
pub use sync::{SyncDone, SyncJob};

use compaction::Compaction;
use snapshots::Snapshots;
use state::{Active, Leftover, LeftoverKind, PendingDelete, SyncPoint};

/// The file type of a runtime's disk.
/// The file of a segment on that disk.

/// The log of one partition. Kafka: `UnifiedLog`.
///
/// The log start offset and `synced` never exceed the log end offset. Cores share the log through a
/// lock; no method waits for the device.
pub struct Log {
    disk: Disk,
    kv: Option<Kv>,
    kv_index: KvIndex,
    name: TopicPartition,
    dir: String,
    topic_id: TopicId,
    /// From the topic id and partition in the cluster metadata, never from a segment.
    crc_seed: CrcSeed,
    config: LogConfig,
    /// Ordered by number and by start offset. Never empty; the last one is active.
    segments: Vec<Segment>,
    active: Active,
    next_segment: SegmentNo,
    start: Offset,
    epochs: LeaderEpochCache,
    producers: ProducerState,
    snapshots: Snapshots,
    compaction: Compaction,
    /// The point up to which the log is durable.
    synced: SyncPoint,
    /// The checkpoint that recovery started from, or the last one before a truncation whose batch
    /// boundary was hidden by corruption. [`Log::checkpoint`] returns it until a sync job succeeds:
    /// until then nothing newer is durable, and the next startup must recover from the same point.
    pinned_checkpoint: Option<crate::LogCheckpoint>,
    /// The durable log start offset.
    start_published: Offset,
    /// Segments with lower numbers were durable before the current `partition.meta` was published.
    synced_below: SegmentNo,
    /// The log start offset before the head of the log was lost. `partition.meta` keeps this old
    /// offset until [`Log::accept_head_loss`], so that the loss is detected again after a restart.
    start_before_loss: Option<Offset>,
    /// Counts truncations and resets. A sync job that began before one does not advance `synced`.
    truncations: u64,
    /// The sync point from before the log was reset to another offset. Until `partition.meta` has
    /// the new log start offset, recovery begins here and no new record is durable.
    synced_before_reset: Option<SyncPoint>,
    /// Appends are blocked until a sync job succeeds, because after a crash truncated records could
    /// reappear before newly appended ones.
    awaits_sync: bool,
    sync_in_flight: bool,
    /// The number of successful sync jobs.
    syncs_done: u64,
    /// The disk was full during recovery, so records after `synced` could not be rewritten, or no
    /// new segment could be created after a torn tail. An fsync would not prove them durable, so
    /// syncs and appends are blocked until the log is reopened with more space.
    tail_unverified: bool,
    /// Segments whose files were truncated since their last fsync.
    truncated_files: Vec<SegmentNo>,
    /// The partition directory's entries changed since its last fsync.
    dir_dirty: bool,
    /// The partition directory's entry in the data directory may not be durable.
    root_dirty: bool,
    /// `partition.meta` exists, or may exist.
    meta_exists: bool,
    /// The log start offset or the epochs differ from `partition.meta`.
    meta_dirty: bool,
    /// `partition.meta` lacks the newest epoch. The next sync job writes the file, but none starts
    /// for this alone: see [`Log::become_sole_leader`].
    epoch_deferred: bool,
    /// The last sync job had no space for `partition.meta`. No job starts for that file alone until
    /// this flag is cleared, for example by retention.
    meta_stalled: bool,
    /// The last write of `partition.meta` failed on a full disk, so its epochs may be older than
    /// the synced records.
    epochs_lag: bool,
    /// Files of deleted segments. Each is removed after its delay, once recovery from a power loss
    /// can no longer need it.
    pending_deletes: Vec<PendingDelete>,
    /// Bytes and files that recovery and truncation left after the log end. They are removed once
    /// the segment that replaces them is durable.
    leftovers: Vec<Leftover>,
    /// The removal of the latest leftovers is durable once `syncs_done` reaches this value.
    leftovers_gone: u64,
    /// Operations for the index store, which the next sync job writes.
    kv_pending: Vec<KvOp>,
    failed: Option<DiskError>,
}

impl Log {
    fn last(&self) -> &Segment {
        self.segments.last().expect("a log has a segment")
    }

    fn last_mut(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log has a segment")
    }

    /// The index in `segments` of the segment that holds `offset`; the last one for the log end.
    fn segment_at(&self, offset: Offset) -> usize {
        let after = self
            .segments
            .partition_point(|segment| segment.start <= offset);
        after.saturating_sub(1)
    }

    /// Opens the file of segment `no`, whichever format it has.
    fn open_segment_file(&self, no: SegmentNo) -> Result<SegmentFile, DiskError> {
        let path = crate::segment::path(&self.dir, no);
        SegmentFile::detect(self.disk.open(&path)?, &path, &self.config.packing.blocks)
    }

    /// Takes the log offline after a failed write or fsync. I/O on its files is never retried.
    pub fn fail(&mut self, error: DiskError) {
        self.failed.get_or_insert(error);
    }

    /// Asserts the log's invariants after each change. A violation stops the broker rather than
    /// serve wrong data.
    #[track_caller]
    fn check(&self) {
        let (start, end) = (self.start, self.end());
        assert!(start <= end, "log start {start} is past log end {end}");
        let synced = self.synced.offset;
        assert!(synced <= end, "synced {synced} is past log end {end}");
        let first = self.segments[0].start;
        assert!(
            first <= start,
            "the first segment starts at {first}, past log start {start}"
        );
        let (last, next) = (self.last().no, self.next_segment);
        assert!(
            last < next,
            "segment number {last} would be reused: next is {next}"
        );
    }
}

/// The directory of a partition, relative to the data directory.
pub(crate) fn dir_of(name: &TopicPartition) -> String {
    name.to_string()
}
