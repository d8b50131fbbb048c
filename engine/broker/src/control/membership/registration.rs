//! Broker membership: registration, heartbeats and controlled shutdown. Kafka:
//! BrokerLifecycleManager.
//!
//! ```text
//!  join the quorum --> register (fenced) --> open the logs --> heartbeats (unfenced) --> shutdown
//! ```
//!
//! The registration tells the controller whether the previous incarnation may have lost records.
//! It is committed before the logs are opened (`replicas/logs/open.rs`), so after a crash no replica
//! resumes a role that the metadata gave to the previous incarnation.

use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_metadata::state::Registration as MetadataRegistration;
use highwater_protocol_peer::{Heartbeat, HeartbeatAck, PeerRejection, Registration, Response};
use highwater_runtime::task::{select_biased, timeout};
use highwater_runtime::{LogLimiter, error, interval, warn};
use highwater_types::{DeletionInputs, Release};

use crate::base::config::ClusterConfig;
use crate::base::context::BrokerContext;
use crate::base::limits::retention_budget::volume_bytes;
use crate::control::controller::Controller;
use crate::control::controller_client::{
    CALL_LIMIT, ControllerCallError, ControllerClient, DISCOVER_TIMEOUT,
};
use crate::control::membership::quorum_member::QuorumMember;
use crate::control::publisher::MetadataPublisher;
use crate::replicas::leadership::Leadership;

/// How long a controlled shutdown waits for partition leaderships to move.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// A registered node logs a warning after receiving no metadata for this long.
const NO_METADATA_LOG_DELAY: Duration = Duration::from_secs(10);

