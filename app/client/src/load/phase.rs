//! Runs the threads of one measurement, and counts their progress.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::Histogram;

/// The state that the threads of one measurement share.
pub struct Phase {
    /// The end of the warm-up, which schedules and durations count from.
    pub start: Instant,
    requests: AtomicU64,
    records: AtomicU64,
    bytes: AtomicU64,
    is_stopped: AtomicBool,
}

/// What all threads have completed, including the warm-up.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    /// Calls of [`Phase::count`].
    pub requests: u64,
    /// Records acknowledged or received.
    pub records: u64,
    /// The bytes of these records.
    pub bytes: u64,
}

impl Phase {
    /// A measurement that starts `warmup` from now.
    #[must_use]
    pub fn after(warmup: Duration) -> Self {
        Self {
            start: Instant::now() + warmup,
            requests: AtomicU64::new(0),
            records: AtomicU64::new(0),
            bytes: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        }
    }

    /// Runs each worker on a thread of its own, and `watch` on this one. The argument of `watch`
    /// tells whether all workers have finished. Returns the results of both, the workers' in order.
    ///
    /// # Errors
    /// The error of a worker, which also stops the phase.
    pub fn run<T: Send, E: Send, W>(
        &self,
        workers: impl IntoIterator<Item = impl FnOnce(&Self) -> Result<T, E> + Send>,
        watch: impl FnOnce(&dyn Fn() -> bool) -> W,
    ) -> Result<(Vec<T>, W), E> {
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for worker in workers {
                threads.push(scope.spawn(move || worker(self).inspect_err(|_| self.stop())));
            }
            let watched = watch(&|| threads.iter().all(|it| it.is_finished()));
            let joined = threads.into_iter().map(|it| it.join());
            let results = joined.map(|it| it.expect("a worker does not panic"));
            Ok((results.collect::<Result<_, _>>()?, watched))
        })
    }

    /// Counts one completed request.
    #[inline]
    pub fn count(&self, records: u64, bytes: u64) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.records.fetch_add(records, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds the time since `sent` to `latencies`, except during the warm-up.
    #[inline]
    pub fn record_latency(&self, sent: Instant, latencies: &mut Histogram) {
        let now = Instant::now();
        if now >= self.start {
            latencies.record(now - sent);
        }
    }

    /// The counts so far.
    pub fn counts(&self) -> Counts {
        Counts {
            requests: self.requests.load(Ordering::Relaxed),
            records: self.records.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
        }
    }

    /// Tells the workers to send no further request.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Whether the workers must send no further request.
    #[inline]
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }
}
