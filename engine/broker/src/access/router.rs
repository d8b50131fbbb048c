//! Sends one core's calls to the broker that must handle them.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_peer::{Call, Reply};
use highwater_runtime::task::timeout;
use highwater_types::TopicIdPartition;
use highwater_types::{BrokerId, LeaderEpoch};

use super::{handle_call, unavailable};
use crate::{Broker, PeerError, Peers};

/// How often a caller that waits for a leader checks whether there is a new one.
pub(super) const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// One core's connections to the other brokers. They are separate from the shared connections,
/// which carry heartbeats, and are opened on first use.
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
            peers: broker.peers().map(|peers| peers.for_this_core()),
            broker,
            failed_deliveries: Cell::new(0),
        })
    }

    /// Creates a router on the shared connections, for a few small calls from any core.
    pub fn shared(broker: Arc<Broker>) -> Self {
        Self {
            peers: broker.peers().cloned(),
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

    /// Sends `call` to another broker and waits at most `limit` for the response. The call is
    /// queued before the future is polled, so calls keep their order.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub fn call(
        &self,
        to: BrokerId,
        call: Call,
        limit: Duration,
    ) -> impl Future<Output = Result<Reply, PeerError>> + use<> {
        let address = self.broker.peers().and_then(|shared| shared.address(to));
        let response = self.peers.as_ref().zip(address).map(|(peers, address)| {
            peers.set_address(to, &address);
            peers.call(to, call, limit)
        });
        async move { response.ok_or(PeerError::NoAddress(to))?.await }
    }

    /// Sends `call` once to the leader of `partition`, which may be this broker. Returns
    /// `PeerRejection::Unavailable` if there is no leader, if the leader changes, or if no response
    /// arrives within `limit`; the call may have been executed then.
    pub async fn call_leader(
        &self,
        partition: TopicIdPartition,
        call: Call,
        limit: Duration,
    ) -> Reply {
        let broker = &self.broker;
        let Some(leader) = self.leader(partition) else {
            return unavailable("the partition has no leader");
        };
        let mut response = pin!(async {
            if leader.0 == broker.metadata().broker() {
                return Box::pin(handle_call(broker, call)).await;
            }
            let response = self.call(leader.0, call, limit).await;
            response.unwrap_or_else(unavailable)
        });
        let deadline = broker.runtime().mono() + limit;
        while self.leader(partition) == Some(leader) && broker.runtime().mono() < deadline {
            if let Some(reply) =
                timeout(broker.runtime(), LEADER_CHECK_INTERVAL, &mut response).await
            {
                return reply;
            }
        }
        unavailable("the leader changed or did not respond")
    }

    /// The leader of `partition` and its epoch, according to the local metadata.
    pub(super) fn leader(&self, partition: TopicIdPartition) -> Option<(BrokerId, LeaderEpoch)> {
        let metadata = self.broker.metadata().state();
        let state = metadata.partition_by_id(partition)?;
        Some((state.leader?, state.leader_epoch))
    }
}
