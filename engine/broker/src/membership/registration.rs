//! Broker membership: registration, heartbeats, metadata updates and controlled shutdown. Kafka:
//! BrokerLifecycleManager.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::BrokerState;
use highwater_metadata::state::Registration as Registered;
use highwater_protocol_peer::{Call, Heartbeat, PeerRejection, Registration, Reply};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{DiskError, LogLimiter, error, warn};
use highwater_types::{BrokerId, plant};

use crate::Broker;
use crate::peer::{Caller, PeerError, Probe};
use crate::recovery::unclean_recovery::UncleanRecovery;

/// Backoff between attempts to find the controller.
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(50);

/// How long [`Broker::call_controller`] relies on the controller known to the local quorum state
/// before it asks other nodes. An election takes less.
const DISCOVER_AFTER: Duration = Duration::from_secs(1);

/// Timeout for each of those discovery requests.
const DISCOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A request fails after this long without any known controller, so that the caller can react in
/// time.
const NO_CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for one request to the controller.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(5);

/// How long a controlled shutdown waits for partition leaderships to move.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a stopping controller waits for another voter to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a request to the controller got no response.
#[derive(Debug, thiserror::Error)]
pub enum ControllerCallError {
    /// No controller was found in time; the request was not executed.
    #[error("no controller is known: a majority of the cluster's nodes must be up")]
    NoController,
    /// This node is the controller and cannot reach a majority; the request may still take effect
    /// later.
    #[error("this controller cannot reach a majority of the cluster's nodes")]
    NoMajority,
    /// The connection closed or the request timed out; it may have been executed.
    #[error(transparent)]
    Peer(#[from] PeerError),
}

/// A registered node logs a warning after receiving no metadata for this long.
const NO_METADATA_LOG_DELAY: Duration = Duration::from_secs(10);

/// Whether it is safe for two successive controllers to both execute `call`.
fn is_idempotent(call: &Call) -> bool {
    matches!(
        call,
        Call::Register(_)
            | Call::Heartbeat(_)
            | Call::AlterIsr(_)
            | Call::Sealed(_)
            | Call::Lost(_)
            | Call::Unreadable(_)
            | Call::LogEndOffsets(_)
    )
}

/// Formats a controller's rejection for a log line.
pub(crate) fn rejection_reason(reply: &Reply) -> String {
    match reply {
        Reply::Rejected(PeerRejection::Unavailable(why) | PeerRejection::Impossible(why)) => {
            why.clone()
        }
        other => format!("{other:?}"),
    }
}

impl Broker {
    /// The [`Caller`] for requests that this node sends to itself.
    pub(crate) fn local_caller(&self) -> Caller {
        Caller {
            node: self.metadata.broker(),
            incarnation: self.runtime.incarnation(),
            connection: 0,
        }
    }

