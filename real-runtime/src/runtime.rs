//! The production [`Runtime`]: one instance per broker, cloned for each core.

use std::collections::BTreeMap;
use std::fs::File;
use std::future::Future;
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{
    Disk, DiskBackend, DiskErrorKind, Kv, KvError, Net, ObjectError, Objects, ObjectsConfig, Pool,
    ResourceLimits, Runtime, RuntimeBackend,
};
use highwater_types::{BrokerId, Principal};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::blocking::Blocking;
use crate::budget::BUDGET;
use crate::clock::Clock;
use crate::disk::RealDisk;
use crate::net::RealNet;
use crate::poll::{LongestPolls, TimedTask, count_turns};

/// The number of socket pairs that covers the file descriptors of an event loop, with a margin.
const LOOP_PAIRS: usize = 4;

/// The production runtime, which dereferences to the engine's handle. Clones share it and may be
/// sent to other cores.
///
/// Tasks need an event loop: call the engine inside [`on_core`].
#[derive(Clone)]
pub struct RealRuntime {
    runtime: Runtime,
    longest_polls: Arc<LongestPolls>,
}

struct Backend {
    /// The `node` field of log events.
    node: Option<BrokerId>,
    /// The number of brokers in this process, which share its descriptors.
    broker_count: u64,
    disk: RealDisk,
    /// Runs the jobs of [`Runtime::compute`].
    compute: Blocking,
    /// The pools of [`Runtime::compute_on`].
    replication: Blocking,
    login: Blocking,
    packing: Blocking,
    clock: Clock,
    incarnation: u64,
    streams: Mutex<Streams>,
}

/// Random number generators, one per named stream. Seeded once at startup, because later there may
/// be no file descriptor left to read random bytes.
struct Streams {
    seeds: ChaCha8Rng,
    of: BTreeMap<&'static str, ChaCha8Rng>,
}

impl RealRuntime {
    /// Creates a runtime on the data directory `disk`.
    ///
    /// # Errors
    /// If the OS random source cannot be read; the broker cannot start.
    pub fn new(disk: RealDisk) -> io::Result<Self> {
        Self::for_node(disk, RealNet::default(), None, 1, core_count())
    }

    /// Like [`RealRuntime::new`], with `net` between brokers and `node` as a field of every log
    /// event. The broker gets an equal share of the connections with the others of the
    /// `broker_count` in this process. Each of its compute pools has half as many threads as `threads`.
    ///
    /// # Errors
    /// As [`RealRuntime::new`].
    pub fn for_node(
        disk: RealDisk,
        net: RealNet,
        node: Option<BrokerId>,
        broker_count: u8,
        threads: usize,
    ) -> io::Result<Self> {
        let incarnation = u64::from_ne_bytes(os_random()?);
        let streams = Streams {
            seeds: ChaCha8Rng::from_seed(os_random()?),
            of: BTreeMap::new(),
        };
        let backend = Backend {
            node,
            broker_count: u64::from(broker_count.max(1)),
            disk: disk.clone(),
            compute: Blocking::named("compute", threads.div_ceil(2)),
            replication: Blocking::named("repl", threads.div_ceil(2)),
            login: Blocking::named("login", threads.div_ceil(2)),
            packing: Blocking::named("packing", threads.div_ceil(2)),
            clock: Clock::start(),
            incarnation,
            streams: Mutex::new(streams),
        };
        Ok(Self {
            runtime: Runtime::new(backend, Disk::new(disk), Net::new(net)),
            longest_polls: Arc::default(),
        })
    }

    /// Returns a handle for the engine.
    #[must_use]
    pub fn handle(&self) -> Runtime {
        self.runtime.clone()
    }

    /// The longest polls of this broker's event loops.
    pub fn longest_polls(&self) -> &LongestPolls {
        &self.longest_polls
    }
}

impl std::ops::Deref for RealRuntime {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        &self.runtime
    }
}

