//! The simulator's implementation of the engine's `Runtime`.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use highwater_broker::audit::Category;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{
    Disk, Kv, KvError, Lock, LogEvent, Net, ObjectError, Objects, ObjectsConfig, Observation, Pool,
    Runtime, RuntimeBackend,
};
use highwater_sim_runtime::{SimDisk, SimKv, SimNet, SimObjects, SimRng, chance, stream};
use rand_chacha::rand_core::Rng;

use super::mark_traps::MarkTraps;
use crate::exec;
use crate::history::EPOCH_MS;
use crate::plan::Clock;
use crate::trace::{Event, Trace};

/// The longest delay before a job of [`Runtime::compute`] runs, in microseconds.
const COMPUTE_US_MAX: u64 = 20_000;

/// How many occurrences of each mark the trace of a run shows.
const MARKS_TRACED_MAX: u64 = 20;

/// The time that a machine has spent suspended. Its monotonic clock and timers stop during a
/// suspend; its wall clock does not.
#[derive(Clone, Copy, Debug, Default)]
struct Suspended {
    /// When the current suspend began; `None` while the machine runs.
    since: Option<Duration>,
    /// The total duration of earlier suspends.
    before: Duration,
}

impl Suspended {
    fn awake(&self) -> Duration {
        self.since.unwrap_or_else(exec::now) - self.before
    }
}

/// Machine state other than the disk that outlives a process. Clones share the same state.
#[derive(Clone, Debug, Default)]
pub struct MachineState {
    suspended: Arc<Lock<Suspended>>,
    /// The suspends that have ended.
    suspends: Arc<Lock<Vec<Range<Duration>>>>,
    /// The injected wall clock offset, in milliseconds.
    stepped_ms: Arc<AtomicI64>,
    /// The earlier offsets, each with the time at which it ended.
    past_steps_ms: Arc<Lock<Vec<(Duration, i64)>>>,
    /// Set when the faults end. Disables all buggify sites.
    buggify_disabled: Arc<AtomicBool>,
    /// The audit log's events about changes, with their times.
    audited: Arc<Lock<Vec<(Duration, LogEvent)>>>,
}

impl MachineState {
    /// The changes that the machine's brokers have written to the audit log from `since` on.
    pub fn audited_changes(&self, since: Duration) -> Vec<LogEvent> {
        let all = self.audited.lock();
        let recent = all.iter().filter(|(at, _)| *at >= since);
        recent.map(|(_, event)| event.clone()).collect()
    }

    /// Sets the wall clock to `to` milliseconds ahead of its original time. Returns whether
    /// that changed it.
    pub fn step_wall_ms(&self, to: i64) -> bool {
        let from = self.stepped_ms.swap(to, Ordering::Relaxed);
        let mut past = self.past_steps_ms.lock();
        past.push((exec::now(), from));
        from != to
    }

    /// The least and the greatest injected wall clock offset from `since` on, in milliseconds.
    pub fn wall_steps_ms(&self, since: Duration) -> (i64, i64) {
        let current = self.stepped_ms.load(Ordering::Relaxed);
        let past = self.past_steps_ms.lock();
        let past = past.iter().filter(|(until, _)| *until >= since);
        past.fold((current, current), |(least, most), (_, ms)| {
            (least.min(*ms), most.max(*ms))
        })
    }

    /// Suspends or resumes the machine's monotonic clock.
    pub fn suspend(&self, is_suspended: bool) {
        let mut suspended = self.suspended.lock();
        let now = exec::now();
        if let Some(since) = suspended.since.take() {
            suspended.before += now - since;
            let mut suspends = self.suspends.lock();
            suspends.push(since..now);
        }
        suspended.since = is_suspended.then_some(now);
    }

    /// Virtual time in which the machine was not suspended.
    fn awake(&self) -> Duration {
        self.suspended.lock().awake()
    }

