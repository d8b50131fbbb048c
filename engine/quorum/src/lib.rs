//! The metadata quorum: a log replicated with Raft. Kafka: KRaft.
//!
//! ```text
//!        propose, receive, change, transfer, confirm, stop        (any core, non-blocking)
//!                                |
//!                              inbox
//!                                |
//!  Machine <-- apply, role -- the task -- messages --> Transport --> other nodes
//!                              |     |
//!                       Consensus   RaftLogWriter -- append, sync --> quorum/{number}.raft
//! ```
//! Each node runs one task, which waits for events, passes them to the consensus algorithm, and
//! performs the resulting work in order. Users of this crate implement [`Machine`], the replicated
//! state machine, and [`Transport`], which sends messages to other nodes. `docs/format/quorum.md`
//! specifies the messages and the files.
//!
//! A single node is a quorum of one: it is the leader right after startup, and a commit costs one
//! fsync.

#![forbid(unsafe_code)]

mod codec;
mod consensus;
mod entry;
mod error;
#[cfg(any(test, debug_assertions))]
pub mod fuzz;
mod inbox;
mod machine;
mod members;
mod message;
mod offline;
mod quorum;
mod raft;
mod raft_log;
mod status;
mod task;
#[cfg(test)]
mod tests;

pub use error::{ChangeError, Corruption, OpenError};
pub use machine::{Committed, Machine, Role, Transport};
pub use members::Change;
pub use offline::{RaftLogEnd, replace_raft_log, sync_raft_log};
pub use quorum::{Options, Quorum, Recovery, StartMode, bootstrap_raft_log, read_log};
pub use raft_log::{DIR_NAME, Truncation};
pub use status::{Member, Status};
