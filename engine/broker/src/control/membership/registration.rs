//! Broker membership: registration, heartbeats and controlled shutdown. Kafka:
//! BrokerLifecycleManager.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_metadata::state::Registration as Registered;
use highwater_protocol_peer::{Heartbeat, HeartbeatAck, PeerRejection, Registration, Response};
use highwater_runtime::task::{select_biased, timeout};
use highwater_runtime::{LogLimiter, error, warn};
use highwater_types::{DeletionInputs, Release};

use crate::base::config::ClusterConfig;
use crate::base::context::BrokerContext;
use crate::base::limits::retention_budget::volume_bytes;
use crate::control::controller::Controller;
use crate::control::controller_client::{
    CALL_LIMIT, ControllerCallError, ControllerClient, DISCOVER_TIMEOUT, RETRY_BACKOFF,
};
use crate::control::membership::quorum_member::QuorumMember;
use crate::control::publisher::MetadataPublisher;
use crate::replicas::leadership::Leadership;

/// How long a controlled shutdown waits for partition leaderships to move.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// A registered node logs a warning after receiving no metadata for this long.
const NO_METADATA_LOG_DELAY: Duration = Duration::from_secs(10);

/// The pause after a rejected registration that needs an operator, as of a decommissioned broker.
const REJECTED_BACKOFF: Duration = Duration::from_secs(1);

/// This broker's registration and session with the controller.
pub(crate) struct Membership {
    ctx: Arc<BrokerContext>,
    client: Arc<ControllerClient>,
    controller: Arc<Controller>,
    publisher: Arc<MetadataPublisher>,
    leadership: Arc<Leadership>,
    quorum_member: Arc<QuorumMember>,
}

