//! The task behind a quorum: it waits for events, passes them to the consensus algorithm, and
//! carries out the work that follows.
//!
//! ```text
//!  inbox, clock --> consensus --work--> machine, post, journal
//!                       ^                           |
//!                       +--------- written ---------+
//! ```
//! Writes run in a task of their own, so during a slow write a leader still sends heartbeats and
//! entries. While the disk refuses writes, the node sends and reads no messages: a node that can
//! write takes over.

mod abstain;
mod follow;
mod write;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::task::{Either, first, oneshot};
use highwater_runtime::{DiskError, Runtime};
use highwater_types::BrokerId;

use self::abstain::OTHER_VERSION;
use self::follow::Follow;
use self::writes::{Changed, Lacking, Promise, Writes};
use crate::consensus::{Command, Consensus, Work};
use crate::entry::Place;
use crate::error::ChangeError;
use crate::inbox::{Batch, Proposal, Shared};
use crate::journal::Journal;
use crate::machine::{Machine, Post};
use crate::members::Change;
use crate::message::{Content, Letter, Message};
use crate::status::{Member, Status};

/// The algorithm's unit of time.
const TICK: Duration = Duration::from_millis(50);

/// What the task is made of.
pub(crate) struct Parts<R: Runtime, M, C> {
    pub runtime: R,
    pub me: BrokerId,
    pub post: Arc<dyn Post>,
    pub machine: Arc<M>,
    /// The last entry that the machine applied.
    pub applied: Place,
    pub consensus: C,
    pub journal: Journal<R::Disk>,
    /// Bytes of entries that stay in memory although a written snapshot covers them.
    pub kept_bytes_max: u64,
    pub shared: Arc<Shared<R::Disk>>,
    /// Whether there is no log yet. If the disk then refuses the new log, the task ends.
    pub is_new: bool,
    /// Told once everything that the start found is durable, or the disk refused it.
    pub started: oneshot::Sender<Result<(), DiskError>>,
}

pub(crate) struct Task<R: Runtime, M, C> {
    runtime: R,
    me: BrokerId,
    post: Arc<dyn Post>,
    follow: Follow<M>,
    consensus: C,
    writes: Writes<R::Disk>,
    kept_bytes_max: u64,
    shared: Arc<Shared<R::Disk>>,
    is_new: bool,
    started: Option<oneshot::Sender<Result<(), DiskError>>>,
    /// Proposals that wait while this node hands over its leadership, or the disk refuses writes.
    held: Vec<Proposal>,
    /// Committed changes of members, until a majority of voters knows that they are committed.
    changed: Vec<Changed>,
    next_tick: Option<Duration>,
    /// The last sign of life from each node; see [`Member::heard`].
    heard: BTreeMap<BrokerId, Duration>,
    /// The last entry that the snapshot of the journal being published covers.
    covers: Option<u64>,
    /// The task ends as soon as no write is under way.
    is_ending: bool,
    /// The machine refused a state or a change: nothing more of the log reaches it.
    gave_up: bool,
    /// The log has a line on why this node does not vote.
    said_abstained: bool,
    stops: Vec<oneshot::Sender<()>>,
}

