//! Segment rolling: seals the active segment and creates the next one.
//!
//! An append first rolls the active segment if: (a) 10,000 offsets were written since the last size
//! check and the segment is over 90 % of its size limit; (b) the batch would exceed the limit; or
//! (c) `segment.ms` has elapsed, measured by record timestamps or, without them, by the clock. A
//! segment that will be packed rolls earlier: see `pack`.

use highwater_record::StagedBatch;
use highwater_runtime::{DiskError, FileBackend};
use highwater_types::SegmentNo;

use super::Log;
use crate::error::AppendError;
use crate::segment::SEGMENT_BYTES_MAX;

/// The number of offsets between two checks of the segment's size (condition (a)).
const CHECK_OFFSETS: u64 = 10_000;
/// The index stores offsets in 32 bits, relative to the segment's start offset.
pub(super) const SEGMENT_OFFSETS_MAX: u64 = i32::MAX as u64;
/// The lowest `segment.bytes` in production.
const SMALL_SEGMENT_BYTES: u64 = 1 << 20;
/// Up to this many segments, [`Log::age_ms_min`] does not apply.
const UNDELAYED_SEGMENTS_MAX: usize = 100;

impl Log {
    /// Whether the active segment must be rolled before `batch` is appended.
    pub(super) fn roll_is_due(&mut self, batch: &StagedBatch, now_ms: i64) -> bool {
        let segment = self.last();
        if segment.is_empty() {
            return false;
        }
        let (len, end) = (segment.len, segment.end);
        let offsets = end.since(segment.start) + u64::from(batch.facts().last_delta);
        let grown = len + batch.len() as u64;
        if grown > self.config.segment_bytes
            || grown > SEGMENT_BYTES_MAX
            || offsets > SEGMENT_OFFSETS_MAX
        {
            return self.may_roll() || grown > SEGMENT_BYTES_MAX;
        }
        if !self.may_roll() {
            return false;
        }
        // The limit takes a pass over the segments, so it is checked once per MiB.
        if len >> 20 != grown >> 20 && self.packed_roll_bytes().is_some_and(|max| grown >= max) {
            return true;
        }
        if end.since(self.active.roll_checked) >= CHECK_OFFSETS {
            self.active.roll_checked = end;
            if len > self.config.segment_bytes / 10 * 9 {
                return true;
            }
        }
        let age_ms = || now_ms.abs_diff(self.active.first_append_ms.unwrap_or(now_ms));
        self.is_old(batch.facts().max_timestamp, now_ms) && age_ms() >= self.age_ms_min()
    }

    /// For how long, by the clock, the active segment is not rolled because of its age. Otherwise a
    /// tiny `segment.ms`, or timestamps far apart, would cost files and fsyncs for each batch. With
    /// one second more for each segment, a log gains about 1,100 small segments in a week.
    fn age_ms_min(&self) -> u64 {
        if self.last().len >= SMALL_SEGMENT_BYTES || self.config.segment_bytes < SMALL_SEGMENT_BYTES
        {
            return 0;
        }
        1_000 * self.segments.len().saturating_sub(UNDELAYED_SEGMENTS_MAX) as u64
    }

    /// Whether `segment.ms` has elapsed between the first batch's timestamp and `timestamp`, or by
    /// the clock if either is missing.
    fn is_old(&self, timestamp: i64, now_ms: i64) -> bool {
        let first = self.active.first_timestamp;
        let elapsed_ms = if timestamp >= 0 && first >= 0 {
            timestamp.saturating_sub(first)
        } else {
            now_ms.saturating_sub(self.active.first_append_ms.unwrap_or(now_ms))
        };
        u64::try_from(elapsed_ms).is_ok_and(|elapsed_ms| elapsed_ms > self.config.segment_ms)
    }

    /// The time at which the active segment must be rolled even without appends; `None` if it is
    /// empty.
    #[must_use]
    pub fn idle_roll_due_ms(&self) -> Option<i64> {
        let first_ms = self.active.first_append_ms?;
        let age_ms = self.packed_roll_ms().unwrap_or(u64::MAX);
        let age_ms = age_ms.min(self.config.segment_ms).max(self.age_ms_min());
        Some(first_ms.saturating_add(i64::try_from(age_ms).unwrap_or(i64::MAX)))
    }

    /// Rolls the active segment if `segment.ms` has elapsed by the clock. The new segment contains
    /// only its header. Returns whether it rolled.
    ///
    /// # Errors
    /// [`AppendError::Full`]: nothing changed; retry later. After any other error the log is
    /// offline.
    pub fn roll_if_idle(&mut self, now_ms: i64) -> Result<bool, AppendError> {
        if self.idle_roll_due_ms().is_none_or(|due_ms| now_ms < due_ms) {
            return Ok(false);
        }
        self.roll(now_ms)
    }

    /// Seals the active segment and creates the next one. Does nothing if the segment is empty or a
    /// truncation is not durable yet. Returns whether it rolled.
    ///
    /// # Errors
    /// [`AppendError::Full`]: nothing changed. After any other error the log is offline.
    pub fn roll(&mut self, now_ms: i64) -> Result<bool, AppendError> {
        if let Some(error) = &self.failed {
            return Err(AppendError::Failed(error.clone()));
        }
        if self.last().is_empty() || !self.may_roll() {
            return Ok(false);
        }
        match self.roll_segment(now_ms) {
            Ok(()) => Ok(true),
            Err(error) => {
                let rejected = AppendError::from_disk(error);
                if let AppendError::Failed(error) = &rejected {
                    self.fail(error.clone());
                }
                Err(rejected)
            }
        }
    }

    /// Creates the next segment at the log end offset and seals the old one.
    ///
    /// # Errors
    /// After `Full` nothing changed. `Full` is also returned while a truncation is not durable.
    pub(super) fn roll_segment(&mut self, now_ms: i64) -> Result<(), DiskError> {
        self.roll_to(self.next_segment, now_ms)
    }

    /// Like [`Log::roll_segment`], with the given number and creation time for the new segment.
    pub(super) fn roll_to(&mut self, no: SegmentNo, created_ms: i64) -> Result<(), DiskError> {
        if !self.may_roll() {
            return Err(self.no_space("roll"));
        }
        let old = self.segments.len() - 1;
        let max_timestamp = self.active.max_timestamp;
        let arrived_compressed = self.active_arrived_compressed();
        let will_pack = self.will_pack_active();
        self.add_segment(no, self.end(), created_ms)?;
        self.meta.on_roll(self.segments[1].no);
        if self.segments[old].is_empty() {
            let empty = self.segments.remove(old);
            self.discard_segment(&empty);
            self.check();
            return Ok(());
        }
        let segment = &mut self.segments[old];
        let (no, len) = (segment.no, segment.len);
        segment.arrived_compressed = arrived_compressed;
        segment.is_backlog = will_pack;
        let cache = segment.cache_mut();
        cache.max_timestamp = Some(max_timestamp);
        if let Some(index) = &mut cache.index {
            index.shrink();
        }
        let file = cache
            .file
            .clone()
            .expect("the active segment keeps its file open");
        file.seal()?;
        self.index_store.put_summary(no, len, max_timestamp);
        self.store_size(old);
        self.take_snapshot();
        self.producers.transactions.roll(self.end());
        self.check();
        Ok(())
    }
}
