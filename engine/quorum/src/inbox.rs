//! The quorum task's event queue, which any core may write to, and the status that it publishes.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use bytes::Bytes;
use highwater_runtime::task::oneshot;
use highwater_runtime::{DiskError, Lock};
use highwater_types::BrokerId;

use crate::error::ChangeError;
use crate::members::Change;
use crate::raft_log::RaftLogWriter;
use crate::status::Status;

/// The maximum number of queued messages. Further ones are dropped, which Raft tolerates.
const MESSAGES_MAX: usize = 1024;

/// The maximum total size of queued messages; a single message may exceed it.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The events queued since the task took the previous batch.
#[derive(Default)]
pub(crate) struct Batch {
    pub written: Option<CompletedWrite>,
    pub messages: Vec<ReceivedMessage>,
    pub proposals: VecDeque<Proposal>,
    pub changes: Vec<ChangeRequest>,
    pub transfer: Option<BrokerId>,
    pub confirmations: Vec<ConfirmationRequest>,
    /// Callers waiting for the task to stop.
    pub stops: Vec<oneshot::Sender<()>>,
    message_bytes: usize,
}

/// The result of a Raft log write, which hands the writer back to the task.
pub(crate) struct CompletedWrite {
    pub raft_log: RaftLogWriter,
    pub outcome: Result<(), DiskError>,
}

/// A message from another node, not yet decoded.
pub(crate) struct ReceivedMessage {
    pub from: BrokerId,
    pub bytes: Bytes,
}

/// A caller that waits for a membership change.
pub(crate) struct ChangeRequest {
    pub change: Change,
    pub reply: oneshot::Sender<Result<(), ChangeError>>,
}

/// A caller that waits for confirmation that this node is still the leader of `term`.
pub(crate) struct ConfirmationRequest {
    pub term: u64,
    pub reply: oneshot::Sender<()>,
}

/// A state machine command that this node proposes as the leader of `term`.
pub(crate) struct Proposal {
    pub term: u64,
    pub ticket: u64,
    pub payload: Bytes,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.written.is_none()
            && self.messages.is_empty()
            && self.proposals.is_empty()
            && self.changes.is_empty()
            && self.transfer.is_none()
            && self.confirmations.is_empty()
            && self.stops.is_empty()
    }

    /// Queues a message, or drops it if the queue is full.
    pub fn add_message(&mut self, from: BrokerId, message: Bytes) {
        let bytes = self.message_bytes.saturating_add(message.len());
        let is_full = self.messages.len() >= MESSAGES_MAX || bytes > MESSAGE_BYTES_MAX;
        if !is_full || self.messages.is_empty() {
            self.message_bytes = bytes;
            self.messages.push(ReceivedMessage {
                from,
                bytes: message,
            });
        }
    }
}

/// State shared between the quorum task and other tasks. Both locks are leaf locks that are held
/// briefly, so they may be taken under any other lock.
pub(crate) struct Shared {
    inbox: Lock<Inbox>,
    status: Lock<Status>,
}

struct Inbox {
    batch: Batch,
    /// Wakes the task; set while it is waiting.
    waker: Option<Waker>,
    /// Set once the task has exited; new events are then dropped.
    is_closed: bool,
}

impl Shared {
    pub fn new() -> Self {
        Self {
            inbox: Lock::new(Inbox {
                batch: Batch::default(),
                waker: None,
                is_closed: false,
            }),
            status: Lock::default(),
        }
    }

    /// Queues an event and wakes the task. If the task has exited, `add` is dropped without being
    /// called.
    pub fn push(&self, add: impl FnOnce(&mut Batch)) {
        let mut inbox = self.inbox.lock();
        if inbox.is_closed {
            drop(inbox);
            return;
        }
        add(&mut inbox.batch);
        let waker = inbox.waker.take();
        drop(inbox);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Waits for at least one event and returns all queued events.
    pub async fn next(&self) -> Batch {
        poll_fn(|cx| {
            let mut inbox = self.inbox.lock();
            if inbox.batch.is_empty() {
                inbox.waker = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(std::mem::take(&mut inbox.batch))
        })
        .await
    }

    /// Closes the queue when the task exits, and returns the unprocessed events.
    pub fn close(&self) -> Batch {
        let mut inbox = self.inbox.lock();
        inbox.is_closed = true;
        std::mem::take(&mut inbox.batch)
    }

    pub fn status(&self) -> Status {
        self.status.lock().clone()
    }

    pub fn set_status(&self, status: Status) {
        status.check();
        *self.status.lock() = status;
    }
}
