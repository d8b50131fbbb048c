//! Fault injection for individual messages. Peer messages are selected by kind, client messages by
//! API key.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_sim_runtime::{Delivery, Framing, InFlightMessage, SimNet};

use super::activity::FaultCounts;
use super::process::{PEER_PORT, PORT};
use super::quorum::Inbox;
use super::runtime::Marks;
use super::uplink::Uplink;
use super::{CLIENTS, Scope};
use crate::exec;
use crate::plan::{Action, MessageFault, MessageKind, MessageRule, Plan, Step, peer_kind};
use crate::trace::{Event, Trace};

/// Lengths in bytes of the handshakes that the connecting and the listening side send before their
/// first frame. See `docs/format/peer.md`.
const HANDSHAKE_LENS: (usize, usize) = (57 + 64, 57 + 33);

/// The kinds of the calls about transactions and share partitions. A later one may overtake them, as
/// the retry on a new connection does after the caller has given up on the old one.
const RETRIED_CALLS: [&str; 2] = ["transaction", "share-state"];

/// How long a broker waits before it repeats a lost message.
const RESEND_TIME_MAX: Duration = Duration::from_secs(6);

/// The active message faults. Clones share the same state.
#[derive(Clone)]
pub struct MessageFaults(Arc<Lock<State>>);

struct State {
    trace: Trace,
    marks: Marks,
    all: Vec<ActiveFault>,
    /// Until when the faults so far may have an effect.
    active_until: BTreeMap<Scope, Duration>,
    /// The same for the senders and receivers of messages between brokers.
    peers_until: BTreeMap<u8, Duration>,
    /// The number of rules that have matched a message, by kind.
    effective: FaultCounts,
    /// API keys of in-flight client requests, by connection and correlation id. A response does not
    /// carry its API key.
    in_flight: BTreeMap<(u16, i32), i16>,
}

struct ActiveFault {
    message: MessageRule,
    from: Option<u8>,
    seen: u32,
}

impl MessageFaults {
    /// Installs message filters on `net`: for peers, whose messages `quorum` gets to see, and for
    /// clients if `plan` has faults of their messages. Each injected fault is added to `trace` and
    /// counted in `marks`.
    pub(crate) fn new(
        plan: &Plan,
        net: &SimNet,
        trace: &Trace,
        marks: &Marks,
        quorum: Inbox,
    ) -> Self {
        let strays = Self(Arc::new(Lock::new(State {
            trace: trace.clone(),
            marks: marks.clone(),
            all: Vec::new(),
            active_until: BTreeMap::new(),
            peers_until: BTreeMap::new(),
            effective: FaultCounts::new(),
            in_flight: BTreeMap::new(),
        })));
        let judged = strays.clone();
        net.intercept(Framing {
            port: PEER_PORT,
            caller_greeting: HANDSHAKE_LENS.0,
            listener_greeting: HANDSHAKE_LENS.1,
            interceptor: Arc::new(move |passing: &InFlightMessage<'_>| {
                quorum.add(passing);
                judged.lock().filter_peer_message(passing)
            }),
        });
        let hits_clients = |step: &Step| match &step.action {
            Action::Messages(rule) => !matches!(rule.kind, MessageKind::Peer(_)),
            _ => false,
        };
        if plan.steps.iter().any(hits_clients) {
            let judged = strays.clone();
            net.intercept(Framing {
                port: PORT,
                caller_greeting: 0,
                listener_greeting: 0,
                interceptor: Arc::new(move |passing: &InFlightMessage<'_>| {
                    judged.lock().filter_client_message(passing)
                }),
            });
        }
        strays
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Activates a fault for the messages that match `message`. `from` limits it to one sending
    /// broker or, for client messages, to the broker that receives the request or sends the
    /// response.
    pub fn add(&self, message: MessageRule, from: Option<u8>) {
        let seen = 0;
        self.lock().all.push(ActiveFault {
            message,
            from,
            seen,
        });
    }

    /// Until when the faults so far may disturb each scope.
    pub fn active_until(&self) -> BTreeMap<Scope, Duration> {
        self.lock().active_until.clone()
    }

    /// Until when the faults so far may disturb the messages between each broker and its peers.
    pub fn peers_until(&self) -> BTreeMap<u8, Duration> {
        self.lock().peers_until.clone()
    }

    /// The number of rules that have changed at least one message, by kind.
    pub fn effective_counts(&self) -> FaultCounts {
        self.lock().effective.clone()
    }

    /// Ends all message faults.
    pub fn clear(&self) {
        self.lock().all.clear();
    }
}

