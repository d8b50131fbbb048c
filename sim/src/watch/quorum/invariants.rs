//! Raft's safety invariants, checked on the messages that the nodes send and across their restarts.
//!
//! Source: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm", figures 2
//! and 3.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::quorum::format::{Content, DurableRaftLog, Message};
use crate::exec;
use crate::exemption::{Exemption, Exemptions};
use crate::history::Failure;

const ONE_VOTE: &str = "one vote per term: a quorum node votes at most once in a term";
const ONE_LEADER: &str = "election safety: a term of the quorum has at most one leader";
const MONOTONIC: &str = "term monotonicity: a quorum node never forgets its term or its vote";
const DURABLE_VOTE: &str = "durable votes: a quorum node fsyncs its term and vote before it sends";
const DURABLE_APPEND: &str = "durable appends: a quorum node acknowledges only fsynced entries";
const COMMITTED: &str = "leader completeness: a committed entry of the quorum never changes";

/// The process that sent a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sender {
    pub node: u8,
    pub incarnation: u64,
    /// Increases whenever the node's disk is replaced or restored from a copy.
    pub disk: u32,
}

/// Everything that the nodes have stated in their messages so far.
#[derive(Default)]
pub struct Invariants {
    /// The votes, by term and voter.
    votes: BTreeMap<(u64, u8), Vote>,
    leaders: BTreeMap<u64, Leader>,
    /// The term of each committed entry and the term of the first leader that announced the commit,
    /// by index.
    committed: BTreeMap<u64, (u64, u64)>,
    /// The last term on each link, with the sender's disk. Only one link delivers in order.
    link_terms: BTreeMap<(u8, u8), (u64, u32)>,
    /// The last Raft log that was read from each node's disk.
    raft_logs: BTreeMap<u8, (Sender, DurableRaftLog)>,
}

struct Vote {
    candidate: u8,
    disk: u32,
    at: Duration,
}

struct Leader {
    node: u8,
    /// The terms of the entries that it has sent, by index.
    log: BTreeMap<u64, u64>,
    commit: u64,
}

impl Invariants {
    /// Checks `message` against the earlier messages of all nodes.
    ///
    /// # Errors
    /// The violated invariant.
    pub fn check(
        &mut self,
        from: Sender,
        to: u8,
        message: &Message,
        exemptions: &Exemptions,
    ) -> Result<(), Failure> {
        let Some(term) = message.sender_term() else {
            return Ok(());
        };
        let Sender { node, disk, .. } = from;
        if let Some((before, old_disk)) = self.link_terms.insert((node, to), (term, disk))
            && term < before
            && !exemptions.excuses(Exemption::QuorumDiskLost, old_disk != disk)
        {
            let what = format!("broker {node} is in term {term}, after term {before}");
            return Err(Failure::safety(MONOTONIC, what));
        }
        if message.is_from_leader() {
            self.check_leader(node, message)?;
        }
        let Some(candidate) = vote_of(node, to, message) else {
            return Ok(());
        };
        let at = exec::now();
        let vote = self.votes.entry((term, node)).or_insert(Vote {
            candidate,
            disk,
            at,
        });
        if vote.candidate == candidate
            || exemptions.excuses(Exemption::QuorumDiskLost, vote.disk != disk)
        {
            return Ok(());
        }
        let first = vote.candidate;
        let what =
            format!("broker {node} voted for {first} and then for {candidate} in term {term}");
        Err(Failure::safety(ONE_VOTE, what).since(vote.at))
    }

    /// Whether `term` has more than one candidate.
    pub fn is_contested(&self, term: u64) -> bool {
        let votes = self.votes.range((term, 0)..=(term, u8::MAX));
        let candidates: BTreeSet<u8> = votes.map(|(_, vote)| vote.candidate).collect();
        candidates.len() > 1
    }

