//! The trace of a run. Every event is hashed and the most recent ones are kept; optionally all are
//! printed or kept.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::timeline::{Recorder, Recording};

/// The version of the trace format, printed in the first line. It is incremented whenever the lines
/// change, because traces of different versions cannot be compared.
pub const VERSION: u32 = 2;

/// Number of recent events kept for a failure report.
const KEPT: usize = 4_000;

/// A trace event.
#[derive(Clone, Debug, Hash, PartialEq, Eq)]
pub enum Event {
    /// A disk operation.
    Disk {
        /// The broker's number.
        node: u8,
        /// The operation's name.
        op: &'static str,
        /// The file or directory.
        path: Box<str>,
        /// The byte position in the file.
        at: u64,
        /// The length in bytes.
        len: u64,
        /// Whether it succeeded.
        ok: bool,
    },
    /// A fault was injected or ended.
    Fault(Box<str>),
    /// A broker process changed state or logged a line.
    Broker {
        /// The broker's number.
        node: u8,
        /// The message.
        what: Box<str>,
    },
    /// The engine emitted a mark (a coverage event).
    Mark {
        /// The broker's number.
        node: u8,
        /// The mark's name.
        event: &'static str,
    },
    /// A client's request or its outcome.
    Client {
        /// The client's name.
        client: Box<str>,
        /// The message.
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

/// One run's trace. Clones share the same state, which outlives a run that panics.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

struct Inner {
    hash: Fnv,
    count: u64,
    kept: VecDeque<(Duration, Event)>,
    is_frozen: bool,
    text: Text,
    recorder: Option<Recorder>,
}

/// The destination of the formatted trace lines.
enum Text {
    /// Lines are not formatted.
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
            Self::Printed => crate::output::line(&line()),
            Self::Kept(lines) => lines.push(line()),
        }
    }
}

/// Formats one trace line. It shows everything that is hashed, with nanosecond timestamps.
fn format_line(at: Duration, event: &Event) -> String {
    format!("{:>13.9} {event}", at.as_secs_f64())
}

impl Trace {
    /// Creates an empty trace. With `print`, each event is printed as it happens.
    pub fn new(print: bool) -> Self {
        Self::with(if print { Text::Printed } else { Text::Dropped })
    }

    /// Creates an empty trace that keeps every line, for [`Trace::text`].
    pub fn recording() -> Self {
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
            recorder: None,
        };
        Self(Arc::new(Mutex::new(inner)))
    }

    /// Also passes every event to `recorder`, and makes the run report its state to it.
    pub(crate) fn with_recorder(self, recorder: Recorder) -> Self {
        self.lock().recorder = Some(recorder);
        self
    }

    /// The recorder, if the run is recorded for a timeline.
    pub(crate) fn recorder(&self) -> Option<Recorder> {
        self.lock().recorder.clone()
    }

    /// Calls `add` if the run is recorded for a timeline. The hash does not change.
    pub(crate) fn record(&self, add: impl FnOnce(&mut Recording)) {
        if let Some(recorder) = self.recorder() {
            add(&mut recorder.lock());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic elsewhere in the run must not hide the trace that leads to it.
        self.0
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Adds an event that happened at the virtual time `at`.
    pub fn add(&self, at: Duration, event: Event) {
        let mut inner = self.lock();
        at.hash(&mut inner.hash);
        event.hash(&mut inner.hash);
        inner.count += 1;
        if let Some(recorder) = &inner.recorder {
            recorder.lock().add_line(at, &event);
        }
        inner.text.add(|| format_line(at, &event));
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

    /// The number of events so far.
    pub fn count(&self) -> u64 {
        self.lock().count
    }

    /// Takes all lines. Empty unless the trace was created by [`Trace::recording`].
    pub fn text(&self) -> Vec<String> {
        match &mut self.lock().text {
            Text::Kept(lines) => std::mem::take(lines),
            Text::Dropped | Text::Printed => Vec::new(),
        }
    }

    /// Stops keeping events for [`Trace::last`]. Called at a violation, because later events do not
    /// help to explain it.
    pub fn freeze(&self) {
        self.lock().is_frozen = true;
    }

    /// Formats the last `count` events, omitting successful disk operations.
    pub fn last(&self, count: usize) -> Vec<String> {
        let inner = self.lock();
        let events = inner
            .kept
            .iter()
            .filter(|(_, event)| !matches!(event, Event::Disk { ok: true, .. }));
        let mut lines: Vec<String> = events
            .rev()
            .take(count)
            .map(|(at, event)| format_line(*at, event))
            .collect();
        lines.reverse();
        lines
    }
}

/// FNV-1a, which unlike std's hasher gives the same result in every process.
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
