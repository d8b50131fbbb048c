//! Schedules Raft log writes and tracks the output that waits for them. Pure: the task does the
//! I/O.
//!
//! ```text
//! record_work --> unwritten --next--> in flight --complete--> durable: held output is released
//!                    ^                               |
//!                    +------------ failed -----------+
//! ```
//! At most one write is in flight; all work recorded meanwhile is batched into the next one.

use std::time::Duration;

use highwater_runtime::task::oneshot;
use highwater_runtime::{Backoff, DiskError};

use crate::error::ChangeError;
use crate::message::Envelope;
use crate::raft_log::RaftLogWriter;

/// A Raft message or reply, held back until all earlier Raft log writes are fsynced.
pub(super) enum HeldOutput {
    Message(Envelope),
    Change(CommittedChange),
}

/// A committed membership change at `index`, whose caller is waiting for the result.
pub(super) struct CommittedChange {
    pub index: u64,
    pub reply: oneshot::Sender<Result<(), ChangeError>>,
}

/// The state that has not been written to the Raft log yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Unwritten {
    /// Whether anything must be written.
    pub any: bool,
    /// The index of the first unwritten entry.
    pub from: Option<u64>,
    /// Whether a snapshot was installed. An appended frame cannot express that, so a new Raft log
    /// file is needed.
    pub needs_new_file: bool,
}

impl Unwritten {
    fn merge(self, other: Self) -> Self {
        Self {
            any: self.any || other.any,
            from: self.from.into_iter().chain(other.from).min(),
            needs_new_file: self.needs_new_file || other.needs_new_file,
        }
    }
}

/// The Raft log and the state of its writes.
///
/// Invariants:
/// - The writer is here exactly while no write is in flight.
/// - `last_durable <= in_flight.number <= last_recorded`.
/// - Held output and a backoff exist only while there is a write to wait for.
pub(super) struct Writes {
    /// `None` while a write is in flight.
    raft_log: Option<RaftLogWriter>,
    in_flight: Option<InFlight>,
    unwritten: Unwritten,
    /// The number of the last recorded work.
    last_recorded: u64,
    /// The number of the last work known to be durable.
    last_durable: u64,
    /// Waits for the write in flight.
    held_for_current: Vec<HeldOutput>,
    /// Waits for the next write.
    held_for_next: Vec<HeldOutput>,
    retry: Option<Retry>,
}

#[derive(Clone, Copy)]
struct InFlight {
    number: u64,
    unwritten: Unwritten,
    rotates: bool,
}

#[derive(Clone, Copy)]
struct Retry {
    backoff: Backoff,
    until: Duration,
}

/// The next action for the task.
pub(super) enum Next {
    /// Do nothing: everything is written, a write is in flight, or the backoff has not elapsed.
    Wait,
    /// No write is needed: all work up to `number` is durable.
    Durable {
        number: u64,
        released: Vec<HeldOutput>,
    },
    /// Append the unwritten state to the Raft log.
    Append {
        raft_log: RaftLogWriter,
        from: Option<u64>,
    },
    /// Write the full state to a new Raft log file.
    Rotate { raft_log: RaftLogWriter },
}

/// The outcome of a write.
pub(super) enum WriteOutcome {
    /// All work up to `number` is durable.
    Durable {
        number: u64,
        released: Vec<HeldOutput>,
        /// Whether writes had been failing before this one.
        was_failing: bool,
    },
    /// The write failed. Retry immediately with the other method: a new Raft log file instead of an
    /// append, or vice versa.
    Fallback,
    /// The write failed and is retried after a backoff.
    Failed { error: DiskError, is_first: bool },
}

impl Writes {
    /// Creates the scheduler for `raft_log`; initially the whole state counts as unwritten.
    pub fn new(raft_log: RaftLogWriter) -> Self {
        Self {
            raft_log: Some(raft_log),
            in_flight: None,
            unwritten: Unwritten {
                any: true,
                ..Unwritten::default()
            },
            last_recorded: 0,
            last_durable: 0,
            held_for_current: Vec::new(),
            held_for_next: Vec::new(),
            retry: None,
        }
    }

    /// Whether all recorded work is durable.
    pub fn is_all_durable(&self) -> bool {
        self.in_flight.is_none() && !self.unwritten.any && self.last_durable == self.last_recorded
    }

    pub fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Whether Raft log writes are currently failing.
    pub fn is_failing(&self) -> bool {
        self.retry.is_some()
    }

