//! A token bucket that can go into debt. Pure: the time is an argument.

use std::time::Duration;

const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// A limit on the average rate of bytes or connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// At least 1.
    per_second: u64,
    /// For how long unused tokens accumulate.
    burst: Duration,
}

impl Rate {
    /// A rate of 0 counts as 1, so that every debt is repaid at some time.
    pub fn new(per_second: u64, burst: Duration) -> Self {
        let per_second = per_second.max(1);
        Self { per_second, burst }
    }

    /// The tokens that `time` earns, in billionths.
    fn earned_in(self, time: Duration) -> u128 {
        time.as_nanos().saturating_mul(self.per_second.into())
    }

    fn capacity(self) -> u128 {
        self.earned_in(self.burst)
    }
}

/// Tracks usage against a [`Rate`]. A new bucket is full.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    rate: Rate,
    /// The tokens that were missing at `at`, in billionths. What exceeds the capacity is debt.
    used: u128,
    /// Usage under an earlier, higher rate that exceeds the capacity, in billionths. It counts again
    /// if the rate is raised; otherwise each such pair of changes would allow another burst.
    waived: u128,
    at: Duration,
}

impl TokenBucket {
    /// A full bucket.
    pub fn new(rate: Rate) -> Self {
        Self {
            rate,
            used: 0,
            waived: 0,
            at: Duration::ZERO,
        }
    }

    /// Changes the rate from `now` on. A debt remains, but usage that the old rate allowed does not
    /// become debt.
    pub fn set_rate(&mut self, rate: Rate, now: Duration) {
        self.take(0, now);
        let (old, new) = (self.rate.capacity(), rate.capacity());
        let excess = self.used.min(old).saturating_sub(new);
        let restored = self.waived.min(new.saturating_sub(old));
        self.waived = (self.waived - restored).saturating_add(excess);
        self.used = (self.used - excess).saturating_add(restored);
        self.rate = rate;
    }

    /// Takes `tokens`, even if the bucket has fewer.
    pub fn take(&mut self, tokens: u64, now: Duration) {
        let taken = u128::from(tokens) * NANOS_PER_SECOND;
        let earned = self.rate.earned_in(now.saturating_sub(self.at));
        self.waived = self.waived.saturating_sub(earned.saturating_sub(self.used));
        self.used = self.used.saturating_sub(earned).saturating_add(taken);
        // Another thread may have read the clock later, but taken the lock earlier.
        self.at = self.at.max(now);
    }

    /// The time until the bucket is out of debt.
    pub fn delay(&self, now: Duration) -> Duration {
        self.time_to_earn(self.used_at(now).saturating_sub(self.rate.capacity()))
    }

    /// Like [`TokenBucket::delay`], as if `tokens` had not been taken.
    pub(crate) fn delay_without(&self, tokens: u64, now: Duration) -> Duration {
        self.delay(now)
            .saturating_sub(self.time_to_earn(u128::from(tokens) * NANOS_PER_SECOND))
    }

    /// The time until the bucket is full, and so equal to a new one.
    pub(crate) fn time_until_full(&self, now: Duration) -> Duration {
        let earned = self.rate.earned_in(now.saturating_sub(self.at));
        self.time_to_earn(self.used.saturating_add(self.waived).saturating_sub(earned))
    }

    /// The tokens that the bucket has, plus those that it earns in `credit`; at least 1. A debt is
    /// not subtracted.
    pub fn allowance(&self, credit: Duration, now: Duration) -> usize {
        let left = self.rate.capacity().saturating_sub(self.used_at(now));
        let tokens = left.saturating_add(self.rate.earned_in(credit)) / NANOS_PER_SECOND;
        usize::try_from(tokens).unwrap_or(usize::MAX).max(1)
    }

    fn used_at(&self, now: Duration) -> u128 {
        let earned = self.rate.earned_in(now.saturating_sub(self.at));
        self.used.saturating_sub(earned)
    }

    fn time_to_earn(&self, billionths: u128) -> Duration {
        let nanos = billionths.div_ceil(self.rate.per_second.into());
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const START: Duration = Duration::from_secs(100);

    fn bucket(per_second: u64) -> TokenBucket {
        TokenBucket::new(Rate::new(per_second, 2 * SECOND))
    }

    #[test]
    fn usage_beyond_the_burst_is_repaid_at_the_rate() {
        let mut bucket = bucket(1000);
        bucket.take(2000, START);
        assert_eq!(bucket.delay(START), Duration::ZERO);
        bucket.take(3000, START);
        assert_eq!(bucket.delay(START), 3 * SECOND);
        assert_eq!(bucket.delay(START + SECOND), 2 * SECOND);
        assert_eq!(bucket.time_until_full(START), 5 * SECOND);
    }

    #[test]
    fn an_idle_bucket_saves_no_more_than_its_burst() {
        let mut bucket = bucket(1000);
        bucket.take(500, START);
        assert_eq!(bucket.allowance(Duration::ZERO, START), 1500);
        assert_eq!(bucket.allowance(SECOND, START + 1000 * SECOND), 3000);
    }

    #[test]
    fn many_small_takes_accumulate_no_rounding_error() {
        let (mut bucket, mut now) = (bucket(7), START);
        for _ in 0..7_014 {
            bucket.take(1, now);
            now += bucket.delay(now);
        }
        assert_eq!(now - START, 1000 * SECOND);
    }

    #[test]
    fn a_lower_rate_keeps_the_debt_but_adds_none() {
        let mut bucket = bucket(1000);
        bucket.take(2030, START);
        bucket.set_rate(Rate::new(10, 2 * SECOND), START);
        assert_eq!(bucket.delay(START), 3 * SECOND);
    }

    #[test]
    fn lowering_and_raising_the_rate_allows_no_second_burst() {
        let mut bucket = bucket(1000);
        bucket.take(2000, START);
        bucket.set_rate(Rate::new(100, 2 * SECOND), START);
        let now = START + 5 * SECOND;
        bucket.set_rate(Rate::new(1000, 2 * SECOND), now);
        assert_eq!(bucket.allowance(Duration::ZERO, now), 500);
    }

    #[test]
    fn setting_a_lowered_rate_again_takes_no_tokens() {
        let (mut bucket, lower) = (bucket(1000), Rate::new(100, 2 * SECOND));
        bucket.take(2000, START);
        bucket.set_rate(lower, START);
        bucket.set_rate(lower, START + SECOND);
        assert_eq!(bucket.allowance(Duration::ZERO, START + SECOND), 100);
    }

    #[test]
    fn extreme_values_do_not_overflow() {
        let mut fast = TokenBucket::new(Rate::new(u64::MAX, Duration::MAX));
        fast.take(u64::MAX, START);
        assert_eq!(fast.delay(START), Duration::ZERO);
        assert_eq!(fast.allowance(SECOND, Duration::MAX), usize::MAX);
        let mut slow = bucket(0);
        slow.take(u64::MAX, START);
        assert_eq!(slow.delay(START), Duration::from_nanos(u64::MAX));
        assert_eq!(slow.allowance(Duration::ZERO, START), 1);
    }
}
