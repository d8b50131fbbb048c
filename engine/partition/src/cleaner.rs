//! Runs a cleaning pass on a partition: reads and writes on the compute pool, and takes the
//! partition lock only between segments (ADR 23).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use highwater_log::{
    CleanError, CleanLimits, CleanerPass, CleanerStats, GroupRewrite, RewrittenSegment, SegmentId,
    SwapReason,
};
use highwater_runtime::{DiskError, DiskErrorKind, WriteClass};
use highwater_types::{Offset, plant};

use crate::Partition;
use crate::replica_state::ReplicaState;
use crate::role::Role;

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

impl Partition {
    /// Returns the dirty ratio in parts per million if a cleaning pass is due. Records from
    /// `first_uncleanable` on are not cleaned, unless the leader has cleaned them.
    pub fn cleaning_priority(&self, first_uncleanable: Offset) -> Option<u32> {
        let state = self.lock();
        let limits = state.clean_limits(first_uncleanable)?;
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
        first_uncleanable: Offset,
        map_bytes_max: u64,
    ) -> Result<Option<PassReport>, CleanError> {
        let pass = {
            let state = self.lock();
            let limits = state.clean_limits(first_uncleanable);
            limits.and_then(|limits| {
                state
                    .log
                    .plan_cleaning(&self.runtime, &limits, map_bytes_max)
            })
        };
        let Some(pass) = pass else { return Ok(None) };
        let result = self.run_pass(pass).await;
        if let Err(CleanError::Read(error)) = &result {
            self.lock().on_read_error(error.clone());
        }
        result.map(Some)
    }

    async fn run_pass(&self, pass: CleanerPass) -> Result<PassReport, CleanError> {
        let pass = Arc::new(self.map_keys(pass).await?);
        // A merged file may not fit where those of its segments do, one after the other.
        let split = |group: Vec<SegmentId>| {
            let fits = self.has_space_for_rewrite(group.iter().map(|segment| segment.len).sum());
            let parts = group.chunks(if fits { group.len() } else { 1 });
            Vec::from_iter(parts.map(<[SegmentId]>::to_vec))
        };
        let groups = Vec::from_iter(pass.groups().into_iter().flat_map(split));
        let inputs = groups.iter().flatten();
        let mut report = PassReport {
            dirty: pass.dirty(),
            before: SegmentTotals {
                count: inputs.clone().count(),
                len: inputs.map(|input| input.len).sum(),
            },
            after: SegmentTotals {
                count: groups.len(),
                len: 0,
            },
            stats: CleanerStats::default(),
        };
        for group in groups {
            let (stats, len) = self.clean_group(&pass, &group).await?;
            report.stats.add(&stats);
            report.after.len += len;
            self.await_packed(group[group.len() - 1].end).await;
        }
        self.sync_until(|state| {
            // The cache holds aborted batches, which are not listed as such below `clean`.
            state.tail.trim(pass.dirty().end);
            state.log.finish_cleaning(&pass, &report.stats)
        })
        .await?;
        let mut state = self.lock();
        state.update_clean_offsets();
        state.notify_subscribers();
        self.runtime.mark("cleaner.pass");
        Ok(report)
    }

    async fn map_keys(&self, mut pass: CleanerPass) -> Result<CleanerPass, CleanError> {
        let planned = pass.dirty();
        for id in pass.groups().into_iter().flatten() {
            if id.end <= planned.start || id.start.max(planned.start) >= pass.dirty().end {
                continue;
            }
            let mut input = self.lock().log.open_input(&pass, id)?;
            let mut is_done = false;
            while !is_done {
                self.lock().check_may_rewrite()?;
                let step = move || (pass.map_step(&mut input), pass, input);
                let result;
                (result, pass, input) = self.runtime.compute(step).await;
                is_done = result?;
            }
        }
        if pass.dirty() != planned {
            self.runtime.mark("cleaner.map-full");
        }
        Ok(pass)
    }

