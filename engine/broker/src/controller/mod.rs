//! The controller task: tracks broker heartbeats and applied metadata, and fences unresponsive
//! brokers.
//!
//! Sessions are kept in memory only. A new controller gives each broker one session timeout (its
//! predecessor half of one) and probes all unfenced brokers: a broker that rejects the TCP
//! connection is fenced immediately.

pub(crate) mod heartbeats;
pub(crate) mod leader_balance;
pub(crate) mod sessions;
pub(crate) mod voters;

use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_metadata::{BrokerState, CommitError};
use highwater_protocol_peer::{PeerRefusal, Reply};
use highwater_runtime::Runtime;
use highwater_runtime::task::{oneshot, within};
use highwater_types::BrokerId;

use crate::Broker;
use crate::controller::sessions::{Session, Sessions};
use crate::peer::Probe;

/// How often the controller checks the broker sessions.
const TICK: Duration = Duration::from_millis(50);

/// A [`TICK`] that takes this long means that the process was paused.
const STANDSTILL: Duration = Duration::from_millis(250);

/// After this many missed heartbeats a broker is considered unresponsive.
const MISSED_HEARTBEATS: u64 = 2;

/// How long the cluster may be without a controller before a warning is logged.
const LACKING_LIMIT: Duration = Duration::from_secs(5);

/// Backoff between leadership transfer attempts by a controller that cannot write to its disk.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(5);

/// Interval between calls of [`Broker::let_producers_go`] while this broker's lease is expired. A
/// batch waits at least this long for replication before it fails.
const LET_GO_PAUSE: Duration = Duration::from_millis(300);

/// Timeout for probing a broker.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_millis(300);

/// How long an admin request waits for all live brokers to apply its change.
const EVERYWHERE_LIMIT: Duration = Duration::from_secs(5);

/// Maximum length in bytes of the host, address or rack that a broker registers.
pub(crate) const TEXT_MAX: usize = 1_000;

/// Whether this node knows of a controller.
#[derive(Clone, Copy)]
enum Control {
    Held,
    /// No controller has been known since `since`; the flag is set once that has been logged.
    Lacking {
        since: Duration,
        told: bool,
    },
}

/// State that [`Broker::control`] uses to detect that this node cannot commit metadata.
#[derive(Default)]
struct Grip {
    /// The last applied index, and the time since which it has not advanced.
    applied: (u64, Duration),
    /// The earliest time for the next leadership transfer attempt.
    hand_over_at: Duration,
}

