//! The fault configuration of a simulated disk, and the events and counters that it reports.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

/// A latency model: called and awaited once for each operation that waits for the device.
pub type Latency = Arc<dyn Fn(DiskOp) -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync + 'static>;

/// A callback that receives every disk operation, in order.
pub type Observer = Arc<dyn Fn(&DiskEvent<'_>) + Send + Sync + 'static>;

/// An operation that waits for the device.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// A file sync.
    Sync {
        /// Dirty bytes.
        bytes: u64,
    },
    /// A directory sync.
    SyncDir,
    /// A read that misses the page cache.
    Fetch {
        /// The number of bytes to read.
        bytes: u64,
    },
}

/// A disk operation, for traces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskEvent<'a> {
    /// The call, such as `append`.
    pub op: &'static str,
    /// The path of the file or directory at the time it was opened.
    pub path: &'a str,
    /// The file position, or 0.
    pub at: u64,
    /// The byte count, or 0.
    pub len: u64,
    /// Whether it succeeded.
    pub ok: bool,
}

/// A crash point: power is lost after the operation `op` at position 0 of a path that contains
/// `file`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    /// The call, as [`DiskEvent`] names it.
    pub op: String,
    /// A substring of the path.
    pub file: String,
}

/// How a power loss tears unsynced data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tear {
    /// The device's atomic write size in bytes. Writes tear only at multiples of it.
    pub unit: u64,
    /// The probability, in percent, that an unsynced unit, file length or directory entry survives.
    pub keep_percent: u32,
}

impl Default for Tear {
    fn default() -> Self {
        Self {
            unit: 512,
            keep_percent: 50,
        }
    }
}

/// The fault configuration. The default injects no errors. Probabilities are per mille.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    /// The probability that a sync fails. The error is reported once; the page cache keeps the new
    /// bytes and marks them clean, while the disk keeps the old ones.
    pub sync_fail_permille: u32,
    /// Whether the page cache reverts to the on-disk bytes after a failed sync, as on btrfs.
    pub cache_reverts: bool,
    /// The probability that a directory sync fails.
    pub sync_dir_fail_permille: u32,
    /// The probability that a read fails.
    pub read_fail_permille: u32,
    /// The probability that a prefetch misses the page cache.
    pub cold_permille: u32,
    /// The probability that an append fails after a partial write.
    pub append_fail_permille: u32,
    /// The probability that an append triggers write-back of some dirty units.
    pub write_back_permille: u32,
    /// The disk capacity in bytes.
    pub capacity: u64,
    /// The size that the disk reports. It is independent of `capacity`, so that a few records can fill
    /// a share of it.
    pub volume_bytes: Option<u64>,
    /// Whether all writes are rejected.
    pub read_only: bool,
    /// Whether files and directories cannot be removed.
    pub fails_removals: bool,
    /// File syncs report success without writing anything. For planted bugs only.
    pub phantom_sync: bool,
    /// Directory syncs report success without writing anything. For planted bugs only.
    pub phantom_sync_dir: bool,
    /// A failed file sync loses its bytes and reports success. For planted bugs only.
    pub silent_sync_failure: bool,
    /// How write-back and power loss tear writes.
    pub tear: Tear,
}

impl Default for Faults {
    fn default() -> Self {
        Self {
            sync_fail_permille: 0,
            cache_reverts: false,
            sync_dir_fail_permille: 0,
            read_fail_permille: 0,
            cold_permille: 100,
            append_fail_permille: 0,
            write_back_permille: 100,
            capacity: u64::MAX,
            volume_bytes: None,
            read_only: false,
            fails_removals: false,
            phantom_sync: false,
            phantom_sync_dir: false,
            silent_sync_failure: false,
            tear: Tear::default(),
        }
    }
}

/// The files, open handles and views of a disk at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Files with at least one link.
    pub files: usize,
    /// Open handles.
    pub open: usize,
    /// Live views.
    pub views: usize,
}

/// Event counters since the disk was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounts {
    /// Power losses.
    pub power_losses: u64,
    /// Power losses that lost at least one unsynced byte, file length or directory entry.
    pub lossy_power_losses: u64,
    /// Syncs that failed.
    pub syncs_failed: u64,
    /// Appends rejected because the disk was full.
    pub rejected_full: u64,
    /// Page cache misses.
    pub fetches: u64,
    /// Reads that failed.
    pub reads_failed: u64,
    /// Appends that failed.
    pub appends_failed: u64,
    /// File syncs requested.
    pub syncs: u64,
}

/// The number of operations of each kind that will fail next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingFailures {
    /// File syncs, with an I/O error.
    pub syncs: u32,
    /// File syncs, with a disk-full error.
    pub full_syncs: u32,
    /// Directory syncs.
    pub dir_syncs: u32,
    /// Appends.
    pub appends: u32,
    /// Reads and views.
    pub reads: u32,
}
