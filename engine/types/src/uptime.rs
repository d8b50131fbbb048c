//! The times at which the cluster has run. Only those count for retention (ADR 52).

#[cfg(test)]
mod tests;

use crate::CLOCK_TOLERANCE_MS;

/// The longest time between two commits of the uptime. So much downtime can be an uncommitted period.
pub const UPTIME_INTERVAL_MS_MAX: u64 = 600_000;

/// The maximum number of stored periods. Beyond it, old ones are merged, which only delays deletions.
const PERIODS_MAX: usize = 128;

/// A time during which a broker ran, and its clock was not set. Both bounds are in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UptimePeriod {
    /// The first reading of the clock.
    pub from_ms: i64,
    /// The last one; no less than the first.
    pub to_ms: i64,
}

/// The periods in which the cluster is known to have run, in ascending order.
///
/// The time between them is downtime, whether it has really passed or a clock has skipped it. The
/// time before the first counts as uptime, because records can be older than their cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Uptime(Vec<UptimePeriod>);

impl UptimePeriod {
    /// The period that consists of one reading.
    #[must_use]
    pub fn at(time_ms: i64) -> Self {
        Self {
            from_ms: time_ms,
            to_ms: time_ms,
        }
    }

    /// Its length in ms.
    #[must_use]
    pub fn len_ms(self) -> u64 {
        self.to_ms.abs_diff(self.from_ms)
    }

    /// Whether downtime separates this period from the later `time_ms`.
    fn ends_before(self, time_ms: i64) -> bool {
        self.to_ms.saturating_add_unsigned(CLOCK_TOLERANCE_MS) < time_ms
    }
}

impl Uptime {
    /// Adds `period`, and joins it with those that it overlaps or nearly touches.
    pub fn add(&mut self, mut period: UptimePeriod) {
        let start = (self.0).partition_point(|known| known.ends_before(period.from_ms));
        let end = (self.0).partition_point(|known| !period.ends_before(known.from_ms));
        for known in self.0.drain(start..end) {
            period.from_ms = period.from_ms.min(known.from_ms);
            period.to_ms = period.to_ms.max(known.to_ms);
        }
        self.0.insert(start, period);
        if self.0.len() > PERIODS_MAX {
            self.remove_least_significant();
        }
        self.check();
    }

    /// The periods, for a snapshot. Adding them in this order restores them.
    #[must_use]
    pub fn periods(&self) -> &[UptimePeriod] {
        &self.0
    }

    /// How far the periods cover `current`, from its start on.
    #[must_use]
    pub fn recorded_part(&self, current: UptimePeriod) -> UptimePeriod {
        let first = (self.0.iter()).find(|known| !known.ends_before(current.from_ms));
        let covered = first.filter(|known| known.from_ms <= current.from_ms);
        let to_ms = covered.map_or(current.from_ms, |known| known.to_ms);
        UptimePeriod {
            to_ms: to_ms.clamp(current.from_ms, current.to_ms),
            ..current
        }
    }

    /// The downtime in ms within the last `uptime_ms` of uptime. The `current` period ends now, and need
    /// not have been added.
    #[must_use]
    pub fn downtime_ms(&self, current: UptimePeriod, uptime_ms: u64) -> u64 {
        let (mut start_ms, mut downtime_ms) = (current.from_ms, 0_u64);
        for period in self.0.iter().rev() {
            let passed_ms = current.to_ms.abs_diff(start_ms) - downtime_ms;
            if passed_ms > uptime_ms {
                break;
            }
            if period.ends_before(start_ms) {
                downtime_ms += start_ms.abs_diff(period.to_ms);
            }
            start_ms = start_ms.min(period.from_ms);
        }
        downtime_ms
    }

    /// The uptime in ms since `time_ms`; 0 if that is in the future.
    #[must_use]
    pub fn since_ms(&self, current: UptimePeriod, time_ms: i64) -> u64 {
        let (mut start_ms, mut downtime_ms) = (current.from_ms, 0_u64);
        for period in self.0.iter().rev() {
            if period.ends_before(start_ms) && time_ms < start_ms {
                downtime_ms += start_ms.abs_diff(period.to_ms.max(time_ms));
            }
            start_ms = start_ms.min(period.from_ms);
        }
        current.to_ms.abs_diff(time_ms.min(current.to_ms)) - downtime_ms
    }

    /// Moves one period back, so that it continues its predecessor. That makes no record older, and
    /// keeps the age of those that precede both. It chooses the smallest error relative to the age.
    fn remove_least_significant(&mut self) {
        let mut later_ms = 0_u128;
        let errors = (1..self.0.len() - 1).rev().map(|index| {
            later_ms += u128::from(self.0[index + 1].len_ms());
            let joined_ms = self.0[index - 1].len_ms() + self.0[index].len_ms();
            let error = u128::from(joined_ms) * 1_000_000 / (later_ms + 1);
            (error, index)
        });
        let (_, index) = errors.min().expect("the history is full");
        let removed = self.0.remove(index);
        let previous = &mut self.0[index - 1];
        previous.to_ms = previous.to_ms.saturating_add_unsigned(removed.len_ms());
    }

    #[track_caller]
    fn check(&self) {
        assert!(self.0.len() <= PERIODS_MAX, "{} periods", self.0.len());
        for period in &self.0 {
            assert!(period.from_ms <= period.to_ms, "{period:?} is reversed");
        }
        for [earlier, later] in self.0.array_windows() {
            assert!(
                earlier.ends_before(later.from_ms),
                "{earlier:?} reaches {later:?}"
            );
        }
    }
}
