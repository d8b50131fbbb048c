//! The transaction coordinator state machine for one partition of `__transaction_state`.
//!
//! Each transactional id has at most one change in flight, which takes effect once it is durable.
//! Requests that arrive meanwhile, or while markers are being written, wait in a queue. Kafka
//! rejects them with CONCURRENT_TRANSACTIONS instead, which costs the client a backoff.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use highwater_types::{Knob, Principal, ProducerId, ProducerIdAndEpoch, TopicIdPartition};

use super::decision::{Decision, decide};
use super::hold::Hold;
use super::usage::{Charges, Tables};
use super::{Granted, Request, TransactionError, TransactionMetadata, TransactionState, metadata};
use crate::clock::CoordinatorClock;
use crate::machine::{Append, AppendId, Loader, Machine, Now, Record, RecordError, Signal, Token};

/// How long a request may wait in the queue, and how many requests may wait per transactional id.
const WAIT_MS_MAX: Knob<u64> = Knob::new("transaction.wait.ms", 1_000);
const WAITING_MAX: Knob<usize> = Knob::new("transaction.waiting.requests", 64);

/// The backoff after the record for a timeout or an expiry could not be written.
const RETRY_MS: u64 = 1_000;

/// The limits of a transaction coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Config {
    /// The longest timeout that a producer may request (`transaction.max.timeout.ms`).
    pub timeout_ms_max: u32,
    /// How long an idle transactional id is kept (`transactional.id.expiration.ms`).
    pub id_expiration_ms: u64,
    /// How long an idle one is kept even if memory is short (`producer.eviction.min.idle.ms`).
    pub idle_ms_min: u64,
}

/// An input to the transaction coordinator.
#[derive(Clone, Debug)]
pub enum Event {
    /// A request for a transactional id, which is not empty.
    Request(Token, Arc<str>, Request),
    /// The marker is durable, or is no longer needed.
    MarkerWritten(WriteMarker),
    /// Expire this id now, if it is still among [`TransactionCoordinator::evictable`].
    Evict(Arc<str>),
    /// Begin no commit until the hold with this id is released, or for a few seconds.
    HoldCommits(u64),
    /// End the hold with this id.
    ReleaseCommits(u64),
    /// An event that every coordinator receives.
    Signal(Signal),
}

impl From<Signal> for Event {
    fn from(signal: Signal) -> Self {
        Self::Signal(signal)
    }
}

/// A marker that the leader of a partition must write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarker {
    /// The transactional id.
    pub id: Arc<str>,
    /// The partition.
    pub partition: TopicIdPartition,
    /// The producer id and epoch of the marker.
    pub producer: ProducerIdAndEpoch,
    /// Whether the transaction is committed.
    pub commit: bool,
    /// The number of the transaction.
    pub number: u64,
}

/// An action that the transaction coordinator asks the broker to perform.
pub type Effect = crate::machine::Effect<Result<Granted, TransactionError>, WriteMarker>;

/// The transaction coordinator for one partition. Kafka: `TransactionCoordinator`.
#[derive(Debug)]
pub struct TransactionCoordinator {
    config: Config,
    clock: CoordinatorClock,
    entries: BTreeMap<Arc<str>, Entry>,
    /// The `timer_ms` of each entry that has one.
    timers: BTreeSet<(u64, Arc<str>)>,
    /// The changes in flight, in log order.
    writes: BTreeMap<AppendId, Write>,
    next_append: u64,
    usage: Tables,
    outcomes: Outcomes,
    hold: Hold,
}

/// Counts transactions by their durable decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// Committed by the producer.
    pub committed: u64,
    /// Aborted by the producer, or by its successor's InitProducerId.
    pub aborted: u64,
    /// Aborted by the coordinator after the transaction timeout.
    pub timed_out: u64,
    /// Not transactions, but the ids that were evicted.
    pub evicted_ids: u64,
}

