//! The pool of outbound connections to the other nodes.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_channel::mpsc::{UnboundedSender, unbounded};
use highwater_protocol_peer::{Call, Frame, Notice, Reply};
use highwater_runtime::task::{Either, first};
use highwater_runtime::{NetError, Runtime};
use highwater_types::BrokerId;

use super::dial::{Dialed, dial};
use super::home::{Pause, Wanted, make_links};
use super::link::run_caller;
use super::wire::{Message, NOTICES_BYTES_MAX, Waiting, Wire};
use super::{Ended, Identity, Link, PeerError};

/// The outbound connections to all other nodes, shared by all cores.
///
/// One shared connection per node carries all calls and notices. It is opened on first use and
/// closed after a minute of inactivity. Bulk data uses a dedicated connection ([`Peers::dial`]), so
/// that heartbeats do not queue behind it.
pub struct Peers<R: Runtime> {
    runtime: R,
    me: Identity,
    ids: AtomicU64,
    nodes: Mutex<BTreeMap<BrokerId, Node>>,
    /// Connection requests. At most one per node is pending: the next is sent only after the
    /// previous connection has closed.
    wanted: UnboundedSender<Wanted>,
    said_too_large: AtomicBool,
}

struct Node {
    address: String,
    /// An alternative address, tried in turn with `address`.
    other: Option<String>,
    /// The current or most recent connection.
    wire: Option<Arc<Wire>>,
    /// The number of connections opened so far.
    links: u64,
    pause: Arc<Pause>,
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
    Refused,
    /// Any other outcome: the node may still be alive.
    Silent,
}

impl Node {
    /// Switches to the alternative address, if there is one, after a failed attempt.
    fn turn(&mut self) {
        if let Some(other) = &mut self.other {
            std::mem::swap(&mut self.address, other);
        }
    }
}

impl<R: Runtime> Peers<R> {
    /// Creates a pool for `me` with no known addresses. Shared connections run on the calling core.
    pub(crate) fn new(runtime: R, me: Identity) -> Arc<Self> {
        let (wanted, links) = unbounded();
        let home = make_links(runtime.clone(), me.clone(), links);
        runtime.spawn("peer links", home);
        Arc::new(Self {
            runtime,
            me,
            ids: AtomicU64::new(1),
            nodes: Mutex::default(),
            wanted,
            said_too_large: AtomicBool::new(false),
        })
    }

    /// Sets this node's cluster id: see [`Identity::belong_to`].
    pub(crate) fn belong_to(&self, id: &str) {
        self.me.belong_to(id);
    }

    /// Whether a member of a cluster connected to this node while it had no cluster.
    pub(crate) fn are_missing_this(&self) -> bool {
        self.me.is_missed.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrokerId, Node>> {
        self.nodes.lock().expect("no panic holds this lock")
    }

    /// Sets the address (`host:port`) of `node`, and closes the shared connection if the address
    /// changed.
    pub(crate) fn know(&self, node: BrokerId, address: &str) {
        let mut nodes = self.lock();
        if nodes
            .get(&node)
            .is_some_and(|known| known.address == address)
        {
            return;
        }
        let known = Node {
            address: address.to_owned(),
            other: None,
            wire: None,
            // Connection ids for one node are never reused.
            links: nodes.get(&node).map_or(0, |known| known.links),
            pause: Arc::default(),
        };
        let old = nodes.insert(node, known);
        drop(nodes);
        if let Some(wire) = old.and_then(|old| old.wire) {
            wire.end(wire.broken(Ended::Moved));
        }
    }

    /// Adds `address` as an alternative for `node`: the configured list may be older or newer than
    /// the address that the node registered.
    pub(crate) fn may_be_at(&self, node: BrokerId, address: &str) {
        let mut nodes = self.lock();
        match nodes.get_mut(&node) {
            None => {
                drop(nodes);
                self.know(node, address);
            }
            Some(known) if known.address != address => known.other = Some(address.to_owned()),
            Some(_) => {}
        }
    }

    /// The address of `node`, if known.
    pub(crate) fn address(&self, node: BrokerId) -> Option<String> {
        self.lock().get(&node).map(|known| known.address.clone())
    }

    /// Every node whose address is known.
    pub(crate) fn known(&self) -> Vec<BrokerId> {
        self.lock().keys().copied().collect()
    }

    /// Sends a call to `to` over the shared connection and waits at most `limit` for the response.
    /// The call is queued before the future is polled, so calls keep their order.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub fn call(
        &self,
        to: BrokerId,
        call: Call,
        limit: Duration,
    ) -> impl Future<Output = Result<Reply, PeerError>> + use<R> {
        let asked = self.ask(to, call);
        let runtime = self.runtime.clone();
        async move { asked?.answer(&runtime, limit).await }
    }

