//! Free-space watermarks: which writes are rejected as the disk fills up.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use highwater_partition::{PackerSignal, Pressure};
use highwater_runtime::{ResourceLimits, Runtime, error, info};

/// Below this much free space, Produce is rejected. The rest is reserved for checkpoints, metadata,
/// consumer groups and deletion.
pub(crate) const FREE_BYTES_MIN: u64 = 64 << 20;

/// Below this much free space, MQTT wills and presence records wait. Clients can cause any number of
/// them, which must not stop replication.
const FREE_BYTES_WILLS_MIN: u64 = 40 << 20;
/// MQTT sessions take no new wills and subscriptions below the first limit, and no large ones below
/// the second. Publishing the stored wills and compacting need the rest.
const FREE_BYTES_SESSIONS_MIN: u64 = 48 << 20;
pub(crate) const FREE_BYTES_LARGE_SESSIONS_MIN: u64 = 128 << 20;
const LARGE_SESSION_BYTES: usize = 16 << 10;

/// A user with this many bytes of MQTT session state cannot add sessions or subscriptions below
/// [`FREE_BYTES_LARGE_HOLDERS_MIN`] of free space, so its sessions do not make Produce fail.
const LARGE_HOLDER_BYTES: usize = 1 << 20;
const FREE_BYTES_LARGE_HOLDERS_MIN: u64 = 76 << 20;

/// Below this much free space, the writes of consumer groups are rate-limited. It leaves room above
/// [`FREE_BYTES_MIN`] for the segments that are not compacted yet.
const FREE_BYTES_SCARCE: u64 = 256 << 20;
/// Below this much free space, replication and offset commits stop too. The limit is lower, so that
/// followers still get the records that leaders accepted before they stopped.
const FREE_BYTES_REPLICATION_MIN: u64 = 32 << 20;

/// Only small records of consumer groups are written below this much free space, which compaction
/// needs.
const FREE_BYTES_GROUPS_MIN: u64 = 16 << 20;
const SMALL_GROUP_RECORDS_BYTES: usize = 1 << 10;

/// Above this much free space, Produce is accepted again; the gap prevents flapping.
const FREE_BYTES_RESUME: u64 = 96 << 20;

/// Writers wait for the packer below this much free space, plus the size of its backlog.
const FREE_BYTES_PACKING_MIN: u64 = 160 << 20;
/// The smallest size at which an active segment rolls so that it can be packed.
const PACKED_ROLL_BYTES_MIN: u64 = 256 << 10;

/// Free space is also checked after this many produced bytes: fast producers could otherwise use up
/// the reserve between two ticks of the scheduler.
const UNCHECKED_BYTES_MAX: usize = 8 << 20;

/// The watermarks that free disk space was below at the last check.
#[derive(Default)]
pub struct DiskSpace {
    low: AtomicBool,
    scarce: AtomicBool,
    /// Shared with the partitions, whose followers read it.
    pub(crate) critical: Arc<AtomicBool>,
    pub(crate) packer: Arc<PackerSignal>,
    /// The plain bytes that await packing, as of the packer's last check.
    packing_backlog: AtomicU64,
    unchecked_bytes: AtomicUsize,
    /// The inodes that one roll of every local replica takes. They do not count as free.
    roll_inodes: AtomicU64,
    lacks_inodes: AtomicBool,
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

    /// Whether the writes of consumer groups must be rate-limited.
    pub(crate) fn is_scarce(&self) -> bool {
        self.scarce.load(Ordering::Relaxed)
    }

    /// Whether a user may add MQTT sessions and subscriptions. `held` returns the bytes that it has.
    pub fn admits_new_sessions(&self, runtime: &Runtime, held: impl FnOnce() -> usize) -> bool {
        !self.is_scarce()
            || held() < LARGE_HOLDER_BYTES
            || !runtime
                .disk()
                .free_bytes()
                .is_ok_and(|free| free < FREE_BYTES_LARGE_HOLDERS_MIN)
    }

    /// Whether `len` bytes of optional data can be written without getting near the watermarks.
    pub(crate) fn has_spare(runtime: &Runtime, len: u64) -> bool {
        runtime
            .disk()
            .free_bytes()
            .is_ok_and(|free| free >= FREE_BYTES_RESUME + len)
    }

    /// Whether an append that may use the reserve is accepted even if [`DiskSpace::is_low`].
    pub(crate) fn has_reserve(&self, runtime: &Runtime) -> bool {
        let free = runtime.disk().free_bytes();
        !self.lacks_inodes.load(Ordering::Relaxed)
            && free.is_ok_and(|free| free >= FREE_BYTES_WILLS_MIN)
    }