    /// The part of the virtual time `span` in which the machine was not suspended.
    pub fn awake_during(&self, span: Range<Duration>) -> Duration {
        let suspended = *self.suspended.lock();
        let suspends = self.suspends.lock();
        let current = suspended.since.map(|since| since..Duration::MAX);
        let overlap = |one: &Range<Duration>| {
            let (start, end) = (one.start.max(span.start), one.end.min(span.end));
            end.saturating_sub(start)
        };
        overlap(&span) - suspends.iter().chain(&current).map(overlap).sum()
    }

    /// Disables all buggify sites.
    pub fn disable_buggify(&self) {
        self.buggify_disabled.store(true, Ordering::Relaxed);
    }
}

/// The environment of a new process.
pub struct ProcessEnv {
    /// The seed of the run.
    pub seed: u64,
    /// The machine's number.
    pub node: u8,
    /// The disk handle of the new incarnation.
    pub disk: SimDisk,
    /// The machine's handle to the network.
    pub net: SimNet,
    /// The object store.
    pub objects: SimObjects,
    /// The machine's clock.
    pub clock: Clock,
    /// The state of the machine, which may change while the process runs.
    pub machine_state: MachineState,
    /// How often the engine takes unlikely paths.
    pub buggify_permille: u32,
    /// The additional time of each job on [`Pool::Packing`].
    pub packer_cpu_wait: Duration,
    /// The trace of the run.
    pub trace: Trace,
    /// The coverage counters of the run.
    pub marks: Marks,
}

struct Process {
    env: ProcessEnv,
    seed: u64,
    /// The process's start time, in virtual time excluding suspends.
    started: Duration,
    draws: Lock<BTreeMap<&'static str, SimRng>>,
    sites: Lock<BTreeMap<&'static str, Option<SimRng>>>,
}

/// The counts of coverage events in a run. Clones share the same state.
#[derive(Clone, Default)]
pub struct Marks {
    counts: Arc<Lock<BTreeMap<&'static str, u64>>>,
    /// The faults that wait for a mark of the engine.
    pub(crate) traps: MarkTraps,
}

impl Marks {
    /// Increments the count of `event` and returns the new count.
    pub fn add(&self, event: &'static str) -> u64 {
        let mut counts = self.counts.lock();
        let count = counts.entry(event).or_default();
        *count += 1;
        *count
    }

    /// The count of `event`.
    pub fn count(&self, event: &str) -> u64 {
        let counts = self.counts.lock();
        counts.get(event).copied().unwrap_or(0)
    }

    /// All counts.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.counts.lock().clone()
    }
}

/// The seed of the random streams of machine `node`. Machine 1 uses the seed of the run.
pub fn seed_of(seed: u64, node: u8) -> u64 {
    seed.wrapping_add((u64::from(node) - 1).wrapping_mul(0xd6e8_feb8_6659_fd93))
}

impl ProcessEnv {
    /// Creates the runtime of a process that starts now.
    pub fn into_runtime(self) -> Runtime {
        let start = self.disk.incarnation().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (disk, net) = (Disk::new(self.disk.clone()), Net::new(self.net.clone()));
        let process = Process {
            seed: seed_of(self.seed, self.node).wrapping_add(start),
            started: self.machine_state.awake(),
            env: self,
            draws: Lock::new(BTreeMap::new()),
            sites: Lock::new(BTreeMap::new()),
        };
        Runtime::new(process, disk, net)
    }
}

impl RuntimeBackend for Process {
    fn is_simulated(&self) -> bool {
        true
    }

    fn open_kv(&self, dir: &str) -> Result<Kv, KvError> {
        SimKv::open(&self.env.disk, dir).map(Kv::new)
    }

    fn destroy_kv(&self, dir: &str) -> Result<(), KvError> {
        SimKv::destroy(&self.env.disk, dir)
    }

    fn open_objects(&self, config: &ObjectsConfig) -> Result<Objects, ObjectError> {
        self.env.objects.open(config)
    }

