//! Handles lost records: reports those of an unclean election, and restores those that the disk lost
//! although they were fsynced.
//!
//! ```text
//!  missing at startup --> in a sealed segment: repaired from another replica (see `scrub`)
//!                     --> at the head of the log: refetched if the leader still has them
//! ```
//! Until the records are restored, this replica leads only if no other can. While the head of its
//! log is missing, it is also removed from the ISR and ELR, because a replica that is down may
//! still have the head (see the broker's `report_data_loss`).

use highwater_log::RecoveryReport;
use highwater_metadata::PartitionState;
use highwater_runtime::{error, warn};
use highwater_types::{LeaderEpoch, Offset, ProducerId};

use crate::Partition;
use crate::lost_ranges::LostRanges;
use crate::replica_state::ReplicaState;

/// What a replica has lost and not restored yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataLoss {
    /// Synced records are missing from the head of the log.
    pub has_lost_head: bool,
    /// The state of producers that have not expired may be missing.
    pub lacks_producers: bool,
    /// The replica waits to be removed from the ISR and ELR: it must discard its log, or it was
    /// elected without the producer state or without records that it may have acknowledged.
    pub must_leave_isr: bool,
}

/// Lost records.
impl Partition {
    /// Records the synced records that log recovery found missing. They are restored from other
    /// replicas; until then this replica does not lead if another can.
    pub fn record_loss(&self, report: &RecoveryReport) {
        self.lock().lost.record(report);
    }

    /// The losses that the controller must learn about.
    pub fn data_loss(&self) -> DataLoss {
        let state = self.lock();
        let lacks_producers = state.log.producers().missing_from().is_some();
        let has_declined = state.role.is_resigned() && state.has_loss_to_report();
        DataLoss {
            has_lost_head: state.lost.head(state.log.start()).is_some(),
            lacks_producers,
            must_leave_isr: state.cleaning.requests_restart || has_declined,
        }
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
}

impl ReplicaState {
    /// Whether this replica has a loss for which a resignation would not remove it from the ISR and ELR.
    /// With `durability=fsync` the controller elects the longest log, which is complete only if each
    /// acknowledged record was fsynced.
    pub(crate) fn has_loss_to_report(&self) -> bool {
        self.log.producers().missing_from().is_some()
            || (self.topic_needs_fsync && self.may_have_lost_unsynced_acks())
    }

    /// Logs what an unclean election loses. `lacks_compacted_records` is set if the log holds compacted batches
    /// whose newer values it had not fetched yet.
    pub(crate) fn report_unclean_election(
        &self,
        metadata: &PartitionState,
        lacks_compacted_records: bool,
    ) {
        // Above the high watermark, this log may have other records than those that were committed.
        let end = self.offsets.high_watermark.min(self.log.end());
        self.runtime.mark("partition.unclean-leader");
        let earlier = if lacks_compacted_records {
            ", and so may all earlier values of their keys, which compaction had removed"
        } else {
            ""
        };
        let (epoch, unclean) = (metadata.leader_epoch, metadata.unclean_epoch);
        if unclean < epoch {
            return warn!(
                self.runtime,
                topic = %self.name().topic,
                partition = self.name().partition,
                epoch = epoch.0,
                "partition {}: became leader in epoch {epoch}; the earlier unclean leader election \
                 in epoch {unclean} may have lost acknowledged records from offset {end} on",
                self.name()
            );
        }
        error!(
            self.runtime,
            topic = %self.name().topic,
            partition = self.name().partition,
            epoch = epoch.0,
            "partition {}: became leader in epoch {epoch} with no ISR or ELR member available \
             (unclean leader election): acknowledged records from offset {end} on may be \
             lost{earlier}",
            self.name()
        );
    }

    /// Logs that this leader has lost records that were acknowledged before an fsync, and lets
    /// their producers continue with their next sequence number (KAFKA-15591).
    pub(crate) fn report_unsynced_loss(&mut self, end: Offset) {
        self.log
            .producers_mut()
            .allow_unknown_up_to(ProducerId(i64::MAX));
        log_replica!(
            error,
            self,
            "partition {}: lost records from offset {end} on that were acknowledged from memory",
            self.name()
        );
    }

    /// Whether the newest epoch in this log is older than the latest unclean leader election.
    pub(crate) fn predates_unclean_election(&self) -> bool {
        self.unclean_epoch > self.log.epochs().newest().unwrap_or_default()
    }

    /// Queues the segment with the lost records for repair from another replica. Later records are
    /// kept, because the cluster may rely on this replica for them.
    ///
    /// If no segment covers the lost records, the head of the log is gone: see
    /// [`ReplicaState::refetch_lost_head`].
    pub(crate) fn repair_lost_range(&mut self) {
        let Some(first_lost) = self.lost.first() else {
            return;
        };
        if self.role.is_leader() {
            // No better replica is available, so this log is authoritative from now on.
            self.lost = LostRanges::default();
            self.log.accept_head_loss();
            let start = self.log.start();
            if first_lost < start && self.role.has_other_replicas() {
                self.runtime.mark("partition.leads-without-head");
                log_replica!(
                    error,
                    self,
                    "partition {}: became leader although the disk lost its oldest segments: the \
                     records from offset {first_lost} to {start} are lost, and the other replicas delete \
                     them too",
                    self.name()
                );
            }
        }
        self.suspect_offset(first_lost);
    }

    /// Handles a lost head of the log, given the leader's `log_start`. If the leader still has the
    /// lost records, truncates the whole log so that it is refetched, and returns `true`. Otherwise
    /// the follower is missing nothing there that the leader has.
    pub(crate) fn refetch_lost_head(&mut self, log_start: Offset) -> bool {
        let Some(first_lost) = self.lost.head(self.log.start()) else {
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
        let old_end = self.log.end();
        match self
            .log
            .truncate_keeping_files(first_lost, self.runtime.wall_ms())
        {
            Ok(end) => {
                self.lost.on_discard(old_end);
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
            Err(error) => self.on_truncation_error(&error),
        }
        true
    }

    /// Whether the disk lost records that have not been restored yet.
    pub(crate) fn has_lost_records(&self) -> bool {
        self.lost.is_incomplete(self.log.end())
    }
}
