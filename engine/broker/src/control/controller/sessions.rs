//! The controller's broker sessions: each broker's last heartbeat and metadata progress. Kafka:
//! BrokerHeartbeatManager.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_peer::{Heartbeat, Registration};
use highwater_types::BrokerId;

/// The sessions of all brokers, as tracked by the controller.
#[derive(Default)]
pub(super) struct Sessions {
    /// The quorum term that these sessions belong to; 0 while this node is not the controller.
    term: u64,
    /// The last controller that this node followed.
    previous_controller: Option<BrokerId>,
    brokers: BTreeMap<BrokerId, Session>,
}

struct Session {
    incarnation: u64,
    last_heartbeat_at: Duration,
    /// This controller has received a heartbeat from the broker and has not marked it unresponsive
    /// since.
    is_responsive: bool,
    /// The last metadata commit that has taken effect on the broker.
    published: u64,
    /// The commit that the broker must write to disk next, and since when the controller has been
    /// waiting for that.
    awaited: (u64, Duration),
    /// A fenced broker is unfenced once it has applied this commit; `u64::MAX` while it is being
    /// fenced.
    unfence_index: u64,
}

/// The state of a broker's session after a heartbeat.
pub(super) struct HeartbeatStatus {
    /// The broker has applied the commit that it must reach to be unfenced.
    pub(super) caught_up: bool,
    /// This controller had no heartbeat from the broker yet, or had marked it unresponsive.
    pub(super) first_time: bool,
    pub(super) is_being_fenced: bool,
    /// How long the broker's disk has been stalled on the next metadata commit.
    pub(super) stalled_for: Duration,
}

impl Session {
    /// Creates a session that begins at `now`, for a broker that has sent no heartbeat yet.
    fn new(incarnation: u64, now: Duration, must_reach: u64) -> Self {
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
    fn stalled_for(&mut self, written: u64, commit: u64, now: Duration) -> Duration {
        if written >= self.awaited.0 {
            self.awaited = (commit, now);
        }
        now.saturating_sub(self.awaited.1)
    }
}

impl Sessions {
    /// Records that this node is not the controller, and which node is.
    pub(super) fn deactivate(&mut self, controller: Option<BrokerId>) {
        self.term = 0;
        self.previous_controller = controller.or(self.previous_controller);
    }

    pub(super) fn is_active_in(&self, term: u64) -> bool {
        self.term == term
    }

    /// Starts a new session for each of `brokers` (id and incarnation), because `me` became the
    /// controller in `term`. The previous controller's session is `head_start` old already.
    pub(super) fn activate(
        &mut self,
        (me, term): (BrokerId, u64),
        brokers: impl Iterator<Item = (BrokerId, u64)>,
        applied: u64,
        head_start: Duration,
        now: Duration,
    ) {
        self.term = term;
        self.brokers.clear();
        for (id, incarnation) in brokers {
            let mut session = Session::new(incarnation, now, applied);
            session.is_responsive = id == me;
            if self.previous_controller == Some(id) {
                session.last_heartbeat_at = now.saturating_sub(head_start);
            }
            self.brokers.insert(id, session);
        }
    }

    /// Starts the session of a broker whose registration is the commit `index`.
    pub(super) fn register(
        &mut self,
        broker: BrokerId,
        incarnation: u64,
        index: u64,
        now: Duration,
    ) {
        let session = Session {
            is_responsive: true,
            ..Session::new(incarnation, now, index)
        };
        self.brokers.insert(broker, session);
    }

    /// Whether the registration may be a delayed message from a dead incarnation: a later
    /// incarnation was alive within the session `timeout`.
    ///
    /// Accepting it would make the later incarnation look like an old copy of the data directory. A
    /// broker that really runs on an old copy retries.
    pub(super) fn is_superseded(
        &self,
        requested: &Registration,
        timeout: Duration,
        now: Duration,
    ) -> bool {
        self.brokers.get(&requested.node).is_some_and(|session| {
            let is_known = session.incarnation == requested.incarnation
                || requested.after.contains(&session.incarnation);
            !requested.after.is_empty() && !is_known && now < session.last_heartbeat_at + timeout
        })
    }

    /// Records the heartbeat of a broker that has `written` the metadata up to that index. `commit`
    /// is the newest commit, and `applied` the last one that the controller has applied.
    pub(super) fn record_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        (written, commit): (u64, u64),
        applied: u64,
        now: Duration,
    ) -> HeartbeatStatus {
        let fresh = Session::new(heartbeat.incarnation, now, applied);
        let session = self.brokers.entry(heartbeat.node).or_insert(fresh);
        if session.incarnation != heartbeat.incarnation {
            session.unfence_index = applied;
        }
        session.incarnation = heartbeat.incarnation;
        session.last_heartbeat_at = now;
        session.published = heartbeat.published;
        HeartbeatStatus {
            caught_up: session.published >= session.unfence_index,
            first_time: !std::mem::replace(&mut session.is_responsive, true),
            is_being_fenced: session.unfence_index == u64::MAX,
            stalled_for: session.stalled_for(written, commit, now),
        }
    }

