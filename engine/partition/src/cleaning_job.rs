//! Runs a cleaning pass: reads and writes on the compute pool, and takes the partition lock only
//! between steps (ADR 23).

use std::sync::Arc;

use highwater_log::{CleanError, CleanerPass, CleanerStats, GroupRewrite, SegmentId, SwapReason};
use highwater_types::Offset;

use crate::Partition;

use crate::cleaner::has_space_for_rewrite;
use crate::{PassReport, SegmentTotals};

/// A cleaning pass whose offset map is built.
pub(crate) struct CleaningJob<'a> {
    partition: &'a Partition,
    pass: Arc<CleanerPass>,
}

/// The segment that a group of segments has become.
struct CleanedGroup {
    stats: CleanerStats,
    len: u64,
}

impl<'a> CleaningJob<'a> {
    /// Builds the offset map of `pass` from the dirty segments, until it is full.
    pub(crate) async fn map_keys(
        partition: &'a Partition,
        mut pass: CleanerPass,
    ) -> Result<Self, CleanError> {
        let planned = pass.dirty();
        for id in pass.groups().into_iter().flatten() {
            if id.end <= planned.start || id.start.max(planned.start) >= pass.dirty().end {
                continue;
            }
            let mut input = partition.lock().log.open_input(&pass, id)?;
            let mut is_done = false;
            while !is_done {
                partition.lock().check_may_rewrite()?;
                let step = move || (pass.map_step(&mut input), pass, input);
                let result;
                (result, pass, input) = partition.runtime.compute(step).await;
                is_done = result?;
            }
        }
        if pass.dirty() != planned {
            partition.runtime.mark("cleaner.map-full");
        }
        Ok(Self {
            partition,
            pass: Arc::new(pass),
        })
    }

    /// Rewrites the segments group by group, then makes the result durable.
    pub(crate) async fn run(&self) -> Result<PassReport, CleanError> {
        let pass = &self.pass;
        // A merged file may not fit where those of its segments do, one after the other.
        let split = |group: Vec<SegmentId>| {
            let fits = has_space_for_rewrite(
                &self.partition.runtime,
                group.iter().map(|segment| segment.len).sum(),
            );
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
            let CleanedGroup { stats, len } = self.clean_group(&group).await?;
            report.stats.add(&stats);
            report.after.len += len;
            self.partition
                .await_packed(group[group.len() - 1].end)
                .await;
        }
        self.partition
            .sync_until(|state| {
                // The cache holds aborted batches, which are not listed as such below `clean`.
                state.tail.trim(pass.dirty().end);
                state.log.finish_cleaning(pass, &report.stats)
            })
            .await?;
        let mut state = self.partition.lock();
        state.update_clean_offsets();
        state.notify_subscribers();
        self.partition.runtime.mark("cleaner.pass");
        Ok(report)
    }

    /// Merges the segments `group` into one clean segment.
    async fn clean_group(&self, group: &[SegmentId]) -> Result<CleanedGroup, CleanError> {
        if let [only] = group {
            let probe = self.rewrite(*only, GroupRewrite::new(None)).await?;
            if !probe.has_changes {
                self.partition.runtime.mark("cleaner.segment-unchanged");
                return Ok(CleanedGroup {
                    stats: probe.stats,
                    len: only.len,
                });
            }
        }
        if !has_space_for_rewrite(
            &self.partition.runtime,
            group.iter().map(|segment| segment.len).sum(),
        ) {
            let mut measured = GroupRewrite::measuring();
            for id in group {
                measured = self.rewrite(*id, measured).await?;
            }
            if !has_space_for_rewrite(&self.partition.runtime, measured.measured_len()) {
                self.partition.runtime.mark("cleaner.lacks-space");
                return Err(self.partition.lock().no_space());
            }
        }
        let writer = {
            // Under the lock, because the directory of a deleted partition may get a new owner.
            let state = self.partition.lock();
            state.check_may_rewrite()?;
            state.log.cleaner_output(group)?
        };
        let mut output = GroupRewrite::new(Some(writer));
        for id in group {
            output = self.rewrite(*id, output).await?;
        }
        let (stats, writer) = (output.stats, output.writer.expect("it was set above"));
        let new = writer.finish().await?;
        let (len, purges) = (new.file_len(), stats.purged > Offset::ZERO);
        self.partition
            .swap(new, SwapReason::Cleaning, |state| {
                if purges && state.cleaning.is_paused() {
                    Err(CleanError::Changed)
                } else {
                    state.log.prepare_swap(&self.pass, &stats)
                }
            })
            .await?;
        self.partition.runtime.mark("cleaner.swapped");
        if group.len() > 1 {
            self.partition.runtime.mark("cleaner.segments-merged");
        }
        if purges {
            self.partition.runtime.mark("cleaner.tombstone-removed");
        }
        Ok(CleanedGroup { stats, len })
    }

    /// Filters the segment `id` into `output`.
    async fn rewrite(
        &self,
        id: SegmentId,
        mut output: GroupRewrite,
    ) -> Result<GroupRewrite, CleanError> {
        let mut input = self.partition.lock().log.open_input(&self.pass, id)?;
        loop {
            self.partition.lock().check_may_rewrite()?;
            let pass = Arc::clone(&self.pass);
            let step = move || (pass.rewrite_step(&mut input, &mut output), input, output);
            let result;
            (result, input, output) = self.partition.runtime.compute(step).await;
            if result? {
                return Ok(output);
            }
            if let Some(writer) = &mut output.writer {
                writer.sync_if_due().await?;
            }
        }
    }
}
