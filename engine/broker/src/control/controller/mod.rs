//! The controller: tracks broker heartbeats, fences unresponsive brokers, and handles the requests
//! that change the metadata.
//!
//! The failover of a broker's partitions, step by step (paths omit `engine/` and `src/`):
//!
//! 1. The broker's heartbeats (`heartbeats.rs`) stop. After one session timeout its lease
//!    (`broker/replicas/leadership/lease.rs`) and its session (`sessions.rs`) expire.
//! 2. The controller fences the broker (`fencing.rs`), at once if its port is closed. The same
//!    command (`metadata/metadata/brokers.rs`) shrinks the ISRs and elects the new leaders
//!    (`metadata/state/elect.rs`).
//! 3. The command's records are proposed as one Raft entry (`metadata/metadata.rs`). Once the quorum
//!    has committed it, every node applies it to its metadata (`metadata/state_machine.rs`).
//! 4. Each broker's metadata publisher (`broker/control/publisher/topics.rs`) then makes its
//!    replicas leaders or followers (`partition/role.rs`). There is no LeaderAndIsr request.
//! 5. The followers fetch from the new leaders (`broker/replicas/replication/fetcher.rs`). A leader
//!    detects a diverged log (`partition/leader.rs`), and the follower truncates it
//!    (`partition/truncation.rs`).
//! 6. The broker returns, is unfenced (`heartbeats.rs`) and follows, too. Once it has caught up, the
//!    leader proposes to expand the ISR (`partition/isr.rs`) with an AlterIsr request
//!    (`broker/background/isr_updater.rs`), which the controller commits (`metadata/state/alter_isr.rs`).

mod fencing;
mod heartbeats;
pub(crate) mod leader_transfer;
mod placement;
pub(crate) mod quorum_change;
pub(crate) mod requests;
mod sessions;
mod voters;
mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Lock, LogLimiter, error, info};
use highwater_types::{BrokerId, DiskProblem};

use crate::base::context::BrokerContext;
use crate::control::controller::leader_transfer::TransferPreparer;
use crate::control::controller::sessions::Sessions;
use crate::control::controller::watchdog::{ApplyProgress, ControllerPresence, PresenceChange};
use crate::control::publisher::MetadataPublisher;
use crate::replicas::leadership::Leadership;

/// How often the controller checks the broker sessions.
const TICK: Duration = Duration::from_millis(50);

/// A [`TICK`] that takes this long means that the process was paused.
const PAUSE_THRESHOLD: Duration = Duration::from_millis(250);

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
    pub(crate) transfers: Arc<TransferPreparer>,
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
        let mut is_lease_expired = false;
        while !ctx.is_stopping() {
            let slept_at = ctx.runtime.mono();
            ctx.runtime.sleep(TICK).await;
            if self.leadership.lease_expired() != is_lease_expired {
                is_lease_expired = !is_lease_expired;
                ctx.frontends
                    .notify(|frontend| frontend.lease_changed(is_lease_expired));
            }
            if is_lease_expired && slept_at >= fail_produces_at {
                fail_produces_at = slept_at + FAIL_PRODUCES_INTERVAL;
                self.leadership.fail_all_delayed_produces();
            }
            self.log_presence(&mut presence, slept_at);
            self.transfer_if_disk_failing(&mut progress, slept_at);
            if !ctx.metadata.is_controller() {
                let controller = ctx.metadata.controller();
                self.sessions.lock().deactivate(controller);
                continue;
            }
            self.activate_sessions();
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
    fn transfer_if_disk_failing(&self, progress: &mut ApplyProgress, now: Duration) {
        let ctx = &self.ctx;
        let status = ctx.metadata.quorum().status();
        let is_leader = status.leader == Some(ctx.metadata.broker());
        let is_stalled = progress.observe(is_leader, &status, ctx.session_timeout(), now)
            || is_leader && self.has_slow_disk(ctx.metadata.broker());
        let can_commit = !is_stalled && ctx.metadata.has_space();
        if is_leader && !can_commit && progress.try_transfer(now) {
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
        let others = others.filter(|member| member.is_voter && member.id != me);
        let successor = others.max_by_key(|voter| {
            (
                voter.matched,
                !self.has_slow_disk(voter.id),
                voter.last_contact,
            )
        });
        successor
            .map(|successor| self.ctx.metadata.quorum().transfer(successor.id))
            .is_some()
    }

    fn has_slow_disk(&self, broker: BrokerId) -> bool {
        self.ctx.metadata.state().disk_problem(broker) == Some(DiskProblem::Slow)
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
            let next_heartbeat = {
                let sessions = self.sessions.lock();
                let mut unfenced = state
                    .brokers()
                    .filter(|broker| broker.id != me && !broker.fenced);
                if unfenced.all(|broker| sessions.published(broker.id) >= index) {
                    return;
                }
                let (sender, receiver) = oneshot::channel();
                self.propagation_waiters.lock().push(sender);
                receiver
            };
            let left = deadline.saturating_sub(ctx.runtime.mono());
            // Nothing wakes this task when a lagging broker is fenced, so it also checks every
            // `TICK`.
            if left.is_zero() {
                return;
            }
            timeout(&ctx.runtime, left.min(TICK), next_heartbeat).await;
        }
    }
}
