//! Rate limiting for log events that a retry loop or a client can repeat indefinitely.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Allows one log line per interval and counts the suppressed ones. Shared by all cores.
#[derive(Debug, Default)]
pub struct LogLimiter {
    /// When the next line is allowed, in milliseconds of the runtime's clock.
    next_ms: AtomicU64,
    suppressed: AtomicU64,
}

impl LogLimiter {
    /// The usual interval between repetitions of an event.
    pub const INTERVAL: Duration = Duration::from_secs(60);

    /// The interval for events that name a client or a connection, which differ each time: anyone who
    /// can reach a port may cause them continuously.
    pub const CONNECTION_INTERVAL: Duration = Duration::from_secs(10);

    /// Whether a line may be logged at `now`. If so, the next is allowed after [`Self::INTERVAL`].
    pub fn allows(&self, now: Duration) -> bool {
        self.try_log(now, Self::INTERVAL).is_some()
    }

    /// If a line may be logged at `now`, returns how many were suppressed since the last one. The
    /// next line is allowed after `pause`.
    pub fn try_log(&self, now: Duration, pause: Duration) -> Option<u64> {
        let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (next, later) = (
            self.next_ms.load(Ordering::Relaxed),
            ms(now.saturating_add(pause)),
        );
        // If several cores race, only one logs.
        let swap = || {
            let (done, failed) = (Ordering::Relaxed, Ordering::Relaxed);
            self.next_ms.compare_exchange(next, later, done, failed)
        };
        if ms(now) < next || swap().is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Ordering::Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_per_interval_is_logged_with_the_suppressed_count() {
        let (limiter, pause) = (LogLimiter::default(), Duration::from_secs(10));
        let say = |seconds| limiter.try_log(Duration::from_secs(seconds), pause);
        let said: Vec<_> = [0, 0, 9, 10, 11, 30, 40].map(say).into();
        assert_eq!(said, [Some(0), None, None, Some(2), None, Some(1), Some(0)]);
    }
}
