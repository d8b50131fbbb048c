//! The part of share groups that runs on the leader of a data partition. Source: KIP-932, ADR 46.
//!
//! ```text
//!  handlers/share --> ShareManager --> ShareSessions
//!                          |
//!                    CachedPartition --> SharePartition (pure)
//!                          ^
//!                      Persister --AccessShareState--> group coordinator
//! ```

mod acknowledgement;
mod cached_partition;
mod manager;
mod partition;
mod persister;
mod sessions;
mod spans;
mod totals;

pub(crate) use acknowledgement::{AcknowledgeError, Acknowledgements};
pub(crate) use cached_partition::{QueuedFetch, Turn};
pub(crate) use manager::{ConnectionSessions, ShareManager};
pub(crate) use partition::{AcquireLimits, Acquired, LogRead, RecordRun};
pub(crate) use sessions::{
    FINAL_EPOCH, INITIAL_EPOCH, Member, SessionChange, SessionId, SessionPartition,
    ShareSessionError,
};
pub use totals::ShareTotals;
