//! Limits how many partitions one follower copies from packed segments at a time (ADR 48).
//!
//! The follower can pack a segment only when it is complete. If all partitions advanced together, it
//! would hold an uncompressed segment of each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_partition::ReadySet;
use highwater_types::{Knob, Offset, TopicIdPartition};

/// The number of segments that a follower packs at a time.
const SLOT_COUNT: Knob<usize> = Knob::new("replication.copy.slots", 4);
/// A partition loses its slot after this time without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The slots of one follower connection.
///
/// Invariant: at most [`SLOT_COUNT`] are held. After [`CopySlots::wake`], a partition waits only if
/// all are held.
#[derive(Default)]
pub(super) struct CopySlots {
    held: BTreeMap<TopicIdPartition, Progress>,
    /// The partitions to wake when a slot is free. One may have acquired a slot since.
    waiting: BTreeSet<TopicIdPartition>,
}

/// The follower's log end offset, and since when it has had that.
struct Progress {
    end: Offset,
    since: Duration,
}

impl CopySlots {
    /// Returns whether `key`, whose copy ends at `end`, may be read now.
    pub(super) fn acquire(&mut self, key: TopicIdPartition, end: Offset, now: Duration) -> bool {
        match self.held.get(&key) {
            None if self.held.len() == SLOT_COUNT.get() => {
                self.waiting.insert(key);
                return false;
            }
            Some(progress) if progress.end == end => {}
            _ => drop(self.held.insert(key, Progress { end, since: now })),
        }
        self.check();
        true
    }

    pub(super) fn release(&mut self, key: TopicIdPartition) {
        self.held.remove(&key);
    }

    /// Makes the waiting partitions `ready` if a slot is free.
    pub(super) fn wake(&mut self, ready: &ReadySet, now: Duration) {
        self.held
            .retain(|_, progress| now < progress.since + STALL_TIMEOUT);
        while self.held.len() < SLOT_COUNT.get()
            && let Some(key) = self.waiting.pop_first()
        {
            ready.notify(key);
        }
        let (held, waiting) = (self.held.len(), self.waiting.len());
        assert!(
            waiting == 0 || held == SLOT_COUNT.get(),
            "{waiting} partitions wait although only {held} slots are held"
        );
    }

    fn check(&self) {
        let (held, limit) = (self.held.len(), SLOT_COUNT.get());
        assert!(held <= limit, "{held} copy slots are held, of {limit}");
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    #[test]
    fn a_fifth_partition_waits_until_another_ends_or_stalls() {
        let key = |index| TopicIdPartition::new(TopicId([7; 16]), index);
        let mut slots = CopySlots::default();
        let ready = ReadySet::new();
        let acquired =
            [0, 1, 2, 3, 4, 0].map(|index| slots.acquire(key(index), Offset(0), Duration::ZERO));
        assert_eq!(acquired, [true, true, true, true, false, true]);
        slots.wake(&ready, Duration::ZERO);
        assert!(ready.take().is_empty());
        slots.release(key(0));
        assert!(slots.acquire(key(5), Offset(0), Duration::ZERO));
        slots.wake(&ready, STALL_TIMEOUT);
        assert_eq!(ready.take(), [key(4)].into());
    }
}
