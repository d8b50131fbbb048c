//! The quorum task: waits for events, passes them to the consensus algorithm, and performs the
//! resulting work.
//!
//! ```text
//!  inbox, clock --> consensus --work--> machine, transport, Raft log
//!                       ^                           |
//!                       +--------- written ---------+
//! ```
//! Raft log writes run in a separate task, so a leader keeps sending heartbeats and entries during
//! a slow write. While writes fail, the node neither sends nor processes messages, so that a node
//! with a working disk becomes leader.

mod abstain;
mod applier;
mod confirm;
mod write;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::{Either, oneshot, select_biased};
use highwater_runtime::{DiskError, LogLimiter, Runtime};
use highwater_types::{BrokerId, plant};

use self::abstain::OTHER_VERSION;
use self::applier::Applier;
use self::confirm::Confirmations;
use self::writes::{CommittedChange, HeldOutput, Unwritten, Writes};
use crate::consensus::{Command, Consensus, Work};
use crate::entry::LogId;
use crate::error::ChangeError;
use crate::inbox::{Batch, ChangeRequest, Proposal, ReceivedMessage, Shared};
use crate::machine::{Machine, Transport};
use crate::message::{Content, Envelope, Message};
use crate::raft_log::RaftLogWriter;
use crate::status::{Member, Status};

/// The duration of one Raft tick.
const TICK: Duration = Duration::from_millis(50);

/// The arguments of [`Task::new`].
pub(crate) struct TaskParts<M, C> {
    pub runtime: Runtime,
    pub me: BrokerId,
    pub transport: Arc<dyn Transport>,
    pub machine: Arc<M>,
    /// The last entry applied to the state machine.
    pub applied: LogId,
    pub consensus: C,
    pub raft_log: RaftLogWriter,
    /// The number of bytes of entries kept in memory even though a durable snapshot covers them.
    pub kept_bytes_max: u64,
    pub shared: Arc<Shared>,
    /// Whether the log is yet to be created. If creating it fails, the task exits.
    pub is_new: bool,
    /// Signalled once the recovered state is durable, or writing it has failed.
    pub started: oneshot::Sender<Result<(), DiskError>>,
}

/// The state of one node's quorum task.
pub(crate) struct Task<M, C> {
    runtime: Runtime,
    me: BrokerId,
    transport: Arc<dyn Transport>,
    applier: Applier<M>,
    consensus: C,
    writes: Writes,
    kept_bytes_max: u64,
    shared: Arc<Shared>,
    is_new: bool,
    started: Option<oneshot::Sender<Result<(), DiskError>>>,
    /// Proposals held back during a leadership transfer or while Raft log writes fail.
    held_proposals: Vec<Proposal>,
    /// Committed membership changes, until a majority of voters knows that they are committed.
    committed_changes: Vec<CommittedChange>,
    confirmations: Confirmations,
    next_tick: Option<Duration>,
    /// The last contact with each node; see [`Member::last_contact`].
    last_contact: BTreeMap<BrokerId, Duration>,
    /// The last index covered by the snapshot in the Raft log file that is being created.
    rotation_snapshot_index: Option<u64>,
    /// Whether the task exits as soon as no write is in flight.
    is_stopping: bool,
    /// Whether the state machine rejected a snapshot or an entry; nothing more is applied then.
    is_halted: bool,
    /// Limits the log events that explain why this node does not vote.
    abstention_log: LogLimiter,
    stops: Vec<oneshot::Sender<()>>,
}