/// One transactional id.
#[derive(Debug, Default)]
struct Entry {
    /// The durable state; `None` until the first record is. A complete state is an exception: see
    /// [`TransactionCoordinator::marker_written`].
    state: Option<TransactionMetadata>,
    is_writing: bool,
    /// For the change in flight if there is one, and otherwise for `state`.
    charge: Charges,
    /// The undecided requests in arrival order, each with its deadline.
    waiting: VecDeque<(Token, Request, u64)>,
    /// When the state needs action: a timeout, an expiry, or sending the markers.
    due_ms: Option<u64>,
    timer_ms: Option<u64>,
}

/// A change that is not durable yet.
#[derive(Debug)]
struct Write {
    id: Arc<str>,
    /// The new state; `None` if the id expires.
    next: Option<TransactionMetadata>,
    /// The request that is granted once the change is durable.
    grants: Option<Token>,
    /// Whether a deadline caused the change, and not a request.
    is_timeout: bool,
}

impl Machine for TransactionCoordinator {
    type Config = Config;
    type Event = Event;
    type Response = Result<Granted, TransactionError>;
    type Call = WriteMarker;
    type Loader = Replay;

    fn handle(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Request(token, id, request) => {
                let waiting = &mut self.entries.entry(Arc::clone(&id)).or_default().waiting;
                if waiting.len() >= WAITING_MAX.get() {
                    return effects.push(Effect::Respond(token, Err(TransactionError::Concurrent)));
                }
                waiting.push_back((token, request, now.mono_ms + WAIT_MS_MAX.get()));
                self.advance(now, &id, effects);
            }
            Event::Evict(id) => self.evict(now, &id, effects),
            Event::HoldCommits(id) => self.hold.begin(id, now.mono_ms),
            Event::ReleaseCommits(id) => {
                for delayed in self.hold.release(id) {
                    if self.entries.contains_key(&delayed) {
                        self.advance(now, &delayed, effects);
                    }
                }
            }
            Event::MarkerWritten(marker) => self.marker_written(now, &marker, effects),
            Event::Signal(Signal::Durable(up_to)) => {
                while let Some(write) = self.writes.first_entry().filter(|it| *it.key() <= up_to) {
                    let write = write.remove();
                    self.durable(now, write, effects);
                }
            }
            Event::Signal(Signal::AppendFailed(id, _)) => self.append_failed(now, id, effects),
            Event::Signal(Signal::Tick) => {
                while let Some((_, id)) = self.timers.first().filter(|it| it.0 <= now.mono_ms) {
                    self.advance(now, &Arc::clone(id), effects);
                }
            }
            Event::Signal(Signal::Reachable | Signal::Unload) => {}
        }
    }

    fn next_deadline(&self) -> Option<u64> {
        self.timers.first().map(|(at_ms, _)| *at_ms)
    }

    fn configure(&mut self, config: Config) {
        self.config = config;
    }
}

