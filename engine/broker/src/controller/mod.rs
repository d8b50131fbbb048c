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
use highwater_protocol_peer::{PeerRejection, Reply};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{error, info, warn};
use highwater_types::BrokerId;

use crate::Broker;
use crate::controller::sessions::{Session, Sessions};
use crate::peer::Probe;

/// How often the controller checks the broker sessions.
const TICK: Duration = Duration::from_millis(50);

/// A [`TICK`] that takes this long means that the process was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(250);

/// After this many missed heartbeats a broker is considered unresponsive.
const MISSED_HEARTBEATS: u64 = 2;

/// How long the cluster may be without a controller before a warning is logged.
const NO_CONTROLLER_LOG_DELAY: Duration = Duration::from_secs(5);

/// Backoff between leadership transfer attempts by a controller that cannot write to its disk.
const TRANSFER_BACKOFF: Duration = Duration::from_secs(5);

/// Interval between calls of [`Broker::fail_all_delayed_produces`] while this broker's lease is
/// expired. A batch waits at least this long for replication before it fails.
const FAIL_PRODUCES_INTERVAL: Duration = Duration::from_millis(300);

/// Timeout for probing a broker.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_millis(300);

/// How long an admin request waits for all live brokers to apply its change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length in bytes of the host, address or rack that a broker registers.
pub(crate) const TEXT_MAX: usize = 1_000;

/// Whether this node knows of a controller.
#[derive(Clone, Copy)]
enum ControllerPresence {
    Present,
    /// No controller has been known since `since`; the flag is set once that has been logged.
    Absent {
        since: Duration,
        logged: bool,
    },
}

/// State that [`Broker::run_controller`] uses to detect that this node cannot commit metadata.
#[derive(Default)]
struct ApplyProgress {
    /// The last applied index, and the time since which it has not advanced.
    applied: (u64, Duration),
    /// The earliest time for the next leadership transfer attempt.
    next_transfer_at: Duration,
}

