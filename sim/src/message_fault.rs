//! Fault injection for individual messages. Peer messages are selected by kind, client messages by
//! API key.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use highwater_sim_disk::{Fate, Framing, Passing, SimNet};

use crate::exec;
use crate::plan::{Act, Astray, Message, Plan, Post, Step};
use crate::process::{PEER_PORT, PORT};
use crate::runtime::Marks;
use crate::trace::{Event, Trace};
use crate::world::CLIENTS;

/// Lengths in bytes of the handshakes that the connecting and the listening side send before their
/// first frame. See `docs/format/peer.md`.
const GREETINGS: (usize, usize) = (57 + 32, 57 + 33);

/// The message kinds of peer replies. Replies may arrive in any order.
const REPLIES: std::ops::Range<u8> = 64..128;

/// The active message faults. Clones share the same state.
#[derive(Clone)]
pub struct Strays(Arc<Mutex<State>>);

struct State {
    trace: Trace,
    marks: Marks,
    all: Vec<Stray>,
    /// API keys of in-flight client requests, by connection and correlation id. A response does not
    /// carry its API key.
    asked: BTreeMap<(u16, i32), i16>,
}

struct Stray {
    message: Message,
    from: Option<u8>,
    seen: u32,
}

impl Strays {
    /// Installs message filters on `net`, only on the ports for which `plan` has message faults.
    /// Each injected fault is added to `trace` and counted in `marks`.
    pub fn new(plan: &Plan, net: &SimNet, trace: &Trace, marks: &Marks) -> Self {
        let strays = Self(Arc::new(Mutex::new(State {
            trace: trace.clone(),
            marks: marks.clone(),
            all: Vec::new(),
            asked: BTreeMap::new(),
        })));
        let has = |is_meant: fn(&Post) -> bool| {
            let is_hit =
                |step: &Step| matches!(&step.act, Act::Messages(one) if is_meant(&one.post));
            plan.steps.iter().any(is_hit)
        };
        if has(|post| matches!(post, Post::Peer(_))) {
            let judged = strays.clone();
            net.judge(Framing {
                port: PEER_PORT,
                caller_greeting: GREETINGS.0,
                listener_greeting: GREETINGS.1,
                judge: Arc::new(move |passing: &Passing<'_>| {
                    judged.lock().between_brokers(passing)
                }),
            });
        }
        if has(|post| !matches!(post, Post::Peer(_))) {
            let judged = strays.clone();
            net.judge(Framing {
                port: PORT,
                caller_greeting: 0,
                listener_greeting: 0,
                judge: Arc::new(move |passing: &Passing<'_>| judged.lock().of_client(passing)),
            });
        }
        strays
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no panic holds this lock")
    }

    /// Activates a fault for the messages that match `message`. `from` limits it to one sending
    /// broker or, for client messages, to the broker that receives the request or sends the
    /// response.
    pub fn add(&self, message: Message, from: Option<u8>) {
        let seen = 0;
        self.lock().all.push(Stray {
            message,
            from,
            seen,
        });
    }

    /// Ends all message faults.
    pub fn end(&self) {
        self.lock().all.clear();
    }
}

impl State {
    fn between_brokers(&mut self, passing: &Passing<'_>) -> Fate {
        let Some(kind) = passing.message.first() else {
            return Fate::Arrives;
        };
        match self.fate_of(Post::Peer(*kind), passing.from) {
            None => Fate::Arrives,
            Some(Astray::Lost) => Fate::Lost,
            Some(Astray::Twice) => Fate::Twice,
            Some(Astray::Late(by)) if REPLIES.contains(kind) => Fate::Overtaken(by),
            Some(Astray::Late(by)) => Fate::Late(by),
        }
    }

    /// Decides what happens to a client request or response. A client connection delivers in order
    /// or breaks, so a lost message resets it. A duplicated request models a client retry; only the
    /// first response reaches the client.
    fn of_client(&mut self, passing: &Passing<'_>) -> Fate {
        let is_request = passing.from == CLIENTS;
        // A request starts with its API key and version, a response with its correlation id.
        let number_at = if is_request { 4 } else { 0 };
        let (key, number) = (
            passing.message.first_chunk::<2>(),
            passing.message.get(number_at..number_at + 4),
        );
        let (Some(key), Some(number)) = (key, number) else {
            return Fate::Arrives;
        };
        let number = i32::from_be_bytes(number.try_into().expect("four bytes"));
        let place = (passing.connection, number);
        let (post, broker) = if is_request {
            (Post::Request(i16::from_be_bytes(*key)), passing.to)
        } else {
            let Some(api) = self.asked.remove(&place) else {
                // The second response to a duplicated request.
                return Fate::Lost;
            };
            (Post::Answer(api), passing.from)
        };
        let fate = self.fate_of(post, broker);
        if let Post::Request(api) = post {
            self.asked.insert(place, api);
        }
        match fate {
            None => Fate::Arrives,
            Some(Astray::Lost) => Fate::Breaks,
            Some(Astray::Twice) => Fate::Twice,
            Some(Astray::Late(by)) => Fate::Late(by),
        }
    }

    fn fate_of(&mut self, post: Post, from: u8) -> Option<Astray> {
        let meant = |stray: &&mut Stray| {
            stray.message.post == post && stray.from.is_none_or(|other| other == from)
        };
        let stray = self.all.iter_mut().find(meant)?;
        stray.seen += 1;
        let Message {
            after, count, fate, ..
        } = stray.message;
        if stray.seen <= after {
            return None;
        }
        if stray.seen >= after + count {
            let is_due = |stray: &Stray| stray.seen < stray.message.after + stray.message.count;
            self.all.retain(is_due);
        }
        self.marks.add(match fate {
            Astray::Lost => "message.lost",
            Astray::Twice => "message.duplicated",
            Astray::Late(_) => "message.delayed",
        });
        let what = format!("{post:?} of broker {from}: {fate:?}");
        self.trace.add(exec::now(), Event::Fault(what.into()));
        Some(fate)
    }
}
