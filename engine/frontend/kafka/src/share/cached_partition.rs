//! The leader's copy of a share partition, with the requests that wait for it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use highwater_metadata::settings::ShareGroupConfig;
use highwater_partition::DelayedFetch;
use highwater_runtime::task::oneshot;
use highwater_runtime::{Lock, OnceSignal};
use highwater_types::{Knob, LeaderEpoch, Offset, TopicIdPartition, plant};

use super::partition::SharePartition;
use super::{
    AcknowledgeError, Acknowledgements, AcquireLimits, Acquired, LogRead, Member, ShareTotals,
};

/// A copy in use is verified this often, for a session that outlives a reset. Requests do not wait for it.
const CONFIRMATION_AGE_MAX: Knob<Duration> =
    Knob::new("share.confirmation.ms", Duration::from_secs(5));

/// One load of a share partition: loading, then loaded, then unloaded for good.
pub(crate) struct CachedPartition {
    pub(super) group: Arc<str>,
    pub(super) key: TopicIdPartition,
    pub(super) epoch: LeaderEpoch,
    /// Set under the lock of `state`, to the error for the acknowledgements that were waiting.
    pub(super) unloaded: OnceSignal<AcknowledgeError>,
    /// For health: the source topic's name, and why its dead letters cannot be written.
    pub(super) dead_letter_problem: Lock<Option<(String, String)>>,
    state: Lock<State>,
    totals: Arc<Lock<ShareTotals>>,
}

#[derive(Default)]
struct State {
    /// `None` before the load and after the unload.
    machine: Option<SharePartition>,
    /// The logical time of the last call that the coordinator has confirmed, and when it did.
    confirmed: (u64, Duration),
    needs_confirmation: bool,
    /// See [`CachedPartition::keep_loaded`].
    used_at: Duration,
    /// Wakes the persister.
    persister: Option<Arc<DelayedFetch>>,
    /// Wakes the dead-letter writer.
    dead_letter_writer: Option<Arc<DelayedFetch>>,
    /// Acknowledgements, with the sequence of the write that they wait for; ascending.
    acks: VecDeque<(u64, oneshot::Sender<()>)>,
    /// In order of arrival, and so by id.
    fetches: VecDeque<Waiter>,
    next_fetch_id: u64,
    /// The size of a record in the last read, in bytes.
    record_len: Option<usize>,
}

struct Waiter {
    id: u64,
    signal: Option<Arc<DelayedFetch>>,
    /// See [`QueuedFetch::pass`].
    has_passed: bool,
    /// Whether it waits for the group coordinator.
    is_unconfirmed: bool,
}

/// What a ShareFetch request does next with one partition.
pub(crate) enum Turn {
    /// Wait for the group coordinator.
    Unconfirmed,
    /// Wait for an earlier request, or for records to be acknowledged or released.
    Wait,
    /// Read up to `count` records at `from`. Recent records had `record_len` bytes.
    Read {
        from: Offset,
        count: u64,
        record_len: Option<usize>,
    },
}

