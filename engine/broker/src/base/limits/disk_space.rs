//! Measures the free space, and tells the broker's writers what [`Volume`] admits (ADR 53).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use highwater_partition::{PackerSignal, Pressure};
use highwater_runtime::{Lock, ResourceLimits, Runtime, Volume, WriteClass, error, info};

/// The smallest size at which an active segment rolls so that it can be packed.
const PACKED_ROLL_BYTES_MIN: u64 = 256 << 10;

/// The active segments take at most this part of the room, and packing begins when the backlog does.
const BACKLOG_DIVISOR: u64 = 4;

/// The space is measured this often while one unit of it is written.
const CHECKS_PER_UNIT: u64 = 2;

/// What the local replicas need of the volume.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    pub(crate) replica_count: u64,
    /// The plain bytes that await packing.
    pub(crate) backlog_bytes: u64,
    /// The largest segment that may be packed or compacted.
    pub(crate) pass_bytes: u64,
}

/// What the retention task has found in the local replicas.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RetentionUsage {
    /// The bytes that the replicas with a limit in bytes take now, and once they have reached it.
    pub(crate) used_bytes: u64,
    pub(crate) limit_bytes: u64,
    /// The retention budget, if its topics have records.
    pub(crate) budget_bytes: u64,
    pub(crate) has_failed_removals: bool,
}

/// The state of one broker's volume, as of the last check.
pub struct DiskSpace {
    runtime: Runtime,
    /// The first [`WriteClass`] that is stopped, as a number. All later ones are too.
    first_stopped: AtomicU8,
    /// Whether [`WriteClass::Replication`] is stopped. Shared with the partitions.
    pub(crate) critical: Arc<AtomicBool>,
    /// What the partitions share with the packer.
    pub packer: Arc<PackerSignal>,
    packs_all: AtomicBool,
    lacks_inodes: AtomicBool,
    /// Appended bytes, and the count at which the next check is due.
    appended_bytes: AtomicU64,
    check_at_bytes: AtomicU64,
    /// With `appended_bytes` at the time when it was measured.
    demand: Lock<(Demand, u64)>,
    retention: Lock<RetentionUsage>,
}

impl DiskSpace {
    pub(crate) fn new(runtime: &Runtime) -> Self {
        Self {
            runtime: runtime.clone(),
            first_stopped: AtomicU8::new(u8::MAX),
            critical: Arc::default(),
            packer: Arc::default(),
            packs_all: AtomicBool::new(false),
            lacks_inodes: AtomicBool::new(false),
            appended_bytes: AtomicU64::new(0),
            check_at_bytes: AtomicU64::new(0),
            demand: Lock::default(),
            retention: Lock::default(),
        }
    }

    /// Whether the writes of `class` were stopped at the last check. Costs no system call.
    #[inline]
    pub fn is_stopped(&self, class: WriteClass) -> bool {
        class as u8 >= self.first_stopped.load(Ordering::Relaxed)
    }

    /// Whether Produce must be rejected.
    #[inline]
    pub fn is_low(&self) -> bool {
        self.is_stopped(WriteClass::Records)
    }

    /// Whether space must be freed as early as possible, because optional writes have stopped.
    pub fn is_short(&self) -> bool {
        self.is_stopped(WriteClass::Optional)
    }

    /// Whether `len` bytes of `class` may be written now. Costs a system call.
    pub fn admits(&self, class: WriteClass, len: u64) -> bool {
        self.volume().admits(class, len)
    }

    /// Measures the volume.
    pub fn volume(&self) -> Volume {
        self.with_demand(self.runtime.disk().volume())
    }

    fn with_demand(&self, volume: Volume) -> Volume {
        let (demand, _) = *self.demand.lock();
        Volume {
            pass_bytes: demand.pass_bytes,
            roll_inodes: demand.replica_count * ResourceLimits::INODES_PER_ROLL,
            ..volume
        }
    }

    /// If the disk will be full before the replicas reach their limits in bytes: the bytes that they
    /// need at these limits, and the bytes that they can have. Costs a system call.
    pub fn retention_shortage(&self) -> Option<(u64, u64)> {
        let usage = self.retention();
        let volume = self.runtime.disk().volume();
        let available = usage
            .used_bytes
            .saturating_add(volume.room(WriteClass::Records));
        // The default budget is a share of the volume, whatever other programs use of it. So it counts
        // only against that size, or most brokers on a shared disk would have this warning.
        let usable = volume
            .total_bytes
            .unwrap_or(u64::MAX)
            .saturating_sub(volume.reserved_bytes(WriteClass::Records));
        let with_budget = usage.limit_bytes.saturating_add(usage.budget_bytes);
        [(usage.limit_bytes, available), (with_budget, usable)]
            .into_iter()
            .find(|(needed, available)| needed > available)
    }

    pub(crate) fn retention(&self) -> RetentionUsage {
        *self.retention.lock()
    }

    pub(crate) fn set_retention(&self, usage: RetentionUsage) {
        *self.retention.lock() = usage;
    }

    /// Whether the topics are packed that would otherwise stay plain, unless they forbid it.
    pub(crate) fn packs_all(&self) -> bool {
        self.packs_all.load(Ordering::Relaxed)
    }

    /// Whether segments may roll because of their age. Unlike appends, this continues when only
    /// bytes are short, because retention can delete only sealed segments.
    pub(crate) fn allows_idle_rolls(&self) -> bool {
        !self.lacks_inodes.load(Ordering::Relaxed)
    }

    /// Replaces the demand, and checks the volume.
    pub(crate) fn set_demand(&self, demand: Demand) {
        *self.demand.lock() = (demand, self.appended_bytes.load(Ordering::Relaxed));
        self.check();
    }

