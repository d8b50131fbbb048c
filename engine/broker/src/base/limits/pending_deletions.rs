//! The deletions that wait for a front end to look for unread records (ADR 48).
//!
//! ```text
//!  a default limit:  retention --copy_requests--> front end --set_copied----> retention deletes
//!  a set limit:      retention --inspections----> front end --set_inspected-> retention deletes
//! ```
//! A default limit waits for as long as it takes. A limit that the operator has set waits only briefly.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use highwater_partition::ReadySet;
use highwater_runtime::Lock;
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition};

/// How long a set limit waits for the count of the unread records that it deletes.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// The state of the partitions that this broker leads. The next leader starts again at its log start.
#[derive(Default)]
pub struct PendingDeletions {
    /// Notified when a default limit wants to delete more than before.
    pub copy_due: Arc<ReadySet>,
    partitions: Lock<BTreeMap<TopicIdPartition, Pending>>,
}

/// The records of one partition among which a front end must copy the unread ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRequest {
    /// The partition.
    pub partition: TopicIdPartition,
    /// This broker's leader epoch.
    pub epoch: LeaderEpoch,
    /// Not empty.
    pub offsets: Range<Offset>,
}

/// How far each kind of limit may delete; `Offset::MAX` if it need not wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cleared {
    pub(crate) for_default_limits: Offset,
    pub(crate) for_set_limits: Offset,
}

#[derive(Debug, Default)]
struct Pending {
    epoch: LeaderEpoch,
    /// A front end has copied the unread records among these offsets.
    copied: Range<Offset>,
    copy_before: Offset,
    /// Whether the copy has stopped at a record for a bridge, whose backlog stays in the log.
    awaits_bridge: bool,
    inspected: Offset,
    inspect_before: Offset,
    /// When the inspection up to `inspect_before` is given up, in monotonic time.
    inspect_by: Duration,
}

impl PendingDeletions {
    /// What the default limits wait for.
    pub fn copy_requests(&self) -> Vec<CopyRequest> {
        let partitions = self.partitions.lock();
        let waiting = partitions
            .iter()
            .filter(|(_, pending)| pending.awaits_copy());
        let requests = waiting.map(|(partition, pending)| CopyRequest {
            partition: *partition,
            epoch: pending.epoch,
            offsets: pending.copied.end..pending.copy_before,
        });
        requests.collect()
    }

    /// Reports that the unread records of `request` below `end` are durable elsewhere.
    pub fn set_copied(&self, request: &CopyRequest, end: Offset, awaits_bridge: bool) {
        let mut partitions = self.partitions.lock();
        let pending = partitions.get_mut(&request.partition);
        if let Some(pending) = pending.filter(|pending| pending.epoch == request.epoch) {
            pending.copied.end = pending.copied.end.max(end.min(request.offsets.end));
            pending.awaits_bridge = awaits_bridge;
            pending.check();
        }
    }

    /// The offsets of `partition` whose deletion loses no unread record.
    pub fn copied(&self, partition: TopicIdPartition) -> Range<Offset> {
        let partitions = self.partitions.lock();
        let pending = partitions.get(&partition);
        pending.map_or_else(Range::default, |pending| pending.copied.clone())
    }

    /// For each partition, the offset below which set limits delete, or have deleted.
    pub fn inspections(&self) -> BTreeMap<TopicIdPartition, Offset> {
        let partitions = self.partitions.lock();
        let ends = partitions
            .iter()
            .map(|(key, pending)| (*key, pending.inspect_before));
        ends.filter(|(_, end)| *end > Offset::ZERO).collect()
    }

    /// Reports that a front end has looked for unread records below `end`.
    pub fn set_inspected(&self, partition: TopicIdPartition, end: Offset) {
        if let Some(pending) = self.partitions.lock().get_mut(&partition) {
            pending.inspected = end;
        }
    }

    /// How far the leader in `epoch` may delete at the monotonic time `now`.
    pub(crate) fn cleared(
        &self,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        now: Duration,
    ) -> Cleared {
        let (partitions, none) = (self.partitions.lock(), Pending::default());
        let pending = partitions
            .get(&key)
            .filter(|pending| pending.epoch == epoch);
        let pending = pending.unwrap_or(&none);
        Cleared {
            for_default_limits: pending.copied.end,
            for_set_limits: pending.inspected_or_overdue(now),
        }
    }

