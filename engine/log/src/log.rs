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
//! Each operation is implemented in its own file under `log/`. `LocalLog` holds the segments. What
//! is durable is tracked by `SyncProgress`, `Journaled`, `MetaFile`, `DirtyFiles` and
//! `PendingRemovals`.

mod append;
mod clean;
mod cleaner_plan;
mod close;
mod compaction;
mod create;
mod dirty_files;
mod flush;
mod follow;
mod journaled;
mod leftovers;
mod meta_file;
mod offsets;
mod open;
mod pack;
mod pending_removals;
mod producer_history;
mod producer_transfer;
mod read;
mod recover;
mod recovery_point;
mod replace;
mod replay;
mod replica;
mod retain;
mod rewrite;
mod roll;
mod segment_loader;
mod snapshots;
mod swap;
mod sync;
mod sync_progress;
#[cfg(test)]
mod tests;
mod transactions;
mod truncate;
mod uncommitted;
pub(crate) mod unsynced_acks;

use highwater_record::CrcSeed;
use highwater_runtime::DiskError;
use highwater_types::{EpochEnd, LeaderEpoch, Offset, TopicId, TopicPartition, strict_checks};

use crate::config::LogConfig;
use crate::epochs::LeaderEpochCache;
use crate::local_log::{LocalLog, SegmentInfo};
use crate::producer_state::ProducerState;

pub(crate) use dirty_files::DirtyFiles;
pub(crate) use producer_history::SegmentAborts;
pub(crate) use replace::TempFile;

pub use append::Appended;
pub use cleaner_plan::CleanLimits;
pub use compaction::ResolveLimits;
pub use read::{ReadSlice, UnverifiedSlice};
pub use replace::{ReplaceError, Replacement, SyncedReplacement};
pub use replica::{ReplicaAppended, ReplicaSlice};
pub use retain::RetentionOutcome;
pub use swap::SwapReason;
pub use sync::{JournalCommit, SyncDone, SyncJob};

use compaction::Compaction;
use journaled::Journaled;
use meta_file::MetaFile;
use pending_removals::PendingRemovals;
use snapshots::Snapshots;
use sync_progress::SyncProgress;
use unsynced_acks::UnsyncedAcksFile;

/// The log of one partition. Kafka: `UnifiedLog`.
///
/// Cores share the log through a lock; no method waits for the device.
///
/// | Task | Start with |
/// |---|---|
/// | Create, open, close | [`Log::create`], [`Log::open`], [`Log::close`], [`Log::checkpoint`] |
/// | Append as the leader | [`Log::become_leader`], [`Log::append`], [`Log::roll`] |
/// | Append as a follower | [`Log::append_replicated`], [`Log::follow_start`], [`Log::install_producers`] |
/// | Truncate | [`Log::end_offset_for`], [`Log::truncate_to`], [`Log::reset_to`] |
/// | Fsync | [`Log::begin_sync`], [`Log::begin_journal_commit`], [`Log::begin_background_fsync`] |
/// | Read | [`Log::find`], [`Log::replica_read`], [`Log::aborted_transactions`], [`Log::offset_for_time`] |
/// | Delete old records | [`Log::apply_retention`], [`Log::delete_before`] |
/// | Compact | [`Log::plan_cleaning`], [`Log::swap_segment`], [`Log::finish_cleaning`] |
/// | Compress | [`Log::begin_packing`], [`Log::swap_packed`] |
/// | Repair | [`Log::replacement`], [`Log::replace`] |
/// | Inspect the parts | [`Log::local`], [`Log::producers`], [`Log::epochs`] |
///
/// # Invariants
/// - The log start offset and [`Log::synced`] never exceed the log end offset.
/// - The sync point is in the active segment or an earlier one.
/// - No producer snapshot is past the log end offset.
/// - Journal entries exist only for the segment of the sync point or a later one, unless the log
///   was just reset.
pub struct Log {
    local: LocalLog,
    epochs: LeaderEpochCache,
    producers: ProducerState,
    snapshots: Snapshots,
    compaction: Compaction,
    sync: SyncProgress,
    journaled: Journaled,
    meta: MetaFile,
    dirty: DirtyFiles,
    removals: PendingRemovals,
    unsynced_acks: UnsyncedAcksFile,
}

