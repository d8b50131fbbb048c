//! Exponential backoff for retries.

use std::time::Duration;

use crate::Runtime;

/// The delays between the attempts of one operation. Each is twice the previous one, up to a
/// maximum. Start from one of the constants, and again after a success.
///
/// Invariant: `0 < next <= max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// 5 to 250 ms: a client waits for the result, and a failover or catching up ends the failure.
    pub const FAILOVER: Self = Self::from_millis(5, 250);

    /// 50 ms to 1 s: another broker is unreachable, or a write that the cluster waits for has failed.
    pub const PEER: Self = Self::from_millis(50, 1_000);

    /// 250 ms to 5 s: a disk or an external system has failed, and service resumes when it works.
    pub const OUTAGE: Self = Self::from_millis(250, 5_000);

    /// 1 s to 10 minutes: an attempt reads whole segments, and no client waits for it.
    pub const BACKGROUND: Self = Self::from_millis(1_000, 600_000);

    const fn from_millis(first_ms: u64, max_ms: u64) -> Self {
        assert!(0 < first_ms && first_ms <= max_ms);
        Self {
            next: Duration::from_millis(first_ms),
            max: Duration::from_millis(max_ms),
        }
    }

    /// The longest delay.
    #[must_use]
    pub const fn max(self) -> Duration {
        self.max
    }

    /// Counts a failure, and returns the delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = self.max.min(2 * delay);
        delay
    }

    /// Counts a failure, and sleeps until the next attempt.
    pub async fn wait(&mut self, runtime: &Runtime) {
        runtime.sleep(self.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum() {
        let mut backoff = Backoff::PEER;
        let delays_ms = [(); 7].map(|()| backoff.next_delay().as_millis());
        assert_eq!(delays_ms, [50, 100, 200, 400, 800, 1_000, 1_000]);
    }
}