impl Membership {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        client: &Arc<ControllerClient>,
        controller: &Arc<Controller>,
        publisher: &Arc<MetadataPublisher>,
        leadership: &Arc<Leadership>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            client: Arc::clone(client),
            controller: Arc::clone(controller),
            publisher: Arc::clone(publisher),
            leadership: Arc::clone(leadership),
            quorum_member: QuorumMember::new(ctx, client),
        })
    }

    /// Registers this incarnation with the controller. A single-node broker (no `cluster`) is its
    /// own controller.
    pub(crate) async fn enter_cluster(&self, cluster: Option<&ClusterConfig>) {
        let clean = self.ctx.lost_no_data();
        let Some(cluster) = cluster else {
            return self.register_single_node(clean).await;
        };
        self.quorum_member.join(cluster).await;
        let registered_at = self.register(clean).await;
        self.leadership.renew_lease(registered_at);
    }

    /// Requests promotion to voter whenever this node needs it, until the broker stops.
    pub(crate) async fn run_promotion(self: Arc<Self>) {
        self.quorum_member.become_voter().await;
    }

    /// Registers a single-node broker with itself.
    ///
    /// If the write fails, the broker keeps its leader epochs, so that an operator can free
    /// space through it. No other broker can have been the leader in the meantime. If a power loss
    /// has dropped records, their offsets are assigned again in the same epoch.
    async fn register_single_node(&self, clean: bool) {
        let ctx = &self.ctx;
        let registration = Registered {
            broker: self.registered_as(false),
            clean,
            is_unverified: false,
            // The metadata is in the same data directory, so an old copy of one is an old copy of
            // both.
            earlier_incarnations: Vec::new(),
            deletion_inputs: self.deletion_inputs().into(),
        };
        let start = registration.broker.incarnation;
        // If the broker rejoins a cluster, its next incarnation must name this one.
        let was_in_cluster = !ctx.data_dir.incarnations().is_empty();
        if was_in_cluster {
            self.client
                .retry_disk_write(|| ctx.data_dir.add_incarnation(start))
                .await;
        }
        match ctx.metadata.register(&registration).await {
            Ok(_) if was_in_cluster => ctx.data_dir.confirm_incarnation(start).await,
            Ok(_) => {}
            Err(error) => {
                ctx.runtime.mark("startup.epochs-kept");
                error!(
                    ctx.runtime,
                    "cannot record this incarnation in the metadata: {error}"
                );
            }
        }
    }

    fn registered_as(&self, fenced: bool) -> BrokerState {
        let ctx = &self.ctx;
        BrokerState {
            id: ctx.metadata.broker(),
            incarnation: ctx.runtime.incarnation(),
            endpoints: ctx.endpoints.clone(),
            address: ctx.address.clone(),
            rack: ctx.settings().rack.clone(),
            release: Release::current(ctx.metadata.supported_levels()),
            fenced,
            leaving: false,
        }
    }

    fn deletion_inputs(&self) -> DeletionInputs {
        let ctx = &self.ctx;
        DeletionInputs {
            settings: ctx.metadata.statics().deleting(),
            volume_bytes: volume_bytes(&ctx.runtime),
            wall_ms: ctx.runtime.system_wall_ms(),
        }
    }

    /// Registers with the controller and waits until this node has applied that commit. Its
    /// metadata has then caught up, so no client is served stale metadata (KIP-631).
    ///
    /// Returns when the successful request was sent. A lease may start at that time only once the
    /// broker has given up the leaderships that it had before.
    async fn register(&self, clean: bool) -> Duration {
        let ctx = &self.ctx;
        let state = self.registered_as(true);
        let registration = Registration {
            node: state.id,
            incarnation: state.incarnation,
            endpoints: state.endpoints,
            address: state.address,
            rack: state.rack,
            release: state.release,
            clean,
            is_unverified: !clean || !ctx.data_dir.was_fully_synced(),
            after: ctx.data_dir.incarnations().to_vec(),
            deletion_inputs: self.deletion_inputs(),
        };
        self.client
            .retry_disk_write(|| ctx.data_dir.add_incarnation(registration.incarnation))
            .await;
        let wait_log = LogLimiter::default();
        let may_log = || wait_log.allows(ctx.runtime.mono());
        loop {
            let asked_at = ctx.runtime.mono();
            match self.client.call(registration.clone(), CALL_LIMIT).await {
                Ok(Ok(index)) => {
                    while ctx.metadata.applied() < index {
                        if ctx.metadata.quorum().status().lost_entries {
                            self.quorum_member.rejoin().await;
                        }
                        if ctx.runtime.mono() >= asked_at + NO_METADATA_LOG_DELAY && may_log() {
                            error!(
                                ctx.runtime,
                                "this node is registered but receives no metadata: check that the \
                                 other nodes can reach it at {}",
                                ctx.address
                            );
                        }
                        timeout(&ctx.runtime, RETRY_BACKOFF, ctx.metadata.next_event()).await;
                    }
                    ctx.data_dir
                        .confirm_incarnation(registration.incarnation)
                        .await;
                    return asked_at;
                }
                Ok(Err(PeerRejection::UnsupportedLevel(level))) => ctx.report_unsupported(level),
                Ok(Err(rejection)) if may_log() => {
                    warn!(
                        ctx.runtime,
                        "the controller rejected this node's registration: {rejection}"
                    );
                }
                Ok(Err(PeerRejection::Impossible(_))) => ctx.runtime.sleep(REJECTED_BACKOFF).await,
                Ok(_) => {}
                Err(error) if may_log() => {
                    let silent = self.unreachable_nodes().await;
                    warn!(ctx.runtime, "waiting for the cluster: {error}{silent}");
                }
                Err(_) => {}
            }
            self.client.back_off().await;
        }
    }

    /// Lists the nodes that do not respond and the reasons, as a suffix for a log line.
    async fn unreachable_nodes(&self) -> String {
        let Some(peers) = &self.ctx.peers else {
            return String::new();
        };
        let mut silent = String::new();
        for node in peers.known() {
            if let Err(error) = peers.dial(node, DISCOVER_TIMEOUT).await {
                silent += &format!("; node {node} does not respond: {error}");
            }
        }
        silent
    }

    /// Sends heartbeats until the broker stops: periodically, and immediately after metadata has
    /// been applied locally or the controller has changed.
    pub(crate) async fn run_heartbeats(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut acted = 0;
        while !ctx.is_stopping() {
            if ctx.metadata.quorum().status().lost_entries {
                self.quorum_member.rejoin().await;
            }
            acted = ctx.metadata.published().unwrap_or(acted);
            let (asked_at, controls) = (ctx.runtime.mono(), ctx.metadata.is_controller());
            let controller = ctx.metadata.controller();
            match self.send_heartbeat(acted).await {
                // The controller's own lease replaces what an earlier controller granted.
                Ok(Ok(HeartbeatAck { fenced: false, .. })) if controls => {
                    self.leadership.renew_lease_as_controller(asked_at);
                }
                Ok(Ok(HeartbeatAck { fenced: false, .. })) => self.leadership.renew_lease(asked_at),
                Ok(Err(PeerRejection::StaleIncarnation)) => {
                    // An operator removed this broker, or its registration was lost with an
                    // uncommitted entry.
                    self.register(false).await;
                    self.quorum_member.reclaim_vote();
                    self.publisher.publish().await;
                }
                Ok(_) | Err(_) => {}
            }
            // If the search for the controller took long, the next heartbeat follows sooner.
            let took = ctx.runtime.mono().saturating_sub(asked_at);
            let interval = Duration::from_millis(ctx.settings().heartbeat_interval_ms);
            let interval = interval.saturating_sub(took);
            // A new controller has no heartbeat from this broker yet.
            let is_as_told = || {
                ctx.metadata.published().is_none_or(|now| now == acted)
                    && ctx.metadata.controller() == controller
            };
            let followed = async {
                while is_as_told() {
                    ctx.metadata.next_event().await;
                }
            };
            select_biased(followed, ctx.runtime.sleep(interval)).await;
        }
    }

    async fn send_heartbeat(&self, acted: u64) -> Result<Response<Heartbeat>, ControllerCallError> {
        let beat = Heartbeat {
            node: self.ctx.metadata.broker(),
            incarnation: self.ctx.runtime.incarnation(),
            published: acted,
            leaving: self.leadership.is_leaving(),
        };
        let limit = self.ctx.session_timeout();
        self.client.call(beat, limit).await
    }

    /// Controlled shutdown: hands over every partition leadership that another replica can take,
    /// and then the controller role.
    pub(crate) async fn controlled_shutdown(&self) {
        let ctx = &self.ctx;
        if ctx.is_single_node() {
            return;
        }
        self.controller.transfers.prepare_shutdown().await;
        self.leadership.leave();
        let deadline = ctx.runtime.mono() + SHUTDOWN_TIMEOUT;
        while ctx.runtime.mono() < deadline {
            let acted = ctx.metadata.published().unwrap_or(0);
            let asked_at = ctx.runtime.mono();
            let beat = self.send_heartbeat(acted).await;
            if let Ok(Ok(HeartbeatAck { fenced: false, .. })) = beat {
                self.leadership.renew_lease(asked_at);
            }
            match beat {
                Ok(
                    Ok(HeartbeatAck {
                        may_leave: true, ..
                    })
                    | Err(PeerRejection::StaleIncarnation),
                )
                | Err(_) => break,
                Ok(_) => ctx.runtime.sleep(RETRY_BACKOFF).await,
            }
        }
        self.controller.resign().await;
    }
}
