//! The [`Runtime`] trait, through which the engine performs all I/O.

use std::future::Future;
use std::time::Duration;

use highwater_types::BrokerId;

use crate::{Disk, Kv, KvError, LogEvent, Net};

/// A thread pool for jobs that must not queue with those of [`Runtime::compute`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// For jobs that acknowledgements wait for.
    Replication,
    /// Gets only CPU time that no other thread wants, so a job may be delayed without limit. It must
    /// not take a lock that a serving core needs.
    Idle,
}

/// Network, disk, clocks, randomness and tasks behind one type parameter. Cloning is cheap; clones
/// share all state.
///
/// A clone may be moved to another core; [`Runtime::spawn`] then spawns there.
pub trait Runtime: Clone + Send + Sync + 'static {
    /// The network implementation.
    type Net: Net;
    /// The file system implementation, rooted at one data directory.
    type Disk: Disk;
    /// The index store: an ordered key-value store, only for indexes that can be rebuilt.
    type Kv: Kv;

    /// Whether the [log macros](crate::log) emit `tracing` events instead of calling
    /// [`Runtime::log`]. True in production only: `tracing` has process-wide state.
    const LOGS_TO_TRACING: bool = false;

    /// Returns the network.
    fn net(&self) -> &Self::Net;

    /// Returns the data directory.
    fn disk(&self) -> &Self::Disk;

    /// What the operating system's limits currently leave for partitions and connections; `None` if
    /// the runtime models no such limits. Costs a system call.
    fn limits(&self) -> Option<crate::ResourceLimits> {
        None
    }

    /// Opens the index store in the given subdirectory of the data directory, creating it if
    /// missing.
    ///
    /// # Errors
    /// - [`KvError::Corrupt`]: call [`Runtime::destroy_kv`] and open again; the contents are
    ///   rebuilt from the log.
    /// - [`KvError::Disk`]: an I/O error that the operator must resolve.
    fn open_kv(&self, dir: &str) -> Result<Self::Kv, KvError>;

    /// Deletes the index store in the given subdirectory, if it exists. The store must not be open.
    ///
    /// # Errors
    /// [`KvError::Disk`] if the directory cannot be removed.
    fn destroy_kv(&self, dir: &str) -> Result<(), KvError>;

    /// Returns the monotonic time since process start. Use it for timeouts and leases.
    fn mono(&self) -> Duration;

    /// Returns wall-clock milliseconds since the Unix epoch. Jumps when the system clock is set, so
    /// use it for timestamps only.
    fn wall_ms(&self) -> i64;

    /// Returns a random number from the named stream. Streams are independent of each other.
    fn draw(&self, stream: &'static str) -> u64;

    /// Completes after `duration` of [`Runtime::mono`] time, never earlier.
    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static;

    /// Spawns `task` on the current core. It runs until it completes or the process exits.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static);

    /// Suspends the task until this core has polled its sockets and timers, and has run the tasks
    /// that were ready. [`crate::task::yield_now`] only lets tasks run that were already woken.
    /// Costs a system call in production (ADR 30).
    fn yield_to_io(&self) -> impl Future<Output = ()> + 'static {
        crate::task::yield_now()
    }

    /// Runs the CPU-bound `job` off the serving cores and returns its result. The job may read and
    /// append to files. It does not run inside this call, and cannot be interrupted: split long
    /// work into jobs of some milliseconds. If the future is dropped, the job may or may not run.
    fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static;

    /// Like [`Runtime::compute`], on a separate `pool`.
    fn compute_on<T: Send + 'static>(
        &self,
        _pool: Pool,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = T> + 'static {
        self.compute(job)
    }

    /// Returns the broker's incarnation id, which is unique among all startups on the same data
    /// directory.
    fn incarnation(&self) -> u64;

    /// Returns the id of the broker on this runtime, for the `node` field of `tracing` events.
    fn node_id(&self) -> Option<BrokerId> {
        None
    }

    /// Receives the events of the [log macros](crate::log), unless [`Runtime::LOGS_TO_TRACING`] is
    /// set. The default implementation discards them.
    fn log(&self, event: LogEvent) {
        let _ = event;
    }

    /// Whether to take the rare but legal branch named `site`. Always false in production, where
    /// the branch is compiled out.
    #[inline(always)]
    fn buggify(&self, _site: &'static str) -> bool {
        false
    }

    /// Whether to take the deliberately wrong branch named `name`. `highwater-sim mutants` enables
    /// one at a time to prove that the checkers detect it (`docs/planted-bugs.md`). Always false in
    /// production, where the branch is compiled out.
    #[inline(always)]
    fn planted_bug(&self, _name: &'static str) -> bool {
        false
    }

    /// Records a coverage event for the simulator. A no-op in production.
    #[inline(always)]
    fn mark(&self, _event: &'static str) {}
}
