//! Segment rolling: seals the active segment and creates the next one.

use highwater_runtime::{DiskError, FileBackend};
use highwater_types::SegmentNo;

use super::Log;
use crate::error::AppendError;

/// Segment rolling.
impl Log {
    /// Rolls the active segment if `segment.ms` has elapsed by the clock. The new segment contains
    /// only its header. Returns whether it rolled.
    ///
    /// # Errors
    /// [`AppendError::Full`]: nothing changed; retry later. After any other error the log is
    /// offline.
    pub fn roll_if_idle(&mut self, now_ms: i64) -> Result<bool, AppendError> {
        if self
            .local
            .idle_roll_due_ms()
            .is_none_or(|due_ms| now_ms < due_ms)
        {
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
        if let Some(error) = &self.local.failed {
            return Err(AppendError::Failed(error.clone()));
        }
        if self.local.segments.active().is_empty() || !self.may_roll() {
            return Ok(false);
        }
        self.roll_to(self.local.segments.next_no(), now_ms)
            .map_err(|error| self.on_append_error(error))?;
        Ok(true)
    }

    /// Creates segment `no` at the log end offset and seals the old one.
    ///
    /// # Errors
    /// After `Full` nothing changed. `Full` is also returned while a truncation is not durable.
    pub(super) fn roll_to(&mut self, no: SegmentNo, created_ms: i64) -> Result<(), DiskError> {
        if !self.may_roll() {
            return Err(self.local.no_space("roll"));
        }
        let old = self.local.segments.len() - 1;
        let max_timestamp = self.local.active.max_timestamp;
        let arrived_compressed = self.local.packing().active_arrived_compressed();
        let will_pack = self
            .local
            .packing()
            .awaits_packing(self.local.segments.active());
        self.local
            .add_segment(no, self.end(), created_ms, &mut self.dirty)?;
        self.meta.on_roll(self.local.segments[1].no);
        if self.local.segments[old].is_empty() {
            let empty = self.local.segments.remove(old);
            self.discard_segment(&empty);
            self.check_structure();
            return Ok(());
        }
        let segment = &mut self.local.segments[old];
        let (no, len) = (segment.no, segment.len);
        segment.arrived_compressed = arrived_compressed;
        segment.is_backlog = will_pack;
        segment.cache_mut().on_sealed(max_timestamp);
        segment.active_file().seal()?;
        self.local.index_store.put_summary(no, len, max_timestamp);
        self.local.store_size(old);
        self.take_snapshot();
        self.producers.transactions.roll(self.end());
        self.check_structure();
        Ok(())
    }
}
