//! The controller task: tracks broker heartbeats and applied metadata, and fences unresponsive
//! brokers.
//!
//! Sessions are kept in memory only. A new controller gives each broker one session timeout (its
//! predecessor half of one) and probes all unfenced brokers: a broker that rejects the TCP
//! connection is fenced immediately.

mod heartbeats;
mod leader_transfer;
mod placement;
pub(crate) mod quorum_change;
pub(crate) mod requests;
mod sessions;
mod voters;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Lock, LogLimiter, error, info, warn};
use highwater_types::{BrokerId, DiskProblem};

use crate::base::context::BrokerContext;
use crate::base::peer::Probe;
use crate::control::controller::leader_transfer::TransferPreparer;
use crate::control::controller::sessions::Sessions;
use crate::control::controller::watchdog::{ApplyProgress, ControllerPresence, PresenceChange};
use crate::control::publisher::MetadataPublisher;
use crate::replicas::leadership::Leadership;

/// How often the controller checks the broker sessions.
const TICK: Duration = Duration::from_millis(50);

/// A [`TICK`] that takes this long means that the process was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(250);

/// After this many missed heartbeats a broker is considered unresponsive.
const MISSED_HEARTBEATS: u64 = 2;

/// Interval between calls of [`Leadership::fail_all_delayed_produces`] while this broker's lease is
/// expired. A batch waits at least this long for replication before it fails.
const FAIL_PRODUCES_INTERVAL: Duration = Duration::from_millis(300);

/// Timeout for probing a broker.
const PROBE_LIMIT: Duration = Duration::from_millis(300);

/// How long an admin request waits for all live brokers to apply its change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length in bytes of the host, address or rack that a broker registers.
const TEXT_MAX: usize = 1_000;

/// How long a stopping controller waits for another voter to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The controller role of one node. It exists on every node, and is active on the quorum leader.
pub(crate) struct Controller {
    ctx: Arc<BrokerContext>,
    publisher: Arc<MetadataPublisher>,
    leadership: Arc<Leadership>,
    pub(super) transfers: Arc<TransferPreparer>,
    sessions: Lock<Sessions>,
    /// The tasks that wait for the next heartbeat. Locked after `sessions`.
    propagation_waiters: Lock<Vec<oneshot::Sender<()>>>,
    /// Rate limit for the log line about topics rejected at a resource limit.
    capacity_log: LogLimiter,
}

