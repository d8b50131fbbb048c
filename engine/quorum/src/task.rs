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
mod confirm;
mod follow;
mod write;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::{Either, oneshot, select_biased};
use highwater_runtime::{DiskError, LogLimiter, Runtime};
use highwater_types::{BrokerId, plant};

use self::abstain::OTHER_VERSION;
use self::confirm::Confirmations;
use self::follow::Applier;
use self::writes::{Changed, HeldOutput, Unwritten, Writes};
use crate::consensus::{Command, Consensus, Work};
use crate::entry::LogId;
use crate::error::ChangeError;
use crate::inbox::{Batch, Proposal, Shared};
use crate::machine::{Machine, Transport};
use crate::members::Change;
use crate::message::{Content, Envelope, Message};
use crate::raft_log::RaftLogWriter;
use crate::status::{Member, Status};

/// The duration of one Raft tick.
const TICK: Duration = Duration::from_millis(50);

/// The arguments of [`Task::new`].
pub(crate) struct Parts<M, C> {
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
    held: Vec<Proposal>,
    /// Committed membership changes, until a majority of voters knows that they are committed.
    changed: Vec<Changed>,
    confirmations: Confirmations,
    next_tick: Option<Duration>,
    /// The last contact with each node; see [`Member::heard`].
    last_contact: BTreeMap<BrokerId, Duration>,
    /// The last index covered by the snapshot in the Raft log file that is being created.
    covers: Option<u64>,
    /// Whether the task exits as soon as no write is in flight.
    is_ending: bool,
    /// Whether the state machine rejected a snapshot or an entry; nothing more is applied then.
    is_halted: bool,
    /// Limits the log events that explain why this node does not vote.
    abstention_log: LogLimiter,
    stops: Vec<oneshot::Sender<()>>,
}

