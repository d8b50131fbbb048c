//! The controller's view of the brokers: who sends heartbeats, who is fenced, how far each has
//! applied metadata.
//!
//! The view is in memory only. A new controller gives each broker one session timeout (its
//! predecessor half of one) and probes all unfenced brokers at once: a broker whose port is closed
//! is fenced at once.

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

/// How often the controller looks at its sessions.
const TICK: Duration = Duration::from_millis(50);

/// A [`TICK`] that takes this long means that the machine stood still.
const STANDSTILL: Duration = Duration::from_millis(250);

/// After this many missed heartbeats a broker may be gone.
const MISSED_HEARTBEATS: u64 = 2;

/// How long the cluster may have no controller before the log says so.
const LACKING_LIMIT: Duration = Duration::from_secs(5);

/// How long a controller that cannot write to its disk waits before it asks another voter again to
/// take over.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(5);

/// The pause between two calls of [`Broker::let_producers_go`] while this broker is cut off. A
/// batch waits at least this long for replicas before it fails.
const LET_GO_PAUSE: Duration = Duration::from_millis(300);

/// How long a probe of a broker may take.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_millis(300);

/// How long an admin request waits for all live brokers to apply its change.
const EVERYWHERE_LIMIT: Duration = Duration::from_secs(5);

/// The most bytes of a host, address or rack that a broker may register.
pub(crate) const TEXT_MAX: usize = 1_000;

/// Whether this node knows a controller.
#[derive(Clone, Copy)]
enum Control {
    Held,
    /// There is none since then; `told` once the log says so.
    Lacking {
        since: Duration,
        told: bool,
    },
}

/// What [`Broker::control`] remembers to tell whether this node can commit decisions.
#[derive(Default)]
struct Grip {
    /// The last entry that it applied, and since when it has been stuck there.
    applied: (u64, Duration),
    /// Until then no other voter is asked to take over.
    hand_over_at: Duration,
}

impl<R: Runtime> Broker<R> {
    pub(crate) fn sessions_of_brokers(&self) -> MutexGuard<'_, Sessions> {
        self.cluster
            .sessions
            .lock()
            .expect("no panic holds this lock")
    }

    /// Fences silent brokers while this node is the controller.
    ///
    /// On every node it also fails waiting producers and stops the sessions of groups when the node
    /// is cut off, and hands control over when the quorum's leader cannot write to its disk.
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
                self.runtime.mark("controller.stood-still");
                self.sessions_of_brokers().stood_still(now - slept_at, now);
            }
            self.fence_silent_brokers().await;
        }
    }

    /// Logs that the cluster has no controller for a while, and that it has one again.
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
                    "the cluster has no controller: more than half of the nodes that vote must be up. Until then \
                     nothing can be created or changed, and no other broker takes over"
                ));
                Control::Lacking { since, told: true }
            }
            lacking => lacking,
        };
    }

    /// Asks another voter to take over if this node leads the quorum and cannot write to its disk.
    fn let_control_go(&self, grip: &mut Grip, now: Duration) {
        let status = self.metadata.quorum().status();
        let leads = status.leader == Some(self.metadata.broker());
        if !leads || status.applied != grip.applied.0 || status.applied == status.commit {
            grip.applied = (status.applied, now);
        }
        // The quorum commits entries, but the disk of this leader neither takes them nor fails. If
        // its own first entry is among them, it is not the controller yet, but keeps others from
        // leading.
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        let hangs = now >= grip.applied.1 + session;
        let can_decide = !hangs && self.metadata.has_room();
        if leads && !can_decide && now >= grip.hand_over_at {
            // This node cannot commit any decision. Another voter may be able to.
            self.runtime.mark(match hangs {
                true => "controller.disk-hangs",
                false => "controller.no-room",
            });
            grip.hand_over_at = now + HAND_OVER_PAUSE;
            self.hand_control_over();
        }
    }

    async fn fence_silent_brokers(&self) {
        for broker in self.silent_brokers() {
            // Fencing the others took time: this broker may have been heard since.
            if !self.silent_brokers().contains(&broker) {
                continue;
            }
            self.runtime.mark("broker.fenced");
            self.runtime.log(format_args!(
                "broker {broker} is not heard of any more: fenced"
            ));
            self.fence(broker).await;
        }
    }

    /// Fences `broker`, so that others lead what it leads. It is let in again once it has applied
    /// that change.
    async fn fence(&self, broker: BrokerId) {
        let let_in_at = |index| {
            let mut sessions = self.sessions_of_brokers();
            if let Some(session) = sessions.brokers.get_mut(&broker) {
                session.must_reach = index;
            }
        };
        // Until the commit's number is known, no heartbeat lets the broker in.
        let_in_at(u64::MAX);
        self.doubt_silent_brokers();
        // This fails while no majority answers. `control` tries again if the broker stays silent.
        let _ = self.metadata.change_broker(broker, true, false).await;
        let_in_at(self.metadata.applied());
    }

    /// Called before a broker loses its leaderships. Other brokers that missed a few heartbeats may
    /// be gone, too. They stay in sync, but no replica that is certainly complete loses its place
    /// because these seem to be alive.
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

    /// Whether `broker` is being fenced already: each of its connections that ends asks for it.
    fn is_being_fenced(&self, broker: BrokerId) -> bool {
        let sessions = self.sessions_of_brokers();
        let session = sessions.brokers.get(&broker);
        session.is_some_and(|session| session.must_reach == u64::MAX)
    }

    /// If this node is a new controller, starts its view: every broker gets a new session. Unfenced
    /// brokers are probed, and one whose port is closed is fenced at once.
    ///
    /// The previous controller gets only half a session, because its own lease ends half a session
    /// after it last heard a majority (see [`Broker::may_be_deposed`]), even if others still hear
    /// it. If it is well, it sends a heartbeat as soon as it learns of the new controller.
    pub(crate) fn begin_control(self: &Arc<Self>) {
        let term = self.metadata.quorum().status().term;
        let (state, now) = (self.metadata.state(), self.runtime.mono());
        let half = Duration::from_millis(self.settings().session_timeout_ms / 2);
        let me = self.metadata.broker();
        let mut sessions = self.sessions_of_brokers();
        if sessions.term == term {
            return;
        }
        // A broker that founds its cluster takes over from nobody.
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

    /// Probes a broker that may be gone: its connection ended, or a new controller has not heard it
    /// yet. If its port is closed, it is fenced at once instead of after its session.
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
                broker.runtime.mark("broker.fenced-at-once");
                broker.runtime.log(format_args!(
                    "broker {node} {}",
                    match leaves {
                        true => "has stopped",
                        false => "is gone: fenced",
                    }
                ));
                broker.fence(node).await;
            }
        });
    }

    /// Waits until every live broker has applied what is committed by now, at most
    /// [`EVERYWHERE_LIMIT`]: clients expect all brokers to know a topic once CreateTopics has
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

/// The refusal for a node whose request could not be committed.
pub(crate) fn refused<E: std::fmt::Display>(error: CommitError<E>) -> Reply {
    Reply::Refused(match error {
        CommitError::NotController(leader) => PeerRefusal::NotController(leader),
        other => PeerRefusal::Unavailable(other.to_string()),
    })
}