impl TransactionCoordinator {
    /// Returns the state of the transactional id `id`.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&TransactionMetadata> {
        self.entries.get(id)?.state.as_ref()
    }

    /// Returns all transactional ids with their states, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &TransactionMetadata)> {
        let entries = self.entries.iter();
        entries.filter_map(|(id, entry)| Some((id, entry.state.as_ref()?)))
    }

    /// Whether no commit has begun since the hold `id` was requested.
    #[must_use]
    pub fn is_hold_intact(&self, id: u64) -> bool {
        self.hold.is_intact(id)
    }

    /// Whether a commit has begun that lacks a marker. Takes time in proportion to the ids.
    #[must_use]
    pub fn is_committing(&self) -> bool {
        let next = self.writes.values().filter_map(|write| write.next.as_ref());
        let mut states = next.chain(self.iter().map(|(_, state)| state));
        states.any(|state| state.state == TransactionState::PrepareCommit)
    }

    /// Adds the transactions that were decided since the last call to `sum`.
    pub fn move_outcomes_to(&mut self, sum: &mut Outcomes) {
        let outcomes = std::mem::take(&mut self.outcomes);
        sum.committed += outcomes.committed;
        sum.aborted += outcomes.aborted;
        sum.timed_out += outcomes.timed_out;
        sum.evicted_ids += outcomes.evicted_ids;
    }

    /// Whether a transaction was decided since the last [`Self::move_outcomes_to`].
    #[must_use]
    pub fn has_outcomes(&self) -> bool {
        self.outcomes != Outcomes::default()
    }

    /// The ids that may be evicted, each with its owner and its idle time in milliseconds.
    pub fn evictable(&self, now: Now) -> impl Iterator<Item = (&Arc<str>, &Principal, u64)> {
        self.entries.iter().filter_map(move |(id, entry)| {
            Some((id, &entry.state.as_ref()?.owner, self.idle_ms(now, entry)?))
        })
    }

    /// How long `entry` has had no transaction and no change; `None` if that is below the minimum.
    fn idle_ms(&self, now: Now, entry: &Entry) -> Option<u64> {
        let state = entry.state.as_ref()?;
        let is_busy = entry.is_writing
            || state.state == TransactionState::Ongoing
            || state.state.is_prepared();
        let idle_ms = self.clock.timestamp(now).saturating_sub(state.updated_ms);
        u64::try_from(idle_ms)
            .ok()
            .filter(|it| !is_busy && *it >= self.config.idle_ms_min)
    }

    fn evict(&mut self, now: Now, id: &Arc<str>, effects: &mut Vec<Effect>) {
        let idle_ms = self.entries.get(id).and_then(|it| self.idle_ms(now, it));
        if idle_ms.is_some()
            && let Some(mut entry) = self.entries.remove(id)
        {
            self.write(now, id, &mut entry, (None, None), effects);
            self.entries.insert(Arc::clone(id), entry);
        }
    }

    /// Does whatever `id` can do now: acts on its deadline, decides its waiting requests in order,
    /// and rejects those that have waited too long. Then sets its timer to a later time.
    fn advance(&mut self, now: Now, id: &Arc<str>, effects: &mut Vec<Effect>) {
        let mut entry = self.entries.remove(id).expect("the id has an entry");
        if !entry.is_writing {
            self.usage
                .update(&mut entry.charge, id, entry.state.as_ref());
        }
        if !entry.is_writing
            && entry
                .due_ms
                .take_if(|at_ms| *at_ms <= now.mono_ms)
                .is_some()
        {
            self.act_on_deadline(now, id, &mut entry, effects);
        }
        let mut held_until_ms = None;
        while !entry.is_writing
            && let Some((token, request, _)) = entry.waiting.front()
        {
            let (token, state) = (*token, entry.state.as_ref());
            match decide(state, request, self.config.timeout_ms_max, now.wall_ms) {
                Ok(Decision::Wait) => break,
                Ok(Decision::WriteFirst(next)) => {
                    self.write(now, id, &mut entry, (Some(next), None), effects);
                    break;
                }
                Ok(Decision::Write(next)) => {
                    if next.state == TransactionState::PrepareCommit
                        && let Some(until_ms) = self.hold.delay(id, now.mono_ms)
                    {
                        held_until_ms = Some(until_ms);
                        break;
                    }
                    if let Err(exceeded) = self.usage.admit(entry.charge.as_ref(), id, &next) {
                        effects.push(Effect::Limited(exceeded));
                        effects.push(Effect::Respond(token, Err(TransactionError::LimitExceeded)));
                    } else {
                        self.write(now, id, &mut entry, (Some(next), Some(token)), effects);
                    }
                }
                Ok(Decision::Grant(granted)) => effects.push(Effect::Respond(token, Ok(granted))),
                Err(error) => effects.push(Effect::Respond(token, Err(error))),
            }
            entry.waiting.pop_front();
        }
        while let Some((token, ..)) = entry.waiting.pop_front_if(|it| it.2 <= now.mono_ms) {
            effects.push(Effect::Respond(token, Err(TransactionError::Concurrent)));
        }
        if entry.waiting.is_empty() {
            entry.waiting.shrink_to(4);
        }
        let due_ms = entry.due_ms.filter(|_| !entry.is_writing);
        let timer_ms = due_ms
            .into_iter()
            .chain(entry.waiting.front().map(|it| it.2))
            .chain(held_until_ms)
            .min();
        if let Some(old_ms) = std::mem::replace(&mut entry.timer_ms, timer_ms) {
            self.timers.remove(&(old_ms, Arc::clone(id)));
        }
        self.timers
            .extend(timer_ms.map(|at_ms| (at_ms, Arc::clone(id))));
        if entry.state.is_some() || entry.is_writing {
            self.entries.insert(Arc::clone(id), entry);
        }
    }

    fn act_on_deadline(
        &mut self,
        now: Now,
        id: &Arc<str>,
        entry: &mut Entry,
        effects: &mut Vec<Effect>,
    ) {
        let Some(state) = &entry.state else { return };
        if state.state.is_prepared() {
            return effects.extend(state.partitions.iter().map(|partition| {
                Effect::Call(WriteMarker {
                    id: Arc::clone(id),
                    partition: *partition,
                    producer: state.producer,
                    commit: state.state == TransactionState::PrepareCommit,
                    number: state.number,
                })
            }));
        }
        // An open transaction times out (KIP-98); in any other state the id expires.
        let is_open = state.state == TransactionState::Ongoing;
        let next = is_open.then(|| state.fenced(Some(state.producer)));
        entry.due_ms = Some(now.mono_ms + RETRY_MS);
        self.write(now, id, entry, (next, None), effects);
        let write = self.writes.last_entry().expect("it was just added");
        write.into_mut().is_timeout = true;
    }

    /// Appends the state `next`, which `grants` a request once it is durable.
    fn write(
        &mut self,
        now: Now,
        id: &Arc<str>,
        entry: &mut Entry,
        (mut next, grants): (Option<TransactionMetadata>, Option<Token>),
        effects: &mut Vec<Effect>,
    ) {
        next.iter_mut()
            .for_each(|next| next.updated_ms = self.clock.timestamp(now));
        if (next.as_ref()).is_some_and(|next| next.state == TransactionState::PrepareCommit) {
            self.hold.on_commit();
        }
        self.usage.update(&mut entry.charge, id, next.as_ref());
        let append = self.append(metadata::record(id, next.as_ref()), effects);
        let id = Arc::clone(id);
        self.writes.insert(
            append,
            Write {
                id,
                next,
                grants,
                is_timeout: false,
            },
        );
        entry.is_writing = true;
    }

    fn append(&mut self, record: Record, effects: &mut Vec<Effect>) -> AppendId {
        let id = AppendId(self.next_append);
        self.next_append += 1;
        effects.push(Effect::Append(id, Append::Records(vec![record])));
        id
    }

    fn durable(&mut self, now: Now, write: Write, effects: &mut Vec<Effect>) {
        let Write {
            id,
            next,
            grants,
            is_timeout,
        } = write;
        let entry = self
            .entries
            .get_mut(&id)
            .expect("an id with a write is kept");
        if let (Some(token), Some(next)) = (grants, &next) {
            effects.push(Effect::Respond(token, Ok(next.granted())));
        }
        let is_open = |state: &Option<TransactionMetadata>| {
            state
                .as_ref()
                .is_some_and(|it| it.state == TransactionState::Ongoing)
        };
        if let Some(next) = next.as_ref().filter(|_| is_open(&entry.state)) {
            match next.state.is_commit() {
                Some(true) => self.outcomes.committed += 1,
                Some(false) if is_timeout => self.outcomes.timed_out += 1,
                Some(false) => self.outcomes.aborted += 1,
                None => {}
            }
        }
        self.outcomes.evicted_ids += u64::from(next.is_none() && !is_timeout);
        // More partitions do not extend the timeout.
        if !(is_open(&entry.state) && is_open(&next)) {
            entry.due_ms = next.as_ref().map(|next| due_ms(next, &self.config, now, 0));
        }
        (entry.state, entry.is_writing) = (next, false);
        self.advance(now, &id, effects);
    }

    fn append_failed(&mut self, now: Now, append: AppendId, effects: &mut Vec<Effect>) {
        let Some(Write { id, grants, .. }) = self.writes.remove(&append) else {
            return;
        };
        let entry = self
            .entries
            .get_mut(&id)
            .expect("an id with a write is kept");
        entry.is_writing = false;
        // The waiting requests would fail the same way.
        let tokens = grants
            .into_iter()
            .chain(entry.waiting.drain(..).map(|it| it.0));
        effects
            .extend(tokens.map(|token| Effect::Respond(token, Err(TransactionError::NotWritten))));
        self.advance(now, &id, effects);
    }

    /// After the last marker, the transaction is complete without waiting for that record. If the
    /// record is lost, so is every later one, and the next coordinator only repeats the markers.
    fn marker_written(&mut self, now: Now, marker: &WriteMarker, effects: &mut Vec<Effect>) {
        let id = &marker.id;
        let Some(Entry {
            state: Some(state),
            due_ms: due,
            ..
        }) = self.entries.get_mut(id)
        else {
            return;
        };
        if !state.state.is_prepared() || state.number != marker.number {
            return;
        }
        state.partitions.remove(&marker.partition);
        if !state.partitions.is_empty() {
            return;
        }
        state.state = if marker.commit {
            TransactionState::CompleteCommit
        } else {
            TransactionState::CompleteAbort
        };
        state.updated_ms = self.clock.timestamp(now);
        *due = Some(due_ms(state, &self.config, now, 0));
        let complete = metadata::record(id, Some(state));
        self.advance(now, id, effects);
        // The record of the next transaction replaces this one.
        if !self.entries[id].is_writing {
            self.append(complete, effects);
        }
    }
}

