//! The [`Runtime`] handle, through which the engine performs all I/O, and the trait behind it.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use highwater_types::{BrokerId, CLOCK_TOLERANCE_MS, Principal};

use crate::task::LocalBoxFuture;
use crate::{Disk, Kv, KvError, Lock, LogEvent, Net, Observation};

/// Network, disk, clocks, randomness and tasks. Cloning is cheap; clones share all state. The
/// methods of [`RuntimeBackend`] are available through `Deref`.
///
/// A clone may be moved to another core; [`Runtime::spawn`] then spawns there.
#[derive(Clone)]
pub struct Runtime(Arc<Shared<dyn RuntimeBackend>>);

struct Shared<B: ?Sized> {
    disk: Disk,
    net: Net,
    /// A copy of [`RuntimeBackend::is_simulated`], so that a test hook costs no call in production.
    is_simulated: bool,
    /// A copy of [`RuntimeBackend::is_observed`].
    is_observed: bool,
    /// The wall-clock time at monotonic time 0, by the last [`Runtime::set_wall_ms`].
    wall_base_ms: AtomicI64,
    backend: B,
}

/// The value of `Shared::wall_base_ms` until the clock is set.
const NO_WALL_BASE: i64 = i64::MIN;

/// A thread pool for CPU-bound jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pool {
    /// For all jobs that have no pool of their own.
    Compute,
    /// For jobs that acknowledgements wait for.
    Replication,
    /// For checking passwords and tokens, so that logins and other jobs do not wait for each other.
    Login,
    /// For packing and measuring segments, so that fetches do not wait for that.
    Packing,
}

impl Runtime {
    /// Creates the runtime of one broker, whose data directory is `disk`.
    pub fn new(backend: impl RuntimeBackend, disk: Disk, net: Net) -> Self {
        Self(Arc::new(Shared {
            disk,
            net,
            is_simulated: backend.is_simulated(),
            is_observed: backend.is_observed(),
            wall_base_ms: AtomicI64::new(NO_WALL_BASE),
            backend,
        }))
    }

    /// Returns the network.
    #[inline]
    pub fn net(&self) -> &Net {
        &self.0.net
    }

    /// Returns the data directory.
    #[inline]
    pub fn disk(&self) -> &Disk {
        &self.0.disk
    }

    /// Returns wall-clock milliseconds since the Unix epoch. Use it for timestamps only.
    ///
    /// It is the system's clock, unless that is more than [`CLOCK_TOLERANCE_MS`] away from the time of
    /// the last [`Runtime::set_wall_ms`]. Then it continues from that time, so that the broker can check
    /// and record a step before any timestamp shows it (ADR 52).
    #[inline]
    pub fn wall_ms(&self) -> i64 {
        let (system_ms, base_ms) = (
            self.system_wall_ms(),
            self.0.wall_base_ms.load(Ordering::Relaxed),
        );
        if base_ms == NO_WALL_BASE {
            return system_ms;
        }
        let expected_ms = base_ms.saturating_add(self.mono_ms());
        if system_ms.abs_diff(expected_ms) <= CLOCK_TOLERANCE_MS {
            system_ms
        } else {
            expected_ms
        }
    }

    /// Makes [`Runtime::wall_ms`] continue from `now_ms`. Call it regularly, because clocks drift.
    pub fn set_wall_ms(&self, now_ms: i64) {
        self.0
            .wall_base_ms
            .store(now_ms.saturating_sub(self.mono_ms()), Ordering::Relaxed);
    }

    #[inline]
    fn mono_ms(&self) -> i64 {
        self.mono().as_millis() as i64
    }

    /// Spawns `task` on the current core. It runs until it completes or the process exits.
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        self.spawn_boxed(name, Box::pin(task));
    }

    /// Runs the CPU-bound `job` off the serving cores and returns its result. The job may read and
    /// append to files. It does not run inside this call, and cannot be interrupted: split long
    /// work into jobs of some milliseconds. If the future is dropped, the job may or may not run.
    pub fn compute<T: Send + 'static, J: FnOnce() -> T + Send + 'static>(
        &self,
        job: J,
    ) -> impl Future<Output = T> + use<T, J> {
        self.compute_on(Pool::Compute, job)
    }

    /// Like [`Runtime::compute`], on `pool`.
    pub fn compute_on<T: Send + 'static, J: FnOnce() -> T + Send + 'static>(
        &self,
        pool: Pool,
        job: J,
    ) -> impl Future<Output = T> + use<T, J> {
        let result = Arc::new(Lock::new(None));
        let slot = Arc::clone(&result);
        let job = move || {
            let value = job();
            *slot.lock() = Some(value);
        };
        let done = self.run_job(pool, Box::new(job));
        async move {
            done.await;
            result.lock().take().expect("the job has run")
        }
    }

    /// Whether to take the rare but legal branch named `site`. Always false in production.
    #[inline]
    pub fn buggify(&self, site: &'static str) -> bool {
        self.0.is_simulated && self.on_buggify(site)
    }

    /// Records a coverage event for the simulator. A no-op in production.
    #[inline]
    pub fn mark(&self, event: &'static str) {
        if self.0.is_simulated {
            self.on_mark(event);
        }
    }

    /// Reports a step for the timeline of a simulated run. `observation` is called only if the run is
    /// recorded, so it must have no side effects.
    #[inline]
    pub fn observe<'a>(&self, observation: impl FnOnce() -> Observation<'a>) {
        if self.0.is_observed {
            self.on_observation(observation());
        }
    }
}

