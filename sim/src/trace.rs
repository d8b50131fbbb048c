//! The trace of a run. Every event is hashed, and those that a report may show are kept. Optionally
//! all are formatted, to be printed or compared.

pub(crate) mod plain;

use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_timeline::{EventKind, Recorder, Recording};

pub use plain::{has_struct_dump, plain};

/// The version of the trace format, printed in the first line. It is incremented whenever the lines
/// change, because traces of different versions cannot be compared.
pub const VERSION: u32 = 4;

/// The most events that are kept. Only a run that does not terminate has more.
const KEPT: usize = 500_000;

/// What is added to the numbers of the disks for each further cluster.
const OTHER_DISKS: u8 = 10;

/// The names of the second and the third cluster, in a trace and in a scenario file.
pub(crate) const OTHER_CLUSTERS: [&str; 2] = ["other", "third"];

/// The start of the fault event that lists the plan.
pub const PLAN: &str = "plan of seed";

/// The start of the fault event that records a property violation.
pub const VIOLATION: &str = "VIOLATION";

/// The text of the event that begins the safety phase.
pub const CLIENTS_START: &str = "the clients start";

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

impl Event {
    /// Gives the event a source that the first cluster does not have.
    fn in_other_cluster(mut self, nth: u8) -> Self {
        let name = OTHER_CLUSTERS[usize::from(nth - 1)];
        let (client, what) = match &mut self {
            Self::Disk { node, .. } => {
                *node += nth * OTHER_DISKS;
                return self;
            }
            Self::Fault(what)
                if what.starts_with(VIOLATION) || what.starts_with(PLAN) || &**what == HEALING =>
            {
                return self;
            }
            Self::Fault(what) => return Self::Fault(format!("{name} cluster: {what}").into()),
            Self::Broker { node, what } => (format!("{name}{node}"), std::mem::take(what)),
            Self::Mark { node, event } => (format!("{name}-mark{node}"), (*event).into()),
            Self::Client { client, what } => (format!("{name}-{client}"), std::mem::take(what)),
        };
        Self::Client {
            client: client.into(),
            what,
        }
    }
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
pub struct Trace {
    inner: Arc<Mutex<Inner>>,
    /// 0 for the first cluster. See [`Trace::of_other_cluster`].
    cluster: u8,
}

struct Inner {
    hash: Fnv,
    count: u64,
    kept: VecDeque<(Duration, Event)>,
    keeps_disk_events: bool,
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

    /// Makes [`Trace::events`] include the successful disk operations.
    pub fn keep_disk_events(&self) {
        self.lock().keeps_disk_events = true;
    }

    fn with(mut text: Text) -> Self {
        text.add(|| format!("trace version {VERSION}"));
        let inner = Inner {
            hash: Fnv::default(),
            count: 0,
            kept: VecDeque::new(),
            keeps_disk_events: false,
            is_frozen: false,
            text,
            recorder: None,
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
            cluster: 0,
        }
    }

    /// The same trace for the `nth` further cluster of a run, from 1. Its events get other sources, and a
    /// timeline only lists them.
    pub(crate) fn of_other_cluster(&self, nth: u8) -> Self {
        Self {
            cluster: nth,
            ..self.clone()
        }
    }

    /// One of [`OTHER_CLUSTERS`], unless this is the trace of the first cluster.
    pub(crate) fn cluster_name(&self) -> Option<&'static str> {
        Some(OTHER_CLUSTERS[usize::from(self.cluster.checked_sub(1)?)])
    }

    /// Also passes every event to `recorder`, and makes the run report its state to it.
    pub(crate) fn with_recorder(self, recorder: Recorder) -> Self {
        self.lock().recorder = Some(recorder);
        self
    }

    /// The recorder, if the run is recorded for a timeline.
    pub(crate) fn recorder(&self) -> Option<Recorder> {
        self.lock().recorder.clone().filter(|_| self.cluster == 0)
    }

    /// Calls `add` if the run is recorded for a timeline. The hash does not change.
    pub(crate) fn record(&self, add: impl FnOnce(&mut Recording)) {
        if let Some(recorder) = self.recorder() {
            add(&mut recorder.lock());
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // A panic elsewhere in the run must not hide the trace that leads to it.
        self.inner
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Adds an event that happened at the virtual time `at`.
    pub fn add(&self, at: Duration, event: Event) {
        let event = if self.cluster > 0 {
            event.in_other_cluster(self.cluster)
        } else {
            event
        };
        let mut inner = self.lock();
        at.hash(&mut inner.hash);
        event.hash(&mut inner.hash);
        inner.count += 1;
        let is_other_disk = self.cluster > 0 && matches!(event, Event::Disk { .. });
        if let Some(recorder) = inner.recorder.as_ref().filter(|_| !is_other_disk) {
            add_event(&mut recorder.lock(), at, &event);
        }
        inner.text.add(|| format_line(at, &event));
        let is_routine = matches!(event, Event::Disk { ok: true, .. });
        if inner.is_frozen || is_routine && !inner.keeps_disk_events {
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

    /// Stops keeping events for [`Trace::events`]. Called at a violation, because later events do not
    /// help to explain it.
    pub fn freeze(&self) {
        self.lock().is_frozen = true;
    }

    /// Takes the events up to the first violation, without the successful disk operations.
    pub fn events(&self) -> Vec<(Duration, Event)> {
        std::mem::take(&mut self.lock().kept).into()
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

/// Adds an event of the trace.
pub(crate) fn add_event(recording: &mut Recording, at: Duration, event: &Event) {
    match event {
        Event::Fault(what) if what.starts_with(VIOLATION) => recording.set_violated(at),
        Event::Fault(what) if &**what == HEALING => recording.set_healed(at),
        Event::Fault(_) | Event::Mark { .. } => {}
        Event::Disk {
            node,
            op,
            path,
            at: start,
            len,
            ok: true,
        } => recording.add_disk_operation(at, *node, op, path, *start..start + len),
        Event::Disk { node, op, path, .. } => {
            let text = format!("Disk of broker {node}: {op} of {path} fails");
            recording.add_line(at, EventKind::Log, Some(*node), text);
        }
        Event::Broker { node, what } => recording.add_log(at, *node, &plain(what)),
        Event::Client { client, what } if &**client == "network" => {
            recording.add_line(at, EventKind::Fault, None, format!("Network: {what}"));
        }
        Event::Client { client, what } => recording.add_line(
            at,
            EventKind::Trace,
            None,
            format!("{client}: {}", plain(what)),
        ),
    }
}

/// The text of the event that ends the safety phase.
pub const HEALING: &str = "healing all faults";
