//! The executor: virtual time, tasks and killable machines. This is the only file that uses madsim.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use highwater_runtime::Lock;
use highwater_sim_runtime::VirtualClock;
use madsim::runtime::{Handle, NodeHandle};
use madsim::task::{AbortHandle, NodeId};
use madsim::time::TimeHandle;

/// The first cluster seed. Lower seeds generate single-node runs.
pub const CLUSTER_SEEDS: u64 = 1_000_000;

/// The first seed with two clusters and links between them.
pub const LINK_SEEDS: u64 = 5_000_000_000;

/// The first seed with a centre and two sites.
pub const SITE_SEEDS: u64 = 6_000_000_000;

/// Polling interval of [`wait`].
const WAIT_TICK: Duration = Duration::from_millis(100);

/// Runs the future `world` under the schedule that `seed` selects. Call it on a fresh thread:
/// thread-local state must not leak from one seed into the next.
///
/// # Panics
/// If a task panics, virtual time exceeds `limit`, or all tasks are deadlocked.
pub fn run<F: Future>(seed: u64, limit: Duration, world: F) -> F::Output {
    let mut runtime =
        madsim::runtime::Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.set_time_limit(limit);
    let _ends = ClockGuard;
    runtime.block_on(async {
        CLOCK.set(Some(TimeHandle::current()));
        CLIENT_TASKS.set(Some((madsim::plugin::node(), Vec::new())));
        let output = observed(Box::pin(world)).await;
        drop_client_tasks().await;
        output
    })
}

/// A waiting task and the timer or socket that has its waker refer to each other. Without this, they
/// would keep the whole run in memory until the process exits.
async fn drop_client_tasks() {
    let (_, tasks) = CLIENT_TASKS.take().expect("it was set at the start");
    tasks.iter().for_each(AbortHandle::abort);
    sleep(Duration::ZERO).await;
}

thread_local! {
    /// The clock of the simulation on this thread, cached because looking it up in madsim is
    /// slower.
    static CLOCK: RefCell<Option<TimeHandle>> = const { RefCell::new(None) };

    /// The machine of the main task, which cannot be killed, and the tasks that were spawned on it.
    static CLIENT_TASKS: RefCell<Option<(NodeId, Vec<AbortHandle>)>> = const { RefCell::new(None) };

    /// See [`after_each_step`].
    static OBSERVERS: RefCell<Vec<Box<dyn Fn()>>> = const { RefCell::new(Vec::new()) };
}

/// Calls `observer` after each poll of the main task and of every task that is spawned from now on.
/// Unlike a task of its own, an observer does not change the schedule.
pub fn after_each_step(observer: impl Fn() + 'static) {
    OBSERVERS.with_borrow_mut(|observers| observers.push(Box::new(observer)));
}

/// Continues with another order of the ready tasks, which `seed` selects.
pub fn change_task_order(seed: u64) {
    // madsim's generator cannot be seeded again, so skip some of its numbers. Runs that skip
    // nearly the same count can converge again, so consecutive seeds are spread out.
    let mut rng = madsim::rand::thread_rng();
    for _ in 0..=seed.wrapping_mul(7_919) % 100_003 {
        madsim::rand::RngCore::next_u64(&mut rng);
    }
}

fn observed<F: Future + ?Sized>(mut task: Pin<Box<F>>) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let polled = task.as_mut().poll(cx);
        OBSERVERS.with_borrow(|observers| observers.iter().for_each(|observe| observe()));
        polled
    })
}

fn with_clock<T>(read: impl FnOnce(&TimeHandle) -> T) -> T {
    CLOCK.with_borrow(|clock| read(clock.as_ref().expect("a simulation runs on this thread")))
}

/// Clears the cached clock when the simulation ends or panics. The clock must not outlive the
/// tasks.
struct ClockGuard;

impl Drop for ClockGuard {
    fn drop(&mut self) {
        drop((CLOCK.take(), CLIENT_TASKS.take()));
    }
}

/// Whether the simulation has ended. Its remaining tasks are then dropped, without a clock.
pub fn has_ended() -> bool {
    CLOCK.with_borrow(Option::is_none)
}

/// Virtual time since the simulation began.
pub fn now() -> Duration {
    with_clock(TimeHandle::elapsed)
}