    /// Merges the segments `group` into one clean segment. Returns its counts and its length.
    async fn clean_group(
        &self,
        pass: &Arc<CleanerPass>,
        group: &[SegmentId],
    ) -> Result<(CleanerStats, u64), CleanError> {
        if let [only] = group {
            let probe = self.rewrite(pass, *only, GroupRewrite::new(None)).await?;
            if !probe.has_changes {
                self.runtime.mark("cleaner.segment-unchanged");
                return Ok((probe.stats, only.len));
            }
        }
        if !self.has_space_for_rewrite(group.iter().map(|segment| segment.len).sum()) {
            let mut measured = GroupRewrite::measuring();
            for id in group {
                measured = self.rewrite(pass, *id, measured).await?;
            }
            if !self.has_space_for_rewrite(measured.measured_len()) {
                self.runtime.mark("cleaner.lacks-space");
                return Err(self.lock().no_space());
            }
        }
        let writer = {
            // Under the lock, because the directory of a deleted partition may get a new owner.
            let state = self.lock();
            state.check_may_rewrite()?;
            state.log.cleaner_output(group)?
        };
        let mut output = GroupRewrite::new(Some(writer));
        for id in group {
            output = self.rewrite(pass, *id, output).await?;
        }
        let (stats, writer) = (output.stats, output.writer.expect("it was set above"));
        let new = writer.finish().await?;
        let (len, purges) = (new.file_len(), stats.purged > Offset::ZERO);
        self.swap(new, SwapReason::Cleaning, |state| {
            if purges && state.cleaning.is_paused() {
                Err(CleanError::Changed)
            } else {
                state.log.prepare_swap(pass, &stats)
            }
        })
        .await?;
        self.runtime.mark("cleaner.swapped");
        if group.len() > 1 {
            self.runtime.mark("cleaner.segments-merged");
        }
        if purges {
            self.runtime.mark("cleaner.tombstone-removed");
        }
        Ok((stats, len))
    }

    /// Whether packing or compaction may write `len` more bytes.
    pub(crate) fn has_space_for_rewrite(&self, len: u64) -> bool {
        self.runtime
            .disk()
            .volume()
            .admits(WriteClass::Cleanup, len)
    }

    /// Filters the segment `id` into `output`.
    async fn rewrite(
        &self,
        pass: &Arc<CleanerPass>,
        id: SegmentId,
        mut output: GroupRewrite,
    ) -> Result<GroupRewrite, CleanError> {
        let mut input = self.lock().log.open_input(pass, id)?;
        loop {
            self.lock().check_may_rewrite()?;
            let pass = Arc::clone(pass);
            let step = move || (pass.rewrite_step(&mut input, &mut output), input, output);
            let result;
            (result, input, output) = self.runtime.compute(step).await;
            if result? {
                return Ok(output);
            }
            if let Some(writer) = &mut output.writer {
                writer.sync_if_due().await?;
            }
        }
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
    fn clean_limits(&self, first_uncleanable: Offset) -> Option<CleanLimits> {
        self.log.config().compaction?;
        self.check_may_rewrite().ok()?;
        if self.log.producers().missing_from().is_some() {
            // A pass would remove the sequence numbers of the missing producers.
            return None;
        }
        let committed = self.offsets.high_watermark;
        let stable = self.offsets.last_stable;
        let stable = match self.role {
            Role::Leading(_) => stable.min(first_uncleanable),
            // Only the leader knows the limit, so a follower goes no further than the others.
            Role::Following(_) => stable.min(first_uncleanable.max(self.cleaning.replicas.highest)),
            Role::Idle | Role::Resigned { .. } => return None,
        };
        let mut replicas = self.clean_offsets();
        replicas.highest = replicas.highest.max(self.cleaning.requested_below);
        plant!("purges-without-agreement" => replicas.lowest = Offset::MAX);
        if self.cleaning.is_paused() {
            replicas.lowest = Offset::ZERO;
        }
        Some(CleanLimits {
            stable,
            committed,
            replicas,
            is_replicated: self.has_other_replicas(),
            now_ms: self.runtime.wall_ms(),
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
