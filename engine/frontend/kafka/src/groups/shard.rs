//! Drives the group coordinator of one partition: passes it events under a lock and executes its
//! effects in order.

mod journal;
mod time;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use highwater_broker::Broker;
use highwater_coordinator::{
    AppendId, Config, Coordinator, Effect, Event, Now, Record, Replay, Response, Token,
};
use highwater_metadata::settings::BrokerSettings;
use highwater_partition::{Ack, AckError, Partition, ProduceError, Status};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Runtime, error};
use highwater_types::{Offset, TopicId};

use crate::error_code::ResponseError;

/// How long to wait for followers when deleting old records. A slower follower deletes them later.
const DELETE_RECORDS_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a request waits for its change to become durable. Kafka: `offsets.commit.timeout.ms`.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// The full state is rewritten to the log, and older records are deleted, once the log has grown by
/// both this many bytes and twice the size of the previous rewrite.
const GROWTH_BYTES_MIN: usize = 8 << 20;

/// A group coordinator and its `__consumer_offsets` partition. Kafka: GroupCoordinatorShard.
pub(crate) struct GroupShard<R: Runtime> {
    pub(super) runtime: R,
    pub(super) partition: Arc<Partition<R>>,
    state: Mutex<State>,
}

/// The lifecycle state of a coordinator.
#[expect(
    clippy::large_enum_variant,
    reason = "one per __consumer_offsets partition, and nearly always Ready"
)]
enum Phase {
    /// The log is being replayed. No group is served until the replay completes.
    Loading,
    /// Groups are served.
    Ready(Coordinator),
    /// The log cannot be loaded; the error has been logged.
    Failed,
    /// This broker no longer serves the partition.
    Closed,
}

struct State {
    phase: Phase,
    config: Config,
    tokens: u64,
    waiting: BTreeMap<Token, oneshot::Sender<Response>>,
    /// Appends that are waiting to become durable, in log order.
    acks: VecDeque<(AppendId, oneshot::Receiver<Result<(), AckError>>)>,
    /// Whether a task is awaiting the first of `acks`.
    acking: bool,
    /// The first offset of each append that is not durable yet.
    bases: BTreeMap<AppendId, Offset>,
    /// Bytes appended since the last rewrite began (or read while loading), and the size of that
    /// rewrite.
    grown_bytes: usize,
    rewrite_bytes: usize,
    /// Whether a rewrite has started and is not durable yet.
    is_rewriting: bool,
    /// Whether the broker's lease has expired. If so, no request reaches this coordinator and no
    /// member session expires.
    is_lease_expired: bool,
    /// When the timer task next wakes, in monotonic milliseconds, and a sender to wake it earlier.
    sleeps_until_ms: u64,
    wake: Option<oneshot::Sender<()>>,
    is_timer_running: bool,
}

impl<R: Runtime> GroupShard<R> {
    /// Starts a coordinator for `partition`. It serves groups once it has loaded the partition's
    /// records.
    pub(super) fn open(broker: &Broker<R>, partition: &Arc<Partition<R>>) -> Arc<Self> {
        let shard = Arc::new(Self {
            runtime: broker.runtime().clone(),
            partition: Arc::clone(partition),
            state: Mutex::new(State {
                phase: Phase::Loading,
                config: config_of(&broker.settings()),
                tokens: 0,
                waiting: BTreeMap::new(),
                acks: VecDeque::new(),
                acking: false,
                bases: BTreeMap::new(),
                grown_bytes: 0,
                rewrite_bytes: 0,
                is_rewriting: false,
                is_lease_expired: false,
                sleeps_until_ms: 0,
                wake: None,
                is_timer_running: false,
            }),
        });
        let offsets = partition.offsets();
        if offsets.start == offsets.end {
            // Nothing to load: serve groups immediately, so that the first member in a new cluster
            // does not have to retry.
            shard.activate(|config, now| Replay::default().finish(config, now), 0);
        } else {
            let state = broker.metadata().state();
            let known = state.topics().map(|topic| topic.id).collect();
            // A single-node broker's metadata may be an older copy that lacks some topics.
            shard.load((!broker.is_alone()).then_some(known));
        }
        shard
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("the lock is not poisoned")
    }

    /// Submits a request to the coordinator and waits for its response.
    ///
    /// # Errors
    /// The error code for the client, which must retry or find another coordinator.
    pub(crate) async fn submit(
        self: &Arc<Self>,
        broker: &Broker<R>,
        request: impl FnOnce(Token) -> Event,
    ) -> Result<Response, ResponseError> {
        let response = {
            let mut state = self.lock();
            state
                .coordinator()?
                .configure(config_of(&broker.settings()));
            state.tokens += 1;
            let token = Token(state.tokens);
            let (sender, response) = oneshot::channel();
            state.waiting.insert(token, sender);
            self.run(&mut state, request(token));
            response
        };
        response
            .await
            .map_err(|oneshot::Canceled| ResponseError::NotCoordinator)
    }

