//! Sends requests to the controller, whichever node that is. Kafka: NodeToControllerChannelManager.

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_peer::{
    AlterIsr, Caller, Discover, Discovered, Heartbeat, PeerRejection, Registration,
    ReportClockStep, ReportDisk, ReportLogEnds, ReportLost, ReportSealed, ReportUnreadable,
    Request, Response,
};
use highwater_runtime::task::{Either, LocalBoxFuture, select_biased, timeout};
use highwater_runtime::{DiskError, LogLimiter, error, interval};
use highwater_types::BrokerId;

use crate::base::context::{BrokerContext, QuorumRole};
use crate::base::peer::PeerError;
use crate::control::controller::Controller;

/// How long [`ControllerClient::call`] relies on the controller known to the local quorum state
/// before it asks other nodes. An election takes less.
const DISCOVER_AFTER: Duration = Duration::from_secs(1);

/// Timeout for each of those discovery requests.
pub(crate) const DISCOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A request fails after this long without any known controller, so that the caller can react in
/// time.
const NO_CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for one request to the controller.
pub(crate) const CALL_LIMIT: Duration = Duration::from_secs(5);

/// How long a broker waits for the controller's response to a client's request.
pub(crate) const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);
/// A controller that has sent nothing for longer than this may be down.
const SILENT_MAX: Duration = Duration::from_secs(3);

/// The requests that two successive controllers may both execute.
const IDEMPOTENT_KEYS: [u16; 9] = [
    Registration::KEY,
    Heartbeat::KEY,
    AlterIsr::KEY,
    ReportSealed::KEY,
    ReportLost::KEY,
    ReportUnreadable::KEY,
    ReportLogEnds::KEY,
    ReportDisk::KEY,
    ReportClockStep::KEY,
];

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

/// Finds the controller and calls it.
pub(crate) struct ControllerClient {
    ctx: Arc<BrokerContext>,
    controller: Arc<Controller>,
}