    /// Sends one call to whichever node listens at `address`, over a new connection. `limit`
    /// applies separately to connecting and to the response.
    ///
    /// # Errors
    /// See [`PeerError`].
    pub(crate) async fn call_at(
        &self,
        address: &str,
        call: Call,
        limit: Duration,
    ) -> Result<Reply, PeerError> {
        let message = Message::new(&Frame::Call { id: 0, call })?;
        let dialed = dial(&self.runtime, &self.me, address, None, limit).await?;
        let wire = Arc::new(Wire::new(address.to_owned(), false));
        let mut answer = pin!(wire.ask(message)?.answer(&self.runtime, limit));
        match first(answer.as_mut(), run_caller(&wire, dialed)).await {
            Either::First(answer) => answer,
            // The connection has closed, so the response or its error is ready.
            Either::Second(()) => answer.await,
        }
    }

    /// Sends a notice to `to` without waiting. The notice is dropped if the node's address is
    /// unknown, the node is unreachable, or the send queue is full.
    pub(crate) fn notify(&self, to: BrokerId, notice: Notice) {
        let message = match Message::new(&Frame::Notice(notice)) {
            Ok(message) => message,
            Err(error) => {
                // Logged once, because the same notice is resent repeatedly.
                if !self.said_too_large.swap(true, Ordering::Relaxed) {
                    self.runtime
                        .log(format_args!("cannot send metadata to node {to}: {error}"));
                }
                return;
            }
        };
        if let Ok(wire) = self.wire(to) {
            wire.tell(message, NOTICES_BYTES_MAX);
        }
    }

    /// The id of the connection that the next call to `to` will use. Calls sent over an earlier
    /// connection may have been lost.
    pub fn link_to(&self, to: BrokerId) -> u64 {
        // Opens a new connection if the last one has closed. A missing address is reported by the
        // call itself.
        drop(self.wire(to));
        self.lock().get(&to).map_or(0, |node| node.links)
    }

    /// Opens a dedicated connection to `to` within `limit`. It runs on the caller's core.
    ///
    /// # Errors
    /// [`PeerError::NoAddress`], [`PeerError::Unreachable`], [`PeerError::Refused`].
    pub(crate) async fn dial(&self, to: BrokerId, limit: Duration) -> Result<Link<R>, PeerError> {
        let (address, dialed) = self.connect(to, limit).await?;
        Ok(Link::new(&self.runtime, address, dialed))
    }

    /// Checks within `limit` whether `to` is alive.
    pub(crate) async fn probe(&self, to: BrokerId, limit: Duration) -> Probe {
        let has_other = || {
            self.lock()
                .get(&to)
                .is_some_and(|node| node.other.is_some())
        };
        match self.probe_one(to, limit).await {
            // The failed attempt switched to the node's other address.
            Probe::Refused if has_other() => self.probe_one(to, limit).await,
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
            }) => Probe::Refused,
            Err(_) => Probe::Silent,
        }
    }

    async fn connect(
        &self,
        to: BrokerId,
        limit: Duration,
    ) -> Result<(String, Dialed<R>), PeerError> {
        let address = self.address(to).ok_or(PeerError::NoAddress(to))?;
        let dialed = dial(&self.runtime, &self.me, &address, Some(to), limit).await;
        if dialed.is_err()
            && let Some(node) = self.lock().get_mut(&to)
            && node.address == address
        {
            node.turn();
        }
        Ok((address, dialed?))
    }

    fn ask(&self, to: BrokerId, call: Call) -> Result<Waiting, PeerError> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let message = Message::new(&Frame::Call { id, call })?;
        match self.wire(to)?.ask(message.clone()) {
            // The connection closed after the lookup, and nothing of this call was sent.
            Err(PeerError::Broken { .. }) => self.wire(to)?.ask(message),
            asked => asked,
        }
    }

    /// The shared connection to `to`; opens a new one if the last has closed.
    fn wire(&self, to: BrokerId) -> Result<Arc<Wire>, PeerError> {
        let mut nodes = self.lock();
        let node = nodes.get_mut(&to).ok_or(PeerError::NoAddress(to))?;
        let ended = match &node.wire {
            Some(wire) => match wire.ended() {
                None => return Ok(Arc::clone(wire)),
                ended => ended,
            },
            None => None,
        };
        if let Some(PeerError::Unreachable { address, .. } | PeerError::Refused { address, .. }) =
            ended
            && address == node.address
        {
            node.turn();
        }
        let wire = Arc::new(Wire::new(node.address.clone(), true));
        node.wire = Some(Arc::clone(&wire));
        node.links += 1;
        // Fails only if the core that runs the connections has stopped, and the process with it.
        let _ = self.wanted.unbounded_send(Wanted {
            node: to,
            address: node.address.clone(),
            wire: Arc::clone(&wire),
            pause: Arc::clone(&node.pause),
        });
        Ok(wire)
    }
}

impl<R: Runtime> Drop for Peers<R> {
    fn drop(&mut self) {
        let nodes = std::mem::take(&mut *self.lock());
        for wire in nodes.into_values().filter_map(|node| node.wire) {
            wire.end(wire.broken(Ended::Dropped));
        }
    }
}
