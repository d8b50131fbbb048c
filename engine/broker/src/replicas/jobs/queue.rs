//! The order in which one job visits the partitions that are due, and their backoff after failures.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use highwater_runtime::Backoff;
use highwater_types::{TopicIdPartition, strict_checks};

use super::{Attempt, Outcome};

/// The partitions of one job. A partition is queued again only after its run, behind all that
/// wait, so a backlog in one does not starve the others.
///
/// ```text
///  idle -- add --> waiting -- take --> running -- finish --> idle, or backing off
/// ```
///
/// Invariant: each waiting partition is active and is queued once.
pub(super) struct JobQueue {
    waiting: VecDeque<TopicIdPartition>,
    /// The partitions that are waiting or running.
    active: BTreeSet<TopicIdPartition>,
    failed: BTreeMap<TopicIdPartition, Retry>,
    /// The backoff of a partition before its first failure.
    backoff: Backoff,
}

struct Retry {
    at: Duration,
    backoff: Backoff,
}

impl JobQueue {
    pub(super) fn new(backoff: Backoff) -> Self {
        Self {
            waiting: VecDeque::new(),
            active: BTreeSet::new(),
            failed: BTreeMap::new(),
            backoff,
        }
    }

    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn running_count(&self) -> usize {
        self.active.len() - self.waiting.len()
    }

    /// Queues the partitions in `due`, highest priority first, unless they are waiting, running or
    /// backing off.
    pub(super) fn add(&mut self, mut due: Vec<(u32, TopicIdPartition)>, now: Duration) {
        due.sort_unstable_by_key(|(priority, key)| (Reverse(*priority), *key));
        for (_, key) in due {
            let may_run = self.failed.get(&key).is_none_or(|retry| retry.at <= now);
            if may_run && self.active.insert(key) {
                self.waiting.push_back(key);
            }
        }
        self.check();
        self.check_partitions();
    }

    /// Returns the next partition to run, and whether that is a retry.
    pub(super) fn take(&mut self) -> Option<(TopicIdPartition, Attempt)> {
        let key = self.waiting.pop_front()?;
        let attempt = if self.failed.contains_key(&key) {
            Attempt::Retry
        } else {
            Attempt::First
        };
        Some((key, attempt))
    }

    /// Ends the run of a partition that [`JobQueue::take`] returned.
    pub(super) fn finish(&mut self, key: TopicIdPartition, outcome: Outcome, now: Duration) {
        let was_active = self.active.remove(&key);
        assert!(was_active, "{key:?} finished without running");
        match outcome {
            Outcome::Progress => drop(self.failed.remove(&key)),
            Outcome::Skipped => {}
            Outcome::Failed => {
                let before = self.failed.get(&key).map(|retry| retry.backoff);
                let mut backoff = before.unwrap_or(self.backoff);
                let at = now + backoff.next_delay();
                self.failed.insert(key, Retry { at, backoff });
            }
        }
        self.check();
    }

    /// Forgets the failures of partitions that no longer exist.
    pub(super) fn retain_failed(&mut self, exists: impl Fn(TopicIdPartition) -> bool) {
        self.failed.retain(|key, _| exists(*key));
    }

    fn check(&self) {
        let (waiting, active) = (self.waiting.len(), self.active.len());
        assert!(
            waiting <= active,
            "{waiting} partitions wait, but only {active} are active"
        );
    }

    /// A strict check, because it visits all partitions.
    fn check_partitions(&self) {
        if !strict_checks::are_enabled() {
            return;
        }
        let distinct = BTreeSet::from_iter(self.waiting.iter().copied());
        assert_eq!(
            distinct.len(),
            self.waiting.len(),
            "a partition is queued twice"
        );
        assert!(
            distinct.is_subset(&self.active),
            "{distinct:?} wait, but only {:?} are active",
            self.active
        );
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const A: TopicIdPartition = TopicIdPartition::new(TopicId([7; 16]), 0);
    const B: TopicIdPartition = TopicIdPartition::new(TopicId([7; 16]), 1);
    const NOW: Duration = Duration::ZERO;

    fn queue() -> JobQueue {
        JobQueue::new(Backoff::BACKGROUND)
    }

    #[test]
    fn the_highest_priority_runs_first_but_does_not_overtake_a_waiting_partition() {
        let (mut queue, due) = (queue(), vec![(1, A), (9, B)]);
        queue.add(due.clone(), NOW);
        assert_eq!(queue.take(), Some((B, Attempt::First)));
        queue.finish(B, Outcome::Progress, NOW);
        queue.add(due, NOW);
        assert_eq!(queue.take(), Some((A, Attempt::First)));
        assert_eq!(queue.take(), Some((B, Attempt::First)));
    }

    #[test]
    fn a_running_partition_is_not_queued() {
        let mut queue = queue();
        queue.add(vec![(0, A)], NOW);
        queue.take();
        queue.add(vec![(0, A)], NOW);
        assert_eq!(queue.take(), None);
    }

    #[test]
    fn the_backoff_doubles_and_ends_with_progress() {
        let mut queue = queue();
        let mut run = |secs, outcome| {
            let now = Duration::from_secs(secs);
            queue.add(vec![(0, A)], now);
            let (key, attempt) = queue.take()?;
            queue.finish(key, outcome, now);
            Some(attempt)
        };
        let failed_at = (0..15).filter(|secs| run(*secs, Outcome::Failed).is_some());
        assert_eq!(failed_at.collect::<Vec<_>>(), [0, 1, 3, 7]);
        assert_eq!(run(16, Outcome::Progress), Some(Attempt::Retry));
        assert_eq!(run(16, Outcome::Progress), Some(Attempt::First));
    }
}
