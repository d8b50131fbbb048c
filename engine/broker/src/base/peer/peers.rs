//! The pool of outbound connections to the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_channel::mpsc::{UnboundedSender, unbounded};
use highwater_metadata::Metadata;
use highwater_metadata::state::RecoveryId;
use highwater_protocol_peer::{Frame, Notice, Request, Response};
use highwater_runtime::task::{Either, select_biased};
use highwater_runtime::{Lock, LogLimiter, NetError, OnceSignal, Runtime, error};
use highwater_types::{BrokerId, plant};

use super::dial::{Dialed, dial};
use super::home::{ConnectRequest, Reconnect, run_connector};
use super::link::run_caller;
use super::relay::dial_through;
use super::wire::{Message, NOTICES_BYTES_MAX, PendingCall, Wire};
use super::{CloseReason, ForeignNodes, Identity, Link, PeerError};

/// The outbound connections to all other nodes, shared by all cores.
///
/// One shared connection per node carries all calls and notices. It is opened on first use and
/// closed after a minute of inactivity. Bulk data uses a dedicated connection ([`Peers::dial`]), so
/// that heartbeats do not queue behind it.
pub struct Peers {
    runtime: Runtime,
    me: Identity,
    ids: AtomicU64,
    nodes: Lock<BTreeMap<BrokerId, Node>>,
    /// Connection requests. At most one per node is pending: the next is sent only after the
    /// previous connection has closed.
    connect_requests: UnboundedSender<ConnectRequest>,
    too_large_log: LogLimiter,
    /// `None` in the pool for the quorum and the controller, whose connections are always direct.
    routing: Option<Arc<Routing>>,
    /// In that pool: the relayed connections of all pools that were made by [`Peers::routed`].
    relayed: Lock<Vec<(BrokerId, Weak<Wire>)>>,
    pub(crate) foreign: Lock<Option<ForeignNodes>>,
    pub(crate) superseded: OnceSignal<BrokerId>,
}

/// Where a pool for the clients' work gets its addresses, and its relay.
pub(super) struct Routing {
    direct: Arc<Peers>,
    metadata: Metadata,
}

impl Routing {
    /// The node through which `to` can be reached, with its address. The controller receives the heartbeats
    /// of every unfenced broker over a direct connection, so it has a link to both ends.
    pub(super) fn relay_for(&self, to: BrokerId) -> Option<(BrokerId, String)> {
        let controller = self.metadata.controller()?;
        let is_third = controller != to && controller != self.metadata.broker();
        plant!("link-failure-not-relayed" => let is_third = false);
        let address = self.direct.address(controller)?;
        (is_third && self.metadata.state().is_unfenced(to)).then_some((controller, address))
    }

    /// The addresses at which `to` may be now. A node that has moved may be at either.
    pub(super) fn addresses_of(&self, to: BrokerId) -> Vec<String> {
        let nodes = self.direct.nodes.lock();
        let known = nodes.get(&to).into_iter();
        let addresses =
            known.flat_map(|node| [&node.address].into_iter().chain(&node.alternate_address));
        addresses.cloned().collect()
    }

    /// Makes all pools use `address`, one of [`Self::addresses_of`], at which `to` has responded.
    pub(super) fn prefer_address(&self, to: BrokerId, address: &str) {
        if let Some(node) = self.direct.nodes.lock().get_mut(&to)
            && node.alternate_address.as_deref() == Some(address)
        {
            node.switch_address();
        }
    }

    /// Records that `wire`, a connection to `to`, passes through a third node.
    pub(super) fn add_relayed(&self, to: BrokerId, wire: &Arc<Wire>) {
        let mut relayed = self.direct.relayed.lock();
        relayed.retain(|(_, wire)| is_open(wire));
        relayed.push((to, Arc::downgrade(wire)));
    }
}

fn is_open(wire: &Weak<Wire>) -> bool {
    wire.upgrade().is_some_and(|wire| wire.ended().is_none())
}

