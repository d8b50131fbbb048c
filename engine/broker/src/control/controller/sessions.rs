//! The controller's broker sessions: each broker's last heartbeat and metadata progress. Kafka:
//! BrokerHeartbeatManager.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_protocol_peer::{Heartbeat, Registration};
use highwater_types::BrokerId;

/// The sessions of all brokers, as tracked by the controller.
///
/// ```text
///  unfenced -- begin_fencing --> being fenced -- end_fencing(index) --> fenced
///      ^                                                                  |
///      +------------ a heartbeat reports that `index` is published -------+
/// ```
///
/// Invariants:
/// - A broker has published no commit until this controller has a heartbeat from it.
/// - No heartbeat catches up a broker that is being fenced, so none renews its lease.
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
    /// `None` until the first heartbeat.
    awaited: Option<AwaitedCommit>,
    /// A fenced broker is unfenced once it has applied this commit; `None` while it is being fenced.
    unfence_index: Option<u64>,
}

/// The commit that a broker must write to disk next.
#[derive(Clone, Copy)]
struct AwaitedCommit {
    index: u64,
    /// When the controller began to wait for it.
    since: Duration,
}

/// The state in which a node became the controller.
#[derive(Clone, Copy)]
pub(super) struct Activation {
    pub(super) controller: BrokerId,
    pub(super) term: u64,
    /// The last commit that the controller has applied.
    pub(super) applied: u64,
    /// The part of the previous controller's session timeout that counts as elapsed.
    pub(super) predecessor_session_age: Duration,
}

/// Indexes of the metadata log at the arrival of a heartbeat.
#[derive(Clone, Copy)]
pub(super) struct MetadataIndexes {
    /// The last entry that the broker has written to disk.
    pub(super) written: u64,
    /// The commit index of the quorum.
    pub(super) commit: u64,
    /// The last commit that the controller has applied.
    pub(super) applied: u64,
}

/// The state of a broker's session after a heartbeat.
#[derive(Debug)]
pub(super) struct HeartbeatStatus {
    /// The broker has applied the commit that it must reach to be unfenced.
    pub(super) has_caught_up: bool,
    /// This controller had no heartbeat from the broker yet, or had marked it unresponsive.
    pub(super) was_unresponsive: bool,
    pub(super) is_being_fenced: bool,
    /// How long the broker's disk has been stalled on the next metadata commit.
    pub(super) stalled_for: Duration,
}

impl Session {
    /// Creates a session that begins at `now`, for a broker that has sent no heartbeat yet.
    fn new(incarnation: u64, now: Duration, unfence_index: u64) -> Self {
        Self {
            incarnation,
            last_heartbeat_at: now,
            is_responsive: false,
            published: 0,
            awaited: None,
            unfence_index: Some(unfence_index),
        }
    }

    /// Returns how long the broker's disk has been stalled on the next commit. The broker has
    /// written all commits up to `written`; `commit` is the newest one.
    fn stalled_for(&mut self, written: u64, commit: u64, now: Duration) -> Duration {
        self.awaited.take_if(|awaited| written >= awaited.index);
        let awaited = self.awaited.get_or_insert(AwaitedCommit {
            index: commit,
            since: now,
        });
        now.saturating_sub(awaited.since)
    }

    fn check(&self, broker: BrokerId) {
        assert!(
            self.awaited.is_some() || self.published == 0,
            "broker {broker} has published commit {} without a heartbeat",
            self.published
        );
    }
}

impl HeartbeatStatus {
    fn check(&self, broker: BrokerId) {
        assert!(
            !self.is_being_fenced || !self.has_caught_up,
            "broker {broker} would be unfenced while it is being fenced: {self:?}"
        );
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

    /// Replaces all sessions with a new one for each of `brokers` (id and incarnation).
    pub(super) fn activate(
        &mut self,
        activation: Activation,
        brokers: impl Iterator<Item = (BrokerId, u64)>,
        now: Duration,
    ) {
        self.term = activation.term;
        self.brokers.clear();
        for (id, incarnation) in brokers {
            let mut session = Session::new(incarnation, now, activation.applied);
            session.is_responsive = id == activation.controller;
            if self.previous_controller == Some(id) {
                session.last_heartbeat_at = now.saturating_sub(activation.predecessor_session_age);
            }
            session.check(id);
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
        session.check(broker);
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
                || requested
                    .earlier_incarnations
                    .contains(&session.incarnation);
            !requested.earlier_incarnations.is_empty()
                && !is_known
                && now < session.last_heartbeat_at + timeout
        })
    }

