//! The trace of a run: every event is hashed, the last ones are kept, and on request all are
//! printed or kept.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The version of the trace's text, named in its first line. It rises with each change of the
/// lines: traces of different versions cannot be compared.
pub const VERSION: u32 = 1;

/// Events kept for the report of a failure.
const KEPT: usize = 4_000;

/// Something that happened.
#[derive(Clone, Debug, Hash, PartialEq, Eq)]
pub enum Event {
    /// A step of a broker's disk.
    Disk {
        /// Which broker.
        node: u8,
        /// The call.
        op: &'static str,
        /// The file or folder.
        path: Box<str>,
        /// A position.
        at: u64,
        /// A byte count.
        len: u64,
        /// Whether it succeeded.
        ok: bool,
    },
    /// A fault was injected or ended.
    Fault(Box<str>),
    /// A broker's process started, ended or said something.
    Broker {
        /// Which one.
        node: u8,
        /// What.
        what: Box<str>,
    },
    /// The engine marked something rare.
    Mark {
        /// On which broker.
        node: u8,
        /// What.
        event: &'static str,
    },
    /// A client's request or its outcome.
    Client {
        /// Which client.
        client: Box<str>,
        /// What it did or learned.
        what: Box<str>,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk {
                node,
                op,
                path,
                at,
                len,
                ok,
            } => {
                let outcome = if *ok { "" } else { " FAILED" };
                write!(f, "disk{node}   {op} {path} at {at} len {len}{outcome}")
            }
            Self::Fault(what) => write!(f, "FAULT   {what}"),
            Self::Broker { node, what } => write!(f, "broker{node} {what}"),
            Self::Mark { node, event } => write!(f, "mark{node}   {event}"),
            Self::Client { client, what } => write!(f, "{client:<7} {what}"),
        }
    }
}

/// One run's trace. Clones share it; it outlives a run that panics.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

struct Inner {
    hash: Fnv,
    count: u64,
    kept: VecDeque<(Duration, Event)>,
    is_frozen: bool,
    text: Text,
}

/// What becomes of the text of a trace.
enum Text {
    /// It is not made.
    Dropped,
    /// Each line is printed when it happens.
    Printed,
    /// All lines stay in memory.
    Kept(Vec<String>),
}

impl Text {
    fn add(&mut self, line: impl FnOnce() -> String) {
        match self {
            Self::Dropped => {}
            Self::Printed => crate::report::line(&line()),
            Self::Kept(lines) => lines.push(line()),
        }
    }
}

/// One line of the text. It shows everything that is hashed, down to the nanosecond.
fn told(at: Duration, event: &Event) -> String {
    format!("{:>13.9} {event}", at.as_secs_f64())
}

impl Trace {
    /// An empty trace; `print` shows each event as it happens.
    pub fn new(print: bool) -> Self {
        Self::with(if print { Text::Printed } else { Text::Dropped })
    }

    /// An empty trace of which every line stays: for [`Trace::text`].
    pub fn whole() -> Self {
        Self::with(Text::Kept(Vec::new()))
    }

    fn with(mut text: Text) -> Self {
        text.add(|| format!("trace version {VERSION}"));
        let inner = Inner {
            hash: Fnv::default(),
            count: 0,
            kept: VecDeque::new(),
            is_frozen: false,
            text,
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic elsewhere in the run must not hide the trace that leads to it.
        self.0
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Adds what happened `at`.
    pub fn add(&self, at: Duration, event: Event) {
        let mut inner = self.lock();
        at.hash(&mut inner.hash);
        event.hash(&mut inner.hash);
        inner.count += 1;
        inner.text.add(|| told(at, &event));
        if inner.is_frozen {
            return;
        }
        if inner.kept.len() == KEPT {
            inner.kept.pop_front();
        }
        inner.kept.push_back((at, event));
    }

    /// The hash over every event with its time; equal for equal runs.
    pub fn hash(&self) -> u64 {
        self.lock().hash.finish()
    }

    /// How many events there were.
    pub fn count(&self) -> u64 {
        self.lock().count
    }

    /// Every line, if this trace is a [`Trace::whole`] one.
    pub fn text(&self) -> Vec<String> {
        match &mut self.lock().text {
            Text::Kept(lines) => std::mem::take(lines),
            Text::Dropped | Text::Printed => Vec::new(),
        }
    }

    /// A property is broken: what happens from now on explains nothing, and is not kept for
    /// [`Trace::last`].
    pub fn freeze(&self) {
        self.lock().is_frozen = true;
    }

    /// The last `count` events without successful disk steps, one line each.
    pub fn last(&self, count: usize) -> Vec<String> {
        let inner = self.lock();
        let events = inner
            .kept
            .iter()
            .filter(|(_, event)| !matches!(event, Event::Disk { ok: true, .. }));
        let mut lines: Vec<String> = events
            .rev()
            .take(count)
            .map(|(at, event)| told(*at, event))
            .collect();
        lines.reverse();
        lines
    }
}

/// FNV-1a: the same in every process, which std's hasher is not.
struct Fnv(u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Hasher for Fnv {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
}