    /// Like [`GroupShard::submit`], for a write that completes once it is durable. Times out after
    /// [`WRITE_TIMEOUT`]: with too few in-sync replicas the write may never complete, and a waiting
    /// client cannot send heartbeats.
    ///
    /// # Errors
    /// As [`GroupShard::submit`]. After [`ResponseError::CoordinatorNotAvailable`] the write may
    /// still take effect.
    pub(crate) async fn submit_write(
        self: &Arc<Self>,
        broker: &Broker<R>,
        request: impl FnOnce(Token) -> Event,
    ) -> Result<Response, ResponseError> {
        let response = timeout(&self.runtime, WRITE_TIMEOUT, self.submit(broker, request)).await;
        response.unwrap_or(Err(ResponseError::CoordinatorNotAvailable))
    }

    /// Reads the coordinator's state.
    ///
    /// # Errors
    /// As [`GroupShard::submit`].
    pub(crate) fn read<T>(&self, look: impl FnOnce(&Coordinator) -> T) -> Result<T, ResponseError> {
        let mut state = self.lock();
        Ok(look(state.coordinator()?))
    }

    /// Deletes the offsets that were committed for deleted topics.
    pub(super) fn topics_deleted(self: &Arc<Self>, topics: Vec<TopicId>) {
        // Ignored while loading. Any offsets left behind belong to a topic id that is never reused,
        // and are deleted at the next load.
        self.event(Event::TopicsDeleted(topics));
    }

    /// Closes the coordinator, because this broker no longer serves the partition.
    pub(super) fn close(self: &Arc<Self>) {
        let mut state = self.lock();
        // Hold the lock throughout: no request may reach a coordinator that has just dropped its
        // groups.
        if matches!(state.phase, Phase::Ready(_)) {
            self.run(&mut state, Event::Unload);
        }
        state.phase = Phase::Closed;
        state.waiting.clear();
        state.acks.clear();
        state.wake = None;
    }

    /// Starts serving groups after loading.
    ///
    /// Returns `false` if this broker no longer serves the partition.
    pub(super) fn activate(
        self: &Arc<Self>,
        make: impl FnOnce(Config, Now) -> Coordinator,
        read_bytes: usize,
    ) -> bool {
        let mut state = self.lock();
        if !matches!(state.phase, Phase::Loading) {
            return false;
        }
        let coordinator = make(state.config.clone(), self.now());
        state.phase = Phase::Ready(coordinator);
        (state.grown_bytes, state.rewrite_bytes) = (read_bytes, 0);
        state.is_rewriting = false;
        if !state.is_timer_running {
            state.is_timer_running = true;
            let shard = Arc::clone(self);
            self.runtime
                .spawn("group-timers", async move { shard.run_timers().await });
        }
        state.wake_timers();
        true
    }

    /// Marks the load as permanently failed.
    pub(super) fn mark_failed(&self) {
        let mut state = self.lock();
        if matches!(state.phase, Phase::Loading) {
            state.phase = Phase::Failed;
        }
    }

    /// Whether the coordinator is still loading.
    pub(super) fn is_loading(&self) -> bool {
        matches!(self.lock().phase, Phase::Loading)
    }

    /// Passes the coordinator an event that has no response. Ignored unless groups are being
    /// served.
    pub(super) fn event(self: &Arc<Self>, event: Event) {
        let mut state = self.lock();
        if matches!(state.phase, Phase::Ready(_)) {
            self.run(&mut state, event);
        }
    }

    pub(super) fn now(&self) -> Now {
        let mono_ms = u64::try_from(self.runtime.mono().as_millis()).unwrap_or(u64::MAX);
        Now {
            mono_ms,
            wall_ms: self.runtime.wall_ms(),
        }
    }

