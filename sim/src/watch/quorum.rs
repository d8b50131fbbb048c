//! Checks Raft's invariants on every message of the metadata quorum.

pub(crate) mod invariants;

use std::rc::Rc;

use self::invariants::{Invariants, Sender};
use crate::cluster::Status;
use crate::cluster::quorum::format::{Content, DurableRaftLog};
use crate::run::Run;

/// Checks each message right after it was sent, until the inbox is closed.
pub async fn run(run: Rc<Run>) {
    let cluster = &run.cluster;
    let mut by_cluster = std::collections::BTreeMap::<u32, Invariants>::new();
    let observer = cluster.quorum();
    while let Some((from, to, message)) = observer.inbox().next().await {
        if run.first_violation().is_some() {
            continue;
        }
        let invariants = by_cluster.entry(cluster.restores()).or_default();
        let term = message.term;
        let event = match message.content {
            Content::VoteRequest => Some(format!("asks node {to} for its vote in term {term}")),
            Content::VoteGranted => Some(format!("votes for node {to} in term {term}")),
            _ if message.is_from_leader() && term > observer.leader_term.get() => {
                Some(format!("is the leader of term {term}"))
            }
            _ => None,
        };
        if let Some(event) = event {
            run.log("quorum", format!("node {from} {event}"));
        }
        let node = cluster.node(from);
        let sender = Sender {
            node: from,
            incarnation: node.incarnation(),
            disk: node.disk_number(),
        };
        let raft_log = || {
            let raft_log = (node.disk()).peek_last_durable("quorum", ".raft", DurableRaftLog::read);
            raft_log.unwrap_or_default()
        };
        let mut checked = invariants.check(sender, to, &message, &run.exemptions);
        // The disk of a node that has just gone down may have been replaced or corrupted already.
        if checked.is_ok() && node.status() != Status::Down {
            checked = invariants.check_durable(sender, to, &message, raft_log, &run.exemptions);
        }
        if let Err(failure) = checked {
            run.fail(failure);
        }
        if message.is_from_leader() {
            let term = observer.leader_term.get().max(term);
            observer.leader_term.set(term);
        }
        match message.content {
            // A leader announces each commit at once, so this samples nearly every metadata state.
            Content::Append { .. } => drop(cluster.latest_metadata()),
            Content::VoteRequest | Content::VoteGranted => {
                if invariants.is_contested(message.term) {
                    run.marks.add("workload.contested-election");
                }
                for waiter in observer.vote_waiters.take() {
                    // The fault may have ended.
                    let _ = waiter.send(from);
                }
            }
            _ => {}
        }
    }
}