/// Whether the logs still have all records of the previous incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogIntegrity {
    Complete,
    MayHaveLostRecords,
}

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
        let integrity = if self.ctx.lost_no_data() {
            LogIntegrity::Complete
        } else {
            LogIntegrity::MayHaveLostRecords
        };
        let Some(cluster) = cluster else {
            return self.register_single_node(integrity).await;
        };
        self.quorum_member.join(cluster).await;
        let registered_at = self.register(integrity).await;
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
    async fn register_single_node(&self, integrity: LogIntegrity) {
        let ctx = &self.ctx;
        let registration = MetadataRegistration {
            broker: self.broker_state(),
            clean: integrity == LogIntegrity::Complete,
            is_unverified: false,
            // The metadata is in the same data directory, so an old copy of one is an old copy of
            // both.
            earlier_incarnations: Vec::new(),
            deletion_inputs: self.deletion_inputs().into(),
        };
        let incarnation = registration.broker.incarnation;
        // If the broker rejoins a cluster, its next incarnation must name this one.
        let was_in_cluster = !ctx.data_dir.incarnations().is_empty();
        if was_in_cluster {
            self.client
                .retry_disk_write(|| ctx.data_dir.add_incarnation(incarnation))
                .await;
        }
        match ctx.metadata.register(&registration).await {
            Ok(_) if was_in_cluster => ctx.data_dir.confirm_incarnation(incarnation).await,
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

    /// This broker as the metadata describes it once it is unfenced.
    fn broker_state(&self) -> BrokerState {
        let ctx = &self.ctx;
        BrokerState {
            id: ctx.metadata.broker(),
            incarnation: ctx.runtime.incarnation(),
            endpoints: ctx.endpoints.clone(),
            address: ctx.address.clone(),
            rack: ctx.settings().rack.clone(),
            release: Release::current(ctx.metadata.supported_levels()),
            fenced: false,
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
    async fn register(&self, integrity: LogIntegrity) -> Duration {
        let ctx = &self.ctx;
        let state = self.broker_state();
        let clean = integrity == LogIntegrity::Complete;
        let registration = Registration {
            node: state.id,
            incarnation: state.incarnation,
            endpoints: state.endpoints,
            address: state.address,
            rack: state.rack,
            release: state.release,
            clean,
            // A process kill is `clean`, but leaves no record of where the logs should end.
            is_unverified: !clean || !ctx.data_dir.was_fully_synced(),
            earlier_incarnations: ctx.data_dir.incarnations().to_vec(),
            deletion_inputs: self.deletion_inputs(),
        };
        self.client
            .retry_disk_write(|| ctx.data_dir.add_incarnation(registration.incarnation))
            .await;
        let wait_log = LogLimiter::default();
        let may_log = || wait_log.allows(ctx.runtime.mono());
        loop {
            let sent_at = ctx.runtime.mono();
            match self.client.call(registration.clone(), CALL_LIMIT).await {
                Ok(Ok(index)) => {
                    while ctx.metadata.applied() < index {
                        if ctx.metadata.quorum().status().lost_entries {
                            self.quorum_member.rejoin().await;
                        }
                        if ctx.runtime.mono() >= sent_at + NO_METADATA_LOG_DELAY && may_log() {
                            error!(
                                ctx.runtime,
                                "this node is registered but receives no metadata: check that the \
                                 other nodes can reach it at {}",
                                ctx.address
                            );
                        }
                        timeout(&ctx.runtime, interval::RETRY, ctx.metadata.next_event()).await;
                    }
                    ctx.data_dir
                        .confirm_incarnation(registration.incarnation)
                        .await;
                    return sent_at;
                }
                Ok(Err(PeerRejection::UnsupportedLevel(level))) => ctx.report_unsupported(level),
                Ok(Err(rejection)) if may_log() => {
                    warn!(
                        ctx.runtime,
                        "the controller rejected this node's registration: {rejection}"
                    );
                }
                Ok(Err(PeerRejection::Impossible(_))) => {
                    ctx.runtime.sleep(interval::BLOCKED_RETRY).await
                }
                Ok(_) => {}
                Err(error) if may_log() => {
                    let unreachable = self.unreachable_nodes().await;
                    warn!(ctx.runtime, "waiting for the cluster: {error}{unreachable}");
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
        let mut unreachable = String::new();
        for node in peers.known() {
            if let Err(error) = peers.dial(node, DISCOVER_TIMEOUT).await {
                unreachable += &format!("; node {node} does not respond: {error}");
            }
        }
        unreachable
    }

    /// Sends heartbeats until the broker stops: periodically, and immediately after metadata has
    /// been applied locally or the controller has changed.
    pub(crate) async fn run_heartbeats(self: Arc<Self>) {
        let ctx = &self.ctx;
        let mut published = 0;
        while !ctx.is_stopping() {
            if ctx.metadata.quorum().status().lost_entries {
                self.quorum_member.rejoin().await;
            }
            published = ctx.metadata.published().unwrap_or(published);
            let sent_at = ctx.runtime.mono();
            let is_controller = ctx.metadata.is_controller();
            let controller = ctx.metadata.controller();
            match self.send_heartbeat(published).await {
                // The controller's own lease replaces what an earlier controller granted.
                Ok(Ok(HeartbeatAck {
                    is_lease_denied: false,
                    ..
                })) if is_controller => {
                    self.leadership.renew_lease_as_controller(sent_at);
                }
                Ok(Ok(HeartbeatAck {
                    is_lease_denied: false,
                    ..
                })) => self.leadership.renew_lease(sent_at),
                Ok(Err(PeerRejection::StaleIncarnation)) => {
                    // An operator removed this broker, or its registration was lost with an
                    // uncommitted entry.
                    self.register(LogIntegrity::MayHaveLostRecords).await;
                    self.quorum_member.reclaim_vote();
                    self.publisher.publish().await;
                }
                Ok(_) | Err(_) => {}
            }
            // If the search for the controller took long, the next heartbeat follows sooner.
            let elapsed = ctx.runtime.mono().saturating_sub(sent_at);
            let interval = Duration::from_millis(ctx.settings().heartbeat_interval_ms);
            let interval = interval.saturating_sub(elapsed);
            // The controller waits for this broker's progress, and a new controller has no heartbeat
            // from it yet. So either change ends the interval.
            let is_unchanged = || {
                ctx.metadata
                    .published()
                    .is_none_or(|index| index == published)
                    && ctx.metadata.controller() == controller
            };
            let changed = async {
                while is_unchanged() {
                    ctx.metadata.next_event().await;
                }
            };
            select_biased(changed, ctx.runtime.sleep(interval)).await;
        }
    }

    /// Sends one heartbeat, which reports that the commit `published` has taken effect here.
    async fn send_heartbeat(
        &self,
        published: u64,
    ) -> Result<Response<Heartbeat>, ControllerCallError> {
        let heartbeat = Heartbeat {
            node: self.ctx.metadata.broker(),
            incarnation: self.ctx.runtime.incarnation(),
            published,
            leaving: self.leadership.is_leaving(),
        };
        let limit = self.ctx.session_timeout();
        self.client.call(heartbeat, limit).await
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
            let published = ctx.metadata.published().unwrap_or(0);
            let sent_at = ctx.runtime.mono();
            let response = self.send_heartbeat(published).await;
            if let Ok(Ok(HeartbeatAck {
                is_lease_denied: false,
                ..
            })) = response
            {
                self.leadership.renew_lease(sent_at);
            }
            match response {
                Ok(
                    Ok(HeartbeatAck {
                        may_leave: true, ..
                    })
                    | Err(PeerRejection::StaleIncarnation),
                )
                | Err(_) => break,
                Ok(_) => ctx.runtime.sleep(interval::RETRY).await,
            }
        }
        self.controller.resign().await;
    }
}
