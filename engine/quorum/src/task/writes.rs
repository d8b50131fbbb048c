//! Schedules journal writes and tracks the output that waits for them. Pure: the task does the I/O.
//!
//! ```text
//! note (work) --> unwritten --next--> in flight --ended--> durable: held output is released
//!                    ^                              |
//!                    +------------ failed ----------+
//! ```
//! At most one write is in flight; all work recorded meanwhile is batched into the next one.

use std::time::Duration;

use highwater_runtime::task::oneshot;
use highwater_runtime::{Disk, DiskError};

use crate::error::ChangeError;
use crate::journal::Journal;
use crate::message::Letter;

/// The backoff after the first failed write; it doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The maximum backoff between retries.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A Raft message or reply, held back until all earlier journal writes are fsynced.
pub(super) enum Promise {
    Letter(Letter),
    Changed(Changed),
}

/// A committed membership change at `index`, whose caller is waiting for the result.
pub(super) struct Changed {
    pub index: u64,
    pub answer: oneshot::Sender<Result<(), ChangeError>>,
}

/// The state that has not been written to the journal yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Lacking {
    /// Whether anything must be written.
    pub any: bool,
    /// The index of the first unwritten entry.
    pub from: Option<u64>,
    /// Whether a snapshot was installed. An appended frame cannot express that, so a new journal is
    /// needed.
    pub whole: bool,
}

impl Lacking {
    fn and(self, other: Self) -> Self {
        Self {
            any: self.any || other.any,
            from: match (self.from, other.from) {
                (Some(one), Some(two)) => Some(one.min(two)),
                (one, two) => one.or(two),
            },
            whole: self.whole || other.whole,
        }
    }
}

/// The journal and the state of its writes.
pub(super) struct Writes<D: Disk> {
    /// `None` while a write is in flight.
    journal: Option<Journal<D>>,
    under_way: Option<UnderWay>,
    lacking: Lacking,
    /// The numbers of the last recorded work and of the last work known to be durable.
    noted: u64,
    written: u64,
    /// `Writes::riding` waits for the write in flight, `Writes::waiting` for the next write.
    riding: Vec<Promise>,
    waiting: Vec<Promise>,
    refusal: Option<Refusal>,
}

#[derive(Clone, Copy)]
struct UnderWay {
    number: u64,
    lacking: Lacking,
    renews: bool,
}

#[derive(Clone, Copy)]
struct Refusal {
    pause: Duration,
    until: Duration,
}

/// The next action for the task.
pub(super) enum Next<D: Disk> {
    /// Do nothing: everything is written, a write is in flight, or the backoff has not elapsed.
    Wait,
    /// No write is needed: all work up to `number` is durable.
    Kept { number: u64, promises: Vec<Promise> },
    /// Append the unwritten state to the journal.
    Append {
        journal: Journal<D>,
        from: Option<u64>,
    },
    /// Write the full state to a new journal.
    Renew { journal: Journal<D> },
}

/// The outcome of a write.
pub(super) enum Ended {
    /// All work up to `number` is durable.
    Kept {
        number: u64,
        promises: Vec<Promise>,
        /// Whether writes had been failing before this one.
        is_relief: bool,
    },
    /// The write failed. Retry immediately with the other method: a new journal instead of an
    /// append, or vice versa.
    OtherWay,
    /// The write failed and is retried after a backoff.
    Refused { error: DiskError, is_first: bool },
}

impl<D: Disk> Writes<D> {
    /// Creates the scheduler for `journal`; initially the whole state counts as unwritten.
    pub fn new(journal: Journal<D>) -> Self {
        Self {
            journal: Some(journal),
            under_way: None,
            lacking: Lacking {
                any: true,
                ..Lacking::default()
            },
            noted: 0,
            written: 0,
            riding: Vec::new(),
            waiting: Vec::new(),
            refusal: None,
        }
    }

    /// Whether all recorded work is durable.
    pub fn is_settled(&self) -> bool {
        self.under_way.is_none() && !self.lacking.any && self.written == self.noted
    }

    pub fn is_under_way(&self) -> bool {
        self.under_way.is_some()
    }

    /// Whether journal writes are currently failing.
    pub fn is_refused(&self) -> bool {
        self.refusal.is_some()
    }

    /// Returns the time of the next retry while writes are failing.
    pub fn wakes_at(&self) -> Option<Duration> {
        let refusal = self.refusal.filter(|_| self.under_way.is_none())?;
        Some(refusal.until)
    }

    /// Records work `number`: the state that it requires to be written, and the output that it
    /// holds back.
    pub fn note(&mut self, number: u64, lacking: Lacking, mut promises: Vec<Promise>) {
        assert!(number > self.noted, "work {number} after {}", self.noted);
        self.noted = number;
        self.lacking = self.lacking.and(lacking);
        // Held output waits for all work up to its own, but not for later work.
        let rides = self.under_way.is_some() && !self.lacking.any;
        let queue = if rides {
            &mut self.riding
        } else {
            &mut self.waiting
        };
        queue.append(&mut promises);
    }

    /// Returns the action to take at `now`. The caller hands the journal back with
    /// [`Writes::ended`].
    pub fn next(&mut self, now: Duration) -> Next<D> {
        if self.under_way.is_some() {
            return Next::Wait;
        }
        if !self.lacking.any {
            if self.is_settled() {
                return Next::Wait;
            }
            self.written = self.noted;
            return Next::Kept {
                number: self.noted,
                promises: std::mem::take(&mut self.waiting),
            };
        }
        if self.refusal.is_some_and(|refusal| now < refusal.until) {
            return Next::Wait;
        }
        let journal = self.journal.take().expect("no write is in flight");
        let lacking = std::mem::take(&mut self.lacking);
        let renews = lacking.whole || !journal.takes_steps() || journal.is_full();
        self.riding = std::mem::take(&mut self.waiting);
        self.under_way = Some(UnderWay {
            number: self.noted,
            lacking,
            renews,
        });
        match renews {
            true => Next::Renew { journal },
            false => Next::Append {
                journal,
                from: lacking.from,
            },
        }
    }

    /// Records that the write in flight completed at `now`.
    pub fn ended(
        &mut self,
        journal: Journal<D>,
        outcome: Result<(), DiskError>,
        now: Duration,
    ) -> Ended {
        let UnderWay {
            number,
            lacking,
            renews,
        } = self.under_way.take().expect("a write is in flight");
        let takes_steps = journal.takes_steps();
        self.journal = Some(journal);
        let mut promises = std::mem::take(&mut self.riding);
        let Err(error) = outcome else {
            self.written = number;
            let is_relief = self.refusal.take().is_some();
            return Ended::Kept {
                number,
                promises,
                is_relief,
            };
        };
        promises.append(&mut self.waiting);
        self.waiting = promises;
        self.lacking = lacking.and(self.lacking);
        let has_other_way = match renews {
            true => takes_steps && !self.lacking.whole,
            false => !takes_steps,
        };
        if has_other_way {
            return Ended::OtherWay;
        }
        let is_first = self.refusal.is_none();
        let pause = self
            .refusal
            .map_or(PAUSE_MIN, |last| (last.pause * 2).min(PAUSE_MAX));
        let until = now + pause;
        self.refusal = Some(Refusal { pause, until });
        Ended::Refused { error, is_first }
    }
}
