//! The steps of a cleaning pass that need the log: choosing the range, opening inputs, and
//! publishing the result. The rest is in `crate::cleaner`.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_runtime::Runtime;
use highwater_types::{CleanOffsets, CompactionState, Offset, ProducerId, plant};

use super::Log;
use super::roll::SEGMENT_OFFSETS_MAX;
use crate::cleaner::{
    self, CleanError, CleanerPass, CleanerStats, FirstTombstone, OffsetMapConfig, PassInput,
    ProducerWindow, Rules, SegmentId, SegmentReader, SegmentWriter,
};
use crate::config::CompactionConfig;
use crate::segment::Segment;

/// What bounds a pass, apart from the log and its settings.
#[derive(Clone, Copy, Debug)]
pub struct CleanLimits {
    /// Only segments that end at or below this offset are cleaned. At most the last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub committed: Offset,
    /// The progress of all replicas.
    pub replicas: CleanOffsets,
    /// Whether the partition has other replicas.
    pub is_replicated: bool,
    /// The wall-clock time.
    pub now_ms: i64,
}

impl CleanLimits {
    /// The record or marker at this offset is never removed: many consumers know that they have
    /// reached the end only when they get it. In Kafka it is in the active segment, whereas an idle
    /// log rolls here.
    fn last_committed(&self) -> Offset {
        Offset(self.committed.0.saturating_sub(1))
    }
}

/// The range that is due for cleaning.
struct Due {
    dirty_from: Offset,
    end: Offset,
    /// The dirty share of the cleanable bytes, in parts per million.
    dirty_ppm: u32,
}

impl Log {
    /// Returns the dirty ratio in parts per million if a pass is due, else `None`. A pass is due if
    /// the ratio exceeds `min.cleanable.dirty.ratio`, a dirty record exceeds
    /// `max.compaction.lag.ms`, another replica has cleaned further, or a tombstone may be removed.
    #[must_use]
    pub fn cleaning_priority(&self, limits: &CleanLimits) -> Option<u32> {
        self.due_for_cleaning(limits).map(|due| due.dirty_ppm)
    }