    /// Renews the session of the broker that sent `heartbeat`.
    pub(super) fn record_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        indexes: MetadataIndexes,
        now: Duration,
    ) -> HeartbeatStatus {
        let new_session = Session::new(heartbeat.incarnation, now, indexes.applied);
        let session = self.brokers.entry(heartbeat.node).or_insert(new_session);
        if session.incarnation != heartbeat.incarnation {
            session.unfence_index = Some(indexes.applied);
        }
        session.incarnation = heartbeat.incarnation;
        session.last_heartbeat_at = now;
        session.published = heartbeat.published;
        let status = HeartbeatStatus {
            has_caught_up: session
                .unfence_index
                .is_some_and(|index| heartbeat.published >= index),
            was_unresponsive: !std::mem::replace(&mut session.is_responsive, true),
            is_being_fenced: session.unfence_index.is_none(),
            stalled_for: session.stalled_for(indexes.written, indexes.commit, now),
        };
        session.check(heartbeat.node);
        status.check(heartbeat.node);
        status
    }

    /// Makes the next heartbeat of `broker` count as its first one.
    pub(super) fn mark_unresponsive(&mut self, broker: BrokerId) {
        if let Some(session) = self.brokers.get_mut(&broker) {
            session.is_responsive = false;
        }
    }

    /// Marks the brokers other than `me` that sent no heartbeat for more than `limit` as
    /// unresponsive. Returns those that were responsive.
    pub(super) fn mark_overdue(
        &mut self,
        me: BrokerId,
        limit: Duration,
        now: Duration,
    ) -> Vec<BrokerId> {
        let mut marked = Vec::new();
        for (broker, session) in &mut self.brokers {
            let is_overdue = now.saturating_sub(session.last_heartbeat_at) > limit;
            if *broker != me && session.is_responsive && is_overdue {
                session.is_responsive = false;
                marked.push(*broker);
            }
        }
        marked
    }

    /// Whether `broker` has sent no heartbeat for more than `timeout`.
    pub(super) fn is_expired(&self, broker: BrokerId, timeout: Duration, now: Duration) -> bool {
        let session = self.brokers.get(&broker);
        let last_heartbeat_at = session.map_or(Duration::ZERO, |session| session.last_heartbeat_at);
        now.saturating_sub(last_heartbeat_at) > timeout
    }

    /// From now until [`Sessions::end_fencing`], no heartbeat can unfence `broker`.
    pub(super) fn begin_fencing(&mut self, broker: BrokerId) {
        if let Some(session) = self.brokers.get_mut(&broker) {
            session.unfence_index = None;
        }
    }

    /// `broker` can be unfenced once it has applied the commit `index`.
    pub(super) fn end_fencing(&mut self, broker: BrokerId, index: u64) {
        if let Some(session) = self.brokers.get_mut(&broker) {
            session.unfence_index = Some(index);
        }
    }

    pub(super) fn is_being_fenced(&self, broker: BrokerId) -> bool {
        let session = self.brokers.get(&broker);
        session.is_some_and(|session| session.unfence_index.is_none())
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
        let activation = Activation {
            controller: ALL[0],
            term: 7,
            applied: 5,
            predecessor_session_age: Duration::from_secs(2),
        };
        let brokers = ALL.into_iter().map(|id| (id, 1));
        sessions.activate(activation, brokers, Duration::from_secs(10));
        sessions
    }

    fn heartbeat(sessions: &mut Sessions, published: u64) -> HeartbeatStatus {
        let heartbeat = Heartbeat {
            node: ALL[2],
            incarnation: 1,
            published,
            leaving: false,
        };
        let indexes = MetadataIndexes {
            written: 9,
            commit: 9,
            applied: 9,
        };
        sessions.record_heartbeat(&heartbeat, indexes, Duration::from_secs(11))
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
        assert!(status.is_being_fenced && !status.has_caught_up);
        sessions.end_fencing(ALL[2], 10);
        assert!(!heartbeat(&mut sessions, 9).has_caught_up);
        assert!(heartbeat(&mut sessions, 10).has_caught_up);
    }

    #[test]
    fn an_overdue_broker_is_marked_once_and_its_next_heartbeat_counts_as_the_first() {
        let (mut sessions, s) = (activated(), Duration::from_secs);
        assert!(heartbeat(&mut sessions, 9).was_unresponsive);
        assert!(!heartbeat(&mut sessions, 9).was_unresponsive);
        assert_eq!(sessions.mark_overdue(ALL[0], s(1), s(13)), [ALL[2]]);
        assert_eq!(sessions.mark_overdue(ALL[0], s(1), s(14)), []);
        assert!(heartbeat(&mut sessions, 9).was_unresponsive);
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
        let stalls =
            reported.map(|(written, commit, at)| session.stalled_for(written, commit, ms(at)));
        assert_eq!(stalls, [0, 100, 800, 0, 400, 0].map(ms));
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