struct Node {
    address: String,
    /// An alternative address, tried in turn with `address`.
    alternate_address: Option<String>,
    /// The current or most recent connection.
    wire: Option<Arc<Wire>>,
    /// The number of connections opened so far.
    links: u64,
    reconnect: Arc<Reconnect>,
}

/// The result of [`Peers::probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// The node completed a handshake.
    Alive {
        /// The node's incarnation id.
        incarnation: u64,
    },
    /// The host is up but the port is closed at every known address: the process is down.
    PortClosed,
    /// Any other outcome: the node may still be alive.
    Unknown,
}

impl Node {
    /// Switches to the alternative address, if there is one, after a failed attempt.
    fn switch_address(&mut self) {
        if let Some(other) = &mut self.alternate_address {
            std::mem::swap(&mut self.address, other);
        }
    }
}

impl Peers {
    /// Creates a pool for `me` with no known addresses. Shared connections run on the calling core.
    pub(crate) fn new(runtime: Runtime, me: Identity) -> Arc<Self> {
        Self::with_routing(runtime, me, None)
    }

    fn with_routing(runtime: Runtime, me: Identity, routing: Option<Arc<Routing>>) -> Arc<Self> {
        let (wanted, links) = unbounded();
        let home = run_connector(runtime.clone(), me.clone(), links);
        runtime.spawn("peer links", home);
        Arc::new(Self {
            runtime,
            me,
            ids: AtomicU64::new(1),
            nodes: Lock::default(),
            connect_requests: wanted,
            too_large_log: LogLimiter::default(),
            routing,
            relayed: Lock::default(),
            foreign: Lock::default(),
            superseded: OnceSignal::default(),
        })
    }

    /// Creates a pool for the clients' work, whose connections run on the calling core. It uses the addresses
    /// of this pool, and connects through the controller to a broker that it cannot reach directly.
    pub(crate) fn routed(self: &Arc<Self>, metadata: &Metadata) -> Arc<Self> {
        let routing = Arc::new(Routing {
            direct: Arc::clone(self),
            metadata: metadata.clone(),
        });
        Self::with_routing(self.runtime.clone(), self.me.clone(), Some(routing))
    }

    /// The nodes to which a connection of any pool that was made from this one passes through a third
    /// node. If only large packets are lost, only the pools that send some notice it.
    pub fn relayed_nodes(&self) -> Vec<BrokerId> {
        let relayed = self.relayed.lock();
        let open = relayed.iter().filter(|(_, wire)| is_open(wire));
        Vec::from_iter(BTreeSet::from_iter(open.map(|(node, _)| *node)))
    }

    /// Sets this node's cluster id: see [`Identity::set_cluster_id`].
    pub(crate) fn set_cluster_id(&self, id: &str, recovery: RecoveryId) {
        self.me.set_cluster_id(id, recovery);
    }

    /// Waits until this node has no controller and finds a peer that was recovered without it. Returns
    /// that peer.
    pub async fn superseded(&self) -> BrokerId {
        self.superseded.wait().await
    }

    /// The nodes of other clusters at the addresses of this one; `None` until they were looked for.
    pub fn foreign_nodes(&self) -> Option<ForeignNodes> {
        self.foreign.lock().clone()
    }

    /// Whether a member of a cluster connected to this node while it had no cluster.
    pub(crate) fn is_expected_member(&self) -> bool {
        self.me.is_expected_member.load(Ordering::Relaxed)
    }

    /// Sets the address (`host:port`) of `node`, and closes the shared connection if the address
    /// changed.
    pub(crate) fn set_address(&self, node: BrokerId, address: &str) {
        let mut nodes = self.nodes.lock();
        if nodes
            .get(&node)
            .is_some_and(|known| known.address == address)
        {
            return;
        }
        let known = Node {
            address: address.to_owned(),
            alternate_address: None,
            wire: None,
            // Connection ids for one node are never reused.
            links: nodes.get(&node).map_or(0, |known| known.links),
            reconnect: Arc::default(),
        };
        let old = nodes.insert(node, known);
        drop(nodes);
        if let Some(wire) = old.and_then(|old| old.wire) {
            wire.end(wire.broken(CloseReason::Moved));
        }
    }

