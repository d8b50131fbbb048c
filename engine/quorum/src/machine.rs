//! What users of the quorum implement: the state that its log changes, and the way to other nodes.

use bytes::Bytes;
use highwater_runtime::DiskError;
use highwater_types::BrokerId;

/// The state that committed entries change; the same on every node.
///
/// The methods are short and never block. The quorum's task calls them, in order, and holds no lock
/// meanwhile. So they may take the machine's own lock and call [`crate::Quorum::propose`] under it.
pub trait Machine: Send + Sync + 'static {
    /// Applies a committed change. A process applies each change at most once, in log order.
    ///
    /// # Errors
    /// Why this node cannot read the change: a newer version proposed it. The machine's state then
    /// matches no place in the log, and the node stops taking part in the quorum.
    fn apply(&self, entry: &Committed) -> Result<(), String>;

    /// The whole state after the last applied entry, for [`Machine::restore`].
    fn snapshot(&self) -> Bytes;

    /// Replaces the state with `snapshot`, which holds every commit up to `index`. It may or may
    /// not hold this node's proposals that were not applied yet.
    ///
    /// # Errors
    /// Why this node cannot read `snapshot`. The node then stops taking part in the quorum.
    fn restore(&self, index: u64, snapshot: &Bytes) -> Result<(), String>;

    /// This node's role changed. [`Role::Leads`] comes once every entry of earlier terms is
    /// applied: from then on the machine may propose.
    fn role(&self, role: Role);

    /// Proposals of `term` from `ticket` on will never be committed: they were not appended, or a
    /// later leader replaced them. May be called more than once for a term, and always before this
    /// node leads again.
    fn dropped(&self, term: u64, ticket: u64);

    /// The disk refuses writes of the log (`Some`), or takes them again (`None`). New proposals
    /// wait meanwhile. What becomes of earlier ones is decided once the disk takes writes again.
    fn disk(&self, failure: Option<DiskError>);

    /// The last start of `node` that the state knows of; 0 if there is none.
    fn incarnation(&self, node: BrokerId) -> u64;

    /// Whether this node's disk is from before its start `incarnation`, which a newer state than
    /// this one names. Such a node does not vote.
    fn has_forgotten(&self, incarnation: u64) -> bool;
}

/// One committed change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// Its index in the log. Rises with gaps: the quorum keeps some entries to itself.
    pub index: u64,
    /// The term of the leader that proposed it.
    pub term: u64,
    /// The proposer's number for it; rises by one within a term.
    pub ticket: u64,
    /// What was proposed.
    pub payload: Bytes,
}

/// A node's role in the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// This node leads, and may propose in this term.
    Leads {
        /// The term.
        term: u64,
    },
    /// This node may not propose.
    Follows {
        /// The newest term that this node knows of.
        term: u64,
        /// The node that leads in that term, if it is known; never this node.
        leader: Option<BrokerId>,
    },
}

/// How messages reach other nodes.
pub trait Post: Send + Sync + 'static {
    /// Sends `message`; the receiver passes it to [`crate::Quorum::receive`]. Never blocks. A
    /// message may get lost, come late, twice, or after a later one.
    fn send(&self, to: BrokerId, message: Bytes);
}
