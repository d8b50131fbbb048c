//! A client connection: one task that runs several loops over shared state.
//!
//! ```text
//!  socket --> inbound --> responses (in order, each after its batch) --> outbound --> socket
//!             refill ---> session queue <--- tailer                  ---^
//!             stored: snapshots, QoS 2 appends         keep alive
//! ```
//! The loops do not block each other, so the connection keeps reading while a write is blocked.
//! They are polled in this order; a loop that unblocks an earlier one wakes the task again.

mod claim;
mod connect;
mod denied;
mod exactly_once;
mod inbound;
mod input;
mod login;
mod outbound;
mod packet_ids;
mod refill;
mod responses;
mod resume;
mod stored;
mod subscribe;
mod sys;
mod throttle;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use highwater_protocol_mqtt::{ReasonCode, Version};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{Reader, Writer, debug};
use highwater_sasl::Mechanism;
use highwater_types::{ConnectionEnd, plant};

use crate::Hub;
use crate::registry::Registration;
use crate::session::{ConnectionState, Session};
use crate::store::SessionHandle;
pub(crate) use connect::connect_timeout;
pub(crate) use inbound::check_name;
use input::Input;
pub(crate) use input::read_within;
pub(crate) use packet_ids::InFlight;
use responses::Responses;
use stored::StoredSession;
use subscribe::Quota;

/// The number of topic aliases in each direction.
const TOPIC_ALIAS_MAXIMUM: u16 = 64;

/// A connection that must close handles input until none arrives for the pause, up to the timeout.
const LAST_INPUT_PAUSE: Duration = Duration::from_millis(1);
const LAST_INPUT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a closing connection waits for the commits that its last responses depend on.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

/// How long a closing connection may take to send its last responses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a closed connection discards input, so that a reset does not destroy the last packet.
const LINGER: Duration = Duration::from_secs(1);

/// What a client announced in its CONNECT.
#[derive(Clone, Copy, Debug)]
struct ClientOptions {
    version: Version,
    is_bridge: bool,
    /// The method of enhanced authentication.
    mechanism: Option<Mechanism>,
    /// 0 disables the keep alive.
    keep_alive_s: u16,
    receive_maximum: u16,
    topic_alias_maximum: u16,
    packet_bytes_max: usize,
    /// For how many seconds the session outlives the connection; `u32::MAX` is forever.
    expiry_s: u32,
}

/// Why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The client sent DISCONNECT and wants no will.
    Disconnected,
    /// The socket was closed, or the client sent DISCONNECT and wants its will.
    Lost,
    /// The broker closes the connection, and tells an MQTT 5 client why.
    Closed(ReasonCode),
}

impl std::fmt::Display for End {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Disconnected => write!(f, "disconnected"),
            Self::Lost => write!(f, "closed its connection without a normal DISCONNECT"),
            Self::Closed(reason) => write!(f, "was disconnected: {reason}"),
        }
    }
}

/// The state of an established connection.
struct Connection {
    hub: Rc<Hub>,
    session: Rc<Session>,
    peer: SocketAddr,
    options: ClientOptions,
    /// Present if the coordinator has a session or a will for this connection.
    handle: Option<Box<SessionHandle>>,
    /// Present if the session outlives this connection, or has outlived an earlier one.
    stored: Option<Box<StoredSession>>,
    quota: RefCell<Quota>,
    sys: sys::SysRequests,
    responses: RefCell<Responses>,
    in_flight: Rc<RefCell<InFlight>>,
    /// When the last bytes arrived, or the broker resumed reading.
    last_input: Cell<Duration>,
    /// Whether the inbound loop waits for the client, and not for the broker.
    is_reading: Cell<bool>,
    is_writing: Cell<bool>,
    /// Whether the refill loop waits for the queue to run empty.
    awaits_refill: Cell<bool>,
    end: Cell<Option<End>>,
    /// Set when a closing connection gives up the responses that are not due yet.
    skips_responses: Cell<bool>,
    /// Set when a snapshot has failed, after which only a DISCONNECT is sent.
    is_failed: Cell<bool>,
}

/// Serves one connection, which was accepted at `accepted_at`, until either side closes it.
pub(crate) async fn serve(
    hub: Rc<Hub>,
    reader: Reader,
    mut writer: Writer,
    (client, accepted_at): (highwater_broker::Accepted, Duration),
) {
    let mut input = Input::new(reader);
    // The rare paths are boxed, so that they do not add to the size of every idle connection.
    if let Some(accepted) = Box::pin(connect::accept(
        &hub,
        &mut input,
        &mut writer,
        (&client, accepted_at),
    ))
    .await
    {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let (connection, registration) = Connection::new(&hub, *accepted, client.peer, waker);
        connection.run(&mut input, &mut writer, registration).await;
    }
    Box::pin(timeout(hub.runtime(), LINGER, async {
        // Fails if the connection is lost, or was shut down after its last packet.
        let _ = writer.shutdown().await;
        input.discard_until_closed().await;
    }))
    .await;
}