    /// Sends `call` to the controller, which may be this node, searching for it for at most
    /// `limit`. An idempotent `call` is resent as soon as there is a new controller.
    ///
    /// # Errors
    /// [`ControllerCallError`]; after [`ControllerCallError::Peer`] the request may have been
    /// executed.
    pub async fn call_controller(
        self: &Arc<Self>,
        call: Call,
        limit: Duration,
    ) -> Result<Reply, ControllerCallError> {
        let deadline = self.runtime.mono() + limit;
        let me = self.metadata.broker();
        let (mut look_at, mut found) = (self.runtime.mono() + DISCOVER_AFTER, None);
        let (mut led_at, mut believed_then) = (self.runtime.mono(), self.metadata.controller());
        loop {
            let now = self.runtime.mono();
            let left = deadline.saturating_sub(now);
            if left.is_zero() || now >= led_at + NO_CONTROLLER_TIMEOUT {
                return Err(ControllerCallError::NoController);
            }
            if now >= look_at {
                found = self.discover_controller().await;
                look_at = self.runtime.mono() + DISCOVER_AFTER;
            }
            // A controller named by other nodes takes precedence over the locally known one, which
            // may be down, until the local quorum state names a different one.
            let believed = self.metadata.controller();
            if believed != believed_then && believed.is_some() {
                (found, believed_then) = (None, believed);
            }
            let known = found.or(believed);
            if known.is_some() {
                led_at = now;
            }
            let reply = match (known, &self.cluster.peers) {
                (Some(controller), _) if controller == me => {
                    // A controller that has lost its majority may wait long for a commit.
                    let caller = self.local_caller();
                    let response = self.handle_peer_call(&caller, call.clone());
                    let response = timeout(&self.runtime, left, response).await;
                    Some(response.ok_or(ControllerCallError::NoMajority)?)
                }
                (Some(controller), Some(peers)) => {
                    let response = peers.call(controller, call.clone(), left);
                    let responded = match is_idempotent(&call) {
                        true => select_biased(response, self.await_new_controller(believed)).await,
                        false => Either::First(response.await),
                    };
                    match responded {
                        Either::First(Ok(reply)) => Some(reply),
                        Either::First(Err(error)) if error.may_have_executed() => {
                            return Err(error.into());
                        }
                        Either::First(Err(_)) => None,
                        Either::Second(()) => {
                            found = None;
                            continue;
                        }
                    }
                }
                _ => None,
            };
            found = match reply {
                None => None,
                Some(Reply::Rejected(PeerRejection::NotController(next))) => {
                    next.filter(|next| *next != me && self.knows_address(*next))
                }
                Some(reply) => return Ok(reply),
            };
            // A new controller ends this wait at once. The wait is short, because one may have been
            // elected just before it.
            timeout(&self.runtime, RETRY_BACKOFF, self.metadata.next_event()).await;
        }
    }

    /// Whether the address of `node` is known.
    fn knows_address(&self, node: BrokerId) -> bool {
        let peers = self.cluster.peers.as_ref();
        peers.is_some_and(|peers| peers.address(node).is_some())
    }

    /// Waits until the quorum has a leader other than `believed`.
    async fn await_new_controller(&self, believed: Option<BrokerId>) {
        while self
            .metadata
            .controller()
            .is_none_or(|now| Some(now) == believed)
        {
            timeout(&self.runtime, RETRY_BACKOFF, self.metadata.next_event()).await;
        }
    }

    /// Asks the other nodes for the quorum leader and its address.
    ///
    /// Normally the leader's own messages identify it. They do not arrive if the leader or this
    /// node has joined or changed its address, and the other one does not know that address yet.
    async fn discover_controller(&self) -> Option<BrokerId> {
        let peers = self.cluster.peers.as_ref()?;
        for node in peers.known() {
            let seen = peers.call(node, Call::Discover, DISCOVER_TIMEOUT).await;
            let Ok(Reply::Discovered { leader, .. }) = seen else {
                continue;
            };
            match leader {
                Some((leader, address)) if leader != self.metadata.broker() => {
                    peers.set_address(leader, &address);
                    return Some(leader);
                }
                Some(_) => {}
                None => {
                    // That node may have to vote for this one without knowing its address: see
                    // `Broker::learn_peer_address`.
                    let call = Call::Join {
                        node: self.metadata.broker(),
                        address: self.cluster.address.clone(),
                        voter: true,
                    };
                    let _ = peers.call(node, call, DISCOVER_TIMEOUT).await;
                }
            }
        }
        None
    }

    /// Registers a single-node broker with itself.
    ///
    /// If the write fails, the broker keeps its leader epochs. This is safe: such a disk accepts no
    /// records either, and no other broker can have been the leader in the meantime.
    pub(crate) async fn register_single_node(&self, clean: bool) {
        let registration = Registered {
            broker: self.registered_as(false),
            clean,
            is_unverified: false,
            // The metadata is in the same data directory, so an old copy of one is an old copy of
            // both.
            earlier_incarnations: Vec::new(),
        };
        let start = registration.broker.incarnation;
        // If the broker rejoins a cluster, its next incarnation must name this one.
        let was_in_cluster = !self.data_dir.incarnations().is_empty();
        if was_in_cluster {
            self.retry_disk_write(|| self.data_dir.add_incarnation(start))
                .await;
        }
        match self.metadata.register(&registration).await {
            Ok(_) if was_in_cluster => self.data_dir.confirm_incarnation(start).await,
            Ok(_) => {}
            Err(error) => error!(
                self.runtime,
                "cannot record this incarnation in the metadata: {error}"
            ),
        }
    }

