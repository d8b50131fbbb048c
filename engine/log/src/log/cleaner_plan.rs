//! Decides whether a log is due for a cleaner pass, and which segments the pass merges.

use highwater_types::{CleanOffsets, Offset};

use super::compaction::Compaction;
use crate::cleaner::{FirstTombstone, SegmentId};
use crate::config::CompactionConfig;
use crate::local_log::{LocalLog, SEGMENT_OFFSETS_MAX};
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
    /// The time in ms by which every delete horizon is postponed.
    pub downtime_ms: u64,
}

impl CleanLimits {
    /// The latest delete horizon that has passed.
    pub(super) fn purge_ms(&self) -> i64 {
        self.now_ms.saturating_sub_unsigned(self.downtime_ms)
    }

    /// The record or marker at this offset is never removed: many consumers know that they have
    /// reached the end only when they get it. In Kafka it is in the active segment, whereas an idle
    /// log rolls here.
    pub(super) fn last_committed(&self) -> Offset {
        Offset(self.committed.0.saturating_sub(1))
    }
}

/// The range that is due for cleaning.
pub(super) struct CleanableRange {
    pub(super) dirty_from: Offset,
    pub(super) end: Offset,
    /// The dirty share of the cleanable bytes, in parts per million.
    pub(super) dirty_ppm: u32,
}

/// Chooses what a cleaner pass covers. Kafka: `LogCleanerManager.cleanableOffsets`.
pub(super) struct CleanerPlanner<'a> {
    local: &'a LocalLog,
    compaction: &'a Compaction,
    limits: &'a CleanLimits,
}

impl<'a> CleanerPlanner<'a> {
    pub(super) fn new(
        local: &'a LocalLog,
        compaction: &'a Compaction,
        limits: &'a CleanLimits,
    ) -> Self {
        Self {
            local,
            compaction,
            limits,
        }
    }

    /// The range to clean, if a pass is due: see [`crate::Log::cleaning_priority`].
    pub(super) fn cleanable_range(&self) -> Option<CleanableRange> {
        let config = self
            .local
            .config
            .compaction
            .filter(|_| self.local.failed.is_none())?;
        let sealed = self.live_sealed();
        let dirty_from = self.compaction.state.clean.max(sealed.first()?.start);
        let stable = &sealed[..sealed.partition_point(|segment| segment.end <= self.limits.stable)];
        if stable.last()?.end < dirty_from {
            return None;
        }
        let (clean, dirty) =
            stable.split_at(stable.partition_point(|segment| segment.end <= dirty_from));
        let is_old = |segment: &&Segment| self.is_past_min_lag(segment, &config);
        let dirty = &dirty[..dirty.iter().take_while(is_old).count()];
        let bytes = |segments: &[Segment]| segments.iter().map(|segment| segment.len).sum::<u64>();
        let total = u128::from(bytes(clean) + bytes(dirty)).max(1);
        let dirty_ppm = (u128::from(bytes(dirty)) * 1_000_000).div_ceil(total) as u32;
        let mut end = dirty.last().map_or(dirty_from, |last| last.end);

        let is_late = |first| self.is_past_max_lag(first, dirty_from, &config);
        if dirty_ppm <= config.dirty_ppm_min && !dirty.first().is_some_and(is_late) {
            // Go no further than the other replicas, or they would follow in turn, without end.
            end = end.min(self.limits.replicas.highest).max(dirty_from);
        }
        let may_purge = |first: FirstTombstone| {
            first.offset < self.purge_below() && first.delete_horizon <= self.limits.purge_ms()
        };
        let is_due = end > dirty_from || self.compaction.first_tombstone.is_some_and(may_purge);
        is_due.then_some(CleanableRange {
            dirty_from,
            end,
            dirty_ppm,
        })
    }

    /// The offset below which all replicas have cleaned, so that tombstones may be removed.
    pub(super) fn purge_below(&self) -> Offset {
        let clean = self
            .limits
            .replicas
            .lowest
            .min(self.compaction.durable().clean);
        clean.min(self.limits.last_committed())
    }

    /// Groups the segments that start below `end`, so that each group fits into one segment even if
    /// nothing is removed.
    pub(super) fn group_segments(&self, end: Offset) -> Vec<Vec<SegmentId>> {
        let mut groups: Vec<Vec<SegmentId>> = Vec::new();
        let (mut len, mut created_ms) = (0, 0);
        // Retention deletes a segment when its newest record expires, so merging without a bound
        // would keep the oldest records forever.
        let span_ms_max = self
            .local
            .config
            .retention_ms
            .map_or(u64::MAX, |retention_ms| retention_ms / 2);
        // The merged file is plain until it is packed again.
        let mut len_max = self.local.config.segment_bytes;
        if self
            .local
            .segments
            .iter()
            .any(|segment| segment.packed.is_some())
        {
            len_max = len_max.min(self.local.packing().plain_bytes_max());
        }
        for segment in self
            .live_sealed()
            .iter()
            .take_while(|segment| segment.start < end)
        {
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

    /// The sealed segments that have records at or above the log start offset.
    fn live_sealed(&self) -> &[Segment] {
        &self.local.segments
            [self.local.segments.index_at(self.local.start)..self.local.segments.len() - 1]
    }

    fn is_past_min_lag(&self, segment: &Segment, config: &CompactionConfig) -> bool {
        config.lag_ms_min == 0 || {
            let newest = self
                .local
                .max_timestamp_of(segment)
                .ok()
                .filter(|timestamp| *timestamp >= 0);
            // No record arrived after the roll. A later timestamp, or the upper bound that a failed
            // scan leaves, would hold back compaction on all replicas.
            let sealed_ms = self.local.segments.sealed_ms(segment);
            age_ms(
                newest.map_or(sealed_ms, |timestamp| timestamp.min(sealed_ms)),
                self.limits.now_ms,
            ) >= config.lag_ms_min
        }
    }

    /// Whether the batch at `from` in `segment` is older than `max.compaction.lag.ms` (KIP-354).
    fn is_past_max_lag(&self, segment: &Segment, from: Offset, config: &CompactionConfig) -> bool {
        config.lag_ms_max.is_some_and(|lag_ms_max| {
            let found = self.local.seek(segment, from).ok();
            let first = found.map(|batch| batch.head.facts.max_timestamp);
            let first = first
                .filter(|timestamp| *timestamp >= 0)
                .unwrap_or(segment.created_ms);
            age_ms(first, self.limits.now_ms) > lag_ms_max
        })
    }
}

/// The time from `then_ms` to `now_ms`; 0 if `then_ms` is later.
fn age_ms(then_ms: i64, now_ms: i64) -> u64 {
    u64::try_from(now_ms.saturating_sub(then_ms)).unwrap_or(0)
}
