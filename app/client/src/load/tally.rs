//! What one or more connections have measured.

use std::time::Duration;

use super::{Histogram, Phase};

/// The records of a request or a response, and the bytes that they count as.
#[derive(Clone, Copy, Debug, Default)]
pub struct Amount {
    /// The number of records.
    pub record_count: u64,
    /// Their size.
    pub bytes: u64,
}

/// The result of a producer or a consumer, or the sum of several.
#[derive(Default)]
pub struct Tally {
    /// The completed records, including those of the warm-up.
    pub record_count: u64,
    /// The bytes of these records.
    pub bytes: u64,
    /// The time from the start of the phase to the last record.
    pub elapsed: Duration,
    /// The latencies after the warm-up.
    pub latency: Histogram,
    /// Whether a quota has throttled a connection.
    pub is_throttled: bool,
}

impl Tally {
    /// Combines the results of connections that ran at the same time.
    #[must_use]
    pub fn sum(tallies: &[Self]) -> Self {
        let mut sum = Self::default();
        for tally in tallies {
            sum.record_count += tally.record_count;
            sum.bytes += tally.bytes;
            sum.elapsed = sum.elapsed.max(tally.elapsed);
            sum.latency.merge(&tally.latency);
            sum.is_throttled |= tally.is_throttled;
        }
        sum
    }

    /// Counts a request that has completed `elapsed` after the start, here and in `phase`.
    #[inline]
    pub(super) fn count(&mut self, phase: &Phase, amount: Amount, elapsed: Duration) {
        self.record_count += amount.record_count;
        self.bytes += amount.bytes;
        if amount.record_count > 0 {
            self.elapsed = elapsed;
        }
        phase.count(amount.record_count, amount.bytes);
    }
}
