//! Keeps plain segments from filling a disk: they are packed early, and then their writers wait (ADR 48).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use highwater_runtime::task::{Notify, timeout};
use highwater_runtime::{Runtime, interval};
use highwater_types::{BrokerId, Offset, ReplicaPosition, TopicId, TopicIdPartition};

use crate::replica_state::ReplicaState;
use crate::role::Role;
use crate::{Partition, ReadySet};

/// How urgently the space of the plain segments is needed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Segments are packed after `segment.compression.delay.ms`.
    #[default]
    Low,
    /// They are packed at once.
    High,
    /// In addition, their writers wait for that.
    Critical,
}

/// What all partitions of a broker share with its packer.
#[derive(Debug, Default)]
pub struct PackerSignal {
    /// Wakes the packer.
    pub wakeup: Arc<ReadySet>,
    /// Notified when the packer has finished a segment, or has failed to.
    progress: Notify,
    /// Whether the disk has no space even for packing and compaction.
    pub is_stopped: AtomicBool,
    disk_pressure: AtomicU8,
}

impl PackerSignal {
    /// Completes when a writer should check [`Partition::awaits_packer`] again: after the packer's next
    /// segment, or after [`interval::POLL`], because deleting segments can end the wait too.
    pub async fn await_progress(&self, runtime: &Runtime) {
        timeout(runtime, interval::POLL, self.progress.notified()).await;
    }

    /// The pressure that follows from the free disk space.
    pub fn disk_pressure(&self) -> Pressure {
        [Pressure::Low, Pressure::High, Pressure::Critical]
            [usize::from(self.disk_pressure.load(Ordering::Relaxed))]
    }

    /// Sets [`PackerSignal::disk_pressure`].
    pub fn set_disk_pressure(&self, pressure: Pressure) {
        self.disk_pressure.store(pressure as u8, Ordering::Relaxed);
        if pressure > Pressure::Low {
            self.wakeup.notify(TopicIdPartition::new(TopicId::NONE, 0));
        }
    }
}

#[derive(Default)]
pub(crate) struct PackingState {
    retention_pressure: Pressure,
    /// Outside the ISR, the replica waits for the segments that are due at this wall-clock time. If later
    /// ones delayed it, it would never catch up with producers that are faster than the packer.
    pub(crate) copy_time_ms: Option<i64>,
    /// The last attempt failed. Nothing waits for the next one.
    pub(crate) has_failed: bool,
}

/// Packing: back pressure.
impl Partition {
    /// Sets the pressure that follows from the retention budget or `retention.bytes`.
    pub fn set_retention_pressure(&self, pressure: Pressure) {
        let mut state = self.lock();
        state.packing.retention_pressure = pressure;
        if pressure > Pressure::Low {
            state.wake_packer(state.offsets.high_watermark, i64::MAX);
        }
    }

    /// Sets [`highwater_log::PackingConfig::is_space_short`].
    pub fn set_space_short(&self, is_short: bool) {
        let log = &mut self.lock().log;
        if log.config().packing.is_space_short != is_short {
            let mut config = log.config().clone();
            config.packing.is_space_short = is_short;
            log.reconfigure(config);
        }
    }

    /// Whether the segments that await packing will be packed: the disk is not full, and works.
    #[must_use]
    pub fn can_pack(&self) -> bool {
        self.lock().can_pack()
    }

    /// Whether producers or the replica fetcher should wait, because space is short or because this
    /// replica is copying segments that the others have packed already.
    #[must_use]
    pub fn awaits_packer(&self) -> bool {
        let mut state = self.lock();
        // The leader's producers write at the speed of its packer while the retention budget is used
        // up. A replica that waited for its own packer too would stay behind by the same distance.
        let pressure = if state.is_in_sync {
            state.pressure()
        } else {
            state.config.packer.disk_pressure()
        };
        let now_ms = match pressure {
            Pressure::Critical => i64::MAX,
            _ if !state.is_in_sync => {
                // The leader may have packed segments early, so a new replica packs all that exist.
                let is_new = state.log.start() == state.log.end();
                let wall_ms = self.runtime.wall_ms();
                let ahead_ms = wall_ms.saturating_add_unsigned(state.log.config().packing.delay_ms);
                let first_ms = if is_new { ahead_ms } else { wall_ms };
                // After the clock has moved back, later segments must not count as older than the copy.
                let time_ms = state.packing.copy_time_ms.unwrap_or(first_ms).min(ahead_ms);
                *state.packing.copy_time_ms.insert(time_ms)
            }
            _ => return false,
        };
        let must_wait = state.wake_packer(state.offsets.high_watermark, now_ms);
        if must_wait {
            self.runtime.mark("packed.awaited");
        }
        must_wait
    }

    /// Whether `follower` is outside the ISR, and is writing a plain copy of a segment that this leader has packed.
    #[must_use]
    pub fn is_copying_packed_segment(
        &self,
        follower: BrokerId,
        position: &ReplicaPosition,
    ) -> bool {
        let state = self.lock();
        matches!(&state.role, Role::Leading(leader) if leader.maximal_isr().all(|id| id != follower))
            && state
                .log
                .segments()
                .find(|segment| segment.end > position.segment_start)
                .is_some_and(|segment| segment.packed_bytes.is_some())
    }

    /// Waits until the segments below `end` that compaction or a repair has unpacked are packed again,
    /// or cannot be.
    pub async fn await_packed(&self, end: Offset) {
        let must_wait = || {
            let state = self.lock();
            state.wake_packer(end.min(state.offsets.high_watermark), state.packing_time())
        };
        let packer = Arc::clone(&self.lock().config.packer);
        while must_wait() {
            packer.await_progress(&self.runtime).await;
        }
    }
}

impl ReplicaState {
    /// Records the result of an attempt to pack a segment, and wakes the writers that wait for it.
    pub(crate) fn finish_packing(&mut self, has_failed: bool) {
        self.packing.has_failed = has_failed;
        self.config.packer.progress.notify_all();
        if self.refetch_at.is_some() {
            self.notify_subscribers();
        }
    }

    /// The wall-clock time by which `segment.compression.delay.ms` is judged.
    pub(crate) fn packing_time(&self) -> i64 {
        match self.pressure() {
            Pressure::Low => self
                .runtime
                .wall_ms()
                .max(self.packing.copy_time_ms.unwrap_or(i64::MIN)),
            Pressure::High | Pressure::Critical => i64::MAX,
        }
    }

    /// Returns whether the packer has a backlog below `end`, and wakes it if so.
    fn wake_packer(&self, end: Offset, now_ms: i64) -> bool {
        let has_backlog = self.can_pack() && self.log.local().packing().has_backlog(end, now_ms);
        if has_backlog {
            self.config.packer.wakeup.notify(self.key);
        }
        has_backlog
    }

    pub(crate) fn can_pack(&self) -> bool {
        !self.packing.has_failed && self.check_may_rewrite().is_ok()
    }

    pub(crate) fn pressure(&self) -> Pressure {
        self.packing
            .retention_pressure
            .max(self.config.packer.disk_pressure())
    }
}
