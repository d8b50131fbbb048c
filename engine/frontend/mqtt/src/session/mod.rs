//! The protocol state of one session during one connection, as a state machine without I/O.
//!
//! ```text
//!  packets      receive, admit, appended  -->  +---------+  -->  transmit, send   bytes
//!  completions  committed, saved          -->  | Session |  -->  take_effects     reports
//!  time         handle_timeout            -->  +---------+  -->  next_timeout, Snapshots
//! ```
//! The shell in `connection` owns the socket, the log and the clock. A bridge uses the same machine
//! in the role of a client.

mod aliases;
mod end;
mod filter_map;
mod held;
pub(crate) mod idle_producers;
mod in_flight;
pub(crate) mod ledger;
mod liveness;
pub(crate) mod loop_guard;
mod options;
mod receive;
mod reference;
mod refusal;
mod rejected;
mod remote;
mod responses;
pub(crate) mod resync;
mod send;
mod snapshots;
mod subscriptions;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_mqtt::ReasonCode;

use self::aliases::TopicAliases;
pub(crate) use self::in_flight::InFlight;
use self::ledger::Ledger;
use self::liveness::Liveness;
pub(crate) use self::options::DEFAULT_WINDOW;
use self::responses::{Response, Responses};
use self::snapshots::Snapshots;
use crate::mapping::offsets::StartOffsets;
pub(crate) use refusal::Refusal;

pub(crate) use aliases::TOPIC_ALIAS_MAXIMUM;
pub(crate) use end::{End, Rejection};
pub(crate) use options::{ClientOptions, Limits};
pub(crate) use receive::{Received, Request, Route, Verdict};
pub(crate) use reference::{Reference, Ticket};
pub(crate) use remote::{Remote, SUBSCRIPTION_REJECTED};
pub(crate) use send::Outgoing;
pub(crate) use snapshots::SnapshotId;
pub(crate) use subscriptions::{
    RECORD_BYTES, ReplayEnd, Subscription, SubscriptionLimits, Subscriptions,
};

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Session {
    options: ClientOptions,
    limits: Limits,
    /// Present if this side is the client, and the peer is another broker.
    remote: Option<Box<Remote>>,
    subscriptions: Subscriptions,
    responses: Responses,
    /// The ids of this connection's QoS 2 publishes that wait for PUBREL, each with the number of its
    /// append. Source: MQTT 5, 4.3.3.
    unreleased: BTreeMap<u16, u64>,
    /// The route of the last publish that was appended.
    last_route: Route,
    in_flight: InFlight,
    pub(crate) aliases: TopicAliases,
    pub(crate) liveness: Liveness,
    /// Present if the session outlives this connection, or has outlived an earlier one.
    pub(crate) stored: Option<Box<Stored>>,
    end: Option<End>,
    effects: Vec<Effect>,
}

/// What only a stored session has.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    /// The positions of the last snapshot. Only a replay moves them back, although the tailer of this
    /// core may be behind that of the previous connection.
    pub(crate) positions: StartOffsets,
    pub(crate) ledger: Ledger,
    pub(crate) snapshots: Snapshots,
}

/// What the shell must pass on or count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// An assignment of a shared subscription was sent or dropped.
    AssignmentSent {
        ticket: Ticket,
        awaits_acknowledgement: bool,
    },
    /// The client has an assignment, or never will.
    AssignmentSettled(Ticket),
    /// A denied PUBLISH was dropped without an error to the client.
    Denied,
    /// A message expired before it was sent.
    Expired,
    /// A bridge has not forwarded a message, because that would close a loop.
    Looped,
    /// A message exceeds the peer's maximum packet size.
    Oversized,
    /// A message of a bridge was rejected by either side, and is dropped.
    Refused(ReasonCode),
    /// A rare path was taken; the simulator counts these.
    Mark(&'static str),
}

