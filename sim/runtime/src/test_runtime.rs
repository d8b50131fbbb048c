//! A minimal runtime for the engine's tests and the test kit, without madsim.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{
    Disk, Kv, KvError, Lock, LogEvent, Net, ObjectError, Objects, ObjectsConfig, Observation, Pool,
    Runtime, RuntimeBackend,
};
use rand_chacha::rand_core::Rng;

use crate::disk::SimDisk;
use crate::executor::Executor;
use crate::faults::{DiskOp, Latency, Tear};
use crate::kv::SimKv;
use crate::net::{SimNet, VirtualClock};
use crate::objects::SimObjects;
use crate::rng::{SimRng, stream};

/// 2026-01-01T00:00:00Z.
const WALL_MS: i64 = 1_767_225_600_000;

/// The longest delay before a job of [`Runtime::compute`] runs, in microseconds.
const COMPUTE_US_MAX: u64 = 1_000;

/// An in-memory process. `block_on` runs its tasks. The clock jumps to the next timer whenever no
/// task is ready, so tests never wait in real time. It dereferences to the [`Runtime`].
#[derive(Clone)]
pub struct TestRuntime {
    runtime: Runtime,
    process: Process,
}

#[derive(Clone)]
struct Process {
    seed: u64,
    executor: Executor,
    started: Duration,
    disk: SimDisk,
    net: SimNet,
    objects: SimObjects,
    observer: Option<Arc<dyn Fn(Duration, Observation<'_>) + Send + Sync>>,
    shared: Arc<Lock<Shared>>,
}

struct Shared {
    draws: BTreeMap<&'static str, SimRng>,
    marks: BTreeMap<&'static str, u64>,
    log: Vec<LogEvent>,
    wall_step_ms: i64,
}

impl TestRuntime {
    /// Creates a runtime whose disk has no latency.
    pub fn new(seed: u64) -> Self {
        let executor = Executor::new(Duration::ZERO);
        Self::with(seed, executor, SimDisk::new(seed))
    }

    /// Creates a runtime in which every sync takes `sync`.
    pub fn with_sync_time(seed: u64, sync: Duration) -> Self {
        Self::with_sync_time_on(seed, sync, Executor::new(Duration::ZERO))
    }

    /// Creates another machine on the same clock, with its own disk, network and random streams.
    /// `block_on` on any machine runs the tasks of all; killing one process does not affect the
    /// others.
    pub fn isolated_machine(&self, seed: u64, sync: Duration) -> Self {
        Self::with_sync_time_on(seed, sync, self.process.executor.new_process())
            .with_objects(self.sim_objects())
    }

    fn with_sync_time_on(seed: u64, sync: Duration, executor: Executor) -> Self {
        let clock = executor.clone();
        let latency: Latency = Arc::new(move |_: DiskOp| clock.sleep(sync));
        Self::with(seed, executor, SimDisk::with_latency(seed, latency))
    }

    /// Creates the machine `10.0.0.machine` on the same clock and network, with its own disk
    /// (without latency) and random streams. `block_on` on any machine runs the tasks of all.
    pub fn machine(&self, machine: u8) -> Self {
        self.machine_with_disk(machine, SimDisk::new)
    }

    /// Like [`TestRuntime::machine`]. `disk` creates the disk from the machine's seed.
    pub fn machine_with_disk(&self, machine: u8, disk: impl FnOnce(u64) -> SimDisk) -> Self {
        let seed = self.process.seed ^ (u64::from(machine) << 56);
        let executor = self.process.executor.new_process();
        Self::on(
            self.process.net.machine(machine),
            seed,
            executor,
            disk(seed),
        )
        .with_objects(self.sim_objects())
    }

    /// Replaces the object store of a machine that has not run anything yet.
    #[must_use]
    pub fn with_objects(self, objects: &SimObjects) -> Self {
        Self::of(Process {
            objects: objects.clone(),
            ..self.process
        })
    }

