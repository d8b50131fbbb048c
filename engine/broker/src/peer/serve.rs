//! Answering other nodes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Waker};
use std::time::Duration;

use highwater_protocol_peer::{
    Call, Frame, Hello, Notice, PEER_FRAME_BYTES_MAX, PeerRefusal, Reply,
};
use highwater_runtime::task::{Either, first, oneshot, within};
use highwater_runtime::{Listener, NetError, Reader, Runtime, Writer};
use highwater_types::BrokerId;

use super::handshake::{self, Failed};
use super::input::Input;
use super::run::{run, watch};
use super::wire::{CALLS_MAX, Message, Wire};
use super::{Ended, Identity, Refusal};

/// How long a new connection may take for the handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(5);

/// The most connections in the handshake at once. When more come, the oldest are closed.
const STRANGERS_MAX: usize = 256;

/// Bytes that the open calls of one connection may hold; further calls are refused.
const CALLS_BYTES_MAX: usize = 4 * PEER_FRAME_BYTES_MAX;

/// Bytes of replies that may wait for a node to read them.
const REPLIES_BYTES_MAX: usize = 4 * PEER_FRAME_BYTES_MAX;

/// The pause after the machine had no resources for another connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The shortest time between two lines about refused nodes: they try again every second.
const LOG_PAUSE: Duration = Duration::from_secs(10);

/// What a node answers. One value serves all connections.
pub(crate) trait Service: 'static {
    /// Answers `call`. The future runs to its first wait before the connection's next call or
    /// notice is taken, then as a task of its own. If the connection ends, the task goes on and its
    /// reply is dropped.
    fn call(self: &Arc<Self>, from: &Caller, call: Call) -> impl Future<Output = Reply> + 'static;

    /// Takes a notice, in its order among calls and notices. Must not take long: it holds up the
    /// connection.
    fn notice(self: &Arc<Self>, from: &Caller, notice: Notice);

    /// The connection has ended: no call or notice of it starts any more. Called once for every
    /// connection, also for one over which nothing came.
    fn gone(self: &Arc<Self>, from: &Caller);
}

/// One connection that another node made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    /// The node.
    pub node: BrokerId,
    /// Which of its starts this is.
    pub incarnation: u64,
    /// Differs for every connection.
    pub connection: u64,
}

/// Answers nodes that connect to `listener`, each connection in a task of this core, until the
/// listener is gone. Connections live on then.
pub(crate) async fn serve<R: Runtime, L: Listener, S: Service>(
    runtime: R,
    me: Identity,
    mut listener: L,
    service: Arc<S>,
) {
    let door = Rc::new(Door {
        runtime: runtime.clone(),
        me,
        service,
        told: Cell::new(None),
        strangers: RefCell::default(),
    });
    let mut number = 0;
    loop {
        match listener.accept().await {
            Ok((reader, writer, from)) => {
                number += 1;
                let sent_away = door.queue(number);
                let door = Rc::clone(&door);
                runtime.spawn("peer connection", async move {
                    let let_in = first(door.let_in(reader, writer, from), sent_away).await;
                    door.strangers.borrow_mut().remove(&number);
                    if let Either::First(Some((hello, input, output))) = let_in {
                        door.answer(hello, from, input, output).await;
                    }
                });
            }
            Err(NetError::Exhausted) => runtime.sleep(ACCEPT_PAUSE).await,
            Err(_) => return,
        }
    }
}

struct Door<R: Runtime, S: Service> {
    runtime: R,
    me: Identity,
    service: Arc<S>,
    /// When a refused node was last logged.
    told: Cell<Option<Duration>>,
    /// Connections in the handshake, in the order in which they came.
    strangers: RefCell<BTreeMap<u64, oneshot::Sender<()>>>,
}

impl<R: Runtime, S: Service> Door<R, S> {
    /// Adds a connection to those in the handshake, and closes the oldest if there are too many: a
    /// real node finishes within milliseconds. The receiver is ready when this connection must
    /// close.
    fn queue(&self, number: u64) -> oneshot::Receiver<()> {
        let (stays, sent_away) = oneshot::channel();
        let mut strangers = self.strangers.borrow_mut();
        strangers.insert(number, stays);
        if strangers.len() > STRANGERS_MAX {
            strangers.pop_first();
            drop(strangers);
            self.log_now_and_then(format_args!(
                "more than {STRANGERS_MAX} connections to the port for nodes say nothing: the oldest are closed"
            ));
        }
        sent_away
    }

