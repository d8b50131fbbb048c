//! Prepares a planned change of the leader, so that it loses no acks=1 record.
//!
//! The leader rejects further acks=1 batches until the ISR has the earlier ones. Such producers are
//! not idempotent, and a rejection lets them retry without a duplicate. Kafka has no such step.

use std::time::Duration;

use highwater_runtime::warn;
use highwater_types::{LeaderEpoch, Offset};

use crate::role::Role;
use crate::{Acks, Partition};

/// The acks=1 records of a leader, and whether it accepts more.
#[derive(Default)]
pub(crate) struct LeaderTransfer {
    /// The end of the last acks=1 batch.
    end: Offset,
    pending: Option<PendingTransfer>,
}

#[derive(Clone, Copy)]
struct PendingTransfer {
    /// The successor's leader epoch.
    next: LeaderEpoch,
    /// When the transfer counts as abandoned.
    deadline: Duration,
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
                .is_some_and(|pending| epoch < pending.next && now() < pending.deadline)
    }

    pub(crate) fn on_append(&mut self, acks: Acks, log_end: Offset) {
        if acks == Acks::Leader {
            self.end = log_end;
        }
    }
}

/// Planned leader changes.
impl Partition {
    /// Rejects acks=1 batches until the leader epoch `next` begins, but at most for `limit`. Returns
    /// whether all earlier ones are acknowledged and on every ISR member; if not, call it again.
    ///
    /// The leader change may be part of this leader's own pending AlterIsr request. Until that
    /// completes no follower can be removed from the ISR, so a lagging one is not waited for.
    pub fn prepare_transfer(&self, next: LeaderEpoch, limit: Duration) -> bool {
        let mut state = self.lock();
        if state.epoch >= next {
            return true;
        }
        let deadline = self.runtime.mono() + limit;
        state.transfer.pending = Some(PendingTransfer { next, deadline });
        let Role::Leading(leader) = &state.role else {
            return true;
        };
        let end = state.transfer.end.min(state.log.end());
        // The high watermark alone does not tell: it does not advance under min ISR.
        let has_all = |id| leader.has_appended(id, end);
        let now = self.runtime.mono();
        let is_blocked = |id| leader.is_shrink_blocked(id, state.config.lag_max, now);
        if end <= state.offsets.high_watermark {
            return true;
        }
        let is_ready = state.delayed_produces.acks_leader.is_empty()
            && leader.maximal_isr().all(|id| has_all(id) || is_blocked(id));
        if is_ready && let Some(id) = leader.maximal_isr().find(|id| !has_all(*id)) {
            self.runtime.mark("transfer.follower-skipped");
            warn!(
                self.runtime,
                "moving the leadership of {} without waiting for broker {id}, which lags: if that \
                 becomes the leader, the latest acks=1 records are lost",
                self.name()
            );
        }
        is_ready
    }

    /// For a leader that must stop although its followers lack acks=1 records: shrinks the ISR to those
    /// that have the most. Returns whether that is done; if not, call it again.
    pub fn keep_most_complete(&self) -> bool {
        let mut state = self.lock();
        let end = state.transfer.end.min(state.log.end());
        let is_committed = end <= state.offsets.high_watermark;
        match &mut state.role {
            Role::Leading(leader) if !is_committed => leader.exclude_incomplete(end),
            _ => true,
        }
    }
}
