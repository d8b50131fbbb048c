//! Tracks the byte ranges of a segment file that this process has verified or written itself.

use std::ops::Range;
use std::sync::Arc;

use highwater_runtime::Lock;
use highwater_types::{Knob, strict_checks};

/// The maximum number of disjoint ranges, enough for that many readers of one segment.
const RANGES_MAX: Knob<usize> = Knob::new("log.verified.ranges", 16);

/// A set of verified byte ranges `[from, to)`. Clones share the set, so a reader can add a range
/// without the log's lock. Ranges apply only to the active segment, and only until the scheduler's
/// next pass: tail readers skip verification, and no byte is trusted for long.
///
/// Invariant: no two ranges overlap or touch, so one range covers any verified span.
#[derive(Clone, Debug, Default)]
pub(crate) struct VerifiedRanges(Arc<Lock<Vec<Range<u64>>>>);

impl VerifiedRanges {
    /// Covers all bytes from `position` on, which this process has verified or will write.
    pub(crate) fn from(position: u64) -> Self {
        Self(Arc::new(Lock::new(Vec::from([Range {
            start: position,
            end: u64::MAX,
        }]))))
    }

    /// Whether `[at, end)` needs no verification.
    pub(crate) fn covers(&self, at: u64, end: u64) -> bool {
        self.0
            .lock()
            .iter()
            .any(|range| range.start <= at && end <= range.end)
    }

    /// Marks `[at, end)` as verified. Evicts the shortest range if there are too many.
    pub(crate) fn add(&self, at: u64, end: u64) {
        let mut ranges = self.0.lock();
        let mut merged = at..end;
        ranges.retain(|range| {
            let touches = range.start <= merged.end && merged.start <= range.end;
            if touches {
                merged = merged.start.min(range.start)..merged.end.max(range.end);
            }
            !touches
        });
        ranges.push(merged);
        if ranges.len() > RANGES_MAX.get() {
            let len = |at: usize| ranges[at].end - ranges[at].start;
            let shortest = (0..ranges.len()).min_by_key(|at| len(*at));
            ranges.swap_remove(shortest.expect("not empty"));
        }
        if strict_checks::are_enabled() {
            Self::check(&ranges);
        }
    }

    #[track_caller]
    fn check(ranges: &[Range<u64>]) {
        for (index, range) in ranges.iter().enumerate() {
            for other in &ranges[..index] {
                assert!(
                    range.end < other.start || other.end < range.start,
                    "{range:?} touches {other:?}"
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjacent_ranges_are_merged() {
        let verified = VerifiedRanges::default();
        assert!(!verified.covers(0, 1));
        verified.add(10, 20);
        verified.add(40, 50);
        verified.clone().add(20, 30);
        verified.add(5, 12);
        assert!(verified.covers(5, 30) && verified.covers(40, 50));
        assert!(!verified.covers(4, 30) && !verified.covers(5, 31) && !verified.covers(5, 50));
        verified.add(30, 40);
        assert!(verified.covers(5, 50));
        assert_eq!(verified.0.lock().len(), 1);
    }

    #[test]
    fn the_shortest_range_is_evicted_at_the_limit() {
        let verified = VerifiedRanges::from(10_000);
        for at in 0..RANGES_MAX.get() as u64 {
            verified.add(at * 100, at * 100 + 20 + at);
        }
        assert!(!verified.covers(0, 20), "it was the shortest");
        assert!(verified.covers(100, 121) && verified.covers(20_000, 30_000));
        assert_eq!(verified.0.lock().len(), RANGES_MAX.get());
    }
}