    /// Adds `address` as an alternative for `node`: the configured list may be older or newer than
    /// the address that the node registered.
    pub(crate) fn add_address(&self, node: BrokerId, address: &str) {
        let mut nodes = self.nodes.lock();
        match nodes.get_mut(&node) {
            None => {
                drop(nodes);
                self.set_address(node, address);
            }
            Some(known) if known.address != address => {
                known.alternate_address = Some(address.to_owned())
            }
            Some(_) => {}
        }
    }

    /// The address of `node`, if known.
    pub(crate) fn address(&self, node: BrokerId) -> Option<String> {
        self.nodes
            .lock()
            .get(&node)
            .map(|known| known.address.clone())
    }

    /// Every node whose address is known.
    pub(crate) fn known(&self) -> Vec<BrokerId> {
        self.nodes.lock().keys().copied().collect()
    }

    /// Sends a call to `to` over the shared connection and waits at most `limit` for the response.
    /// The call is queued before the future is polled, so calls keep their order.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub fn call<R: Request>(
        &self,
        to: BrokerId,
        request: R,
        limit: Duration,
    ) -> impl Future<Output = Result<Response<R>, PeerError>> + use<R> {
        let requested = self.send_call(to, &request);
        let runtime = self.runtime.clone();
        async move { requested?.response::<R>(&runtime, limit).await }
    }

    /// Sends one call to whichever node listens at `address`, over a new connection. `limit`
    /// applies separately to connecting and to the response.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub(crate) async fn call_at<R: Request>(
        &self,
        address: &str,
        request: R,
        limit: Duration,
    ) -> Result<Response<R>, PeerError> {
        let message = Message::request(0, &request)?;
        let dialed = dial(&self.runtime, &self.me, address, None, limit).await?;
        let wire = Arc::new(Wire::new(address.to_owned(), false));
        let mut response = pin!(wire.send_call(message)?.response::<R>(&self.runtime, limit));
        match select_biased(response.as_mut(), run_caller(&wire, dialed)).await {
            Either::First(response) => response,
            // The connection has closed, so the response or its error is ready.
            Either::Second(()) => response.await,
        }
    }

    /// Sends a notice to `to` without waiting. The notice is dropped if the node's address is
    /// unknown, the node is unreachable, or the send queue is full.
    pub(crate) fn notify(&self, to: BrokerId, notice: Notice) {
        let message = match Message::new(Frame::encode_notice(&notice)) {
            Ok(message) => message,
            Err(error) => {
                // Rate-limited, because the same notice is resent repeatedly.
                if self.too_large_log.allows(self.runtime.mono()) {
                    error!(
                        self.runtime,
                        broker = to.0,
                        "cannot send metadata to node {to}: {error}"
                    );
                }
                return;
            }
        };
        if let Ok(wire) = self.wire(to) {
            wire.send(message, NOTICES_BYTES_MAX);
        }
    }

    /// The id of the connection that the next call to `to` will use. Calls sent over an earlier
    /// connection may have been lost.
    pub fn connection_id(&self, to: BrokerId) -> u64 {
        // Opens a new connection if the last one has closed. A missing address is reported by the
        // call itself.
        drop(self.wire(to));
        self.nodes.lock().get(&to).map_or(0, |node| node.links)
    }

    /// Opens a dedicated connection to `to` within `limit`. It runs on the caller's core.
    ///
    /// # Errors
    /// [`PeerError::NoAddress`], [`PeerError::Unreachable`], [`PeerError::Rejected`].
    pub(crate) async fn dial(&self, to: BrokerId, limit: Duration) -> Result<Link, PeerError> {
        let (address, dialed) = self.connect(to, limit).await?;
        Ok(Link::new(&self.runtime, address, dialed))
    }

    /// Whether the node `relay` can connect to `to`.
    pub(crate) async fn has_link(&self, relay: BrokerId, to: BrokerId) -> bool {
        let Some(address) = self.address(relay) else {
            return false;
        };
        dial_through(&self.runtime, &self.me, (relay, &address), to)
            .await
            .is_some()
    }

    /// Checks within `limit` whether `to` is alive.
    pub(crate) async fn probe(&self, to: BrokerId, limit: Duration) -> Probe {
        let has_other = || {
            self.nodes
                .lock()
                .get(&to)
                .is_some_and(|node| node.alternate_address.is_some())
        };
        match self.probe_one(to, limit).await {
            // The failed attempt switched to the node's other address.
            Probe::PortClosed if has_other() => self.probe_one(to, limit).await,
            found => found,
        }
    }

    async fn probe_one(&self, to: BrokerId, limit: Duration) -> Probe {
        match self.connect(to, limit).await {
            Ok((_, dialed)) => Probe::Alive {
                incarnation: dialed.hello.incarnation,
            },
            Err(PeerError::Unreachable {
                reason: NetError::Refused,
                ..
            }) => Probe::PortClosed,
            Err(_) => Probe::Unknown,
        }
    }

    pub(super) async fn connect(
        &self,
        to: BrokerId,
        limit: Duration,
    ) -> Result<(String, Dialed), PeerError> {
        let address = self.address(to).ok_or(PeerError::NoAddress(to))?;
        let dialed = dial(&self.runtime, &self.me, &address, Some(to), limit).await;
        if dialed.is_err()
            && let Some(node) = self.nodes.lock().get_mut(&to)
            && node.address == address
        {
            node.switch_address();
        }
        Ok((address, dialed?))
    }

    fn send_call<R: Request>(&self, to: BrokerId, request: &R) -> Result<PendingCall, PeerError> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let message = Message::request(id, request)?;
        match self.wire(to)?.send_call(message.clone()) {
            // The connection closed after the lookup, and nothing of this call was sent.
            Err(PeerError::Broken { .. }) => self.wire(to)?.send_call(message),
            requested => requested,
        }
    }

    /// The shared connection to `to`; opens a new one if the last has closed.
    fn wire(&self, to: BrokerId) -> Result<Arc<Wire>, PeerError> {
        if let Some(address) = self
            .routing
            .as_ref()
            .and_then(|routing| routing.direct.address(to))
        {
            self.set_address(to, &address);
        }
        let mut nodes = self.nodes.lock();
        let node = nodes.get_mut(&to).ok_or(PeerError::NoAddress(to))?;
        let ended = match &node.wire {
            Some(wire) => match wire.ended() {
                None => return Ok(Arc::clone(wire)),
                ended => ended,
            },
            None => None,
        };
        if let Some(PeerError::Unreachable { address, .. } | PeerError::Rejected { address, .. }) =
            ended
            && address == node.address
        {
            node.switch_address();
        }
        let wire = Arc::new(Wire::new(node.address.clone(), true));
        node.wire = Some(Arc::clone(&wire));
        node.links += 1;
        // Fails only if the core that runs the connections has stopped, and the process with it.
        let _ = self.connect_requests.unbounded_send(ConnectRequest {
            node: to,
            address: node.address.clone(),
            wire: Arc::clone(&wire),
            reconnect: Arc::clone(&node.reconnect),
            routing: self.routing.clone(),
        });
        Ok(wire)
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        let nodes = std::mem::take(&mut *self.nodes.lock());
        for wire in nodes.into_values().filter_map(|node| node.wire) {
            wire.end(wire.broken(CloseReason::Dropped));
        }
    }
}
