//! Work that the clock makes due: segments are rolled and expire, also where nobody writes.

use std::sync::Arc;

use highwater_log::Retained;
use highwater_runtime::Runtime;
use highwater_types::Offset;

use crate::role::Role;
use crate::{Partition, Status};

impl<R: Runtime> Partition<R> {
    /// Frees the tail's memory if nobody used it since the last call.
    /// What is read from the file instead is checked anew.
    pub fn release_tail(&self) {
        let mut state = self.lock();
        state.tail.release_idle();
        state.log.forget_checks();
    }

    /// Reports segments that could not be read when the log was opened, so that they are repaired.
    /// A leader also rolls its active segment when that is due or damaged: only a sealed segment
    /// can be copied anew. Called by the broker's one sweeper.
    pub fn roll_by_time(self: &Arc<Self>, now_ms: i64) {
        let mut state = self.lock();
        for no in std::mem::take(&mut state.broken) {
            self.suspect(&mut state, no);
        }
        if state.status != Status::Online || !matches!(state.role, Role::Leading(_)) {
            // Followers roll where their leader did.
            return;
        }
        let damaged = std::mem::take(&mut state.is_damaged_at_end) && state.has_others();
        if damaged {
            let no = state.log.segment_place().no;
            if state.log.roll(now_ms).is_ok_and(|rolled| rolled) {
                self.suspect(&mut state, no);
                self.start_sync(&mut state);
                state.bells.ring(self.key());
            }
        }
        if state.log.due(now_ms).is_none_or(|due_ms| due_ms > now_ms) {
            return;
        }
        // A full disk keeps the segment open until retention has freed space.
        let rolled = state.log.roll_if_idle(now_ms);
        match state.log.failure().cloned() {
            Some(failure) => self.disk_failed(&mut state, failure),
            None if rolled.is_ok_and(|rolled| rolled) => {
                self.start_sync(&mut state);
                state.bells.ring(self.key());
            }
            None => {}
        }
    }

    /// Rolls by time and applies retention. Called by the broker's one sweeper.
    pub fn sweep(self: &Arc<Self>, now_ms: i64) {
        let mut state = self.lock();
        if state.status != Status::Online {
            return;
        }
        // Also where no record ever expires: the memory for short-lived producers would grow for
        // ever.
        state.log.expire_producers(now_ms);
        if !matches!(state.role, Role::Leading(_)) {
            // Followers delete what their leader deleted, and roll where it did.
            let due = state.log.due_below_start(now_ms);
            if due.is_some_and(|due_ms| due_ms <= now_ms) {
                let limit = state.offsets.high_watermark;
                state.log.retain_below_start(limit, now_ms);
                state.log.release_idle();
            }
            match state.log.failure().cloned() {
                Some(failure) => self.disk_failed(&mut state, failure),
                None => self.start_sync(&mut state),
            }
            return;
        }
        if state.log.due(now_ms).is_none_or(|due_ms| due_ms > now_ms) {
            return;
        }
        // Planted: retention deletes uncommitted records, too (KAFKA-5634).
        let limit = match self.runtime.buggify("bug.uncommitted-expires") {
            true => state.log.end(),
            false => state.offsets.high_watermark,
        };
        // A full disk keeps the segment open; the retention that follows may free space.
        let _ = state.log.roll_if_idle(now_ms);
        let retained = state.log.retain(limit, now_ms);
        state.log.release_idle();
        let start = state.log.start();
        if let Some(what) = told(&retained, start) {
            self.runtime.log(format_args!("{}: {what}", self.name()));
        }
        if start > state.offsets.start {
            self.runtime.mark("retention.deleted");
            state.offsets.trimmed(start);
            state.trimmed_at = self.runtime.mono();
            state.tail.trim(start);
            state.bells.ring(self.key());
        }
        match state.log.failure().cloned() {
            Some(failure) => self.disk_failed(&mut state, failure),
            None => self.start_sync(&mut state),
        }
    }
}

/// What the operator is told about segments that a retention setting deleted. Segments that went
/// because a client had deleted their records are not mentioned.
fn told(retained: &Retained, start: Offset) -> Option<String> {
    let Retained {
        by_time, by_size, ..
    } = *retained;
    let why = match (by_time, by_size) {
        (0, 0) => return None,
        (_, 0) => "retention.ms",
        (0, _) => "retention.bytes",
        _ => "retention.ms and retention.bytes",
    };
    let count = by_time + by_size;
    let plural = if count == 1 { "" } else { "s" };
    Some(format!(
        "{count} segment{plural} deleted because of {why}; the log starts at offset {start} now"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_setting_deleted_is_told() {
        let text = |segments, by_time, by_size| {
            let retained = Retained {
                segments,
                by_time,
                by_size,
                ..Retained::default()
            };
            told(&retained, Offset(7))
        };
        assert_eq!(text(2, 0, 0), None);
        assert_eq!(
            text(2, 1, 0).as_deref(),
            Some("1 segment deleted because of retention.ms; the log starts at offset 7 now")
        );
        assert_eq!(
            text(3, 0, 3).as_deref(),
            Some("3 segments deleted because of retention.bytes; the log starts at offset 7 now")
        );
    }
}