    async fn let_in<I: Reader, O: Writer>(
        &self,
        reader: I,
        mut output: O,
        from: SocketAddr,
    ) -> Option<(Hello, Input<I>, O)> {
        let mut input = Input::new(reader);
        let accepted = handshake::accept(&self.runtime, &self.me, from, &mut input, &mut output);
        match within(&self.runtime, HANDSHAKE_LIMIT, accepted).await? {
            Ok(hello) => Some((hello, input, output)),
            Err(Failed::Refused(reason)) => {
                self.log_refused(from, reason);
                None
            }
            Err(Failed::Net(_)) => None,
        }
    }

    fn log_refused(&self, from: SocketAddr, reason: Refusal) {
        self.log_now_and_then(format_args!(
            "connection from {from} to the port for nodes refused: {reason}"
        ));
    }

    fn log_now_and_then(&self, line: std::fmt::Arguments<'_>) {
        let now = self.runtime.mono();
        if self.told.get().is_none_or(|told| now >= told + LOG_PAUSE) {
            self.told.set(Some(now));
            self.runtime.log(line);
        }
    }

    async fn answer<I: Reader, O: Writer>(
        &self,
        hello: Hello,
        from: SocketAddr,
        input: Input<I>,
        output: O,
    ) {
        let caller = Caller {
            node: hello.node,
            incarnation: hello.incarnation,
            connection: self.runtime.draw("peer connection"),
        };
        let wire = Arc::new(Wire::new(from.to_string(), false));
        watch(&self.runtime, Arc::clone(&wire));
        let load = Rc::new(Cell::new(Load::default()));
        run(&wire, input, output, |frame, len| {
            // This node may have become part of a cluster after the handshake.
            if hello.is_of_other_cluster(self.me.cluster.load(Ordering::Relaxed)) {
                return Err(Ended::Dropped);
            }
            match frame {
                Frame::Call { id, call } => match Open::new(&load, len) {
                    Some(open) => {
                        let reply = self.service.call(&caller, call);
                        let wire = Arc::clone(&wire);
                        start(&self.runtime, async move {
                            send_reply(&wire, id, reply.await);
                            drop(open);
                        });
                    }
                    None => send_reply(&wire, id, too_many()),
                },
                Frame::Notice(notice) => self.service.notice(&caller, notice),
                Frame::Ping | Frame::Reply { .. } => return Err(Ended::WrongPart),
            }
            Ok(())
        })
        .await;
        self.service.gone(&caller);
    }
}

/// Runs `task` to its first wait here, and the rest of it in a task of its own.
fn start<R: Runtime>(runtime: &R, task: impl Future<Output = ()> + 'static) {
    let mut task = Box::pin(task);
    // A wake-up from this poll is lost, but the spawned task polls again at once.
    let mut cx = Context::from_waker(Waker::noop());
    if task.as_mut().poll(&mut cx).is_pending() {
        runtime.spawn("peer call", task);
    }
}

fn too_many() -> Reply {
    let why = "too many calls of this node wait for their answers".to_owned();
    Reply::Refused(PeerRefusal::Unavailable(why))
}

fn send_reply(wire: &Wire, id: u64, reply: Reply) {
    let message = Message::new(&Frame::Reply { id, reply }).unwrap_or_else(|error| {
        let reply = Reply::Refused(PeerRefusal::Impossible(error.to_string()));
        Message::new(&Frame::Reply { id, reply }).expect("a refusal is small")
    });
    if !wire.tell(message, REPLIES_BYTES_MAX) {
        wire.end(wire.broken(Ended::Stuck));
    }
}

/// What the open calls of one connection hold.
#[derive(Clone, Copy, Default)]
struct Load {
    calls: usize,
    bytes: usize,
}

/// The share of one call, given back when it ends.
struct Open {
    load: Rc<Cell<Load>>,
    bytes: usize,
}

impl Open {
    /// `None` when the other calls hold too much.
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

impl Drop for Open {
    fn drop(&mut self) {
        let Load { calls, bytes } = self.load.get();
        self.load.set(Load {
            calls: calls - 1,
            bytes: bytes - self.bytes,
        });
    }
}
