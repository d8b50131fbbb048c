//! Connections to all other nodes.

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

/// The connections to all other nodes, shared by all cores.
///
/// One shared link per node carries all calls and notices. It is made when it is first needed, and
/// ends after a minute without use. Bulk data takes a connection of its own ([`Peers::dial`]),
/// because heartbeats would wait behind it.
pub struct Peers<R: Runtime> {
    runtime: R,
    me: Identity,
    ids: AtomicU64,
    nodes: Mutex<BTreeMap<BrokerId, Node>>,
    /// Requests for links. At most one per node waits: the next one comes after the last link has
    /// ended.
    wanted: UnboundedSender<Wanted>,
    said_too_large: AtomicBool,
}

struct Node {
    address: String,
    /// Another address where the node may listen, tried in turn with `address`.
    other: Option<String>,
    /// The current link, or the last one.
    wire: Option<Arc<Wire>>,
    /// How many links there have been.
    links: u64,
    pause: Arc<Pause>,
}

/// The result of [`Peers::probe`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// It answers.
    Alive {
        /// Which of its starts this is.
        incarnation: u64,
    },
    /// Its machine answers, and nobody listens at any known address: the process is gone.
    Refused,
    /// Anything else: it may live.
    Silent,
}

impl Node {
    /// After a failed attempt the next one goes to the other address, if there is one.
    fn turn(&mut self) {
        if let Some(other) = &mut self.other {
            std::mem::swap(&mut self.address, other);
        }
    }
}

impl<R: Runtime> Peers<R> {
    /// Connections for `me`; no address is known yet. Shared links run on the core that calls this.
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

    /// This node belongs to the cluster `id`: see [`Identity::belong_to`].
    pub(crate) fn belong_to(&self, id: &str) {
        self.me.belong_to(id);
    }

    /// Whether a node of a cluster called this one as a member while it had no cluster.
    pub(crate) fn are_missing_this(&self) -> bool {
        self.me.is_missed.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrokerId, Node>> {
        self.nodes.lock().expect("no panic holds this lock")
    }

    /// `node` listens at `address` (`host:port`). A link to another address ends.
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
            // No two links to one node have one number.
            links: nodes.get(&node).map_or(0, |known| known.links),
            pause: Arc::default(),
        };
        let old = nodes.insert(node, known);
        drop(nodes);
        if let Some(wire) = old.and_then(|old| old.wire) {
            wire.end(wire.broken(Ended::Moved));
        }
    }

    /// `node` may also listen at `address`: an operator's list may be older or newer than what the
    /// node itself said.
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

    /// Where `node` listens, if that is known.
    pub(crate) fn address(&self, node: BrokerId) -> Option<String> {
        self.lock().get(&node).map(|known| known.address.clone())
    }

    /// Every node whose address is known.
    pub(crate) fn known(&self) -> Vec<BrokerId> {
        self.lock().keys().copied().collect()
    }

    /// Sends a call to `to` over the shared link and waits for the answer, at most `limit`. The
    /// call is queued before the future is polled, so calls keep their order.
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

    /// Asks whoever listens at `address`, over a connection for this call alone, within `limit`
    /// for the connection and `limit` for the answer.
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
            // The wire has ended: the answer is there, or why there is none.
            Either::Second(()) => answer.await,
        }
    }

    /// Sends a notice to `to`. Never waits. The notice is lost if the node's address is unknown,
    /// the node cannot be reached, or too much waits for it already.
    pub(crate) fn notify(&self, to: BrokerId, notice: Notice) {
        let message = match Message::new(&Frame::Notice(notice)) {
            Ok(message) => message,
            Err(error) => {
                // Logged once: the same notice would come again and again.
                if !self.said_too_large.swap(true, Ordering::Relaxed) {
                    self.runtime
                        .log(format_args!("node {to} does not get all metadata: {error}"));
                }
                return;
            }
        };
        if let Ok(wire) = self.wire(to) {
            wire.tell(message, NOTICES_BYTES_MAX);
        }
    }

    /// The number of the link that the next call to `to` takes. Calls over an earlier link may be
    /// lost.
    pub fn link_to(&self, to: BrokerId) -> u64 {
        // Makes a new link if the last one has ended. If there is no address, the call itself says
        // so.
        drop(self.wire(to));
        self.lock().get(&to).map_or(0, |node| node.links)
    }

    /// Makes a connection to `to` for the caller alone, within `limit`; it lives on the caller's
    /// core.
    ///
    /// # Errors
    /// [`PeerError::NoAddress`], [`PeerError::Unreachable`], [`PeerError::Refused`].
    pub(crate) async fn dial(&self, to: BrokerId, limit: Duration) -> Result<Link<R>, PeerError> {
        let (address, dialed) = self.connect(to, limit).await?;
        Ok(Link::new(&self.runtime, address, dialed))
    }

    /// Finds out within `limit` whether `to` lives.
    pub(crate) async fn probe(&self, to: BrokerId, limit: Duration) -> Probe {
        let has_other = || {
            self.lock()
                .get(&to)
                .is_some_and(|node| node.other.is_some())
        };
        match self.probe_one(to, limit).await {
            // The failed attempt has chosen the node's other address for the next one.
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
            // The link ended after it was looked up, and sent nothing of this call.
            Err(PeerError::Broken { .. }) => self.wire(to)?.ask(message),
            asked => asked,
        }
    }

    /// The link to `to`; a new one when the last one has ended.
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
        // Fails only when the core that makes links is gone, and the process with it.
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
