//! Decides when and how far a compacted log is cleaned, and swaps in rewritten segments (ADR 23).

use std::ops::Range;
use std::sync::atomic::Ordering;

use highwater_log::{CleanError, CleanLimits, CleanerStats, RewrittenSegment, SwapReason};
use highwater_runtime::{DiskError, DiskErrorKind, Runtime, WriteClass};
use highwater_types::{Offset, plant};

use crate::Partition;
use crate::cleaning_job::CleaningJob;
use crate::replica_state::ReplicaState;
use crate::role::Role;

/// What the readers of a partition keep from its compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleaningHold {
    /// Records from this offset on are not cleaned, unless the leader has cleaned them.
    pub first_uncleanable: Offset,
    /// Tombstones and markers from this offset on are kept, because a link has not copied them.
    pub first_uncopied: Offset,
    /// The time in ms that does not count for `delete.retention.ms`, because nobody could read.
    pub downtime_ms: u64,
}

impl CleaningHold {
    /// Keeps nothing.
    pub const NONE: Self = Self {
        first_uncleanable: Offset::MAX,
        first_uncopied: Offset::MAX,
        downtime_ms: 0,
    };
}

/// The result of a cleaning pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PassReport {
    /// The offsets that were cleaned for the first time.
    pub dirty: Range<Offset>,
    /// The segments that the pass read.
    pub before: SegmentTotals,
    /// The segments that it left in their place.
    pub after: SegmentTotals,
    /// Their records.
    pub stats: CleanerStats,
}

/// The number and the size of some segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentTotals {
    /// The number of segments.
    pub count: usize,
    /// Their size in bytes.
    pub len: u64,
}

/// Log compaction.
impl Partition {
    /// Returns the dirty ratio in parts per million if a cleaning pass is due.
    pub fn cleaning_priority(&self, hold: CleaningHold) -> Option<u32> {
        let state = self.lock();
        let limits = state.clean_limits(hold)?;
        state.log.cleaning_priority(&limits)
    }

    /// Makes a pass over the current sealed segments due, whatever their dirty ratio.
    pub fn request_cleaning(&self) {
        let mut state = self.lock();
        let sealed = state.log.segments().filter(|segment| segment.sealed).last();
        state.cleaning.requested_below = sealed.map_or(Offset::ZERO, |segment| segment.end);
    }

    /// Runs a cleaning pass if one is due, with an offset map of at most `map_bytes_max` bytes. At
    /// most one pass may run on a broker at a time. The result is durable on return.
    ///
    /// # Errors
    /// See [`CleanError`]. A corrupt segment has been queued for repair.
    pub async fn clean(
        &self,
        hold: CleaningHold,
        map_bytes_max: u64,
    ) -> Result<Option<PassReport>, CleanError> {
        let pass = {
            let state = self.lock();
            let limits = state.clean_limits(hold);
            limits.and_then(|limits| {
                state
                    .log
                    .plan_cleaning(&self.runtime, &limits, map_bytes_max)
            })
        };
        let Some(pass) = pass else { return Ok(None) };
        let result = async { CleaningJob::map_keys(self, pass).await?.run().await }.await;
        if let Err(CleanError::Read(error)) = &result {
            self.lock().on_read_error(error.clone());
        }
        result.map(Some)
    }

    /// Swaps `new` in, under the same lock as a call of `prepare` that returns true.
    pub(crate) async fn swap(
        &self,
        new: RewrittenSegment,
        reason: SwapReason,
        mut prepare: impl FnMut(&mut ReplicaState) -> Result<bool, CleanError>,
    ) -> Result<(), CleanError> {
        let mut new = Some(new);
        self.sync_until(|state| {
            let is_prepared = prepare(state)?;
            let Some(new) = new.take_if(|new| is_prepared && state.log.may_swap(new)) else {
                return Ok(false);
            };
            state.tail.trim(new.offsets().end);
            let swapped = state.log.swap_segment(new, reason);
            match state.log.failure().cloned() {
                Some(failure) => state.on_disk_failure(failure),
                None => state.start_sync(),
            }
            swapped.map(|()| true)
        })
        .await
    }
}

impl ReplicaState {
    fn clean_limits(&self, hold: CleaningHold) -> Option<CleanLimits> {
        self.log.config().compaction?;
        self.check_may_rewrite().ok()?;
        if self.cleaning.is_suspended() {
            return None;
        }
        if self.log.producers().missing_from().is_some() {
            // A pass would remove the sequence numbers of the missing producers.
            return None;
        }
        let committed = self.offsets.high_watermark;
        let stable = self.offsets.last_stable;
        let stable = match self.role {
            Role::Leading(_) => stable.min(hold.first_uncleanable),
            // Only the leader knows the limit, so a follower goes no further than the others.
            Role::Following(_) => {
                stable.min(hold.first_uncleanable.max(self.cleaning.replicas.highest))
            }
            Role::Idle | Role::Resigned { .. } => return None,
        };
        let mut replicas = self.clean_offsets();
        replicas.highest = replicas.highest.max(self.cleaning.requested_below);
        plant!("purges-without-agreement" => replicas.lowest = Offset::MAX);
        replicas.lowest = replicas.lowest.min(hold.first_uncopied);
        if self.cleaning.is_paused() {
            replicas.lowest = Offset::ZERO;
        }
        Some(CleanLimits {
            stable,
            committed,
            replicas,
            is_replicated: self.role.has_other_replicas(),
            now_ms: self.runtime.wall_ms(),
            downtime_ms: hold.downtime_ms,
        })
    }

    /// Checks that the partition is neither offline, deleted nor closed.
    pub(crate) fn check_writable(&self) -> Result<(), CleanError> {
        let is_writable = self.lifecycle.is_writable();
        is_writable.then_some(()).ok_or(CleanError::Changed)
    }

    /// Checks that a pass may go on. The last free space of the disk is reserved for metadata.
    pub(crate) fn check_may_rewrite(&self) -> Result<(), CleanError> {
        self.check_writable()?;
        if self.config.packer.is_stopped.load(Ordering::Relaxed) {
            Err(self.no_space())
        } else {
            Ok(())
        }
    }

    pub(crate) fn no_space(&self) -> CleanError {
        CleanError::Write(DiskError {
            op: "rewrite a segment of",
            path: self.log.name().to_string(),
            kind: DiskErrorKind::Full,
        })
    }
}

/// Whether packing or compaction may write `len` more bytes.
pub(crate) fn has_space_for_rewrite(runtime: &Runtime, len: u64) -> bool {
    runtime.disk().volume().admits(WriteClass::Cleanup, len)
}
