//! Makes fewer calls of the login hook at once while they time out.
//!
//! A service goes on working for a caller that has given up. If each such call were replaced at once, its
//! queue would never shrink, and no call would succeed again.

use std::time::Duration;

use highwater_runtime::task::Permit;

/// The permits of calls that had no response. Each prompt response returns one, so the number of calls
/// doubles with each round of them.
pub(super) struct Window {
    withheld: Vec<Permit>,
    /// All permits but one, with which a recovery is noticed.
    withheld_max: usize,
    call_timeout: Duration,
    /// The shortest duration of a call since the last timeout.
    fastest: Duration,
}

impl Window {
    pub(super) fn new(calls_max: usize, call_timeout: Duration) -> Self {
        Self {
            withheld: Vec::new(),
            withheld_max: calls_max.saturating_sub(1),
            call_timeout,
            fastest: call_timeout,
        }
    }

    /// Records that the call with `permit` was given up after `duration`, at its timeout or by its client.
    pub(super) fn on_abandoned(&mut self, permit: Permit, duration: Duration) {
        if duration >= self.call_timeout / 4 && self.withheld.len() < self.withheld_max {
            self.withheld.push(permit);
            self.fastest = self.call_timeout;
        }
    }

    /// Records a response. It is prompt if its wait at the service could double twice without a timeout.
    pub(super) fn on_response(&mut self, duration: Duration) {
        self.fastest = self.fastest.min(duration);
        if duration - self.fastest <= (self.call_timeout - self.fastest) / 4 {
            self.withheld.pop();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use highwater_runtime::task::Semaphore;

    use super::*;

    #[test]
    fn timeouts_leave_one_call_and_a_slow_service_without_a_queue_gets_all_back() {
        let (permits, timeout) = (Semaphore::new(4), Duration::from_secs(5));
        let free = || Vec::from_iter(std::iter::from_fn(|| permits.acquire().now_or_never()));
        let mut window = Window::new(4, timeout);
        for permit in free() {
            window.on_abandoned(permit, timeout);
        }
        assert_eq!(free().len(), 1);
        let counts = [3_000, 4_000, 3_100, 3_000, 3_000].map(|ms| {
            window.on_response(Duration::from_millis(ms));
            free().len()
        });
        assert_eq!(counts, [2, 2, 3, 4, 4]);
    }
}
