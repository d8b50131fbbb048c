//! Starts the quorum task's Raft log writes and handles their completion.

use std::sync::Arc;

use highwater_runtime::{DiskError, error};
use highwater_types::plant;

use super::Task;
use super::writes::{HeldOutput, Next, WriteOutcome};
use crate::consensus::Consensus;
use crate::entry::Snapshot;
use crate::inbox::CompletedWrite;
use crate::machine::Machine;
use crate::raft_log::RaftLogWriter;
use crate::raft_log::frame::{Delta, FullState};

impl<M: Machine, C: Consensus + 'static> Task<M, C> {
    /// Takes a snapshot of the state machine at the last applied entry.
    pub(super) fn snapshot(&self) -> Snapshot {
        let log_id = self.applier.applied();
        if log_id.index == 0 {
            return Snapshot::default();
        }
        Snapshot {
            log_id,
            members: self.consensus.members().clone(),
            state: self.applier.machine().snapshot(),
        }
    }

    /// Starts the next Raft log write if there is unwritten state. Returns whether more work is now
    /// known to be durable, which may produce new work.
    pub(super) fn start_write(&mut self) -> bool {
        let hard = self.consensus.hard_state();
        plant!("vote-not-persisted" => let hard = without_vote_for_others(hard, self.me));
        match self.writes.next(self.runtime.mono()) {
            Next::Wait => return false,
            Next::Durable { number, released } => {
                self.on_durable(number, released);
                return true;
            }
            Next::Append { mut raft_log, from } => {
                let first = from.unwrap_or(self.consensus.raft_status().last + 1);
                let entries = self.consensus.entries_from(first);
                let delta = Delta {
                    hard,
                    first,
                    entries,
                };
                let shared = Arc::clone(&self.shared);
                self.runtime.spawn("quorum-append", async move {
                    let outcome = raft_log.append(&delta).await;
                    shared.push(|batch| batch.written = Some(CompletedWrite { raft_log, outcome }));
                });
            }
            Next::Rotate { mut raft_log } => {
                let base = self.snapshot();
                self.rotation_snapshot_index = Some(base.log_id.index);
                let entries = self.consensus.entries_from(base.log_id.index + 1);
                let state = FullState {
                    hard,
                    base,
                    entries,
                };
                let shared = Arc::clone(&self.shared);
                self.runtime.spawn("quorum-rotate", async move {
                    let outcome = raft_log.rotate(&state).await;
                    shared.push(|batch| batch.written = Some(CompletedWrite { raft_log, outcome }));
                });
            }
        }
        false
    }

    pub(super) fn on_write_completed(
        &mut self,
        raft_log: RaftLogWriter,
        outcome: Result<(), DiskError>,
    ) {
        let snapshot_index = self.rotation_snapshot_index.take();
        match self.writes.complete(raft_log, outcome, self.runtime.mono()) {
            WriteOutcome::Durable {
                number,
                released,
                was_failing,
            } => {
                self.on_durable(number, released);
                if let Some(index) = snapshot_index {
                    self.consensus.compact(index, self.kept_bytes_max);
                }
                if was_failing {
                    self.applier.machine().disk(None);
                }
            }
            WriteOutcome::Fallback => self.runtime.mark("quorum.write-failed"),
            WriteOutcome::Failed { error, is_first } => {
                if is_first {
                    error!(
                        self.runtime,
                        "metadata changes wait until the disk is writable: {error}"
                    );
                    self.applier.machine().disk(Some(error.clone()));
                }
                self.is_stopping |= self.is_new;
                self.report_started(if self.is_new { Err(error) } else { Ok(()) });
            }
        }
    }

    /// Reports that all work up to `number` is durable, and releases the output held for it.
    fn on_durable(&mut self, number: u64, released: Vec<HeldOutput>) {
        self.is_new = false;
        self.consensus.written(number);
        for output in released {
            match output {
                HeldOutput::Message(envelope) => self.send(envelope),
                HeldOutput::Change(change) => self.committed_changes.push(change),
            }
        }
    }

    pub(super) fn report_started(&mut self, outcome: Result<(), DiskError>) {
        if let Some(started) = self.started.take() {
            // The caller of `open` may have dropped its receiver.
            let _ = started.send(outcome);
        }
    }
}

/// Planted bug: drops the vote, unless this node voted for itself.
#[cfg(debug_assertions)]
fn without_vote_for_others(
    mut hard: crate::entry::HardState,
    me: highwater_types::BrokerId,
) -> crate::entry::HardState {
    hard.vote.take_if(|vote| *vote != me);
    hard
}