impl<R: Runtime> Broker<R> {
    pub(crate) fn sessions_of_brokers(&self) -> MutexGuard<'_, Sessions> {
        self.cluster
            .sessions
            .lock()
            .expect("no panic holds this lock")
    }

    /// The controller task: fences brokers whose session has expired while this node is the
    /// controller.
    ///
    /// On every node it also fails delayed produces and suspends group sessions while the lease is
    /// expired, and transfers quorum leadership if this node leads the quorum and cannot write to
    /// its disk.
    pub(crate) async fn control(self: Arc<Self>) {
        let mut let_go_at = Duration::ZERO;
        let mut grip = Grip::default();
        let mut control = Control::Held;
        let mut is_cut_off = false;
        while !self.is_stopping() {
            let slept_at = self.runtime.mono();
            self.runtime.sleep(TICK).await;
            if self.may_be_deposed() != is_cut_off {
                is_cut_off = !is_cut_off;
                self.frontends
                    .notify(|frontend| frontend.lease_changed(is_cut_off));
            }
            if is_cut_off && slept_at >= let_go_at {
                let_go_at = slept_at + LET_GO_PAUSE;
                self.let_producers_go();
            }
            self.log_control(&mut control, slept_at);
            self.let_control_go(&mut grip, slept_at);
            if !self.metadata.is_controller() {
                let mut sessions = self.sessions_of_brokers();
                sessions.term = 0;
                sessions.before = self.metadata.controller().or(sessions.before);
                continue;
            }
            self.begin_control();
            let now = self.runtime.mono();
            if now - slept_at >= STANDSTILL {
                self.runtime.mark("controller.paused");
                self.sessions_of_brokers().stood_still(now - slept_at, now);
            }
            self.fence_silent_brokers().await;
        }
    }

    /// Logs when the cluster has been without a controller for a while, and when it has one again.
    fn log_control(&self, control: &mut Control, now: Duration) {
        let is_held = self.metadata.controller().is_some();
        *control = match *control {
            Control::Lacking { told: true, .. } if is_held => {
                let log = format_args!("the cluster has a controller again");
                self.runtime.log(log);
                Control::Held
            }
            _ if is_held => Control::Held,
            Control::Held => Control::Lacking {
                since: now,
                told: false,
            },
            Control::Lacking { since, told: false } if now >= since + LACKING_LIMIT => {
                self.runtime.log(format_args!(
                    "the cluster has no controller: a majority of the voters must be up. Until \
                     then metadata cannot change and partition leaders cannot fail over"
                ));
                Control::Lacking { since, told: true }
            }
            lacking => lacking,
        };
    }

    /// Transfers quorum leadership if this node is the leader and cannot write to its disk.
    fn let_control_go(&self, grip: &mut Grip, now: Duration) {
        let status = self.metadata.quorum().status();
        let leads = status.leader == Some(self.metadata.broker());
        if !leads || status.applied != grip.applied.0 || status.applied == status.commit {
            grip.applied = (status.applied, now);
        }
        // The quorum commits entries, but this leader's disk writes neither complete nor fail. If
        // the first entry of its term is among them, it is not the controller yet, but it prevents
        // the election of another one.
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        let hangs = now >= grip.applied.1 + session;
        let can_decide = !hangs && self.metadata.has_room();
        if leads && !can_decide && now >= grip.hand_over_at {
            // This node cannot commit metadata. Another voter may be able to.
            self.runtime.mark(match hangs {
                true => "controller.disk-stalled",
                false => "controller.low-space",
            });
            grip.hand_over_at = now + HAND_OVER_PAUSE;
            self.hand_control_over();
        }
    }

    async fn fence_silent_brokers(&self) {
        for broker in self.silent_brokers() {
            // Fencing the others took time: this broker may have sent a heartbeat since.
            if !self.silent_brokers().contains(&broker) {
                continue;
            }
            self.runtime.mark("broker.fenced");
            self.runtime.log(format_args!(
                "fenced broker {broker}: no heartbeat within the session timeout"
            ));
            self.fence(broker).await;
        }
    }

    /// Fences `broker`, which moves its partition leaderships to other replicas. It can be unfenced
    /// once it has applied that change.
    async fn fence(&self, broker: BrokerId) {
        let let_in_at = |index| {
            let mut sessions = self.sessions_of_brokers();
            if let Some(session) = sessions.brokers.get_mut(&broker) {
                session.must_reach = index;
            }
        };
        // Until the commit index is known, no heartbeat can unfence the broker.
        let_in_at(u64::MAX);
        self.doubt_silent_brokers();
        // Fails while no majority is reachable. [`Broker::control`] retries if the session is still
        // expired.
        let _ = self.metadata.change_broker(broker, true, false).await;
        let_in_at(self.metadata.applied());
    }

    /// Marks brokers that missed a few heartbeats as unresponsive; called before a broker loses its
    /// leaderships.
    ///
    /// Those brokers may be down too. They stay in the ISR, but no replica that is known to have
    /// all committed records is dropped on the assumption that they are alive.
    pub(crate) fn doubt_silent_brokers(&self) {
        let limit =
            Duration::from_millis(self.settings().heartbeat_interval_ms * MISSED_HEARTBEATS);
        let (now, me) = (self.runtime.mono(), self.metadata.broker());
        let mut sessions = self.sessions_of_brokers();
        for (broker, session) in &mut sessions.brokers {
            if *broker != me && session.heard && now.saturating_sub(session.heard_at) > limit {
                session.heard = false;
                self.metadata.doubt(*broker);
            }
        }
    }

    /// Whether fencing `broker` is already in progress. Each of its connections triggers an attempt
    /// when it closes.
    fn is_being_fenced(&self, broker: BrokerId) -> bool {
        let sessions = self.sessions_of_brokers();
        let session = sessions.brokers.get(&broker);
        session.is_some_and(|session| session.must_reach == u64::MAX)
    }

    /// Initializes the broker sessions if this node has just become the controller. Unfenced
    /// brokers are probed, and one whose port is closed is fenced immediately.
    ///
    /// The previous controller gets only half a session timeout, because its own lease expires that
    /// long after it last heard from a majority (see [`Broker::may_be_deposed`]), even if other
    /// nodes still receive its messages. If it is healthy, it sends a heartbeat as soon as it
    /// learns of the new controller.
    pub(crate) fn begin_control(self: &Arc<Self>) {
        let term = self.metadata.quorum().status().term;
        let (state, now) = (self.metadata.state(), self.runtime.mono());
        let half = Duration::from_millis(self.settings().session_timeout_ms / 2);
        let me = self.metadata.broker();
        let mut sessions = self.sessions_of_brokers();
        if sessions.term == term {
            return;
        }
        // A broker that bootstraps the cluster has no predecessor.
        self.runtime
            .mark(match state.brokers().all(|broker| broker.id == me) {
                true => "controller.first",
                false => "controller.new",
            });
        sessions.term = term;
        sessions.brokers.clear();
        for broker in state.brokers() {
            let was = sessions.before == Some(broker.id);
            let session = Session {
                heard_at: now.saturating_sub(if was { half } else { Duration::ZERO }),
                heard: broker.id == me,
                ..Session::new(broker.incarnation, now, self.metadata.applied())
            };
            sessions.brokers.insert(broker.id, session);
            if !broker.fenced && broker.id != me {
                self.look_after(broker.id, broker.incarnation);
            }
        }
    }

    fn silent_brokers(&self) -> Vec<BrokerId> {
        let limit = Duration::from_millis(self.settings().session_timeout_ms);
        let (state, now) = (self.metadata.state(), self.runtime.mono());
        let me = self.metadata.broker();
        let sessions = self.sessions_of_brokers();
        let silent = |broker: &&Arc<BrokerState>| {
            let session = sessions.brokers.get(&broker.id);
            let heard = session.map_or(Duration::ZERO, |session| session.heard_at);
            broker.id != me && !broker.fenced && now.saturating_sub(heard) > limit
        };
        state
            .brokers()
            .filter(silent)
            .map(|broker| broker.id)
            .collect()
    }

    /// Probes a broker that may be down: its connection closed, or a new controller has no
    /// heartbeat from it yet. If its port is closed, it is fenced without waiting for the session
    /// timeout.
    pub(crate) fn look_after(self: &Arc<Self>, node: BrokerId, incarnation: u64) {
        let (Some(peers), true) = (self.cluster.peers.clone(), self.metadata.is_controller())
        else {
            return;
        };
        let broker = Arc::clone(self);
        self.runtime.spawn("look-after", async move {
            if peers.probe(node, PROBE_LIMIT).await != Probe::Refused {
                return;
            }
            let state = broker.metadata.state();
            let known = state.broker(node);
            let known = known.filter(|known| !known.fenced && known.incarnation == incarnation);
            let leaves = known.is_some_and(|known| known.leaving);
            if known.is_some() && broker.metadata.is_controller() && !broker.is_being_fenced(node) {
                broker.runtime.mark("broker.fenced-immediately");
                broker.runtime.log(format_args!(
                    "broker {node} {}",
                    match leaves {
                        true => "has stopped",
                        false => "is down (port closed): fenced",
                    }
                ));
                broker.fence(node).await;
            }
        });
    }

    /// Waits until every unfenced broker has applied the metadata committed so far, for at most
    /// [`EVERYWHERE_LIMIT`]. Clients expect all brokers to know a topic once CreateTopics has
    /// succeeded.
    pub async fn act_everywhere(self: &Arc<Self>) {
        self.act_on_changes().await;
        if self.cluster.is_alone() {
            return;
        }
        let (index, me) = (self.metadata.applied(), self.metadata.broker());
        let deadline = self.runtime.mono() + EVERYWHERE_LIMIT;
        loop {
            let state = self.metadata.state();
            let news = {
                let mut sessions = self.sessions_of_brokers();
                let behind = |broker: &&Arc<BrokerState>| {
                    let session = sessions.brokers.get(&broker.id);
                    let acted = session.map_or(0, |session| session.acted);
                    broker.id != me && !broker.fenced && acted < index
                };
                if !state.brokers().any(|broker| behind(&broker)) {
                    return;
                }
                let (sender, news) = oneshot::channel();
                sessions.waiters.push(sender);
                news
            };
            let left = deadline.saturating_sub(self.runtime.mono());
            // Nothing wakes this task when a lagging broker is fenced, so it also checks every
            // `TICK`.
            if left.is_zero() {
                return;
            }
            within(&self.runtime, left.min(TICK), news).await;
        }
    }
}

/// Maps a failed commit to the rejection that the requesting node receives.
pub(crate) fn refused<E: std::fmt::Display>(error: CommitError<E>) -> Reply {
    Reply::Refused(match error {
        CommitError::NotController(leader) => PeerRefusal::NotController(leader),
        other => PeerRefusal::Unavailable(other.to_string()),
    })
}
