//! Implements [`Consensus`] with the `raft` crate (raft-rs), which only this module uses.
//!
//! raft-rs panics when a message contradicts its log, and draws election timeouts from system
//! randomness. [`Raft::is_acceptable`] filters out such messages, and [`Raft::override_election_timeout`]
//! overrides the timeouts. `docs/adr/0013-metadata-quorum.md` lists these pitfalls.

mod convert;
mod storage;

use std::collections::BTreeMap;
use std::ops::Range;

use ::raft::eraftpb::{self, MessageType};
use ::raft::{Config, INVALID_ID, ProgressState, RawNode, SnapshotStatus, StateRole};
use highwater_types::{BrokerId, Knob};

use self::convert::{
    broker, conf_change, entry_of, envelope_of, raft_command, raft_entry, raft_hard_state, raft_id,
    raft_message, snapshot_of,
};
use self::storage::MemoryStorage;
use crate::codec;
use crate::consensus::{Command, Consensus, InitialState, RaftStatus, Work};
use crate::entry::{Body, Entry, HardState, LogId, Snapshot};
use crate::error::ChangeError;
use crate::members::{Change, Members};
use crate::message::{Content, Message};

/// The heartbeat interval, in ticks.
const HEARTBEAT_TICKS: usize = 2;

/// The minimum election timeout, in ticks. A follower starts an election after one to two times
/// this long without a message from the leader.
const ELECTION_TICKS: usize = 10;

/// Additional ticks that a candidate waits before starting a new election. A voter persists its
/// vote before responding, so with a slow disk and a shorter wait every response would arrive too
/// late. Nodes that did not receive the candidate's request do not wait for it.
const VOTE_TICKS: usize = 4 * ELECTION_TICKS;

/// The wait doubles with each vote that arrives too late, up to this many ticks.
const VOTE_TICKS_MAX: usize = 8 * VOTE_TICKS;

/// A snapshot is considered lost if the follower responds to heartbeats but still needs it this
/// many ticks after it was sent.
const SNAPSHOT_TICKS: u64 = 10;

/// The maximum size of the entries in one message; a single entry may exceed it.
const MESSAGE_BYTES_MAX: Knob<u64> = Knob::new("quorum.message.bytes", 1 << 20);

/// The maximum number of unacknowledged append messages per follower.
const IN_FLIGHT_MAX: Knob<usize> = Knob::new("quorum.in.flight.messages", 64);

/// A learner that lags by more than this many entries cannot be promoted to voter.
const LAG_MAX: u64 = 100;

/// Returns the range of election timeouts, in ticks, for the voter at `rank` of `voters`. The
/// ranges are disjoint, because simultaneous candidates split the vote, which costs another
/// election. With more than ten voters, all use the whole range.
fn election_timeout_range(rank: usize, voters: usize) -> Range<usize> {
    if voters > ELECTION_TICKS {
        return ELECTION_TICKS..2 * ELECTION_TICKS;
    }
    let width = ELECTION_TICKS / voters.max(1);
    let first = ELECTION_TICKS + rank * width;
    // If possible, leave one tick between ranges: the nodes' ticks are not synchronized.
    let gap_ticks = usize::from(voters > 1 && width > 1);
    first..first + width - gap_ticks
}

/// The source of randomness for election timeouts.
pub(crate) type Draw = Box<dyn Fn() -> u64 + Send>;

/// One node's Raft instance.
pub(crate) struct Raft {
    node: RawNode<MemoryStorage>,
    me: BrokerId,
    draw: Draw,
    /// The current election timeout, in ticks.
    timeout: usize,
    /// The additional wait as a candidate. It is reset to [`VOTE_TICKS`] once there is a leader.
    vote_ticks: usize,
    /// The number of the last work that changed the term or vote, until that work is durable.
    unwritten_vote: Option<u64>,
    ticks: u64,
    /// The tick at which a snapshot was sent, by destination node.
    snapshot_sent_ticks: BTreeMap<u64, u64>,
    /// Whether this node has lost entries that it once acknowledged to a leader.
    lost_entries: bool,
    /// The highest index that any leader's heartbeat showed this node to have acknowledged. Kept
    /// across terms, because a new leader does not know the match index yet.
    acked_index: u64,
}