    /// Whether an MQTT session may grow by `len` bytes. If so, they are counted as an append.
    pub fn admits_session_growth(&self, runtime: &Runtime, len: usize) -> bool {
        let has = |bytes| !runtime.disk().free_bytes().is_ok_and(|free| free < bytes);
        let has_room = match len {
            LARGE_SESSION_BYTES.. => has(FREE_BYTES_LARGE_SESSIONS_MIN),
            _ => !self.is_low() || has(FREE_BYTES_SESSIONS_MIN),
        };
        if has_room {
            self.record_append(runtime, len);
        }
        has_room
    }

    /// Whether a consumer group may append `len` bytes. No byte quota applies to these.
    pub(crate) fn admits_group_records(&self, runtime: &Runtime, len: usize) -> bool {
        let needed = FREE_BYTES_GROUPS_MIN + len as u64;
        len <= SMALL_GROUP_RECORDS_BYTES
            || !self.is_critical()
            || !runtime.disk().free_bytes().is_ok_and(|free| free < needed)
    }

    /// Whether segments may roll because of their age. Unlike appends, this continues when only
    /// bytes are short, because retention can delete only sealed segments.
    pub(crate) fn allows_idle_rolls(&self) -> bool {
        !self.lacks_inodes.load(Ordering::Relaxed)
    }

    /// Sets the number of local replicas, for the next check.
    pub(crate) fn set_replica_count(&self, count: usize) {
        let inodes = count as u64 * ResourceLimits::INODES_PER_ROLL;
        self.roll_inodes.store(inodes, Ordering::Relaxed);
    }

    /// Records that `bytes` in `replica_count` replicas await packing. If space is short, returns the size
    /// at which their active segments must roll, so that these take at most a quarter of it.
    pub(crate) fn set_packing_backlog(
        &self,
        runtime: &Runtime,
        bytes: u64,
        replica_count: usize,
    ) -> Option<u64> {
        self.packing_backlog.store(bytes, Ordering::Relaxed);
        if bytes == 0 || self.packer.disk_pressure() == Pressure::Low || !self.allows_idle_rolls() {
            return None;
        }
        let spare = runtime
            .disk()
            .free_bytes()
            .ok()?
            .saturating_sub(FREE_BYTES_RESUME);
        Some((spare / 4 / replica_count as u64).max(PACKED_ROLL_BYTES_MIN))
    }

    /// Counts `bytes` that a producer or a replica fetcher appends, and checks the free space every few MiB.
    pub fn record_append(&self, runtime: &Runtime, bytes: usize) {
        if self.unchecked_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes >= UNCHECKED_BYTES_MAX {
            self.check(runtime);
        }
    }

    /// Compares the free space with the watermarks, and logs when Produce stops or resumes.
    pub(crate) fn check(&self, runtime: &Runtime) {
        self.unchecked_bytes.store(0, Ordering::Relaxed);
        // Free space is unknown: on a full disk the append itself fails.
        let Ok(free) = runtime.disk().free_bytes() else {
            return;
        };
        self.scarce
            .store(free < FREE_BYTES_SCARCE, Ordering::Relaxed);
        self.packer
            .has_room
            .store(free >= FREE_BYTES_GROUPS_MIN, Ordering::Relaxed);
        let backlog = self.packing_backlog.load(Ordering::Relaxed);
        self.packer.set_disk_pressure(match free {
            _ if free < FREE_BYTES_PACKING_MIN + backlog => Pressure::Critical,
            _ if free < FREE_BYTES_SCARCE + 4 * backlog => Pressure::High,
            _ => Pressure::Low,
        });
        let limit = if self.is_critical() {
            FREE_BYTES_MIN
        } else {
            FREE_BYTES_REPLICATION_MIN
        };
        self.critical.store(free < limit, Ordering::Relaxed);
        let limit = if self.is_low() {
            FREE_BYTES_RESUME
        } else {
            FREE_BYTES_MIN
        };
        // One free inode counts as one free MiB.
        let roll_inodes = self.roll_inodes.load(Ordering::Relaxed);
        let free_inodes = runtime.limits().map_or(u64::MAX, |it| it.free_inodes);
        let lacks_inodes = free_inodes < roll_inodes + (limit >> 20);
        self.lacks_inodes.store(lacks_inodes, Ordering::Relaxed);
        let is_low = free < limit || lacks_inodes;
        if self.low.swap(is_low, Ordering::Relaxed) == is_low {
            return;
        }
        let (count, unit, reserve) = if lacks_inodes || free_inodes <= free >> 20 {
            (free_inodes, "inodes", roll_inodes)
        } else {
            (free >> 20, "MiB", 0)
        };
        if is_low {
            error!(
                runtime,
                "the disk has only {count} {unit} free: rejecting produce requests until it has \
                 {}. Delete topics or records, lower retention, or enlarge the disk",
                (FREE_BYTES_RESUME >> 20) + reserve
            )
        } else {
            info!(
                runtime,
                "the disk has {count} {unit} free: accepting produce requests again"
            )
        }
    }
}