impl Deref for Runtime {
    type Target = dyn RuntimeBackend;

    #[inline]
    fn deref(&self) -> &Self::Target {
        &self.0.backend
    }
}

impl fmt::Debug for Runtime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runtime").finish_non_exhaustive()
    }
}

/// The clocks, randomness, tasks and index store of a [`Runtime`].
pub trait RuntimeBackend: Send + Sync + 'static {
    /// Whether the test hooks are called, and the [log macros](crate::log) call
    /// [`RuntimeBackend::log`]. Otherwise they emit `tracing` events, whose state is process-wide.
    fn is_simulated(&self) -> bool;

    /// What the operating system's limits currently leave for partitions and connections; `None` if
    /// the runtime models no such limits. Costs a system call.
    fn limits(&self) -> Option<crate::ResourceLimits> {
        None
    }

    /// Opens the index store in the given subdirectory of the data directory, creating it if
    /// missing.
    ///
    /// # Errors
    /// - [`KvError::Corrupt`]: call [`RuntimeBackend::destroy_kv`] and open again; the contents are
    ///   rebuilt from the log.
    /// - [`KvError::Disk`]: an I/O error that the operator must resolve.
    fn open_kv(&self, dir: &str) -> Result<Kv, KvError>;

    /// Deletes the index store in the given subdirectory, if it exists. The store must not be open.
    ///
    /// # Errors
    /// [`KvError::Disk`] if the directory cannot be removed.
    fn destroy_kv(&self, dir: &str) -> Result<(), KvError>;

    /// Creates a client of the object store that `config` names. Sends no request.
    ///
    /// # Errors
    /// [`crate::ObjectErrorKind::Rejected`]: the operator must correct the settings.
    fn open_objects(
        &self,
        config: &crate::ObjectsConfig,
    ) -> Result<crate::Objects, crate::ObjectError> {
        Err(crate::ObjectError {
            op: "open",
            url: config.url.clone(),
            kind: crate::ObjectErrorKind::Rejected("this runtime has no object store".to_owned()),
        })
    }

    /// Returns the monotonic time since process start. Use it for timeouts and leases.
    fn mono(&self) -> Duration;

    /// Returns the system's clock in milliseconds since the Unix epoch, which jumps when it is set.
    /// Timestamps come from [`Runtime::wall_ms`].
    fn system_wall_ms(&self) -> i64;

    /// Returns a random number from the named stream. Streams are independent of each other.
    fn draw(&self, stream: &'static str) -> u64;

    /// Completes after `duration` of [`RuntimeBackend::mono`] time, never earlier.
    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()>;

    /// Implements [`Runtime::spawn`].
    fn spawn_boxed(&self, name: &'static str, task: LocalBoxFuture<'static, ()>);

    /// Charges the CPU time of the calling task to `owner`. On a busy core, owners take turns,
    /// however many tasks each has. The anonymous user is not charged, and a simulated task takes no
    /// time.
    fn set_task_owner(&self, _owner: &Principal) {}

    /// Suspends the task until this core has polled its sockets and timers, and has run the tasks
    /// that were ready. [`crate::task::yield_now`] only lets tasks run that were already woken.
    /// Costs a system call in production (ADR 30).
    fn yield_to_io(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(crate::task::yield_now())
    }

    /// Implements [`Runtime::compute_on`]. The future completes once `job` has run.
    fn run_job(&self, pool: Pool, job: Box<dyn FnOnce() + Send>) -> LocalBoxFuture<'static, ()>;

    /// Returns the broker's incarnation id, which is unique among all startups on the same data
    /// directory.
    fn incarnation(&self) -> u64;

    /// Returns the id of the broker on this runtime, for the `node` field of `tracing` events.
    fn node_id(&self) -> Option<BrokerId> {
        None
    }

    /// Receives the events of the [log macros](crate::log) in a simulated runtime.
    fn log(&self, _event: LogEvent) {}

    /// Implements [`Runtime::buggify`] in a simulated runtime.
    fn on_buggify(&self, _site: &'static str) -> bool {
        false
    }

    /// Implements [`Runtime::mark`] in a simulated runtime.
    fn on_mark(&self, _event: &'static str) {}

    /// Whether the run is recorded for a timeline. It is read once, by [`Runtime::new`].
    fn is_observed(&self) -> bool {
        false
    }

    /// Implements [`Runtime::observe`]. The caller may hold any lock of the broker.
    fn on_observation(&self, _observation: Observation<'_>) {}
}
