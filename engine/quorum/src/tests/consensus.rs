//! Tests of the consensus algorithm in isolation: when messages may be sent, and how it handles
//! messages that no correct node sends. It may act on those, but must not panic.

use bytes::Bytes;
use highwater_types::BrokerId;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::consensus::{Command, Consensus, InitialState};
use crate::entry::{Body, Entry, HardState, LogId, Snapshot};
use crate::members::{Change, Members};
use crate::message::{Content, Message, VoteKind};
use crate::raft::Raft;

const ME: BrokerId = BrokerId(1);

const ROUNDS: u64 = 4_000;

/// Generates indexes and terms close to the node's own, where contradictions are most likely.
struct Generator {
    random: ChaCha8Rng,
    last: u64,
    term: u64,
}

impl Generator {
    fn below(&mut self, end: u64) -> u64 {
        self.random.next_u64() % end
    }

    fn index(&mut self) -> u64 {
        (self.last + 4).saturating_sub(self.below(12))
    }

    fn term(&mut self) -> u64 {
        (self.term + 2).saturating_sub(self.below(5))
    }

    fn place(&mut self) -> LogId {
        let (index, term) = (self.index(), self.term());
        LogId { index, term }
    }

    fn change(&mut self) -> Change {
        let id = BrokerId(1 + self.below(4) as u32);
        [
            Change::AddLearner(id),
            Change::AddVoter(id),
            Change::Remove(id),
        ][self.below(3) as usize]
    }

    fn entries(&mut self, after: LogId) -> Vec<Entry> {
        let mut term = after.term;
        (1..=self.below(4))
            .map(|nth| {
                term += self.below(2);
                let body = match self.below(4) {
                    0 => Body::Empty,
                    1 => Body::Change(self.change()),
                    _ => command(nth),
                };
                let index = after.index + nth;
                Entry { index, term, body }
            })
            .collect()
    }

    fn members(&mut self) -> Members {
        let mut members = Members::alone(BrokerId(1 + self.below(3) as u32));
        for _ in 0..self.below(5) {
            members.apply(self.change());
        }
        members
    }

    fn message(&mut self) -> Message {
        let place = self.place();
        let content = match self.below(13) {
            0..4 => Content::Append {
                after: place,
                commit: self.index(),
                entries: self.entries(place),
            },
            4 => Content::AppendAccepted {
                index: place.index,
                commit: self.index(),
            },
            5 => Content::AppendRejected {
                index: self.index(),
                commit: self.index(),
                hint: place,
            },
            6 => Content::Vote {
                last: place,
                commit: self.place(),
                kind: [VoteKind::PreVote, VoteKind::Vote, VoteKind::Transfer]
                    [self.below(3) as usize],
                incarnation: 0,
            },
            7 | 8 => Content::VoteResponse {
                is_pre_vote: self.below(2) == 0,
                granted: self.below(4) > 0,
                commit: self.place(),
            },
            9 => Content::Snapshot(Snapshot {
                log_id: place,
                members: self.members(),
                state: Bytes::new(),
            }),
            10 => Content::Heartbeat {
                commit: self.index(),
                sent_us: 0,
            },
            11 => Content::HeartbeatResponse { sent_us: 0 },
            _ => Content::TimeoutNow,
        };
        let term = self.term();
        Message { term, content }
    }
}

fn command(ticket: u64) -> Body {
    Body::Command {
        ticket,
        payload: Bytes::from_static(b"x"),
    }
}

/// Returns the initial state of a node with a short or empty log.
fn start(luck: &mut Generator) -> InitialState {
    let base = LogId { index: 3, term: 1 };
    if luck.below(5) == 0 {
        return InitialState {
            hard: HardState::default(),
            base: LogId::default(),
            entries: Vec::new(),
            applied: LogId::default(),
            members: Members::default(),
        };
    }
    let entries: Vec<Entry> = (4..8)
        .map(|index| Entry {
            index,
            term: index / 3,
            body: command(index),
        })
        .collect();
    let applied = entries[luck.below(3) as usize].log_id();
    let mut members = Members::alone(ME);
    for id in 2..=1 + luck.below(3) as u32 {
        members.apply(Change::AddVoter(BrokerId(id)));
    }
    InitialState {
        hard: HardState {
            term: 3,
            vote: None,
            commit: applied.index,
        },
        base,
        entries,
        applied,
        members,
    }
}

