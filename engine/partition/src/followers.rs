//! What a leader tracks about its followers apart from the ISR: their log start offsets, the reads
//! from disk for them, and the consumers that it has redirected to them.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{BrokerId, Offset};

use crate::read_replica::Redirects;

/// The followers of a partition that this broker leads or has led.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    /// The log start offset that each follower last reported in this leader epoch.
    starts: BTreeMap<BrokerId, Offset>,
    /// When this broker last became leader or advanced the log start offset.
    start_advanced_at: Duration,
    /// The latest read from disk for each follower.
    prefetches: BTreeMap<BrokerId, Prefetch>,
    redirects: Redirects,
}

#[derive(Debug)]
struct Prefetch {
    from: Offset,
    /// When the read began; `None` once the records are in the page cache.
    began: Option<Duration>,
}

impl Followers {
    /// Forgets the log start offsets, which may be stale in a new leader epoch.
    pub(crate) fn on_election(&mut self, now: Duration) {
        self.starts.clear();
        self.start_advanced_at = now;
    }

    /// Records that the leader's log start offset has advanced.
    pub(crate) fn on_start_advanced(&mut self, now: Duration) {
        self.start_advanced_at = now;
    }

    /// The time by which followers have adopted the leader's log start offset, unless they are out
    /// of space or down. `lag_max` is `replica.lag.time.max.ms`.
    pub(crate) fn start_deadline(&self, lag_max: Duration) -> Duration {
        self.start_advanced_at + 2 * lag_max
    }

    /// Records the log start offset that `broker` has reported. Returns whether it changed.
    pub(crate) fn update_start(&mut self, broker: BrokerId, start: Offset) -> bool {
        self.starts.insert(broker, start) != Some(start)
    }

    pub(crate) fn reported_start(&self, broker: BrokerId) -> Option<Offset> {
        self.starts.get(&broker).copied()
    }

    /// The lowest offset that `broker` may have: 0 if it has not reported its log start offset.
    pub(crate) fn lowest_start(&self, broker: BrokerId) -> Offset {
        self.reported_start(broker).unwrap_or(Offset::ZERO)
    }

    pub(crate) fn begin_prefetch(&mut self, broker: BrokerId, from: Offset, now: Duration) {
        let began = Some(now);
        self.prefetches.insert(broker, Prefetch { from, began });
    }

    pub(crate) fn finish_prefetch(&mut self, broker: BrokerId, from: Offset) {
        self.prefetches
            .insert(broker, Prefetch { from, began: None });
    }

    /// Returns whether the prefetch for `broker` at `from` has finished; `None` if there is none.
    /// A finished one is valid for one read only, because the pages may be evicted again.
    pub(crate) fn poll_prefetch(&mut self, broker: BrokerId, from: Offset) -> Option<bool> {
        let prefetch = self.prefetches.get(&broker);
        let is_finished = prefetch
            .filter(|prefetch| prefetch.from == from)?
            .began
            .is_none();
        if is_finished {
            self.prefetches.remove(&broker);
        }
        Some(is_finished)
    }

    /// When the oldest prefetch in progress began.
    pub(crate) fn oldest_prefetch(&self) -> Option<Duration> {
        let prefetches = self.prefetches.values();
        prefetches.filter_map(|prefetch| prefetch.began).min()
    }

    pub(crate) fn redirects(&mut self) -> &mut Redirects {
        &mut self.redirects
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BROKER: BrokerId = BrokerId(2);

    #[test]
    fn after_an_election_a_follower_may_have_any_record() {
        let mut followers = Followers::default();
        assert!(followers.update_start(BROKER, Offset(7)));
        assert!(!followers.update_start(BROKER, Offset(7)));
        followers.on_election(Duration::ZERO);
        assert_eq!(followers.lowest_start(BROKER), Offset::ZERO);
    }

    #[test]
    fn a_finished_prefetch_serves_one_read_at_its_offset() {
        let mut followers = Followers::default();
        followers.begin_prefetch(BROKER, Offset(7), Duration::ZERO);
        assert_eq!(followers.poll_prefetch(BROKER, Offset(7)), Some(false));
        followers.finish_prefetch(BROKER, Offset(7));
        assert_eq!(followers.oldest_prefetch(), None);
        let polled = [8, 7, 7].map(|from| followers.poll_prefetch(BROKER, Offset(from)));
        assert_eq!(polled, [None, Some(true), None]);
    }
}
