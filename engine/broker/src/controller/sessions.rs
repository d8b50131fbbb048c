//! The controller's broker sessions: each broker's last heartbeat and metadata progress. Kafka:
//! BrokerHeartbeatManager.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_runtime::task::oneshot;
use highwater_types::BrokerId;

/// The sessions of all brokers, as tracked by the controller.
#[derive(Default)]
pub(crate) struct Sessions {
    /// The quorum term that these sessions belong to; 0 while this node is not the controller.
    pub(crate) term: u64,
    /// The last controller that this node followed.
    pub(crate) previous_controller: Option<BrokerId>,
    pub(crate) brokers: BTreeMap<BrokerId, Session>,
    pub(crate) waiters: Vec<oneshot::Sender<()>>,
}

pub(crate) struct Session {
    pub(crate) incarnation: u64,
    pub(crate) last_heartbeat_at: Duration,
    /// This controller has received a heartbeat from the broker and has not marked it unresponsive
    /// since.
    pub(crate) is_responsive: bool,
    /// The last metadata commit that has taken effect on the broker.
    pub(crate) published: u64,
    /// The commit that the broker must write to disk next, and since when the controller has been
    /// waiting for that.
    pub(crate) awaited: (u64, Duration),
    /// A fenced broker is unfenced once it has applied this commit; `u64::MAX` while it is being
    /// fenced.
    pub(crate) unfence_index: u64,
}

impl Session {
    /// Creates a session that begins at `now`, for a broker that has sent no heartbeat yet.
    pub(crate) fn new(incarnation: u64, now: Duration, must_reach: u64) -> Self {
        Self {
            incarnation,
            last_heartbeat_at: now,
            is_responsive: false,
            published: 0,
            awaited: (0, now),
            unfence_index: must_reach,
        }
    }

    /// Returns how long the broker's disk has been stalled on the next commit. The broker has
    /// written all commits up to `written`; `commit` is the newest one.
    pub(crate) fn stalled_for(&mut self, written: u64, commit: u64, now: Duration) -> Duration {
        if written >= self.awaited.0 {
            self.awaited = (commit, now);
        }
        now.saturating_sub(self.awaited.1)
    }
}

impl Sessions {
    /// Extends all sessions after this process was paused for `slept` before `now`. Heartbeats sent
    /// during the pause are still unread, so it must not count toward the session timeout.
    pub(crate) fn discount_pause(&mut self, slept: Duration, now: Duration) {
        for session in self.brokers.values_mut() {
            session.last_heartbeat_at = (session.last_heartbeat_at + slept).min(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_stall_is_measured_from_the_last_awaited_commit_that_was_written() {
        let ms = Duration::from_millis;
        let mut session = Session::new(1, ms(0), 0);
        let reported = [
            (0, 5, 100),
            (4, 6, 200),
            (4, 9, 900),
            (5, 9, 1_000),
            (5, 9, 1_400),
            (9, 9, 1_500),
        ];
        let hangs =
            reported.map(|(written, commit, at)| session.stalled_for(written, commit, ms(at)));
        assert_eq!(hangs, [0, 100, 800, 0, 400, 0].map(ms));
    }

    #[test]
    fn a_controller_pause_does_not_expire_sessions() {
        let ms = Duration::from_millis;
        let session = |at| Session::new(1, ms(at), 0);
        let mut sessions = Sessions::default();
        // Broker 1 sent its last heartbeat before the pause. Broker 2's was read right after it.
        sessions.brokers.insert(BrokerId(1), session(1_000));
        sessions.brokers.insert(BrokerId(2), session(5_000));
        sessions.discount_pause(ms(3_500), ms(5_000));
        let received = sessions
            .brokers
            .values()
            .map(|session| session.last_heartbeat_at);
        assert_eq!(received.collect::<Vec<_>>(), [ms(4_500), ms(5_000)]);
    }
}
