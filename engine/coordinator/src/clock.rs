//! The coordinator time, by which MQTT sessions, committed offsets and transactional ids expire.
//!
//! It is the sum of the monotonic intervals during which the partition had a coordinator, so no wall
//! clock affects it. A new coordinator continues at the last time in the log. It is therefore never
//! ahead of real time, and falls behind by the failover and by the time since the last checkpoint.
//! Only the session coordinator writes checkpoints. The others continue at their newest record, so
//! restarts delay their expiry only while their state does not grow.

use crate::machine::Now;

/// The bounds of the time between two checkpoints, in ms. Within them it is the coordinator's
/// uptime, so that even a broker in a crash loop records half of its running time.
const CHECKPOINT_INTERVAL_MS_MIN: u64 = 250;
const CHECKPOINT_INTERVAL_MS_MAX: u64 = 10_000;

/// Converts between this process's monotonic time and the coordinator time, both in ms.
#[derive(Debug, Default)]
pub(crate) struct CoordinatorClock {
    /// The coordinator time and the monotonic time at which the partition was loaded.
    loaded_ms: u64,
    loaded_mono_ms: u64,
    /// The coordinator time of the last checkpoint.
    pub(crate) checkpoint_ms: u64,
}

impl CoordinatorClock {
    /// Continues at `time_ms`, the last time in the log.
    pub(crate) fn resume(time_ms: u64, mono_ms: u64) -> Self {
        Self {
            loaded_ms: time_ms,
            loaded_mono_ms: mono_ms,
            checkpoint_ms: time_ms,
        }
    }

    /// Continues at the newest of the `timestamps` in the loaded state. If there is none, any time
    /// will do, and the wall clock keeps the records readable.
    pub(crate) fn resume_after(timestamps: impl Iterator<Item = i64>, now: Now) -> Self {
        let time_ms = timestamps.max().unwrap_or(now.wall_ms);
        Self::resume(time_ms.max(0).cast_unsigned(), now.mono_ms)
    }

    /// The coordinator time as a timestamp for a record.
    pub(crate) fn timestamp(&self, now: Now) -> i64 {
        self.time_ms(now.mono_ms).cast_signed()
    }

    pub(crate) fn time_ms(&self, mono_ms: u64) -> u64 {
        self.loaded_ms + mono_ms.saturating_sub(self.loaded_mono_ms)
    }

    pub(crate) fn mono_ms(&self, time_ms: u64) -> u64 {
        self.loaded_mono_ms + time_ms.saturating_sub(self.loaded_ms)
    }

    /// The coordinator time at which the next checkpoint is due, if a timer is running.
    pub(crate) fn next_checkpoint_ms(&self) -> u64 {
        let uptime_ms = self.checkpoint_ms - self.loaded_ms;
        self.checkpoint_ms + uptime_ms.clamp(CHECKPOINT_INTERVAL_MS_MIN, CHECKPOINT_INTERVAL_MS_MAX)
    }
}