    /// Replaces the offsets that the default limits want to delete. They begin at the log start offset.
    pub(crate) fn await_copy(
        &self,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) {
        let mut partitions = self.partitions.lock();
        if offsets.is_empty() && !partitions.contains_key(&key) {
            return;
        }
        let pending = Pending::of(&mut partitions, key, epoch);
        if pending.copied.end < offsets.start {
            pending.copied = offsets.start..offsets.start;
        }
        let is_raised = offsets.end > pending.copy_before.max(pending.copied.end);
        pending.copy_before = offsets.end;
        pending.awaits_bridge &= pending.awaits_copy();
        pending.check();
        drop(partitions);
        if is_raised {
            self.copy_due.notify(key);
        }
    }

    /// Records that a set limit wants to delete the records below `end`.
    pub(crate) fn await_inspection(
        &self,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        end: Offset,
        now: Duration,
    ) {
        let mut partitions = self.partitions.lock();
        let pending = Pending::of(&mut partitions, key, epoch);
        // A limit that keeps advancing must not postpone the timeout.
        if end > pending.inspect_before
            && pending.inspected_or_overdue(now) >= pending.inspect_before
        {
            pending.inspected = pending.inspected_or_overdue(now);
            (pending.inspect_before, pending.inspect_by) = (end, now + INSPECTION_TIMEOUT);
        }
    }

    /// The partitions whose log is kept for a bridge, each with the first offset that is not copied.
    pub(crate) fn kept_for_bridges(&self) -> BTreeMap<TopicIdPartition, Offset> {
        let partitions = self.partitions.lock();
        let kept = partitions
            .iter()
            .filter(|(_, pending)| pending.awaits_bridge && pending.awaits_copy());
        kept.map(|(key, pending)| (*key, pending.copied.end))
            .collect()
    }

    /// Forgets the partitions that this broker no longer leads in the epoch of their state.
    pub(crate) fn retain(&self, is_led: impl Fn(TopicIdPartition, LeaderEpoch) -> bool) {
        // `is_led` locks partitions.
        let known = Vec::from_iter(
            self.partitions
                .lock()
                .iter()
                .map(|(key, pending)| (*key, pending.epoch)),
        );
        for (key, _) in known
            .into_iter()
            .filter(|(key, epoch)| !is_led(*key, *epoch))
        {
            self.partitions.lock().remove(&key);
        }
    }
}

impl Pending {
    fn of(
        partitions: &mut BTreeMap<TopicIdPartition, Self>,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
    ) -> &mut Self {
        let pending = partitions.entry(key).or_default();
        if pending.epoch != epoch {
            *pending = Self {
                epoch,
                ..Self::default()
            };
        }
        pending
    }

    fn awaits_copy(&self) -> bool {
        self.copied.end < self.copy_before
    }

    fn inspected_or_overdue(&self, now: Duration) -> Offset {
        if now >= self.inspect_by {
            self.inspected.max(self.inspect_before)
        } else {
            self.inspected
        }
    }

    #[track_caller]
    fn check(&self) {
        let Range { start, end } = self.copied;
        assert!(
            start <= end,
            "the copy starts at {start}, after its end {end}"
        );
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition::new(TopicId([1; 16]), 0);
    const EPOCH: LeaderEpoch = LeaderEpoch(1);

    #[test]
    fn a_copy_counts_only_in_the_leader_epoch_that_asked_for_it() {
        let pending = PendingDeletions::default();
        let cleared = |epoch| {
            pending
                .cleared(KEY, epoch, Duration::ZERO)
                .for_default_limits
        };
        pending.await_copy(KEY, EPOCH, Offset(5)..Offset(20));
        let request = pending.copy_requests().remove(0);
        pending.set_copied(&request, Offset(12), false);
        assert_eq!(
            [EPOCH, LeaderEpoch(2)].map(cleared),
            [Offset(12), Offset::ZERO]
        );
        assert_eq!(pending.copy_requests()[0].offsets, Offset(12)..Offset(20));

        pending.await_copy(KEY, LeaderEpoch(2), Offset(5)..Offset(20));
        pending.set_copied(&request, Offset(20), false);
        assert_eq!(cleared(LeaderEpoch(2)), Offset(5));
    }

    #[test]
    fn a_set_limit_that_keeps_advancing_waits_no_longer_than_the_timeout() {
        let pending = PendingDeletions::default();
        let cleared = (0..=60).map(|second| {
            let now = Duration::from_secs(second);
            pending.await_inspection(KEY, EPOCH, Offset(100 + second), now);
            pending.cleared(KEY, EPOCH, now).for_set_limits.0
        });
        let cleared = Vec::from_iter(cleared);
        assert_eq!([29, 30, 59, 60].map(|at| cleared[at]), [0, 100, 100, 130]);
    }
}