/// When `state`, which was entered `elapsed_ms` ago, needs action, in monotonic milliseconds.
fn due_ms(state: &TransactionMetadata, config: &Config, now: Now, elapsed_ms: u64) -> u64 {
    let after_ms = match state.state {
        TransactionState::Ongoing => u64::from(state.timeout_ms),
        TransactionState::PrepareCommit | TransactionState::PrepareAbort => 0,
        _ => config.id_expiration_ms,
    };
    now.mono_ms
        .saturating_add(after_ms.saturating_sub(elapsed_ms))
}

/// The state built from the records replayed so far.
#[derive(Debug, Default)]
pub struct Replay {
    states: BTreeMap<Arc<str>, TransactionMetadata>,
    usage: Tables,
}

impl Replay {
    /// For a coordinator that charges its memory to `usage`.
    #[must_use]
    pub fn new(usage: Tables) -> Self {
        Self {
            states: BTreeMap::new(),
            usage,
        }
    }
}

impl Loader<TransactionCoordinator> for Replay {
    fn record(&mut self, record: &Record, _: Option<ProducerId>) -> Result<(), RecordError> {
        match metadata::decode(record)? {
            (id, Some(state)) => self.states.insert(id, state),
            (id, None) => self.states.remove(&id),
        };
        Ok(())
    }

