//! Prepares a planned change of the leader, so that it loses no acks=1 record.
//!
//! The leader rejects further acks=1 batches until the ISR has the earlier ones. Such producers are
//! not idempotent, and a rejection lets them retry without a duplicate. Kafka has no such step.

use std::time::Duration;

use highwater_types::{LeaderEpoch, Offset};

use crate::role::Role;
use crate::{Acks, Partition};

/// The acks=1 records of a leader, and whether it accepts more.
#[derive(Default)]
pub(crate) struct LeaderTransfer {
    /// The end of the last acks=1 batch.
    end: Offset,
    /// The successor's leader epoch, and the time at which the transfer counts as abandoned.
    pending: Option<(LeaderEpoch, Duration)>,
}

impl LeaderTransfer {
    /// Whether the leader of `epoch` must reject a batch with `acks`.
    pub(crate) fn rejects(
        &self,
        acks: Acks,
        epoch: LeaderEpoch,
        now: impl FnOnce() -> Duration,
    ) -> bool {
        acks == Acks::Leader
            && self
                .pending
                .is_some_and(|(next, until)| epoch < next && now() < until)
    }

    pub(crate) fn on_append(&mut self, acks: Acks, log_end: Offset) {
        if acks == Acks::Leader {
            self.end = log_end;
        }
    }
}

impl Partition {
    /// Whether this leader has to remove a follower from the ISR, which no transfer may delay.
    pub fn has_lagging_follower(&self) -> bool {
        let state = self.lock();
        let Role::Leading(leader) = &state.role else {
            return false;
        };
        leader.has_lagging_follower(
            state.local_offsets(),
            state.config.lag_max,
            self.runtime.mono(),
        )
    }

    /// Rejects acks=1 batches until the leader epoch `next` begins, but at most for `limit`. Returns
    /// whether all earlier ones are acknowledged and on every ISR member; if not, call it again.
    pub fn prepare_transfer(&self, next: LeaderEpoch, limit: Duration) -> bool {
        let mut state = self.lock();
        if state.epoch >= next {
            return true;
        }
        state.transfer.pending = Some((next, self.runtime.mono() + limit));
        let Role::Leading(leader) = &state.role else {
            return true;
        };
        let end = state.transfer.end.min(state.log.end());
        // The high watermark alone does not tell: it does not advance under min ISR.
        let has_all =
            |id| id == self.me.0 || leader.follower_offsets(id).is_some_and(|it| it.end >= end);
        end <= state.offsets.high_watermark
            || (state.delayed_produces.own_acks.is_empty() && leader.maximal_isr().all(has_all))
    }
}
