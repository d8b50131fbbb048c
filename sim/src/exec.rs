//! The only file that uses madsim: virtual time, tasks, machines that can be killed.

use std::cell::RefCell;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use highwater_sim_disk::Pace;
use madsim::runtime::{Handle, NodeHandle};
use madsim::time::TimeHandle;

/// How often [`wait`] checks.
const WAIT_TICK: Duration = Duration::from_millis(100);

/// Runs `world` under the schedule that `seed` picks. Call it on a fresh thread: thread-local state
/// must not leak from one seed into the next.
///
/// # Panics
/// When a task panics, when virtual time passes `limit`, or when every task waits for ever.
pub fn run<F: Future>(seed: u64, limit: Duration, world: F) -> F::Output {
    let mut runtime =
        madsim::runtime::Runtime::with_seed_and_config(seed, madsim::Config::default());
    runtime.set_time_limit(limit);
    let _ends = World;
    runtime.block_on(async {
        CLOCK.set(Some(TimeHandle::current()));
        world.await
    })
}

thread_local! {
    /// The clock of the world that runs on this thread: reading it here costs less than asking
    /// madsim for it.
    static CLOCK: RefCell<Option<TimeHandle>> = const { RefCell::new(None) };
}

fn with_clock<T>(read: impl FnOnce(&TimeHandle) -> T) -> T {
    CLOCK.with_borrow(|clock| read(clock.as_ref().expect("a world runs on this thread")))
}

/// Removes the clock when the world ends, also by a panic: the clock must not outlive the tasks.
struct World;

impl Drop for World {
    fn drop(&mut self) {
        drop(CLOCK.take());
    }
}

/// Virtual time since the world began.
pub fn now() -> Duration {
    with_clock(TimeHandle::elapsed)
}

/// Ready after `duration` of virtual time; never before one millisecond.
pub fn sleep(duration: Duration) -> Sleep {
    Sleep {
        timer: with_clock(|clock| clock.sleep(duration)),
        alarm: None,
    }
}

/// Calls `wrong` until it returns `None`, for at most `limit`; returns what is still wrong then.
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

/// A sleep with one timer. madsim's own sleep sets another timer at each poll, and all of them wake
/// the task, even long after the sleep was dropped.
pub struct Sleep {
    timer: madsim::time::Sleep,
    alarm: Option<Arc<Alarm>>,
}

/// The waker that the timer calls; `None` once the sleep is dropped.
struct Alarm(Mutex<Option<Waker>>);

impl Alarm {
    fn lock(&self) -> MutexGuard<'_, Option<Waker>> {
        self.0.lock().expect("changing a waker never panics")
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
            return Poll::Ready(());
        }
        if let Some(alarm) = &self.alarm {
            if let Some(waker) = &mut *alarm.lock() {
                waker.clone_from(cx.waker());
            }
            return Poll::Pending;
        }
        let alarm = Arc::new(Alarm(Mutex::new(Some(cx.waker().clone()))));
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

/// Runs `task` on the machine of the caller.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    drop(madsim::task::spawn_local(task));
}

/// Virtual time for the devices.
pub struct VirtualTime;

impl Pace for VirtualTime {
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

/// A machine whose process runs `init` at each start.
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
                .init(init)
                .build(),
        }
    }

    /// Ends the process: no task of it runs on.
    pub fn kill(&self) {
        // Resumes first: madsim drops the ready tasks of a paused process while it holds its own
        // lock.
        self.resume();
        Handle::current().kill(self.node.id());
    }

    /// Stops every task of the process where it is, as SIGSTOP does.
    pub fn pause(&self) {
        Handle::current().pause(self.node.id());
    }

    /// Lets a paused process go on.
    pub fn resume(&self) {
        Handle::current().resume(self.node.id());
    }

    /// Kills the process if it still runs, and starts it again.
    pub fn restart(&self) {
        self.kill();
        Handle::current().restart(self.node.id());
    }
}
