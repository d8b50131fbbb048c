//! The log cleaner: removes records that a later record with the same key supersedes (ADR 23).
//! Kafka: `Cleaner`.
//!
//! ```text
//!  plan --> map the keys of the dirty range --> for each group of segments: --> publish `clean`
//!                                               probe, rewrite, fsync, swap
//! ```
//! The work is split into steps of about 1 MiB that need no lock and may run on any thread. Files
//! are read into a buffer, not mapped, so a pass needs little memory beside its offset map. The
//! steps that need the log are in `log/compaction.rs`; the partition drives both.

mod filter;
mod offset_map;
mod pass;
mod reader;
mod writer;

use highwater_runtime::DiskError;

use crate::ReadError;

pub(crate) use filter::{ProducerWindow, Rules};
pub(crate) use offset_map::OffsetMapConfig;
pub use pass::{CleanerPass, CleanerStats, FirstTombstone, GroupRewrite, PassInput};
pub(crate) use reader::SegmentReader;
pub use writer::{RewrittenSegment, SegmentId, SegmentWriter};
pub(crate) use writer::{SUFFIX, UNSYNCED_BYTES_MAX};

/// Why a segment was not rewritten. The log is intact; segments that were swapped earlier stay.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CleanError {
    /// A segment is corrupt or unreadable. Have it repaired, then retry.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The new file could not be written. Retry later, or when there is space.
    #[error(transparent)]
    Write(DiskError),
    /// The log was truncated, repaired, reopened or closed, or an input was deleted. Start again.
    #[error("the log changed while a segment was rewritten")]
    Changed,
}