/// Sleeps for `duration` of virtual time, and for at least one millisecond.
pub fn sleep(duration: Duration) -> Sleep {
    Sleep {
        timer: with_clock(|clock| clock.sleep(duration)),
        alarm: None,
    }
}

/// Polls `wrong` until it returns `None`, for at most `limit`. On timeout, returns its last result.
pub async fn wait<T>(limit: Duration, wrong: impl Fn() -> Option<T>) -> Option<T> {
    let until = now() + limit;
    loop {
        let is = wrong()?;
        if now() >= until {
            return Some(is);
        }
        sleep(WAIT_TICK).await;
    }
}

/// A sleep that registers a single timer. madsim's own sleep registers a new timer on each poll,
/// and all of them wake the task, even long after the sleep was dropped.
pub struct Sleep {
    timer: madsim::time::Sleep,
    alarm: Option<Arc<Alarm>>,
}

/// The waker that the timer calls; `None` once the sleep is dropped.
struct Alarm(Lock<Option<Waker>>);

impl Alarm {
    fn lock(&self) -> MutexGuard<'_, Option<Waker>> {
        self.0.lock()
    }

    fn take(&self) -> Option<Waker> {
        self.lock().take()
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        if let Some(waker) = self.take() {
            waker.wake();
        }
    }
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.timer.is_elapsed() {
            // The timer has fired and taken the waker, so `drop` need not lock the alarm.
            self.alarm = None;
            return Poll::Ready(());
        }
        if let Some(alarm) = &self.alarm {
            if let Some(waker) = &mut *alarm.lock() {
                waker.clone_from(cx.waker());
            }
            return Poll::Pending;
        }
        let alarm = Arc::new(Alarm(Lock::new(Some(cx.waker().clone()))));
        let waker = Waker::from(Arc::clone(&alarm));
        self.alarm = Some(alarm);
        Pin::new(&mut self.timer).poll(&mut Context::from_waker(&waker))
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(alarm) = &self.alarm {
            drop(alarm.take());
        }
    }
}

/// Spawns `task` on the caller's machine.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    spawn_boxed(Box::pin(task));
}

/// Not generic, so that madsim's task code is compiled once and not for each type of task.
pub fn spawn_boxed(task: Pin<Box<dyn Future<Output = ()>>>) {
    let spawned = if OBSERVERS.with_borrow(|observers| !observers.is_empty()) {
        madsim::task::spawn_local(observed(task))
    } else {
        madsim::task::spawn_local(task)
    };
    CLIENT_TASKS.with_borrow_mut(|clients| {
        if let Some((node, tasks)) = clients
            && *node == madsim::plugin::node()
        {
            if tasks.len() == tasks.capacity() {
                tasks.retain(|task| !task.is_finished());
            }
            tasks.push(spawned.abort_handle());
        }
    });
}

/// The virtual clock for simulated devices.
pub struct VirtualTime;

impl VirtualClock for VirtualTime {
    fn now(&self) -> Duration {
        now()
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()>>> {
        if duration.is_zero() {
            return Box::pin(std::future::ready(()));
        }
        Box::pin(sleep(duration))
    }
}

/// A simulated machine, whose process runs `init` at each startup.
pub struct Machine {
    node: NodeHandle,
}

impl Machine {
    /// Builds the machine and starts its process.
    pub fn start<F: Future<Output = ()> + 'static>(
        name: &str,
        init: impl Fn() -> F + Send + Sync + 'static,
    ) -> Self {
        Self {
            node: Handle::current()
                .create_node()
                .name(name)
                .init(move || observed(Box::pin(init())))
                .build(),
        }
    }

    /// Kills the process and all its tasks.
    pub fn kill(&self) {
        // Resume first: madsim drops the ready tasks of a paused process while holding its own
        // lock.
        self.resume();
        Handle::current().kill(self.node.id());
    }

    /// Pauses all tasks of the process, like SIGSTOP.
    pub fn pause(&self) {
        Handle::current().pause(self.node.id());
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        Handle::current().resume(self.node.id());
    }

    /// Kills the process if it still runs, and starts it again.
    pub fn restart(&self) {
        self.kill();
        Handle::current().restart(self.node.id());
    }
}
