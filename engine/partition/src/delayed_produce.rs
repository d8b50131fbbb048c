//! Delayed produce: appended batches that wait for their acknowledgement.
//!
//! With acks=all a batch waits for the high watermark, with acks=1 only for the leader's own log.
//! Kafka: DelayedProduce and its purgatory. There is no timer here: the front end that awaits the
//! acknowledgement enforces the request's timeout.

use std::collections::VecDeque;

use highwater_runtime::task::oneshot;
use highwater_types::{Offset, strict_checks};

use crate::{AckError, Partition};

type Outcome = Result<(), AckError>;

/// Delayed produces.
impl Partition {
    /// Returns the error for waiting acks=all batches if the partition is under min ISR.
    pub fn min_isr_error(&self) -> Option<AckError> {
        let state = self.lock();
        let (in_sync, min) = (state.isr_size_under_min()?, state.config.min_in_sync);
        Some(AckError::NotEnoughReplicas { in_sync, min })
    }

    /// Fails the acks=all delayed produces that were already in the log at the previous call.
    /// Called periodically while this broker is isolated, because another broker may be the leader
    /// by now.
    ///
    /// The batches stay in the log and are committed if the followers resume fetching. Until then,
    /// new acks=all batches are rejected immediately.
    pub fn fail_delayed_produces(&self) {
        let mut state = self.lock();
        let end = state.log.end();
        if state.delayed_produces.fail_isolated(end) {
            self.runtime.mark("produce.delayed-failed");
        }
    }
}

/// The delayed produces of one partition.
#[derive(Default)]
pub(crate) struct DelayedProduces {
    /// acks=all: completed by the high watermark.
    pub(crate) acks_all: AckQueue,
    /// acks=1: completed by the local log.
    pub(crate) acks_leader: AckQueue,
    /// Transaction markers: completed once the ISR has fsynced them.
    pub(crate) markers: AckQueue,
    /// The log end offset at the last call of [`DelayedProduces::fail_isolated`].
    end_at_last_fail: Offset,
    /// [`DelayedProduces::fail_isolated`] has failed the acks=all batches below this offset.
    failed_below: Offset,
}

impl DelayedProduces {
    pub(crate) fn len(&self) -> usize {
        self.acks_all.0.len() + self.acks_leader.0.len() + self.markers.0.len()
    }

    /// Fails every delayed produce with `error`. The batches stay in the log.
    pub(crate) fn fail_all(&mut self, error: &AckError) {
        for queue in [&mut self.acks_all, &mut self.acks_leader, &mut self.markers] {
            queue.complete_through(Offset::MAX, &Err(error.clone()));
        }
    }

    /// Fails the acks=all batches and the markers that were already in the log at the previous
    /// call. Returns whether there was such a batch.
    pub(crate) fn fail_isolated(&mut self, log_end: Offset) -> bool {
        let previous_end = std::mem::replace(&mut self.end_at_last_fail, log_end);
        let outcome = Err(AckError::Isolated);
        self.markers.complete_through(previous_end, &outcome);
        let failed = self.acks_all.complete_through(previous_end, &outcome);
        self.failed_below = self.failed_below.max(failed.unwrap_or_default());
        failed.is_some()
    }

    /// Whether a batch that [`DelayedProduces::fail_isolated`] has failed is still uncommitted.
    pub(crate) fn has_failed_uncommitted(&self, high_watermark: Offset, log_end: Offset) -> bool {
        high_watermark < self.failed_below.min(log_end)
    }

    /// Forgets the failed batches, in a new leader epoch.
    pub(crate) fn forget_failed(&mut self) {
        self.failed_below = Offset::ZERO;
    }
}

/// Waiting batches. Invariant: they are sorted by their end offset.
#[derive(Default)]
pub(crate) struct AckQueue(VecDeque<DelayedProduce>);

struct DelayedProduce {
    /// The end offset of the batch.
    end: Offset,
    ack: oneshot::Sender<Outcome>,
}

impl AckQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a batch that ends at `end`, and returns the channel on which its outcome arrives.
    pub(crate) fn wait_for(&mut self, end: Offset) -> oneshot::Receiver<Outcome> {
        let (ack, receiver) = oneshot::channel();
        // Appends arrive in offset order; only a duplicate can end before the last entry.
        let at = self.0.partition_point(|produce| produce.end <= end);
        self.0.insert(at, DelayedProduce { end, ack });
        self.check(at);
        receiver
    }

    /// Checks the order around the entry that was inserted at `at`.
    fn check(&self, at: usize) {
        if strict_checks::are_enabled() {
            let neighbors = self.0.range(at.saturating_sub(1)..).take(3);
            let ends = Vec::from_iter(neighbors.map(|produce| produce.end));
            assert!(ends.is_sorted(), "delayed produces end at {ends:?}");
        }
    }

    /// Sends `outcome` to every batch that ends at or below `reached`. Returns the largest end
    /// offset among them, or `None` if there was no such batch.
    pub(crate) fn complete_through(
        &mut self,
        reached: Offset,
        outcome: &Outcome,
    ) -> Option<Offset> {
        let mut last = None;
        while let Some(produce) = self.0.pop_front_if(|produce| produce.end <= reached) {
            // The receiver is gone if the producer disconnected.
            let _ = produce.ack.send(outcome.clone());
            last = Some(produce.end);
        }
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_isolated_leader_fails_a_batch_at_the_second_call_and_remembers_it_until_committed() {
        let mut produces = DelayedProduces::default();
        let _ack = produces.acks_all.wait_for(Offset(4));
        assert!(!produces.fail_isolated(Offset(4)));
        assert!(produces.fail_isolated(Offset(4)));
        assert!(produces.has_failed_uncommitted(Offset(3), Offset(4)));
        assert!(!produces.has_failed_uncommitted(Offset(4), Offset(4)));
    }

    #[test]
    fn a_duplicate_completes_at_its_own_offset_before_later_batches() {
        let mut queue = AckQueue::default();
        let mut later = queue.wait_for(Offset(9));
        let mut duplicate = queue.wait_for(Offset(4));
        assert_eq!(queue.complete_through(Offset(8), &Ok(())), Some(Offset(4)));
        assert!(matches!(duplicate.try_recv(), Ok(Some(Ok(())))));
        assert!(matches!(later.try_recv(), Ok(None)));
    }
}