    /// Makes the next heartbeat of `broker` count as its first one.
    pub(super) fn mark_unresponsive(&mut self, broker: BrokerId) {
        if let Some(session) = self.brokers.get_mut(&broker) {
            session.is_responsive = false;
        }
    }

    /// Marks the brokers other than `me` that sent no heartbeat for more than `limit` as
    /// unresponsive. Returns those that were responsive.
    pub(super) fn mark_silent(
        &mut self,
        me: BrokerId,
        limit: Duration,
        now: Duration,
    ) -> Vec<BrokerId> {
        let mut marked = Vec::new();
        for (broker, session) in &mut self.brokers {
            let is_silent = now.saturating_sub(session.last_heartbeat_at) > limit;
            if *broker != me && session.is_responsive && is_silent {
                session.is_responsive = false;
                marked.push(*broker);
            }
        }
        marked
    }

    pub(super) fn is_expired(&self, broker: BrokerId, timeout: Duration, now: Duration) -> bool {
        let session = self.brokers.get(&broker);
        now.saturating_sub(session.map_or(Duration::ZERO, |it| it.last_heartbeat_at)) > timeout
    }

    /// From now until [`Sessions::end_fencing`], no heartbeat can unfence `broker`.
    pub(super) fn begin_fencing(&mut self, broker: BrokerId) {
        self.end_fencing(broker, u64::MAX);
    }

    /// `broker` can be unfenced once it has applied the commit `index`.
    pub(super) fn end_fencing(&mut self, broker: BrokerId, index: u64) {
        if let Some(session) = self.brokers.get_mut(&broker) {
            session.unfence_index = index;
        }
    }

    pub(super) fn is_being_fenced(&self, broker: BrokerId) -> bool {
        let session = self.brokers.get(&broker);
        session.is_some_and(|session| session.unfence_index == u64::MAX)
    }

    /// The last metadata commit that has taken effect on `broker`.
    pub(super) fn published(&self, broker: BrokerId) -> u64 {
        self.brokers
            .get(&broker)
            .map_or(0, |session| session.published)
    }

    /// Extends all sessions after this process was paused for `slept` before `now`. Heartbeats sent
    /// during the pause are still unread, so it must not count toward the session timeout.
    pub(super) fn discount_pause(&mut self, slept: Duration, now: Duration) {
        for session in self.brokers.values_mut() {
            session.last_heartbeat_at = (session.last_heartbeat_at + slept).min(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];

    /// The sessions of broker 1, which succeeded broker 2 as the controller at 10 s.
    fn activated() -> Sessions {
        let mut sessions = Sessions::default();
        sessions.deactivate(Some(ALL[1]));
        sessions.deactivate(None);
        let (brokers, s) = (ALL.into_iter().map(|id| (id, 1)), Duration::from_secs);
        sessions.activate((ALL[0], 7), brokers, 5, s(2), s(10));
        sessions
    }

    fn heartbeat(sessions: &mut Sessions, published: u64) -> HeartbeatStatus {
        let heartbeat = Heartbeat {
            node: ALL[2],
            incarnation: 1,
            published,
            leaving: false,
        };
        sessions.record_heartbeat(&heartbeat, (9, 9), 9, Duration::from_secs(11))
    }

    #[test]
    fn the_session_of_the_previous_controller_expires_first() {
        let (sessions, s) = (activated(), Duration::from_secs);
        assert_eq!(
            ALL.map(|id| sessions.is_expired(id, s(4), s(13))),
            [false, true, false]
        );
    }

    #[test]
    fn a_fenced_broker_has_caught_up_once_it_has_applied_its_fencing() {
        let mut sessions = activated();
        sessions.begin_fencing(ALL[2]);
        let status = heartbeat(&mut sessions, 9);
        assert!(status.is_being_fenced && !status.caught_up);
        sessions.end_fencing(ALL[2], 10);
        assert!(!heartbeat(&mut sessions, 9).caught_up);
        assert!(heartbeat(&mut sessions, 10).caught_up);
    }

    #[test]
    fn a_silent_broker_is_marked_once_and_its_next_heartbeat_counts_as_the_first() {
        let (mut sessions, s) = (activated(), Duration::from_secs);
        assert!(heartbeat(&mut sessions, 9).first_time);
        assert!(!heartbeat(&mut sessions, 9).first_time);
        assert_eq!(sessions.mark_silent(ALL[0], s(1), s(13)), [ALL[2]]);
        assert_eq!(sessions.mark_silent(ALL[0], s(1), s(14)), []);
        assert!(heartbeat(&mut sessions, 9).first_time);
    }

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
