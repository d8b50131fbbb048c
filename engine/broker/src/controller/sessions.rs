//! The controller's sessions with the brokers: when each was heard, and how far it has come.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::task::oneshot;
use highwater_types::BrokerId;

/// The controller's view of the brokers' sessions.
#[derive(Default)]
pub(crate) struct Sessions {
    /// The quorum's term that this view belongs to; 0 while this node is not the controller.
    pub(crate) term: u64,
    /// The last controller that this node followed.
    pub(crate) before: Option<BrokerId>,
    pub(crate) brokers: BTreeMap<BrokerId, Session>,
    pub(crate) waiters: Vec<oneshot::Sender<()>>,
}

pub(crate) struct Session {
    pub(crate) incarnation: u64,
    pub(crate) heard_at: Duration,
    /// This controller has heard the broker, and has had no reason to doubt that it is alive since.
    pub(crate) heard: bool,
    /// The last metadata commit that has taken effect on the broker.
    pub(crate) acted: u64,
    /// The commit that the broker's disk must take next, and since when the controller waits for
    /// that.
    pub(crate) awaited: (u64, Duration),
    /// A fenced broker is let in once it has applied this commit; `u64::MAX` while it is being
    /// fenced.
    pub(crate) must_reach: u64,
}

impl Session {
    /// A session that begins `now`, of a broker that was not heard yet.
    pub(crate) fn new(incarnation: u64, now: Duration, must_reach: u64) -> Self {
        Self {
            incarnation,
            heard_at: now,
            heard: false,
            acted: 0,
            awaited: (0, now),
            must_reach,
        }
    }

    /// Returns for how long the broker's disk has not taken the commit that it must take next. The
    /// disk has all commits up to `written`; `commit` is the newest one.
    pub(crate) fn hangs_for(&mut self, written: u64, commit: u64, now: Duration) -> Duration {
        if written >= self.awaited.0 {
            self.awaited = (commit, now);
        }
        now.saturating_sub(self.awaited.1)
    }
}

impl Sessions {
    /// This machine stood still for the time `slept` before `now`. Heartbeats of that time are
    /// still unread, so it does not count as silence.
    pub(crate) fn stood_still(&mut self, slept: Duration, now: Duration) {
        for session in self.brokers.values_mut() {
            session.heard_at = (session.heard_at + slept).min(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_hangs_since_its_disk_had_the_last_commit() {
        let ms = Duration::from_millis;
        let mut session = Session::new(1, ms(0), 0);
        let told = [
            (0, 5, 100),
            (4, 6, 200),
            (4, 9, 900),
            (5, 9, 1_000),
            (5, 9, 1_400),
            (9, 9, 1_500),
        ];
        let hangs = told.map(|(written, commit, at)| session.hangs_for(written, commit, ms(at)));
        assert_eq!(hangs, [0, 100, 800, 0, 400, 0].map(ms));
    }

    #[test]
    fn nobody_was_silent_while_the_machine_stood_still() {
        let ms = Duration::from_millis;
        let session = |at| Session::new(1, ms(at), 0);
        let mut sessions = Sessions::default();
        // Broker 1 was silent before. Broker 2's heartbeat was read as soon as the machine went on.
        sessions.brokers.insert(BrokerId(1), session(1_000));
        sessions.brokers.insert(BrokerId(2), session(5_000));
        sessions.stood_still(ms(3_500), ms(5_000));
        let heard = sessions.brokers.values().map(|session| session.heard_at);
        assert_eq!(heard.collect::<Vec<_>>(), [ms(4_500), ms(5_000)]);
    }
}
