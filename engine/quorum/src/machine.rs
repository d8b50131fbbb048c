//! The traits that users of the quorum implement: the state machine and the transport.

use bytes::Bytes;
use highwater_runtime::DiskError;
use highwater_types::BrokerId;

/// The replicated state machine, to which every node applies the committed entries.
///
/// The methods must be short and must not block. The quorum task calls them in order and without
/// holding a lock, so they may take the state machine's own lock and call
/// [`crate::Quorum::propose`] under it.
pub trait Machine: Send + Sync + 'static {
    /// Applies a committed command. A process applies each command at most once, in log order.
    ///
    /// # Errors
    /// A message if the command cannot be decoded because a newer version proposed it. The state
    /// then corresponds to no log index, and the node stops participating in the quorum.
    fn apply(&self, entry: &Committed) -> Result<(), String>;

    /// Serializes the full state as of the last applied entry, for [`Machine::restore`].
    fn snapshot(&self) -> Bytes;

    /// Replaces the state with `snapshot`, which covers all commits up to `index`. The snapshot may
    /// or may not include this node's outstanding proposals.
    ///
    /// # Errors
    /// A message if `snapshot` cannot be decoded. The node then stops participating in the quorum.
    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), String>;

    /// Called when this node's role changes. [`Role::Leader`] is reported once all entries of
    /// earlier terms are applied; from then on the state machine may propose.
    fn role(&self, role: Role);

    /// Called when the proposals of `term` from `ticket` onwards will never be committed: they were
    /// not appended, or a later leader overwrote them. May be called more than once per term, and
    /// is always called before this node becomes leader again.
    fn dropped(&self, term: u64, ticket: u64);

    /// Called when Raft log writes start failing (`Some`) or succeed again (`None`). New proposals
    /// are held meanwhile. The outcome of earlier ones is decided once writes succeed again.
    fn disk(&self, failure: Option<DiskError>);

    /// Returns the latest incarnation id that the state records for `node`, or 0 if there is none.
    fn incarnation(&self, node: BrokerId) -> u64;

    /// Whether this node's data directory predates its own `incarnation`, which a newer state than
    /// this one records. A node with such a stale copy does not vote.
    fn predates_incarnation(&self, incarnation: u64) -> bool;
}

/// A committed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The log index. Indexes increase with gaps, because the quorum's internal entries are not
    /// applied to the state machine.
    pub index: u64,
    /// The term of the leader that proposed the command.
    pub term: u64,
    /// The proposer's sequence number for the command; increases by one within a term.
    pub ticket: u64,
    /// The proposed bytes.
    pub payload: Bytes,
}

/// A node's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node is the leader and may propose in this term.
    Leader {
        /// The current term.
        term: u64,
    },
    /// This node may not propose.
    Follower {
        /// The latest term that this node has seen.
        term: u64,
        /// The leader of that term, if known; never this node.
        leader: Option<BrokerId>,
    },
}

/// The transport that delivers quorum messages to other nodes.
pub trait Transport: Send + Sync + 'static {
    /// Sends `message` without blocking; the receiver passes it to [`crate::Quorum::receive`].
    /// Messages may be lost, delayed, duplicated or reordered.
    fn send(&self, to: BrokerId, message: Bytes);
}
