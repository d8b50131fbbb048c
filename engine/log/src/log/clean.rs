//! The steps of a cleaning pass that need the log: planning the pass, opening inputs, and
//! publishing the result. The rest is in `crate::cleaner`.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_runtime::Runtime;
use highwater_types::{CompactionState, Offset, ProducerId, plant};

use super::Log;
use super::cleaner_plan::{CleanLimits, CleanerPlanner};
use crate::cleaner::{
    self, CleanError, CleanerPass, CleanerStats, OffsetMapConfig, PassInput, ProducerWindow, Rules,
    SegmentId, SegmentReader, SegmentWriter,
};
use crate::producer_state::ProducerState;

/// Log cleaner passes.
impl Log {
    /// Returns the dirty ratio in parts per million if a pass is due, else `None`. A pass is due if
    /// the ratio exceeds `min.cleanable.dirty.ratio`, a dirty record exceeds
    /// `max.compaction.lag.ms`, another replica has cleaned further, or a tombstone may be removed.
    #[must_use]
    pub fn cleaning_priority(&self, limits: &CleanLimits) -> Option<u32> {
        let planner = CleanerPlanner::new(&self.local, &self.compaction, limits);
        planner.cleanable_range().map(|due| due.dirty_ppm)
    }

    /// Plans a pass if one is due. Its offset map takes at most `map_bytes_max` bytes.
    pub fn plan_cleaning(
        &self,
        rt: &Runtime,
        limits: &CleanLimits,
        map_bytes_max: u64,
    ) -> Option<CleanerPass> {
        let planner = CleanerPlanner::new(&self.local, &self.compaction, limits);
        let (due, config) = (planner.cleanable_range()?, self.local.config.compaction?);
        let retention_ms = i64::try_from(config.delete_retention_ms).unwrap_or(i64::MAX);
        let producers = producer_windows(&self.producers);
        plant!("cleaner-forgets-producers" => let producers = BTreeMap::new());
        let rules = Rules {
            end: due.end,
            purge_below: planner.purge_below(),
            last_committed: limits.last_committed(),
            purge_ms: limits.purge_ms(),
            delete_horizon: limits.now_ms.saturating_add(retention_ms),
            horizon_below: if limits.is_replicated {
                planner.purge_below()
            } else {
                Offset::MAX
            },
            producers,
        };
        let hash_key = [rt.draw("cleaner.hash"), rt.draw("cleaner.hash")];
        Some(CleanerPass::new(
            Arc::clone(&self.compaction.version),
            planner.group_segments(due.end),
            due.dirty_from,
            self.epochs.epoch_end_at(limits.committed),
            rules,
            OffsetMapConfig {
                bytes_max: map_bytes_max,
                hash_key,
            },
        ))
    }

    /// Opens the segment `id` for a step of `pass`.
    ///
    /// # Errors
    /// [`CleanError::Changed`], [`CleanError::Read`].
    pub fn open_input(&self, pass: &CleanerPass, id: SegmentId) -> Result<PassInput, CleanError> {
        self.check_version(pass)?;
        let segment = &self.local.segments[self.local.index_of_inputs(&[id])?];
        let file = segment.healthy_file()?;
        let aborted = self.aborted_transactions(id.start, id.end)?;
        let reader = SegmentReader::new(file, segment.path(), id, self.local.dir.crc_seed);
        Ok(PassInput::new(reader, aborted))
    }

    /// Creates the file into which a pass merges the segments `group`.
    ///
    /// # Errors
    /// [`CleanError::Changed`], [`CleanError::Write`].
    pub fn cleaner_output(&self, group: &[SegmentId]) -> Result<SegmentWriter, CleanError> {
        self.local.segment_writer(group, cleaner::SUFFIX)
    }

    /// Records in the compaction state that a file of `pass` with the counts `tally` is about to be
    /// swapped in. Returns whether that, and all records that the pass relies on, are durable. If
    /// not, run a sync job and call this again.
    ///
    /// # Errors
    /// [`CleanError::Changed`].
    pub fn prepare_swap(
        &mut self,
        pass: &CleanerPass,
        stats: &CleanerStats,
    ) -> Result<bool, CleanError> {
        self.check_version(pass)?;
        let mut state = self.compaction.state;
        state.extend_basis(pass.basis);
        state.purged = state.purged.max(stats.purged);
        let is_synced = pass
            .basis
            .is_none_or(|basis| basis.end_offset <= self.synced());
        Ok(self.compaction.set(state, &mut self.meta) && is_synced)
    }

    /// Advances `clean` to the end of `pass`, all of whose files were swapped in. Returns whether
    /// that is durable. If not, run a sync job and call this again.
    ///
    /// # Errors
    /// [`CleanError::Changed`].
    pub fn finish_cleaning(
        &mut self,
        pass: &CleanerPass,
        stats: &CleanerStats,
    ) -> Result<bool, CleanError> {
        self.check_version(pass)?;
        let mut state = self.compaction.state;
        state.extend_basis(pass.basis);
        // A sync job fsyncs the directory, and with it the swaps, before it writes this.
        let clean = state.clean.max(pass.dirty().end.min(state.end()));
        self.meta
            .mark_dirty_if(self.compaction.first_tombstone != stats.first_tombstone);
        self.compaction.first_tombstone = stats.first_tombstone;
        Ok(self
            .compaction
            .set(CompactionState { clean, ..state }, &mut self.meta))
    }

    fn check_version(&self, pass: &CleanerPass) -> Result<(), CleanError> {
        let is_same = Arc::ptr_eq(&self.compaction.version, &pass.version);
        (is_same && self.local.failed.is_none())
            .then_some(())
            .ok_or(CleanError::Changed)
    }
}

fn producer_windows(producers: &ProducerState) -> BTreeMap<ProducerId, ProducerWindow> {
    let windows = producers.iter().map(|(id, entry)| {
        // Without batches in its epoch, a producer is known only from its markers.
        let first = entry.batches().first();
        let (from, epoch) = (
            first.map_or(Offset::ZERO, |batch| batch.base_offset),
            entry.epoch,
        );
        (id, ProducerWindow { from, epoch })
    });
    windows.collect()
}
