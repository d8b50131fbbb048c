//! The queue of appends that are not durable yet, with the state change that each will cause.
//!
//! Clients see the state that a replay of the durable log would produce: an append takes effect
//! only once it is durable. Only group membership changes immediately, which in a consumer group
//! includes the assignments; there, the responses wait instead.

use std::collections::VecDeque;
use std::sync::Arc;

use highwater_types::{EndTransaction, ProducerId};

use crate::groups::{AppendId, Committed, GroupError, GroupValue, JoinResponse, Token};

/// The state change that an append causes once it is durable, and the request that it completes.
#[derive(Debug)]
pub(crate) enum Change {
    /// Offsets are committed.
    Commit {
        /// `None` for the release of copied offsets.
        token: Option<Token>,
        group: Arc<str>,
        /// The producer, if the offsets wait for the end of its transaction.
        transaction: Option<ProducerId>,
        offsets: Vec<(Arc<str>, u32, Committed)>,
        results: Vec<Result<(), GroupError>>,
    },
    /// The leader's assignment takes effect.
    Assign {
        group: Arc<str>,
        generation: i32,
        value: GroupValue,
    },
    /// A static member gets a new member id.
    Replace {
        group: Arc<str>,
        token: Token,
        response: JoinResponse,
        value: GroupValue,
    },
    /// A group has become empty.
    Empty { group: Arc<str>, value: GroupValue },
    /// A batch of a consumer group is written; its [`crate::groups::consumer::GroupWriter`] has the
    /// details.
    Consumer { group: Arc<str> },
    /// A group and its offsets are deleted.
    DeleteGroup {
        token: Option<Token>,
        group: Arc<str>,
    },
    /// Offsets are deleted.
    DropOffsets {
        group: Arc<str>,
        keys: Vec<(Arc<str>, u32)>,
        response: Option<(Token, Vec<Result<(), GroupError>>)>,
    },
    /// A transaction ends, in all groups.
    EndTransaction { token: Token, end: EndTransaction },
}

impl Change {
    /// Returns the affected group, if any.
    pub(crate) fn group(&self) -> Option<&Arc<str>> {
        match self {
            Self::Commit { group, .. }
            | Self::Assign { group, .. }
            | Self::Replace { group, .. }
            | Self::Empty { group, .. }
            | Self::Consumer { group }
            | Self::DeleteGroup { group, .. }
            | Self::DropOffsets { group, .. } => Some(group),
            Self::EndTransaction { .. } => None,
        }
    }
}

/// One append that is not durable yet.
#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) id: AppendId,
    pub(crate) change: Change,
}

/// The appends that are not durable yet.
#[derive(Debug, Default)]
pub(crate) struct PendingLog {
    next: u64,
    queue: VecDeque<Pending>,
}

impl PendingLog {
    /// Queues an append and returns its id.
    pub(crate) fn push(&mut self, change: Change) -> AppendId {
        let id = AppendId(self.next);
        self.next += 1;
        self.queue.push_back(Pending { id, change });
        id
    }

    /// Removes the oldest append if it is not newer than `up_to`.
    pub(crate) fn durable(&mut self, up_to: AppendId) -> Option<Pending> {
        self.queue.pop_front_if(|pending| pending.id <= up_to)
    }

    /// Removes the failed append `id`; returns `None` if it is not queued.
    pub(crate) fn remove(&mut self, id: AppendId) -> Option<Pending> {
        let at = self.queue.iter().rposition(|pending| pending.id == id)?;
        self.queue.remove(at)
    }

    /// Removes all pending appends.
    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Pending> {
        std::mem::take(&mut self.queue).into_iter()
    }

    /// Iterates over the pending appends, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Pending> {
        self.queue.iter()
    }
}