impl<M: Machine, C: Consensus + 'static> Task<M, C> {
    pub fn new(parts: Parts<M, C>) -> Self {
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
            held: Vec::new(),
            changed: Vec::new(),
            confirmations: Confirmations::default(),
            next_tick: None,
            last_contact: BTreeMap::new(),
            covers: None,
            is_ending: false,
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
        while !self.is_ending || self.writes.is_in_flight() {
            let batch = self.wait().await;
            self.handle_batch(batch);
            self.drain_work();
            if self.is_tick_due() {
                self.consensus.tick();
                if !self.changed.is_empty() {
                    self.consensus.broadcast_commit();
                }
                self.drain_work();
            }
        }
        // Callers waiting for any other response see their channel close.
        let left = self.shared.close();
        for stop in self.stops.drain(..).chain(left.stops) {
            let _ = stop.send(());
        }
    }

    /// Waits for events, at most until the next tick or the next write retry.
    async fn wait(&self) -> Batch {
        let times = [self.next_tick, self.writes.wakes_at()];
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
        if let Some((raft_log, outcome)) = batch.written {
            self.write_ended(raft_log, outcome);
        }
        let now = self.runtime.mono();
        for (from, message) in batch.messages {
            if self.writes.is_failing() {
                continue;
            }
            let standing = self.consensus.raft_status();
            let message = Message::decode(message);
            if message
                .as_ref()
                .is_some_and(|message| self.is_stale_sole_voter(message))
            {
                self.runtime.mark("quorum.stale-single-voter");
                let why = "its data directory is an old copy from when it was the only voter";
                return self.halt(why.to_owned(), "restart it with an empty data directory");
            }
            if message.as_ref().is_some_and(|one| self.abstains(one)) {
                self.log_abstention(from);
                continue;
            }
            let heard_at = if standing.is_leader {
                message
                    .as_ref()
                    .and_then(|message| message.acked_heartbeat_time(standing.term))
            } else {
                Some(now)
            };
            if !message.is_some_and(|message| self.consensus.receive(from, message)) {
                self.runtime.mark("quorum.message-rejected");
            } else if let Some(heard_at) = heard_at {
                let last = self.last_contact.entry(from).or_default();
                *last = heard_at.clamp(*last, now);
                if standing.is_leader {
                    self.confirmations.record_ack(from, heard_at, now);
                }
            }
        }
        self.held.extend(batch.proposals);
        for (change, response) in batch.changes {
            self.begin_change(change, response);
        }
        if let Some(to) = batch.transfer {
            self.consensus.transfer(to);
        }
        if !batch.confirmations.is_empty() && !self.writes.is_failing() {
            self.consensus.broadcast_heartbeat();
        }
        for (term, reply) in batch.confirmations {
            self.confirmations.add(term, now, reply);
        }
        self.is_ending |= !batch.stops.is_empty();
        self.stops.extend(batch.stops);
    }

    fn begin_change(&mut self, change: Change, response: oneshot::Sender<Result<(), ChangeError>>) {
        let begun = if self.writes.is_failing() {
            Err(ChangeError::Busy)
        } else {
            self.consensus.change(change)
        };
        match begun {
            Ok(Some(at)) => self.applier.change_proposed(at, response),
            Ok(None) => self.changed.push(Changed {
                index: self.applier.applied().index,
                reply: response,
            }),
            // The caller may have dropped its receiver.
            Err(error) => drop(response.send(Err(error))),
        }
    }

    /// Completes the membership changes that a majority of voters knows to be committed. From then
    /// on a removed node may be shut down permanently, and any minority of the rest may fail.
    fn complete_changes(&mut self) {
        let leads = self.consensus.raft_status().is_leader;
        for changed in std::mem::take(&mut self.changed) {
            if leads && !self.consensus.majority_knows_commit(changed.index) {
                self.changed.push(changed);
                continue;
            }
            let outcome = if leads {
                Ok(())
            } else {
                Err(ChangeError::Undecided)
            };
            let _ = changed.reply.send(outcome);
        }
    }

    /// Whether a tick is due. A long pause counts as a single tick: the messages that arrived
    /// meanwhile were processed first, and may show that the other nodes are alive.
    fn is_tick_due(&mut self) -> bool {
        let leads = self.consensus.raft_status().is_leader;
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
        leads || self.writes.is_all_durable()
    }

    /// Performs all pending work, until only time or new events can produce more.
    fn drain_work(&mut self) {
        self.submit_proposals();
        let mut campaigned = false;
        loop {
            while let Some(work) = self.consensus.work() {
                self.perform(work);
            }
            if self.is_ending {
                break;
            }
            if self.write() {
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
        let decides_alone = self.consensus.members().is_sole_voter(self.me);
        decides_alone && !self.consensus.raft_status().is_leader && self.writes.is_all_durable()
    }

    /// Passes held proposals to Raft, and drops those of terms in which this node is not the
    /// leader.
    fn submit_proposals(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let standing = self.consensus.raft_status();
        // Report the role first, so that the state machine stops proposing if it is not the leader.
        self.applier.report_role(&standing);
        let term = standing.term;
        let is_open = standing.accepts_proposals && !self.writes.is_failing();
        let (mut commands, mut dropped) = (Vec::new(), BTreeMap::new());
        for proposal in std::mem::take(&mut self.held) {
            if !standing.is_leader || proposal.term != term {
                dropped.entry(proposal.term).or_insert(proposal.ticket);
            } else if is_open {
                let Proposal {
                    ticket, payload, ..
                } = proposal;
                commands.push(Command { ticket, payload });
            } else {
                self.held.push(proposal);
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
        let mut promises = Vec::new();
        for entry in work.committed {
            plant!("metadata-change-missed" =>
                if entry.index % 16 == 0 && !self.consensus.raft_status().is_leader { continue });
            match self.applier.apply(entry) {
                Ok(promise) => promises.extend(promise),
                Err(why) => return self.halt(why, OTHER_VERSION),
            }
        }
        for envelope in work.messages {
            self.send(envelope);
        }
        for envelope in work.held_messages {
            plant!("append-acked-before-fsync" =>
                if is_append_ack(&envelope) { self.send(envelope); continue });
            promises.push(HeldOutput::Message(envelope));
        }
        let lacking = Unwritten {
            any: work.must_write,
            from: work.changed_from,
            needs_new_file: work.snapshot.is_some(),
        };
        self.writes.note(work.number, lacking, promises);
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
        let (standing, hard) = (self.raft_status(), self.consensus.hard_state());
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
            term: standing.term,
            leader: standing.leader,
            vote: hard.vote,
            commit: hard.commit,
            applied: self.applier.applied().index,
            last: standing.last,
            lost_entries: standing.lost_entries,
            members,
        });
    }
}

/// Planted bug: selects the messages that are sent before the fsync.
#[cfg(debug_assertions)]
fn is_append_ack(envelope: &Envelope) -> bool {
    matches!(envelope.message.content, Content::AppendAccepted { .. })
}