impl Connection {
    /// Creates the connection that runs in the task of `waker`, and resumes its session.
    fn new(
        hub: &Rc<Hub>,
        accepted: connect::Accepted,
        peer: SocketAddr,
        waker: Waker,
    ) -> (Self, Registration) {
        let connect::Accepted {
            identity,
            registration,
            options,
            handle,
            resumed,
            connack,
        } = accepted;
        let (now, is_stored) = (
            hub.runtime().mono(),
            options.expiry_s > 0 || resumed.is_some(),
        );
        let in_flight_max = options
            .receive_maximum
            .min(hub.frontend.settings.in_flight_max);
        let in_flight = InFlight::new(in_flight_max, Arc::clone(&hub.counters));
        let in_flight = Rc::new(RefCell::new(in_flight));
        let state = ConnectionState {
            port: peer.port(),
            version: options.version,
            in_flight: Rc::clone(&in_flight),
        };
        let connection = Self {
            session: hub.add_session((identity, registration.client_id.clone()), state, waker),
            hub: Rc::clone(hub),
            peer,
            options,
            handle,
            stored: is_stored.then(|| Box::new(StoredSession::new(now))),
            quota: RefCell::default(),
            sys: sys::SysRequests::default(),
            responses: RefCell::new(Responses::starting_with(connack)),
            in_flight,
            last_input: Cell::new(now),
            is_reading: Cell::new(true),
            is_writing: Cell::new(false),
            awaits_refill: Cell::new(true),
            end: Cell::new(None),
            skips_responses: Cell::new(false),
            is_failed: Cell::new(false),
        };
        let client_id = &*connection.session.client_id;
        debug!(hub.runtime(), client_address = %peer, client_id = client_id, session_present = resumed.is_some(), "MQTT client {peer} connected");
        if let Some((stored, resumed)) = connection.stored.as_ref().zip(resumed) {
            connection.resume(stored, resumed);
        }
        (connection, registration)
    }

    async fn run(&self, input: &mut Input, writer: &mut Writer, mut registration: Registration) {
        let mut outbound = pin!(outbound::run(self, writer));
        let mut stored = self
            .stored
            .as_ref()
            .map(|it| Box::pin(stored::run(self, it)));
        let end = {
            let mut inbound = pin!(inbound::run(self, input));
            let mut refill = pin!(refill::run(self));
            let mut sys = pin!(sys::run(self));
            let mut stop = pin!(self.stop_requested(&mut registration));
            let mut keep_alive = pin!(self.keep_alive());
            let mut failed_deliveries = self.hub.router.failed_deliveries();
            poll_fn(|context| {
                // Checked before any input is handled: no publish may be stored after a lost one.
                let failed_before =
                    std::mem::replace(&mut failed_deliveries, self.hub.router.failed_deliveries());
                if failed_before != failed_deliveries && self.responses.borrow().has_failure() {
                    return Poll::Ready(End::Closed(ReasonCode::SERVER_BUSY));
                }
                if let Some(reason) = self.session.close_reason.get() {
                    if self.is_failed.get() {
                        return Poll::Ready(End::Closed(reason));
                    }
                    let why = format_args!("{reason}: the subscriber cannot be served any more");
                    return Poll::Ready(self.reject(reason, why));
                }
                if let Poll::Ready(end) = inbound.as_mut().poll(context) {
                    return Poll::Ready(end);
                }
                if let Poll::Ready(reason) = stop.as_mut().poll(context) {
                    return Poll::Ready(End::Closed(reason));
                }
                if let Poll::Ready(end) = refill.as_mut().poll(context) {
                    return Poll::Ready(end);
                }
                // This loop never completes.
                let _ = sys.as_mut().poll(context);
                let is_done = outbound.as_mut().poll(context).is_ready();
                assert!(!is_done, "the outbound loop ends only after `end` is set");
                if let Some(Poll::Ready(end)) = stored.as_mut().map(|it| it.as_mut().poll(context))
                {
                    stored = None;
                    return Poll::Ready(end);
                }
                keep_alive.as_mut().poll(context)
            })
            .await
        };
        let (peer, client_id) = (self.peer, &*self.session.client_id);
        debug!(self.hub.runtime(), client_address = %peer, client_id = client_id, "MQTT client {peer} {end}");
        registration.stop.close();
        Box::pin(self.close(end, (outbound, stored), registration)).await;
    }

