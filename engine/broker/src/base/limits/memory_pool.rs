//! A limit that delays, and then reclaims: the memory that connections hold (ADR 39).
//!
//! A connection is admitted while the pool is not full, so the largest holder can overshoot the
//! limit. The headroom stays available to the others all the same. A connection is closed
//! - if it has stalled while anyone waits for memory. If one principal holds more than half of the
//!   pool, only its connections are, and for another principal already after [`GRACE`];
//! - at once, if it belongs to the largest holder and the pool holds twice its limit and one item.

#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use highwater_runtime::{Gauge, LimitMonitor, Lock, MemoryAccount, Runtime, interval};
use highwater_types::{FairUsage, MemoryKind, Principal, Resource, plant};

/// Ordinary clients release their memory within this time.
const GRACE: Duration = Duration::from_secs(1);

/// Of a limit that several pools share, each may use this fraction whatever the others hold.
const OWN_FRACTION: usize = 16;

/// What the pools of one kind of buffer have in common.
#[derive(Clone, Debug)]
pub(super) struct PoolConfig {
    pub(super) runtime: Runtime,
    pub(super) monitor: LimitMonitor,
    pub(super) kind: MemoryKind,
    /// A setting that lowers the account's limit, with its value in bytes.
    pub(super) cap: Option<(&'static str, usize)>,
    /// A pool has this fraction of the limit.
    pub(super) divisor: usize,
    /// A connection has stalled if it has made no progress for this long.
    pub(super) stalled_after: Duration,
    /// Whether the other pools of the kind count against the limit.
    pub(super) is_shared: bool,
}

impl PoolConfig {
    pub(super) fn new(runtime: &Runtime, monitor: &LimitMonitor, kind: MemoryKind) -> Self {
        Self {
            runtime: runtime.clone(),
            monitor: monitor.clone(),
            kind,
            cap: None,
            divisor: 1,
            // Longer than the request timeout of most clients.
            stalled_after: Duration::from_secs(60),
            is_shared: false,
        }
    }

    #[inline]
    fn account(&self) -> &MemoryAccount {
        self.monitor.memory()
    }

    /// The current limit of a pool, in bytes.
    #[inline]
    pub(super) fn limit(&self) -> usize {
        let limit = self.account().buffer_limit(self.kind);
        self.cap.map_or(limit, |(_, cap)| limit.min(cap)) / self.divisor
    }

    /// The part of each reservation that is not counted: every connection may hold that much.
    #[inline]
    pub(super) fn uncounted(&self) -> usize {
        let size_max = self.account().budget().size_max(self.kind);
        let cap = self.cap.map_or(size_max, |(_, cap)| cap);
        self.account()
            .uncounted_bytes()
            .min((cap / 64).max(1 << 10))
    }

    pub(super) fn pool(&self, name: &'static str) -> Arc<MemoryPool> {
        let state = Lock::new(State {
            usage: FairUsage::new(Resource {
                name,
                limit: self.cap.map_or("memory.limit", |(setting, _)| setting),
            }),
            entries: BTreeMap::new(),
            closing: BTreeSet::new(),
            next: 0,
            searched_at: [None; 2],
        });
        Arc::new(MemoryPool {
            config: self.clone(),
            used: self.account().gauge(self.kind),
            state,
        })
    }
}

/// A connection as a holder of memory.
#[derive(Debug)]
pub struct MemoryHolder {
    principal: Principal,
    is_reclaimed: AtomicBool,
    waker: Waker,
}

impl MemoryHolder {
    /// A connection of `principal`, whose task `waker` wakes.
    pub fn new(principal: &Principal, waker: &Waker) -> Arc<Self> {
        Arc::new(Self {
            principal: principal.clone(),
            is_reclaimed: AtomicBool::new(false),
            waker: waker.clone(),
        })
    }

    /// Who is charged.
    pub fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Whether the connection must free its memory and close. Check it whenever the task is woken.
    #[inline]
    pub fn is_reclaimed(&self) -> bool {
        self.is_reclaimed.load(Ordering::Acquire)
    }
}

/// One kind of memory of a broker. Small amounts take no lock, nor do decisions below the limit.
#[derive(Debug)]
pub struct MemoryPool {
    pub(super) config: PoolConfig,
    /// A copy of the total in `state`.
    pub(super) used: Gauge,
    state: Lock<State>,
}

/// Orders the reservations of each principal by age.
type Key = (Principal, u64);

#[derive(Debug)]
struct State {
    usage: FairUsage,
    entries: BTreeMap<Key, Entry>,
    /// The numbers of the reservations that are reclaimed, but not dropped yet.
    closing: BTreeSet<u64>,
    next: u64,
    /// When a search for stalled connections last found none, for each of its two time limits.
    searched_at: [Option<Duration>; 2],
}

#[derive(Debug)]
struct Entry {
    holder: Arc<MemoryHolder>,
    bytes: usize,
    /// The time of the last progress.
    since: Duration,
}

/// Bytes that count in a pool until this is dropped. The default is empty.
#[derive(Debug, Default)]
pub struct Reservation(Option<(Arc<MemoryPool>, Key)>);

impl MemoryPool {
    /// The bytes that are counted.
    #[inline]
    pub fn used(&self) -> usize {
        self.used.get()
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.used() > 0 && self.used() >= self.available()
    }

