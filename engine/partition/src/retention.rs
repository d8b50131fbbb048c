//! Periodic work: time-based segment rolling and retention, which also apply to idle partitions.

use std::sync::Arc;

use highwater_log::RetentionOutcome;
use highwater_runtime::info;
use highwater_types::{LeaderEpoch, Offset, plant};

use crate::Partition;
use crate::partition::State;
use crate::role::Role;

impl Partition {
    /// Frees the tail cache if it has not been used since the last call. Also forgets which bytes
    /// of the log were verified, so that reads from the file are verified again.
    pub fn release_tail(&self) {
        let mut state = self.lock();
        state.tail.release_idle();
        state.log.reset_verified();
    }

    /// Rolls the leader's active segment if it is due. On any replica, rolls it if it is corrupt,
    /// since only sealed segments can be repaired, and queues for repair the segments that were
    /// unreadable when the log was opened. Called by the broker's scheduler, which clears
    /// `may_roll` to postpone time-based rolls while inodes are short.
    pub fn roll_by_time(self: &Arc<Self>, now_ms: i64, may_roll: bool) {
        let mut state = self.lock();
        for no in state.suspects.take_broken() {
            self.suspect(&mut state, no);
        }
        if !state.lifecycle.is_online() {
            return;
        }
        let corrupt = state.suspects.take_active_corrupt() && state.has_other_replicas();
        if corrupt {
            let no = state.log.active_segment().no;
            if state.log.roll(now_ms).is_ok_and(|rolled| rolled) {
                self.suspect(&mut state, no);
                self.start_sync(&mut state);
                state.subscribers.notify(self.key());
            } else if let Some(failure) = state.log.failure().cloned() {
                return self.disk_failed(&mut state, failure);
            }
        }
        // Otherwise followers roll at the same offsets as the leader.
        let may_roll = may_roll && matches!(state.role, Role::Leading(_));
        if !may_roll || state.log.due(now_ms).is_none_or(|due_ms| due_ms > now_ms) {
            return;
        }
        // On a full disk the segment stays active until retention has freed space.
        let rolled = state.log.roll_if_idle(now_ms);
        match state.log.failure().cloned() {
            Some(failure) => self.disk_failed(&mut state, failure),
            None if rolled.is_ok_and(|rolled| rolled) => {
                self.start_sync(&mut state);
                state.subscribers.notify(self.key());
            }
            None => {}
        }
    }

