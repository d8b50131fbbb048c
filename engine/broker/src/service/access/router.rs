//! Sends one core's calls to the broker that must handle them.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_peer::{PeerRejection, Pending, Request, Response};
use highwater_runtime::interval;
use highwater_runtime::task::timeout;
use highwater_types::{BrokerId, LeaderEpoch, TopicIdPartition};

use crate::{Broker, PeerError, Peers};

/// One core's connections to the other brokers. They are separate from those that
/// carry heartbeats, are opened on first use, and pass through the controller if a link has failed.
pub struct Router {
    pub(super) broker: Arc<Broker>,
    /// `None` for a single-node broker.
    peers: Option<Arc<Peers>>,
    pub(super) failed_deliveries: Cell<u64>,
}

impl Router {
    /// Creates the router of the calling core.
    pub fn new(broker: Arc<Broker>) -> Rc<Self> {
        Rc::new(Self {
            peers: broker.peers().map(|peers| peers.routed(broker.metadata())),
            broker,
            failed_deliveries: Cell::new(0),
        })
    }

    /// Creates a router on the shared connections, for a few small calls from any core.
    pub fn shared(broker: Arc<Broker>) -> Self {
        Self {
            peers: broker.routed_peers().cloned(),
            broker,
            failed_deliveries: Cell::new(0),
        }
    }

    /// The local broker.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// How often a writer of this router has given up. While the number is unchanged, no
    /// [`super::Receipt`] has failed.
    pub fn failed_deliveries(&self) -> u64 {
        self.failed_deliveries.get()
    }

    /// Sends `request` to another broker and waits at most `limit` for the response. The call is
    /// queued before the future is polled, so calls keep their order.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub fn call<R: Request>(
        &self,
        to: BrokerId,
        request: R,
        limit: Duration,
    ) -> impl Future<Output = Result<Response<R>, PeerError>> + use<R> {
        let response = self
            .peers
            .as_ref()
            .map(|peers| peers.call(to, request, limit));
        async move { response.ok_or(PeerError::NoAddress(to))?.await }
    }

    /// Passes `request` to its handler on this broker.
    pub fn call_local<R: Request>(&self, request: R) -> Pending<Response<R>> {
        self.broker.ctx.call_local(request)
    }

    /// Sends `request` once to the leader of `partition`, which may be this broker. Returns
    /// `PeerRejection::Unavailable` if there is no leader, if the leader changes, or if no response
    /// arrives within `limit`; the call may have been executed then.
    pub async fn call_leader<R: Request>(
        &self,
        partition: TopicIdPartition,
        request: R,
        limit: Duration,
    ) -> Response<R> {
        let broker = &self.broker;
        let Some(leader) = self.leader(partition) else {
            return Err(PeerRejection::unavailable("the partition has no leader"));
        };
        let mut response = pin!(async {
            if leader.0 == broker.metadata().broker() {
                return self.call_local(request).await;
            }
            // Boxed, because thousands of local calls may wait at once.
            let response = Box::pin(self.call(leader.0, request, limit)).await;
            response.map_err(PeerRejection::unavailable)?
        });
        let deadline = broker.runtime().mono() + limit;
        while self.leader(partition) == Some(leader) && broker.runtime().mono() < deadline {
            if let Some(reply) = timeout(broker.runtime(), interval::POLL, &mut response).await {
                return reply;
            }
        }
        Err(PeerRejection::unavailable(
            "the leader changed or did not respond",
        ))
    }

    /// The leader of `partition` and its epoch, according to the local metadata.
    pub(super) fn leader(&self, partition: TopicIdPartition) -> Option<(BrokerId, LeaderEpoch)> {
        let metadata = self.broker.metadata().state();
        let state = metadata.partition_by_id(partition)?;
        Some((state.leader?, state.leader_epoch))
    }
}
