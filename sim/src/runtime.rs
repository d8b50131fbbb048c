//! The simulated world as the engine sees it.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_runtime::{KvError, Runtime};
use highwater_sim_disk::{SimDisk, SimKv, SimNet, chance, stream};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::RngCore;

use crate::exec;
use crate::trace::{Event, Trace};

/// 2026-01-01T00:00:00Z.
const WALL_MS: i64 = 1_767_225_600_000;

/// How many marks of each event the trace of a run shows.
const MARKS_TOLD: u64 = 20;

/// One process of the simulation. Clones share it.
#[derive(Clone)]
pub struct SimRuntime {
    process: Arc<Process>,
}

/// The machine's clock: how far off it is, and how fast it drifts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// Milliseconds that the wall clock is ahead.
    pub offset_ms: i64,
    /// How much faster than virtual time the machine's clocks run, in parts per million.
    pub drift_ppm: i64,
}

impl Clock {
    /// The time that the machine's clock measures during `duration` of virtual time.
    fn seen(self, duration: Duration) -> Duration {
        // A run lasts minutes: 64 bits are enough, and divide much faster.
        let nanos = duration.as_nanos() as i64;
        let drifted = nanos + nanos * self.drift_ppm / 1_000_000;
        Duration::from_nanos(drifted as u64)
    }

    /// The virtual time that passes while the machine's clock measures `duration`; never less.
    fn real(self, duration: Duration) -> Duration {
        let nanos =
            duration.as_nanos() as i128 * 1_000_000 / i128::from(1_000_000 + self.drift_ppm);
        Duration::from_nanos(nanos as u64 + 2)
    }
}

/// How often the engine takes unlikely paths. Each site in its code is on in a quarter of the
/// process starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Buggify {
    /// The chance in a thousand that a site that is on fires at a pass. 0: none ever does.
    pub fire_permille: u32,
}

/// How long a machine was suspended: its monotonic clock and its timers stood still, the wall clock
/// did not.
#[derive(Clone, Copy, Debug, Default)]
struct Suspended {
    /// When the present suspension began; `None` while the machine runs.
    since: Option<Duration>,
    /// How long all earlier suspensions lasted.
    before: Duration,
}

/// What a machine keeps, beside its disk, when its process ends. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Weather {
    suspended: Arc<Mutex<Suspended>>,
    /// How many milliseconds the wall clock was set ahead of its original time.
    stepped_ms: Arc<AtomicI64>,
    /// The faults are over: the engine takes no unlikely path any more.
    calm: Arc<AtomicBool>,
}

impl Weather {
    /// Sets the wall clock to `to` milliseconds ahead of its original time.
    pub fn step_wall_ms(&self, to: i64) {
        self.stepped_ms.store(to, Ordering::Relaxed);
    }

    /// The machine is suspended from now on, or wakes up.
    pub fn suspend(&self, is_suspended: bool) {
        let mut suspended = self.suspended.lock().expect("reading clocks never panics");
        let now = exec::now();
        if let Some(since) = suspended.since.take() {
            suspended.before += now - since;
        }
        suspended.since = is_suspended.then_some(now);
    }

    /// Virtual time in which the machine was not suspended.
    fn awake(&self) -> Duration {
        let suspended = *self.suspended.lock().expect("reading clocks never panics");
        suspended.since.unwrap_or_else(exec::now) - suspended.before
    }

    /// From now on the engine takes no unlikely path.
    pub fn calm_down(&self) {
        self.calm.store(true, Ordering::Relaxed);
    }
}

/// Everything that a new process gets.
pub struct Birth {
    /// The seed of the run.
    pub seed: u64,
    /// The machine's number.
    pub node: u8,
    /// The disk, of a fresh incarnation.
    pub disk: SimDisk,
    /// The network as the machine sees it.
    pub net: SimNet,
    /// The machine's clock.
    pub clock: Clock,
    /// The state of the machine, which may change while the process runs.
    pub weather: Weather,
    /// How often the engine takes unlikely paths.
    pub buggify: Buggify,
    /// The site of a planted bug in the engine.
    pub bug: Option<&'static str>,
    /// Where events go.
    pub trace: Trace,
    /// Rare events.
    pub marks: Marks,
}

struct Process {
    birth: Birth,
    seed: u64,
    /// When the process started, in the time that the machine was not suspended.
    started: Duration,
    draws: Mutex<BTreeMap<&'static str, ChaCha8Rng>>,
    sites: Mutex<BTreeMap<&'static str, Option<ChaCha8Rng>>>,
}

