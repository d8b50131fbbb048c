//! The interface to the consensus algorithm: a state machine without clock, disk or network access.
//!
//! ```text
//! tick, campaign, receive, propose, change, transfer, written --> Consensus --> work
//! ```
//! After every event the caller drains [`Consensus::work`] and performs the work in order. Writes
//! are asynchronous, and other events may arrive meanwhile. The caller reports each completed write
//! with [`Consensus::written`].

use bytes::Bytes;
use highwater_types::BrokerId;

use crate::entry::{Entry, HardState, LogId, Snapshot};
use crate::error::ChangeError;
use crate::members::{Change, Members};
use crate::message::{Envelope, Message};

/// A consensus algorithm by which a majority of nodes agrees on one log.
pub(crate) trait Consensus {
    /// Advances time by one tick. Unless this node is the leader, all its work must be durable
    /// first.
    fn tick(&mut self);

    /// Starts an election immediately if this node is a voter. All its work must be durable first.
    fn campaign(&mut self);

    /// Handles a message from another node. Returns `false` if the message was ignored, because no
    /// correct node would send it to this one or because it arrived too early.
    fn receive(&mut self, from: BrokerId, message: Message) -> bool;

    /// Appends commands to the log. Only allowed while [`RaftStatus::accepts_proposals`] is true.
    fn propose(&mut self, commands: Vec<Command>);

    /// Proposes a membership change. Returns the id of the entry whose commit completes it, or
    /// `None` if the membership already reflects `change`.
    ///
    /// # Errors
    /// [`ChangeError`]; nothing was proposed.
    fn change(&mut self, change: Change) -> Result<Option<LogId>, ChangeError>;

    /// Transfers leadership to `to` once it has caught up with the log.
    fn transfer(&mut self, to: BrokerId);

    /// Returns the next work resulting from the events so far, if any.
    fn work(&mut self) -> Option<Work>;

    /// Reports that all work up to `number` is durable.
    fn written(&mut self, number: u64);

    /// Returns the node's current role and term.
    fn raft_status(&self) -> RaftStatus;

    /// Returns the state that the node must persist.
    fn hard_state(&self) -> HardState;

    /// Returns the membership as of the last committed entry returned by [`Consensus::work`].
    fn members(&self) -> &Members;

    /// Returns the match index of `id`: the last entry known to be durable there. `None` unless
    /// this node is the leader.
    fn matched(&self, id: BrokerId) -> Option<u64>;

    /// Whether a majority of voters has persisted a commit index of at least `index`. Always false
    /// unless this node is the leader.
    fn majority_knows_commit(&self, index: u64) -> bool;

    /// Sends the latest commit index to the other nodes again.
    fn broadcast_commit(&mut self);

    /// Sends a heartbeat to the other nodes now, if this node is the leader.
    fn broadcast_heartbeat(&mut self);

    /// Returns the entries starting at index `first`.
    fn entries_from(&self, first: u64) -> Vec<Entry>;

    /// Drops the entries up to `index`, which a durable snapshot covers, from memory. Retains the
    /// newest `bytes_max` bytes of them for slightly lagging followers.
    fn compact(&mut self, index: u64, bytes_max: u64);
}

/// The recovered state from which a node starts.
pub(crate) struct InitialState {
    pub hard: HardState,
    /// The id of the entry preceding `entries`.
    pub base: LogId,
    pub entries: Vec<Entry>,
    /// The last entry applied to the state machine; `members` is the membership as of this entry.
    pub applied: LogId,
    pub members: Members,
}

/// A proposed state machine command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Command {
    pub ticket: u64,
    pub payload: Bytes,
}

/// Actions that the caller must perform, in field order. Corresponds to raft-rs's `Ready`.
#[derive(Debug, Default)]
pub(crate) struct Work {
    /// The sequence number of this work; increases with each one.
    pub number: u64,
    /// A snapshot to install: the state machine restores it, and the log restarts after it.
    pub snapshot: Option<Snapshot>,
    /// Whether a Raft log write must be durable before `held_messages` are sent.
    pub must_write: bool,
    /// The index of the first entry that was appended or replaced.
    pub changed_from: Option<u64>,
    /// Committed entries to apply to the state machine.
    pub committed: Vec<Entry>,
    /// Messages that may be sent immediately. The caller fills in the state of a snapshot message.
    pub messages: Vec<Envelope>,
    /// Messages that are held back until all work up to this one is durable.
    pub held_messages: Vec<Envelope>,
}

/// A node's role and term, as seen by the consensus algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RaftStatus {
    pub term: u64,
    pub is_leader: bool,
    /// Whether the node accepts proposals: it is the leader and no leadership transfer is in
    /// progress.
    pub accepts_proposals: bool,
    /// The current leader, if known; may be this node.
    pub leader: Option<BrokerId>,
    pub last: u64,
    /// See [`crate::Status::lost_entries`].
    pub lost_entries: bool,
}
