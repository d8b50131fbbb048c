//! Handles records that the disk lost although they were fsynced.
//!
//! ```text
//!  missing at startup --> in a sealed segment: repaired from another replica (see `scrub`)
//!                     --> at the head of the log: refetched if the leader still has them
//! ```
//! Until the records are restored, this replica leads only if no other can. While the head of its
//! log is missing, it is also removed from the ISR and ELR, because a replica that is down may
//! still have the head (see the broker's `report_data_loss`).

use highwater_log::RecoveryReport;
use highwater_types::{LeaderEpoch, Offset, SegmentNo};

use crate::Partition;
use crate::lost_ranges::LostRanges;
use crate::replica_state::ReplicaState;
use crate::role::Role;

impl Partition {
    /// Records the synced records that log recovery found missing. They are restored from other
    /// replicas; until then this replica does not lead if another can.
    pub fn record_loss(&self, report: &RecoveryReport) {
        self.lock().lost.record(report);
    }

    /// Whether synced records are missing from the head of the log.
    pub fn has_lost_head(&self) -> bool {
        let state = self.lock();
        state.lost.head(state.log.start()).is_some()
    }

    /// The first offset that is known to be lost, or else the log end offset. `None` if the log is
    /// offline, or if the replica is not in leader epoch `epoch`.
    pub fn intact_end(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let state = self.lock();
        let end = state
            .log
            .end()
            .min(state.lost.first().unwrap_or(Offset::MAX));
        (state.lifecycle.is_online() && state.epoch == epoch).then_some(end)
    }

    /// Records that segment `no` is intact: it passed verification or was repaired.
    pub fn segment_verified(&self, no: SegmentNo) {
        let range = self.sealed_range(no);
        let mut state = self.lock();
        state.log.segment_verified(no);
        state.update_last_stable();
        if let Some((start, end)) = range {
            state.lost.on_repair(start, end);
        }
    }
}

impl ReplicaState {
    /// Queues the segment with the lost records for repair from another replica. Later records are
    /// kept, because the cluster may rely on this replica for them.
    ///
    /// If no segment covers the lost records, the head of the log is gone: see
    /// [`ReplicaState::refetch_lost_head`].
    pub(crate) fn repair_lost_range(&mut self) {
        let Some(hole) = self.lost.first() else {
            return;
        };
        if matches!(self.role, Role::Leading(_)) {
            // No better replica is available, so this log is authoritative from now on.
            self.lost = LostRanges::default();
            self.log.accept_head_loss();
            let start = self.log.start();
            if hole < start && self.has_other_replicas() {
                self.runtime.mark("partition.leads-without-head");
                log_replica!(
                    error,
                    self,
                    "partition {}: became leader although the disk lost its oldest segments: the \
                     records from offset {hole} to {start} are lost, and the other replicas delete \
                     them too",
                    self.name()
                );
            }
        }
        self.suspect_offset(hole);
    }

    /// Handles a lost head of the log, given the leader's `log_start`. If the leader still has the
    /// lost records, truncates the whole log so that it is refetched, and returns `true`. Otherwise
    /// the follower is missing nothing there that the leader has.
    pub(crate) fn refetch_lost_head(&mut self, log_start: Offset) -> bool {
        let Some(hole) = self.lost.head(self.log.start()) else {
            return false;
        };
        if log_start >= self.log.start() {
            self.log.accept_head_loss();
            self.lost.accept_head_loss();
            self.repair_lost_range();
            // The leader counts this follower again once it reports its position.
            self.notify_subscribers();
            return false;
        }
        let had = self.log.end();
        match self
            .log
            .truncate_keeping_files(hole, self.runtime.wall_ms())
        {
            Ok(end) => {
                self.lost.on_discard(had);
                self.runtime.mark("replica.refetches-lost-range");
                log_replica!(
                    warn,
                    self,
                    "partition {}: the disk lost synced records; refetching from offset {end}",
                    self.name()
                );
                self.offsets.truncate(self.log.start(), end);
                self.update_last_stable();
                self.append_sizes.truncate(end);
                self.start_sync();
                self.notify_subscribers();
            }
            Err(error) => self.truncation_failed(&error),
        }
        true
    }

    /// Whether the disk lost records that have not been restored yet.
    pub(crate) fn has_lost_records(&self) -> bool {
        self.lost.is_incomplete(self.log.end())
    }
}
