//! Observes every message of the metadata quorum on the simulated network.
//!
//! Messages and Raft logs are decoded from `docs/format/quorum.md`, without the engine's code.

pub(crate) mod format;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, MutexGuard};
use std::task::{Poll, Waker};

use highwater_runtime::Lock;
use highwater_runtime::task::oneshot;
use highwater_sim_runtime::InFlightMessage;

use self::format::Message;

/// The kind of the peer notice that carries a quorum message.
const QUORUM_NOTICE: u8 = 4;

/// The bytes of that notice before the message: kind, id and length.
const NOTICE_HEADER_LEN: usize = 1 + 8 + 4;

/// What the simulator has seen of the quorum.
#[derive(Default)]
pub struct QuorumObserver {
    inbox: Inbox,
    pub(crate) leader_term: Cell<u64>,
    pub(crate) vote_waiters: RefCell<Vec<oneshot::Sender<u8>>>,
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

    /// Ends the checker, which would otherwise keep the whole run in memory.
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

    pub(crate) async fn next(&self) -> Option<(u8, u8, Message)> {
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
