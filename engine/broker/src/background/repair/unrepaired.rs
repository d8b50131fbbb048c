//! The corrupt segments that could not be repaired yet, and when each is retried.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::Backoff;
use highwater_types::{BrokerId, SegmentNo, TopicIdPartition};

/// A sealed segment of a local replica.
type Segment = (TopicIdPartition, SegmentNo);

/// The segments whose last repair failed.
#[derive(Default)]
pub(super) struct Unrepaired {
    retries: BTreeMap<Segment, RepairRetry>,
}

/// Retry state of a segment that could not be repaired.
struct RepairRetry {
    retry_at: Duration,
    backoff: Backoff,
    /// The other ISR members at the last attempt. A new member is tried immediately: it may have
    /// the only intact copy, and not for long.
    sources: Vec<BrokerId>,
}

impl Unrepaired {
    pub(super) fn contains(&self, segment: Segment) -> bool {
        self.retries.contains_key(&segment)
    }

    pub(super) fn segments(&self) -> Vec<Segment> {
        self.retries.keys().copied().collect()
    }

    /// The segments whose backoff is over, or for which `sources_of` names a new source.
    pub(super) fn due(
        &self,
        sources_of: impl Fn(TopicIdPartition) -> Vec<BrokerId>,
        now: Duration,
    ) -> Vec<Segment> {
        let due = self.retries.iter().filter(|((key, _), retry)| {
            let is_new = |source: &BrokerId| !retry.sources.contains(source);
            retry.retry_at <= now || sources_of(*key).iter().any(is_new)
        });
        due.map(|(segment, _)| *segment).collect()
    }

    /// Records that `segment` is intact or no longer exists.
    pub(super) fn remove(&mut self, segment: Segment) {
        self.retries.remove(&segment);
    }

    /// Records that none of `sources` had an intact copy of `segment`.
    pub(super) fn record_failure(
        &mut self,
        segment: Segment,
        sources: Vec<BrokerId>,
        now: Duration,
    ) {
        let before = self.retries.get(&segment).map(|retry| retry.backoff);
        let mut backoff = before.unwrap_or(Backoff::BACKGROUND);
        let retry = RepairRetry {
            retry_at: now + backoff.next_delay(),
            backoff,
            sources,
        };
        self.retries.insert(segment, retry);
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    const SEGMENT: Segment = (TopicIdPartition::new(TopicId([7; 16]), 0), SegmentNo(1));

    #[test]
    fn each_failure_doubles_the_backoff() {
        let (mut unrepaired, s) = (Unrepaired::default(), Duration::from_secs);
        for (failed_at, retry_at) in [(0, 1), (1, 3), (3, 7)] {
            unrepaired.record_failure(SEGMENT, Vec::new(), s(failed_at));
            assert_eq!(unrepaired.due(|_| Vec::new(), s(retry_at - 1)), []);
            assert_eq!(unrepaired.due(|_| Vec::new(), s(retry_at)), [SEGMENT]);
        }
    }

    #[test]
    fn a_new_isr_member_ends_the_backoff() {
        let (mut unrepaired, now) = (Unrepaired::default(), Duration::ZERO);
        unrepaired.record_failure(SEGMENT, vec![BrokerId(2)], now);
        assert_eq!(unrepaired.due(|_| vec![BrokerId(2)], now), []);
        assert_eq!(
            unrepaired.due(|_| vec![BrokerId(2), BrokerId(3)], now),
            [SEGMENT]
        );
    }

    #[test]
    fn the_backoff_is_capped_and_a_repair_resets_it() {
        let (mut unrepaired, now) = (Unrepaired::default(), Duration::ZERO);
        for _ in 0..12 {
            unrepaired.record_failure(SEGMENT, Vec::new(), now);
        }
        let max = Backoff::BACKGROUND.max();
        assert_eq!(unrepaired.due(|_| Vec::new(), max), [SEGMENT]);
        unrepaired.remove(SEGMENT);
        unrepaired.record_failure(SEGMENT, Vec::new(), now);
        let first = Duration::from_secs(1);
        assert_eq!(unrepaired.due(|_| Vec::new(), first), [SEGMENT]);
    }
}