    fn mono(&self) -> Duration {
        // See `system_wall_ms`.
        if exec::has_ended() {
            return Duration::ZERO;
        }
        let ProcessEnv {
            clock,
            machine_state,
            ..
        } = &self.env;
        clock.seen(machine_state.awake() - self.started)
    }

    fn system_wall_ms(&self) -> i64 {
        // A request that is dropped writes an audit record.
        if exec::has_ended() {
            return EPOCH_MS;
        }
        let clock = self.env.clock;
        let stepped_ms = self.env.machine_state.stepped_ms.load(Ordering::Relaxed);
        EPOCH_MS + clock.offset_ms + stepped_ms + clock.seen(exec::now()).as_millis() as i64
    }

    fn draw(&self, name: &'static str) -> u64 {
        let mut draws = self.draws.lock();
        draws
            .entry(name)
            .or_insert_with(|| stream(self.seed, name))
            .next_u64()
    }

    fn sleep(&self, duration: Duration) -> LocalBoxFuture<'static, ()> {
        let real = self.env.clock.real(duration);
        let suspended = Arc::clone(&self.env.machine_state.suspended);
        let awake = move || suspended.lock().awake();
        let (until, timer) = (awake() + real, exec::sleep(real));
        Box::pin(async move {
            timer.await;
            // Timers stop while the machine is suspended, so sleep for the remaining time.
            while let Some(left) = until.checked_sub(awake()).filter(|left| !left.is_zero()) {
                exec::sleep(left).await;
            }
        })
    }

    fn spawn_boxed(&self, _name: &'static str, task: LocalBoxFuture<'static, ()>) {
        exec::spawn_boxed(task);
    }

    fn log(&self, event: LogEvent) {
        if exec::has_ended() {
            return;
        }
        let ProcessEnv { node, trace, .. } = &self.env;
        let what = event.to_string().into();
        trace.add(exec::now(), Event::Broker { node: *node, what });
        if event.target == Category::Change.target() {
            self.env
                .machine_state
                .audited
                .lock()
                .push((exec::now(), event));
        }
    }

    fn run_job(&self, pool: Pool, job: Box<dyn FnOnce() + Send>) -> LocalBoxFuture<'static, ()> {
        let delay_us = 1 + self.draw("compute") % COMPUTE_US_MAX;
        let delay = self.sleep(
            Duration::from_micros(delay_us)
                + self.env.packer_cpu_wait * u32::from(pool == Pool::Packing),
        );
        Box::pin(async move {
            delay.await;
            job();
        })
    }

    fn incarnation(&self) -> u64 {
        self.env.disk.incarnation()
    }

    fn on_buggify(&self, site: &'static str) -> bool {
        let fire = self.env.buggify_permille;
        if fire == 0
            || self
                .env
                .machine_state
                .buggify_disabled
                .load(Ordering::Relaxed)
        {
            return false;
        }
        let mut sites = self.sites.lock();
        let rng = sites.entry(site).or_insert_with(|| {
            let mut rng = stream(self.seed, site);
            chance(&mut rng, 250).then_some(rng)
        });
        rng.as_mut().is_some_and(|rng| chance(rng, fire))
    }

    fn is_observed(&self) -> bool {
        self.env.trace.recorder().is_some()
    }

    fn on_observation(&self, observation: Observation<'_>) {
        let ProcessEnv { node, trace, .. } = &self.env;
        if !exec::has_ended() {
            trace.record(|recording| recording.observe(exec::now(), *node, observation));
        }
    }

    fn on_mark(&self, event: &'static str) {
        // Some events are frequent, so the trace shows only the first occurrences of each.
        let ProcessEnv {
            node, marks, trace, ..
        } = &self.env;
        let nth = marks.add(event);
        if nth <= MARKS_TRACED_MAX {
            trace.add(exec::now(), Event::Mark { node: *node, event });
        }
        marks.traps.on_mark(*node, event, nth);
    }
}