/// Identity, offsets and parts.
impl Log {
    /// The topic name and partition index.
    #[must_use]
    pub fn name(&self) -> &TopicPartition {
        &self.local.dir.name
    }

    /// The topic's id.
    #[must_use]
    pub fn topic_id(&self) -> TopicId {
        self.local.dir.topic_id
    }

    /// The seed with which this log's batches are parsed and verified.
    #[must_use]
    pub fn crc_seed(&self) -> CrcSeed {
        self.local.dir.crc_seed
    }

    /// The log's settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.local.config
    }

    /// The total size of all segments on disk, in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.local
            .segments
            .iter()
            .map(|segment| segment.stored_len())
            .sum()
    }

    /// The state of the idempotent and transactional producers at the log end offset.
    #[must_use]
    pub fn producers(&self) -> &ProducerState {
        &self.producers
    }

    /// The producer state, for expiry and other changes that do not depend on the log's files.
    pub fn producers_mut(&mut self) -> &mut ProducerState {
        &mut self.producers
    }

    /// The leader epochs in the log.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The error that took the log offline, if any.
    #[must_use]
    pub fn failure(&self) -> Option<&DiskError> {
        self.local.failed.as_ref()
    }

    /// The log start offset: the first offset that is served.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.local.start
    }

    /// The log end offset: the offset of the next record to be appended.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.local.end()
    }

    /// The offset below which all records are durable, including their directory entries.
    #[must_use]
    pub fn synced(&self) -> Offset {
        self.sync.point().offset
    }

    /// Returns the end offset of the largest epoch `<= requested`. A follower truncates its log
    /// there.
    ///
    /// If `requested` is older than all known epochs, returns `requested` with the start offset of
    /// the oldest one; once the log start has advanced, that is the offset just before it. Returns
    /// `None` if `requested` is newer than all known epochs.
    ///
    /// Source: KIP-101, KIP-279.
    #[must_use]
    pub fn end_offset_for(&self, requested: LeaderEpoch) -> Option<EpochEnd> {
        self.epochs.end_offset_for(requested, self.end())
    }

    /// The segments, oldest first; the last one is active.
    pub fn segments(&self) -> impl Iterator<Item = SegmentInfo> {
        self.local.segment_infos()
    }

    /// The segment files, for what depends on nothing else: segment ranges, prefetching, scrubbing.
    #[must_use]
    pub fn local(&self) -> &LocalLog {
        &self.local
    }

    /// The segment files, for changes to their caches. These change no record and need no sync job.
    pub fn local_mut(&mut self) -> &mut LocalLog {
        &mut self.local
    }

    /// Takes the log offline after a failed write or fsync. I/O on its files is never retried.
    pub fn fail(&mut self, error: DiskError) {
        self.local.failed.get_or_insert(error);
    }

    /// Asserts the log's invariants after each change. A violation stops the broker rather than
    /// serve wrong data.
    #[track_caller]
    fn check(&self) {
        self.local.check();
        let (synced, end) = (self.sync.point().offset, self.end());
        assert!(synced <= end, "synced {synced} is past log end {end}");
        self.journaled.check(self.sync.point());
    }

    /// Like [`Log::check`], after a change to the segments or snapshots. The further checks take
    /// linear time, and an I/O error that takes the log offline may interrupt such a change.
    #[track_caller]
    fn check_structure(&self) {
        self.check();
        if !strict_checks::are_enabled() || self.failure().is_some() {
            return;
        }
        self.local.segments.check_order();
        self.snapshots.check(self.end());
        let (synced, active) = (self.sync.point().segment, self.local.segments.active().no);
        assert!(
            synced <= active,
            "the sync point is in segment {synced}, after the active segment {active}"
        );
        if let Some(state) = self.compaction.in_flight {
            assert!(self.sync.has_job(), "no sync job is writing {state:?}");
        }
    }
}

/// The directory of a partition, relative to the data directory.
pub(crate) fn dir_of(name: &TopicPartition) -> String {
    name.to_string()
}
