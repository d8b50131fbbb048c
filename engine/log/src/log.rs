//! One partition's log: its segments, and what is remembered about them.
//!
//! ```text
//!             append, roll          begin_sync ... finish_sync
//!  Serving --------------> Serving -----------------------------> Serving, `synced` moved
//!     |  a write or sync failed
//!     v
//!  Failed: appends are refused, synced records are read; reopening recovers from disk
//! ```
//!
//! The steps are split by event: one file below `log/` for each.

mod append;
mod close;
mod create;
mod describe;
mod follow;
mod leftovers;
mod offsets;
mod open;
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
mod sync;
#[cfg(test)]
mod tests;
mod truncate;

use highwater_runtime::{Disk, DiskError, KvOp, Runtime};
use highwater_types::{Offset, SegmentNo, TopicId, TopicPartition};

use crate::config::LogConfig;
use crate::epochs::Epochs;
use crate::index::KvIndex;
use crate::producer_state::Producers;
use crate::segment::Segment;

pub(crate) use open::Files;
pub(crate) use snapshots::SUFFIX as SNAPSHOT_SUFFIX;

pub use append::Appended;
pub use describe::SegmentInfo;
pub use read::{FoundSlice, ReadSlice};
pub use replace::{ReplaceError, Replaced, Replacement};
pub use replica::{ReplicaAppended, ReplicaSlice};
pub use retain::Retained;
pub use scrub::SegmentReading;
pub use sync::{SyncDone, SyncJob};

use snapshots::Snapshots;
use state::{Active, Doomed, Left, Leftover, SyncPoint};

/// The file type of a runtime's disk.
pub(crate) type FileOf<R> = <<R as Runtime>::Disk as Disk>::File;

/// The log of one partition.
///
/// Log start <= log end; `synced` is at most the log end. Shared between cores behind a lock;
/// no step waits for the device.
pub struct Log<R: Runtime> {
    disk: R::Disk,
    kv: Option<R::Kv>,
    kv_index: KvIndex,
    name: TopicPartition,
    folder: String,
    topic_id: TopicId,
    config: LogConfig,
    /// Ordered by number and by start offset. Never empty; the last one is active.
    segments: Vec<Segment<FileOf<R>>>,
    active: Active,
    next_segment: SegmentNo,
    start: Offset,
    epochs: Epochs,
    producers: Producers,
    snapshots: Snapshots<FileOf<R>>,
    /// Up to where everything is on the platter.
    synced: SyncPoint,
    /// The checkpoint that this opening recovered from, or the last one before a truncation whose
    /// border was hidden by damage. [`Log::checkpoint`] reports it until a sync job has succeeded:
    /// before that nothing newer is durable, and the next start must recover from the same place.
    opened: Option<crate::LogCheckpoint>,
    /// The log start that survives a crash.
    start_published: Offset,
    /// Segments with lower numbers were durable before the current `partition.meta` was published.
    synced_below: SegmentNo,
    /// The log start before the disk lost the first records of the log. `partition.meta` keeps this
    /// old start until [`Log::settle_front`], so that a restart finds the loss again.
    front_lost: Option<Offset>,
    /// Counts truncations and restarts. A sync job that began before one does not move `synced`.
    truncations: u64,
    /// The sync point from before the log started over at another offset. Until `partition.meta`
    /// records the new start, recovery begins here and no new record is durable.
    restarted: Option<SyncPoint>,
    /// After a crash, truncated records could reappear in front of records that are appended now.
    /// So nothing is appended before a sync job has succeeded.
    awaits_sync: bool,
    sync_in_flight: bool,
    /// Counts sync jobs that succeeded.
    syncs_done: u64,
    /// The disk was full at opening: records past `synced` could not be written again, or torn
    /// bytes not sealed off. A sync of them proves nothing, so nothing is synced or appended until
    /// the log is reopened with more space.
    tail_in_doubt: bool,
    /// Files that were cut since their last sync.
    files_cut: Vec<SegmentNo>,
    /// Names in the folder changed since its last sync.
    folder_dirty: bool,
    /// The folder's own name in the data folder may not be durable.
    root_dirty: bool,
    /// `partition.meta` is there, or may be.
    meta_exists: bool,
    /// Log start or epochs differ from `partition.meta`.
    meta_dirty: bool,
    /// The last sync job had no space for `partition.meta`. No job begins for that file alone
    /// before this is cleared, for example by retention.
    meta_stalled: bool,
    /// The last attempt to write `partition.meta` had no space: its epochs may be older than the
    /// synced records.
    epochs_lag: bool,
    /// Files of deleted segments. Each is removed after its delay, once no power loss can make the
    /// log need it again.
    doomed: Vec<Doomed>,
    /// Bytes and files that recovery and truncation left past the log end. They are removed once
    /// the segment that replaces them is durable.
    leftovers: Vec<Leftover>,
    /// The removal of the latest leftovers is durable once `syncs_done` has reached this.
    leftovers_gone: u64,
    /// Index entries on their way to the key store.
    kv_pending: Vec<KvOp>,
    failed: Option<DiskError>,
}

impl<R: Runtime> Log<R> {
    fn last(&self) -> &Segment<FileOf<R>> {
        self.segments.last().expect("a log has a segment")
    }

    fn last_mut(&mut self) -> &mut Segment<FileOf<R>> {
        self.segments.last_mut().expect("a log has a segment")
    }

    /// The index in `segments` of the segment that holds `offset`; the last one for the log end.
    fn segment_at(&self, offset: Offset) -> usize {
        let after = self
            .segments
            .partition_point(|segment| segment.start <= offset);
        after.saturating_sub(1)
    }

    /// Takes the log offline after a failed write or sync: nothing is tried again on its files.
    pub fn fail(&mut self, error: DiskError) {
        self.failed.get_or_insert(error);
    }

    /// Asserted after each change; a violation stops the broker rather than serve wrong data.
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
            "segment number {last} would be used again: next is {next}"
        );
    }
}

/// The folder of a partition, relative to the data folder.
pub(crate) fn folder_of(name: &TopicPartition) -> String {
    name.to_string()
}
