//! The peer listener: accepts connections from other nodes and passes their requests to a
//! [`Service`].

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use highwater_protocol_peer::{
    AnyResponse, Caller, EncodedRequest, Frame, Hello, Notice, PEER_FRAME_BYTES_MAX, PeerRejection,
    Pending,
};
use highwater_runtime::task::{Either, oneshot, select_biased, timeout};
use highwater_runtime::{
    LimitMonitor, Listener, LogLimiter, NetError, Reader, Runtime, Writer, interval, warn,
};
use highwater_types::{FairUsage, Principal, Resource};

use super::dial::DIAL_LIMIT;
use super::handshake::{self, Failed};
use super::input::Input;
use super::relay::relay;
use super::run::{run, spawn_keepalive};
use super::wire::{CALLS_MAX, Message, Wire};
use super::{CloseReason, HandshakeError, Identity, Peers};

/// Timeout for the handshake of a new connection.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);

/// The maximum number of concurrent handshakes. Beyond it, the oldest connections are closed.
const HANDSHAKES_MAX: u64 = 256;

/// Under a low descriptor limit, one handshake is allowed for this many open files, so that they
/// fit into the reserve of descriptors. A whole cluster must still be able to connect at once.
const FILES_PER_HANDSHAKE: u64 = 16;
const HANDSHAKES_MIN: u64 = 16;
const HANDSHAKES: Resource = Resource {
    name: "peer_handshakes",
    limit: "fixed; only brokers should reach internal.listener",
};

/// Limit on the bytes of one connection's in-flight calls; further calls are rejected.
const CALLS_BYTES_MAX: usize = 2 * PEER_FRAME_BYTES_MAX;

/// Limit on the bytes of replies queued for one connection.
const REPLIES_BYTES_MAX: usize = 2 * PEER_FRAME_BYTES_MAX;

/// Handles peer requests. One instance serves all connections.
pub(crate) trait Service: 'static {
    /// Handles `request`. The future runs to its first await before the connection's next call or
    /// notice starts, then continues as its own task. If the connection closes, the task keeps
    /// running and its reply is dropped.
    fn call(self: &Arc<Self>, from: &Caller, request: EncodedRequest) -> Pending<AnyResponse>;

    /// Handles a notice, in order with the connection's other calls and notices. Must be quick: it
    /// blocks the connection.
    fn notice(self: &Arc<Self>, from: &Caller, notice: Notice);

    /// Called once when a connection closes, even if it carried nothing. None of its calls or
    /// notices starts afterwards.
    fn disconnected(self: &Arc<Self>, from: &Caller);
}

/// Serves the nodes that connect to `listener`, each in a task on this core, until the listener
/// closes. Established connections stay open after that. `peers` has the addresses for relaying.
pub(crate) async fn serve<S: Service>(
    runtime: Runtime,
    me: Identity,
    mut listener: Listener,
    peers: Weak<Peers>,
    service: Arc<S>,
    monitor: LimitMonitor,
) {
    let files = runtime
        .limits()
        .map_or(u64::MAX, |limits| limits.open_files_max);
    let door = Rc::new(Acceptor {
        handshakes_max: (files / FILES_PER_HANDSHAKE).clamp(HANDSHAKES_MIN, HANDSHAKES_MAX),
        runtime: runtime.clone(),
        me,
        peers,
        service,
        rejection_log: LogLimiter::default(),
        handshakes: RefCell::default(),
        usage: RefCell::new(FairUsage::new(HANDSHAKES)),
        monitor,
    });
    let mut number = 0;
    loop {
        match listener.accept().await {
            Ok((reader, writer, from)) => {
                number += 1;
                let key = (Principal::address(from.ip()), number);
                let sent_away = door.queue(&key);
                let door = Rc::clone(&door);
                runtime.spawn("peer connection", async move {
                    let let_in =
                        select_biased(door.authenticate(reader, writer, from), sent_away).await;
                    door.dequeue(&key);
                    if let Either::First(Some((hello, input, output))) = let_in {
                        door.serve_connection(hello, from, input, output).await;
                    }
                });
            }
            Err(NetError::Exhausted) => runtime.sleep(interval::POLL).await,
            Err(_) => return,
        }
    }
}

