//! The findings of startup and log recovery.

use highwater_log::{LogError, RecoveryReport};
use highwater_runtime::DiskErrorKind;
use highwater_types::{TopicIdPartition, TopicPartition};

/// The findings of startup and recovery, for the operator.
///
/// Invariant: an unreadable partition is offline, and one with an unknown format is unreadable.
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
    pub notable: Vec<RecoveredPartition>,
    /// Partitions that could not be opened, and why.
    pub offline: Vec<OfflinePartition>,
    /// The error, if the index store was corrupt or failed to open. Indexes are then rebuilt from
    /// the log on demand.
    pub index_rebuilt: Option<String>,
}

/// A partition whose log was changed by recovery, or has lost records.
#[derive(Debug)]
pub struct RecoveredPartition {
    /// The topic name and partition index.
    pub name: TopicPartition,
    /// The findings of the log's recovery.
    pub recovery: RecoveryReport,
}

/// A partition whose log could not be opened. The broker retries it periodically.
#[derive(Debug, PartialEq, Eq)]
pub struct OfflinePartition {
    /// The topic name and partition index.
    pub name: TopicPartition,
    /// The error, for the operator.
    pub reason: String,
}

impl StartReport {
    pub(super) fn add_notable(&mut self, name: &TopicPartition, recovery: &RecoveryReport) {
        self.notable.push(RecoveredPartition {
            name: name.clone(),
            recovery: recovery.clone(),
        });
    }

    /// Records that opening the log of `key` failed with `error`.
    pub(super) fn add_offline(
        &mut self,
        key: TopicIdPartition,
        name: TopicPartition,
        error: &LogError,
    ) {
        let disk_error = match error {
            LogError::Disk(error) => Some(&error.kind),
            _ => None,
        };
        // Neither of these errors implies that the data on disk is unreadable.
        if !matches!(
            disk_error,
            Some(DiskErrorKind::Full | DiskErrorKind::FileLimit)
        ) {
            self.unreadable.push(key);
        }
        self.has_unknown_format |= disk_error == Some(&DiskErrorKind::UnknownFormat);
        let reason = error.to_string();
        self.offline.push(OfflinePartition { name, reason });
        self.check();
    }

    fn check(&self) {
        let (unreadable, offline) = (self.unreadable.len(), self.offline.len());
        assert!(
            unreadable <= offline,
            "{unreadable} partitions are unreadable, but only {offline} are offline"
        );
        assert!(
            !self.has_unknown_format || unreadable > 0,
            "a log has an unknown format, but none of {offline} offline partitions is unreadable"
        );
    }
}