    /// Plans a pass if one is due. Its offset map takes at most `map_bytes_max` bytes.
    pub fn plan_cleaning(
        &self,
        rt: &Runtime,
        limits: &CleanLimits,
        map_bytes_max: u64,
    ) -> Option<CleanerPass> {
        let (due, config) = (self.due_for_cleaning(limits)?, self.config.compaction?);
        let retention_ms = i64::try_from(config.delete_retention_ms).unwrap_or(i64::MAX);
        let rules = Rules {
            end: due.end,
            purge_below: self.purge_below(limits),
            last_committed: limits.last_committed(),
            now_ms: limits.now_ms,
            delete_horizon: limits.now_ms.saturating_add(retention_ms),
            horizon_below: if limits.is_replicated {
                self.purge_below(limits)
            } else {
                Offset::MAX
            },
            producers: self.producer_windows(),
        };
        plant!("cleaner-forgets-producers" => let rules = Rules {
            producers: BTreeMap::new(),
            ..rules
        });
        let hash_key = [rt.draw("cleaner.hash"), rt.draw("cleaner.hash")];
        Some(CleanerPass::new(
            Arc::clone(&self.compaction.version),
            self.group_segments(due.end),
            due.dirty_from,
            self.epoch_end_at(limits.committed),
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
        let segment = &self.segments[self.position_of(&[id])?];
        let file = self.healthy_file(segment)?;
        let aborted = self.aborted_transactions(id.start, id.end)?;
        let reader = SegmentReader::new(file, segment.path(&self.dir), id, self.crc_seed);
        Ok(PassInput::new(reader, aborted))
    }

    /// Creates the file into which a pass merges the segments `group`.
    ///
    /// # Errors
    /// [`CleanError::Changed`], [`CleanError::Write`].
    pub fn cleaner_output(&self, group: &[SegmentId]) -> Result<SegmentWriter, CleanError> {
        self.segment_writer(group, cleaner::SUFFIX)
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
        let is_synced = pass.basis.is_none_or(|it| it.end_offset <= self.synced());
        Ok(self.set_compaction(state) && is_synced)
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
        Ok(self.set_compaction(CompactionState { clean, ..state }))
    }

    fn check_version(&self, pass: &CleanerPass) -> Result<(), CleanError> {
        let is_same = Arc::ptr_eq(&self.compaction.version, &pass.version);
        (is_same && self.failed.is_none())
            .then_some(())
            .ok_or(CleanError::Changed)
    }

    fn purge_below(&self, limits: &CleanLimits) -> Offset {
        let clean = limits.replicas.lowest.min(self.compaction().clean);
        clean.min(limits.last_committed())
    }

    /// The sealed segments that have records at or above the log start offset.
    fn live_sealed(&self) -> &[Segment] {
        &self.segments[self.segment_at(self.start)..self.segments.len() - 1]
    }

    fn due_for_cleaning(&self, limits: &CleanLimits) -> Option<Due> {
        let config = self.config.compaction.filter(|_| self.failed.is_none())?;
        let sealed = self.live_sealed();
        let dirty_from = self.compaction.state.clean.max(sealed.first()?.start);
        let stable = &sealed[..sealed.partition_point(|it| it.end <= limits.stable)];
        if stable.last()?.end < dirty_from {
            return None;
        }
        let (clean, dirty) = stable.split_at(stable.partition_point(|it| it.end <= dirty_from));
        let is_old = |segment: &&Segment| self.is_past_min_lag(segment, &config, limits.now_ms);
        let dirty = &dirty[..dirty.iter().take_while(is_old).count()];
        let bytes = |segments: &[Segment]| segments.iter().map(|it| it.len).sum::<u64>();
        let total = u128::from(bytes(clean) + bytes(dirty)).max(1);
        let dirty_ppm = (u128::from(bytes(dirty)) * 1_000_000).div_ceil(total) as u32;
        let mut end = dirty.last().map_or(dirty_from, |last| last.end);

        let is_late = |first| self.is_past_max_lag(first, dirty_from, &config, limits.now_ms);
        if dirty_ppm <= config.dirty_ppm_min && !dirty.first().is_some_and(is_late) {
            // Go no further than the other replicas, or they would follow in turn, without end.
            end = end.min(limits.replicas.highest).max(dirty_from);
        }
        let may_purge = |first: FirstTombstone| {
            first.offset < self.purge_below(limits) && first.delete_horizon <= limits.now_ms
        };
        let is_due = end > dirty_from || self.compaction.first_tombstone.is_some_and(may_purge);
        is_due.then_some(Due {
            dirty_from,
            end,
            dirty_ppm,
        })
    }

    fn is_past_min_lag(&self, segment: &Segment, config: &CompactionConfig, now_ms: i64) -> bool {
        config.lag_ms_min == 0 || {
            let newest = self.max_timestamp_of(segment).ok().filter(|it| *it >= 0);
            // No record arrived after the roll. A later timestamp, or the upper bound that a failed
            // scan leaves, would hold back compaction on all replicas.
            let sealed_ms = self.sealed_ms(segment);
            age_ms(newest.map_or(sealed_ms, |it| it.min(sealed_ms)), now_ms) >= config.lag_ms_min
        }
    }

    /// Whether the batch at `from` in `segment` is older than `max.compaction.lag.ms` (KIP-354).
    fn is_past_max_lag(
        &self,
        segment: &Segment,
        from: Offset,
        config: &CompactionConfig,
        now_ms: i64,
    ) -> bool {
        config.lag_ms_max.is_some_and(|lag_ms_max| {
            let found = self.seek(segment, from).ok();
            let first = found.map(|it| it.head.facts.max_timestamp);
            let first = first.filter(|it| *it >= 0).unwrap_or(segment.created_ms);
            age_ms(first, now_ms) > lag_ms_max
        })
    }

    /// Groups the segments that start below `end`, so that each group fits into one segment even if
    /// nothing is removed.
    fn group_segments(&self, end: Offset) -> Vec<Vec<SegmentId>> {
        let mut groups: Vec<Vec<SegmentId>> = Vec::new();
        let (mut len, mut created_ms) = (0, 0);
        // Retention deletes a segment when its newest record expires, so merging without a bound
        // would keep the oldest records forever.
        let span_ms_max = self.config.retention_ms.map_or(u64::MAX, |it| it / 2);
        // The merged file is plain until it is packed again.
        let mut len_max = self.config.segment_bytes;
        if self.segments.iter().any(|it| it.packed.is_some()) {
            len_max = len_max.min(self.plain_bytes_max());
        }
        for segment in self.live_sealed().iter().take_while(|it| it.start < end) {
            let fits = |group: &&mut Vec<SegmentId>| {
                len + segment.len <= len_max
                    && segment.end.since(group[0].start) <= SEGMENT_OFFSETS_MAX
                    && age_ms(created_ms, segment.created_ms) <= span_ms_max
            };
            if let Some(group) = groups.last_mut().filter(fits) {
                group.push(segment.id());
                len += segment.len;
            } else {
                groups.push(vec![segment.id()]);
                (len, created_ms) = (segment.len, segment.created_ms);
            }
        }
        groups
    }

    fn producer_windows(&self) -> BTreeMap<ProducerId, ProducerWindow> {
        let windows = self.producers.iter().map(|(id, entry)| {
            // Without batches in its epoch, a producer is known only from its markers.
            let first = entry.batches().first();
            let (from, epoch) = (first.map_or(Offset::ZERO, |it| it.base_offset), entry.epoch);
            (id, ProducerWindow { from, epoch })
        });
        windows.collect()
    }
}

/// The time from `then_ms` to `now_ms`; 0 if `then_ms` is later.
fn age_ms(then_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(then_ms)).unwrap_or(0)
}
