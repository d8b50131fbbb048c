//! The steps of the brokers' clocks, from which the age of a timestamp follows (ADR 52).

use std::collections::BTreeMap;

use crate::BrokerId;

/// Two readings of a clock that differ by at most this count as the same. It is far above the error
/// of NTP and the delay of a response.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// The steps that are kept of each broker: two months of a gateway that starts daily without a clock.
const STEPS_MAX: usize = 128;

/// A broker's clock was set. Both times are in ms since the Unix epoch, and either may be the wrong one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStep {
    /// The last reading before the step.
    pub from_ms: i64,
    /// The first reading after it.
    pub to_ms: i64,
}

/// The recent clock steps of each broker, oldest first.
///
/// A timestamp does not say which broker made it, nor when. So it counts as made at the latest time at
/// which any clock can have shown it, and its age is never overestimated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockHistory(BTreeMap<BrokerId, Vec<ClockStep>>);

/// The readings of a clock between two steps.
struct Period {
    /// A restart can hide a step, so earlier readings are possible too.
    first_ms: i64,
    last_ms: i64,
    /// The time that has passed since it ended.
    age_ms: i64,
}

impl ClockHistory {
    /// Adds the next step of `broker`, unless it repeats the last one.
    pub fn add(&mut self, broker: BrokerId, step: ClockStep) {
        let steps = self.0.entry(broker).or_default();
        if steps.last() != Some(&step) {
            steps.push(step);
        }
        if steps.len() > STEPS_MAX {
            // The records before it then look older or younger by its size, so a small one goes.
            let size = |at: &usize| steps[*at].from_ms.abs_diff(steps[*at].to_ms);
            let smallest = (0..STEPS_MAX / 2).min_by_key(size);
            steps.remove(smallest.expect("the range is not empty"));
        }
    }

    /// The last step of `broker`.
    #[must_use]
    pub fn last(&self, broker: BrokerId) -> Option<ClockStep> {
        self.0.get(&broker)?.last().copied()
    }

    /// All steps, in an order in which they can be added again.
    pub fn steps(&self) -> impl Iterator<Item = (BrokerId, ClockStep)> {
        self.0
            .iter()
            .flat_map(|(id, steps)| steps.iter().map(|step| (*id, *step)))
    }

    /// The time in ms that has passed at least since a broker made `timestamp`, if the clock shows
    /// `now_ms`. It is negative for a future timestamp that no clock is known to have shown.
    #[must_use]
    pub fn age_ms(&self, timestamp: i64, now_ms: i64) -> i64 {
        let is_reached =
            |from: i64, to: i64| from <= to.saturating_add_unsigned(CLOCK_TOLERANCE_MS);
        let by_current_clock = now_ms.saturating_sub(timestamp);
        let is_past = is_reached(timestamp, now_ms);
        self.periods(now_ms)
            .filter(|period| is_reached(timestamp, period.last_ms))
            .filter(|period| is_past || is_reached(period.first_ms, timestamp))
            .map(|period| {
                period
                    .age_ms
                    .saturating_add(elapsed_ms(timestamp, period.last_ms))
            })
            .chain(is_past.then_some(by_current_clock))
            .min()
            .unwrap_or(by_current_clock)
    }

    /// What the clock that made `timestamp` would show now. Deadlines that were made with the
    /// timestamp are compared with this.
    #[must_use]
    pub fn time_for(&self, timestamp: i64, now_ms: i64) -> i64 {
        timestamp.saturating_add(self.age_ms(timestamp, now_ms))
    }

    /// The lowest timestamp that a broker can have made in the last `window_ms`.
    #[must_use]
    pub fn lowest_timestamp(&self, window_ms: u64, now_ms: i64) -> i64 {
        self.periods(now_ms)
            .filter_map(|period| {
                let rest_ms = window_ms.checked_sub(period.age_ms.unsigned_abs())?;
                Some(period.last_ms.saturating_sub_unsigned(rest_ms))
            })
            .fold(now_ms.saturating_sub_unsigned(window_ms), i64::min)
    }