    /// Handles `event`, executes its effects, and handles any resulting events.
    fn run(self: &Arc<Self>, state: &mut State, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let Phase::Ready(coordinator) = &mut state.phase else {
                return;
            };
            let mut effects = Vec::new();
            let durable = if let Event::Durable(id) = event {
                Some(id)
            } else {
                None
            };
            let rewrites = matches!(event, Event::Rewrite);
            // After this event the coordinator has no groups, so a rewrite would erase the log.
            let is_over = matches!(event, Event::Unload);
            coordinator.handle(self.now(), event, &mut effects);
            for effect in effects {
                self.execute(state, effect, &mut events);
            }
            if let Some(durable) = durable {
                state.bases.retain(|id, _| *id > durable);
            }
            if rewrites && state.grown_bytes > 0 {
                // Only the rewrite was appended since the check below.
                state.rewrite_bytes = std::mem::take(&mut state.grown_bytes);
            }
            // Simulated logs never reach the threshold, so `buggify` triggers the rewrite.
            let is_grown = state.grown_bytes > state.growth_bytes_max()
                || self.runtime.buggify("group.log-rewritten-early");
            if events.is_empty() && is_grown && !state.is_rewriting && !is_over {
                (state.grown_bytes, state.is_rewriting) = (0, true);
                events.push_back(Event::Rewrite);
            }
        }
        state.wake_timers();
        if !state.acking && !state.acks.is_empty() {
            state.acking = true;
            let shard = Arc::clone(self);
            self.runtime
                .spawn("group-acks", async move { shard.await_acks().await });
        }
    }

    fn execute(self: &Arc<Self>, state: &mut State, effect: Effect, events: &mut VecDeque<Event>) {
        match effect {
            Effect::Respond(token, response) => {
                // The first generation does not count as a rebalance.
                if matches!(&response, Response::Join(joined) if joined.generation > 1) {
                    self.runtime.mark("group.rebalanced");
                }
                if let Some(sender) = state.waiting.remove(&token) {
                    // The client may have disconnected.
                    let _ = sender.send(response);
                }
            }
            Effect::Append(id, records) => match self.append(&records) {
                Ok((base, ack)) => {
                    let bytes: usize = records.iter().map(Record::len_bytes).sum();
                    state.grown_bytes += bytes;
                    state.bases.insert(id, base);
                    match ack {
                        Ack::Wait(ack) => state.acks.push_back((id, ack)),
                        Ack::Done => events.push_back(Event::Durable(id)),
                    }
                }
                Err(error) => {
                    // If this append was a rewrite, the next one starts once the log has grown
                    // again. Otherwise a rewrite in progress continues, and the coordinator does
                    // not start a second one.
                    state.is_rewriting = false;
                    self.log_error(format_args!("cannot append group records: {error}"));
                    events.push_front(Event::AppendFailed(id));
                    let was_offline = matches!(error, ProduceError::Offline(_));
                    if !was_offline && self.partition.status() != Status::Online {
                        // The log may contain some of these records after recovery, so reload it.
                        let shard = Arc::clone(self);
                        self.runtime
                            .spawn("group-reload", async move { shard.log_failed() });
                    }
                }
            },
            Effect::DeleteBefore(id) => {
                self.runtime.mark("group.log-rewritten");
                state.is_rewriting = false;
                let Some(base) = state.bases.get(&id).copied() else {
                    return;
                };
                let shard = Arc::clone(self);
                self.runtime.spawn("group-trim", async move {
                    if let Err(error) = shard
                        .partition
                        .delete_records(Some(base), DELETE_RECORDS_TIMEOUT)
                        .await
                    {
                        shard.log_error(format_args!("cannot delete old group records: {error}"));
                    }
                });
            }
        }
    }

    /// Logs a failure of this shard.
    pub(super) fn log_error(&self, what: std::fmt::Arguments<'_>) {
        let name = self.partition.name();
        error!(self.runtime, topic = %name.topic, partition = name.partition, "{name}: {what}");
    }
}

impl State {
    fn coordinator(&mut self) -> Result<&mut Coordinator, ResponseError> {
        match &mut self.phase {
            Phase::Ready(coordinator) => Ok(coordinator),
            Phase::Loading => Err(ResponseError::CoordinatorLoadInProgress),
            Phase::Failed => Err(ResponseError::CoordinatorNotAvailable),
            Phase::Closed => Err(ResponseError::NotCoordinator),
        }
    }

    fn growth_bytes_max(&self) -> usize {
        GROWTH_BYTES_MIN.max(2 * self.rewrite_bytes)
    }
}

fn config_of(settings: &BrokerSettings) -> Config {
    let count = |count: u64| usize::try_from(count).unwrap_or(usize::MAX);
    Config {
        initial_rebalance_delay_ms: settings.group_initial_rebalance_delay_ms,
        session_timeout_ms_min: settings.group_session_timeout_ms_min,
        session_timeout_ms_max: settings.group_session_timeout_ms_max,
        group_size_max: count(u64::from(settings.group_size_max)),
        metadata_bytes_max: count(settings.offset_metadata_bytes_max),
        offsets_retention_ms: settings.offsets_retention_ms,
        ..Config::default()
    }
}
