//! A single-threaded executor with a clock that jumps to the next timer when nothing is ready.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::{Arc, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use highwater_runtime::Lock;

use crate::net::VirtualClock;

type Task = Pin<Box<dyn Future<Output = ()>>>;

thread_local! {
    /// The tasks of all executors on this thread: `(executor, task) -> (process, future)`. Tasks
    /// are not `Send`, so they cannot be stored in the executor, which is.
    static TASKS: RefCell<BTreeMap<(u64, u64), (u64, Task)>> =
        const { RefCell::new(BTreeMap::new()) };
}

/// The task id of the future passed to `block_on`.
const MAIN: u64 = 0;

/// A clock and a ready queue. Clones share them and belong to one process.
#[derive(Clone)]
pub(crate) struct Executor {
    id: u64,
    /// The process that owns the tasks spawned through this handle. Its death drops only those
    /// tasks.
    process: u64,
    inner: Arc<Lock<Inner>>,
}

#[derive(Default)]
struct Inner {
    now: Duration,
    timers: BTreeMap<(Duration, u64), Waker>,
    ready: VecDeque<u64>,
    next: u64,
    /// The paused processes, each with the tasks that became ready meanwhile.
    paused: BTreeMap<u64, Vec<u64>>,
    /// Woken when a task becomes ready between two calls of [`Executor::run_until`].
    driver: Option<Waker>,
}

struct TaskWaker {
    task: u64,
    inner: Arc<Lock<Inner>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut inner = self.inner.lock();
        if !inner.ready.contains(&self.task) {
            inner.ready.push_back(self.task);
        }
        let driver = inner.driver.take();
        drop(inner);
        if let Some(driver) = driver {
            driver.wake();
        }
    }
}

impl Executor {
    /// Creates an executor whose clock starts at `now`.
    pub fn new(now: Duration) -> Self {
        static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(1);
        let id = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let inner = Inner {
            now,
            next: MAIN + 1,
            ..Inner::default()
        };
        Self {
            id,
            process: MAIN,
            inner: Arc::new(Lock::new(inner)),
        }
    }

    /// Returns a handle for another process, with the same clock and ready queue.
    pub fn new_process(&self) -> Self {
        let mut inner = self.lock();
        let process = inner.next;
        inner.next += 1;
        drop(inner);
        Self {
            process,
            ..self.clone()
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    fn waker(&self, task: u64) -> Waker {
        Arc::new(TaskWaker {
            task,
            inner: self.inner.clone(),
        })
        .into()
    }

    /// Spawns `task`. It runs on this thread during `block_on`.
    pub fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        let mut inner = self.lock();
        let id = inner.next;
        inner.next += 1;
        drop(inner);
        let task: Task = Box::pin(task);
        TASKS.with_borrow_mut(|tasks| tasks.insert((self.id, id), (self.process, task)));
        self.waker(id).wake();
    }

    /// Runs all tasks until `main` completes.
    ///
    /// # Panics
    /// On deadlock: no task is ready and no timer is pending.
    pub fn block_on<F: Future>(&self, main: F) -> F::Output {
        let mut main = pin!(main);
        let waker = self.waker(MAIN);
        self.lock().ready.push_back(MAIN);
        loop {
            let Some(task) = self.next_ready(Duration::MAX) else {
                panic!("deadlock: no task is ready and no timer is pending")
            };
            if task == MAIN {
                if let Poll::Ready(value) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return value;
                }
                continue;
            }
            self.poll(task);
        }
    }

    /// See [`crate::TestRuntime::run_until`].
    pub fn run_until(
        &self,
        until: Duration,
        driver: &Waker,
        on_idle: &mut dyn FnMut(),
    ) -> Option<Duration> {
        let mut run = || {
            while let Some(task) = self.next_ready(until) {
                self.poll(task);
                if self.lock().ready.is_empty() {
                    on_idle();
                }
            }
        };
        self.lock().driver = None;
        // An external event woke these tasks at `until`, so the earlier timers come first.
        let woken = std::mem::take(&mut self.lock().ready);
        run();
        let mut inner = self.lock();
        inner.now = inner.now.max(until);
        inner.ready.extend(woken);
        drop(inner);
        run();
        let mut inner = self.lock();
        inner.driver = Some(driver.clone());
        if inner.ready.is_empty() {
            inner.timers.keys().next().map(|(at, _)| *at)
        } else {
            Some(inner.now)
        }
    }

    /// Stops polling the tasks of this process.
    pub fn pause(&self) {
        self.lock().paused.entry(self.process).or_default();
    }

    /// Undoes [`Executor::pause`].
    pub fn resume(&self) {
        let ready = self.lock().paused.remove(&self.process);
        for task in ready.into_iter().flatten() {
            self.waker(task).wake();
        }
    }

    /// Polls a spawned task, unless it has finished or its process is paused.
    fn poll(&self, id: u64) {
        let key = (self.id, id);
        let Some((process, mut task)) = TASKS.with_borrow_mut(|tasks| tasks.remove(&key)) else {
            return;
        };
        if let Some(ready) = self.lock().paused.get_mut(&process) {
            ready.push(id);
            TASKS.with_borrow_mut(|tasks| tasks.insert(key, (process, task)));
            return;
        }
        let waker = self.waker(id);
        if task
            .as_mut()
            .poll(&mut Context::from_waker(&waker))
            .is_pending()
        {
            TASKS.with_borrow_mut(|tasks| tasks.insert(key, (process, task)));
        }
    }

    /// Returns the next ready task. If there is none, advances the clock to the next timer, unless
    /// that is after `until`.
    fn next_ready(&self, until: Duration) -> Option<u64> {
        loop {
            let mut inner = self.lock();
            if let Some(task) = inner.ready.pop_front() {
                return Some(task);
            }
            let next = inner.timers.first_entry();
            let ((at, _), timer) = next.filter(|it| it.key().0 <= until)?.remove_entry();
            inner.now = inner.now.max(at);
            drop(inner);
            timer.wake();
        }
    }

    /// Drops every task of this process, to simulate its death.
    pub fn drop_tasks(&self) {
        self.lock().paused.remove(&self.process);
        loop {
            let range = (self.id, 0)..=(self.id, u64::MAX);
            let task = TASKS.with_borrow_mut(|tasks| {
                let mut tasks_here = tasks.range(range);
                let (key, _) = tasks_here.find(|(_, (process, _))| *process == self.process)?;
                let key = *key;
                tasks.remove(&key)
            });
            match task {
                Some(task) => drop(task),
                None => return,
            }
        }
    }
}

impl VirtualClock for Executor {
    fn now(&self) -> Duration {
        self.lock().now
    }

    fn sleep(&self, duration: Duration) -> Task {
        Box::pin(Sleep {
            executor: self.clone(),
            until: self.now() + duration,
            timer: None,
        })
    }
}

/// A future that completes at `until`. Dropping it cancels its timer.
struct Sleep {
    executor: Executor,
    until: Duration,
    timer: Option<(Duration, u64)>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let mut inner = this.executor.lock();
        if let Some(timer) = this.timer.take() {
            inner.timers.remove(&timer);
        }
        if inner.now >= this.until {
            return Poll::Ready(());
        }
        let timer = (this.until, inner.next);
        inner.next += 1;
        inner.timers.insert(timer, cx.waker().clone());
        this.timer = Some(timer);
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        if let Some(timer) = self.timer {
            self.executor.lock().timers.remove(&timer);
        }
    }
}