/// Creates a node whose log is the bootstrap snapshot followed by `entries`.
fn node(members: Members, entries: Vec<Entry>) -> Raft {
    let applied = LogId { index: 1, term: 1 };
    let start = InitialState {
        hard: HardState {
            term: 6,
            vote: None,
            commit: 1,
        },
        base: applied,
        entries,
        applied,
        members,
    };
    Raft::new(ME, start, Box::new(|| 0))
}

/// A sole voter becomes leader before its vote is durable, so after a crash it could lead the same
/// term again.
#[test]
fn a_sole_voter_sends_nothing_to_learners_before_its_vote_is_durable() {
    let mut members = Members::alone(ME);
    members.apply(Change::AddLearner(BrokerId(2)));
    let mut raft = node(members, Vec::new());
    raft.campaign();
    let begun = raft.work().expect("it leads");
    assert!(begun.must_write && begun.messages.is_empty() && !begun.held_messages.is_empty());
    (0..4).for_each(|_| raft.tick());
    let next = raft.work().expect("a heartbeat");
    assert!(next.messages.is_empty() && !next.held_messages.is_empty());
    raft.written(next.number);
    (0..4).for_each(|_| raft.tick());
    assert!(!raft.work().expect("a heartbeat").messages.is_empty());
}

/// The removed node rejects the vote request in an old term. Only that response shows that its vote
/// is no longer needed.
#[test]
fn a_vote_rejection_from_an_old_term_advances_the_commit_index() {
    let (other, commit) = (BrokerId(2), LogId { index: 2, term: 5 });
    let mut members = Members::alone(ME);
    members.apply(Change::AddVoter(other));
    let removal = Entry {
        index: 2,
        term: 5,
        body: Body::Change(Change::Remove(other)),
    };
    let mut raft = node(members, vec![removal]);
    let content = Content::VoteResponse {
        is_pre_vote: true,
        granted: false,
        commit,
    };
    raft.receive(other, Message { term: 5, content });
    assert_eq!(raft.work().expect("a commit").committed.len(), 1);
    assert!(raft.members().is_sole_voter(ME));
}

/// A new leader does not know the node's match index yet, so its first heartbeats carry commit
/// index 0.
#[test]
fn a_node_that_lost_entries_still_abstains_under_a_new_leader() {
    let mut members = Members::alone(ME);
    members.apply(Change::AddVoter(BrokerId(2)));
    let mut raft = node(members, Vec::new());
    for (term, commit) in [(7, 3), (8, 0)] {
        let content = Content::Heartbeat { commit, sent_us: 9 };
        raft.receive(BrokerId(2), Message { term, content });
        assert!(raft.raft_status().lost_entries, "term {term}");
    }
}

#[test]
fn no_message_causes_a_panic() {
    let (mut taken, mut led) = (0_u64, 0_u64);
    for round in 0..ROUNDS {
        let random = ChaCha8Rng::seed_from_u64(round);
        let mut luck = Generator {
            random,
            last: 0,
            term: 0,
        };
        let mut draws = ChaCha8Rng::seed_from_u64(round);
        let draw = std::sync::Mutex::new(move || draws.next_u64());
        let draw = Box::new(move || draw.lock().expect("one thread")());
        let mut raft = Raft::new(ME, start(&mut luck), draw);
        let (mut noted, mut written) = (0, 0);
        for _ in 0..80 {
            let status = raft.raft_status();
            (luck.last, luck.term) = (status.last, status.term);
            led += u64::from(status.is_leader);
            match luck.below(12) {
                0 if status.is_leader || noted == written => raft.tick(),
                1 if noted == written => raft.campaign(),
                2 | 3 if status.accepts_proposals => raft.propose(vec![Command {
                    ticket: 1,
                    payload: Bytes::new(),
                }]),
                4 => drop(raft.change(luck.change())),
                5 => raft.transfer(BrokerId(1 + luck.below(4) as u32)),
                6 | 7 => {
                    written = noted;
                    raft.written(written);
                    raft.compact(luck.index(), 2);
                }
                _ => {
                    let message = luck.message();
                    if let Some(message) = Message::decode(message.encode()) {
                        let from = BrokerId(1 + luck.below(5) as u32);
                        taken += u64::from(raft.receive(from, message));
                    }
                }
            }
            while let Some(work) = raft.work() {
                noted = work.number;
                for envelope in work.messages.into_iter().chain(work.held_messages) {
                    let message = envelope.message;
                    assert_eq!(Message::decode(message.encode()), Some(message));
                }
            }
        }
    }
    assert!(taken > ROUNDS * 10 && led > ROUNDS * 2, "{taken}, {led}");
}