struct Acceptor<S: Service> {
    runtime: Runtime,
    me: Identity,
    peers: Weak<Peers>,
    service: Arc<S>,
    /// Limits the log events about rejected connections.
    rejection_log: LogLimiter,
    /// Connections that are in the handshake, by address and in arrival order.
    handshakes: RefCell<BTreeMap<(Principal, u64), oneshot::Sender<()>>>,
    usage: RefCell<FairUsage>,
    monitor: LimitMonitor,
    handshakes_max: u64,
}

impl<S: Service> Acceptor<S> {
    /// Registers a pending handshake. If there are too many, it closes the oldest of the address
    /// that has the most. The receiver resolves when this connection must close.
    fn queue(&self, key: &(Principal, u64)) -> oneshot::Receiver<()> {
        if self.handshakes.borrow().len() as u64 >= self.handshakes_max {
            self.reclaim();
        }
        let (sender, closed) = oneshot::channel();
        self.handshakes.borrow_mut().insert(key.clone(), sender);
        self.usage.borrow_mut().add(&key.0, 1);
        closed
    }

    fn reclaim(&self) {
        let (usage, handshakes) = (self.usage.borrow(), self.handshakes.borrow());
        let (address, _) = usage.largest().expect("the limit is reached");
        self.monitor.report(&usage.exceeded(address, usage.used()));
        let oldest = handshakes.range((address.clone(), 0)..).next();
        let oldest = oldest.expect("a holder has handshakes").0.clone();
        drop((usage, handshakes));
        self.dequeue(&oldest);
    }

    fn dequeue(&self, key: &(Principal, u64)) {
        if self.handshakes.borrow_mut().remove(key).is_some() {
            self.usage.borrow_mut().sub(&key.0, 1);
        }
    }

    async fn authenticate(
        &self,
        mut reader: Reader,
        mut output: Writer,
        from: SocketAddr,
    ) -> Option<(Hello, Input, Writer)> {
        // The certificate's subject does not matter: the cluster secret identifies a node.
        if let Err(why) = timeout(&self.runtime, HANDSHAKE_LIMIT, reader.handshake()).await? {
            if why != NetError::Closed {
                self.log_rate_limited(format_args!(
                    "TLS handshake with {from} on the peer port failed: {why}"
                ));
            }
            return None;
        }
        let mut input = Input::new(reader);
        let accepted = handshake::accept(&self.runtime, &self.me, from, &mut input, &mut output);
        match timeout(&self.runtime, HANDSHAKE_LIMIT, accepted).await? {
            Ok(hello) => Some((hello, input, output)),
            Err(Failed::Rejected(reason)) => {
                self.log_rejected(from, reason);
                None
            }
            Err(Failed::Net(_)) => None,
        }
    }

    fn log_rejected(&self, from: SocketAddr, reason: HandshakeError) {
        self.log_rate_limited(format_args!(
            "rejected a connection from {from} to the peer port: {reason}"
        ));
    }

    fn log_rate_limited(&self, line: std::fmt::Arguments<'_>) {
        let now = self.runtime.mono();
        if let Some(suppressed) = self
            .rejection_log
            .try_log(now, LogLimiter::CONNECTION_INTERVAL)
        {
            warn!(self.runtime, suppressed = suppressed, "{line}");
        }
    }