impl<M: Machine, C: Consensus + 'static> Task<M, C> {
    pub fn new(parts: TaskParts<M, C>) -> Self {
        Self {
            runtime: parts.runtime,
            me: parts.me,
            transport: parts.transport,
            applier: Applier::new(parts.machine, parts.applied),
            consensus: parts.consensus,
            writes: Writes::new(parts.raft_log),
            kept_bytes_max: parts.kept_bytes_max,
            shared: parts.shared,
            is_new: parts.is_new,
            started: Some(parts.started),
            held_proposals: Vec::new(),
            committed_changes: Vec::new(),
            confirmations: Confirmations::default(),
            next_tick: None,
            last_contact: BTreeMap::new(),
            rotation_snapshot_index: None,
            is_stopping: false,
            is_halted: false,
            abstention_log: LogLimiter::default(),
            stops: Vec::new(),
        }
    }

    /// Runs until a caller stops the task, the state machine rejects an entry, or creating a new
    /// log fails.
    pub async fn run(mut self) {
        // No work has been produced yet, so all work is durable, as `campaign` requires.
        if self.consensus.members().is_sole_voter(self.me) {
            self.consensus.campaign();
        }
        self.drain_work();
        while !self.is_stopping || self.writes.is_in_flight() {
            let batch = self.wait().await;
            self.handle_batch(batch);
            self.drain_work();
            if self.is_tick_due() {
                self.consensus.tick();
                if !self.committed_changes.is_empty() {
                    self.consensus.broadcast_commit();
                }
                self.drain_work();
            }
        }
        // Callers waiting for any other response see their channel close.
        let unprocessed = self.shared.close();
        for stop in self.stops.drain(..).chain(unprocessed.stops) {
            let _ = stop.send(());
        }
    }

    /// Waits for events, at most until the next tick or the next write retry.
    async fn wait(&self) -> Batch {
        let times = [self.next_tick, self.writes.retry_at()];
        let Some(until) = times.into_iter().flatten().min() else {
            return self.shared.next().await;
        };
        let pause = until.saturating_sub(self.runtime.mono());
        match select_biased(self.shared.next(), self.runtime.sleep(pause)).await {
            Either::First(batch) => batch,
            Either::Second(()) => Batch::default(),
        }
    }

    fn handle_batch(&mut self, batch: Batch) {
        if let Some(write) = batch.written {
            self.on_write_completed(write.raft_log, write.outcome);
        }
        let now = self.runtime.mono();
        for ReceivedMessage { from, bytes } in batch.messages {
            if self.writes.is_failing() {
                continue;
            }
            match Message::decode(bytes) {
                Some(message) if self.is_stale_sole_voter(&message) => {
                    self.runtime.mark("quorum.stale-single-voter");
                    let why = "its data directory is an old copy from when it was the only voter";
                    return self.halt(why.to_owned(), "restart it with an empty data directory");
                }
                Some(message) if self.abstains(&message) => self.log_abstention(from),
                Some(message) => self.receive(from, message, now),
                None => self.runtime.mark("quorum.message-rejected"),
            }
        }
        self.held_proposals.extend(batch.proposals);
        for request in batch.changes {
            self.begin_change(request);
        }
        if let Some(to) = batch.transfer {
            self.consensus.transfer(to);
        }
        if !batch.confirmations.is_empty() && !self.writes.is_failing() {
            self.consensus.broadcast_heartbeat();
        }
        for request in batch.confirmations {
            self.confirmations.add(request.term, now, request.reply);
        }
        self.is_stopping |= !batch.stops.is_empty();
        self.stops.extend(batch.stops);
    }

    /// Passes a message to Raft, and records the contact with its sender.
    fn receive(&mut self, from: BrokerId, message: Message, now: Duration) {
        let status = self.consensus.raft_status();
        let contact_at = if status.is_leader {
            message.acked_heartbeat_time(status.term)
        } else {
            Some(now)
        };
        if !self.consensus.receive(from, message) {
            self.runtime.mark("quorum.message-rejected");
        } else if let Some(contact_at) = contact_at {
            let last = self.last_contact.entry(from).or_default();
            *last = contact_at.clamp(*last, now);
            if status.is_leader {
                self.confirmations.record_ack(from, contact_at, now);
            }
        }
    }

    fn begin_change(&mut self, request: ChangeRequest) {
        let ChangeRequest { change, reply } = request;
        let proposed = if self.writes.is_failing() {
            Err(ChangeError::Busy)
        } else {
            self.consensus.change(change)
        };
        match proposed {
            Ok(Some(at)) => self.applier.change_proposed(at, reply),
            Ok(None) => self.committed_changes.push(CommittedChange {
                index: self.applier.applied().index,
                reply,
            }),
            // The caller may have dropped its receiver.
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    /// Completes the membership changes that a majority of voters knows to be committed. From then
    /// on a removed node may be shut down permanently, and any minority of the rest may fail.
    fn complete_changes(&mut self) {
        let is_leader = self.consensus.raft_status().is_leader;
        for change in std::mem::take(&mut self.committed_changes) {
            if is_leader && !self.consensus.majority_knows_commit(change.index) {
                self.committed_changes.push(change);
                continue;
            }
            let outcome = if is_leader {
                Ok(())
            } else {
                Err(ChangeError::Undecided)
            };
            let _ = change.reply.send(outcome);
        }
    }

    /// Whether a tick is due. A long pause counts as a single tick: the messages that arrived
    /// meanwhile were processed first, and may show that the other nodes are alive.
    fn is_tick_due(&mut self) -> bool {
        let is_leader = self.consensus.raft_status().is_leader;
        let members = self.consensus.members();
        let is_idle = members.is_alone(self.me) || members.voters.is_empty();
        if is_idle || self.writes.is_failing() {
            self.next_tick = None;
            return false;
        }
        let now = self.runtime.mono();
        let due = *self.next_tick.get_or_insert(now + TICK);
        if now < due {
            return false;
        }
        let next = due + TICK;
        self.next_tick = Some(if next > now { next } else { now + TICK });
        // Skip the tick on a non-leader with pending writes, so that it cannot start an election.
        is_leader || self.writes.is_all_durable()
    }

    /// Performs all pending work, until only time or new events can produce more.
    fn drain_work(&mut self) {
        self.submit_proposals();
        let mut campaigned = false;
        loop {
            while let Some(work) = self.consensus.work() {
                self.perform(work);
            }
            if self.is_stopping {
                break;
            }
            if self.start_write() {
                continue;
            }
            if campaigned || !self.must_campaign() {
                break;
            }
            self.consensus.campaign();
            campaigned = true;
        }
        let status = self.raft_status();
        self.applier.report_role(&status);
        self.complete_changes();
        self.publish_status();
        let led_term = status.is_leader.then_some(status.term);
        let voters = &self.consensus.members().voters;
        self.confirmations.complete(self.me, led_term, voters);
        if self.writes.is_all_durable() {
            self.report_started(Ok(()));
        }
    }

    /// Whether this node must start an election immediately: it is the only voter, so there is no
    /// other leader to wait for.
    fn must_campaign(&self) -> bool {
        let is_sole_voter = self.consensus.members().is_sole_voter(self.me);
        is_sole_voter && !self.consensus.raft_status().is_leader && self.writes.is_all_durable()
    }

    /// Passes held proposals to Raft, and drops those of terms in which this node is not the
    /// leader.
    fn submit_proposals(&mut self) {
        if self.held_proposals.is_empty() {
            return;
        }
        let status = self.consensus.raft_status();
        // Report the role first, so that the state machine stops proposing if it is not the leader.
        self.applier.report_role(&status);
        let term = status.term;
        let accepts_proposals = status.accepts_proposals && !self.writes.is_failing();
        let mut commands = Vec::new();
        // The first dropped ticket of each term.
        let mut dropped = BTreeMap::new();
        for proposal in std::mem::take(&mut self.held_proposals) {
            if !status.is_leader || proposal.term != term {
                dropped.entry(proposal.term).or_insert(proposal.ticket);
            } else if accepts_proposals {
                let Proposal {
                    ticket, payload, ..
                } = proposal;
                commands.push(Command { ticket, payload });
            } else {
                self.held_proposals.push(proposal);
            }
        }
        if let (Some(first), Some(last)) = (commands.first(), commands.last()) {
            self.applier.proposed(term, first.ticket, last.ticket);
            self.consensus.propose(commands);
        }
        for (term, ticket) in dropped {
            self.applier.machine().dropped(term, ticket);
        }
    }

    fn perform(&mut self, work: Work) {
        if self.is_halted {
            return;
        }
        if let Some(base) = &work.snapshot
            && let Err(why) = self.applier.restore(base)
        {
            return self.halt(why, OTHER_VERSION);
        }
        // A former leader's state machine must learn its role before it applies another leader's
        // entries.
        self.applier.report_role(&self.consensus.raft_status());
        let mut held_output = Vec::new();
        for entry in work.committed {
            plant!("metadata-change-missed" =>
                if entry.index % 16 == 0 && !self.consensus.raft_status().is_leader { continue });
            match self.applier.apply(entry) {
                Ok(output) => held_output.extend(output),
                Err(why) => return self.halt(why, OTHER_VERSION),
            }
        }
        for envelope in work.messages {
            self.send(envelope);
        }
        for envelope in work.held_messages {
            plant!("append-acked-before-fsync" =>
                if is_append_ack(&envelope) { self.send(envelope); continue });
            held_output.push(HeldOutput::Message(envelope));
        }
        let unwritten = Unwritten {
            any: work.must_write,
            from: work.changed_from,
            needs_new_file: work.snapshot.is_some(),
        };
        self.writes.record_work(work.number, unwritten, held_output);
    }

    fn send(&self, mut envelope: Envelope) {
        match &mut envelope.message.content {
            // The snapshot is taken now, from the state machine's latest state.
            Content::Snapshot(base) => *base = self.snapshot(),
            Content::Vote { incarnation, .. } => {
                *incarnation = self.applier.machine().incarnation(envelope.to);
            }
            Content::Heartbeat { sent_us, .. } => {
                *sent_us = self.confirmations.stamp_us(self.runtime.mono());
            }
            _ => {}
        }
        self.transport.send(envelope.to, envelope.message.encode());
    }

    fn publish_status(&self) {
        let status = self.raft_status();
        let hard = self.consensus.hard_state();
        let members = self.consensus.members();
        let member = |id: &BrokerId, is_voter| Member {
            id: *id,
            is_voter,
            matched: self.consensus.matched(*id),
            last_contact: self.last_contact.get(id).copied(),
        };
        let voters = members.voters.iter().map(|id| member(id, true));
        let learners = members.learners.iter().map(|id| member(id, false));
        let mut members: Vec<_> = voters.chain(learners).collect();
        members.sort_by_key(|member| member.id);
        self.shared.set_status(Status {
            term: status.term,
            leader: status.leader,
            vote: hard.vote,
            commit: hard.commit,
            applied: self.applier.applied().index,
            last: status.last,
            lost_entries: status.lost_entries,
            members,
        });
    }
}

/// Planted bug: selects the messages that are sent before the fsync.
#[cfg(debug_assertions)]
fn is_append_ack(envelope: &Envelope) -> bool {
    matches!(envelope.message.content, Content::AppendAccepted { .. })
}