    /// The limit, less what the other pools use of it.
    fn available(&self) -> usize {
        let limit = self.config.limit();
        if !self.config.is_shared {
            return limit;
        }
        let total = self.config.account().used(self.config.kind);
        let left = limit.saturating_sub(total.saturating_sub(self.used()));
        left.max(limit / OWN_FRACTION)
    }

    /// Sets `bytes` aside for `holder` if its principal is admitted. They are reclaimed only if the
    /// connection stalls.
    pub(super) fn try_reserve(
        self: &Arc<Self>,
        holder: &Arc<MemoryHolder>,
        bytes: usize,
    ) -> Option<Reservation> {
        let (mut reservation, state) = (Reservation::default(), &mut *self.state.lock());
        self.admit_or_reclaim(state, &holder.principal).then(|| {
            self.set(state, &mut reservation, holder, bytes);
            reservation
        })
    }

    /// Changes `reservation`, which is empty or from this pool, to `bytes` if they are free.
    pub(super) fn try_resize(
        self: &Arc<Self>,
        reservation: &mut Reservation,
        holder: &Arc<MemoryHolder>,
        bytes: usize,
    ) -> bool {
        let state = &mut *self.state.lock();
        let fits = self.used() + bytes <= self.config.limit() && !holder.is_reclaimed();
        if fits {
            self.set(state, reservation, holder, bytes);
        }
        fits
    }

    /// Counts `bytes` that `holder` has allocated.
    #[inline]
    pub fn reserve(self: &Arc<Self>, holder: &Arc<MemoryHolder>, bytes: usize) -> Reservation {
        let mut reservation = Reservation::default();
        self.resize(&mut reservation, holder, bytes);
        reservation
    }

    /// Changes `reservation`, which is empty or from this pool, to `bytes`.
    #[inline]
    pub fn resize(
        self: &Arc<Self>,
        reservation: &mut Reservation,
        holder: &Arc<MemoryHolder>,
        bytes: usize,
    ) {
        let uncounted = self.config.uncounted();
        if bytes > uncounted {
            self.count(reservation, holder, bytes - uncounted);
        } else if reservation.0.is_some() {
            *reservation = Reservation::default();
        }
    }

    fn count(
        self: &Arc<Self>,
        reservation: &mut Reservation,
        holder: &Arc<MemoryHolder>,
        bytes: usize,
    ) {
        let state = &mut *self.state.lock();
        if holder.is_reclaimed() {
            return;
        }
        let own = self.set(state, reservation, holder, bytes);
        // Another connection frees its memory only when its task runs, and any number of tasks can
        // allocate before that. The calling connection frees it at once.
        let is_behind = !state.closing.is_empty();
        while let Some(old) = state.next_above(self.config.limit().saturating_mul(2)) {
            let takes_own = is_behind && old.0 == own.0 && old.1 < own.1 && !holder.is_reclaimed();
            self.reclaim(state, if takes_own { own } else { &old });
        }
    }

