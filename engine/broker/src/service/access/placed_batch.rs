//! Fences a batch whose partition a link has chosen by the mapping rules (ADR 57).

use std::cell::Cell;

use highwater_log::Log;
use highwater_partition::Partition;
use highwater_record::{BatchFacts, StagedBatch};
use highwater_types::{LeaderEpoch, RoutingEpoch};

use crate::Broker;

/// One append of such a batch. Its methods stay out of the path of all other batches.
pub(super) struct PlacedBatch {
    epoch: RoutingEpoch,
    facts: BatchFacts,
    /// That of the replica before the append.
    leader_epoch: LeaderEpoch,
    was_rejected: Cell<bool>,
}

impl PlacedBatch {
    #[inline(never)]
    pub(super) fn new(epoch: RoutingEpoch, replica: &Partition, batch: &StagedBatch) -> Box<Self> {
        Box::new(Self {
            epoch,
            facts: batch.facts().clone(),
            leader_epoch: replica.epoch(),
            was_rejected: Cell::new(false),
        })
    }

    /// Whether its routing epoch is the current one, and no name is moving in it.
    #[inline(never)]
    pub(super) fn is_current(&self, broker: &Broker) -> bool {
        let state = broker.metadata().state();
        state.routing().epoch() == self.epoch && state.routing().previous().is_none()
    }

    /// A duplicate passes in any epoch: unless the link learns of it, it sends the records elsewhere.
    #[inline(never)]
    pub(super) fn admit(&self, broker: &Broker, log: &Log) -> bool {
        let is_admitted = self.is_current(broker) || log.producers().is_duplicate(&self.facts);
        self.was_rejected.set(!is_admitted);
        is_admitted
    }

    /// Whether it was not admitted, and no election can commit an earlier attempt that `replica` lacks.
    #[inline(never)]
    pub(super) fn is_misplaced(&self, replica: &Partition) -> bool {
        let high_watermark = replica.offsets().high_watermark;
        let may_diverge =
            replica.with_leader_state(|state| state.may_have_diverged_successor(high_watermark));
        let is_final = self.leader_epoch == LeaderEpoch(0) || may_diverge == Some(false);
        self.was_rejected.get() && self.leader_epoch == replica.epoch() && is_final
    }
}