    /// Passes the engine's observations to `observer`, with the time of the shared clock. The
    /// machine must not have run anything yet.
    #[must_use]
    pub fn with_observer(
        self,
        observer: impl Fn(Duration, Observation<'_>) + Send + Sync + 'static,
    ) -> Self {
        Self::of(Process {
            observer: Some(Arc::new(observer)),
            ..self.process
        })
    }

    fn with(seed: u64, executor: Executor, disk: SimDisk) -> Self {
        let net = SimNet::new(seed, Arc::new(executor.clone()));
        Self::on(net, seed, executor, disk)
    }

    fn on(net: SimNet, seed: u64, executor: Executor, disk: SimDisk) -> Self {
        let shared = Shared {
            draws: BTreeMap::new(),
            marks: BTreeMap::new(),
            log: Vec::new(),
            wall_step_ms: 0,
        };
        let started = executor.now();
        Self::of(Process {
            objects: SimObjects::new(seed, Arc::new(executor.clone())),
            observer: None,
            seed,
            executor,
            started,
            disk,
            net,
            shared: Arc::new(Lock::new(shared)),
        })
    }

    fn of(process: Process) -> Self {
        let (disk, net) = (
            Disk::new(process.disk.clone()),
            Net::new(process.net.clone()),
        );
        let runtime = Runtime::new(process.clone(), disk, net);
        Self { runtime, process }
    }

    /// Returns a handle for the engine.
    pub fn handle(&self) -> Runtime {
        self.runtime.clone()
    }

    /// Returns the disk, to inject faults and inspect it.
    pub fn sim_disk(&self) -> &SimDisk {
        &self.process.disk
    }

    /// Returns the network, to inject faults and inspect it.
    pub fn sim_net(&self) -> &SimNet {
        &self.process.net
    }

    /// Returns the object store that all machines share, to inject faults and inspect it.
    pub fn sim_objects(&self) -> &SimObjects {
        &self.process.objects
    }

    /// Runs `main` and every spawned task until `main` is ready.
    ///
    /// # Panics
    /// On deadlock.
    pub fn block_on<F: Future>(&self, main: F) -> F::Output {
        self.process.executor.block_on(main)
    }

    /// Advances the clock by `duration`, running all tasks meanwhile.
    pub fn advance(&self, duration: Duration) {
        self.block_on(self.process.executor.sleep(duration));
    }

    /// For use inside another executor: runs the tasks of all machines until the clock has reached
    /// `until` and no task is ready. Calls `on_idle` before each step of the clock that follows work.
    ///
    /// Returns the time at which to call it again. `driver` is woken if a task is ready sooner.
    pub fn run_until(
        &self,
        until: Duration,
        driver: &Waker,
        on_idle: &mut dyn FnMut(),
    ) -> Option<Duration> {
        self.process.executor.run_until(until, driver, on_idle)
    }

    /// Pauses the process, like SIGSTOP. Its clocks keep running.
    pub fn pause(&self) {
        self.process.executor.pause();
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        self.process.executor.resume();
    }

    /// Sets the size that this process sees for its volume. The free space is that of the disk.
    pub fn set_volume_bytes(&self, bytes: u64) {
        self.sim_disk()
            .set_faults(|faults| faults.volume_bytes = Some(bytes));
    }

    /// Steps the wall clock.
    pub fn step_wall_ms(&self, by: i64) {
        self.process.lock().wall_step_ms += by;
    }

    /// How often the engine marked `event`.
    pub fn marked(&self, event: &str) -> u64 {
        self.process.lock().marks.get(event).copied().unwrap_or(0)
    }

    /// Like [`TestRuntime::take_events`], but returns only the messages.
    pub fn take_log(&self) -> Vec<String> {
        let events = self.take_events().into_iter();
        events.map(|event| event.message).collect()
    }

    /// Like [`TestRuntime::take_log`], as one text that also has the levels and the fields.
    pub fn take_log_with_fields(&self) -> String {
        Vec::from_iter(self.take_events().iter().map(LogEvent::to_string)).join("\n")
    }

    /// Takes the events that the engine has logged since the last call.
    pub fn take_events(&self) -> Vec<LogEvent> {
        std::mem::take(&mut self.process.lock().log)
    }

    /// Kills the process and its tasks; returns the next process, on the same page cache.
    pub fn kill(&self) -> Self {
        self.process.disk.kill();
        self.restart()
    }

    /// Simulates a power loss; returns the next process, which sees only the data that survived.
    pub fn power_loss(&self, tear: Tear) -> Self {
        self.process.disk.power_loss_with(tear);
        self.restart()
    }

    fn restart(&self) -> Self {
        self.process.net.kill();
        self.process.executor.drop_tasks();
        let started = self.process.executor.now();
        Self::of(Process {
            disk: self.process.disk.reboot(),
            started,
            ..self.process.clone()
        })
    }
}

impl std::ops::Deref for TestRuntime {
    type Target = Runtime;

    fn deref(&self) -> &Runtime {
        &self.runtime
    }
}

impl Process {
    fn lock(&self) -> std::sync::MutexGuard<'_, Shared> {
        self.shared.lock()
    }
}

impl RuntimeBackend for Process {
    fn is_simulated(&self) -> bool {
        true
    }

    fn open_kv(&self, dir: &str) -> Result<Kv, KvError> {
        SimKv::open(&self.disk, dir).map(Kv::new)
    }

    fn destroy_kv(&self, dir: &str) -> Result<(), KvError> {
        SimKv::destroy(&self.disk, dir)
    }

    fn open_objects(&self, config: &ObjectsConfig) -> Result<Objects, ObjectError> {
        self.objects.open(config)
    }

    fn mono(&self) -> Duration {
        self.executor.now() - self.started
    }

    fn system_wall_ms(&self) -> i64 {
        WALL_MS + self.executor.now().as_millis() as i64 + self.lock().wall_step_ms
    }

    fn draw(&self, name: &'static str) -> u64 {
        let seed = self.seed;
        self.lock()
            .draws
            .entry(name)
            .or_insert_with(|| stream(seed, name))
            .next_u64()
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        self.executor.sleep(duration)
    }

    fn spawn_boxed(&self, _name: &'static str, task: LocalBoxFuture<'static, ()>) {
        self.executor.spawn(task);
    }

    fn run_job(&self, _: Pool, job: Box<dyn FnOnce() + Send>) -> LocalBoxFuture<'static, ()> {
        let delay_us = 1 + self.draw("compute") % COMPUTE_US_MAX;
        let delay = self.sleep(Duration::from_micros(delay_us));
        Box::pin(async move {
            delay.await;
            job();
        })
    }

    fn incarnation(&self) -> u64 {
        self.disk.incarnation()
    }

    fn on_mark(&self, event: &'static str) {
        *self.lock().marks.entry(event).or_default() += 1;
    }

    fn is_observed(&self) -> bool {
        self.observer.is_some()
    }

    fn on_observation(&self, observation: Observation<'_>) {
        if let Some(observer) = &self.observer {
            observer(self.executor.now(), observation);
        }
    }

    fn log(&self, event: LogEvent) {
        self.lock().log.push(event);
    }
}

impl std::fmt::Debug for TestRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TestRuntime")
            .field("seed", &self.process.seed)
            .finish_non_exhaustive()
    }
}