    fn registered_as(&self, fenced: bool) -> BrokerState {
        BrokerState {
            id: self.metadata.broker(),
            incarnation: self.runtime.incarnation(),
            endpoints: self.endpoints.clone(),
            address: self.cluster.address.clone(),
            rack: self.settings().rack.clone(),
            fenced,
            leaving: false,
        }
    }

    /// Registers with the controller and waits until this node has applied that commit. Its
    /// metadata has then caught up, so no client is served stale metadata (kafka rule 130).
    ///
    /// Returns when the successful request was sent. A lease may start at that time only once the
    /// broker has given up the leaderships that it had before.
    pub(crate) async fn register(self: &Arc<Self>, clean: bool) -> Duration {
        let state = self.registered_as(true);
        let registration = Registration {
            node: state.id,
            incarnation: state.incarnation,
            endpoints: state.endpoints,
            address: state.address,
            rack: state.rack,
            clean,
            is_unverified: !clean || !self.data_dir.was_fully_synced(),
            after: self.data_dir.incarnations().to_vec(),
        };
        self.retry_disk_write(|| self.data_dir.add_incarnation(registration.incarnation))
            .await;
        let wait_log = LogLimiter::default();
        let may_log = || wait_log.allows(self.runtime.mono());
        loop {
            let call = Call::Register(registration.clone());
            let asked_at = self.runtime.mono();
            match self.call_controller(call, CALL_LIMIT).await {
                Ok(Reply::Registered { index }) => {
                    while self.metadata.applied() < index {
                        if self.metadata.quorum().status().lost_entries {
                            self.rejoin().await;
                        }
                        if self.runtime.mono() >= asked_at + NO_METADATA_LOG_DELAY && may_log() {
                            error!(
                                self.runtime,
                                "this node is registered but receives no metadata: check that the \
                                 other nodes can reach it at {}",
                                self.cluster.address
                            );
                        }
                        timeout(&self.runtime, RETRY_BACKOFF, self.metadata.next_event()).await;
                    }
                    self.data_dir
                        .confirm_incarnation(registration.incarnation)
                        .await;
                    return asked_at;
                }
                Ok(other) if may_log() => {
                    warn!(
                        self.runtime,
                        "the controller rejected this node's registration: {}",
                        rejection_reason(&other)
                    );
                }
                Ok(_) => {}
                Err(error) if may_log() => {
                    let silent = self.unreachable_nodes().await;
                    warn!(self.runtime, "waiting for the cluster: {error}{silent}");
                }
                Err(_) => {}
            }
            self.back_off().await;
        }
    }

    /// Retries a write to the data directory until it succeeds; for writes without which startup
    /// must not continue.
    pub(crate) async fn retry_disk_write<F>(&self, change: impl Fn() -> F)
    where
        F: Future<Output = Result<(), DiskError>>,
    {
        let wait_log = LogLimiter::default();
        while let Err(error) = change().await {
            if wait_log.allows(self.runtime.mono()) {
                error!(self.runtime, "waiting for the disk: {error}");
            }
            self.back_off().await;
        }
    }

    /// Backs off before a request to the controller is retried during startup.
    ///
    /// If this node is the controller and has no disk space to commit, it transfers quorum
    /// leadership here, because the task that normally does so may not be running yet.
    pub(crate) async fn back_off(&self) {
        if self.metadata.is_controller() && !self.metadata.has_space() {
            self.transfer_quorum_leadership();
        }
        self.runtime.sleep(RETRY_BACKOFF).await;
    }

