//! Accounts for the memory that connections hold, by principal, and reclaims it by closing
//! connections of the largest holder.
//!
//! Bytes are counted after they were allocated, so the largest holder can overshoot the limit. The
//! headroom stays available to the others all the same. A connection of the largest holder is closed
//! - if anyone waits for memory that it has held for [`STALLED_AFTER`];
//! - if another principal waits for memory that it has held for [`GRACE`];
//! - at once while the pool holds more than twice its limit.
//!
//! The last two spare the oldest reservation, so that a request or response of any size can pass.

#[cfg(test)]
pub(super) mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;

use highwater_runtime::{Lock, Runtime, ShareMonitor};
use highwater_types::{Principal, Resource, Shares, plant};

/// Ordinary clients release their memory within this time.
const GRACE: Duration = Duration::from_secs(1);

/// Longer than the request timeout of most clients.
const STALLED_AFTER: Duration = Duration::from_secs(60);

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
    runtime: Runtime,
    monitor: ShareMonitor,
    pub(super) limit: usize,
    /// The part of each reservation that is not counted: every connection may hold that much.
    pub(super) uncounted: usize,
    /// A copy of the total in `state`.
    used: AtomicUsize,
    state: Lock<State>,
}

/// Orders the reservations of each principal by age.
type Key = (Principal, u64);

#[derive(Debug)]
struct State {
    shares: Shares,
    entries: BTreeMap<Key, Entry>,
    /// The numbers of the reservations that are reclaimed, but not dropped yet.
    closing: BTreeSet<u64>,
    next: u64,
}

#[derive(Debug)]
struct Entry {
    holder: Arc<MemoryHolder>,
    bytes: usize,
    since: Duration,
}

/// Bytes that count in a pool until this is dropped. The default is empty.
#[derive(Debug, Default)]
pub struct Reservation(Option<(Arc<MemoryPool>, Key)>);

impl MemoryPool {
    /// How often a connection that was not admitted asks again.
    pub const RETRY_INTERVAL: Duration = Duration::from_millis(50);

    pub(super) fn new(
        runtime: &Runtime,
        monitor: &ShareMonitor,
        resource: Resource,
        limit: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            runtime: runtime.clone(),
            monitor: monitor.clone(),
            limit,
            uncounted: (limit / 64).clamp(1 << 10, 64 << 10),
            used: AtomicUsize::new(0),
            state: Lock::new(State {
                shares: Shares::new(resource),
                entries: BTreeMap::new(),
                closing: BTreeSet::new(),
                next: 0,
            }),
        })
    }

    /// The bytes that are counted.
    #[inline]
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.used() >= self.limit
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
        if bytes > self.uncounted {
            self.count(reservation, holder, bytes - self.uncounted);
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
        let (now, state) = (self.runtime.mono(), &mut *self.state.lock());
        if holder.is_reclaimed() {
            return;
        }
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
        state.shares.replace(&key.0, before, bytes);
        self.used.store(state.shares.used(), Ordering::Relaxed);
        // Another connection frees its memory only when its task runs, and any number of tasks can
        // allocate before that. The calling connection frees it at once.
        let (own, is_behind): (&Key, bool) = (&*key, !state.closing.is_empty());
        while let Some(old) = state.next_above(self.limit.saturating_mul(2)) {
            let takes_own = is_behind && old.0 == own.0 && old.1 < own.1 && !holder.is_reclaimed();
            self.reclaim(state, if takes_own { own } else { &old });
        }
    }

    /// Whether `principal` may allocate more. If not, reports that, and the caller waits.
    #[inline]
    pub fn admit(&self, principal: &Principal) -> bool {
        !self.is_full() || self.admit_or_reclaim(principal)
    }

    fn admit_or_reclaim(&self, principal: &Principal) -> bool {
        let (now, state) = (self.runtime.mono(), &mut *self.state.lock());
        while state.headroom_left(principal, self.limit) == 0
            && let Err(exceeded) = state.shares.admit(principal, 1, self.limit)
        {
            let Some(key) = state.next_for(principal, self.limit, now) else {
                self.monitor.report(&exceeded);
                return false;
            };
            self.reclaim(state, &key);
        }
        true
    }

    /// The bytes that are left for `principal` however much the largest holder has.
    pub(super) fn headroom_left(&self, principal: &Principal) -> usize {
        self.state.lock().headroom_left(principal, self.limit)
    }

    /// Reports that `principal` gets less than it has asked for.
    pub(super) fn report(&self, principal: &Principal) {
        let exceeded = self.state.lock().shares.exceeded(principal, self.limit);
        self.monitor.report(&exceeded);
    }

    /// If the pool is full and `reservation` is the largest holder's oldest, returns the number of
    /// other reservations.
    pub(super) fn count_behind(&self, reservation: &Reservation) -> Option<usize> {
        let (_, key) = reservation.0.as_ref().filter(|_| self.is_full())?;
        let state = self.state.lock();
        let (oldest, _) = state.of_largest().next()?;
        (oldest == key).then(|| state.entries.len() - 1)
    }

    fn reclaim(&self, state: &mut State, key: &Key) {
        self.monitor
            .report(&state.shares.exceeded(&key.0, self.limit));
        let entry = self.remove(state, key).expect("it was just found");
        state.closing.insert(key.1);
        entry.holder.is_reclaimed.store(true, Ordering::Release);
        entry.holder.waker.wake_by_ref();
    }

    fn remove(&self, state: &mut State, key: &Key) -> Option<Entry> {
        let entry = state.entries.remove(key)?;
        state.shares.sub(&key.0, entry.bytes);
        self.used.store(state.shares.used(), Ordering::Relaxed);
        Some(entry)
    }
}

impl State {
    /// The reservations of the largest holder, oldest first.
    fn of_largest(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        let largest = self.shares.largest().into_iter();
        largest.flat_map(|(it, _)| self.entries.range((it.clone(), 0)..=(it.clone(), u64::MAX)))
    }

    fn headroom_left(&self, principal: &Principal, limit: usize) -> usize {
        plant!("headroom-missing" => return 0);
        let largest = self.shares.largest().filter(|(it, _)| *it != principal);
        largest.map_or(0, |(_, held)| {
            Shares::headroom(limit).saturating_sub(self.shares.used() - held)
        })
    }

    /// The reservation to reclaim if all but the spared one exceed `bytes`.
    fn next_above(&self, bytes: usize) -> Option<Key> {
        let excess = self.shares.used().checked_sub(bytes)?;
        let mut entries = self.of_largest();
        let ((_, spared), (key, _)) = (entries.next()?, entries.next()?);
        (excess > spared.bytes).then(|| key.clone())
    }

    /// The reservation to reclaim because `waiter` has no room.
    fn next_for(&self, waiter: &Principal, limit: usize, now: Duration) -> Option<Key> {
        plant!("headroom-missing" => return None);
        let (largest, held) = self.shares.largest()?;
        // Among many similar holders, closing the largest would discard the most advanced work.
        let is_unfair = largest != waiter && held > limit / 2;
        let ages = [STALLED_AFTER, if is_unfair { GRACE } else { STALLED_AFTER }];
        let mut oldest = self.of_largest().zip(ages);
        oldest.find_map(|((key, entry), age)| (now >= entry.since + age).then(|| key.clone()))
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
