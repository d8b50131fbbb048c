//! Raft log entries, snapshots and the hard state.

use bytes::Bytes;
use highwater_types::BrokerId;

use crate::members::{Change, Members};

/// The index and term of a log entry. Two logs that contain the same id are identical up to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogId {
    /// The entry's index, starting at 1; 0 denotes the position before the first entry.
    pub index: u64,
    /// The term of the leader that appended the entry.
    pub term: u64,
}

/// One entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub index: u64,
    pub term: u64,
    pub body: Body,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    /// A no-op. A new leader appends one, because committing it also commits all earlier entries.
    Empty,
    /// A state machine command.
    Command {
        /// The proposer's sequence number for the command.
        ticket: u64,
        payload: Bytes,
    },
    /// A membership change.
    Change(Change),
}

impl Entry {
    pub fn log_id(&self) -> LogId {
        LogId {
            index: self.index,
            term: self.term,
        }
    }
}

/// Raft's persistent state. Without it a node could vote twice in one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HardState {
    /// The latest term that the node has seen.
    pub term: u64,
    /// The candidate that the node voted for in that term.
    pub vote: Option<BrokerId>,
    /// The commit index: all entries up to it are committed, and later ones may be.
    pub commit: u64,
}

/// A snapshot: the state machine's state and the membership as of the entry [`Snapshot::log_id`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Snapshot {
    pub log_id: LogId,
    pub members: Members,
    /// The serialized state machine; empty at index 0.
    pub state: Bytes,
}