impl Session {
    /// A session whose CONNECT is accepted at the monotonic time `now`.
    pub(crate) fn new(
        options: ClientOptions,
        limits: Limits,
        is_stored: bool,
        now: Duration,
    ) -> Self {
        Self {
            options,
            limits,
            remote: None,
            subscriptions: Subscriptions::default(),
            responses: Responses::default(),
            unreleased: BTreeMap::new(),
            last_route: Route::Writer,
            in_flight: InFlight::new(options.window(limits.in_flight_max)),
            aliases: TopicAliases::default(),
            liveness: Liveness::new(options.keep_alive_s, now),
            stored: is_stored.then(Box::default),
            end: None,
            effects: Vec::new(),
        }
    }

    /// Makes this side the client of a broker whose CONNACK, with these `options`, arrived at `now`.
    pub(crate) fn connected_to(&mut self, remote: Remote, options: ClientOptions, now: Duration) {
        // What the other broker announces only lowers the window.
        let window_max = self.limits.in_flight_max.unwrap_or(DEFAULT_WINDOW);
        self.in_flight.set_limit(options.window(Some(window_max)));
        self.liveness = Liveness::of_client(options.keep_alive_s, now);
        (self.remote, self.options) = (Some(Box::new(remote)), options);
    }

    /// Continues the exchanges of an earlier connection: each message with whether it has had its
    /// PUBREC.
    pub(crate) fn restore_in_flight(
        &mut self,
        messages: &[(Reference, bool)],
        last_packet_id: u16,
    ) {
        self.in_flight.last_id = last_packet_id;
        for (message, is_received) in messages.iter().filter(|(message, _)| message.is_resend()) {
            self.in_flight.restore(*message, *is_received);
        }
    }

    pub(crate) fn options(&self) -> &ClientOptions {
        &self.options
    }

    /// Returns and resets the numbers of messages that a bridge has received and sent.
    pub(crate) fn take_counts(&mut self) -> (u64, u64) {
        self.remote.as_mut().map_or((0, 0), |it| {
            (
                std::mem::take(&mut it.received_count),
                std::mem::take(&mut it.sent_count),
            )
        })
    }

    /// The packet id for a client's SUBSCRIBE.
    pub(crate) fn next_packet_id(&mut self) -> u16 {
        self.in_flight.next_id()
    }

    /// The number of inbound QoS 2 publishes that await their PUBREL, or whose rejection is kept.
    #[inline]
    pub(crate) fn unreleased_count(&self) -> usize {
        let stored = self.stored.as_ref().map_or(0, |stored| {
            stored.ledger.unreleased_count() + stored.ledger.rejected.len()
        });
        stored.max(self.unreleased.len())
    }

    pub(crate) fn in_flight_mut(&mut self) -> &mut InFlight {
        &mut self.in_flight
    }

    pub(crate) fn in_flight(&self) -> &InFlight {
        &self.in_flight
    }

    pub(crate) fn subscriptions(&self) -> &Subscriptions {
        &self.subscriptions
    }

    /// Adds a subscription that is stored already.
    pub(crate) fn restore_subscription(
        &mut self,
        filter: &str,
        subscription: Subscription,
    ) -> Rc<Subscription> {
        self.subscriptions.insert(filter, subscription)
    }

    /// Adds or replaces a subscription. The caller has checked [`Subscriptions::has_room`].
    pub(crate) fn subscribe(
        &mut self,
        filter: &str,
        subscription: Subscription,
    ) -> Rc<Subscription> {
        if self
            .subscriptions
            .get(filter)
            .is_none_or(|old| !old.is_stored_as(&subscription))
        {
            self.filter_changed(filter);
        }
        self.subscriptions.insert(filter, subscription)
    }

    pub(crate) fn unsubscribe(&mut self, filter: &str) -> Option<Rc<Subscription>> {
        let removed = self.subscriptions.remove(filter)?;
        self.filter_changed(filter);
        Some(removed)
    }

