//! Rolls and deletes segments for the broker's scheduler and retention, also in idle partitions.

use highwater_types::{LeaderEpoch, Offset, ProducerId, plant};

use crate::Partition;
use crate::replica_state::ReplicaState;

/// Rolling and retention.
impl Partition {
    /// Frees the part of the tail cache that was unused since the last call. Also forgets which bytes
    /// of the log were verified, so that reads from the file are verified again, and removes the partial
    /// files that are no longer needed.
    pub fn release_idle_caches(&self) {
        let mut state = self.lock();
        state.tail.release_idle();
        state.log.local().reset_verified();
        state.log.local_mut().discard_unwanted_partial_files();
    }

    /// Rolls the leader's active segment if it is due. On any replica, rolls it if it is corrupt,
    /// since only sealed segments can be repaired, and queues for repair the segments that were
    /// unreadable when the log was opened. Called by the broker's scheduler, which clears
    /// `may_roll` to postpone time-based rolls while inodes are short.
    pub fn roll_by_time(&self, now_ms: i64, may_roll: bool) {
        let mut state = self.lock();
        for no in state.suspects.take_broken() {
            state.suspect(no);
        }
        if !state.lifecycle.is_online() {
            return;
        }
        state.log.limit_deadlines(now_ms);
        let corrupt = state.suspects.take_active_corrupt() && state.role.has_other_replicas();
        if corrupt {
            let no = state.log.local().active_segment().no;
            if state.log.roll(now_ms).is_ok_and(|rolled| rolled) {
                state.suspect(no);
                state.start_sync();
                state.notify_subscribers();
            } else if let Some(failure) = state.log.failure().cloned() {
                return state.on_disk_failure(failure);
            }
        }
        // Otherwise followers roll at the same offsets as the leader.
        let may_roll = may_roll && state.role.is_leader();
        if !may_roll
            || state
                .log
                .local()
                .idle_roll_due_ms()
                .is_none_or(|due_ms| due_ms > now_ms)
        {
            return;
        }
        // On a full disk the segment stays active until retention has freed space.
        let rolled = state.log.roll_if_idle(now_ms);
        match state.log.failure().cloned() {
            Some(failure) => state.on_disk_failure(failure),
            None if rolled.is_ok_and(|rolled| rolled) => {
                state.start_sync();
                state.notify_subscribers();
            }
            None => {}
        }
    }

    /// Expires idle producers, and removes the segments below the log start offset and the files that
    /// are due. Closes the sealed segments that were not used since the last call. Called at each retention check.
    pub fn clean_up(&self, now_ms: i64) {
        let mut state = self.lock();
        if !state.lifecycle.is_writable() {
            return;
        }
        // Runs even with unlimited retention, or the state of short-lived producers would grow
        // without bound.
        let mono_ms = self.runtime.mono().as_millis() as u64;
        plant!("producers-expire-by-wall-clock" => let mono_ms = now_ms.cast_unsigned());
        state.log.expire_producers(mono_ms);
        let limit = state.offsets.high_watermark;
        let is_due = state
            .log
            .due_below_start(now_ms)
            .is_some_and(|due_ms| due_ms <= now_ms);
        // Followers roll only where the leader did.
        let must_roll = state.role.is_leader()
            && state.log.start() == state.log.end()
            && state.log.local().active_segment().start < state.log.end();
        if must_roll {
            state.log.apply_retention(Offset::ZERO, limit, now_ms);
        } else if is_due {
            state.log.delete_segments_below_start(limit, now_ms);
        }
        state.log.local_mut().release_idle();
        match state.log.failure().cloned() {
            Some(failure) => state.on_disk_failure(failure),
            None if must_roll || is_due => state.start_sync(),
            None => {}
        }
    }

    /// Brings the idle times of the producers up to date.
    pub fn age_producers(&self) {
        let mut state = self.lock();
        state
            .log
            .producers_mut()
            .age(self.runtime.mono().as_millis() as u64);
    }

    /// Expires producer `id` if it has been idle for `idle_ms_min` ms and may be evicted. Returns
    /// whether it was expired.
    pub fn evict_producer(&self, id: ProducerId, idle_ms_min: u64) -> bool {
        let mut state = self.lock();
        state.lifecycle.is_writable() && state.log.producers_mut().evict(id, idle_ms_min)
    }

    /// Rolls the leader's active segment if it has reached `segment_bytes`.
    pub fn roll_at_size(&self, segment_bytes: u64) {
        let mut state = self.lock();
        if state.lifecycle.is_writable()
            && state.role.is_leader()
            && state
                .log
                .segments()
                .last()
                .is_some_and(|active| active.bytes >= segment_bytes)
        {
            // On a full disk the segment stays active.
            let rolled = state.log.roll(self.runtime.wall_ms());
            if rolled.is_ok_and(|rolled| rolled) {
                self.runtime.mark("budget.rolled");
                state.notify_subscribers();
            } else if state.log.failure().is_none() {
                return;
            }
            state.finish_retention();
        }
    }

    /// Advances the log start offset past the committed segments that end at or below `to`, if this
    /// broker leads in `epoch`. Returns the new offset if it has changed.
    pub fn delete_segments_before(&self, to: Offset, epoch: LeaderEpoch) -> Option<Offset> {
        let mut state = self.lock();
        let is_leader = state.role.is_leader() && state.epoch == epoch;
        if !is_leader || !state.lifecycle.is_writable() {
            return None;
        }
        let limit = state.offsets.high_watermark;
        plant!("uncommitted-expires" => let limit = state.log.end());
        let old_start = state.log.start();
        state.log.apply_retention(to, limit, self.runtime.wall_ms());
        state.finish_retention();
        Some(state.log.start()).filter(|start| *start > old_start)
    }

    /// Frees the disk space below the log start offset as early as is safe. Returns whether files
    /// wait for a sync job; subscribers are notified when that ends.
    pub fn free_deleted_segments(&self) -> bool {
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
                state.start_sync();
            }
        }
        plant!("budget-keeps-files" => return false);
        state.log.remove_deleted_files()
    }
}

impl ReplicaState {
    /// Publishes a leader's new log start offset, and makes the changes to its log durable.
    fn finish_retention(&mut self) {
        let start = self.log.start();
        if start > self.offsets.start {
            self.runtime.mark("retention.deleted");
            self.offsets.advance_start(start);
            self.followers.on_start_advanced(self.runtime.mono());
            self.tail.trim(start);
            self.notify_subscribers();
        }
        match self.log.failure().cloned() {
            Some(failure) => self.on_disk_failure(failure),
            None => self.start_sync(),
        }
    }
}
