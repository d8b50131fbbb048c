//! Drives the machine of one partition: passes it events under a lock and executes its effects in
//! order.
//!
//! ```text
//!  Loading --replayed--> Ready --an acknowledgement failed--> Loading
//!     '--unreadable--> Failed        any phase --leadership lost--> Closed
//! ```

mod append;
mod load;
mod time;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_coordinator::machine::{AppendId, Effect, Loader, Machine, Now, Signal, Token};
use highwater_partition::{Ack, Partition};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Backoff, LimitMonitor, Lock, LogLimiter, Observation, Runtime, error};
use highwater_types::LeaderEpoch;

use super::{CoordinatorError, EventOf, Service};
use crate::{Broker, StateQuota, WritePriority};

type ResponseOf<S> = <<S as Service>::Machine as Machine>::Response;
type CallOf<S> = <<S as Service>::Machine as Machine>::Call;
type LoaderOf<S> = <<S as Service>::Machine as Machine>::Loader;

/// A machine and its partition, for one leader epoch.
pub struct Shard<S: Service> {
    runtime: Runtime,
    /// Weak, so that a task that is still sleeping does not keep a stopped broker alive.
    broker: Weak<Broker>,
    service: Arc<S>,
    partition: Arc<Partition>,
    epoch: LeaderEpoch,
    append_log: LogLimiter,
    limit_monitor: LimitMonitor,
    write_timeout: Duration,
    state: Lock<State<S>>,
}

enum Phase<M> {
    /// The log is being replayed. No request is served until the replay completes.
    Loading,
    Ready(M),
    /// The log cannot be loaded; the error has been logged.
    Failed,
    /// This broker no longer serves the partition.
    Closed,
}

struct State<S: Service> {
    phase: Phase<S::Machine>,
    /// The number of machines that were unloaded. Results for an earlier one are dropped.
    generation: u64,
    tokens: u64,
    /// The bytes of live records that the last request has appended, if the service limits them.
    appended_len: usize,
    /// The bytes that the batches of the last request take in the log.
    stored_len: usize,
    /// Whether the request that is being handled may not append live records.
    is_over_quota: bool,
    waiting: BTreeMap<Token, oneshot::Sender<ResponseOf<S>>>,
    /// Appends that are waiting to become durable, in log order.
    acks: VecDeque<(AppendId, Ack)>,
    /// Whether a task is awaiting an append, and will then await `acks`.
    acking: bool,
    /// Whether the broker's lease has expired. If so, no request reaches this shard and no timer
    /// fires.
    is_lease_expired: bool,
    /// When the timer task next wakes, in monotonic milliseconds, and a sender to wake it earlier.
    sleeps_until_ms: u64,
    wake: Option<oneshot::Sender<()>>,
    is_timer_running: bool,
}

impl<S: Service> Shard<S> {
    /// Starts a shard for `partition`, which this broker leads in `epoch`. It serves requests once
    /// it has loaded the partition's records.
    pub(super) fn open(
        broker: &Arc<Broker>,
        service: &Arc<S>,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
    ) -> Arc<Self> {
        let shard = Arc::new(Self {
            runtime: broker.runtime().clone(),
            broker: Arc::downgrade(broker),
            service: Arc::clone(service),
            partition: Arc::clone(partition),
            epoch,
            append_log: LogLimiter::default(),
            limit_monitor: broker.limit_monitor().clone(),
            write_timeout: Duration::from_millis(S::write_timeout_ms(&broker.settings())),
            state: Lock::new(State {
                phase: Phase::Loading,
                generation: 0,
                tokens: 0,
                appended_len: 0,
                stored_len: 0,
                is_over_quota: false,
                waiting: BTreeMap::new(),
                acks: VecDeque::new(),
                acking: false,
                is_lease_expired: false,
                sleeps_until_ms: 0,
                wake: None,
                is_timer_running: false,
            }),
        });
        let offsets = partition.offsets();
        if offsets.start == offsets.end {
            // Nothing to load, so the first client of a new cluster does not have to retry.
            shard.activate(service.loader());
        } else {
            shard.load();
        }
        shard
    }