/// The event loop of one core. It may be created on another thread, which then sees any failure
/// before the core's thread starts.
pub struct EventLoop {
    /// `None` after shutdown.
    tokio: Option<tokio::runtime::Runtime>,
}

impl EventLoop {
    /// # Errors
    /// If the file descriptors that an event loop needs are not available.
    pub fn new() -> io::Result<Self> {
        // Tokio panics if it cannot create its signal sockets. Probe for free descriptors first,
        // where a failure is an ordinary error, and release them again.
        let room: io::Result<Vec<_>> = (0..LOOP_PAIRS).map(|_| UnixStream::pair()).collect();
        drop(room?);
        let mut tokio = tokio::runtime::Builder::new_current_thread();
        let tokio = Some(tokio.enable_all().build()?);
        Ok(Self { tokio })
    }

    /// Runs `main` to completion on this thread, as one core. Tasks that it spawns also run here,
    /// and are dropped when `main` returns.
    pub fn run<T>(self, main: impl Future<Output = T>) -> T {
        let mut output = None;
        self.run_boxed(Box::pin(async { output = Some(main.await) }));
        output.expect("`main` has completed")
    }

    /// Not generic, so that tokio's scheduler is compiled once, at this crate's optimisation level.
    fn run_boxed(self, main: LocalBoxFuture<'_, ()>) {
        let tokio = self.tokio.as_ref().expect("taken only on drop");
        let tasks = tokio::task::LocalSet::new();
        tokio.block_on(count_turns(tasks.run_until(crate::poll::when_woken(main))));
    }
}

impl Drop for EventLoop {
    /// Shuts down without blocking. A plain drop may block, and panics inside an event loop. That
    /// would happen when a core drops the other cores' loops after failing to create one.
    fn drop(&mut self) {
        if let Some(tokio) = self.tokio.take() {
            tokio.shutdown_background();
        }
    }
}

/// Runs `main` in a new event loop: see [`EventLoop::run`].
///
/// # Errors
/// As [`EventLoop::new`].
pub fn on_core<T>(main: impl Future<Output = T>) -> io::Result<T> {
    Ok(EventLoop::new()?.run(main))
}

/// The number of cores available to this process.
#[must_use]
pub fn core_count() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Random bytes from the operating system.
///
/// # Errors
/// If `/dev/urandom` cannot be read.
pub fn os_random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(bytes)
}

impl RuntimeBackend for Backend {
    fn is_simulated(&self) -> bool {
        false
    }

    fn limits(&self) -> Option<ResourceLimits> {
        Some(ResourceLimits {
            open_files_max: BUDGET.files,
            open_files_limit: BUDGET.files_limit,
            connections_max: BUDGET.connections / self.broker_count,
        })
    }

    #[cfg(feature = "rocksdb")]
    fn open_kv(&self, dir: &str) -> Result<Kv, KvError> {
        crate::kv::open(&self.disk, dir).map(Kv::new)
    }

    #[cfg(not(feature = "rocksdb"))]
    fn open_kv(&self, dir: &str) -> Result<Kv, KvError> {
        Err(KvError::Disk(highwater_runtime::DiskError {
            op: "open_kv",
            path: dir.to_owned(),
            kind: DiskErrorKind::Failed("this build has no RocksDB".to_owned()),
        }))
    }

    fn destroy_kv(&self, dir: &str) -> Result<(), KvError> {
        match self.disk.remove_dir(dir) {
            Err(error) if error.kind != DiskErrorKind::NotFound => Err(KvError::Disk(error)),
            _ => Ok(()),
        }
    }

    fn open_objects(&self, config: &ObjectsConfig) -> Result<Objects, ObjectError> {
        crate::objects::open(config, self.disk.locked_root())
    }

    fn mono(&self) -> Duration {
        self.clock.elapsed()
    }