impl Broker {
    pub(crate) fn broker_sessions(&self) -> MutexGuard<'_, Sessions> {
        self.cluster.sessions.lock()
    }

    /// The controller task: fences brokers whose session has expired while this node is the
    /// controller.
    ///
    /// On every node it also fails delayed produces and suspends group sessions while the lease is
    /// expired, and transfers quorum leadership if this node leads the quorum and cannot write to
    /// its disk.
    pub(crate) async fn run_controller(self: Arc<Self>) {
        let mut fail_produces_at = Duration::ZERO;
        let mut progress = ApplyProgress::default();
        let mut control = ControllerPresence::Present;
        let mut is_isolated = false;
        while !self.is_stopping() {
            let slept_at = self.runtime.mono();
            self.runtime.sleep(TICK).await;
            if self.lease_expired() != is_isolated {
                is_isolated = !is_isolated;
                self.frontends
                    .notify(|frontend| frontend.lease_changed(is_isolated));
            }
            if is_isolated && slept_at >= fail_produces_at {
                fail_produces_at = slept_at + FAIL_PRODUCES_INTERVAL;
                self.fail_all_delayed_produces();
            }
            self.log_controller_presence(&mut control, slept_at);
            self.resign_controller_if_stalled(&mut progress, slept_at);
            if !self.metadata.is_controller() {
                let mut sessions = self.broker_sessions();
                sessions.term = 0;
                sessions.previous_controller =
                    self.metadata.controller().or(sessions.previous_controller);
                continue;
            }
            self.activate_controller();
            let now = self.runtime.mono();
            if now - slept_at >= PAUSE_THRESHOLD {
                self.runtime.mark("controller.paused");
                self.broker_sessions().discount_pause(now - slept_at, now);
            }
            self.fence_expired_brokers().await;
        }
    }

    /// Logs when the cluster has been without a controller for a while, and when it has one again.
    fn log_controller_presence(&self, control: &mut ControllerPresence, now: Duration) {
        let is_held = self.metadata.controller().is_some();
        *control = match *control {
            ControllerPresence::Absent { logged: true, .. } if is_held => {
                info!(self.runtime, "the cluster has a controller again");
                ControllerPresence::Present
            }
            _ if is_held => ControllerPresence::Present,
            ControllerPresence::Present => ControllerPresence::Absent {
                since: now,
                logged: false,
            },
            ControllerPresence::Absent {
                since,
                logged: false,
            } if now >= since + NO_CONTROLLER_LOG_DELAY => {
                error!(
                    self.runtime,
                    "the cluster has no controller: a majority of the voters must be up. Until \
                     then metadata cannot change and partition leaders cannot fail over"
                );
                ControllerPresence::Absent {
                    since,
                    logged: true,
                }
            }
            lacking => lacking,
        };
    }

    /// Transfers quorum leadership if this node is the leader and cannot write to its disk.
    fn resign_controller_if_stalled(&self, progress: &mut ApplyProgress, now: Duration) {
        let status = self.metadata.quorum().status();
        let leads = status.leader == Some(self.metadata.broker());
        if !leads || status.applied != progress.applied.0 || status.applied == status.commit {
            progress.applied = (status.applied, now);
        }
        // The quorum commits entries, but this leader's disk writes neither complete nor fail. If
        // the first entry of its term is among them, it is not the controller yet, but it prevents
        // the election of another one.
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        let hangs = now >= progress.applied.1 + session;
        let can_decide = !hangs && self.metadata.has_space();
        if leads && !can_decide && now >= progress.next_transfer_at {
            // This node cannot commit metadata. Another voter may be able to.
            self.runtime.mark(match hangs {
                true => "controller.disk-stalled",
                false => "controller.low-space",
            });
            progress.next_transfer_at = now + TRANSFER_BACKOFF;
            self.transfer_quorum_leadership();
        }
    }

    async fn fence_expired_brokers(&self) {
        for broker in self.expired_brokers() {
            // Fencing the others took time: this broker may have sent a heartbeat since.
            if !self.expired_brokers().contains(&broker) {
                continue;
            }
            self.runtime.mark("broker.fenced");
            warn!(
                self.runtime,
                broker = broker.0,
                "fenced broker {broker}: no heartbeat within the session timeout"
            );
            self.fence(broker).await;
        }
    }

    /// Fences `broker`, which moves its partition leaderships to other replicas. It can be unfenced
    /// once it has applied that change.
    async fn fence(&self, broker: BrokerId) {
        let let_in_at = |index| {
            let mut sessions = self.broker_sessions();
            if let Some(session) = sessions.brokers.get_mut(&broker) {
                session.unfence_index = index;
            }
        };
        // Until the commit index is known, no heartbeat can unfence the broker.
        let_in_at(u64::MAX);
        self.mark_unresponsive_brokers();
        // Fails while no majority is reachable. [`Broker::run_controller`] retries if the session
        // is still expired.
        let _ = self.metadata.change_broker(broker, true, false).await;
        let_in_at(self.metadata.applied());
    }

    /// Marks brokers that missed a few heartbeats as unresponsive; called before a broker loses its
    /// leaderships.
    ///
    /// Those brokers may be down too. They stay in the ISR, but no replica that is known to have
    /// all committed records is dropped on the assumption that they are alive.
    pub(crate) fn mark_unresponsive_brokers(&self) {
        let limit =
            Duration::from_millis(self.settings().heartbeat_interval_ms * MISSED_HEARTBEATS);
        let (now, me) = (self.runtime.mono(), self.metadata.broker());
        let mut sessions = self.broker_sessions();
        for (broker, session) in &mut sessions.brokers {
            if *broker != me
                && session.is_responsive
                && now.saturating_sub(session.last_heartbeat_at) > limit
            {
                session.is_responsive = false;
                self.metadata.mark_unresponsive(*broker);
            }
        }
    }

    /// Whether fencing `broker` is already in progress. Each of its connections triggers an attempt
    /// when it closes.
    fn is_being_fenced(&self, broker: BrokerId) -> bool {
        let sessions = self.broker_sessions();
        let session = sessions.brokers.get(&broker);
        session.is_some_and(|session| session.unfence_index == u64::MAX)
    }

    /// Initializes the broker sessions if this node has just become the controller. Unfenced
    /// brokers are probed, and one whose port is closed is fenced immediately.
    ///
    /// The previous controller gets only half a session timeout, because its own lease expires that
    /// long after it last heard from a majority (see [`Broker::lease_expired`]), even if other
    /// nodes still receive its messages. If it is healthy, it sends a heartbeat as soon as it
    /// learns of the new controller.
    pub(crate) fn activate_controller(self: &Arc<Self>) {
        let term = self.metadata.quorum().status().term;
        let (state, now) = (self.metadata.state(), self.runtime.mono());
        let half = Duration::from_millis(self.settings().session_timeout_ms / 2);
        let me = self.metadata.broker();
        let mut sessions = self.broker_sessions();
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
            let was = sessions.previous_controller == Some(broker.id);
            let session = Session {
                last_heartbeat_at: now.saturating_sub(if was { half } else { Duration::ZERO }),
                is_responsive: broker.id == me,
                ..Session::new(broker.incarnation, now, self.metadata.applied())
            };
            sessions.brokers.insert(broker.id, session);
            if !broker.fenced && broker.id != me {
                self.probe_broker(broker.id, broker.incarnation);
            }
        }
    }

    fn expired_brokers(&self) -> Vec<BrokerId> {
        let limit = Duration::from_millis(self.settings().session_timeout_ms);
        let (state, now) = (self.metadata.state(), self.runtime.mono());
        let me = self.metadata.broker();
        let sessions = self.broker_sessions();
        let silent = |broker: &&Arc<BrokerState>| {
            let session = sessions.brokers.get(&broker.id);
            let received = session.map_or(Duration::ZERO, |session| session.last_heartbeat_at);
            broker.id != me && !broker.fenced && now.saturating_sub(received) > limit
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
    pub(crate) fn probe_broker(self: &Arc<Self>, node: BrokerId, incarnation: u64) {
        let (Some(peers), true) = (self.cluster.peers.clone(), self.metadata.is_controller())
        else {
            return;
        };
        let broker = Arc::clone(self);
        self.runtime.spawn("look-after", async move {
            if peers.probe(node, PROBE_LIMIT).await != Probe::PortClosed {
                return;
            }
            let state = broker.metadata.state();
            let known = state.broker(node);
            let known = known.filter(|known| !known.fenced && known.incarnation == incarnation);
            let leaves = known.is_some_and(|known| known.leaving);
            if known.is_some() && broker.metadata.is_controller() && !broker.is_being_fenced(node) {
                broker.runtime.mark("broker.fenced-immediately");
                if leaves {
                    info!(broker.runtime, broker = node.0, "broker {node} has stopped");
                } else {
                    warn!(
                        broker.runtime,
                        broker = node.0,
                        "broker {node} is down (port closed): fenced"
                    );
                }
                broker.fence(node).await;
            }
        });
    }

    /// Waits until every unfenced broker has applied the metadata committed so far, for at most
    /// [`PROPAGATION_TIMEOUT`]. Clients expect all brokers to know a topic once CreateTopics has
    /// succeeded.
    pub async fn await_propagation(self: &Arc<Self>) {
        self.publish_metadata().await;
        if self.cluster.is_single_node() {
            return;
        }
        let (index, me) = (self.metadata.applied(), self.metadata.broker());
        let deadline = self.runtime.mono() + PROPAGATION_TIMEOUT;
        loop {
            let state = self.metadata.state();
            let update = {
                let mut sessions = self.broker_sessions();
                let behind = |broker: &&Arc<BrokerState>| {
                    let session = sessions.brokers.get(&broker.id);
                    let acted = session.map_or(0, |session| session.published);
                    broker.id != me && !broker.fenced && acted < index
                };
                if !state.brokers().any(|broker| behind(&broker)) {
                    return;
                }
                let (sender, update) = oneshot::channel();
                sessions.waiters.push(sender);
                update
            };
            let left = deadline.saturating_sub(self.runtime.mono());
            // Nothing wakes this task when a lagging broker is fenced, so it also checks every
            // `TICK`.
            if left.is_zero() {
                return;
            }
            timeout(&self.runtime, left.min(TICK), update).await;
        }
    }
}

/// Maps a failed commit to the rejection that the requesting node receives.
pub(crate) fn commit_rejection<E: std::fmt::Display>(error: CommitError<E>) -> Reply {
    Reply::Rejected(match error {
        CommitError::NotController(leader) => PeerRejection::NotController(leader),
        other => PeerRejection::Unavailable(other.to_string()),
    })
}
