//! Small types that make up a log's in-memory state.

use highwater_types::{LeaderEpoch, Offset, SegmentNo};

/// The in-memory state of the active segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Active {
    /// The segment's largest timestamp; -1 for none.
    pub(crate) max_timestamp: i64,
    /// The largest timestamp of its first batch; -1 for none.
    pub(crate) first_timestamp: i64,
    /// The wall-clock time of the first append; `None` while the segment is empty.
    pub(crate) first_append_ms: Option<i64>,
    /// The log end offset at the last size check (condition (a) in `roll.rs`).
    pub(crate) roll_checked: Offset,
    /// The position at which the next entry for the index store is due.
    pub(crate) kv_due: u64,
    /// The fingerprint of the log's last batch. It ties a producer snapshot to that batch.
    /// `None` if it must be read from the log, which startup avoids because it loads the index.
    pub(crate) last_fingerprint: Option<u32>,
    /// The sum of `BatchHead::compression_balance` over the batches; estimated after a restart.
    pub(crate) compression_balance: i64,
}

impl Active {
    /// The state of an empty active segment that starts at `start`.
    pub(crate) fn empty(start: Offset) -> Self {
        Self {
            max_timestamp: -1,
            first_timestamp: -1,
            first_append_ms: None,
            roll_checked: start,
            kv_due: 0,
            last_fingerprint: Some(0),
            compression_balance: 0,
        }
    }
}

/// A point up to which the log is durable, with the log's state at that point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SyncPoint {
    pub(crate) segment: SegmentNo,
    pub(crate) position: u64,
    pub(crate) offset: Offset,
    pub(crate) max_timestamp: i64,
    pub(crate) first_timestamp: i64,
    pub(crate) producers_empty: bool,
    pub(crate) epoch_newest: Option<LeaderEpoch>,
}

/// Bytes or a file after the log end. They are removed only once their replacement is durable, so
/// that a power loss before then restores the old log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leftover {
    pub(crate) kind: LeftoverKind,
    /// The leftover starts with a complete batch, which a power loss could restore into the log.
    pub(crate) has_records: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeftoverKind {
    /// The bytes of segment `no` from position `len` on.
    Tail { no: SegmentNo, len: u64 },
    /// A whole segment file.
    Segment { path: String },
}

/// A deleted segment whose file has not been removed yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingDelete {
    pub(crate) path: String,
    /// The segment's start offset.
    pub(crate) start: Offset,
    /// The segment's end offset. The durable log start must reach it before the file is removed.
    pub(crate) end: Offset,
    /// The number of the next segment.
    pub(crate) next: SegmentNo,
    /// `syncs_done` must reach this value before the file is removed. Only then is the snapshot
    /// that covers the segment's producers durable.
    pub(crate) syncs: u64,
    pub(crate) due_ms: i64,
}
