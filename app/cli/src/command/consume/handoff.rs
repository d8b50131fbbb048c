//! The state that the two threads of `consume --group` share: the current assignment, and how far
//! its records have been flushed to standard output.

use std::sync::{Condvar, Mutex, MutexGuard};
use std::time::Duration;

use super::super::failure::Failure;
use super::reader::Offsets;
use super::sink::Sink;

/// The partitions that this member owns in one generation.
#[derive(Clone)]
pub(super) struct Assignment {
    /// Increases with every assignment of this process.
    pub(super) serial: u64,
    pub(super) member_id: String,
    pub(super) partitions: Vec<i32>,
    /// The committed offsets of those partitions that have one.
    pub(super) committed: Offsets,
}

/// See the module. The lock is never held during I/O.
pub(super) struct Handoff {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    assignment: Option<Assignment>,
    /// Whether the printer must not begin to write more records of the assignment.
    is_revoked: bool,
    /// For each partition of the assignment, the offset that may be committed.
    flushed: Offsets,
    /// `None` while the printer writes.
    sink: Option<Sink>,
    is_stopping: bool,
    failure: Option<Failure>,
}

impl State {
    fn is_current(&self, serial: u64) -> bool {
        let is_latest = self
            .assignment
            .as_ref()
            .is_some_and(|it| it.serial == serial);
        is_latest && !self.is_revoked && !self.is_stopping
    }
}

impl Handoff {
    pub(super) fn new(sink: Sink) -> Self {
        let state = State {
            assignment: None,
            is_revoked: false,
            flushed: Offsets::new(),
            sink: Some(sink),
            is_stopping: false,
            failure: None,
        };
        Self {
            state: Mutex::new(state),
            changed: Condvar::new(),
        }
    }

    /// Asks both threads to finish. The first failure becomes the result of the command.
    pub(super) fn stop(&self, failure: Option<Failure>) {
        let mut state = self.lock();
        state.is_stopping = true;
        state.failure = state.failure.take().or(failure);
        self.changed.notify_all();
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.lock().is_stopping
    }

    /// Sleeps for `limit`, or until [`Handoff::stop`].
    pub(super) fn pause(&self, limit: Duration) {
        drop(
            self.changed
                .wait_timeout_while(self.lock(), limit, |it| !it.is_stopping),
        );
    }

    /// Gives the printer new partitions.
    pub(super) fn assign(&self, assignment: Assignment) {
        let mut state = self.lock();
        state.assignment = Some(assignment);
        state.is_revoked = false;
        state.flushed.clear();
        self.changed.notify_all();
    }

    /// Takes the partitions from the printer, and waits up to `limit` for a write in progress.
    pub(super) fn revoke(&self, limit: Duration) {
        let mut state = self.lock();
        state.is_revoked = true;
        drop(
            self.changed
                .wait_timeout_while(state, limit, |it| it.sink.is_none()),
        );
    }

    /// The offsets that may be committed.
    pub(super) fn flushed(&self) -> Offsets {
        self.lock().flushed.clone()
    }

    /// Takes the sink, unless a write is blocked, and the first failure.
    pub(super) fn finish(&self) -> (Option<Sink>, Option<Failure>) {
        let mut state = self.lock();
        (state.sink.take(), state.failure.take())
    }

    /// Waits for an assignment that is not revoked. Returns `None` after [`Handoff::stop`].
    pub(super) fn next_assignment(&self) -> Option<Assignment> {
        let is_pending =
            |it: &mut State| !it.is_stopping && (it.is_revoked || it.assignment.is_none());
        let state = self.changed.wait_while(self.lock(), is_pending);
        let state = state.expect("a panic aborts the process");
        state.assignment.clone().filter(|_| !state.is_stopping)
    }

    /// Whether the printer still owns the assignment `serial`.
    pub(super) fn is_current(&self, serial: u64) -> bool {
        self.lock().is_current(serial)
    }

    /// Lends the sink to the printer, if it still owns the assignment `serial`.
    pub(super) fn begin_write(&self, serial: u64) -> Option<Sink> {
        let mut state = self.lock();
        let is_current = state.is_current(serial);
        state.sink.take_if(|_| is_current)
    }

    /// Returns the sink, through which all records before `flushed` have been flushed.
    pub(super) fn end_write(&self, serial: u64, sink: Sink, flushed: &Offsets) {
        let mut state = self.lock();
        state.sink = Some(sink);
        // A write that was blocked throughout a rebalance belongs to an earlier generation.
        if state
            .assignment
            .as_ref()
            .is_some_and(|it| it.serial == serial)
        {
            state.flushed.extend(flushed);
        }
        self.changed.notify_all();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic aborts the process")
    }
}
