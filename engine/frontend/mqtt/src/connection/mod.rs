//! The shell around a [`Session`]: its socket, its login, and the broker's services.
//!
//! ```text
//!  socket --> Inbound --> Session --> Outbound --> socket
//!                |          ^  ^         ^
//!                '-appends--'  '--Jobs---+-- DeliveryQueue <-- tailer
//! ```
//! One task runs the [`Driver`]. What must wait for another service runs as one of its jobs, so the
//! connection keeps reading while a write is blocked, and an idle connection holds no future.

mod adoption;
pub(crate) mod claim;
pub(crate) mod connect;
mod denied;
mod driver;
mod inbound;
pub(crate) mod input;
mod jobs;
mod login;
mod members;
mod outbound;
mod oversized;
mod pipeline;
mod presence;
mod refill;
mod remote_copy;
mod replay;
pub(crate) mod resume;
mod stored;
pub(crate) mod subscribe;
mod sys;
mod throttle;
mod unreleased;
pub(crate) mod websocket;

use std::cell::{Cell, OnceCell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use highwater_broker::{ClientConnection, CloseReason, Login};
use highwater_metadata::acl::Identity;
use highwater_protocol_admin::Disconnect;
use highwater_protocol_mqtt::ReasonCode;
use highwater_runtime::task::timeout;
use highwater_runtime::{MqttStep, Observation, Reader, Writer, debug};
use highwater_types::{LimitExceeded, Resource};

use self::input::Input;
use self::resume::Resumed;
use self::sys::SysRequests;
use crate::context::stats;
use crate::delivery::Subscriber;
use crate::frontend::Hub;
use crate::session::{ClientOptions, Effect, End, Limits, Rejection, Session};
use crate::shared_subscription::Membership;
use crate::store::SessionHandle;

pub(crate) use connect::connect_timeout;
pub(crate) use driver::Driver;
pub(crate) use input::read_within;
pub(crate) use login::LoggedIn;

/// How long a closing connection may take to send its last responses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a closed connection discards input, so that a reset does not destroy the last packet.
const LINGER: Duration = Duration::from_secs(1);

/// What the driver of an established connection shares with its jobs.
pub(crate) struct Connection {
    hub: Rc<Hub>,
    pub(crate) subscriber: Rc<Subscriber>,
    connected_at: Duration,
    /// Present if the coordinator has a session or a will for this connection.
    handle: OnceCell<Box<SessionHandle>>,
    /// Whether this is a client without a connect event.
    lacks_presence: Cell<bool>,
    /// Set when a replay asks for a message at the end of its history.
    awaits_replay_end: Cell<bool>,
    memberships: RefCell<BTreeMap<u64, Rc<Membership>>>,
    sys: SysRequests,
    /// The entry in the registry of connections. A bridge has none.
    entry: OnceCell<Arc<ClientConnection>>,
    /// Whether the retained message at the start of the input has room, once that is decided.
    may_retain: Cell<Option<bool>>,
    /// The re-authentication in progress.
    login: Cell<Option<Box<Login>>>,
}

/// Serves one connection, which was accepted at `accepted_at`, until either side closes it. A site has its
/// `login` already.
pub(crate) async fn serve(
    hub: Rc<Hub>,
    reader: Reader,
    mut writer: Writer,
    (client, accepted_at): (highwater_broker::Accepted, Duration),
    (entry, login): (Arc<ClientConnection>, Option<Box<LoggedIn>>),
) {
    hub.delivery.counters.sockets.add_local(1);
    let mut input = Input::new(reader);
    // The rare paths are boxed, so that they do not add to the size of every idle connection.
    if let Some(mut driver) = Box::pin(connect::accept(
        &hub,
        &mut input,
        &mut writer,
        (&client, accepted_at),
        (&entry, login),
    ))
    .await
    {
        entry.set_client_id(Arc::clone(&driver.connection.subscriber.client_id));
        driver.connection.entry.get_or_init(|| Arc::clone(&entry));
        let ended = poll_fn(|context| match entry.close_reason() {
            Some(reason) => Poll::Ready(Ok(End::Closed(reason_code(reason)))),
            None => driver.poll(context, &mut input, &mut writer),
        })
        .await;
        let end = driver.connection.log_end(ended);
        Box::pin(driver.close(end, Some(&mut writer))).await;
        // A fleet that reconnects needs the descriptors before its sessions and wills are committed.
        // Beyond one such fleet, the connection limit bounds the sessions that wait.
        let fleet = hub.ctx.sys.clients_max.load(Ordering::Relaxed);
        if hub.frontend.registry.len() as u64 <= 2 * fleet {
            hub.runtime().spawn("mqtt release", driver.release(end));
        } else {
            driver.release(end).await;
        }
        // Such a socket is usually half-open, and would hold its descriptor for all of `LINGER`.
        if matches!(end, End::Closed(ReasonCode::SESSION_TAKEN_OVER))
            && hub.ctx.broker.connections().is_half_full()
        {
            return;
        }
    }
    Box::pin(timeout(hub.runtime(), LINGER, async {
        // Fails if the connection is lost, or was shut down after its last packet.
        let _ = writer.shutdown().await;
        input.discard_until_closed().await;
    }))
    .await;
}

fn reason_code(reason: CloseReason) -> ReasonCode {
    match reason {
        CloseReason::CredentialRevoked => ReasonCode::NOT_AUTHORIZED,
        CloseReason::Disconnected => ReasonCode::ADMINISTRATIVE_ACTION,
        CloseReason::Reclaimed => ReasonCode::QUOTA_EXCEEDED,
    }
}

impl Connection {
    /// Creates the connection of the calling task, and resumes its session.
    pub(crate) async fn new(
        hub: &Rc<Hub>,
        client: (Identity, Arc<str>, u16),
        options: ClientOptions,
        (handle, resumed): (Option<Box<SessionHandle>>, Option<Resumed>),
    ) -> Rc<Self> {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        let (now, settings) = (hub.runtime().mono(), &hub.ctx.settings);
        let limits = Limits {
            receive_maximum: settings.receive_maximum,
            in_flight_max: settings.in_flight_max,
            topic_bytes_max: settings.topic_bytes_max,
            expiry_s_max: hub.ctx.broker.settings().mqtt.expiry_s_max,
            queues_qos0: settings.queues_qos0,
        };
        let session = Session::new(
            options,
            limits,
            options.expiry_s > 0 || resumed.is_some(),
            now,
        );
        // The local session of an outbound bridge has no port.
        let lacks_presence = client.2 != 0 && !handle.as_ref().is_some_and(|it| it.has_presence);
        let connection = Self {
            subscriber: hub.delivery.add(client, session, waker),
            hub: Rc::clone(hub),
            connected_at: now,
            handle: handle.map(OnceCell::from).unwrap_or_default(),
            lacks_presence: Cell::new(lacks_presence),
            awaits_replay_end: Cell::new(false),
            memberships: RefCell::default(),
            sys: SysRequests::default(),
            entry: OnceCell::new(),
            may_retain: Cell::new(None),
            login: Cell::default(),
        };
        if let Some(resumed) = resumed {
            connection.resume(resumed);
            hub.delivery.levels.update(&connection.subscriber);
            hub.delivery.restore_filters(&connection.subscriber).await;
            hub.delivery.levels.update_nodes_of(&connection.subscriber);
        }
        Rc::new(connection)
    }

    #[inline]
    pub(crate) fn session(&self) -> RefMut<'_, Session> {
        self.subscriber.session.borrow_mut()
    }

    fn options(&self) -> ClientOptions {
        *self.session().options()
    }

    fn peer(&self) -> SocketAddr {
        (self.subscriber.identity.host, self.subscriber.port).into()
    }

    /// Reports `step` to the timeline of a simulated run.
    #[inline]
    fn observe<'a>(&'a self, step: impl FnOnce() -> MqttStep<'a>) {
        self.hub
            .runtime()
            .observe(|| Observation::Mqtt(&self.subscriber.client_id, self.peer(), step()));
    }

    /// Performs the effects of `session`, which is this connection's.
    #[inline]
    pub(crate) fn apply_effects(&self, session: &mut Session) {
        if let Some(effects) = session.take_effects() {
            effects.for_each(|effect| self.apply(effect));
        }
    }

    fn apply(&self, effect: Effect) {
        let (runtime, ctx) = (self.hub.runtime(), &self.hub.ctx);
        match effect {
            Effect::AssignmentSent {
                ticket,
                awaits_acknowledgement,
            } => {
                if let Some(membership) = self.membership(ticket.member) {
                    membership.sent(ticket.serial);
                    if awaits_acknowledgement {
                        membership.await_acknowledgement(ticket.serial);
                    }
                }
            }
            Effect::AssignmentSettled(ticket) => {
                if let Some(membership) = self.membership(ticket.member) {
                    membership.acknowledged(ticket.serial);
                }
            }
            Effect::Expired => {
                runtime.mark("mqtt.message-expired");
                stats::add(&ctx.stats.expired_messages, 1);
            }
            Effect::Looped => stats::add(&ctx.stats.looped_messages, 1),
            Effect::Denied => stats::add(&ctx.stats.denied_messages, 1),
            Effect::Oversized => {
                stats::add(&ctx.stats.oversized_messages, 1);
                // Only a bridge has no port.
                if self.subscriber.port == 0 {
                    let (client_id, reason) =
                        (&self.subscriber.client_id, ReasonCode::PACKET_TOO_LARGE);
                    ctx.client_log.refused(self.peer(), client_id, reason);
                }
            }
            Effect::Refused(reason) => {
                stats::add(&ctx.stats.refused_bridge_messages, 1);
                ctx.client_log
                    .refused(self.peer(), &self.subscriber.client_id, reason);
            }
            Effect::Mark(name) => runtime.mark(name),
        }
    }

    #[cold]
    fn charge_aliases(&self) -> Result<(), Rejection> {
        if self.hub.delivery.levels.try_grow(&self.subscriber, |_| ()) {
            return Ok(());
        }
        let why = "the long names of its topic aliases exceed its user's share of memory.limit";
        Err(Rejection::new(ReasonCode::QUOTA_EXCEEDED, why))
    }

    /// Reports that the client needs `amount` of a resource that is limited for each connection.
    #[cold]
    fn report_limit(&self, resource: Resource, amount: usize, limit: usize) {
        let exceeded =
            LimitExceeded::alone(resource, self.subscriber.identity.owner(), amount, limit);
        self.hub.ctx.broker.limit_monitor().report(&exceeded);
    }

    /// Logs that a request is rejected, while the connection stays open.
    fn log_unsupported(&self, why: &'static str) {
        self.hub
            .ctx
            .client_log
            .unsupported(self.peer(), &self.subscriber.client_id, why);
    }

    fn log_end(&self, ended: Result<End, Rejection>) -> End {
        let (peer, client_id) = (self.peer(), &*self.subscriber.client_id);
        let ctx = &self.hub.ctx;
        let (end, why) = match ended {
            Ok(end) => (end, None),
            Err(Rejection { reason, why }) => (End::Closed(reason), why),
        };
        let reason = why
            .as_deref()
            .map_or_else(|| self.explain(end), str::to_owned);
        match end {
            End::Closed(code) if why.is_some() => {
                ctx.client_log.closed(peer, client_id, code, &reason)
            }
            End::Closed(
                code @ (ReasonCode::SESSION_TAKEN_OVER | ReasonCode::KEEP_ALIVE_TIMEOUT),
            ) => {
                ctx.client_log.ended(peer, client_id, code, &reason);
            }
            _ => {}
        }
        let disconnect = Disconnect {
            time_ms: self.hub.runtime().wall_ms(),
            broker: ctx.broker.metadata().broker(),
            address: peer.to_string(),
            reason,
        };
        let user = self.subscriber.identity.user();
        ctx.disconnects
            .record(&self.subscriber.client_id, user, disconnect);
        debug!(self.hub.runtime(), client_address = %peer, client_id = client_id, "MQTT client {peer} {end}");
        self.observe(|| MqttStep::Ended(&end));
        end
    }

    fn explain(&self, end: End) -> String {
        match end {
            End::Disconnected => "the client sent DISCONNECT".to_owned(),
            End::Lost => "the connection ended without a normal DISCONNECT".to_owned(),
            End::Closed(ReasonCode::SESSION_TAKEN_OVER) => {
                "taken over by a new connection with the same client id".to_owned()
            }
            End::Closed(ReasonCode::ADMINISTRATIVE_ACTION) => {
                "an administrator has disconnected it, or deleted its session".to_owned()
            }
            End::Closed(ReasonCode::KEEP_ALIVE_TIMEOUT) => format!(
                "nothing arrived within 1.5 times its keep alive of {} s",
                self.options().keep_alive_s
            ),
            End::Closed(reason) => format!("closed by the broker with {reason}"),
        }
    }

    /// Stops the messages to this connection. Idempotent.
    fn stop_deliveries(&self) {
        self.hub.delivery.remove(&self.subscriber);
        self.memberships.borrow().values().for_each(|it| it.stop());
    }
}

impl Drop for Connection {
    /// The task may be dropped with its core.
    fn drop(&mut self) {
        self.stop_deliveries();
        let count = self.memberships.get_mut().len() as u64;
        self.hub.delivery.counters.shared_subscriptions.sub(count);
    }
}

/// Completes when `condition` holds. It registers no waker: whatever changes the condition wakes
/// the connection's task.
fn until(mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    poll_fn(move |_| {
        if condition() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
}
