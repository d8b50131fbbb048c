//! The findings of startup and log recovery.

use highwater_log::RecoveryReport;
use highwater_types::{TopicIdPartition, TopicPartition};

/// The findings of startup and recovery, for the operator.
#[derive(Debug, Default)]
pub struct StartReport {
    /// The data directory was created by this startup.
    pub is_new: bool,
    /// The previous run shut down cleanly, so nothing was scanned.
    pub was_clean: bool,
    /// The number of topics served.
    pub topics: usize,
    /// The number of partitions opened.
    pub partitions: usize,
    /// Bytes scanned during recovery.
    pub scanned_bytes: u64,
    /// Bytes of torn writes that were truncated; none were acknowledged at `durability=fsync`.
    pub truncated_bytes: u64,
    /// Partitions that could not be opened for a reason other than a full disk or the open-file
    /// limit.
    pub unreadable: Vec<TopicIdPartition>,
    /// Whether one of those has a file that another release wrote, and must therefore be kept.
    pub has_unknown_format: bool,
    /// Partitions whose recovery the operator should know about.
    pub notable: Vec<(TopicPartition, RecoveryReport)>,
    /// Partitions that could not be opened, and why.
    pub offline: Vec<(TopicPartition, String)>,
    /// The error, if the index store was corrupt or failed to open. Indexes are then rebuilt from
    /// the log on demand.
    pub index_rebuilt: Option<String>,
}