impl<R: Runtime, M: Machine, C: Consensus + 'static> Task<R, M, C> {
    pub fn new(parts: Parts<R, M, C>) -> Self {
        Self {
            runtime: parts.runtime,
            me: parts.me,
            post: parts.post,
            follow: Follow::new(parts.machine, parts.applied),
            consensus: parts.consensus,
            writes: Writes::new(parts.journal),
            kept_bytes_max: parts.kept_bytes_max,
            shared: parts.shared,
            is_new: parts.is_new,
            started: Some(parts.started),
            held: Vec::new(),
            changed: Vec::new(),
            next_tick: None,
            heard: BTreeMap::new(),
            covers: None,
            is_ending: false,
            gave_up: false,
            said_abstained: false,
            stops: Vec::new(),
        }
    }

    /// Runs until a caller stops it, the machine refuses a change, or the disk refuses a new log.
    pub async fn run(mut self) {
        // No work was given out yet, so none is unwritten, as `campaign` demands.
        if self.consensus.members().is_sole_voter(self.me) {
            self.consensus.campaign();
        }
        self.settle();
        while !self.is_ending || self.writes.is_under_way() {
            let batch = self.wait().await;
            self.take_in(batch);
            self.settle();
            if self.is_tick_due() {
                self.consensus.tick();
                if !self.changed.is_empty() {
                    self.consensus.remind();
                }
                self.settle();
            }
        }
        // Callers that wait for another answer see their sender dropped: none comes.
        let left = self.shared.close();
        for stop in self.stops.drain(..).chain(left.stops) {
            let _ = stop.send(());
        }
    }

    /// Waits for events, at most until the next tick or the next try to write.
    async fn wait(&self) -> Batch<R::Disk> {
        let times = [self.next_tick, self.writes.wakes_at()];
        let Some(until) = times.into_iter().flatten().min() else {
            return self.shared.next().await;
        };
        let pause = until.saturating_sub(self.runtime.mono());
        match first(self.shared.next(), self.runtime.sleep(pause)).await {
            Either::First(batch) => batch,
            Either::Second(()) => Batch::default(),
        }
    }

    fn take_in(&mut self, batch: Batch<R::Disk>) {
        if let Some((journal, outcome)) = batch.written {
            self.write_ended(journal, outcome);
        }
        let now = self.runtime.mono();
        for (from, message) in batch.messages {
            if self.writes.is_refused() {
                continue;
            }
            let standing = self.consensus.standing();
            let message = Message::decode(message);
            if message
                .as_ref()
                .is_some_and(|message| self.is_outgrown(message))
            {
                self.runtime.mark("quorum.outgrown");
                let why = "its folder is an old copy, from a time when it was the only voter";
                return self.give_up(why.to_owned(), "start it with an empty folder");
            }
            if message.as_ref().is_some_and(|one| self.abstains(one)) {
                self.say_abstained(from);
                continue;
            }
            let heard_at = match standing.leads {
                true => message
                    .as_ref()
                    .and_then(|message| message.answers(standing.term)),
                false => Some(now),
            };
            if !message.is_some_and(|message| self.consensus.receive(from, message)) {
                self.runtime.mark("quorum.message-refused");
            } else if let Some(heard_at) = heard_at {
                let last = self.heard.entry(from).or_default();
                *last = heard_at.clamp(*last, now);
            }
        }
        self.held.extend(batch.proposals);
        for (change, answer) in batch.changes {
            self.begin_change(change, answer);
        }
        if let Some(to) = batch.transfer {
            self.consensus.transfer(to);
        }
        self.is_ending |= !batch.stops.is_empty();
        self.stops.extend(batch.stops);
    }

    fn begin_change(&mut self, change: Change, answer: oneshot::Sender<Result<(), ChangeError>>) {
        let begun = match self.writes.is_refused() {
            true => Err(ChangeError::Busy),
            false => self.consensus.change(change),
        };
        match begun {
            Ok(Some(at)) => self.follow.changes(at, answer),
            Ok(None) => self.changed.push(Changed {
                index: self.follow.applied().index,
                answer,
            }),
            // The caller may have gone away.
            Err(error) => drop(answer.send(Err(error))),
        }
    }

    /// Answers the callers whose change of members a majority of voters knows to be committed. From
    /// then on a removed node may be gone for good, and any minority of the others may fail.
    fn tell_changed(&mut self) {
        let leads = self.consensus.standing().leads;
        for changed in std::mem::take(&mut self.changed) {
            if leads && !self.consensus.is_known(changed.index) {
                self.changed.push(changed);
                continue;
            }
            let outcome = if leads {
                Ok(())
            } else {
                Err(ChangeError::Undecided)
            };
            let _ = changed.answer.send(outcome);
        }
    }

    /// Whether a tick is due. A long pause counts as one tick: messages that came meanwhile were
    /// read first, and may show that the others are alive.
    fn is_tick_due(&mut self) -> bool {
        let leads = self.consensus.standing().leads;
        let members = self.consensus.members();
        let is_idle = members.is_alone(self.me) || members.voters.is_empty();
        if is_idle || self.writes.is_refused() {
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
        // Without a tick, a node that has unwritten work starts no election.
        leads || self.writes.is_settled()
    }

    /// Carries out all work, until only time or new events can bring more.
    fn settle(&mut self) {
        self.feed();
        let mut campaigned = false;
        loop {
            while let Some(work) = self.consensus.work() {
                self.carry_out(work);
            }
            if self.is_ending {
                break;
            }
            if self.write() {
                continue;
            }
            if campaigned || !self.must_lead() {
                break;
            }
            self.consensus.campaign();
            campaigned = true;
        }
        self.follow.tell_role(&self.standing());
        self.tell_changed();
        self.show_status();
        if self.writes.is_settled() {
            self.say_started(Ok(()));
        }
    }

    /// Whether this node must start an election at once: no other node has a vote, so there is no
    /// leader to wait for.
    fn must_lead(&self) -> bool {
        let decides_alone = self.consensus.members().is_sole_voter(self.me);
        decides_alone && !self.consensus.standing().leads && self.writes.is_settled()
    }

    /// Passes proposals to the algorithm, and drops those of terms that this node does not lead.
    fn feed(&mut self) {
        if self.held.is_empty() {
            return;
        }
        let standing = self.consensus.standing();
        // Once the machine knows its role, it proposes nothing in vain.
        self.follow.tell_role(&standing);
        let term = standing.term;
        let is_open = standing.accepts && !self.writes.is_refused();
        let (mut commands, mut dropped) = (Vec::new(), BTreeMap::new());
        for proposal in std::mem::take(&mut self.held) {
            if !standing.leads || proposal.term != term {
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
            self.follow.proposed(term, first.ticket, last.ticket);
            self.consensus.propose(commands);
        }
        for (term, ticket) in dropped {
            self.follow.machine().dropped(term, ticket);
        }
    }

    fn carry_out(&mut self, work: Work) {
        if self.gave_up {
            return;
        }
        if let Some(base) = &work.snapshot
            && let Err(why) = self.follow.restore(base)
        {
            return self.give_up(why, OTHER_VERSION);
        }
        // A former leader's machine must know its role before it sees another leader's changes.
        self.follow.tell_role(&self.consensus.standing());
        let mut promises = Vec::new();
        for entry in work.committed {
            // Planted: a node that does not lead misses a change that the others apply.
            if self.runtime.buggify("bug.change-missed")
                && entry.index % 16 == 0
                && !self.consensus.standing().leads
            {
                continue;
            }
            match self.follow.apply(entry) {
                Ok(promise) => promises.extend(promise),
                Err(why) => return self.give_up(why, OTHER_VERSION),
            }
        }
        for letter in work.letters {
            self.send(letter);
        }
        promises.extend(work.promises.into_iter().map(Promise::Letter));
        let lacking = Lacking {
            any: work.must_write,
            from: work.changed_from,
            whole: work.snapshot.is_some(),
        };
        self.writes.note(work.number, lacking, promises);
    }

    fn send(&self, mut letter: Letter) {
        match &mut letter.message.content {
            // The snapshot is made now, from the machine's newest state.
            Content::Snapshot(base) => *base = self.base(),
            Content::Vote { incarnation, .. } => {
                *incarnation = self.follow.machine().incarnation(letter.to);
            }
            Content::Heartbeat { sent_us, .. } => {
                *sent_us = u64::try_from(self.runtime.mono().as_micros()).unwrap_or(0);
            }
            _ => {}
        }
        self.post.send(letter.to, letter.message.encode());
    }

    fn show_status(&self) {
        let (standing, hard) = (self.standing(), self.consensus.hard_state());
        let members = self.consensus.members();
        let member = |id: &BrokerId, is_voter| Member {
            id: *id,
            is_voter,
            matched: self.consensus.matched(*id),
            heard: self.heard.get(id).copied(),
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
            applied: self.follow.applied().index,
            last: standing.last,
            forgot: standing.forgot,
            members,
        });
    }
}