    /// Lists the nodes that do not respond, as a suffix for a log line.
    async fn unreachable_nodes(&self) -> String {
        let Some(peers) = &self.cluster.peers else {
            return String::new();
        };
        let mut silent = Vec::new();
        for node in peers.known() {
            if !matches!(
                peers.probe(node, DISCOVER_TIMEOUT).await,
                Probe::Alive { .. }
            ) {
                silent.push(node.to_string());
            }
        }
        match silent.len() {
            0 => String::new(),
            1 => format!("; node {} does not respond", silent[0]),
            _ => format!("; nodes {} do not respond", silent.join(", ")),
        }
    }

    /// Sends heartbeats until the broker stops: periodically, and immediately after metadata has
    /// been applied locally or the controller has changed.
    pub(crate) async fn heartbeat(self: Arc<Self>) {
        let mut acted = 0;
        while !self.is_stopping() {
            if self.metadata.quorum().status().lost_entries {
                self.rejoin().await;
            }
            acted = self.metadata.published().unwrap_or(acted);
            let (asked_at, controls) = (self.runtime.mono(), self.metadata.is_controller());
            let controller = self.metadata.controller();
            match self.send_heartbeat(acted).await {
                // The controller's own lease replaces what an earlier controller granted.
                Ok(Reply::HeartbeatAck { fenced: false, .. }) if controls => {
                    self.extend_lease_as_controller(asked_at);
                }
                Ok(Reply::HeartbeatAck { fenced: false, .. }) => self.extend_lease(asked_at),
                Ok(Reply::Rejected(PeerRejection::StaleIncarnation)) => {
                    // An operator removed this broker, or its registration was lost with an
                    // uncommitted entry.
                    self.register(false).await;
                    self.reclaim_vote();
                    self.publish_metadata().await;
                }
                Ok(_) | Err(_) => {}
            }
            // If the search for the controller took long, the next heartbeat follows sooner.
            let took = self.runtime.mono().saturating_sub(asked_at);
            let interval = Duration::from_millis(self.settings().heartbeat_interval_ms);
            let interval = interval.saturating_sub(took);
            // A new controller has no heartbeat from this broker yet.
            let is_as_told = || {
                self.metadata.published().is_none_or(|now| now == acted)
                    && self.metadata.controller() == controller
            };
            let followed = async {
                while is_as_told() {
                    self.metadata.next_event().await;
                }
            };
            select_biased(followed, self.runtime.sleep(interval)).await;
        }
    }

    /// Waits, for at most one session timeout, while a client names a newer leader epoch than this
    /// broker knows.
    ///
    /// The metadata normally delivers that epoch soon. If not, either this broker is isolated
    /// ([`Broker::lease_expired`]), or the epoch belongs to an earlier topic of the same name.
    pub async fn catch_up(&self, is_behind: impl Fn() -> bool) {
        let session = Duration::from_millis(self.settings().session_timeout_ms);
        let deadline = self.runtime.mono() + session;
        while !self.cluster.is_single_node() && is_behind() && self.runtime.mono() < deadline {
            self.runtime.mark("epoch.awaited");
            timeout(&self.runtime, RETRY_BACKOFF, self.metadata.next_event()).await;
        }
    }

    async fn send_heartbeat(self: &Arc<Self>, acted: u64) -> Result<Reply, ControllerCallError> {
        let beat = Heartbeat {
            node: self.metadata.broker(),
            incarnation: self.runtime.incarnation(),
            published: acted,
            leaving: self.cluster.leaving.load(Ordering::Relaxed),
        };
        let limit = Duration::from_millis(self.settings().session_timeout_ms);
        self.call_controller(Call::Heartbeat(beat), limit).await
    }

    /// Applies metadata changes as they are committed, until the broker stops.
    pub(crate) async fn follow_metadata(self: Arc<Self>) {
        while !self.is_stopping() {
            if self.metadata.has_waiting_changes() {
                self.publish_metadata().await;
            } else {
                // A change that came between the check and this wait is seen after the pause at the
                // latest.
                timeout(&self.runtime, RETRY_BACKOFF, self.metadata.next_event()).await;
            }
        }
    }

