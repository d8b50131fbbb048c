//! The leadership lease: the time until which no other broker can lead this broker's partitions.
//!
//! The controller fences a broker after one session timeout without a heartbeat, so the lease lasts
//! one session timeout from when the last acknowledged heartbeat was sent. After that this broker
//! may have been deposed, whatever its metadata shows.
//!
//! An election or a reassignment deposes a leader without waiting for its lease. The lease is then
//! not renewed until the broker has applied that change.

use std::time::Duration;

use highwater_types::plant;

/// Lease duration during a controlled shutdown.
const LEAVING_LEASE: Duration = Duration::from_millis(300);

/// The lease of one broker. Times are those of `Runtime::mono`; a new lease has expired.
///
/// Invariant: the lease ends no later than one session timeout after its last renewal, which is the
/// earliest time at which the controller fences the broker.
#[derive(Debug, Default)]
pub(super) struct Lease {
    deadline: Duration,
    /// When the last heartbeat or registration that renewed the lease was sent.
    renewed_at: Duration,
    /// The session timeout at that renewal.
    session_timeout: Duration,
    /// Set during a controlled shutdown.
    is_leaving: bool,
}

impl Lease {
    /// When the lease expires, unless this broker is the controller.
    pub(super) fn deadline(&self) -> Duration {
        self.deadline
    }

    /// When the controller's own lease expires: half a session timeout after it last heard from a
    /// majority, because a new controller gives its predecessor that long. Like any other broker's
    /// lease, it also expires if heartbeats do not renew it.
    pub(super) fn controller_deadline(
        &self,
        majority_contact: Option<Duration>,
        session_timeout: Duration,
    ) -> Duration {
        let deadline =
            majority_contact.map_or(Duration::ZERO, |contact| contact + session_timeout / 2);
        deadline.min(self.renewed_at + session_timeout)
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Renews the lease after the controller acknowledged a request that was sent at or after
    /// `sent_at`.
    pub(super) fn renew(&mut self, sent_at: Duration, session_timeout: Duration) {
        // The controller may move the leaderships of a leaving broker immediately.
        let duration = if self.is_leaving {
            session_timeout.min(LEAVING_LEASE)
        } else {
            session_timeout
        };
        self.renewed_at = sent_at;
        self.set_deadline(sent_at + duration, session_timeout);
    }

    /// Replaces the lease that an earlier controller granted with this controller's own.
    pub(super) fn renew_as_controller(
        &mut self,
        sent_at: Duration,
        majority_contact: Option<Duration>,
        session_timeout: Duration,
    ) {
        self.renewed_at = sent_at;
        self.set_deadline(
            self.controller_deadline(majority_contact, session_timeout),
            session_timeout,
        );
    }

    /// Shortens this and all later leases to [`LEAVING_LEASE`].
    pub(super) fn leave(&mut self, now: Duration) {
        self.is_leaving = true;
        self.deadline = self.deadline.min(now + LEAVING_LEASE);
        self.check();
    }

    fn set_deadline(&mut self, deadline: Duration, session_timeout: Duration) {
        self.deadline = deadline;
        self.session_timeout = session_timeout;
        plant!("lease-never-expires" => self.extend_by_an_hour());
        self.check();
    }

    fn check(&self) {
        let (deadline, fenced_at) = (self.deadline, self.renewed_at + self.session_timeout);
        assert!(
            deadline <= fenced_at,
            "the lease lasts until {deadline:?}, but the session only until {fenced_at:?}"
        );
    }

    /// The planted bug `lease-never-expires`. The session is extended too, so that `check` passes.
    #[cfg(debug_assertions)]
    fn extend_by_an_hour(&mut self) {
        self.deadline += Duration::from_secs(3_600);
        self.session_timeout += Duration::from_secs(3_600);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: Duration = Duration::from_secs(4);

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn a_lease_lasts_one_session_timeout_from_when_the_heartbeat_was_sent() {
        let mut lease = Lease::default();
        assert_eq!(lease.deadline(), Duration::ZERO);
        lease.renew(ms(1_000), SESSION);
        assert_eq!(lease.deadline(), ms(5_000));
    }

    #[test]
    fn a_controlled_shutdown_shortens_the_lease_and_its_renewals() {
        let mut lease = Lease::default();
        lease.renew(ms(1_000), SESSION);
        lease.leave(ms(2_000));
        assert_eq!(lease.deadline(), ms(2_300));
        lease.renew(ms(2_100), SESSION);
        assert_eq!(lease.deadline(), ms(2_400));
    }

    #[test]
    fn a_controlled_shutdown_does_not_extend_an_expired_lease() {
        let mut lease = Lease::default();
        lease.renew(ms(1_000), SESSION);
        lease.leave(ms(9_000));
        assert_eq!(lease.deadline(), ms(5_000));
    }

    #[test]
    fn the_lease_of_a_controller_needs_both_a_majority_and_heartbeats() {
        let mut lease = Lease::default();
        lease.renew(ms(1_000), SESSION);
        lease.renew_as_controller(ms(2_000), Some(ms(1_500)), SESSION);
        assert_eq!(lease.deadline(), ms(3_500));
        assert_eq!(lease.controller_deadline(None, SESSION), Duration::ZERO);
        assert_eq!(
            lease.controller_deadline(Some(ms(9_000)), SESSION),
            ms(6_000)
        );
    }
}