    /// Returns the time of the next retry while writes are failing.
    pub fn retry_at(&self) -> Option<Duration> {
        let backoff = self.retry.filter(|_| self.in_flight.is_none())?;
        Some(backoff.until)
    }

    /// Records work `number`: the state that it requires to be written, and the output that it
    /// holds back.
    pub fn record_work(&mut self, number: u64, unwritten: Unwritten, mut output: Vec<HeldOutput>) {
        assert!(
            number > self.last_recorded,
            "work {number} after {}",
            self.last_recorded
        );
        self.last_recorded = number;
        self.unwritten = self.unwritten.merge(unwritten);
        // Held output waits for all work up to its own, but not for later work.
        let needs_only_current_write = self.in_flight.is_some() && !self.unwritten.any;
        let queue = if needs_only_current_write {
            &mut self.held_for_current
        } else {
            &mut self.held_for_next
        };
        queue.append(&mut output);
        self.check();
    }

    /// Returns the action to take at `now`. The caller hands the writer back with
    /// [`Writes::complete`].
    pub fn next(&mut self, now: Duration) -> Next {
        if self.in_flight.is_some() {
            return Next::Wait;
        }
        if !self.unwritten.any {
            if self.is_all_durable() {
                return Next::Wait;
            }
            self.last_durable = self.last_recorded;
            let released = std::mem::take(&mut self.held_for_next);
            self.check();
            return Next::Durable {
                number: self.last_recorded,
                released,
            };
        }
        if self.retry.is_some_and(|backoff| now < backoff.until) {
            return Next::Wait;
        }
        let raft_log = self.raft_log.take().expect("no write is in flight");
        let unwritten = std::mem::take(&mut self.unwritten);
        let rotates = unwritten.needs_new_file || !raft_log.can_append() || raft_log.is_full();
        self.held_for_current = std::mem::take(&mut self.held_for_next);
        self.in_flight = Some(InFlight {
            number: self.last_recorded,
            unwritten,
            rotates,
        });
        self.check();
        if rotates {
            Next::Rotate { raft_log }
        } else {
            Next::Append {
                raft_log,
                from: unwritten.from,
            }
        }
    }

    /// Records that the write in flight completed at `now`.
    pub fn complete(
        &mut self,
        raft_log: RaftLogWriter,
        outcome: Result<(), DiskError>,
        now: Duration,
    ) -> WriteOutcome {
        let InFlight {
            number,
            unwritten,
            rotates,
        } = self.in_flight.take().expect("a write is in flight");
        let can_append = raft_log.can_append();
        self.raft_log = Some(raft_log);
        let mut output = std::mem::take(&mut self.held_for_current);
        let Err(error) = outcome else {
            self.last_durable = number;
            let was_failing = self.retry.take().is_some();
            self.check();
            return WriteOutcome::Durable {
                number,
                released: output,
                was_failing,
            };
        };
        output.append(&mut self.held_for_next);
        self.held_for_next = output;
        self.unwritten = unwritten.merge(self.unwritten);
        let has_fallback = if rotates {
            can_append && !self.unwritten.needs_new_file
        } else {
            !can_append
        };
        if has_fallback {
            self.check();
            return WriteOutcome::Fallback;
        }
        let is_first = self.retry.is_none();
        let mut backoff = self.retry.map_or(Backoff::PEER, |last| last.backoff);
        let until = now + backoff.next_delay();
        self.retry = Some(Retry { backoff, until });
        self.check();
        WriteOutcome::Failed { error, is_first }
    }

    #[track_caller]
    fn check(&self) {
        let Self {
            last_durable,
            last_recorded,
            ..
        } = *self;
        assert_eq!(
            self.raft_log.is_none(),
            self.in_flight.is_some(),
            "only a write in flight has the writer"
        );
        assert!(
            last_durable <= last_recorded,
            "durable work {last_durable} is past recorded work {last_recorded}"
        );
        if let Some(InFlight { number, .. }) = self.in_flight {
            assert!(
                (last_durable..=last_recorded).contains(&number),
                "work {number} in flight is outside {last_durable}..={last_recorded}"
            );
        } else {
            assert_eq!(
                self.held_for_current.len(),
                0,
                "output waits for no write in flight"
            );
        }
        if self.is_all_durable() {
            assert_eq!(
                self.held_for_next.len(),
                0,
                "output waits although all work is durable"
            );
            assert!(!self.is_failing(), "backoff although all work is durable");
        }
    }
}
