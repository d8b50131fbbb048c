//! The in-memory state of a log's active segment.

use highwater_types::Offset;

/// The in-memory state of the active segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ActiveState {
    /// The segment's largest timestamp; -1 for none.
    pub(crate) max_timestamp: i64,
    /// The largest timestamp of its first batch; -1 for none.
    pub(crate) first_timestamp: i64,
    /// The wall-clock time of the first append; `None` while the segment is empty.
    pub(crate) first_append_ms: Option<i64>,
    /// The log end offset at the last size check (condition (a) in `roll.rs`).
    pub(crate) roll_checked: Offset,
    /// The position at which the next entry for the index store is due.
    pub(crate) stored_entry_due_at: u64,
    /// The fingerprint of the log's last batch. It ties a producer snapshot to that batch.
    /// `None` if it must be read from the log, which startup avoids because it loads the index.
    pub(crate) last_fingerprint: Option<u32>,
    /// Whether the first batch arrived compressed, if an earlier process wrote it.
    pub(crate) began_compressed: bool,
}

impl ActiveState {
    /// The state of an empty active segment that starts at `start`.
    pub(crate) fn empty(start: Offset) -> Self {
        Self {
            max_timestamp: -1,
            first_timestamp: -1,
            first_append_ms: None,
            roll_checked: start,
            stored_entry_due_at: 0,
            last_fingerprint: Some(0),
            began_compressed: false,
        }
    }
}