    fn check_leader(&mut self, node: u8, message: &Message) -> Result<(), Failure> {
        let term = message.term;
        let leader = self.leaders.entry(term).or_insert_with(|| Leader {
            node,
            log: BTreeMap::new(),
            commit: 0,
        });
        if leader.node != node {
            let what = format!(
                "brokers {} and {node} both lead in term {term}",
                leader.node
            );
            return Err(Failure::safety(ONE_LEADER, what));
        }
        let Content::Append {
            after,
            terms,
            commit,
        } = &message.content
        else {
            return Ok(());
        };
        leader.log.extend((*after..).zip(terms.iter().copied()));
        let first = leader.commit.min(*after);
        leader.commit = leader.commit.max(*commit);
        for (index, entry) in leader.log.range(first..) {
            let is_committed = *index <= leader.commit;
            match self.committed.get(index) {
                // A deposed leader may still send entries that a later one has replaced.
                Some((known, by)) if known != entry && (is_committed || term >= *by) => {
                    let what = format!(
                        "entry {index} of term {known} was committed in term {by}, but broker \
                         {node} leads term {term} with an entry of term {entry} at that index"
                    );
                    return Err(Failure::safety(COMMITTED, what));
                }
                None if is_committed => drop(self.committed.insert(*index, (*entry, term))),
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that the sender's disk would keep what `message` states through a power loss.
    /// `durable` reads the part of its Raft log that would survive.
    ///
    /// # Errors
    /// The violated invariant.
    pub fn check_durable(
        &mut self,
        from: Sender,
        to: u8,
        message: &Message,
        durable: impl FnOnce() -> DurableRaftLog,
        exemptions: &Exemptions,
    ) -> Result<(), Failure> {
        let known = self.raft_logs.get(&from.node);
        // The disk is read only for a new process, or for a statement that is not known to hold.
        if known.is_some_and(|(sender, raft_log)| {
            *sender == from
                && self
                    .check_raft_log(from.node, to, message, raft_log)
                    .is_ok()
        }) {
            return Ok(());
        }
        let raft_log = durable();
        if let Some((sender, before)) = known {
            let has_lost_vote = before.vote.is_some() && raft_log.vote != before.vote;
            if (raft_log.term < before.term || raft_log.term == before.term && has_lost_vote)
                && !exemptions.excuses(Exemption::QuorumDiskLost, sender.disk != from.disk)
            {
                let (node, now, before) = (from.node, hard_state(&raft_log), hard_state(before));
                let what = format!("the Raft log of broker {node} has {now}, after {before}");
                return Err(Failure::safety(MONOTONIC, what));
            }
        }
        self.check_raft_log(from.node, to, message, &raft_log)?;
        self.raft_logs.insert(from.node, (from, raft_log));
        Ok(())
    }

    fn check_raft_log(
        &self,
        node: u8,
        to: u8,
        message: &Message,
        raft_log: &DurableRaftLog,
    ) -> Result<(), Failure> {
        // A message may wait in a send queue while its sender moves on to a later term.
        let Some(term) = message.sender_term().filter(|term| *term >= raft_log.term) else {
            return Ok(());
        };
        let vote = vote_of(node, to, message);
        if raft_log.term < term || vote.is_some() && raft_log.vote != vote {
            let did = match vote {
                Some(candidate) => format!("voted for broker {candidate}"),
                None => "sent a message".to_owned(),
            };
            let has = hard_state(raft_log);
            let what = format!("broker {node} {did} in term {term}, but has fsynced only {has}");
            return Err(Failure::safety(DURABLE_VOTE, what));
        }
        let Content::AppendAccepted { index } = message.content else {
            return Ok(());
        };
        let sent = self.leaders.get(&term).and_then(|one| one.log.get(&index));
        let has = match raft_log.term_at(index) {
            _ if raft_log.last() < index => format!("only the entries up to {}", raft_log.last()),
            Some(own) if sent.is_some_and(|sent| *sent != own) => {
                format!("another entry at that index, of term {own}")
            }
            _ => return Ok(()),
        };
        let what = format!(
            "broker {node} acknowledged entry {index} in term {term}, but has fsynced {has}"
        );
        Err(Failure::safety(DURABLE_APPEND, what))
    }
}

/// The candidate that `node` has voted for, if its `message` to `to` shows that.
fn vote_of(node: u8, to: u8, message: &Message) -> Option<u8> {
    match message.content {
        Content::VoteGranted => Some(to),
        Content::VoteRequest => Some(node),
        _ => message.is_from_leader().then_some(node),
    }
}

fn hard_state(raft_log: &DurableRaftLog) -> String {
    match raft_log.vote {
        Some(vote) => format!("term {} with a vote for broker {vote}", raft_log.term),
        None => format!("term {} without a vote", raft_log.term),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A message's sender, the sender's disk, its receiver, its term and its content.
    type Sent = (u8, u32, u8, u64, Content);

    /// Checks `messages`, each from a new incarnation, and returns the violated property.
    fn violation(messages: Vec<Sent>) -> Option<String> {
        exec::run(1, Duration::from_secs(1), async {
            let (mut invariants, exemptions) = (Invariants::default(), Exemptions::default());
            let check = |(incarnation, (node, disk, to, term, content)): (u64, Sent)| {
                let from = Sender {
                    node,
                    incarnation,
                    disk,
                };
                let checked = invariants.check(from, to, &Message { term, content }, &exemptions);
                checked.err().map(|failure| failure.property)
            };
            (1_u64..).zip(messages).find_map(check)
        })
    }

    fn append(terms: &[u64], commit: u64) -> Content {
        Content::Append {
            after: 1,
            terms: terms.to_vec(),
            commit,
        }
    }

    #[test]
    fn a_second_vote_is_excused_only_by_the_loss_of_the_disk() {
        let votes = |disk| {
            let first = (1, 0, 2, 5, Content::VoteGranted);
            violation(vec![first, (1, disk, 3, 5, Content::VoteRequest)])
        };
        assert_eq!(votes(0).as_deref(), Some(ONE_VOTE));
        assert_eq!(votes(1), None);
    }

    #[test]
    fn a_second_leader_is_never_excused() {
        let leader = |node: u8| (node, node.into(), 3, 5, Content::FromLeader);
        let found = violation(vec![leader(1), leader(2)]);
        assert_eq!(found.as_deref(), Some(ONE_LEADER));
    }

    #[test]
    fn only_a_deposed_leader_may_lack_a_committed_entry() {
        let lacks = |term| {
            let committed = (1, 0, 3, 5, append(&[1, 5], 2));
            violation(vec![committed, (2, 0, 3, term, append(&[1, term], 1))])
        };
        assert_eq!(lacks(4), None);
        assert_eq!(lacks(6).as_deref(), Some(COMMITTED));
    }
}
