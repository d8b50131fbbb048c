//! Errors from opening the quorum and from membership changes.

use highwater_runtime::DiskError;
use highwater_types::BrokerId;
use thiserror::Error;

use crate::raft_log::DIR_NAME;

/// An error from opening the quorum. No existing data has been lost.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OpenError {
    /// An I/O error while reading the log or creating a new one.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another version of Highwater wrote this file: run that version.
    #[error("{path:?} has format version {version}; this version reads only {supported}")]
    OtherVersion {
        /// The file's path.
        path: String,
        /// The file's format version.
        version: u32,
        /// The format version that this build reads.
        supported: u32,
    },
    /// The file is corrupt in a way that a crash cannot explain: restore it from a backup, or
    /// remove the node from the quorum and add it again.
    #[error("{path:?} is corrupt at byte {at}: {why}")]
    Corrupt {
        /// The file's path.
        path: String,
        /// The byte position of the corruption.
        at: u64,
        /// The kind of corruption.
        why: Corruption,
    },
    /// The state machine cannot decode the snapshot or an entry of this log.
    #[error("cannot load the metadata in {DIR_NAME:?}: {why}")]
    State {
        /// The state machine's error message.
        why: String,
    },
    /// There is no log: bootstrap a new quorum, or join one.
    #[error("{DIR_NAME:?} contains no metadata log")]
    Missing,
    /// A log already exists, and creating a new one would overwrite it.
    #[error("{DIR_NAME:?} already contains a metadata log")]
    Exists,
}

/// The kind of corruption found in a Raft log file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Corruption {
    /// The file header is invalid.
    #[error("invalid file header")]
    Header,
    /// A frame that was once durable is incomplete or fails its checksum.
    #[error("a record is incomplete or fails its checksum")]
    Frame,
    /// A frame has a valid checksum, but contents that no correct node writes.
    #[error("a record has a valid checksum but invalid contents")]
    Content,
    /// A valid frame's entries do not continue the preceding ones.
    #[error("found entry {found}, expected an index of at most {expected}")]
    Order {
        /// The largest index that is valid at this position.
        expected: u64,
        /// The index that was found.
        found: u64,
    },
}

/// An error from a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ChangeError {
    /// This node is not the leader: send the request to the leader.
    #[error("only the quorum leader can change the membership")]
    NotLeader {
        /// The current leader, if known.
        leader: Option<BrokerId>,
    },
    /// Another change is in progress, or the leader was just elected: retry shortly.
    #[error("another quorum membership change is in progress")]
    Busy,
    /// The node is not a learner, or lags too far behind. Add it as a learner and retry once it has
    /// caught up: a lagging voter delays every commit.
    #[error("the node cannot become a voter yet: it has replicated {matched} of {last} entries")]
    Behind {
        /// The last index that the node is known to have.
        matched: u64,
        /// The last index of the leader's log.
        last: u64,
    },
    /// The change would leave the quorum without a voter.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// The leader cannot remove itself: the other nodes might never learn that the change was
    /// committed. Transfer leadership and retry on the new leader.
    #[error("the leader must transfer leadership before it is removed")]
    Transfer,
    /// Leadership was lost before the outcome was known: check the membership and retry.
    #[error("leadership was lost before the outcome of the change was known")]
    Undecided,
    /// This node no longer participates in the quorum.
    #[error("the quorum was stopped on this node")]
    Stopped,
}
