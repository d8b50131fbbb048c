//! The latency model of a simulated storage device: exponentially distributed, with device-wide
//! stalls.

use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_sim_runtime::{DiskOp, Latency, SimRng, stream};
use rand_chacha::rand_core::Rng;

use crate::exec;

/// With this mean, few fsyncs are faster than the default `broker.slow.disk.latency.ms`.
pub const VERY_SLOW_MS: u64 = 600;

/// For how long one such disk may delay the acknowledgements of a partition with a replica to spare.
pub const SLOW_DISK_LIMIT: Duration = Duration::from_secs(15);

/// The current latency of one device. Clones share the same state.
#[derive(Clone)]
pub struct Device(Arc<Lock<State>>);

struct State {
    rng: SimRng,
    /// Mean fsync latency.
    mean: Duration,
    /// No call completes before this time.
    stalled_until: Duration,
    /// The mean without a fault.
    healthy_mean: Duration,
    /// When the last operation that began during a slow-disk fault completes.
    slow_until: Duration,
    /// When the mean was last set.
    mean_since: Duration,
}

impl Device {
    /// Creates a device for the run `seed` with a mean fsync latency of `mean`.
    pub fn new(seed: u64, mean: Duration) -> Self {
        let rng = stream(seed, "disk.latency");
        Self(Arc::new(Lock::new(State {
            rng,
            mean,
            stalled_until: Duration::ZERO,
            healthy_mean: mean,
            slow_until: Duration::ZERO,
            mean_since: Duration::ZERO,
        })))
    }

    /// Sets the mean fsync latency.
    pub fn set_mean(&self, mean: Duration) {
        let mut state = self.0.lock();
        state.mean = mean;
        state.mean_since = exec::now();
    }

    /// Since when the device is so slow that its broker must detect it.
    pub fn very_slow_since(&self) -> Option<Duration> {
        let state = self.0.lock();
        let limit = Duration::from_millis(VERY_SLOW_MS).max(25 * state.healthy_mean);
        (state.mean >= limit).then_some(state.mean_since)
    }

    /// Whether an operation that a fault has slowed down is still in progress.
    pub fn has_slow_operation(&self) -> bool {
        exec::now() < self.0.lock().slow_until
    }

    /// Stalls the device: no operation completes for `duration` from now.
    pub fn stall(&self, duration: Duration) {
        self.0.lock().stalled_until = exec::now() + duration;
    }

    /// Ends any stall and sets the mean fsync latency to `mean`.
    pub fn heal(&self, mean: Duration) {
        let mut state = self.0.lock();
        state.stalled_until = Duration::ZERO;
        state.mean = mean;
    }

    /// Returns the latency hook to install in a simulated disk.
    pub fn latency(&self) -> Latency {
        let device = self.clone();
        Arc::new(move |op: DiskOp| {
            let device = device.clone();
            Box::pin(async move {
                exec::sleep(device.time(op)).await;
                loop {
                    let until = device.0.lock().stalled_until;
                    let Some(rest) = until.checked_sub(exec::now()) else {
                        return;
                    };
                    if rest.is_zero() {
                        return;
                    }
                    exec::sleep(rest).await;
                }
            })
        })
    }

    /// Draws the latency of `op`.
    fn time(&self, op: DiskOp) -> Duration {
        let mut state = self.0.lock();
        let bytes = match op {
            DiskOp::Sync { bytes } | DiskOp::Fetch { bytes } => bytes,
            DiskOp::SyncDir => 0,
        };
        // -ln(u) with u in (0, 1]; deterministic: the same operations in the same order.
        let unit = (state.rng.next_u64() >> 11) as f64 / (1_u64 << 53) as f64;
        let factor = -(1.0 - unit).ln();
        let time = state.mean.mul_f64(factor.min(20.0)) + Duration::from_nanos(bytes * 5);
        if state.mean > state.healthy_mean {
            state.slow_until = state.slow_until.max(exec::now() + time);
        }
        time
    }
}