impl Raft {
    /// Creates the instance for node `me` from its recovered state.
    pub fn new(me: BrokerId, start: InitialState, draw: Draw) -> Self {
        let config = Config {
            id: raft_id(me),
            election_tick: ELECTION_TICKS,
            max_election_tick: 2 * ELECTION_TICKS + VOTE_TICKS_MAX,
            heartbeat_tick: HEARTBEAT_TICKS,
            applied: start.applied.index,
            max_size_per_msg: MESSAGE_BYTES_MAX.get(),
            max_inflight_msgs: IN_FLIGHT_MAX.get(),
            check_quorum: true,
            pre_vote: true,
            ..Config::default()
        };
        let storage = MemoryStorage {
            hard: raft_hard_state(start.hard),
            members: start.members,
            base: start.base,
            entries: start.entries.iter().map(raft_entry).collect(),
            applied: start.applied,
        };
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node =
            RawNode::new(&config, storage, &logger).expect("the initial state was validated");
        let mut raft = Self {
            node,
            me,
            draw,
            timeout: ELECTION_TICKS,
            vote_ticks: VOTE_TICKS,
            unwritten_vote: None,
            ticks: 0,
            snapshot_sent_ticks: BTreeMap::new(),
            lost_entries: false,
            acked_index: 0,
        };
        raft.override_election_timeout();
        raft
    }

    fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    fn last(&self) -> u64 {
        self.node.raft.raft_log.last_index()
    }

    /// Overrides the election timeout that raft-rs may have drawn from system randomness with a
    /// deterministic one. raft-rs draws a timeout whenever it resets `election_elapsed` to 0, and
    /// reads it only in `tick`. This runs after every step that may draw, so raft-rs's value is
    /// never used.
    fn override_election_timeout(&mut self) {
        if self.node.raft.leader_id != INVALID_ID {
            self.vote_ticks = VOTE_TICKS;
        }
        if self.node.raft.election_elapsed == 0 {
            let voters = &self.members().voters;
            let rank = voters.iter().position(|voter| *voter == self.me);
            let range = election_timeout_range(rank.unwrap_or(0), voters.len());
            let (first, count) = (range.start, range.len());
            self.timeout = first + (self.draw)() as usize % count;
            if self.node.raft.state == StateRole::Candidate {
                self.timeout += self.vote_ticks;
            }
        }
        let timeout = self.timeout;
        self.node.raft.set_randomized_election_timeout(timeout);
    }

    /// Whether a correct node could have sent `message`, given this node's log. raft-rs would panic
    /// on other messages, or act on them.
    fn is_acceptable(&self, from: BrokerId, message: &Message) -> bool {
        let (log, last) = (&self.node.raft.raft_log, self.last());
        // A node without a log has lost the record of its votes, or never voted.
        let is_new = last == 0;
        match &message.content {
            // A node without a log does not vote. Neither does one that lost entries: its vote
            // could elect a leader that lacks committed entries.
            Content::Vote { .. } => !is_new && !self.lost_entries,
            // The winner becomes leader immediately, so its log must already be durable.
            Content::VoteResponse { .. } | Content::TimeoutNow => {
                log.persisted == last && !self.lost_entries
            }
            // If the snapshot lists this empty node as a voter, the node has lost its log and must
            // be removed first. Otherwise, a snapshot at the commit index must match this node's
            // log.
            Content::Snapshot(base) if is_new => base.members.learners.contains(&self.me),
            Content::Snapshot(Snapshot { log_id, .. }) => {
                log_id.index != log.committed || log.match_term(log_id.index, log_id.term)
            }
            // A follower never acknowledges more than this node sent, and a leader's heartbeat only
            // refers to entries that this node once had.
            Content::AppendAccepted { index, .. } => *index <= last,
            Content::Heartbeat { commit, .. } => *commit <= last,
            // A follower that lost entries must not silently receive them again; it detects the
            // loss from a heartbeat.
            Content::AppendRejected { hint, .. } => self
                .matched(from)
                .is_none_or(|matched| matched <= hint.index),
            Content::Append { .. } | Content::HeartbeatResponse { .. } => true,
        }
    }

