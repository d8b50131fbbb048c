//! The result of log recovery, which the broker logs at startup.

use std::fmt;

use highwater_record::Corrupt;
use highwater_types::Offset;

/// A summary of the problems, truncations and rebuilds in the recovery of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Recovery was skipped because the checkpoint of a clean shutdown was valid.
    pub clean: bool,
    /// The number of bytes whose checksums were verified.
    pub scanned_bytes: u64,
    /// The number of torn or incomplete bytes truncated from the end.
    pub truncated_bytes: u64,
    /// The number of segment files dropped after the truncation point.
    pub truncated_segments: u64,
    /// The file and corruption at which the log was truncated, unless it was only a torn tail.
    pub truncated_at: Option<(String, Corrupt)>,
    /// The number of bytes rewritten because an earlier fsync of them may have failed.
    pub rewritten_bytes: u64,
    /// The disk was too full to rewrite them, or to create a new segment after a torn tail. Appends
    /// are blocked until the log is reopened with more space.
    pub no_space: bool,
    /// Sealed segments that are not served because their header is corrupt.
    pub broken_segments: Vec<String>,
    /// The number of segments with a corrupt header whose records are all still served.
    pub corrupt_headers: u64,
    /// The offset range `[from, to)` of synced records that were lost, or whose leader epochs were.
    pub missing: Option<(Offset, Offset)>,
    /// The lost tail, if the head of the log was lost too. `missing` is then the head.
    pub missing_tail: Option<(Offset, Offset)>,
    /// `partition.meta` was missing or corrupt and is being rebuilt.
    pub meta_rebuilt: bool,
    /// The leader epoch cache was rebuilt from the log.
    pub epochs_rebuilt: bool,
    /// The number of producer snapshots that were corrupt or did not match the log.
    pub snapshots_dropped: u64,
    /// The number of batches replayed to rebuild the producer state.
    pub batches_replayed: u64,
}

impl RecoveryReport {
    /// Whether the report contains something that an operator should see.
    #[must_use]
    pub fn is_notable(&self) -> bool {
        self.truncated_bytes > 0
            || self.truncated_segments > 0
            || !self.broken_segments.is_empty()
            || self.corrupt_headers > 0
            || self.missing.is_some()
            || self.meta_rebuilt
            || self.epochs_rebuilt
            || self.snapshots_dropped > 0
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.clean {
            f.write_str("clean")?;
        } else {
            write!(f, "scanned {} bytes", self.scanned_bytes)?;
        }
        if self.truncated_bytes > 0 || self.truncated_segments > 0 {
            write!(f, ", truncated {} bytes", self.truncated_bytes)?;
        }
        if self.truncated_segments > 0 {
            write!(f, " and {} later segments", self.truncated_segments)?;
        }
        if let Some((file, corrupt)) = &self.truncated_at {
            write!(f, " ({file}: {corrupt})")?;
        }
        if self.rewritten_bytes > 0 {
            write!(f, ", rewrote {} unsynced bytes", self.rewritten_bytes)?;
        }
        if self.no_space {
            f.write_str(", had no space to rewrite the unsynced bytes")?;
        }
        for file in &self.broken_segments {
            write!(f, ", {file} has a corrupt header and is not served")?;
        }
        if self.corrupt_headers > 0 {
            f.write_str(", ignored a corrupt segment header")?;
        }
        for (from, to) in self.missing.into_iter().chain(self.missing_tail) {
            write!(f, ", synced records [{from}, {to}) are missing")?;
        }
        if self.meta_rebuilt {
            f.write_str(", rebuilt partition.meta")?;
        }
        if self.epochs_rebuilt {
            f.write_str(", rebuilt the leader epoch cache from the log")?;
        }
        if self.snapshots_dropped > 0 {
            write!(f, ", dropped {} producer snapshots", self.snapshots_dropped)?;
        }
        if self.batches_replayed > 0 {
            write!(
                f,
                ", replayed {} batches for producers",
                self.batches_replayed
            )?;
        }
        Ok(())
    }
}