    /// The periods that a step has ended.
    fn periods(&self, now_ms: i64) -> impl Iterator<Item = Period> {
        self.0.values().flat_map(move |steps| {
            let (mut later_ms, mut end_ms) = (0_i64, now_ms);
            steps.iter().enumerate().rev().map(move |(index, step)| {
                later_ms = later_ms.saturating_add(elapsed_ms(step.to_ms, end_ms));
                end_ms = step.from_ms;
                // A restart with a clock that was ahead makes a later period look longer than it was.
                let is_past = step.to_ms <= now_ms;
                let bound_ms = if is_past {
                    elapsed_ms(step.to_ms, now_ms)
                } else {
                    i64::MAX
                };
                Period {
                    first_ms: steps[..index].last().map_or(i64::MIN, |it| it.to_ms),
                    last_ms: step.from_ms,
                    age_ms: later_ms.min(bound_ms),
                }
            })
        })
    }
}

fn elapsed_ms(from_ms: i64, to_ms: i64) -> i64 {
    to_ms.saturating_sub(from_ms).max(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// One broker's steps, in hours.
    fn history(steps: &[(i64, i64)]) -> ClockHistory {
        let mut history = ClockHistory::default();
        for (from, to) in steps {
            history.add(
                BrokerId(1),
                ClockStep {
                    from_ms: from * HOUR,
                    to_ms: to * HOUR,
                },
            );
        }
        history
    }

    fn age(steps: &[(i64, i64)], timestamp: i64, now: i64) -> i64 {
        history(steps).age_ms(timestamp * HOUR, now * HOUR) / HOUR
    }

    #[test]
    fn a_step_adds_nothing_to_an_age_and_takes_nothing_from_it() {
        assert_eq!(age(&[], 90, 100), 10);
        assert_eq!(
            age(&[(100, 340)], 98, 345),
            7,
            "made before NTP set the clock"
        );
        assert_eq!(age(&[(100, 340)], 342, 345), 3);
        let glitch = [(100, 9_000), (9_001, 101)];
        assert_eq!(
            age(&glitch, 9_000, 105),
            5,
            "made while the clock was ahead"
        );
        assert_eq!(age(&glitch, 90, 105), 15);
    }

    #[test]
    fn a_future_timestamp_that_no_clock_has_shown_is_not_old() {
        assert_eq!(age(&[(100, 9_000), (9_001, 101)], 5_000, 105), -4_895);
    }

    #[test]
    fn a_restart_with_a_clock_that_is_ahead_does_not_age_an_earlier_step() {
        assert_eq!(age(&[(100, 340), (9_000, 345)], 100, 346), 6);
    }

    #[test]
    fn a_step_lowers_the_lowest_timestamp_only_within_the_window() {
        let lowest =
            |now| history(&[(100, 340)]).lowest_timestamp(24 * HOUR as u64, now * HOUR) / HOUR;
        assert_eq!([340, 360, 365].map(lowest), [76, 96, 341]);
    }

    #[test]
    fn a_repeated_step_counts_once_and_small_old_ones_are_dropped() {
        assert_eq!(history(&[(9, 1), (9, 1)]).steps().count(), 1);
        let flapping = (0..100).flat_map(|_| [(340, 341), (341, 340)]);
        let steps = Vec::from_iter([(100, 340)].into_iter().chain(flapping));
        assert_eq!(history(&steps).steps().count(), STEPS_MAX);
        assert_eq!(age(&steps, 100, 342), 2);
    }

    /// An expected failure: the first step is dropped, and the record looks ten days older.
    #[test]
    #[should_panic(expected = "the age is overestimated")]
    fn a_full_history_overestimates_no_age() {
        let (hour, day) = (3_600_000, 86_400_000);
        let mut history = ClockHistory::default();
        let mut add = |from_ms, to_ms| history.add(BrokerId(1), ClockStep { from_ms, to_ms });
        let (timestamp, made_ms) = (990 * day, 1_000 * day);
        add(timestamp, made_ms);
        let mut now_ms = made_ms;
        for _ in 0..STEPS_MAX / 2 {
            now_ms += hour;
            add(now_ms, now_ms - 20 * day);
            add(now_ms - 20 * day, now_ms);
        }
        assert!(
            history.age_ms(timestamp, now_ms) <= now_ms - made_ms,
            "the age is overestimated"
        );
    }
}