    /// Controlled shutdown: hands over every partition leadership that another replica can take,
    /// and then the controller role.
    pub(crate) async fn controlled_shutdown(self: &Arc<Self>) {
        if self.cluster.is_single_node() {
            return;
        }
        self.cluster.leaving.store(true, Ordering::Relaxed);
        self.shorten_lease();
        let deadline = self.runtime.mono() + SHUTDOWN_TIMEOUT;
        while self.runtime.mono() < deadline {
            let acted = self.metadata.published().unwrap_or(0);
            let asked_at = self.runtime.mono();
            let beat = self.send_heartbeat(acted).await;
            if let Ok(Reply::HeartbeatAck { fenced: false, .. }) = beat {
                self.extend_lease(asked_at);
            }
            match beat {
                Ok(Reply::HeartbeatAck {
                    may_leave: true, ..
                })
                | Err(_) => break,
                Ok(_) => self.runtime.sleep(RETRY_BACKOFF).await,
            }
        }
        self.resign_controller().await;
    }

    /// Transfers the controller role, if this node has it, so that the cluster need not wait for an
    /// election timeout. If there is no other voter, waits for all brokers to apply the committed
    /// metadata, because no node could send it to them later.
    async fn resign_controller(self: &Arc<Self>) {
        let deadline = self.runtime.mono() + TRANSFER_TIMEOUT;
        while self.metadata.is_controller() && self.runtime.mono() < deadline {
            if !self.transfer_quorum_leadership() {
                timeout(&self.runtime, TRANSFER_TIMEOUT, self.await_propagation()).await;
                return;
            }
            timeout(&self.runtime, 2 * RETRY_BACKOFF, self.metadata.next_event()).await;
        }
    }

    /// Asks the voter with the most up-to-date log to take over. Returns false if there is no other
    /// voter.
    pub(crate) fn transfer_quorum_leadership(&self) -> bool {
        let status = self.metadata.quorum().status();
        let me = self.metadata.broker();
        let others = status.members.iter();
        let others = others.filter(|one| one.is_voter && one.id != me);
        let successor = others.max_by_key(|one| (one.matched, one.last_contact));
        successor
            .map(|successor| self.metadata.quorum().transfer(successor.id))
            .is_some()
    }

    /// Spawns the background tasks of a cluster member.
    pub(crate) fn spawn_cluster_tasks(self: &Arc<Self>) {
        if self.cluster.is_single_node() {
            return;
        }
        let runtime = &self.runtime;
        runtime.spawn("heartbeat", Arc::clone(self).heartbeat());
        runtime.spawn("follow-metadata", Arc::clone(self).follow_metadata());
        runtime.spawn("leader-balancer", Arc::clone(self).run_leader_balancer());
        runtime.spawn("alter-isr", Arc::clone(self).run_alter_isr());
        runtime.spawn("seal", Arc::clone(self).report_sealed_segments());
        runtime.spawn("scrub", Arc::clone(self).scrub());
        runtime.spawn("repair", Arc::clone(self).repair());
        runtime.spawn("voter", Arc::clone(self).become_voter());
        let recovery = UncleanRecovery::default();
        runtime.spawn("unclean-recovery", recovery.run(Arc::clone(self)));
        self.start_fetchers();
    }

    /// The advertised host and port of `listener` on `broker`; `None` if the broker is not
    /// registered or has no such listener.
    pub fn endpoint(&self, broker: BrokerId, listener: &str) -> Option<(String, u16)> {
        let state = self.metadata.state();
        let endpoints = match broker == self.metadata.broker() {
            true => &self.endpoints,
            false => &state.broker(broker)?.endpoints,
        };
        let found = endpoints.iter().find(|it| it.listener == listener);
        plant!(FirstListenerAdvertised => let found = match broker == self.metadata.broker() {
            true => found,
            false => endpoints.first(),
        });
        let found = found?;
        Some((found.host.clone(), found.port))
    }
}