    fn system_wall_ms(&self) -> i64 {
        match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
            Err(before) => -i64::try_from(before.duration().as_millis()).unwrap_or(i64::MAX),
        }
    }

    fn draw(&self, stream: &'static str) -> u64 {
        let streams = self.streams.lock();
        let Streams { seeds, of } = &mut *streams.unwrap_or_else(PoisonError::into_inner);
        let stream = of
            .entry(stream)
            .or_insert_with(|| ChaCha8Rng::from_rng(seeds));
        stream.next_u64()
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn_boxed(&self, _name: &'static str, task: LocalBoxFuture<'static, ()>) {
        tokio::task::spawn_local(TimedTask::new(task));
    }

    fn set_task_owner(&self, owner: &Principal) {
        crate::poll::set_task_owner(owner);
    }

    fn yield_to_io(&self) -> LocalBoxFuture<'static, ()> {
        Box::pin(tokio::task::yield_now())
    }

    fn run_job(&self, pool: Pool, job: Box<dyn FnOnce() + Send>) -> LocalBoxFuture<'static, ()> {
        let threads = match pool {
            Pool::Compute => &self.compute,
            Pool::Replication => &self.replication,
            Pool::Login => &self.login,
            Pool::Packing => &self.packing,
        };
        Box::pin(run_on(threads, job))
    }

    fn incarnation(&self) -> u64 {
        self.incarnation
    }

    fn node_id(&self) -> Option<BrokerId> {
        self.node
    }
}

/// Runs `job` on `pool`, or on this core if no thread can be spawned.
fn run_on<T: Send + 'static, J: FnOnce() -> T + Send + 'static>(
    pool: &Blocking,
    job: J,
) -> impl Future<Output = T> + use<T, J> {
    let slot = Arc::new(Mutex::new(Some(job)));
    let run = move || {
        let job = slot.lock().unwrap_or_else(PoisonError::into_inner).take();
        job.expect("a compute job panicked")()
    };
    let pooled = pool.run(run.clone());
    async move { pooled.await.unwrap_or_else(|_| run()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_may_drop_the_event_loop_of_another_one() {
        let other = EventLoop::new().expect("descriptors");
        on_core(async { drop(other) }).expect("descriptors");
    }

    #[test]
    fn one_yield_to_io_notices_a_readable_socket() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk = RealDisk::open(dir.path()).expect("the directory is free");
        let runtime = RealRuntime::new(disk).expect("random bytes");
        let task = async move {
            let (mut writer, reader) = UnixStream::pair().expect("descriptors");
            reader.set_nonblocking(true).expect("a socket");
            let reader = tokio::net::UnixStream::from_std(reader).expect("an event loop");
            io::Write::write_all(&mut writer, b"x").expect("an empty buffer");
            // `try_read` makes no system call until the event loop has seen the socket readable.
            highwater_runtime::task::yield_now().await;
            let before = reader.try_read(&mut [0]).ok();
            runtime.yield_to_io().await;
            (before, reader.try_read(&mut [0]).ok())
        };
        let reads = on_core(async { tokio::task::spawn_local(task).await });
        assert_eq!(reads.expect("descriptors").ok(), Some((None, Some(1))));
    }

    #[test]
    fn replication_and_packing_jobs_do_not_wait_for_the_compute_pool() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let disk = RealDisk::open(dir.path()).expect("the directory is free");
        let runtime = RealRuntime::new(disk).expect("random bytes");
        let gate = Arc::new(Mutex::new(()));
        let closed = gate.lock().expect("it is new");
        for _ in 0..core_count() {
            let gate = Arc::clone(&gate);
            drop(runtime.compute(move || drop(gate.lock())));
        }
        let on = |pool| on_core(runtime.compute_on(pool, || 7)).expect("descriptors");
        assert_eq!([on(Pool::Packing), on(Pool::Replication)], [7, 7]);
        drop(closed);
    }

    #[test]
    fn each_startup_has_a_new_incarnation() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let start = || {
            let disk = RealDisk::open(dir.path()).expect("the directory is free");
            RealRuntime::new(disk).expect("random bytes").incarnation()
        };
        assert_ne!(start(), start());
    }
}