    fn set<'a>(
        self: &Arc<Self>,
        state: &mut State,
        reservation: &'a mut Reservation,
        holder: &Arc<MemoryHolder>,
        bytes: usize,
    ) -> &'a Key {
        let now = self.config.runtime.mono();
        let (_, key) = reservation.0.get_or_insert_with(|| {
            state.next += 1;
            (Arc::clone(self), (holder.principal.clone(), state.next))
        });
        let entry = state.entries.entry(key.clone()).or_insert_with(|| Entry {
            holder: Arc::clone(holder),
            bytes: 0,
            since: now,
        });
        let before = std::mem::replace(&mut entry.bytes, bytes);
        if bytes < before {
            // The connection is not stalled.
            entry.since = now;
        }
        state.usage.replace(&key.0, before, bytes);
        self.used.set(state.usage.used());
        key
    }

    /// Whether `principal` may allocate more. If not, reports that, and the caller waits.
    #[inline]
    pub fn admit(&self, principal: &Principal) -> bool {
        !self.is_full() || self.admit_or_reclaim(&mut self.state.lock(), principal)
    }

    fn admit_or_reclaim(&self, state: &mut State, principal: &Principal) -> bool {
        while self.is_full()
            && state.headroom_left(principal, self.config.limit()) == 0
            && let Err(exceeded) = state.usage.admit(principal, 1, self.available())
        {
            let Some(key) = state.next_stalled(Some(principal), &self.config) else {
                self.config.monitor.report(&exceeded);
                return false;
            };
            self.reclaim(state, &key);
        }
        true
    }

    /// Closes stalled connections until the pool holds at most `bytes`.
    pub(super) fn reclaim_stalled(&self, bytes: usize) {
        let state = &mut *self.state.lock();
        while self.used() > bytes
            && let Some(key) = state.next_stalled(None, &self.config)
        {
            self.reclaim(state, &key);
        }
    }

    /// Closes the largest holder's connections if other memory has grown, and left the pool with
    /// more than twice its limit.
    pub(super) fn shrink(&self) {
        let state = &mut *self.state.lock();
        while let Some(key) = state.next_above(self.config.limit().saturating_mul(2)) {
            self.reclaim(state, &key);
        }
    }

    /// The bytes that are left for `principal` however much the largest holder has.
    pub(super) fn headroom_left(&self, principal: &Principal) -> usize {
        self.state
            .lock()
            .headroom_left(principal, self.config.limit())
    }

    /// Reports that `principal` gets less than it has asked for.
    pub(super) fn report(&self, principal: &Principal) {
        let exceeded = self
            .state
            .lock()
            .usage
            .exceeded(principal, self.config.limit());
        self.config.monitor.report(&exceeded);
    }

    fn reclaim(&self, state: &mut State, key: &Key) {
        self.config
            .monitor
            .report(&state.usage.exceeded(&key.0, self.config.limit()));
        let entry = self.remove(state, key).expect("it was just found");
        state.closing.insert(key.1);
        entry.holder.is_reclaimed.store(true, Ordering::Release);
        entry.holder.waker.wake_by_ref();
    }

    fn remove(&self, state: &mut State, key: &Key) -> Option<Entry> {
        let entry = state.entries.remove(key)?;
        state.usage.sub(&key.0, entry.bytes);
        self.used.set(state.usage.used());
        Some(entry)
    }
}

impl State {
    /// The reservations of the largest holder, oldest first.
    fn of_largest(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        let largest = self.usage.largest().into_iter();
        largest.flat_map(|(owner, _)| {
            self.entries
                .range((owner.clone(), 0)..=(owner.clone(), u64::MAX))
        })
    }

    fn headroom_left(&self, principal: &Principal, limit: usize) -> usize {
        self.usage
            .headroom_left(principal, self.usage.used(), limit)
    }

    /// The reservation to reclaim if all but the largest one exceed `bytes`. The largest holder's
    /// oldest is spared, so that a request or response of any size can pass.
    fn next_above(&self, bytes: usize) -> Option<Key> {
        let excess = self.usage.used().checked_sub(bytes)?;
        let (key, _) = self.of_largest().nth(1)?;
        self.of_largest()
            .all(|(_, entry)| excess > entry.bytes)
            .then(|| key.clone())
    }

    /// A stalled reservation to reclaim because `waiter` has no room.
    fn next_stalled(&mut self, waiter: Option<&Principal>, config: &PoolConfig) -> Option<Key> {
        plant!("headroom-missing" => return None);
        let (now, (largest, held)) = (config.runtime.mono(), self.usage.largest()?);
        let is_dominant = held > self.usage.used() / 2;
        let is_unfair = is_dominant && waiter.is_some_and(|waiter| waiter != largest);
        // Thousands of connections may be waiting.
        if self.searched_at[usize::from(is_unfair)].is_some_and(|at| now < at + interval::RETRY) {
            return None;
        }
        let candidates = self
            .entries
            .iter()
            .filter(|(key, _)| !is_dominant || key.0 == *largest);
        let found = candidates.enumerate().find_map(|(index, (key, entry))| {
            let age = if is_unfair && index > 0 {
                GRACE
            } else {
                config.stalled_after
            };
            (now >= entry.since + age).then(|| key.clone())
        });
        self.searched_at[usize::from(is_unfair)] = found.is_none().then_some(now);
        found
    }
}

impl Reservation {
    /// Records that the connection has not stalled.
    pub fn mark_progress(&self) {
        if let Some((pool, key)) = &self.0
            && let Some(entry) = pool.state.lock().entries.get_mut(key)
        {
            entry.since = pool.config.runtime.mono();
        }
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        if let Some((pool, key)) = &self.0 {
            let state = &mut *pool.state.lock();
            pool.remove(state, key);
            state.closing.remove(&key.1);
        }
    }
}
