//! Observes every message of the metadata quorum on the simulated network, and checks Raft's
//! invariants on each.
//!
//! ```text
//! peer connections --> Inbox --> run --> Invariants
//!                                  +---> faults that wait for a vote
//! ```
//! Messages and Raft logs are decoded from `docs/format/quorum.md`, without the engine's code.

mod format;
mod invariants;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::{Arc, MutexGuard};
use std::task::{Poll, Waker};

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_sim_runtime::InFlightMessage;

use self::format::{Content, DurableRaftLog, Message};
use self::invariants::{Invariants, Sender};
use crate::node::Status;
use crate::workload::Workload;

/// The kind of the peer notice that carries a quorum message.
const QUORUM_NOTICE: u8 = 4;

/// The bytes of that notice before the message: kind, id and length.
const NOTICE_HEADER_LEN: usize = 1 + 8 + 4;

/// What the simulator has seen of the quorum.
#[derive(Default)]
pub struct QuorumObserver {
    inbox: Inbox,
    leader_term: Cell<u64>,
    vote_waiters: RefCell<Vec<oneshot::Sender<u8>>>,
}

/// The messages that were sent and not checked yet. Clones share the same queue.
#[derive(Clone, Default)]
pub struct Inbox(Arc<Lock<Queue>>);

#[derive(Default)]
struct Queue {
    /// Each message with its sender and receiver.
    messages: VecDeque<(u8, u8, Message)>,
    waker: Option<Waker>,
    is_closed: bool,
}

impl QuorumObserver {
    /// The queue to which the network passes all peer messages.
    pub fn inbox(&self) -> &Inbox {
        &self.inbox
    }

    /// The highest term in which a node has sent a message as the leader.
    pub fn leader_term(&self) -> u64 {
        self.leader_term.get()
    }

    /// Resolves to the next node that requests or grants a vote. Pre-votes do not count.
    pub fn next_vote(&self) -> oneshot::Receiver<u8> {
        let (sender, receiver) = oneshot::channel();
        self.vote_waiters.borrow_mut().push(sender);
        receiver
    }
}

impl Inbox {
    /// Queues the peer message `passing` if it belongs to the quorum.
    ///
    /// # Panics
    /// If it does not have the documented format.
    pub fn add(&self, passing: &InFlightMessage<'_>) {
        if passing.message.first() != Some(&QUORUM_NOTICE) {
            return;
        }
        let message = passing.message.get(NOTICE_HEADER_LEN..);
        let message = message.and_then(Message::decode);
        let message = message.expect("quorum messages have the documented format");
        self.change(|queue| (queue.messages).push_back((passing.from, passing.to, message)));
    }

    /// Ends [`run`], which would otherwise keep the whole run in memory.
    pub fn close(&self) {
        self.change(|queue| queue.is_closed = true);
    }

    fn change(&self, change: impl FnOnce(&mut Queue)) {
        let mut queue = self.lock();
        change(&mut queue);
        if let Some(waker) = queue.waker.take() {
            waker.wake();
        }
    }

    async fn next(&self) -> Option<(u8, u8, Message)> {
        poll_fn(|cx| {
            let mut queue = self.lock();
            if queue.messages.is_empty() && !queue.is_closed {
                queue.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(queue.messages.pop_front())
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock()
    }
}

/// Checks each message right after it was sent, until the inbox is closed.
pub async fn run(workload: Rc<Workload>) {
    let (cluster, mut invariants) = (&workload.cluster, Invariants::default());
    let observer = cluster.quorum();
    while let Some((from, to, message)) = observer.inbox.next().await {
        if workload.first_violation().is_some() {
            continue;
        }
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
            workload.log("quorum", format!("node {from} {event}"));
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
        let mut checked = invariants.check(sender, to, &message, &workload.exemptions);
        // The disk of a node that has just gone down may have been replaced or corrupted already.
        if checked.is_ok() && node.status() != Status::Down {
            checked =
                invariants.check_durable(sender, to, &message, raft_log, &workload.exemptions);
        }
        if let Err(failure) = checked {
            workload.fail(failure);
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
                    workload.marks.add("workload.contested-election");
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
