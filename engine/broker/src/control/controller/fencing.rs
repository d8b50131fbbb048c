//! Fences the brokers whose session has expired or whose port is closed.
//!
//! Sessions are kept in memory only. A new controller gives each broker one session timeout (its
//! predecessor half of one) and probes all unfenced brokers: a broker that rejects the TCP
//! connection is fenced immediately.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::state::BrokerFlags;
use highwater_runtime::{info, warn};
use highwater_types::BrokerId;

use crate::base::peer::Probe;
use crate::control::controller::sessions::Activation;
use crate::control::controller::{Controller, PROBE_LIMIT};

/// After this many missed heartbeats a broker is considered unresponsive.
const MISSED_HEARTBEATS: u64 = 2;

impl Controller {
    /// Initializes the broker sessions if this node has just become the controller. Unfenced
    /// brokers are probed, and one whose port is closed is fenced immediately.
    ///
    /// The previous controller gets only half a session timeout, because its own lease expires that
    /// long after it last heard from a majority (see `Lease::controller_deadline`), even if other
    /// nodes still receive its messages. If it is healthy, it sends a heartbeat as soon as it
    /// learns of the new controller.
    pub(super) fn activate_sessions(self: &Arc<Self>) {
        let ctx = &self.ctx;
        let term = ctx.metadata.quorum().status().term;
        let (state, now) = (ctx.metadata.state(), ctx.runtime.mono());
        let half_timeout = Duration::from_millis(ctx.settings().session_timeout_ms / 2);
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
        let activation = Activation {
            controller: me,
            term,
            applied: ctx.metadata.applied(),
            predecessor_session_age: half_timeout,
        };
        let brokers = state
            .brokers()
            .map(|broker| (broker.id, broker.incarnation));
        sessions.activate(activation, brokers, now);
        for broker in state.brokers() {
            if !broker.fenced && broker.id != me {
                self.probe_broker(broker.id, broker.incarnation);
            }
        }
    }

    /// Fences each broker that has sent no heartbeat for one session timeout.
    pub(super) async fn fence_expired_brokers(&self) {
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

    /// The unfenced brokers whose session has expired. The controller never fences itself.
    fn expired_brokers(&self) -> Vec<BrokerId> {
        let ctx = &self.ctx;
        let limit = ctx.session_timeout();
        let (state, now) = (ctx.metadata.state(), ctx.runtime.mono());
        let me = ctx.metadata.broker();
        let sessions = self.sessions.lock();
        let unfenced = state
            .brokers()
            .filter(|broker| broker.id != me && !broker.fenced);
        unfenced
            .map(|broker| broker.id)
            .filter(|id| sessions.is_expired(*id, limit, now))
            .collect()
    }

    /// Fences `broker`. The same commit removes it from the ISRs and elects new leaders for its
    /// partitions. The broker can be unfenced once it has applied that commit.
    async fn fence(&self, broker: BrokerId) {
        self.sessions.lock().begin_fencing(broker);
        self.mark_unresponsive_brokers();
        // Fails while no majority is reachable. [`Controller::run`] retries if the session
        // is still expired.
        let _ = self
            .ctx
            .metadata
            .change_broker(broker, BrokerFlags::FENCED)
            .await;
        let applied = self.ctx.metadata.applied();
        self.sessions.lock().end_fencing(broker, applied);
    }

    /// Marks brokers that missed a few heartbeats as unresponsive; called before a broker loses its
    /// leaderships.
    ///
    /// Those brokers may be down too. They stay in the ISR, but no replica that is known to have
    /// all committed records is dropped on the assumption that they are alive.
    pub(super) fn mark_unresponsive_brokers(&self) {
        let ctx = &self.ctx;
        let limit = Duration::from_millis(ctx.settings().heartbeat_interval_ms * MISSED_HEARTBEATS);
        let (now, me) = (ctx.runtime.mono(), ctx.metadata.broker());
        let mut sessions = self.sessions.lock();
        for broker in sessions.mark_overdue(me, limit, now) {
            ctx.metadata.mark_unresponsive(broker);
        }
    }

    /// Probes a broker that may be down: its connection closed, or a new controller has no
    /// heartbeat from it yet. If its port is closed, it is fenced without waiting for the session
    /// timeout.
    pub(crate) fn probe_broker(self: &Arc<Self>, node: BrokerId, incarnation: u64) {
        let Some(peers) = self.ctx.peers.clone() else {
            return;
        };
        if !self.ctx.metadata.is_controller() {
            return;
        }
        let this = Arc::clone(self);
        self.ctx.runtime.spawn("probe-broker", async move {
            if peers.probe(node, PROBE_LIMIT).await == Probe::PortClosed {
                this.fence_stopped_broker(node, incarnation).await;
            }
        });
    }

    /// Fences a broker whose port is closed, unless it is fenced already or has restarted since.
    async fn fence_stopped_broker(&self, node: BrokerId, incarnation: u64) {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let Some(broker) = state.broker(node) else {
            return;
        };
        if broker.fenced || broker.incarnation != incarnation || !ctx.metadata.is_controller() {
            return;
        }
        // Each connection of the broker triggers a probe when it closes.
        if self.sessions.lock().is_being_fenced(node) {
            return;
        }
        ctx.runtime.mark("broker.fenced-immediately");
        if broker.leaving {
            info!(ctx.runtime, broker = node.0, "broker {node} has stopped");
        } else {
            warn!(
                ctx.runtime,
                broker = node.0,
                "broker {node} is down (port closed): fenced"
            );
        }
        self.fence(node).await;
    }
}
