//! The scheduler: one task that runs the broker's periodic jobs, such as retention, flushes and
//! checkpoints.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_partition::Partition;
use highwater_types::plant;

use crate::{Broker, access};

/// How often the scheduler wakes up; each job has its own interval on top of this.
const TICK: Duration = Duration::from_millis(250);

/// How often the scheduler checks for segments that must roll because of their age.
const ROLL_INTERVAL: Duration = Duration::from_secs(1);

/// Tail caches and buffers that are unused for this long release their memory.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the scheduler retries partitions that could not be created or opened.
const RETRY_OFFLINE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the index store is synced. A power loss may lose newer entries, which a read rebuilds
/// by scanning.
const INDEX_INTERVAL: Duration = Duration::from_secs(60);

/// When each job last ran.
#[derive(Default)]
struct LastRun {
    /// The previous tick.
    tick: Duration,
    /// When the first retention check is due, if `log.initial.task.delay.ms` is set and that check
    /// has not run yet.
    first_retention: Option<Duration>,
    retention: Duration,
    roll: Duration,
    flush: Duration,
    checkpoint: Duration,
    idle: Duration,
    retry_offline: Duration,
    index: Duration,
}

impl Broker {
    /// Runs the scheduler until the broker stops.
    pub(crate) async fn run_scheduler(self: Arc<Self>) {
        let start = self.runtime.mono();
        let delay_ms = self.settings().initial_task_delay_ms;
        let mut done = LastRun {
            tick: start,
            first_retention: delay_ms.map(|ms| start.saturating_add(Duration::from_millis(ms))),
            retention: start,
            roll: start,
            flush: start,
            checkpoint: start,
            idle: start,
            retry_offline: start,
            index: start,
        };
        loop {
            self.runtime.sleep(TICK).await;
            // This task sets its busy flag and then reads `stopping`. `stop` does the reverse, so
            // one of them sees the other.
            self.scheduler_busy.store(true, Ordering::SeqCst);
            if !self.stopping.load(Ordering::SeqCst) {
                self.run_due_jobs(&mut done).await;
            }
            self.scheduler_busy.store(false, Ordering::SeqCst);
            if self.is_stopping() {
                return;
            }
        }
    }

    /// Waits until the scheduler has finished its current jobs, so that nothing changes the logs
    /// while a clean shutdown checkpoints them.
    pub(crate) async fn await_scheduler_idle(&self) {
        while self.scheduler_busy.load(Ordering::SeqCst) {
            self.runtime.sleep(TICK / 10).await;
        }
    }

    async fn run_due_jobs(self: &Arc<Self>, done: &mut LastRun) {
        let replica_count = self.catalog().partitions().count();
        self.disk_space.set_replica_count(replica_count);
        self.disk_space.check(&self.runtime);
        if self.metadata.has_waiting_changes() {
            self.publish_metadata().await;
        }
        let settings = self.settings();
        let now = self.runtime.mono();
        let due = |last: &mut Duration, interval: Duration| {
            let due = now.saturating_sub(*last) >= interval;
            if due {
                *last = now;
            }
            due
        };
        let retention = Duration::from_millis(settings.retention_check_interval_ms);
        let now_ms = self.runtime.wall_ms();
        // Retention waits for its interval even if timestamps are old, so that a user who copies an
        // old topic into this one can read the copy first. The interval is shorter while the disk
        // is full.
        let full = self.disk_is_full();
        let may_roll = self.disk_space.allows_idle_rolls();
        plant!(IdleLogNeverRolls => let may_roll = false);
        let retention = match done.first_retention {
            _ if full => retention.min(ROLL_INTERVAL),
            Some(first) => first.saturating_sub(done.retention),
            None => retention,
        };
        if due(&mut done.retention, retention) {
            done.first_retention = None;
            for partition in self.catalog().partitions() {
                partition.apply_retention(
                    now_ms,
                    may_roll,
                    access::retention_limit(self, partition),
                );
            }
        }
        if due(&mut done.roll, ROLL_INTERVAL) {
            self.catalog()
                .partitions()
                .for_each(|partition| partition.roll_by_time(now_ms, may_roll));
        }
        if due(&mut done.idle, IDLE_INTERVAL) {
            self.catalog()
                .partitions()
                .for_each(|partition| partition.release_tail());
            self.blocks.release_idle();
            self.frontends.notify(|frontend| frontend.release_idle());
        }
        if due(
            &mut done.flush,
            Duration::from_millis(settings.flush_interval_ms),
        ) {
            self.catalog().partitions().for_each(Partition::flush);
        }
        self.flush_topics(std::mem::replace(&mut done.tick, now), now);
        if due(
            &mut done.checkpoint,
            Duration::from_millis(settings.checkpoint_interval_ms),
        ) {
            self.write_checkpoint().await;
        }
        if let Some(kv) = &self.kv
            && due(&mut done.index, INDEX_INTERVAL)
        {
            // An error is ignored: lost index entries are rebuilt.
            let _ = kv.sync().await;
        }
        if due(&mut done.retry_offline, RETRY_OFFLINE_INTERVAL) {
            self.retry_offline_partitions().await;
        }
    }

    /// Flushes the topics with a `flush.ms` of which a multiple lies between `previous` and `now`.
    fn flush_topics(&self, previous: Duration, now: Duration) {
        for topic in self.catalog().topics() {
            let interval_ms = topic.settings.flush_ms.map(|ms| u128::from(ms.max(1)));
            if interval_ms.is_some_and(|ms| previous.as_millis() / ms != now.as_millis() / ms) {
                topic.online_partitions().for_each(Partition::flush);
            }
        }
    }
}
