//! The scheduler: one task that runs the broker's periodic jobs, such as rolls, flushes and
//! checkpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use highwater_runtime::interval;
use highwater_runtime::task::Notify;
use highwater_types::{Knob, plant};

use crate::base::context::BrokerContext;
use crate::clients::connections::Connections;
use crate::control::publisher::MetadataPublisher;
use crate::replicas::key_index::KeyIndex;
use crate::replicas::logs::LogManager;
use crate::replicas::replication::follower_fetch::FollowerSessions;

/// Tail caches and buffers that are unused for this long release their memory.
const IDLE_INTERVAL: Knob<Duration> = Knob::new("cache.idle.ms", Duration::from_secs(5));

/// How often the scheduler retries partitions that could not be created, opened or removed.
const RETRY_OFFLINE_INTERVAL: Duration = Duration::from_secs(5);

/// How often the index store is synced, unless checkpoints are rarer. A power loss may lose newer
/// entries, which a read rebuilds by scanning.
const INDEX_INTERVAL: Knob<Duration> = Knob::new("log.index.sync.ms", Duration::from_secs(60));

/// A job of a service outside the core. It runs once per [`IDLE_INTERVAL`].
pub(crate) type PeriodicJob = Box<dyn Fn()>;

/// When each job last ran.
#[derive(Default)]
struct LastRun {
    /// The previous tick.
    tick: Duration,
    roll: Duration,
    flush: Duration,
    checkpoint: Duration,
    idle: Duration,
    retry_offline: Duration,
    index: Duration,
}

/// The periodic jobs of one broker.
pub(crate) struct Scheduler {
    ctx: Arc<BrokerContext>,
    logs: Arc<LogManager>,
    key_index: Arc<KeyIndex>,
    publisher: Arc<MetadataPublisher>,
    follower_sessions: Arc<FollowerSessions>,
    connections: Arc<Connections>,
    /// Whether jobs are running: see [`Scheduler::await_idle`].
    is_busy: AtomicBool,
    became_idle: Notify,
}

impl Scheduler {
    pub(crate) fn new(
        ctx: &Arc<BrokerContext>,
        logs: &Arc<LogManager>,
        key_index: &Arc<KeyIndex>,
        publisher: &Arc<MetadataPublisher>,
        follower_sessions: &Arc<FollowerSessions>,
        connections: &Arc<Connections>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ctx: Arc::clone(ctx),
            logs: Arc::clone(logs),
            key_index: Arc::clone(key_index),
            publisher: Arc::clone(publisher),
            follower_sessions: Arc::clone(follower_sessions),
            connections: Arc::clone(connections),
            is_busy: AtomicBool::new(false),
            became_idle: Notify::default(),
        })
    }

    /// Runs the scheduler until the broker stops.
    pub(crate) async fn run(self: Arc<Self>, jobs: Vec<PeriodicJob>) {
        let ctx = &self.ctx;
        let start = ctx.runtime.mono();
        let mut done = LastRun {
            tick: start,
            roll: start,
            flush: start,
            checkpoint: start,
            idle: start,
            retry_offline: start,
            index: start,
        };
        self.count_producers().await;
        ctx.limit_monitor.memory().mark_loaded();
        loop {
            ctx.runtime.sleep(interval::TICK).await;
            // This task sets its busy flag and then reads `stopping`. `stop` does the reverse, so
            // one of them sees the other.
            self.is_busy.store(true, Ordering::SeqCst);
            if !ctx.is_stopping() {
                self.run_due_jobs(&mut done, &jobs).await;
            }
            self.is_busy.store(false, Ordering::SeqCst);
            self.became_idle.notify_all();
            if ctx.is_stopping() {
                return;
            }
        }
    }

    /// Waits until the scheduler has finished its current jobs, so that nothing changes the logs
    /// while a clean shutdown checkpoints them.
    pub(crate) async fn await_idle(&self) {
        let is_idle = || !self.is_busy.load(Ordering::SeqCst);
        self.became_idle.wait_until(is_idle).await;
    }

    async fn run_due_jobs(&self, done: &mut LastRun, jobs: &[PeriodicJob]) {
        let ctx = &self.ctx;
        ctx.disk_space.check();
        self.logs.maintain_journal();
        self.logs.update_gauges();
        ctx.shrink_buffers();
        self.connections.shrink_input();
        self.connections.end_grace_periods().await;
        if ctx.metadata.has_waiting_changes() {
            self.publisher.publish().await;
        }
        let settings = ctx.settings();
        let now = ctx.runtime.mono();
        let due = |last: &mut Duration, interval: Duration| {
            let due = now.saturating_sub(*last) >= interval;
            if due {
                *last = now;
            }
            due
        };
        let now_ms = ctx.runtime.wall_ms();
        let may_roll = ctx.disk_space.allows_idle_rolls();
        plant!("idle-log-never-rolls" => let may_roll = false);
        if due(&mut done.roll, interval::SLOW_TICK) {
            ctx.metadata.count_memory();
            for partition in ctx.catalog().partitions() {
                partition.roll_by_time(now_ms, may_roll);
                partition.retry_stalled_sync();
            }
        }
        if due(&mut done.idle, IDLE_INTERVAL.get()) {
            ctx.read_cache.release_idle();
            self.logs.release_idle();
            self.key_index.clean_up();
            self.follower_sessions.release_idle();
            ctx.frontends.notify(|frontend| frontend.release_idle());
            for job in jobs {
                job();
            }
            self.count_producers().await;
        }
        if due(
            &mut done.flush,
            Duration::from_millis(settings.flush_interval_ms),
        ) {
            ctx.catalog()
                .partitions()
                .for_each(|partition| partition.flush());
        }
        self.flush_topics(std::mem::replace(&mut done.tick, now), now);
        let checkpoint_interval = Duration::from_millis(settings.checkpoint_interval_ms);
        if due(&mut done.checkpoint, checkpoint_interval) {
            self.logs.write_checkpoint().await;
        }
        if let Some(kv) = &ctx.kv
            && due(
                &mut done.index,
                INDEX_INTERVAL.get().max(checkpoint_interval),
            )
        {
            // An error is ignored: lost index entries are rebuilt.
            let _ = kv.sync().await;
        }
        if due(&mut done.retry_offline, RETRY_OFFLINE_INTERVAL) {
            self.publisher.retry_offline_partitions().await;
            self.logs.retry_removals().await;
        }
    }

    async fn count_producers(&self) {
        let (ctx, catalog) = (&self.ctx, self.ctx.catalog());
        ctx.producer_usage
            .count(&ctx.runtime, catalog.partitions())
            .await;
        ctx.evict_producers();
    }

    /// Flushes the topics with a `flush.ms` of which a multiple lies between `previous` and `now`.
    fn flush_topics(&self, previous: Duration, now: Duration) {
        for topic in self.ctx.catalog().topics() {
            let interval_ms = topic.settings.flush_ms.map(|ms| u128::from(ms.max(1)));
            if interval_ms.is_some_and(|ms| previous.as_millis() / ms != now.as_millis() / ms) {
                topic
                    .online_partitions()
                    .for_each(|partition| partition.flush());
            }
        }
    }
}