impl ControllerClient {
    pub(crate) fn new(ctx: &Arc<BrokerContext>, controller: &Arc<Controller>) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            controller: Arc::clone(controller),
        })
    }

    /// Sends `request` to the controller, which may be this node, searching for it for at most
    /// `limit`. An idempotent `request` is resent as soon as there is a new controller.
    ///
    /// # Errors
    /// [`ControllerCallError`]; after [`ControllerCallError::Peer`] the request may have been
    /// executed.
    pub(crate) async fn call<R: Request>(
        &self,
        request: R,
        limit: Duration,
    ) -> Result<Response<R>, ControllerCallError> {
        let ctx = &self.ctx;
        let deadline = ctx.runtime.mono() + limit;
        let me = ctx.metadata.broker();
        let mut discover_at = ctx.runtime.mono() + DISCOVER_AFTER;
        // The controller that another node has named.
        let mut discovered = None;
        let mut controller_known_at = ctx.runtime.mono();
        let mut previous_quorum_leader = ctx.metadata.controller();
        loop {
            let now = ctx.runtime.mono();
            let left = deadline.saturating_sub(now);
            if left.is_zero() || now >= controller_known_at + NO_CONTROLLER_TIMEOUT {
                return Err(ControllerCallError::NoController);
            }
            if now >= discover_at {
                discovered = self.discover_controller().await;
                discover_at = ctx.runtime.mono() + DISCOVER_AFTER;
            }
            // A controller named by other nodes takes precedence over the locally known one, which
            // may be down, until the local quorum state names a different one.
            let quorum_leader = ctx.metadata.controller();
            if quorum_leader != previous_quorum_leader && quorum_leader.is_some() {
                discovered = None;
                previous_quorum_leader = quorum_leader;
            }
            let controller = discovered.or(quorum_leader);
            if controller.is_some() {
                controller_known_at = now;
            }
            let response = match (controller, &ctx.peers) {
                (Some(controller), _) if controller == me => {
                    // A controller that has lost its majority may wait long for a commit.
                    let mut pending = ctx.call_local(request.clone());
                    let response = timeout(&ctx.runtime, left, &mut pending).await;
                    if response.is_none() {
                        // As for another node's request, the handler continues. It may be waiting for a
                        // leader transfer, which a retry would begin again.
                        ctx.runtime
                            .spawn("controller-request", async move { drop(pending.await) });
                    }
                    Some(response.ok_or(ControllerCallError::NoMajority)?)
                }
                (Some(controller), Some(peers)) => {
                    let pending = peers.call(controller, request.clone(), left);
                    let outcome = if IDEMPOTENT_KEYS.contains(&R::KEY) {
                        select_biased(pending, self.await_new_controller(quorum_leader)).await
                    } else {
                        Either::First(pending.await)
                    };
                    match outcome {
                        Either::First(Ok(response)) => Some(response),
                        Either::First(Err(error)) if error.may_have_executed() => {
                            return Err(error.into());
                        }
                        Either::First(Err(_)) => None,
                        Either::Second(()) => {
                            discovered = None;
                            continue;
                        }
                    }
                }
                _ => None,
            };
            discovered = match response {
                None => None,
                Some(Err(PeerRejection::NotController(next))) => {
                    next.filter(|next| *next != me && self.knows_address(*next))
                }
                Some(response) => return Ok(response),
            };
            // A new controller ends this wait at once. The wait is short, because one may have been
            // elected just before it.
            timeout(&ctx.runtime, interval::RETRY, ctx.metadata.next_event()).await;
        }
    }

    /// Awaits `handle` if this node is the controller, or else forwards the request of a local client.
    pub(crate) async fn on_controller<R: Request>(
        &self,
        from: Caller,
        request: &R,
        handle: impl Future<Output = Response<R>>,
    ) -> Response<R> {
        let metadata = &self.ctx.metadata;
        if metadata.is_still_controller().await {
            return handle.await;
        }
        if from.node != metadata.broker() {
            return Err(PeerRejection::NotController(metadata.controller()));
        }
        if metadata.is_controller() {
            return Err(PeerRejection::unavailable(ControllerCallError::NoMajority));
        }
        self.call(request.clone(), FORWARD_TIMEOUT)
            .await
            .map_err(PeerRejection::unavailable)?
    }

    /// Whether the address of `node` is known.
    fn knows_address(&self, node: BrokerId) -> bool {
        let peers = self.ctx.peers.as_ref();
        peers.is_some_and(|peers| peers.address(node).is_some())
    }

    /// Waits until the quorum has a leader other than `previous`.
    async fn await_new_controller(&self, previous: Option<BrokerId>) {
        let ctx = &self.ctx;
        while ctx
            .metadata
            .controller()
            .is_none_or(|current| Some(current) == previous)
        {
            timeout(&ctx.runtime, interval::RETRY, ctx.metadata.next_event()).await;
        }
    }

    /// Asks the other nodes for the quorum leader and its address.
    ///
    /// Normally the leader's own messages identify it. They do not arrive if the leader or this
    /// node has joined or changed its address, and the other one does not know that address yet.
    fn discover_controller(&self) -> LocalBoxFuture<'_, Option<BrokerId>> {
        Box::pin(async move {
            let ctx = &self.ctx;
            let peers = ctx.peers.as_ref()?;
            for node in peers.known() {
                let response = peers.call(node, Discover {}, DISCOVER_TIMEOUT).await;
                let Ok(Ok(Discovered { leader, .. })) = response else {
                    continue;
                };
                match leader {
                    Some((leader, address)) if leader != ctx.metadata.broker() => {
                        peers.set_address(leader, &address);
                        return Some(leader);
                    }
                    Some(_) => {}
                    None => {
                        // That node may have to vote for this one without knowing its address: see
                        // `Controller::learn_peer_address`.
                        let call = ctx.join_request(QuorumRole::Voter);
                        let _ = peers.call(node, call, DISCOVER_TIMEOUT).await;
                    }
                }
            }
            None
        })
    }

    /// Retries a write to the data directory until it succeeds; for writes without which startup
    /// must not continue.
    pub(crate) async fn retry_disk_write<F>(&self, write: impl Fn() -> F)
    where
        F: Future<Output = Result<(), DiskError>>,
    {
        let wait_log = LogLimiter::default();
        while let Err(error) = write().await {
            if wait_log.allows(self.ctx.runtime.mono()) {
                error!(self.ctx.runtime, "waiting for the disk: {error}");
            }
            self.back_off().await;
        }
    }

    /// Backs off before a request to the controller is retried during startup.
    ///
    /// If this node is the controller and has no disk space to commit, it transfers quorum
    /// leadership here, because the task that normally does so may not be running yet.
    pub(crate) async fn back_off(&self) {
        if self.ctx.metadata.is_controller() && !self.ctx.metadata.has_space() {
            self.controller.transfer_quorum_leadership();
        }
        self.ctx.runtime.sleep(interval::RETRY).await;
    }

    /// The controller, if this node has heard from it recently. Metadata alone is not enough: on a
    /// learner it names the last controller even when that is down.
    pub(crate) fn live_controller(&self) -> Option<BrokerId> {
        let ctx = &self.ctx;
        let controller = ctx.metadata.controller()?;
        if ctx.metadata.is_controller() {
            return Some(controller);
        }
        let now = ctx.runtime.mono();
        let members = ctx.metadata.quorum().status().members;
        let member = members.iter().find(|member| member.id == controller)?;
        let is_alive = member
            .last_contact
            .is_some_and(|received| now <= received + SILENT_MAX);
        is_alive.then_some(controller)
    }
}
