//! Starts the quorum task's journal writes and handles their completion.

use std::sync::Arc;

use highwater_runtime::{DiskError, Runtime};

use super::Task;
use super::writes::{Ended, Next, Promise};
use crate::consensus::Consensus;
use crate::entry::Base;
use crate::journal::Journal;
use crate::journal::frame::{Step, Whole};
use crate::machine::Machine;

impl<R: Runtime, M: Machine, C: Consensus + 'static> Task<R, M, C> {
    /// Takes a snapshot of the state machine at the last applied entry.
    pub(super) fn base(&self) -> Base {
        let place = self.follow.applied();
        if place.index == 0 {
            return Base::default();
        }
        Base {
            place,
            members: self.consensus.members().clone(),
            state: self.follow.machine().snapshot(),
        }
    }

    /// Starts the next journal write if there is unwritten state. Returns whether more work is now
    /// known to be durable, which may produce new work.
    pub(super) fn write(&mut self) -> bool {
        let hard = self.consensus.hard_state();
        match self.writes.next(self.runtime.mono()) {
            Next::Wait => return false,
            Next::Kept { number, promises } => {
                self.keep(number, promises);
                return true;
            }
            Next::Append { mut journal, from } => {
                let first = from.unwrap_or(self.consensus.standing().last + 1);
                let entries = self.consensus.entries_from(first);
                let step = Step {
                    hard,
                    first,
                    entries,
                };
                let shared = Arc::clone(&self.shared);
                self.runtime.spawn("quorum-append", async move {
                    let outcome = journal.append(&step).await;
                    shared.push(|batch| batch.written = Some((journal, outcome)));
                });
            }
            Next::Renew { mut journal } => {
                let base = self.base();
                self.covers = Some(base.place.index);
                let entries = self.consensus.entries_from(base.place.index + 1);
                let whole = Whole {
                    hard,
                    base,
                    entries,
                };
                let shared = Arc::clone(&self.shared);
                self.runtime.spawn("quorum-renew", async move {
                    let outcome = journal.renew(&whole).await;
                    shared.push(|batch| batch.written = Some((journal, outcome)));
                });
            }
        }
        false
    }

    pub(super) fn write_ended(
        &mut self,
        journal: Journal<R::Disk>,
        outcome: Result<(), DiskError>,
    ) {
        let covers = self.covers.take();
        match self.writes.ended(journal, outcome, self.runtime.mono()) {
            Ended::Kept {
                number,
                promises,
                is_relief,
            } => {
                self.keep(number, promises);
                if let Some(index) = covers {
                    self.consensus.forget(index, self.kept_bytes_max);
                }
                if is_relief {
                    self.follow.machine().disk(None);
                }
            }
            Ended::OtherWay => self.runtime.mark("quorum.write-failed"),
            Ended::Refused { error, is_first } => {
                if is_first {
                    let log =
                        format_args!("metadata changes wait until the disk is writable: {error}");
                    self.runtime.log(log);
                    self.follow.machine().disk(Some(error.clone()));
                }
                self.is_ending |= self.is_new;
                self.say_started(if self.is_new { Err(error) } else { Ok(()) });
            }
        }
    }

    /// Reports that all work up to `number` is durable, and releases the output held for it.
    fn keep(&mut self, number: u64, promises: Vec<Promise>) {
        self.is_new = false;
        self.consensus.written(number);
        for promise in promises {
            match promise {
                Promise::Letter(letter) => self.send(letter),
                Promise::Changed(changed) => self.changed.push(changed),
            }
        }
    }

    pub(super) fn say_started(&mut self, outcome: Result<(), DiskError>) {
        if let Some(started) = self.started.take() {
            // The caller of `open` may have dropped its receiver.
            let _ = started.send(outcome);
        }
    }
}