impl State {
    fn filter_peer_message(&mut self, passing: &InFlightMessage<'_>) -> Delivery {
        let Some(kind) = peer_kind::name_of(passing.message) else {
            return Delivery::Normal;
        };
        match self.fault_for(MessageKind::Peer(kind), passing.from, Some(passing.to)) {
            None => Delivery::Normal,
            Some(MessageFault::Drop) => Delivery::Lost,
            Some(MessageFault::Duplicate) => Delivery::Duplicated,
            Some(MessageFault::Delay(by))
                if peer_kind::is_response(passing.message) || RETRIED_CALLS.contains(&kind) =>
            {
                Delivery::Reordered(by)
            }
            Some(MessageFault::Delay(by)) => Delivery::Delayed(by),
        }
    }

    /// Decides what happens to a client request or response. A client connection delivers in order
    /// or breaks, so a lost message resets it. A duplicated request models a client retry; only the
    /// first response reaches the client.
    fn filter_client_message(&mut self, passing: &InFlightMessage<'_>) -> Delivery {
        let is_request = passing.from == CLIENTS || Uplink::is_machine(passing.from);
        // A request starts with its API key and version, a response with its correlation id.
        let number_at = if is_request { 4 } else { 0 };
        let (key, number) = (
            passing.message.first_chunk::<2>(),
            passing.message.get(number_at..number_at + 4),
        );
        let (Some(key), Some(number)) = (key, number) else {
            return Delivery::Normal;
        };
        let number = i32::from_be_bytes(number.try_into().expect("four bytes"));
        let partition = (passing.connection, number);
        let (transport, broker) = if is_request {
            (MessageKind::Request(i16::from_be_bytes(*key)), passing.to)
        } else {
            let Some(api) = self.in_flight.remove(&partition) else {
                // The second response to a duplicated request.
                return Delivery::Lost;
            };
            (MessageKind::Response(api), passing.from)
        };
        let outcome = self.fault_for(transport, broker, None);
        if let MessageKind::Request(api) = transport {
            self.in_flight.insert(partition, api);
        }
        match outcome {
            None => Delivery::Normal,
            Some(MessageFault::Drop) => Delivery::Reset,
            Some(MessageFault::Duplicate) => Delivery::Duplicated,
            Some(MessageFault::Delay(by)) => Delivery::Delayed(by),
        }
    }

    fn fault_for(
        &mut self,
        transport: MessageKind,
        from: u8,
        peer: Option<u8>,
    ) -> Option<MessageFault> {
        let meant = |stray: &&mut ActiveFault| {
            stray.message.kind == transport && stray.from.is_none_or(|other| other == from)
        };
        let stray = self.all.iter_mut().find(meant)?;
        stray.seen += 1;
        let MessageRule {
            after,
            count,
            fault: outcome,
            ..
        } = stray.message;
        if stray.seen <= after {
            return None;
        }
        if stray.seen == after + 1 {
            let kind = Action::Messages(stray.message).kind();
            *self.effective.entry(kind).or_default() += 1;
        }
        if stray.seen >= after + count {
            let is_due =
                |stray: &ActiveFault| stray.seen < stray.message.after + stray.message.count;
            self.all.retain(is_due);
        }
        let scope = match transport {
            MessageKind::Peer("fetch" | "fetched" | "progress") => Scope::Replication,
            _ => Scope::Cluster,
        };
        let lasts = match outcome {
            MessageFault::Delay(by) => by,
            MessageFault::Drop => RESEND_TIME_MAX,
            MessageFault::Duplicate => Duration::ZERO,
        };
        let until = self.active_until.entry(scope).or_default();
        *until = (exec::now() + lasts).max(*until);
        for node in peer.into_iter().flat_map(|to| [from, to]) {
            let until = self.peers_until.entry(node).or_default();
            *until = (exec::now() + lasts).max(*until);
        }
        self.marks.add(match outcome {
            MessageFault::Drop => "message.lost",
            MessageFault::Duplicate => "message.duplicated",
            MessageFault::Delay(_) => "message.delayed",
        });
        let what = format!("{transport} of broker {from} {outcome}").into();
        let client = "network".into();
        self.trace.add(exec::now(), Event::Client { client, what });
        Some(outcome)
    }
}