impl CachedPartition {
    pub(super) fn new(
        group: Arc<str>,
        key: TopicIdPartition,
        epoch: LeaderEpoch,
        totals: Arc<Lock<ShareTotals>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            group,
            key,
            epoch,
            unloaded: OnceSignal::default(),
            dead_letter_problem: Lock::default(),
            state: Lock::default(),
            totals,
        })
    }

    /// Applies `acks` at once. The future completes when they are durable.
    pub(crate) fn acknowledge(
        self: Arc<Self>,
        (member, config): (&Member, &ShareGroupConfig),
        acks: &Acknowledgements,
        now: Duration,
    ) -> Result<impl Future<Output = Result<(), AcknowledgeError>> + use<>, AcknowledgeError> {
        let mut state = self.state.lock();
        let applied = state.update(&self.totals, |it| {
            it.config = *config;
            it.acknowledge(member.owner, acks, now)
                .map(|()| it.pending_sequence())
        });
        let pending = applied.ok_or(AcknowledgeError::NotAcquired)??;
        plant!("share-group-acks-before-write" => let pending = None);
        let durable = pending.map(|sequence| {
            let (sender, receiver) = oneshot::channel();
            state.acks.push_back((sequence, sender));
            receiver
        });
        drop(state);
        Ok(async move {
            let Some(durable) = durable else {
                return Ok(());
            };
            durable.await.map_err(|_| {
                self.unloaded
                    .get()
                    .expect("only an unload drops the sender")
            })
        })
    }

    /// Puts a ShareFetch request at the end of the queue, and applies the group's current `config`.
    pub(crate) fn enqueue(self: Arc<Self>, config: &ShareGroupConfig) -> QueuedFetch {
        let mut state = self.state.lock();
        state.update(&self.totals, |it| it.config = *config);
        let id = state.next_fetch_id;
        state.next_fetch_id += 1;
        state.fetches.push_back(Waiter {
            id,
            signal: None,
            has_passed: false,
            is_unconfirmed: false,
        });
        drop(state);
        QueuedFetch { cached: self, id }
    }

    /// Runs `change` if the state is loaded.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut SharePartition) -> T) -> Option<T> {
        self.state.lock().update(&self.totals, change)
    }

    /// Completes the load, whose last call was `confirmed` as in [`CachedPartition::confirm`].
    pub(super) fn install(&self, machine: SharePartition, confirmed: (u64, Duration)) {
        let mut state = self.state.lock();
        if self.unloaded.get().is_none() {
            (state.machine, state.needs_confirmation) = (Some(machine), true);
        }
        drop(state);
        self.confirm(confirmed);
    }

    /// Records the success of a call: the logical time at which it was sent, and the time now.
    pub(super) fn confirm(&self, confirmed: (u64, Duration)) {
        let mut state = self.state.lock();
        state.confirmed = confirmed;
        let durable = state.update(&self.totals, SharePartition::complete_write);
        while let Some((_, ack)) = state.acks.pop_front_if(|it| Some(it.0) <= durable) {
            let _ = ack.send(());
        }
        if state
            .machine
            .as_ref()
            .is_some_and(SharePartition::is_archiving)
        {
            wake(&mut state.dead_letter_writer);
        }
        if std::mem::take(&mut state.needs_confirmation) {
            state
                .fetches
                .iter_mut()
                .filter(|it| it.is_unconfirmed)
                .for_each(|it| wake(&mut it.signal));
        }
    }

    /// Has `signal` woken when there is work for the persister. Returns whether a request waits for
    /// a confirmation.
    pub(super) fn watch(&self, signal: &Arc<DelayedFetch>) -> bool {
        let mut state = self.state.lock();
        state.persister = Some(Arc::clone(signal));
        state.needs_confirmation
    }

    /// Has `signal` woken when there may be new dead letters.
    pub(super) fn watch_dead_letters(&self, signal: &Arc<DelayedFetch>) {
        self.state.lock().dead_letter_writer = Some(Arc::clone(signal));
    }

    /// Has the copy verified unless that was done recently, so that a reset ends it without a request.
    pub(super) fn verify_if_old(&self, now: Duration) {
        let mut state = self.state.lock();
        if now >= state.confirmed.1 + CONFIRMATION_AGE_MAX.get() {
            state.needs_confirmation = true;
            wake(&mut state.persister);
        }
    }

    /// Counts as a use at `now`, for a request that got its records from other partitions.
    pub(crate) fn keep_loaded(&self, now: Duration) {
        self.state.lock().used_at = now;
    }

    /// Unloads the copy if it is not in use, and had no call to the coordinator since `time`.
    pub(super) fn unload_if_idle_since(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        let is_unused = |it: &SharePartition| {
            it.next_deadline().is_none() && it.pending_sequence().is_none() && !it.is_archiving()
        };
        let is_idle = state.confirmed.1.max(state.used_at) < time
            && state.fetches.is_empty()
            && state.machine.as_ref().is_some_and(is_unused);
        if is_idle {
            self.unloaded.set(AcknowledgeError::Fenced);
            state.machine = None;
        }
        is_idle
    }

    /// Discards the state with all its locks, and fails the waiting acknowledgements with `error`.
    pub(super) fn unload(&self, error: AcknowledgeError) {
        let mut state = self.state.lock();
        self.unloaded.set(error);
        state.machine = None;
        state.acks.clear();
        state.fetches.iter_mut().for_each(|it| wake(&mut it.signal));
    }
}

impl State {
    /// Runs `change` if the state is loaded, and wakes the tasks that can continue afterwards.
    fn update<T>(
        &mut self,
        totals: &Lock<ShareTotals>,
        change: impl FnOnce(&mut SharePartition) -> T,
    ) -> Option<T> {
        let machine = self.machine.as_mut()?;
        let next_offset = |it: &SharePartition| it.next_read().map(|(from, _)| from);
        let (offset, lock_duration) = (next_offset(machine), machine.lock_duration());
        let result = change(machine);
        if machine.totals != ShareTotals::default() {
            totals.lock().add(&std::mem::take(&mut machine.totals));
        }
        if machine.pending_sequence().is_some() || machine.lock_duration() < lock_duration {
            wake(&mut self.persister);
        }
        if next_offset(machine) != offset {
            self.wake_next(0);
        }
        Some(result)
    }

