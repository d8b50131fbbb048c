//! Truncates a follower's log to where it agrees with the leader's (KIP-101, KIP-595).
//!
//! A new follower does not truncate by itself. It sends its last epoch and log end offset with its
//! fetch, and truncates when the leader responds that they have diverged or are out of range. It
//! fetches again only after the truncation is fsynced, so a crash cannot bring the records back.

use highwater_log::LogError;
use highwater_replication::truncation_offset;
use highwater_runtime::interval;
use highwater_types::{EpochEnd, Offset, plant};

use crate::Offsets;
use crate::replica_state::ReplicaState;

impl ReplicaState {
    /// Truncates after the leader has responded with the end of its largest epoch that is not above
    /// this log's last one. If that is not the common prefix yet, the next fetch diverges again.
    pub(crate) fn handle_divergence(&mut self, leader: EpochEnd) {
        let own = self.log.end_offset_for(leader.epoch);
        let to = truncation_offset(leader, own, self.log.end());
        plant!("committed-never-truncated" => let to = to.max(self.offsets.high_watermark));
        self.truncate(to);
    }

    /// Moves the log end into the leader's range of offsets, `[start, end]`.
    pub(crate) fn handle_out_of_range(&mut self, start: Offset, end: Offset) {
        let own = self.log.end();
        if end < own {
            self.truncate(end);
        } else if start > own {
            self.truncate_fully_and_start_at(start);
        } else {
            // The leader does not know this log's latest epoch, or did not when it responded.
            self.refetch_after(interval::DISK_RETRY);
        }
    }

    /// Truncates the log to `to`, where it diverges from the leader's.
    pub(crate) fn truncate(&mut self, to: Offset) {
        let (end, committed) = (self.log.end(), self.offsets.high_watermark);
        let now_ms = self.runtime.wall_ms();
        // After a restart the high watermark is unknown, but the metadata still records the unclean
        // election.
        let why = if self.predates_unclean_election() {
            "records are lost unless another replica has them (unclean leader election)"
        } else {
            "the records were not committed and the new leader does not have them"
        };
        let result = if to < committed {
            // Readers may have the committed records memory-mapped, so no file may be shortened.
            self.runtime.mark("replica.lost-committed");
            log_replica!(
                error,
                self,
                "partition {}: the new leader lacks committed records: those from offset {to} to \
                 {committed} are lost (unclean leader election)",
                self.name()
            );
            self.log.truncate_keeping_files(to, now_ms)
        } else {
            self.log.truncate_to(to, now_ms)
        };
        match result {
            Ok(new_end) => {
                self.runtime.mark("replica.truncated");
                if new_end < end {
                    let truncated = &self.config.counters.truncated_records;
                    truncated.add(end.since(new_end));
                    log_replica!(
                        warn,
                        self,
                        "partition {}: truncated from offset {end} to {new_end}: {why}",
                        self.name()
                    );
                }
                self.offsets.truncate(self.log.start(), new_end);
                self.update_last_stable();
                self.append_sizes.truncate(new_end);
                self.lost.on_truncation(new_end);
                self.start_sync();
                self.notify_subscribers();
            }
            Err(error) => self.on_truncation_error(&error),
        }
    }

    /// Discards the log and restarts it at `start`, because the leader's log starts after the local
    /// log end. Returns whether that succeeded. Kafka: `truncateFullyAndStartAt`.
    pub(crate) fn truncate_fully_and_start_at(&mut self, start: Offset) -> bool {
        let now_ms = self.runtime.wall_ms();
        match self.log.reset_to(start, now_ms) {
            Ok(()) => {
                self.runtime.mark("replica.restarted");
                let high_watermark = start;
                plant!("restart-keeps-watermark" => let high_watermark = self.offsets.high_watermark);
                self.offsets = Offsets {
                    high_watermark,
                    ..Offsets::at(start, start)
                };
                self.offsets.check();
                self.append_sizes.truncate(start);
                self.start_sync();
                self.notify_subscribers();
                true
            }
            Err(error) => {
                self.on_truncation_error(&error);
                false
            }
        }
    }

    pub(crate) fn on_truncation_error(&mut self, error: &LogError) {
        match self.log.failure().cloned() {
            Some(failure) => self.on_disk_failure(failure),
            // Retried after a sync, or once there is space.
            None => {
                log_replica!(warn, self, "{}: truncation deferred: {error}", self.name());
                self.start_sync();
                self.refetch_after(interval::DISK_RETRY);
            }
        }
    }
}
