//! Free-space watermarks: which writes are rejected as the disk fills up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use highwater_runtime::{Disk, Runtime, error, info};

/// Below this much free space, Produce is rejected. The rest is reserved for checkpoints, metadata,
/// consumer groups and deletion.
const FREE_BYTES_MIN: u64 = 64 << 20;

/// Below this much free space, replication and offset commits stop too. The limit is lower, so that
/// followers still get the records that leaders accepted before they stopped.
const FREE_BYTES_REPLICATION_MIN: u64 = 32 << 20;

/// Above this much free space, Produce is accepted again; the gap prevents flapping.
const FREE_BYTES_RESUME: u64 = 96 << 20;

/// Free space is also checked after this many produced bytes: fast producers could otherwise use up
/// the reserve between two ticks of the scheduler.
const UNCHECKED_BYTES_MAX: usize = 8 << 20;

/// The watermarks that free disk space was below at the last check.
#[derive(Default)]
pub struct DiskSpace {
    low: AtomicBool,
    /// Shared with the partitions, whose followers read it.
    pub(crate) critical: Arc<AtomicBool>,
    unchecked_bytes: AtomicUsize,
}

impl DiskSpace {
    /// Whether Produce must be rejected.
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Whether replication and offset commits must be rejected too.
    pub fn is_critical(&self) -> bool {
        self.critical.load(Ordering::Relaxed)
    }

    /// Counts `bytes` that a producer appends, and checks the free space every few MiB.
    pub fn record_append(&self, runtime: &impl Runtime, bytes: usize) {
        if self.unchecked_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= UNCHECKED_BYTES_MAX {
            self.check(runtime);
        }
    }

    /// Compares the free space with the watermarks, and logs when Produce stops or resumes.
    pub(crate) fn check(&self, runtime: &impl Runtime) {
        self.unchecked_bytes.store(0, Ordering::Relaxed);
        // Free space is unknown: on a full disk the append itself fails.
        let Ok(free) = runtime.disk().free_bytes() else {
            return;
        };
        let limit = match self.is_critical() {
            true => FREE_BYTES_MIN,
            false => FREE_BYTES_REPLICATION_MIN,
        };
        self.critical.store(free < limit, Ordering::Relaxed);
        let limit = match self.is_low() {
            true => FREE_BYTES_RESUME,
            false => FREE_BYTES_MIN,
        };
        let is_low = free < limit;
        if self.low.swap(is_low, Ordering::Relaxed) == is_low {
            return;
        }
        // `free_bytes` counts each free inode as at most 1 MiB.
        let limits = runtime.limits();
        let (count, unit) = match limits.filter(|it| it.free_inodes < it.free_bytes >> 20) {
            Some(limits) => (limits.free_inodes, "inodes"),
            None => (free >> 20, "MiB"),
        };
        match is_low {
            true => error!(
                runtime,
                "the disk has only {count} {unit} free: rejecting produce requests until it has \
                 {}. Delete topics or records, lower retention, or enlarge the disk",
                FREE_BYTES_RESUME >> 20
            ),
            false => info!(
                runtime,
                "the disk has {count} {unit} free: accepting produce requests again"
            ),
        }
    }
}