    /// The leader epoch of the partition, which is the coordinator epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// The partition that stores the machine's records.
    pub fn partition(&self) -> &Arc<Partition> {
        &self.partition
    }

    /// Submits a request to the machine and waits for its response. Its appends are charged to
    /// `quota`, and fail if that is exhausted and [`Service::LIMITS_LARGE_APPENDS`] is set. So a
    /// heartbeat that changes nothing always succeeds.
    ///
    /// # Errors
    /// A [`CoordinatorError`], converted by [`Service::error`].
    pub async fn submit(
        self: &Arc<Self>,
        quota: Option<StateQuota<'_>>,
        request: impl FnOnce(Token) -> EventOf<S>,
    ) -> Result<ResponseOf<S>, S::Error> {
        let (sender, response) = oneshot::channel();
        if let Some(broker) = self.broker.upgrade() {
            let (config, ctx) = (S::config(&broker), &broker.ctx);
            let mut state = self.state.lock();
            state.machine().map_err(S::error)?.configure(config);
            state.tokens += 1;
            let token = Token(state.tokens);
            let event = request(token);
            let writer = S::writer(&event)
                .filter(|_| ctx.disk_space.is_short())
                .cloned();
            if let Some(writer) = &writer
                && let Err(exceeded) = ctx.group_writes.lock().admit(writer, self.runtime.mono())
            {
                self.limit_monitor.report(&exceeded);
                return Err(S::error(CoordinatorError::Unavailable));
            }
            state.waiting.insert(token, sender);
            state.appended_len = 0;
            state.stored_len = 0;
            state.is_over_quota = quota.is_some_and(|quota| !quota.allows(WritePriority::High));
            self.run(&mut state, event);
            state.is_over_quota = false;
            if let Some(quota) = quota {
                quota.record(state.stored_len);
            }
            ctx.disk_space.record_append(state.appended_len);
            if let Some(writer) = &writer {
                ctx.group_writes.lock().record(writer, state.appended_len);
            }
        } else {
            drop(sender);
        }
        response
            .await
            .map_err(|oneshot::Canceled| S::error(CoordinatorError::NotCoordinator))
    }

    /// Like [`Shard::submit`], for a write that completes once it is durable. Times out after
    /// [`Service::write_timeout_ms`]: with too few in-sync replicas the write may never complete,
    /// and a waiting client cannot send heartbeats.
    ///
    /// # Errors
    /// As [`Shard::submit`]. The write may still take effect.
    pub async fn submit_write(
        self: &Arc<Self>,
        quota: Option<StateQuota<'_>>,
        request: impl FnOnce(Token) -> EventOf<S>,
    ) -> Result<ResponseOf<S>, S::Error> {
        let response = timeout(
            &self.runtime,
            self.write_timeout,
            self.submit(quota, request),
        )
        .await;
        response.unwrap_or(Err(S::error(CoordinatorError::Unavailable)))
    }

    /// Reads the machine's state.
    ///
    /// # Errors
    /// As [`Shard::submit`].
    pub fn read<T>(&self, look: impl FnOnce(&S::Machine) -> T) -> Result<T, S::Error> {
        Ok(look(self.state.lock().machine().map_err(S::error)?))
    }

    /// Runs `update`, which has no effects, if the machine is loaded.
    pub fn update(&self, update: impl FnOnce(&mut S::Machine, Now)) {
        if let Ok(machine) = self.state.lock().machine() {
            update(machine, self.now());
        }
    }

    /// Closes the shard, because this broker no longer serves the partition.
    pub(super) fn close(self: &Arc<Self>) {
        let mut state = self.state.lock();
        self.unload(&mut state, Phase::Closed);
        state.wake = None;
    }

    /// Passes the machine an event that has no response. Ignored unless the machine is loaded.
    pub fn event(self: &Arc<Self>, event: EventOf<S>) {
        self.run(&mut self.state.lock(), event);
    }

