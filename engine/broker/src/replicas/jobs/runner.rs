//! Runs a [`PartitionJob`] on the partitions that are due.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_runtime::interval;
use highwater_runtime::task::timeout;

use super::queue::JobQueue;
use super::{Outcome, PartitionJob};
use crate::base::context::BrokerContext;

/// The shortest sleep. The longest is [`interval::SLOW_TICK`], so that a changed interval takes effect.
const SLEEP_MIN: Duration = Duration::from_millis(10);

/// The tasks of one job, which all run on one core.
///
/// Invariant: each running partition has a task of its own.
pub(crate) struct JobRunner<J> {
    ctx: Arc<BrokerContext>,
    job: J,
    queue: RefCell<JobQueue>,
    task_count: Cell<usize>,
}

impl<J: PartitionJob> JobRunner<J> {
    /// Runs `job` on this core until the broker stops.
    pub(crate) fn spawn(ctx: &Arc<BrokerContext>, job: J) {
        ctx.runtime
            .spawn("job-runner", Self::run(Arc::clone(ctx), job));
    }

    async fn run(ctx: Arc<BrokerContext>, job: J) {
        let this = Rc::new(Self {
            ctx,
            job,
            queue: RefCell::new(JobQueue::new(J::BACKOFF)),
            task_count: Cell::new(0),
        });
        let runtime = &this.ctx.runtime;
        let (mut checked_at, wakeup) = (runtime.mono(), this.job.wakeup());
        while !this.ctx.is_stopping() {
            let left = this
                .job
                .interval()
                .saturating_sub(runtime.mono() - checked_at);
            timeout(
                runtime,
                left.clamp(SLEEP_MIN, interval::SLOW_TICK),
                wakeup.notified(),
            )
            .await;
            if wakeup.take().is_empty() && left > interval::SLOW_TICK {
                continue;
            }
            checked_at = runtime.mono();
            this.job.begin_check();
            this.queue_due_partitions();
            let waiting_count = this.queue.borrow().waiting_count();
            let free_count = this.job.tasks_max().saturating_sub(this.task_count.get());
            for _ in 0..waiting_count.min(free_count) {
                this.task_count.update(|count| count + 1);
                runtime.spawn(J::TASK_NAME, Rc::clone(&this).work());
            }
            // A check visits all partitions, so frequent wakeups share one.
            runtime.sleep(SLEEP_MIN).await;
        }
    }

    fn queue_due_partitions(&self) {
        let (catalog, mut due) = (self.ctx.catalog(), Vec::new());
        for topic in catalog.topics() {
            let partitions = topic.online_partitions();
            due.extend(partitions.filter_map(|partition| {
                Some((self.job.priority(topic, partition)?, partition.key()))
            }));
        }
        let mut queue = self.queue.borrow_mut();
        queue.retain_failed(|key| catalog.with_key(key).is_some());
        queue.add(due, self.ctx.runtime.mono());
    }

    /// Empties the queue, and fills it again for as long as the job makes progress.
    async fn work(self: Rc<Self>) {
        while self.drain_queue().await {
            self.queue_due_partitions();
        }
        self.task_count.update(|count| count - 1);
        self.check();
    }

    /// Returns whether any run made progress.
    async fn drain_queue(&self) -> bool {
        let mut has_progress = false;
        let take = || self.queue.borrow_mut().take();
        while let Some((key, attempt)) = take() {
            self.check();
            let partition = self.ctx.catalog().with_key(key).cloned();
            let outcome = match partition.filter(|_| !self.ctx.is_stopping()) {
                Some(partition) => self.job.run(&partition, attempt).await,
                None => Outcome::Skipped,
            };
            has_progress |= outcome == Outcome::Progress;
            let now = self.ctx.runtime.mono();
            self.queue.borrow_mut().finish(key, outcome, now);
        }
        self.job.on_drained().await;
        has_progress
    }

    fn check(&self) {
        let (running, tasks) = (self.queue.borrow().running_count(), self.task_count.get());
        assert!(
            running <= tasks,
            "{running} partitions run in {tasks} tasks of the job {}",
            J::TASK_NAME
        );
    }
}