    /// The index of the first request that has not passed. It and those before it may read.
    fn turn_index(&self) -> usize {
        self.fetches.iter().take_while(|it| it.has_passed).count()
    }

    /// Wakes the requests from the index `first` on that may read.
    fn wake_next(&mut self, first: usize) {
        if self
            .machine
            .as_ref()
            .is_some_and(|it| it.next_read().is_some())
        {
            let end = self.turn_index() + 1;
            self.fetches
                .iter_mut()
                .take(end)
                .skip(first)
                .for_each(|it| wake(&mut it.signal));
        }
    }

    fn index_of(&self, id: u64) -> usize {
        self.fetches.partition_point(|it| it.id < id)
    }
}

fn wake(signal: &mut Option<Arc<DelayedFetch>>) {
    if let Some(signal) = signal.take() {
        signal.wake();
    }
}

/// The place of a ShareFetch request in the queue of a share partition. Only the first request
/// reads, so members take turns, and a new record does not wake all of them.
pub(crate) struct QueuedFetch {
    cached: Arc<CachedPartition>,
    id: u64,
}

impl QueuedFetch {
    /// Whether the copy is loading or loaded, and belongs to the leader epoch `epoch`.
    pub(crate) fn is_current(&self, epoch: LeaderEpoch) -> bool {
        self.cached.epoch == epoch && self.cached.unloaded.get().is_none()
    }

    /// Returns what to do, and has `signal` woken when that changes. `added_at` is as in
    /// [`super::SessionPartition`]. A request that `is_due` does not wait for its turn.
    pub(crate) fn poll(
        &self,
        signal: &Arc<DelayedFetch>,
        added_at: u64,
        log_start: Offset,
        is_due: bool,
        now: Duration,
    ) -> Turn {
        let mut state = self.cached.state.lock();
        let next = state.update(&self.cached.totals, |it| {
            it.advance_start(log_start);
            it.next_read()
        });
        let index = state.index_of(self.id);
        state.fetches[index].signal = Some(Arc::clone(signal));
        // A group's offsets are reset or deleted while it is empty, so before a member adds the
        // partition to its session.
        let (sent_at, confirmed_at) = state.confirmed;
        let is_confirmed = next.is_some() && sent_at > added_at;
        let is_old = now >= confirmed_at + CONFIRMATION_AGE_MAX.get();
        plant!("share-group-keeps-stale-copy" => let is_confirmed = next.is_some());
        plant!("share-group-keeps-stale-copy" => let is_old = false);
        if !is_confirmed || is_old {
            state.needs_confirmation = true;
            wake(&mut state.persister);
        }
        state.fetches[index].is_unconfirmed = !is_confirmed;
        match next.filter(|_| is_confirmed) {
            Some(Some((from, count))) if is_due || index <= state.turn_index() => Turn::Read {
                from,
                count,
                record_len: state.record_len,
            },
            Some(_) => Turn::Wait,
            None => Turn::Unconfirmed,
        }
    }

    /// Lets later requests read too, because this one leaves the available records for now.
    pub(crate) fn pass(&self) {
        let mut state = self.cached.state.lock();
        let index = state.index_of(self.id);
        if !std::mem::replace(&mut state.fetches[index].has_passed, true) {
            state.wake_next(index + 1);
        }
    }

    /// Acquires records of `read`, which have about `record_len` bytes each.
    pub(crate) fn acquire(
        &self,
        member: &Member,
        (read, record_len): (&LogRead, usize),
        limits: AcquireLimits,
        now: Duration,
    ) -> Vec<Acquired> {
        let mut state = self.cached.state.lock();
        if member.is_closed() {
            return Vec::new();
        }
        state.record_len = Some(record_len);
        let acquired = state.update(&self.cached.totals, |it| {
            it.acquire(member.owner, read, limits, now)
        });
        acquired.unwrap_or_default()
    }
}

impl Drop for QueuedFetch {
    fn drop(&mut self) {
        let mut state = self.cached.state.lock();
        let index = state.index_of(self.id);
        state.fetches.remove(index);
        state.wake_next(index);
    }
}