impl Controller {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        publisher: &Arc<MetadataPublisher>,
        leadership: &Arc<Leadership>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            publisher: Arc::clone(publisher),
            leadership: Arc::clone(leadership),
            transfers: TransferPreparer::new(ctx),
            sessions: Lock::default(),
            propagation_waiters: Lock::default(),
            capacity_log: LogLimiter::default(),
        })
    }

    /// The controller task: fences brokers whose session has expired while this node is the
    /// controller.
    ///
    /// On every node it also fails delayed produces and suspends group sessions while the lease is
    /// expired, and transfers quorum leadership if this node leads the quorum and cannot write to
    /// its disk.
    pub(crate) async fn run(self: Arc<Self>) {
        let ctx = &self.ctx;
        let preparer = Arc::downgrade(&self.transfers);
        ctx.metadata.set_leader_preparer(preparer);
        ctx.runtime
            .spawn("controller-placement", placement::run(Arc::clone(ctx)));
        let mut fail_produces_at = Duration::ZERO;
        let mut progress = ApplyProgress::default();
        let mut presence = ControllerPresence::default();
        let mut is_isolated = false;
        while !ctx.is_stopping() {
            let slept_at = ctx.runtime.mono();
            ctx.runtime.sleep(TICK).await;
            if self.leadership.lease_expired() != is_isolated {
                is_isolated = !is_isolated;
                ctx.frontends
                    .notify(|frontend| frontend.lease_changed(is_isolated));
            }
            if is_isolated && slept_at >= fail_produces_at {
                fail_produces_at = slept_at + FAIL_PRODUCES_INTERVAL;
                self.leadership.fail_all_delayed_produces();
            }
            self.log_presence(&mut presence, slept_at);
            self.resign_if_stalled(&mut progress, slept_at);
            if !ctx.metadata.is_controller() {
                let controller = ctx.metadata.controller();
                self.sessions.lock().deactivate(controller);
                continue;
            }
            self.activate();
            let now = ctx.runtime.mono();
            if now - slept_at >= PAUSE_THRESHOLD {
                ctx.runtime.mark("controller.paused");
                self.sessions.lock().discount_pause(now - slept_at, now);
            }
            self.fence_expired_brokers().await;
        }
    }

    /// Logs when the cluster has been without a controller for a while, and when it has one again.
    fn log_presence(&self, presence: &mut ControllerPresence, now: Duration) {
        match presence.observe(self.ctx.metadata.controller().is_some(), now) {
            Some(PresenceChange::Lost) => error!(
                self.ctx.runtime,
                "the cluster has no controller: a majority of the voters must be up. Until then \
                 metadata cannot change and partition leaders cannot fail over"
            ),
            Some(PresenceChange::Restored) => {
                info!(self.ctx.runtime, "the cluster has a controller again")
            }
            None => {}
        }
    }

    /// Transfers quorum leadership if this node is the leader, and its disk is slow or not writable.
    ///
    /// If the first entry of its term is among the unapplied ones, it is not the controller yet,
    /// but it prevents the election of another one.
    fn resign_if_stalled(&self, progress: &mut ApplyProgress, now: Duration) {
        let ctx = &self.ctx;
        let status = ctx.metadata.quorum().status();
        let leads = status.leader == Some(ctx.metadata.broker());
        let indexes = (status.applied, status.commit);
        let is_stalled = progress.observe(leads, indexes, ctx.session_timeout(), now)
            || leads && self.has_slow_disk(ctx.metadata.broker());
        let can_commit = !is_stalled && ctx.metadata.has_space();
        if leads && !can_commit && progress.try_transfer(now) {
            // Another voter may be able to commit.
            ctx.runtime.mark(if is_stalled {
                "controller.disk-stalled"
            } else {
                "controller.low-space"
            });
            self.transfer_quorum_leadership();
        }
    }

    /// Transfers the controller role, if this node has it, so that the cluster need not wait for an
    /// election timeout. If there is no other voter, waits for all brokers to apply the committed
    /// metadata, because no node could send it to them later.
    pub(crate) async fn resign(&self) {
        let ctx = &self.ctx;
        let deadline = ctx.runtime.mono() + TRANSFER_TIMEOUT;
        while ctx.metadata.is_controller() && ctx.runtime.mono() < deadline {
            if !self.transfer_quorum_leadership() {
                timeout(&ctx.runtime, TRANSFER_TIMEOUT, self.await_propagation()).await;
                return;
            }
            timeout(&ctx.runtime, 2 * TICK, ctx.metadata.next_event()).await;
        }
    }

    /// Asks the voter with the most up-to-date log to take over. Returns false if there is no other
    /// voter.
    pub(crate) fn transfer_quorum_leadership(&self) -> bool {
        let status = self.ctx.metadata.quorum().status();
        let me = self.ctx.metadata.broker();
        let others = status.members.iter();
        let others = others.filter(|one| one.is_voter && one.id != me);
        let successor =
            others.max_by_key(|one| (one.matched, !self.has_slow_disk(one.id), one.last_contact));
        successor
            .map(|successor| self.ctx.metadata.quorum().transfer(successor.id))
            .is_some()
    }

    fn has_slow_disk(&self, broker: BrokerId) -> bool {
        self.ctx.metadata.state().disk_problem(broker) == Some(DiskProblem::Slow)
    }

    async fn fence_expired_brokers(&self) {
        for broker in self.expired_brokers() {
            // Fencing the others took time: this broker may have sent a heartbeat since.
            if !self.expired_brokers().contains(&broker) {
                continue;
            }
            self.ctx.runtime.mark("broker.fenced");
            warn!(
                self.ctx.runtime,
                broker = broker.0,
                "fenced broker {broker}: no heartbeat within the session timeout"
            );
            self.fence(broker).await;
        }
    }

    /// Fences `broker`, which moves its partition leaderships to other replicas. It can be unfenced
    /// once it has applied that change.
    async fn fence(&self, broker: BrokerId) {
        self.sessions.lock().begin_fencing(broker);
        self.mark_unresponsive_brokers();
        // Fails while no majority is reachable. [`Controller::run`] retries if the session
        // is still expired.
        let _ = self.ctx.metadata.change_broker(broker, true, false).await;
        let applied = self.ctx.metadata.applied();
        self.sessions.lock().end_fencing(broker, applied);
    }

    /// Marks brokers that missed a few heartbeats as unresponsive; called before a broker loses its
    /// leaderships.
    ///
    /// Those brokers may be down too. They stay in the ISR, but no replica that is known to have
    /// all committed records is dropped on the assumption that they are alive.
    fn mark_unresponsive_brokers(&self) {
        let ctx = &self.ctx;
        let limit = Duration::from_millis(ctx.settings().heartbeat_interval_ms * MISSED_HEARTBEATS);
        let (now, me) = (ctx.runtime.mono(), ctx.metadata.broker());
        let mut sessions = self.sessions.lock();
        for broker in sessions.mark_silent(me, limit, now) {
            ctx.metadata.mark_unresponsive(broker);
        }
    }

    /// Initializes the broker sessions if this node has just become the controller. Unfenced
    /// brokers are probed, and one whose port is closed is fenced immediately.
    ///
    /// The previous controller gets only half a session timeout, because its own lease expires that
    /// long after it last heard from a majority (see [`Leadership::lease_expired`]), even if other
    /// nodes still receive its messages. If it is healthy, it sends a heartbeat as soon as it
    /// learns of the new controller.
    fn activate(self: &Arc<Self>) {
        let ctx = &self.ctx;
        let term = ctx.metadata.quorum().status().term;
        let (state, now) = (ctx.metadata.state(), ctx.runtime.mono());
        let half = Duration::from_millis(ctx.settings().session_timeout_ms / 2);
        let me = ctx.metadata.broker();
        let mut sessions = self.sessions.lock();
        if sessions.is_active_in(term) {
            return;
        }
        // A broker that bootstraps the cluster has no predecessor.
        ctx.runtime
            .mark(if state.brokers().all(|broker| broker.id == me) {
                "controller.first"
            } else {
                "controller.new"
            });
        let brokers = state
            .brokers()
            .map(|broker| (broker.id, broker.incarnation));
        sessions.activate((me, term), brokers, ctx.metadata.applied(), half, now);
        for broker in state.brokers() {
            if !broker.fenced && broker.id != me {
                self.probe_broker(broker.id, broker.incarnation);
            }
        }
    }

    fn expired_brokers(&self) -> Vec<BrokerId> {
        let ctx = &self.ctx;
        let limit = ctx.session_timeout();
        let (state, now) = (ctx.metadata.state(), ctx.runtime.mono());
        let me = ctx.metadata.broker();
        let sessions = self.sessions.lock();
        let unfenced = state.brokers().filter(|it| it.id != me && !it.fenced);
        unfenced
            .map(|broker| broker.id)
            .filter(|id| sessions.is_expired(*id, limit, now))
            .collect()
    }

    /// Probes a broker that may be down: its connection closed, or a new controller has no
    /// heartbeat from it yet. If its port is closed, it is fenced without waiting for the session
    /// timeout.
    pub(crate) fn probe_broker(self: &Arc<Self>, node: BrokerId, incarnation: u64) {
        let (Some(peers), true) = (self.ctx.peers.clone(), self.ctx.metadata.is_controller())
        else {
            return;
        };
        let this = Arc::clone(self);
        self.ctx.runtime.spawn("look-after", async move {
            if peers.probe(node, PROBE_LIMIT).await != Probe::PortClosed {
                return;
            }
            let state = this.ctx.metadata.state();
            let known = state.broker(node);
            let known = known.filter(|known| !known.fenced && known.incarnation == incarnation);
            let leaves = known.is_some_and(|known| known.leaving);
            // Each connection of the broker triggers a probe when it closes.
            let is_being_fenced = || this.sessions.lock().is_being_fenced(node);
            if known.is_some() && this.ctx.metadata.is_controller() && !is_being_fenced() {
                this.ctx.runtime.mark("broker.fenced-immediately");
                if leaves {
                    info!(
                        this.ctx.runtime,
                        broker = node.0,
                        "broker {node} has stopped"
                    );
                } else {
                    warn!(
                        this.ctx.runtime,
                        broker = node.0,
                        "broker {node} is down (port closed): fenced"
                    );
                }
                this.fence(node).await;
            }
        });
    }

    /// Waits until every unfenced broker has applied the metadata committed so far, for at most
    /// [`PROPAGATION_TIMEOUT`]. Clients expect all brokers to know a topic once CreateTopics has
    /// succeeded.
    pub(crate) async fn await_propagation(&self) {
        let ctx = &self.ctx;
        self.publisher.publish().await;
        if ctx.is_single_node() {
            return;
        }
        let (index, me) = (ctx.metadata.applied(), ctx.metadata.broker());
        let deadline = ctx.runtime.mono() + PROPAGATION_TIMEOUT;
        loop {
            let state = ctx.metadata.state();
            let update = {
                let sessions = self.sessions.lock();
                let mut unfenced = state.brokers().filter(|it| it.id != me && !it.fenced);
                if unfenced.all(|broker| sessions.published(broker.id) >= index) {
                    return;
                }
                let (sender, update) = oneshot::channel();
                self.propagation_waiters.lock().push(sender);
                update
            };
            let left = deadline.saturating_sub(ctx.runtime.mono());
            // Nothing wakes this task when a lagging broker is fenced, so it also checks every
            // `TICK`.
            if left.is_zero() {
                return;
            }
            timeout(&ctx.runtime, left.min(TICK), update).await;
        }
    }
}
