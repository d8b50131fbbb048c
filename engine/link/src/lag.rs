//! Measures the lag of a partition in time, without trusting the timestamps of its records.

use std::collections::VecDeque;
use std::time::Duration;

use highwater_types::Offset;

/// The memory of a partition is bounded by this many samples.
const SAMPLES_MAX: usize = 32;

/// Remembers where the source ended at earlier times. The lag is the time since it last had nothing
/// that is still uncopied. All times are monotonic.
///
/// Invariant: the ends and the times of the samples increase.
#[derive(Clone, Debug)]
pub(crate) struct LagClock {
    /// The last time at which the source was seen to end at each offset above the position.
    samples: VecDeque<(Offset, Duration)>,
    /// Everything that the source had at this time is copied.
    copied_at: Duration,
    /// The lag at the time of creation, until a sample is reached.
    initial: Duration,
}

impl LagClock {
    /// A clock for a partition that lags by `initial` at `now`. A new leader estimates that from a
    /// record's timestamp.
    pub(crate) fn new(now: Duration, initial: Duration) -> Self {
        Self {
            samples: VecDeque::new(),
            copied_at: now,
            initial,
        }
    }

    /// Records that the source ends at `end` at `now`.
    pub(crate) fn observe(&mut self, end: Offset, now: Duration) {
        while self.samples.back().is_some_and(|(last, _)| *last >= end) {
            self.samples.pop_back();
        }
        if self.samples.len() >= SAMPLES_MAX {
            // Keeps the oldest sample, and drops the one whose neighbours are closest in time.
            let span = |index: &usize| self.samples[index + 1].1 - self.samples[index - 1].1;
            let closest = (1..self.samples.len() - 1).min_by_key(span);
            self.samples
                .remove(closest.expect("there are more than two samples"));
        }
        self.samples.push_back((end, now));
    }

    /// Records that everything below `position` is copied.
    pub(crate) fn advance(&mut self, position: Offset) {
        while let Some((_, at)) = self.samples.pop_front_if(|(end, _)| *end <= position) {
            self.copied_at = at;
            self.initial = Duration::ZERO;
        }
    }

    /// An upper bound on how long the oldest uncopied record has waited at `now`.
    pub(crate) fn lag(&self, now: Duration) -> Duration {
        self.initial
            .saturating_add(now.saturating_sub(self.copied_at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn the_lag_is_the_age_of_the_newest_sample_that_is_copied() {
        let mut clock = LagClock::new(at(0), at(100));
        clock.observe(Offset(10), at(1));
        clock.observe(Offset(10), at(2));
        clock.observe(Offset(20), at(5));
        clock.advance(Offset(9));
        assert_eq!(clock.lag(at(6)), at(106));
        clock.advance(Offset(15));
        assert_eq!(clock.lag(at(6)), at(4));
    }

    #[test]
    fn a_long_outage_keeps_few_samples_and_overestimates_little() {
        let mut clock = LagClock::new(at(0), at(0));
        (1..=10_000).for_each(|second| clock.observe(Offset(second), at(second)));
        clock.advance(Offset(5_000));
        assert!(clock.samples.len() <= SAMPLES_MAX);
        assert!((at(5_000)..at(5_700)).contains(&clock.lag(at(10_000))));
    }
}
