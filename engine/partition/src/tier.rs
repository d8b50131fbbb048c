//! What tiered storage and backups need from a partition (ADR 43).
//!
//! Nothing else in this crate knows about tiers: its log start offset is the local one.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use highwater_log::{AbortedTransaction, CleanError, ReadError};
use highwater_metadata::PartitionState;
use highwater_runtime::warn;
use highwater_types::{Offset, ProducerId, ProducerPage, Tier};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{OffsetError, Partition};

/// Tiered storage and backups.
impl Partition {
    /// The aborted transactions that overlap `offsets`, which are below the last stable offset.
    ///
    /// # Errors
    /// [`OffsetError`] if the log no longer has all of them, or corruption hides a marker.
    pub fn aborted_transactions(
        &self,
        offsets: Range<Offset>,
    ) -> Result<Vec<AbortedTransaction>, OffsetError> {
        let found = self.with_log(|log| {
            if offsets.start < log.start() {
                return Err(ReadError::OutOfRange {
                    requested: offsets.start,
                    start: log.start(),
                    end: log.end(),
                });
            }
            log.aborted_transactions(offsets.start, offsets.end)
        });
        found.map_err(|error| self.lock().on_read_error(error))
    }

    /// Waits until the records before `end` are fsynced.
    ///
    /// # Errors
    /// [`CleanError`] if the disk fails or takes too long.
    pub async fn await_synced(&self, end: Offset) -> Result<(), CleanError> {
        self.sync_until(|state| Ok(state.log.synced() >= end)).await
    }

    /// Whether this replica was elected in `metadata`, and waits for [`Partition::lead_with_producers`].
    pub fn awaits_tier_producers(&self, metadata: &PartitionState) -> bool {
        self.lock().is_elected_but_idle(metadata)
    }

    /// Installs the producer `snapshot` from the end of `tier`, if there is one, and becomes the leader.
    pub fn lead_with_producers(
        &self,
        metadata: &PartitionState,
        tier: Option<&Arc<Tier>>,
        snapshot: Option<Bytes>,
    ) {
        let mut state = self.lock();
        if !state.is_elected_but_idle(metadata) {
            return;
        }
        // A disk failure since the election may have undone the restart of the log.
        if tier.is_some_and(|tier| !state.continue_from_tier(tier, metadata)) {
            state.decline_leadership(metadata);
            return state.notify_subscribers();
        }
        if let Some(snapshot) = snapshot
            && state.log.install_producers(&ProducerPage {
                from: ProducerId(0),
                next: None,
                snapshot,
            })
        {
            self.runtime.mark("partition.producers-from-tier");
        }
        self.apply_state_locked(&mut state, metadata, None);
    }
}

impl ReplicaState {
    /// Restarts a log that is shorter than `tier`, or diverges from it, at the end of the tier.
    /// Returns false if that failed, so that this replica must not lead.
    pub(crate) fn continue_from_tier(&mut self, tier: &Tier, metadata: &PartitionState) -> bool {
        let (end, own_end) = (tier.log.end, self.log.end());
        let own_epoch = self.log.epochs().epoch_at(Offset(end.0.saturating_sub(1)));
        let diverges = self.unclean_epoch > tier.extended_in
            && own_epoch
                .zip(tier.log.last_epoch())
                .is_some_and(|(own, last)| own != last);
        if own_end >= end && !diverges {
            return true;
        }
        if own_end >= end && self.log.epochs().newest() > Some(tier.extended_in) {
            // The records after the tier come from a leader that continued it, and may be committed.
            let start = self
                .log
                .delete_before(end)
                .expect("the log reaches that offset");
            self.offsets.advance_start(start);
            return true;
        }
        self.runtime.mark("partition.continues-from-tier");
        warn!(
            self.runtime, topic = %self.name().topic, partition = self.name().partition,
            "partition {}: the local log, which ends at offset {own_end}, lacks tiered records; \
             restarting it at offset {end}, the end of the tier",
            self.name()
        );
        // The broker has run on another data directory, and the tier may lack these records.
        let is_only_copy = metadata.replicas.len() == 1 && self.log.start() < own_end;
        let is_reset = self.truncate_fully_and_start_at(end);
        if is_reset && is_only_copy {
            self.log.keep_discarded_segments();
            warn!(
                self.runtime,
                "partition {}: keeping its former segments as *.msg.discarded",
                self.name()
            );
        }
        is_reset
    }

    /// Whether only `tier` has the producer state, without which a retried batch would be stored again.
    pub(crate) fn needs_producers_of(&self, tier: &Tier, metadata: &PartitionState) -> bool {
        self.log.producers().missing_from().is_some()
            && self.log.end() == tier.log.end
            && !tier.log.is_empty()
            && metadata.isr_and_elr().count() == 1
    }

    fn is_elected_but_idle(&self, metadata: &PartitionState) -> bool {
        metadata.leader == Some(self.me)
            && metadata.leader_epoch == self.epoch
            && matches!(self.role, Role::Following(None))
            && !self.lifecycle.is_deleted()
    }
}
