//! Which bytes of a segment file this process has checked, or written itself.

use std::sync::{Arc, Mutex, MutexGuard};

/// At most this many separate ranges are kept: enough for as many readers of one segment.
const RANGES_MAX: usize = 16;

/// Ranges `[from, to)` of such bytes. Clones share them, so a check can add a range without the
/// lock of the log. They count for the active segment only, and until the sweeper's next round:
/// readers near the log's end pay for no check, and nothing is trusted for long.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verified(Arc<Mutex<Vec<(u64, u64)>>>);

impl Verified {
    /// Everything from `position` on: this process has seen what is there and writes the rest.
    pub(crate) fn from(position: u64) -> Self {
        Self(Arc::new(Mutex::new(vec![(position, u64::MAX)])))
    }

    /// Whether `[at, end)` needs no check.
    pub(crate) fn covers(&self, at: u64, end: u64) -> bool {
        self.ranges()
            .iter()
            .any(|(from, to)| *from <= at && end <= *to)
    }

    /// `[at, end)` was checked. When there are too many ranges the shortest is forgotten.
    pub(crate) fn add(&self, at: u64, end: u64) {
        let mut ranges = self.ranges();
        let mut whole = (at, end);
        ranges.retain(|(from, to)| {
            let touches = *from <= whole.1 && whole.0 <= *to;
            if touches {
                whole = (whole.0.min(*from), whole.1.max(*to));
            }
            !touches
        });
        ranges.push(whole);
        if ranges.len() > RANGES_MAX {
            let len = |at: usize| ranges[at].1 - ranges[at].0;
            let shortest = (0..ranges.len()).min_by_key(|at| len(*at));
            ranges.swap_remove(shortest.expect("there are many"));
        }
    }

    fn ranges(&self) -> MutexGuard<'_, Vec<(u64, u64)>> {
        self.0.lock().expect("no step on the ranges panics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_touch_become_one() {
        let verified = Verified::default();
        assert!(!verified.covers(0, 1));
        verified.add(10, 20);
        verified.add(40, 50);
        verified.clone().add(20, 30);
        verified.add(5, 12);
        assert!(verified.covers(5, 30) && verified.covers(40, 50));
        assert!(!verified.covers(4, 30) && !verified.covers(5, 31) && !verified.covers(5, 50));
        verified.add(30, 40);
        assert!(verified.covers(5, 50));
        assert_eq!(verified.ranges().len(), 1);
    }

    #[test]
    fn the_shortest_of_too_many_ranges_is_forgotten() {
        let verified = Verified::from(10_000);
        for at in 0..RANGES_MAX as u64 {
            verified.add(at * 100, at * 100 + 20 + at);
        }
        assert!(!verified.covers(0, 20), "it was the shortest");
        assert!(verified.covers(100, 121) && verified.covers(20_000, 30_000));
        assert_eq!(verified.ranges().len(), RANGES_MAX);
    }
}
