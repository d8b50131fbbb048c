//! Applies committed entries to the state machine, and tracks its role and outstanding proposals.

use std::sync::Arc;

use highwater_runtime::task::oneshot;
use highwater_types::strict_checks;

use super::writes::{CommittedChange, HeldOutput};
use crate::consensus::RaftStatus;
use crate::entry::{Body, Entry, LogId, Snapshot};
use crate::error::ChangeError;
use crate::machine::{Committed, Machine, Role};

/// The state machine together with its applied position in the log.
///
/// Invariants: `pending` has at least one ticket, and `change` is after `applied`.
pub(super) struct Applier<M> {
    machine: Arc<M>,
    /// The last entry applied to the state machine.
    applied: LogId,
    /// The role last reported to the state machine.
    reported_role: Option<Role>,
    /// This node's proposals that are in the log but not yet applied.
    pending: Option<PendingProposals>,
    change: Option<PendingChange>,
}

/// The outstanding proposals of one term: tickets `next` to `last`, inclusive.
struct PendingProposals {
    term: u64,
    next: u64,
    last: u64,
}

/// A membership change that a caller is waiting for.
struct PendingChange {
    at: LogId,
    reply: oneshot::Sender<Result<(), ChangeError>>,
}

impl<M: Machine> Applier<M> {
    /// Wraps a state machine that has applied all entries up to `applied`.
    pub fn new(machine: Arc<M>, applied: LogId) -> Self {
        Self {
            machine,
            applied,
            reported_role: None,
            pending: None,
            change: None,
        }
    }

    pub fn machine(&self) -> &M {
        &self.machine
    }

    pub fn applied(&self) -> LogId {
        self.applied
    }

    /// Reports this node's role to the state machine if it has changed.
    pub fn report_role(&mut self, status: &RaftStatus) {
        let term = status.term;
        let role = match status.is_leader {
            // An entry of this term is applied, so all entries of earlier terms are, too.
            true if self.applied.term == term => Role::Leader { term },
            true => Role::Follower { term, leader: None },
            false => Role::Follower {
                term,
                leader: status.leader,
            },
        };
        if self.reported_role != Some(role) {
            self.reported_role = Some(role);
            self.machine.role(role);
        }
    }

    /// Restores the state machine from a snapshot sent by the leader.
    ///
    /// # Errors
    /// The state machine's message if it rejects the snapshot.
    pub fn restore(&mut self, snapshot: &Snapshot) -> Result<(), String> {
        self.machine
            .restore(snapshot.log_id.index, &snapshot.state)?;
        self.applied = snapshot.log_id;
        // The snapshot may or may not include the outstanding proposals; see [`Machine::restore`].
        self.pending = None;
        let decided = self
            .change
            .take_if(|change| change.at.index <= snapshot.log_id.index);
        if let Some(change) = decided {
            let _ = change.reply.send(Err(ChangeError::Undecided));
        }
        self.check();
        Ok(())
    }

    /// Records that the proposals of `term` with tickets `first` to `last` were appended to the
    /// log.
    pub fn proposed(&mut self, term: u64, first: u64, last: u64) {
        match &mut self.pending {
            Some(pending) if pending.term == term => pending.last = last,
            pending => {
                *pending = Some(PendingProposals {
                    term,
                    next: first,
                    last,
                });
            }
        }
        self.check();
    }

    /// Records that a membership change was appended at `at`, and the channel for its result.
    pub fn change_proposed(&mut self, at: LogId, reply: oneshot::Sender<Result<(), ChangeError>>) {
        // A change that is still pending was proposed in an earlier term.
        if let Some(old) = self.change.replace(PendingChange { at, reply }) {
            let _ = old.reply.send(Err(ChangeError::Undecided));
        }
        self.check();
    }

    /// Applies a committed entry. Returns the response, if any, to send once the entry is durable.
    ///
    /// # Errors
    /// The state machine's message if it rejects the entry, in which case it applied none of it.
    pub fn apply(&mut self, entry: Entry) -> Result<Option<HeldOutput>, String> {
        let log_id = entry.log_id();
        assert!(
            log_id.index > self.applied.index,
            "entry {} was already applied",
            log_id.index
        );
        // A later term has started, so this node's unapplied older proposals were overwritten.
        if let Some(pending) = self.pending.take_if(|pending| pending.term < log_id.term) {
            self.machine.dropped(pending.term, pending.next);
        }
        if let Body::Command { ticket, payload } = entry.body {
            if let Some(pending) = self
                .pending
                .as_mut()
                .filter(|pending| pending.term == log_id.term)
            {
                pending.next = ticket + 1;
            }
            self.pending.take_if(|pending| pending.next > pending.last);
            self.machine.apply(&Committed {
                index: log_id.index,
                term: log_id.term,
                ticket,
                payload,
            })?;
        }
        self.applied = log_id;
        let is_decided = |change: &mut PendingChange| change.at.index <= log_id.index;
        let decided = self.change.take_if(is_decided);
        self.check();
        let Some(change) = decided else {
            return Ok(None);
        };
        if change.at != log_id {
            let _ = change.reply.send(Err(ChangeError::Undecided));
            return Ok(None);
        }
        Ok(Some(HeldOutput::Change(CommittedChange {
            index: log_id.index,
            reply: change.reply,
        })))
    }

    #[track_caller]
    fn check(&self) {
        if !strict_checks::are_enabled() {
            return;
        }
        if let Some(PendingProposals { next, last, .. }) = self.pending {
            assert!(next <= last, "next ticket {next} is past the last, {last}");
        }
        if let Some(PendingChange { at, .. }) = self.change {
            let applied = self.applied;
            assert!(
                at.index > applied.index,
                "change at {at:?} is pending after {applied:?}"
            );
        }
    }
}
