//! The planned leader changes for which a push link pauses its partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_types::{LeaderEpoch, TopicIdPartition};

/// For how long a partition stays paused after the last announcement, if its leader does not change.
const PAUSE_TIME: Duration = Duration::from_secs(10);

/// Request handlers add transfers on any core. Only the link's task removes them.
#[derive(Default)]
pub(super) struct Transfers(Lock<BTreeMap<TopicIdPartition, Transfer>>);

struct Transfer {
    /// The successor's leader epoch.
    next: LeaderEpoch,
    /// When the transfer counts as abandoned.
    deadline: Duration,
    /// Whether the partition is paused, and its progress was stored after that.
    is_ready: bool,
}

impl Transfers {
    /// Adds or prolongs the transfer of `key` to the leader epoch `next`. Returns whether it is ready.
    pub(super) fn announce(&self, key: TopicIdPartition, next: LeaderEpoch, now: Duration) -> bool {
        let mut transfers = self.0.lock();
        let transfer = transfers.entry(key).or_insert(Transfer {
            next,
            deadline: now,
            is_ready: false,
        });
        transfer.next = transfer.next.max(next);
        transfer.deadline = now + PAUSE_TIME;
        transfer.is_ready
    }

    /// The partitions that must be paused now, and whether each is ready. `epoch_of` returns the epoch in
    /// which this broker pushes a partition.
    pub(super) fn pending(
        &self,
        now: Duration,
        epoch_of: impl Fn(TopicIdPartition) -> Option<LeaderEpoch>,
    ) -> BTreeMap<TopicIdPartition, bool> {
        let mut transfers = self.0.lock();
        transfers.retain(|key, transfer| {
            now < transfer.deadline && epoch_of(*key) < Some(transfer.next)
        });
        let pending = transfers.iter();
        pending
            .map(|(key, transfer)| (*key, transfer.is_ready))
            .collect()
    }

    pub(super) fn set_ready(&self, key: TopicIdPartition) {
        if let Some(transfer) = self.0.lock().get_mut(&key) {
            transfer.is_ready = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    #[test]
    fn a_pause_ends_with_the_next_epoch_or_when_the_transfer_is_abandoned() {
        let key = TopicIdPartition::new(TopicId::NONE, 0);
        let last = PAUSE_TIME - Duration::from_millis(1);
        for (now, epoch, is_paused) in [(last, 4, true), (last, 5, false), (PAUSE_TIME, 4, false)] {
            let transfers = Transfers::default();
            assert!(!transfers.announce(key, LeaderEpoch(5), Duration::ZERO));
            transfers.set_ready(key);
            let pending = transfers.pending(now, |_| Some(LeaderEpoch(epoch)));
            assert_eq!(pending.contains_key(&key), is_paused);
            assert_eq!(transfers.announce(key, LeaderEpoch(6), now), is_paused);
        }
    }
}