    /// Rolls by time if `may_roll`, applies retention and expires idle producers. A leader keeps
    /// the records from `keep_from` on. Called by the broker's scheduler.
    pub fn apply_retention(self: &Arc<Self>, now_ms: i64, may_roll: bool, keep_from: Offset) {
        let mut state = self.lock();
        if !state.lifecycle.is_online() {
            return;
        }
        // Runs even with unlimited retention, or the state of short-lived producers would grow
        // without bound.
        let mono_ms = self.runtime.mono().as_millis() as u64;
        plant!("producers-expire-by-wall-clock" => let mono_ms = now_ms.cast_unsigned());
        state.log.expire_producers(mono_ms);
        if !matches!(state.role, Role::Leading(_)) {
            // Followers delete only below the leader's log start offset, and roll where it did.
            let due = state.log.due_below_start(now_ms);
            if due.is_some_and(|due_ms| due_ms <= now_ms) {
                let limit = state.offsets.high_watermark;
                state.log.delete_segments_below_start(limit, now_ms);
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
        let limit = state.offsets.high_watermark.min(keep_from);
        plant!("uncommitted-expires" => let limit = state.log.end());
        if may_roll {
            // On a full disk the segment stays active. The retention below may free space.
            let _ = state.log.roll_if_idle(now_ms);
        }
        let retained = state.log.apply_retention(limit, now_ms);
        plant!("retention-bytes-off-by-one" => if retained.by_size > 0 {
            let next = state.log.segments().nth(1).map(|segment| segment.start);
            let _ = state.log.delete_before(next.unwrap_or_default().min(limit));
        });
        plant!("retention-ms-off-by-one" => if retained.by_time > 0 {
            let next = state.log.segments().nth(1).map(|segment| segment.start);
            let _ = state.log.delete_before(next.unwrap_or_default().min(limit));
        });
        state.log.release_idle();
        let start = state.log.start();
        if let Some(what) = retention_message(&retained, start) {
            info!(
                self.runtime,
                topic = %self.name().topic,
                partition = self.name().partition,
                "{}: {what}",
                self.name()
            );
        }
        self.finish_retention(&mut state);
    }

    /// Rolls the leader's active segment if it has reached `segment_bytes`.
    pub fn roll_at_size(self: &Arc<Self>, segment_bytes: u64) {
        let mut state = self.lock();
        if state.lifecycle.is_writable()
            && matches!(state.role, Role::Leading(_))
            && state
                .log
                .segments()
                .last()
                .is_some_and(|it| it.bytes >= segment_bytes)
        {
            // On a full disk the segment stays active.
            let rolled = state.log.roll(self.runtime.wall_ms());
            if rolled.is_ok_and(|rolled| rolled) {
                self.runtime.mark("budget.rolled");
                state.subscribers.notify(self.key());
            } else if state.log.failure().is_none() {
                return;
            }
            self.finish_retention(&mut state);
        }
    }

    /// Advances the log start offset past the committed segments that end at or below `to`, if this
    /// broker leads in `epoch`. Returns the new offset if it has changed.
    pub fn delete_segments_before(
        self: &Arc<Self>,
        to: Offset,
        epoch: LeaderEpoch,
    ) -> Option<Offset> {
        let mut state = self.lock();
        let is_leader = matches!(state.role, Role::Leading(_)) && state.epoch == epoch;
        if !is_leader || !state.lifecycle.is_writable() {
            return None;
        }
        let to = to.min(state.offsets.high_watermark);
        let ends = state.log.sealed_segments().map(|(_, _, end)| end);
        let start = ends.take_while(|end| *end <= to).last();
        let start = start.filter(|start| *start > state.offsets.start)?;
        state.log.delete_before(start).ok()?;
        self.finish_retention(&mut state);
        Some(start)
    }

    /// Frees the disk space below the log start offset as early as is safe. Returns whether files
    /// wait for a sync job; subscribers are notified when that ends.
    pub fn free_deleted_segments(self: &Arc<Self>) -> bool {
        let (mut state, now_ms) = (self.lock(), self.runtime.wall_ms());
        if !state.lifecycle.is_writable() {
            return false;
        }
        if state.log.due_below_start(now_ms).is_some() {
            let limit = state.offsets.high_watermark;
            if state
                .log
                .delete_segments_below_start(limit, now_ms)
                .segments
                > 0
            {
                self.start_sync(&mut state);
            }
        }
        plant!("budget-keeps-files" => return false);
        state.log.remove_deleted_files()
    }

    /// Publishes a leader's new log start offset, and makes the changes to its log durable.
    fn finish_retention(self: &Arc<Self>, state: &mut State) {
        let start = state.log.start();
        if start > state.offsets.start {
            self.runtime.mark("retention.deleted");
            state.offsets.advance_start(start);
            state.followers.on_start_advanced(self.runtime.mono());
            state.tail.trim(start);
            state.subscribers.notify(self.key());
        }
        match state.log.failure().cloned() {
            Some(failure) => self.disk_failed(state, failure),
            None => self.start_sync(state),
        }
    }
}

/// The log message for segments deleted by a retention setting. Segments removed as a result of
/// DeleteRecords are not mentioned.
fn retention_message(retained: &RetentionOutcome, start: Offset) -> Option<String> {
    let RetentionOutcome {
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
    fn only_segments_deleted_by_retention_are_logged() {
        let text = |segments, by_time, by_size| {
            let retained = RetentionOutcome {
                segments,
                by_time,
                by_size,
                ..RetentionOutcome::default()
            };
            retention_message(&retained, Offset(7))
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
