//! The steps of the brokers' clocks, from which the age of a timestamp follows (ADR 52).

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use crate::BrokerId;

/// Two readings of a clock that differ by at most this count as the same. It is far above the error
/// of NTP and the delay of a response.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// The periods that are kept of each broker: two months of a gateway that starts daily without a clock.
const PERIODS_MAX: usize = 128;

/// A broker's clock was set. Both times are in ms since the Unix epoch, and either may be the wrong one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockStep {
    /// The last reading before the step.
    pub from_ms: i64,
    /// The first reading after it.
    pub to_ms: i64,
}

/// What the clock of each broker has shown.
///
/// A timestamp does not say which broker made it, nor when. So it counts as made at the latest time at
/// which any clock can have shown it, and its age is never overestimated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockHistory(BTreeMap<BrokerId, BrokerClock>);

/// The history of one broker's clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerClock {
    /// The step that began the current period.
    pub last_step: ClockStep,
    /// The periods that a step has ended; at most 128.
    pub periods: Vec<ClockPeriod>,
}

/// The readings of a clock between two steps, or of several such periods that were merged. All
/// fields are in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockPeriod {
    /// The lowest reading. A restart can hide a step, so earlier readings are possible too.
    pub first_ms: i64,
    /// The highest reading.
    pub last_ms: i64,
    /// What the clock would have shown at the broker's last step, had it never been set.
    pub continued_ms: i64,
    /// The first reading after the period.
    pub next_ms: i64,
    /// How far the clock was ahead of that reading.
    pub lead_ms: i64,
}

impl ClockPeriod {
    /// A period that covers both, and by which no timestamp is older than by either.
    fn merge(self, other: Self) -> Self {
        Self {
            first_ms: self.first_ms.min(other.first_ms),
            last_ms: self.last_ms.max(other.last_ms),
            continued_ms: self.continued_ms.min(other.continued_ms),
            next_ms: self.next_ms.min(other.next_ms),
            lead_ms: self.lead_ms.min(other.lead_ms),
        }
    }

    /// How much younger a merge can make a record, in millionths of its age.
    fn merge_error(self, other: Self) -> u128 {
        let continued_ms = self.continued_ms.abs_diff(other.continued_ms);
        let error_ms = continued_ms.max(self.lead_ms.abs_diff(other.lead_ms));
        let age_ms = |period: Self| elapsed_ms(period.last_ms, period.continued_ms).unsigned_abs();
        u128::from(error_ms) * 1_000_000 / u128::from(age_ms(self).min(age_ms(other)) + 1)
    }
}

impl BrokerClock {
    fn add(&mut self, step: ClockStep) {
        let first_ms = self.last_step.to_ms;
        for period in &mut self.periods {
            let passed_ms = elapsed_ms(first_ms, step.from_ms);
            period.continued_ms = period.continued_ms.saturating_add(passed_ms);
        }
        self.periods.push(ended_period(first_ms, step));
        self.last_step = step;
        if self.periods.len() > PERIODS_MAX {
            self.merge_closest();
        }
    }

    /// Dropping a period instead would make its records look older by the error of its clock.
    fn merge_closest(&mut self) {
        let periods = &mut self.periods;
        let pairs = (0..periods.len()).flat_map(|later| (0..later).map(move |at| (at, later)));
        let closest = pairs.min_by_key(|(at, later)| periods[*at].merge_error(periods[*later]));
        let (at, later) = closest.expect("the history is full");
        let removed = periods.remove(later);
        periods[at] = periods[at].merge(removed);
    }

    /// What the clock of `period` would show when the current one shows `now_ms`.
    fn reading_ms(&self, period: &ClockPeriod, now_ms: i64) -> i64 {
        let passed_ms = elapsed_ms(self.last_step.to_ms, now_ms);
        let continued_ms = period.continued_ms.saturating_add(passed_ms);
        if period.next_ms > now_ms {
            return continued_ms;
        }
        // A restart with a clock that was ahead makes a later period look longer than it was.
        continued_ms.min(now_ms.saturating_add(period.lead_ms))
    }
}

fn ended_period(first_ms: i64, step: ClockStep) -> ClockPeriod {
    ClockPeriod {
        first_ms,
        last_ms: step.from_ms,
        continued_ms: step.from_ms,
        next_ms: step.to_ms,
        lead_ms: step.from_ms.saturating_sub(step.to_ms),
    }
}

impl ClockHistory {
    /// Adds the next step of `broker`, unless it repeats the last one.
    pub fn add(&mut self, broker: BrokerId, step: ClockStep) {
        let clock = self.0.entry(broker).or_insert_with(|| BrokerClock {
            last_step: step,
            periods: vec![ended_period(i64::MIN, step)],
        });
        if clock.last_step != step {
            clock.add(step);
        }
    }

    /// The last step of `broker`.
    #[must_use]
    pub fn last(&self, broker: BrokerId) -> Option<ClockStep> {
        self.0.get(&broker).map(|clock| clock.last_step)
    }

    /// The history of each broker, for a snapshot.
    pub fn clocks(&self) -> impl Iterator<Item = (BrokerId, &BrokerClock)> {
        self.0.iter().map(|(broker, clock)| (*broker, clock))
    }

    /// Replaces the history of `broker` by one from a snapshot.
    pub fn restore(&mut self, broker: BrokerId, clock: BrokerClock) {
        self.0.insert(broker, clock);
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
            .filter(|(period, _)| is_reached(timestamp, period.last_ms))
            .filter(|(period, _)| is_past || is_reached(period.first_ms, timestamp))
            .map(|(period, reading_ms)| elapsed_ms(timestamp.min(period.last_ms), reading_ms))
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
            .filter_map(|(period, reading_ms)| {
                let start_ms = reading_ms.saturating_sub_unsigned(window_ms);
                (start_ms <= period.last_ms).then_some(start_ms)
            })
            .fold(now_ms.saturating_sub_unsigned(window_ms), i64::min)
    }

    /// The periods that a step has ended, each with what its clock would show now.
    fn periods(&self, now_ms: i64) -> impl Iterator<Item = (&ClockPeriod, i64)> {
        self.0.values().flat_map(move |clock| {
            let periods = clock.periods.iter();
            periods.map(move |period| (period, clock.reading_ms(period, now_ms)))
        })
    }
}

fn elapsed_ms(from_ms: i64, to_ms: i64) -> i64 {
    to_ms.saturating_sub(from_ms).max(0)
}