    /// If their space is needed: the size at which the active segments of `replica_count` replicas
    /// must roll, so that they can be packed.
    pub(crate) fn packed_roll_bytes(&self, replica_count: usize) -> Option<u64> {
        if self.packer.disk_pressure() == Pressure::Low || !self.allows_idle_rolls() {
            return None;
        }
        let room = self
            .volume()
            .without_resume_margin()
            .room(WriteClass::Records);
        let share = (room / BACKLOG_DIVISOR).checked_div(replica_count as u64)?;
        Some(share.max(PACKED_ROLL_BYTES_MIN))
    }

    /// Counts `bytes` that are appended. Fast writers could otherwise use up a reserve between two
    /// ticks of the scheduler.
    #[inline]
    pub fn record_append(&self, bytes: usize) {
        let before = self
            .appended_bytes
            .fetch_add(bytes as u64, Ordering::Relaxed);
        if before + bytes as u64 >= self.check_at_bytes.load(Ordering::Relaxed) {
            self.check();
        }
    }

    /// Measures the volume, and logs when Produce stops or resumes.
    pub(crate) fn check(&self) {
        let Ok(volume) = self
            .runtime
            .disk()
            .measure()
            .map(|volume| self.with_demand(volume))
        else {
            return;
        };
        let appended = self.appended_bytes.load(Ordering::Relaxed);
        let check_at = appended + volume.unit_bytes() / CHECKS_PER_UNIT;
        self.check_at_bytes.store(check_at, Ordering::Relaxed);

        let stopped = first_stopped(volume, |class| self.is_stopped(class));
        let rank = stopped.map_or(u8::MAX, |class| class as u8);
        let was_low = WriteClass::Records as u8 >= self.first_stopped.swap(rank, Ordering::Relaxed);
        self.critical
            .store(self.is_stopped(WriteClass::Replication), Ordering::Relaxed);
        let for_records = if was_low {
            volume.without_resume_margin()
        } else {
            volume
        };
        let lacks_inodes = for_records.free_inodes < volume.reserved_inodes(WriteClass::Records);
        self.lacks_inodes.store(lacks_inodes, Ordering::Relaxed);
        self.update_packer(volume, appended);
        if self.is_low() != was_low {
            self.log_change(volume, lacks_inodes);
        }
    }

    fn update_packer(&self, volume: Volume, appended: u64) {
        let (demand, measured_at) = *self.demand.lock();
        let room = volume.room(WriteClass::Optional);
        let margin = volume.reserved_bytes(WriteClass::Optional);
        // Later, the packed file of the largest segment might no longer fit beside it.
        let packs_all_below = demand.pass_bytes + if self.packs_all() { margin } else { 0 };
        let packs_all = room <= packs_all_below;
        self.packs_all.store(packs_all, Ordering::Relaxed);
        // The segments have grown since the packer has measured them.
        let may_be_short = room <= packs_all_below + appended.saturating_sub(measured_at);
        self.packer
            .is_stopped
            .store(self.is_stopped(WriteClass::Cleanup), Ordering::Relaxed);
        self.packer
            .set_disk_pressure(if room <= demand.backlog_bytes {
                Pressure::Critical
            } else if may_be_short || room < margin + BACKLOG_DIVISOR * demand.backlog_bytes {
                Pressure::High
            } else {
                Pressure::Low
            });
    }

    fn log_change(&self, volume: Volume, lacks_inodes: bool) {
        let (margin_bytes, margin_inodes) = volume.resume_margin();
        let (count, unit, needed) = if lacks_inodes {
            (
                volume.free_inodes,
                "inodes",
                volume.reserved_inodes(WriteClass::Records) + margin_inodes,
            )
        } else {
            let needed = volume.reserved_bytes(WriteClass::Records) + margin_bytes;
            (volume.free_bytes >> 20, "MiB", needed.div_ceil(1 << 20))
        };
        if self.is_low() {
            error!(
                self.runtime,
                "the disk has only {count} {unit} free: rejecting produce requests until it has \
                 {needed}. Delete topics or records, lower retention, or enlarge the disk"
            )
        } else {
            info!(
                self.runtime,
                "the disk has {count} {unit} free: accepting produce requests again"
            )
        }
    }
}

/// The first class that `volume` does not admit. Those that move leaderships or change ISRs resume only
/// with a margin, if they `were_stopped`.
fn first_stopped(volume: Volume, were_stopped: impl Fn(WriteClass) -> bool) -> Option<WriteClass> {
    WriteClass::ALL.into_iter().find(|class| {
        let needs_margin =
            matches!(class, WriteClass::Replication | WriteClass::Records) && were_stopped(*class);
        let volume = if needs_margin {
            volume.without_resume_margin()
        } else {
            volume
        };
        !volume.admits(*class, 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_and_replication_resume_only_with_a_margin() {
        let mut stopped = None;
        let after = [128, 127, 63, 95, 96, 31, 63, 64, 0].map(|free_mib: u64| {
            let volume = Volume {
                free_bytes: free_mib << 20,
                ..Volume::UNLIMITED
            };
            stopped = first_stopped(volume, |class| stopped.is_some_and(|first| first <= class));
            stopped
        });
        let [cleanup, replication, records, optional] = [
            WriteClass::Cleanup,
            WriteClass::Replication,
            WriteClass::Records,
            WriteClass::Optional,
        ]
        .map(Some);
        assert_eq!(
            after,
            [
                None,
                optional,
                records,
                records,
                optional,
                replication,
                replication,
                records,
                cleanup
            ]
        );
    }
}
