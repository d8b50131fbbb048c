//! DeleteRecords: advances the log start offset on request (KIP-107).

use std::time::Duration;

use highwater_runtime::task::timeout;
use highwater_types::{Offset, plant};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{OffsetError, Partition, ReadySet, Status};

/// The error text for a deletion that is already visible to consumers but not durable.
const NO_SPACE: &str = "no space on the disk to make the new log start durable";

/// DeleteRecords.
impl Partition {
    /// Deletes the records before `to` (`None`: the high watermark) and waits up to `limit` for all
    /// ISR members to do the same. Returns the low watermark, their smallest log start offset. A
    /// `to` below the log start offset succeeds and changes nothing. The new log start offset is
    /// durable on return.
    ///
    /// # Errors
    /// - [`OffsetError::OutOfRange`] if `to` is above the high watermark.
    /// - [`OffsetError::Offline`] if the disk is too full to make the new start durable. Consumers
    ///   no longer see the records, but a power loss may bring them back; retry.
    /// - [`OffsetError::DeleteNotReplicated`] if a follower did not apply the deletion in time. It
    ///   would bring the records back if it became leader.
    /// - Any error from the log.
    pub async fn delete_records(
        &self,
        to: Option<Offset>,
        limit: Duration,
    ) -> Result<Offset, OffsetError> {
        let to = {
            let mut state = self.lock();
            match state.lifecycle.status() {
                Status::Online => {}
                Status::Offline(why) => return Err(OffsetError::Offline(why.clone())),
                Status::Deleted => return Err(OffsetError::Deleted),
            }
            if !state.role.is_leader() {
                return Err(OffsetError::NotLeader);
            }
            let offsets = state.offsets;
            let to = to.unwrap_or(offsets.high_watermark);
            let may_be_committed = state.sync.blocks_reads() || state.is_high_watermark_stale();
            if to > offsets.high_watermark && to <= offsets.end && may_be_committed {
                // The records may have been acknowledged before a restart, or by an earlier leader.
                return Err(OffsetError::HighWatermarkUnknown(offsets));
            }
            if to > offsets.high_watermark {
                let (start, end) = (offsets.start, offsets.high_watermark);
                return Err(OffsetError::OutOfRange {
                    asked: to,
                    start,
                    end,
                });
            }
            if to > offsets.start {
                state.advance_log_start(to)?;
                self.runtime.mark("records.deleted");
            }
            if state.log.durable_start() < to {
                state.log.publish_start();
            }
            to
        };
        if self.with_log(|log| log.durable_start()) < to {
            self.sync_now().await;
        }
        match self.lock().lifecycle.status() {
            Status::Online => {}
            Status::Offline(why) => return Err(OffsetError::Offline(why.clone())),
            Status::Deleted => return Err(OffsetError::Deleted),
        }
        if self.with_log(|log| log.durable_start()) < to {
            return Err(OffsetError::Offline(NO_SPACE.to_owned()));
        }
        self.await_low_watermark(to, limit).await
    }

    /// Waits until no ISR member has records before `to`, and returns their smallest log start
    /// offset.
    async fn await_low_watermark(
        &self,
        to: Offset,
        limit: Duration,
    ) -> Result<Offset, OffsetError> {
        let ready_set = ReadySet::new();
        self.subscribe(&ready_set);
        let deadline = self.runtime.mono() + limit;
        loop {
            let (lowest, is_under_min_isr) = {
                let state = self.lock();
                let lowest = state.low_watermark();
                (
                    lowest.ok_or(OffsetError::NotLeader)?,
                    state.isr_size_under_min().is_some(),
                )
            };
            // Below min ISR, a replica outside the ISR that has not applied the deletion may become
            // the next leader.
            plant!("deletes-on-leader-only" => return Ok(lowest));
            if lowest >= to && !is_under_min_isr {
                return Ok(lowest);
            }
            let left = deadline.saturating_sub(self.runtime.mono());
            if left.is_zero() {
                return Err(OffsetError::DeleteNotReplicated);
            }
            timeout(&self.runtime, left, ready_set.notified()).await;
            drop(ready_set.take());
        }
    }
}

impl ReplicaState {
    /// Hides the committed records below `to`. The new log start offset is durable after the next fsync.
    fn advance_log_start(&mut self, to: Offset) -> Result<(), OffsetError> {
        let start = self.log.delete_before(to)?;
        self.offsets.advance_start(start);
        self.followers.on_start_advanced(self.runtime.mono());
        self.tail.trim(start);
        self.notify_subscribers();
        Ok(())
    }

    /// On the leader, deletes the records that all other ISR members have deleted.
    ///
    /// An ISR member lacks committed records only if a leader has deleted them. This replica still has
    /// them if it took over before it applied that deletion, or if its `partition.meta` was corrupt.
    pub(crate) fn adopt_followers_start(&mut self) {
        let Role::Leading(leader_state) = &self.role else {
            return;
        };
        let in_sync = leader_state.isr_state().in_sync.iter();
        let others = in_sync.filter(|broker| **broker != self.me);
        let starts = others.map(|broker| self.followers.lowest_start(*broker));
        let Some(start) = starts.min() else { return };
        if self.offsets.start < start
            && start <= self.offsets.high_watermark
            && self.lifecycle.is_writable()
            && self.advance_log_start(start).is_ok()
        {
            self.runtime.mark("records.followers-start-adopted");
            self.start_sync();
        }
    }

    /// The smallest log start offset in the maximal ISR; `None` if this broker is not the leader.
    fn low_watermark(&self) -> Option<Offset> {
        // A log start offset that is not durable may move back after a crash.
        let own = self.offsets.start.min(self.log.durable_start());
        Some(self.starts_of_others()?.fold(own, Offset::min))
    }

    /// Whether this broker is the leader and another member of the maximal ISR still has offset
    /// `from`.
    pub(crate) fn follower_may_have(&self, from: Offset) -> bool {
        let others = self.starts_of_others();
        others.is_some_and(|mut starts| starts.any(|start| start <= from))
    }

    /// The log start offsets of the other members of the maximal ISR; `None` if this broker is not
    /// the leader.
    fn starts_of_others(&self) -> Option<impl Iterator<Item = Offset>> {
        let Role::Leading(leader_state) = &self.role else {
            return None;
        };
        let others = leader_state
            .maximal_isr()
            .filter(|broker| *broker != self.me);
        Some(others.map(|broker| self.followers.lowest_start(broker)))
    }
}
