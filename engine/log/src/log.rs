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
//! Each operation is implemented in its own file under `log/`. What is durable and what is not is
//! tracked by `SyncProgress`, `Journaled`, `MetaFile`, `DirtyFiles` and `PendingRemovals`.

mod active;
mod append;
mod clean;
mod close;
mod compaction;
mod create;
mod describe;
mod dirty_files;
mod encoded;
mod follow;
mod index_store;
mod journaled;
mod leftovers;
mod measure;
mod meta_file;
mod offsets;
mod open;
mod pack;
mod pending_removals;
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
mod swap;
mod sync;
mod sync_progress;
#[cfg(test)]
mod tests;
mod transactions;
mod truncate;

use highwater_record::CrcSeed;
use highwater_runtime::{Disk, DiskError};
use highwater_types::{Offset, SegmentNo, TopicId, TopicPartition};

use crate::config::LogConfig;
use crate::epochs::LeaderEpochCache;
use crate::packed::SegmentFile;
use crate::producer_state::ProducerState;
use crate::segment::Segment;

pub(crate) use open::Files;
pub(crate) use replace::TempFile;
pub(crate) use snapshots::SUFFIX as SNAPSHOT_SUFFIX;
pub(crate) use transactions::SegmentAborts;

pub use append::Appended;
pub use clean::CleanLimits;
pub use compaction::ResolveLimits;
pub use describe::{SegmentInfo, SegmentRange};
pub use offsets::TimestampAndOffset;
pub use prefetch::{MaxTimestamps, Prefetch};
pub use read::{ReadSlice, UnverifiedSlice};
pub use replace::{ReplaceError, Replacement, SyncedReplacement};
pub use replica::{ReplicaAppended, ReplicaSlice};
pub use retain::RetentionOutcome;
pub use scrub::SegmentScrub;
pub use swap::SwapReason;
pub use sync::{SyncDone, SyncJob};

use active::Active;
use compaction::Compaction;
use dirty_files::DirtyFiles;
use index_store::IndexStore;
use journaled::Journaled;
use meta_file::MetaFile;
use pending_removals::PendingRemovals;
use snapshots::Snapshots;
use sync_progress::{SyncPoint, SyncProgress};

/// The log of one partition. Kafka: `UnifiedLog`.
///
/// The log start offset and `synced` never exceed the log end offset. Cores share the log through a
/// lock; no method waits for the device.
pub struct Log {
    disk: Disk,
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
    sync: SyncProgress,
    journaled: Journaled,
    meta: MetaFile,
    dirty: DirtyFiles,
    removals: PendingRemovals,
    index_store: IndexStore,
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
        let synced = self.sync.point().offset;
        assert!(synced <= end, "synced {synced} is past log end {end}");
        self.journaled.check(self.sync.point());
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