    /// Whether `message` is a vote for this node in an election that is over.
    fn is_late_vote(&self, message: &Message) -> bool {
        let raft = &self.node.raft;
        let is_counted = raft.state == StateRole::Candidate && raft.term == message.term;
        !is_counted
            && matches!(
                message.content,
                Content::VoteResponse {
                    is_pre_vote: false,
                    granted: true,
                    ..
                }
            )
    }

    /// Handles a heartbeat response. If `from` has waited too long for a snapshot, reports the
    /// snapshot to raft-rs as failed.
    fn on_heartbeat_response(&mut self, from: BrokerId) {
        let id = raft_id(from);
        let progress = self.node.raft.prs().get(id);
        if progress.is_none_or(|progress| progress.state != ProgressState::Snapshot) {
            self.snapshot_sent_ticks.remove(&id);
            return;
        }
        let sent = *self.snapshot_sent_ticks.entry(id).or_insert(self.ticks);
        if self.ticks - sent >= SNAPSHOT_TICKS {
            self.snapshot_sent_ticks.remove(&id);
            self.node.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    /// Advances the commit index from a vote response. raft-rs drops responses from earlier terms,
    /// but their commit index is still valid. Without this, a node that does not know that a voter
    /// was removed would request its vote forever.
    fn advance_commit(&mut self, term: u64, commit: LogId) {
        let raft = &mut self.node.raft;
        let is_older_term = term < raft.term && raft.state != StateRole::Leader && commit.term > 0;
        let has_advanced = is_older_term && raft.raft_log.maybe_commit(commit.index, commit.term);
        if has_advanced && raft.state != StateRole::Follower {
            // The commit may change the membership, and with it the set of voters.
            let term = raft.term;
            raft.become_follower(term, INVALID_ID);
        }
    }

    /// Applies a committed membership change.
    fn apply_change(&mut self, change: Change) {
        let mut members = self.members().clone();
        if !members.apply(change) {
            return;
        }
        let applied = self.node.apply_conf_change(&conf_change(change));
        applied.expect("a single change keeps the membership valid");
        let is_voter = members.voters.contains(&self.me);
        self.node.mut_store().members = members;
        if !is_voter && self.node.raft.state != StateRole::Follower {
            self.step_down();
        }
    }

    /// Becomes a follower after this node has been removed from the voters.
    fn step_down(&mut self) {
        let voters = &self.node.store().members.voters;
        // The successor is the first of the voters with the highest match index.
        let successor = voters
            .iter()
            .rev()
            .copied()
            .max_by_key(|id| self.matched(*id));
        if let Some(successor) = successor.filter(|_| self.is_leader()) {
            self.node.raft.send_timeout_now(raft_id(successor));
        }
        let term = self.node.raft.term;
        self.node.raft.become_follower(term, INVALID_ID);
    }

    /// Reports the applied index to raft-rs, which accepts only indexes that are durable.
    fn report_applied(&mut self) {
        let log = &self.node.raft.raft_log;
        let applied = self.node.store().applied.index;
        let applied = applied.min(log.committed).min(log.persisted);
        if applied > log.applied {
            self.node.advance_apply_to(applied);
        }
    }
}

impl Consensus for Raft {
    fn tick(&mut self) {
        self.ticks += 1;
        if self.lost_entries && !self.is_leader() {
            self.node.raft.election_elapsed = 0;
        }
        self.node.tick();
        self.override_election_timeout();
    }

    fn campaign(&mut self) {
        if self.members().voters.contains(&self.me) && !self.lost_entries {
            // raft-rs ignores this on a leader, which is fine.
            let _ = self.node.campaign();
            self.override_election_timeout();
        }
    }

    fn receive(&mut self, from: BrokerId, message: Message) -> bool {
        let is_current = message.term >= self.node.raft.term && !self.is_leader();
        if let (Content::Heartbeat { commit, .. }, true) = (&message.content, is_current) {
            // A heartbeat's commit index never exceeds what this node has acknowledged as durable.
            self.acked_index = self.acked_index.max(*commit);
            self.lost_entries = (1..self.acked_index).contains(&self.last());
        }
        if from == self.me || !self.is_acceptable(from, &message) {
            return false;
        }
        if self.is_late_vote(&message) {
            self.vote_ticks = (2 * self.vote_ticks).min(VOTE_TICKS_MAX);
        }
        match message.content {
            Content::HeartbeatResponse { .. } => self.on_heartbeat_response(from),
            Content::VoteResponse { commit, .. } => self.advance_commit(message.term, commit),
            _ => {}
        }
        // An error means that the sender is not a member.
        let is_accepted = self.node.step(raft_message(from, self.me, message)).is_ok();
        self.override_election_timeout();
        is_accepted
    }

    fn propose(&mut self, commands: Vec<Command>) {
        let entries: Vec<_> = commands.into_iter().map(raft_command).collect();
        let mut message = eraftpb::Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = raft_id(self.me);
        message.set_entries(entries.into());
        let proposed = self.node.step(message);
        proposed.expect("a leader with no transfer in progress accepts every command");
        self.override_election_timeout();
    }

    fn change(&mut self, change: Change) -> Result<Option<LogId>, ChangeError> {
        let RaftStatus {
            term,
            is_leader,
            accepts_proposals,
            leader,
            last,
            ..
        } = self.raft_status();
        if !is_leader {
            return Err(ChangeError::NotLeader { leader });
        }
        if !accepts_proposals || self.node.raft.has_pending_conf() {
            return Err(ChangeError::Busy);
        }
        if self.members().reflects(change) {
            return Ok(None);
        }
        match change {
            Change::Remove(id) if self.members().is_sole_voter(id) => {
                return Err(ChangeError::LastVoter);
            }
            Change::Remove(id) if id == self.me => return Err(ChangeError::Transfer),
            Change::AddVoter(id) => {
                let matched = self.matched(id).unwrap_or(0);
                if matched == 0 || matched + LAG_MAX < last {
                    return Err(ChangeError::Behind { matched, last });
                }
            }
            Change::Remove(_) | Change::AddLearner(_) => {}
        }
        let context = codec::change_bytes(change).to_vec();
        let proposed = self.node.propose_conf_change(context, conf_change(change));
        proposed.expect("a leader with no transfer in progress accepts every change");
        self.override_election_timeout();
        let index = last + 1;
        Ok(Some(LogId { index, term }))
    }

    fn transfer(&mut self, to: BrokerId) {
        if self.is_leader() {
            self.node.transfer_leader(raft_id(to));
            self.override_election_timeout();
        }
    }

    fn work(&mut self) -> Option<Work> {
        if !self.node.has_ready() {
            return None;
        }
        let mut ready = self.node.ready();
        let is_leader = self.is_leader();
        let mut messages = ready.take_messages();
        messages.extend(ready.take_persisted_messages());
        // raft-rs emits messages in hash map order; sort them for determinism.
        messages.sort_by_key(|message| message.to);
        let mut work = Work {
            number: ready.number(),
            must_write: ready.must_sync(),
            ..Work::default()
        };
        let storage = self.node.mut_store();
        let previous_commit = storage.hard.commit;
        if let Some(hard) = ready.hs() {
            if (hard.term, hard.vote) != (storage.hard.term, storage.hard.vote) {
                self.unwritten_vote = Some(work.number);
            }
            storage.hard = hard.clone();
        }
        if !ready.snapshot().is_empty() {
            let base = snapshot_of(ready.snapshot());
            storage.install_snapshot(&base);
            work.snapshot = Some(base);
        }
        let entries = ready.take_entries();
        work.changed_from = entries.first().map(|entry| entry.index);
        storage.append(entries);
        // Persist the commit of a membership change: once this node reports it, other nodes rely on
        // it even after a power loss.
        work.must_write |= storage.changes_members(previous_commit);
        work.committed = ready
            .take_committed_entries()
            .iter()
            .map(entry_of)
            .collect();
        self.node.advance_append_async(ready);

        for entry in &work.committed {
            if let Body::Change(change) = entry.body {
                self.apply_change(change);
                // A removed node may never return, so its vote must never be needed again.
                work.must_write = true;
            }
        }
        if let Some(last) = work.committed.last() {
            self.node.mut_store().applied = last.log_id();
        }
        self.report_applied();
        self.override_election_timeout();

        // A sole voter becomes leader before its vote is durable; until then, even a leader's
        // messages are held.
        let is_vote_unwritten = self.unwritten_vote.is_some();
        for message in messages {
            if message.get_msg_type() == MessageType::MsgSnapshot {
                self.snapshot_sent_ticks.insert(message.to, self.ticks);
            }
            let is_heartbeat_response = message.get_msg_type() == MessageType::MsgHeartbeatResponse;
            let envelope = envelope_of(message);
            if (is_leader || is_heartbeat_response) && !is_vote_unwritten {
                work.messages.push(envelope);
            } else {
                work.held_messages.push(envelope);
            }
        }
        Some(work)
    }

    fn written(&mut self, number: u64) {
        self.node.on_persist_ready(number);
        if self.unwritten_vote.is_some_and(|vote| vote <= number) {
            self.unwritten_vote = None;
        }
        self.report_applied();
        self.override_election_timeout();
    }

    fn raft_status(&self) -> RaftStatus {
        let raft = &self.node.raft;
        let is_leader = self.is_leader();
        RaftStatus {
            term: raft.term,
            is_leader,
            accepts_proposals: is_leader && raft.lead_transferee.is_none(),
            leader: broker(raft.leader_id),
            last: self.last(),
            lost_entries: self.lost_entries,
        }
    }

    fn hard_state(&self) -> HardState {
        let hard = self.node.raft.hard_state();
        HardState {
            term: hard.term,
            vote: broker(hard.vote),
            commit: hard.commit,
        }
    }

    fn members(&self) -> &Members {
        &self.node.store().members
    }

    fn matched(&self, id: BrokerId) -> Option<u64> {
        let progress = self.node.raft.prs().get(raft_id(id));
        progress
            .filter(|_| self.is_leader())
            .map(|progress| progress.matched)
    }

    fn majority_knows_commit(&self, index: u64) -> bool {
        let knows = |id: &&BrokerId| {
            let progress = self.node.raft.prs().get(raft_id(**id));
            **id == self.me || progress.is_some_and(|progress| progress.committed_index >= index)
        };
        let voters = &self.members().voters;
        self.is_leader() && voters.iter().filter(knows).count() > voters.len() / 2
    }

    fn broadcast_commit(&mut self) {
        if self.is_leader() {
            self.node.raft.bcast_append();
        }
    }

    fn broadcast_heartbeat(&mut self) {
        self.node.ping();
    }

    fn entries_from(&self, first: u64) -> Vec<Entry> {
        let storage = self.node.store();
        let skipped = first.saturating_sub(storage.base.index + 1) as usize;
        storage.entries.iter().skip(skipped).map(entry_of).collect()
    }

    fn compact(&mut self, index: u64, bytes_max: u64) {
        let index = index.min(self.node.raft.raft_log.applied);
        self.node.mut_store().compact(index, bytes_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timeout_ranges_of_voters_are_disjoint() {
        let all = ELECTION_TICKS..2 * ELECTION_TICKS;
        for voters in 1..=ELECTION_TICKS {
            let mut previous_end = all.start;
            for rank in 0..voters {
                let range = election_timeout_range(rank, voters);
                assert!(!range.is_empty() && range.start >= previous_end && range.end <= all.end);
                previous_end = range.end;
            }
        }
        assert_eq!(
            election_timeout_range(0, 1),
            all,
            "a sole voter uses the whole range"
        );
        assert_eq!(election_timeout_range(11, 12), all);
    }
}