    /// Sends the remaining responses, and meanwhile saves the session, commits the will and releases
    /// the client id. A client that does not read delays none of these.
    async fn close(
        &self,
        end: End,
        (outbound, stored): (
            impl Future<Output = ()>,
            Option<Pin<Box<impl Future<Output = End>>>>,
        ),
        registration: Registration,
    ) {
        self.stored
            .iter()
            .for_each(|stored| self.update_positions(stored));
        self.end.set(Some(end));
        self.hub.remove_session(&self.session);
        let mut published = pin!(self.responses.borrow().all_published());
        let mut release = pin!(async {
            // If the QoS 2 appends end first, they have failed their receipts.
            let is_done = match stored {
                Some(stored) => select_biased(&mut published, stored).await == Either::First(()),
                None => false,
            };
            if !is_done {
                published.await;
            }
            let has_will = end != End::Disconnected;
            plant!(WillAfterDisconnect => let has_will = true);
            self.release(if has_will {
                ConnectionEnd::WithWill
            } else {
                ConnectionEnd::WithoutWill
            })
            .await;
            drop(registration);
        });
        // A blocked write of a stalled subscriber holds the memory that it is closed for.
        let is_stalled = self.session.close_reason.get().is_some() && self.is_writing.get();
        let mut flush = pin!(async {
            let (runtime, mut outbound) = (self.hub.runtime(), pin!(outbound));
            if !is_stalled && timeout(runtime, COMMIT_WAIT, &mut outbound).await.is_none() {
                // The client moves to another broker sooner than the writer gives up.
                self.skips_responses.set(true);
                timeout(runtime, FLUSH_TIMEOUT, outbound).await;
            }
        });
        match select_biased(&mut flush, &mut release).await {
            Either::First(()) => release.await,
            Either::Second(()) => flush.await,
        }
    }

    /// Completes when the registry closes this connection, and the input that had arrived by then
    /// is handled: a client that reconnects at once may have sent publishes and a DISCONNECT
    /// before.
    async fn stop_requested(&self, registration: &mut Registration) -> ReasonCode {
        let reason = (&mut registration.stop).await;
        let runtime = self.hub.runtime();
        let deadline = runtime.mono() + LAST_INPUT_TIMEOUT;
        let mut seen = None;
        while runtime.mono() < deadline
            && (seen.replace(self.last_input.get()) != seen || !self.is_reading.get())
        {
            Box::pin(runtime.sleep(LAST_INPUT_PAUSE)).await;
        }
        reason.expect("the registry sends a reason before it drops an entry")
    }

    /// Completes when the client has been silent for one and a half times its keep alive. Time
    /// during which the broker does not read for its own reasons does not count. Source: MQTT 5,
    /// 3.1.2.10.
    async fn keep_alive(&self) -> End {
        let runtime = self.hub.runtime();
        let limit = Duration::from_millis(u64::from(self.options.keep_alive_s) * 1_500);
        plant!(KeepAliveEarly => let limit = limit * 2 / 3);
        if limit.is_zero() {
            return std::future::pending().await;
        }
        loop {
            let now = runtime.mono();
            if !self.is_reading.get() && !self.is_writing.get() {
                self.last_input.set(now);
            }
            let left = (self.last_input.get() + limit).saturating_sub(now);
            if left.is_zero() {
                return End::Closed(ReasonCode::KEEP_ALIVE_TIMEOUT);
            }
            runtime.sleep(left).await;
        }
    }

    /// Closes the connection because a snapshot has failed with `end`.
    fn fail(&self, end: End) {
        self.is_failed.set(true);
        if let End::Closed(reason) = end {
            self.session.close(reason);
        }
    }

    /// Logs why the broker closes the connection.
    fn reject(&self, reason: ReasonCode, why: impl std::fmt::Display) -> End {
        self.hub
            .frontend
            .client_log
            .closed(self.peer, &self.session.client_id, reason, why);
        End::Closed(reason)
    }
}

impl Drop for Connection {
    /// The task may be dropped with its core.
    fn drop(&mut self) {
        self.hub.remove_session(&self.session);
        // The subscriptions and the scans refer to the session.
        self.session.subscriptions.take();
        self.session.queue.take();
    }
}

/// Completes when `condition` holds. It registers no waker: whatever changes the condition wakes
/// the connection's task, or runs earlier in the same poll.
fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    poll_fn(move |_| {
        if condition() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
}