    /// Records that the subscription to `filter` must be stored again.
    pub(crate) fn filter_changed(&mut self, filter: &str) {
        if let Some(stored) = &mut self.stored {
            stored.snapshots.filter_changed(filter);
        }
    }

    /// Records a change that a later snapshot may save.
    #[inline]
    pub(crate) fn save_later(&mut self) {
        if let Some(stored) = &mut self.stored {
            stored.snapshots.changed();
        }
    }

    /// Records a change that must be durable before anything more is written to the peer.
    #[inline]
    pub(crate) fn save_before_write(&mut self) {
        if let Some(stored) = &mut self.stored {
            stored.snapshots.require();
        }
    }

    /// The snapshot that must be durable before the bytes that are encoded so far may be written.
    #[inline]
    pub(crate) fn required_snapshot(&self) -> Option<SnapshotId> {
        self.stored.as_ref()?.snapshots.required()
    }

    /// Queues encoded packets behind the responses that are owed.
    pub(crate) fn respond(&mut self, packets: Bytes) {
        self.responses.push(Response::Encoded(Box::new(packets)));
    }

    /// Whether so many responses are owed that no more packets may be received.
    #[inline]
    pub(crate) fn is_full(&self) -> bool {
        self.responses.is_full()
    }

    /// Makes [`Session::is_full`] hold from `bytes` of responses on, or only at the usual size.
    #[inline]
    pub(crate) fn limit_responses(&mut self, bytes: Option<u32>) {
        self.responses.bytes_max = bytes;
    }

    /// The memory of the responses that are owed, in bytes.
    #[inline]
    pub(crate) fn responses_memory_len(&self) -> usize {
        self.responses.memory_len()
    }

    /// The oldest outstanding append is committed.
    pub(crate) fn committed(&mut self) {
        self.responses.committed();
    }

    /// Ends the connection. The responses that are owed are still transmitted.
    pub(crate) fn close(&mut self, end: End) {
        self.end.get_or_insert(end);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.end.is_some()
    }

    /// Gives up the responses of a closed session.
    pub(crate) fn drop_responses(&mut self) {
        self.responses.clear();
    }

    /// When [`Session::handle_timeout`] is due. Ask again after any other call.
    #[inline]
    pub(crate) fn next_timeout(&mut self, now: impl FnOnce() -> Duration) -> Option<Duration> {
        let save = self
            .stored
            .as_mut()
            .and_then(|it| it.snapshots.next_timeout(now));
        self.liveness.next_timeout().into_iter().chain(save).min()
    }

    /// Returns why the connection must end, if it must. `is_writing` says that a write is blocked.
    pub(crate) fn handle_timeout(&mut self, now: Duration, is_writing: bool) -> Option<End> {
        if let Some(stored) = &mut self.stored {
            stored.snapshots.handle_timeout(now);
        }
        if self.liveness.take_ping(now) && !self.is_full() {
            self.ping();
        }
        self.liveness
            .handle_timeout(now, is_writing)
            .map(End::Closed)
    }

    /// The quota has paused the input for `pause`, until `now`. The keep alive expires on neither side:
    /// the client's PINGREQ may be queued behind more publishes than the quota allows in one keep
    /// alive interval, so a PINGRESP is sent without it.
    pub(crate) fn throttled(&mut self, now: Duration, pause: Duration) {
        if self.liveness.throttled(now, pause) && self.remote.is_none() && !self.is_full() {
            self.responses.push(Response::PingResp);
        }
    }

    /// The effects of the calls so far, in order.
    #[inline]
    pub(crate) fn take_effects(&mut self) -> Option<impl Iterator<Item = Effect>> {
        (!self.effects.is_empty()).then(|| self.effects.drain(..))
    }

    /// Asserted after each turn of the shell.
    #[inline]
    pub(crate) fn check(&self) {
        self.responses.check();
        self.stored.iter().for_each(|it| it.snapshots.check());
    }
}