    async fn serve_connection(
        &self,
        hello: Hello,
        from: SocketAddr,
        mut input: Input,
        mut output: Writer,
    ) {
        let mut caller = Caller {
            node: hello.node,
            incarnation: hello.incarnation,
            connection: self.runtime.draw("peer connection"),
        };
        let wire = Arc::new(Wire::new(from.to_string(), false));
        spawn_keepalive(&self.runtime, Arc::clone(&wire));
        let load = Rc::new(Cell::new(Load::default()));
        let (mut is_first, mut to_relay) = (true, None);
        run(&wire, &mut input, &mut output, |frame, len| {
            let is_first = std::mem::take(&mut is_first);
            // This node may have joined a cluster since the handshake.
            if hello.is_of_other_cluster(self.me.cluster.load(Ordering::Relaxed)) {
                return Err(CloseReason::Dropped);
            }
            match frame {
                Frame::Request { id, request } => {
                    match (request.key, CallPermit::new(&load, len)) {
                        (key, Some(open)) => {
                            let response = self.service.call(&caller, request);
                            let wire = Arc::clone(&wire);
                            start(&self.runtime, async move {
                                respond(&wire, (id, key), &response.await);
                                drop(open);
                            });
                        }
                        (key, None) => {
                            let why = "too many requests from this node are in flight";
                            respond(&wire, (id, key), &Err(PeerRejection::unavailable(why)));
                        }
                    }
                }
                Frame::Notice(notice) => self.service.notice(&caller, notice),
                Frame::Route(route) if is_first && route.to == self.me.node => {
                    // The relay has authenticated that node.
                    (caller.node, caller.incarnation) = (route.from, route.incarnation);
                    let confirmation = Message::new(Ok(Frame::encode_route(&route)));
                    wire.send(confirmation.expect("a route is small"), REPLIES_BYTES_MAX);
                }
                Frame::Route(route)
                    if is_first
                        && (route.from, route.incarnation) == (hello.node, hello.incarnation) =>
                {
                    to_relay = Some(route);
                    return Err(CloseReason::Dropped);
                }
                Frame::Ping | Frame::Response { .. } | Frame::Route(_) => {
                    return Err(CloseReason::UnexpectedFrame);
                }
            }
            Ok(())
        })
        .await;
        self.service.disconnected(&caller);
        if let Some((route, peers)) = to_relay.zip(self.peers.upgrade()) {
            let onward = peers.connect(route.to, DIAL_LIMIT.get()).await;
            drop(peers);
            if let Ok((_, onward)) = onward {
                relay(&self.runtime, &route, (input, output), onward).await;
            }
        }
    }
}

/// Polls `task` once inline, and spawns it if it is still pending.
fn start(runtime: &Runtime, task: impl Future<Output = ()> + 'static) {
    let mut task = Box::pin(task);
    // A wake-up from this poll is lost, but the spawned task polls again at once.
    let mut cx = Context::from_waker(Waker::noop());
    if task.as_mut().poll(&mut cx).is_pending() {
        runtime.spawn("peer call", task);
    }
}

fn respond(wire: &Wire, (id, key): (u64, u16), response: &AnyResponse) {
    let encode = |response: &AnyResponse| Message::new(Frame::encode_response(id, key, response));
    let message = encode(response).unwrap_or_else(|error| {
        encode(&Err(PeerRejection::impossible(error))).expect("a rejection fits into a frame")
    });
    if !wire.send(message, REPLIES_BYTES_MAX) {
        wire.end(wire.broken(CloseReason::WriteTimeout));
    }
}

/// The number and total size of one connection's in-flight calls.
#[derive(Clone, Copy, Default)]
struct Load {
    calls: usize,
    bytes: usize,
}

/// One call's share of the [`Load`], released on drop.
struct CallPermit {
    load: Rc<Cell<Load>>,
    bytes: usize,
}

impl CallPermit {
    /// Returns `None` if the connection is at its limit.
    fn new(load: &Rc<Cell<Load>>, bytes: usize) -> Option<Self> {
        let Load { calls, bytes: held } = load.get();
        if calls >= CALLS_MAX || held >= CALLS_BYTES_MAX {
            return None;
        }
        load.set(Load {
            calls: calls + 1,
            bytes: held + bytes,
        });
        let load = Rc::clone(load);
        Some(Self { load, bytes })
    }
}

impl Drop for CallPermit {
    fn drop(&mut self) {
        let Load { calls, bytes } = self.load.get();
        self.load.set(Load {
            calls: calls - 1,
            bytes: bytes - self.bytes,
        });
    }
}