    /// The first tick sends the markers of prepared transactions.
    fn finish(self, config: Config, now: Now) -> TransactionCoordinator {
        let (mut entries, mut timers) = (BTreeMap::new(), BTreeSet::new());
        let clock =
            CoordinatorClock::resume_after(self.states.values().map(|it| it.updated_ms), now);
        let usage = self.usage;
        for (id, state) in self.states {
            let elapsed_ms = match state.state {
                // An early abort is safe, whereas a late one blocks `read_committed` consumers.
                TransactionState::Ongoing => now.wall_ms.saturating_sub(state.started_ms),
                _ => clock.timestamp(now).saturating_sub(state.updated_ms),
            };
            let elapsed_ms = u64::try_from(elapsed_ms).unwrap_or(0);
            let at_ms = due_ms(&state, &config, now, elapsed_ms);
            timers.insert((at_ms, Arc::clone(&id)));
            let mut charge = None;
            usage.update(&mut charge, &id, Some(&state));
            let entry = Entry {
                charge,
                state: Some(state),
                due_ms: Some(at_ms),
                timer_ms: Some(at_ms),
                ..Entry::default()
            };
            entries.insert(id, entry);
        }
        TransactionCoordinator {
            config,
            clock,
            entries,
            timers,
            writes: BTreeMap::new(),
            next_append: 0,
            usage,
            outcomes: Outcomes::default(),
            hold: Hold::default(),
        }
    }
}
