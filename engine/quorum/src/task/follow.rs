//! Applies committed entries to the state machine, and tracks its role and outstanding proposals.

use std::sync::Arc;

use highwater_runtime::task::oneshot;

use super::writes::{Changed, Promise};
use crate::consensus::Standing;
use crate::entry::{Base, Body, Entry, Place};
use crate::error::ChangeError;
use crate::machine::{Committed, Machine, Role};

/// The state machine together with its applied position in the log.
pub(super) struct Follow<M> {
    machine: Arc<M>,
    /// The last entry applied to the state machine.
    applied: Place,
    /// The role last reported to the state machine.
    told: Option<Role>,
    /// This node's proposals that are in the log but not yet applied.
    open: Option<Open>,
    change: Option<OpenChange>,
}

/// The outstanding proposals of one term: tickets `next` to `last`, inclusive.
struct Open {
    term: u64,
    next: u64,
    last: u64,
}

/// A membership change that a caller is waiting for.
struct OpenChange {
    at: Place,
    answer: oneshot::Sender<Result<(), ChangeError>>,
}

impl<M: Machine> Follow<M> {
    /// Wraps a state machine that has applied all entries up to `applied`.
    pub fn new(machine: Arc<M>, applied: Place) -> Self {
        Self {
            machine,
            applied,
            told: None,
            open: None,
            change: None,
        }
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    pub fn applied(&self) -> Place {
        self.applied
    }

    /// Reports this node's role to the state machine if it has changed.
    pub fn tell_role(&mut self, standing: &Standing) {
        let term = standing.term;
        let role = match standing.leads {
            // An entry of this term is applied, so all entries of earlier terms are, too.
            true if self.applied.term == term => Role::Leads { term },
            true => Role::Follows { term, leader: None },
            false => Role::Follows {
                term,
                leader: standing.leader,
            },
        };
        if self.told != Some(role) {
            self.told = Some(role);
            self.machine.role(role);
        }
    }

    /// Restores the state machine from a snapshot sent by the leader.
    ///
    /// # Errors
    /// The state machine's message if it rejects the snapshot.
    pub fn restore(&mut self, base: &Base) -> Result<(), String> {
        self.machine.restore(base.place.index, &base.state)?;
        self.applied = base.place;
        // The snapshot may or may not include the outstanding proposals; see [`Machine::restore`].
        self.open = None;
        let passed = self
            .change
            .take_if(|change| change.at.index <= base.place.index);
        if let Some(change) = passed {
            let _ = change.answer.send(Err(ChangeError::Undecided));
        }
        Ok(())
    }

    /// Records that the proposals of `term` with tickets `first` to `last` were appended to the
    /// log.
    pub fn proposed(&mut self, term: u64, first: u64, last: u64) {
        match &mut self.open {
            Some(open) if open.term == term => open.last = last,
            open => {
                *open = Some(Open {
                    term,
                    next: first,
                    last,
                });
            }
        }
    }

    /// Records that a membership change was appended at `at`, and the channel for its result.
    pub fn changes(&mut self, at: Place, answer: oneshot::Sender<Result<(), ChangeError>>) {
        // A change that is still pending was proposed in an earlier term.
        if let Some(old) = self.change.replace(OpenChange { at, answer }) {
            let _ = old.answer.send(Err(ChangeError::Undecided));
        }
    }

    /// Applies a committed entry. Returns the response, if any, to send once the entry is durable.
    ///
    /// # Errors
    /// The state machine's message if it rejects the entry, in which case it applied none of it.
    pub fn apply(&mut self, entry: Entry) -> Result<Option<Promise>, String> {
        let place = entry.place();
        assert!(
            place.index > self.applied.index,
            "entry {} was already applied",
            place.index
        );
        // A later term has started, so this node's unapplied older proposals were overwritten.
        if let Some(open) = self.open.take_if(|open| open.term < place.term) {
            self.machine.dropped(open.term, open.next);
        }
        if let Body::Command { ticket, payload } = entry.body {
            if let Some(open) = self.open.as_mut().filter(|open| open.term == place.term) {
                open.next = ticket + 1;
            }
            self.open.take_if(|open| open.next > open.last);
            self.machine.apply(&Committed {
                index: place.index,
                term: place.term,
                ticket,
                payload,
            })?;
        }
        self.applied = place;
        let passed = |change: &mut OpenChange| change.at.index <= place.index;
        let Some(change) = self.change.take_if(passed) else {
            return Ok(None);
        };
        if change.at != place {
            let _ = change.answer.send(Err(ChangeError::Undecided));
            return Ok(None);
        }
        Ok(Some(Promise::Changed(Changed {
            index: place.index,
            answer: change.answer,
        })))
    }
}
