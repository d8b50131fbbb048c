//! Whether this broker accepts MQTT connections: not while it shuts down or is isolated.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_runtime::{Lock, LogLimiter};

/// A broker that has had no lease for this long closes its connections, so that their clients move
/// to other brokers, and before the session coordinators count them as lost. The lease alone would
/// drop every client during a controller election.
pub(crate) const ISOLATION_GRACE: Duration = Duration::from_secs(8);

/// Shared by all cores. Methods take the clock as `now`, and read it only in a cluster.
#[derive(Debug, Default)]
pub(crate) struct Availability {
    /// When the lease was last found valid; `None` until it is watched, and on a single node.
    lease_seen_at: Lock<Option<Duration>>,
    is_closed: AtomicBool,
    is_leaving: AtomicBool,
    isolation_log: LogLimiter,
}

impl Availability {
    /// Whether new connections are rejected.
    pub(crate) fn is_unavailable(&self, now: impl FnOnce() -> Duration) -> bool {
        self.is_closed.load(Ordering::SeqCst) || self.is_isolated(now)
    }

    /// Whether the lease has been expired for longer than [`ISOLATION_GRACE`].
    pub(crate) fn is_isolated(&self, now: impl FnOnce() -> Duration) -> bool {
        let seen_at = *self.lease_seen_at.lock();
        seen_at.is_some_and(|at| now() >= at + ISOLATION_GRACE)
    }

    /// Rejects new connections for good.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
    }

    /// Records that the broker moves its clients to other brokers in order to stop. Returns whether
    /// this is the first call.
    pub(crate) fn leave(&self) -> bool {
        !self.is_leaving.swap(true, Ordering::SeqCst)
    }

    /// Whether [`Self::leave`] was called.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::SeqCst)
    }

    /// Starts to watch the lease of a broker in a cluster.
    pub(crate) fn watch_lease(&self, now: Duration) {
        *self.lease_seen_at.lock() = Some(now);
    }

    /// Records that the lease is valid, if it is watched.
    pub(crate) fn on_valid_lease(&self, now: impl FnOnce() -> Duration) {
        if let Some(at) = &mut *self.lease_seen_at.lock() {
            *at = now();
        }
    }

    /// Returns whether to log the isolation, which is rate-limited.
    pub(crate) fn try_log_isolation(&self, now: Duration) -> bool {
        self.isolation_log.allows(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_node_is_unavailable_only_after_it_is_closed() {
        let availability = Availability::default();
        availability.on_valid_lease(|| Duration::ZERO);
        assert!(!availability.is_unavailable(|| 2 * ISOLATION_GRACE));
        availability.close();
        assert!(availability.is_unavailable(|| Duration::ZERO));
    }

    #[test]
    fn a_valid_lease_ends_the_isolation() {
        let availability = Availability::default();
        availability.watch_lease(Duration::ZERO);
        assert!(availability.is_isolated(|| ISOLATION_GRACE));
        availability.on_valid_lease(|| ISOLATION_GRACE);
        assert!(!availability.is_isolated(|| ISOLATION_GRACE));
    }
}
