//! Advances the high watermark, and completes the delayed produces and fetches that wait for it.
//!
//! A leader recomputes it after each sync, follower fetch and ISR change, and with
//! `durability=replicated` after each append. A follower adopts the leader's from fetch responses.

use std::time::Duration;

use highwater_replication::CommitOn;
use highwater_types::{Offset, plant};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{DelayedFetch, Isolation, Offsets};

impl ReplicaState {
    /// Advances the high watermark as far as the replicas allow, and completes delayed produces.
    /// Kafka: `maybeIncrementLeaderHW`.
    pub(crate) fn advance_high_watermark(&mut self) {
        let Role::Leading(leader_state) = &self.role else {
            return;
        };
        let commit_on = self.config.commit_on();
        let (min_isr, lag_max) = (self.config.min_in_sync, self.config.lag_max);
        let now = if leader_state.is_sole_replica() {
            // The clock matters only where replicas may lag.
            Duration::ZERO
        } else {
            self.runtime.mono()
        };
        let own = self.local_offsets();
        plant!("min-isr-ignored" => let min_isr = 1);
        let committed = leader_state.compute_high_watermark(own, commit_on, min_isr, lag_max, now);
        plant!("leader-commits-alone" => let committed = Some(own.counted(commit_on)));
        // Transaction markers wait for fsyncs whatever the durability.
        let (markers, markers_on) = (&mut self.delayed_produces.markers, CommitOn::Fsync);
        plant!("marker-acked-before-fsync" => let markers_on = commit_on);
        if !markers.is_empty()
            && let Some(synced) =
                leader_state.compute_high_watermark(own, markers_on, min_isr, lag_max, now)
        {
            markers.complete_through(synced, &Ok(()));
        }
        self.delayed_produces
            .acks_leader
            .complete_through(own.counted(commit_on), &Ok(()));
        if let Some(committed) = committed {
            self.set_high_watermark(committed);
        }
    }

    /// Sets the high watermark to `to` if that is higher, completes delayed produces and wakes delayed fetches.
    pub(crate) fn set_high_watermark(&mut self, to: Offset) {
        let before = self.offsets;
        if !self.offsets.advance_high_watermark(to) {
            return;
        }
        self.update_last_stable();
        let has_unblocked_reads = self.sync.on_high_watermark(to);
        if has_unblocked_reads {
            self.delayed_fetches.wake();
        }
        self.delayed_produces.acks_all.complete_through(to, &Ok(()));
        self.wake_delayed_fetches(before);
        self.notify_subscribers();
    }

    /// Counts the records that have become readable since the watermarks were `before` towards the
    /// `fetch.min.bytes` of each delayed fetch.
    #[inline]
    fn wake_delayed_fetches(&mut self, before: Offsets) {
        let to = self.offsets.high_watermark;
        // Without open transactions, both isolation levels gain the same bytes.
        let is_all_stable =
            before.last_stable == before.high_watermark && self.offsets.last_stable == to;
        // Records that were in the log when it was opened have no byte counts, so committing them
        // wakes every delayed fetch.
        let are_sizes_unknown = self.append_sizes.is_empty();
        if let Some(gained) = self.append_sizes.commit_to(to) {
            plant!("commit-wakes-no-fetch" => let gained = 0);
            let add_bytes = |fetch: &DelayedFetch| fetch.add_bytes(gained);
            let fetches = &self.delayed_fetches;
            fetches.at(Isolation::ReadUncommitted).for_each(add_bytes);
            if is_all_stable {
                fetches.at(Isolation::ReadCommitted).for_each(add_bytes);
            }
        } else if are_sizes_unknown {
            self.delayed_fetches.wake();
        }
        if !is_all_stable && self.offsets.last_stable > before.last_stable {
            // The number of bytes that became stable is unknown.
            let fetches = self.delayed_fetches.at(Isolation::ReadCommitted);
            fetches.for_each(DelayedFetch::wake);
        }
    }

    /// Recomputes the last stable offset after the high watermark or the log changed other than by
    /// an append (KIP-98).
    pub(crate) fn update_last_stable(&mut self) {
        let first = self
            .log
            .producers_mut()
            .first_unstable(self.offsets.high_watermark);
        plant!("open-transaction-is-stable" => let first = None);
        self.offsets.set_first_unstable(first);
    }

    /// Whether the high watermark is still below the start of this leader's epoch, so that a
    /// previous leader may have committed more (KIP-207).
    pub(crate) fn is_high_watermark_stale(&self) -> bool {
        self.role.leader_state().is_some_and(|leader| {
            !leader.is_sole_replica() && self.offsets.high_watermark < leader.epoch_start_offset()
        })
    }
}
