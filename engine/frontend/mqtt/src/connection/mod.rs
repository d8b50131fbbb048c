//! A client connection: one task that runs four loops over shared state.
//!
//! ```text
//!  socket --> inbound --> responses (in order, each after its batch) --> outbound --> socket
//!             refill ---> session queue <--- tailer                  ---^
//!             keep alive
//! ```
//! The loops do not block each other, so the connection keeps reading while a write is blocked.
//! They are polled in this order; a loop that unblocks an earlier one wakes the task again.

mod connect;
mod inbound;
mod input;
mod outbound;
mod packet_ids;
mod responses;
mod subscribe;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use highwater_protocol_mqtt::{ReasonCode, Version};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_runtime::{Reader, Runtime, Writer};

use crate::Hub;
use crate::mapping::OwnedPublish;
use crate::registry::Registration;
use crate::session::Session;
use input::Input;
use packet_ids::InFlight;
use responses::Responses;

/// How many QoS 1 and 2 publishes a client may have unacknowledged.
const RECEIVE_MAXIMUM: u16 = 1_024;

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
    /// 0 disables the keep alive.
    keep_alive_s: u16,
    receive_maximum: u16,
    topic_alias_maximum: u16,
    packet_bytes_max: usize,
    /// Whether the client asked for a session expiry above 0.
    has_session_expiry: bool,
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

/// The state of an established connection.
struct Connection<R: Runtime> {
    hub: Rc<Hub<R>>,
    session: Rc<Session>,
    peer: SocketAddr,
    options: ClientOptions,
    responses: RefCell<Responses>,
    in_flight: RefCell<InFlight>,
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
}

/// Serves one connection until either side closes it.
pub(crate) async fn serve<R: Runtime, I: Reader, O: Writer>(
    hub: Rc<Hub<R>>,
    reader: I,
    mut writer: O,
    peer: SocketAddr,
) {
    let mut input = Input::new(reader);
    // The rare paths are boxed, so that they do not add to the size of every idle connection.
    if let Some(accepted) = Box::pin(connect::accept(&hub, &mut input, &mut writer, peer)).await {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let connect::Accepted {
            registration,
            options,
            will,
            connack,
        } = *accepted;
        let connection = Connection {
            session: hub.add_session(registration.client_id.clone(), waker),
            hub: Rc::clone(&hub),
            peer,
            options,
            responses: RefCell::new(Responses::starting_with(connack)),
            in_flight: RefCell::new(InFlight::new(options.receive_maximum)),
            last_input: Cell::new(hub.runtime().mono()),
            is_reading: Cell::new(true),
            is_writing: Cell::new(false),
            awaits_refill: Cell::new(true),
            end: Cell::new(None),
            skips_responses: Cell::new(false),
        };
        connection
            .run(&mut input, &mut writer, registration, will)
            .await;
    }
    Box::pin(timeout(hub.runtime(), LINGER, async {
        // Fails if the connection is lost, or was shut down after its last packet.
        let _ = writer.shutdown().await;
        input.discard_until_closed().await;
    }))
    .await;
}

impl<R: Runtime> Connection<R> {
    async fn run(
        &self,
        input: &mut Input<impl Reader>,
        writer: &mut impl Writer,
        mut registration: Registration,
        will: Option<Box<OwnedPublish>>,
    ) {
        let mut outbound = pin!(outbound::run(self, writer));
        let end = {
            let mut inbound = pin!(inbound::run(self, input));
            let mut refill = pin!(subscribe::refill(self));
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
                let is_done = outbound.as_mut().poll(context).is_ready();
                assert!(!is_done, "the outbound loop ends only after `end` is set");
                keep_alive.as_mut().poll(context)
            })
            .await
        };
        registration.stop.close();
        Box::pin(self.close(end, outbound, registration, will)).await;
    }

    /// Sends the remaining responses, and meanwhile commits the will and releases the client id. A
    /// client that does not read delays neither of these.
    async fn close(
        &self,
        end: End,
        outbound: impl Future<Output = ()>,
        registration: Registration,
        will: Option<Box<OwnedPublish>>,
    ) {
        self.end.set(Some(end));
        self.hub.remove_session(&self.session);
        let published = self.responses.borrow().all_published();
        let mut release = pin!(async {
            // A failure does not matter any more.
            let _ = published.await;
            // Planted bug: DISCONNECT does not discard the will.
            let is_kept = end != End::Disconnected
                || self.hub.runtime().planted_bug("bug.will-after-disconnect");
            // Another broker may have accepted this client since: the will would come too late.
            let is_due = is_kept && !self.hub.frontend.is_isolated();
            if let Some(will) = will.filter(|_| is_due) {
                self.publish_will(&will).await;
            }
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

    /// Source: MQTT 5, 3.1.2.5. The session ends with the connection, so a will delay has no
    /// effect.
    async fn publish_will(&self, will: &OwnedPublish) {
        self.hub.runtime().mark("mqtt.will");
        let receipt = loop {
            match self
                .hub
                .publish(&self.session.client_id, &will.as_publish())
            {
                Ok(receipt) => break receipt,
                Err(blocked) => {
                    if !self.hub.unblock(blocked).await {
                        return;
                    }
                }
            }
        };
        // The writer logs a failure.
        let _ = receipt.await;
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

    /// Logs why the broker closes the connection.
    fn reject(&self, reason: ReasonCode, why: impl std::fmt::Display) -> End {
        self.hub
            .frontend
            .client_log
            .closed(self.peer, &self.session.client_id, reason, why);
        End::Closed(reason)
    }
}

impl<R: Runtime> Drop for Connection<R> {
    /// The task may be dropped with its core.
    fn drop(&mut self) {
        self.hub.remove_session(&self.session);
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