    /// Drops the machine and fails its requests.
    fn unload(self: &Arc<Self>, state: &mut State<S>, next: Phase<S::Machine>) {
        self.run(state, Signal::Unload.into());
        state.phase = next;
        state.generation += 1;
        state.waiting.clear();
        state.acks.clear();
    }

    /// Starts serving requests after loading, unless the shard was closed meanwhile.
    fn activate(self: &Arc<Self>, loader: LoaderOf<S>) {
        let Some(broker) = self.broker.upgrade() else {
            return;
        };
        let mut state = self.state.lock();
        if !matches!(state.phase, Phase::Loading) {
            return;
        }
        let machine = loader.finish(S::config(&broker), self.now());
        let first = S::on_load(&broker, &machine);
        state.phase = Phase::Ready(machine);
        if let Some(event) = first {
            self.run(&mut state, event);
        }
        broker.limit_monitor().memory().mark_loaded();
        if !std::mem::replace(&mut state.is_timer_running, true) {
            self.runtime
                .spawn("coordinator-timers", Arc::clone(self).run_timers());
        }
        state.wake_timers();
    }

    fn now(&self) -> Now {
        Now {
            mono_ms: u64::try_from(self.runtime.mono().as_millis()).unwrap_or(u64::MAX),
            wall_ms: self.runtime.wall_ms(),
        }
    }

    /// Handles `event`, executes its effects, and handles any resulting signals.
    fn run(self: &Arc<Self>, state: &mut State<S>, event: EventOf<S>) {
        let (mut next, mut signals, mut effects) = (Some(event), VecDeque::new(), Vec::new());
        while let Some(event) = next
            && let Phase::Ready(machine) = &mut state.phase
        {
            let (runtime, key) = (&self.runtime, || self.partition.key());
            runtime.observe(|| Observation::CoordinatorInput(key(), &event));
            machine.handle(self.now(), event, &mut effects);
            runtime.observe(|| Observation::CoordinatorOutput(key(), &*machine, &effects));
            self.service.collect_counts(machine);
            for effect in effects.drain(..) {
                match effect {
                    Effect::Respond(token, response) => {
                        if let Some(sender) = state.waiting.remove(&token) {
                            // The client may have disconnected.
                            let _ = sender.send(response);
                        }
                    }
                    Effect::Append(id, append) => self.append(state, id, &append, &mut signals),
                    Effect::Limited(exceeded) => self.limit_monitor.report(&exceeded),
                    Effect::Call(call) => {
                        let task = Arc::clone(self).call(state.generation, call);
                        self.runtime.spawn("coordinator-call", task);
                    }
                }
            }
            next = signals.pop_front().map(Into::into);
        }
        state.wake_timers();
        if !state.acking && !state.acks.is_empty() {
            state.acking = true;
            self.runtime
                .spawn("coordinator-acks", Arc::clone(self).await_acks());
        }
    }

    /// Makes `call` until it has a result, or the machine of `generation` is unloaded.
    async fn call(self: Arc<Self>, generation: u64, call: CallOf<S>) {
        let mut backoff = Backoff::FAILOVER;
        while self.state.lock().generation == generation
            && let Some(broker) = self.broker.upgrade()
        {
            if let Some(event) = self.service.call(&broker, self.epoch, &call).await {
                let mut state = self.state.lock();
                if state.generation == generation {
                    self.run(&mut state, event);
                }
                return;
            }
            drop(broker);
            self.runtime.mark("coordinator.call-retried");
            backoff.wait(&self.runtime).await;
        }
    }

    /// Logs a failure of this shard.
    fn log_error(&self, what: std::fmt::Arguments<'_>) {
        let name = self.partition.name();
        error!(self.runtime, topic = %name.topic, partition = name.partition, "{name}: {what}");
    }
}

impl<S: Service> State<S> {
    fn machine(&mut self) -> Result<&mut S::Machine, CoordinatorError> {
        match &mut self.phase {
            Phase::Ready(machine) => Ok(machine),
            Phase::Loading => Err(CoordinatorError::Loading),
            Phase::Failed => Err(CoordinatorError::Unavailable),
            Phase::Closed => Err(CoordinatorError::NotCoordinator),
        }
    }
}