/// How often each rare event happened in a run. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Marks(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl Marks {
    /// Counts one more `event`; returns how many there are.
    pub fn add(&self, event: &'static str) -> u64 {
        let mut counts = self.0.lock().expect("counting never panics");
        let count = counts.entry(event).or_default();
        *count += 1;
        *count
    }

    /// All counts.
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        self.0.lock().expect("counting never panics").clone()
    }
}

/// The seed of everything that the machine `node` draws; machine 1 has that of the run.
pub fn seed_of(seed: u64, node: u8) -> u64 {
    seed.wrapping_add((u64::from(node) - 1).wrapping_mul(0xd6e8_feb8_6659_fd93))
}

impl SimRuntime {
    /// The process that starts now.
    pub fn new(birth: Birth) -> Self {
        let start = birth.disk.incarnation().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let process = Process {
            seed: seed_of(birth.seed, birth.node).wrapping_add(start),
            started: birth.weather.awake(),
            birth,
            draws: Mutex::new(BTreeMap::new()),
            sites: Mutex::new(BTreeMap::new()),
        };
        Self {
            process: Arc::new(process),
        }
    }

    fn born(&self) -> &Birth {
        &self.process.birth
    }
}

impl Runtime for SimRuntime {
    type Net = SimNet;
    type Disk = SimDisk;
    type Kv = SimKv;

    fn net(&self) -> &SimNet {
        &self.born().net
    }

    fn disk(&self) -> &SimDisk {
        &self.born().disk
    }

    fn open_kv(&self, folder: &str) -> Result<SimKv, KvError> {
        SimKv::open(&self.born().disk, folder)
    }

    fn destroy_kv(&self, folder: &str) -> Result<(), KvError> {
        SimKv::destroy(&self.born().disk, folder)
    }

    fn mono(&self) -> Duration {
        let Birth { clock, weather, .. } = self.born();
        clock.seen(weather.awake() - self.process.started)
    }

    fn wall_ms(&self) -> i64 {
        let clock = self.born().clock;
        let stepped_ms = self.born().weather.stepped_ms.load(Ordering::Relaxed);
        WALL_MS + clock.offset_ms + stepped_ms + clock.seen(exec::now()).as_millis() as i64
    }

    fn draw(&self, name: &'static str) -> u64 {
        let mut draws = self.process.draws.lock().expect("drawing never panics");
        draws
            .entry(name)
            .or_insert_with(|| stream(self.process.seed, name))
            .next_u64()
    }

    fn sleep(&self, duration: Duration) -> impl Future<Output = ()> + 'static {
        let (real, weather) = (
            self.born().clock.real(duration),
            self.born().weather.clone(),
        );
        let (until, timer) = (weather.awake() + real, exec::sleep(real));
        async move {
            timer.await;
            // Timers stand still while the machine is suspended: the rest of the time passes
            // afterwards.
            while let Some(left) = until
                .checked_sub(weather.awake())
                .filter(|left| !left.is_zero())
            {
                exec::sleep(left).await;
            }
        }
    }

    fn spawn(&self, _name: &'static str, task: impl Future<Output = ()> + 'static) {
        exec::spawn(task);
    }

    fn log(&self, line: std::fmt::Arguments<'_>) {
        let Birth { node, trace, .. } = self.born();
        let what = line.to_string().into();
        trace.add(exec::now(), Event::Broker { node: *node, what });
    }

    fn incarnation(&self) -> u64 {
        self.born().disk.incarnation()
    }

    fn buggify(&self, site: &'static str) -> bool {
        if site.starts_with("bug.") {
            return self.born().bug == Some(site);
        }
        let fire = self.born().buggify.fire_permille;
        if fire == 0 || self.born().weather.calm.load(Ordering::Relaxed) {
            return false;
        }
        let mut sites = self.process.sites.lock().expect("drawing never panics");
        let rng = sites.entry(site).or_insert_with(|| {
            let mut rng = stream(self.process.seed, site);
            chance(&mut rng, 250).then_some(rng)
        });
        rng.as_mut().is_some_and(|rng| chance(rng, fire))
    }

    fn mark(&self, event: &'static str) {
        // Some events are frequent: the trace shows only the first of each.
        let Birth {
            node, marks, trace, ..
        } = self.born();
        if marks.add(event) <= MARKS_TOLD {
            trace.add(exec::now(), Event::Mark { node: *node, event });
        }
    }
}

impl std::fmt::Debug for SimRuntime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimRuntime")
            .field("seed", &self.process.seed)
            .finish_non_exhaustive()
    }
}
