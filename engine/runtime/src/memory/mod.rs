//! The memory account of a broker (ADR 54).
//!
//! Whatever holds memory for clients shows it in a [`Gauge`], or charges it to a principal in a
//! [`Table`]. The decisions are those of [`MemoryBudget`].

mod buffer_pool;
mod gauge;
mod large_batches;
mod table;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use highwater_types::{
    FairUsage, Growth, MemoryBudget, MemoryClass, MemoryKind, MemoryUse, Principal, StateLimits,
};

use crate::Lock;

pub use buffer_pool::{Buffer, BufferPool};
pub use gauge::Gauge;
pub use large_batches::BatchPermit;
pub use table::{Charge, Table};

/// The kinds of state that other brokers must hold as well.
const REPLICATED: [MemoryKind; 2] = [MemoryKind::Metadata, MemoryKind::Producers];

/// A handle to the account. Only decisions about state take a lock.
#[derive(Clone, Debug)]
pub struct MemoryAccount(Arc<Account>);

#[derive(Debug)]
struct Account {
    budget: MemoryBudget,
    by_kind: [AtomicUsize; MemoryKind::COUNT],
    by_class: [AtomicUsize; 3],
    /// All kinds of state by principal. It is locked after the lock of a table.
    state: Lock<FairUsage>,
    state_limit: AtomicUsize,
    /// The replicated state at which the fullest other broker could take no more of it.
    replicated_limit: AtomicUsize,
    /// See [`StateLimits::loaded`].
    loaded: AtomicUsize,
    /// See [`MemoryAccount::uncounted_bytes`].
    uncounted: AtomicUsize,
    large_batches: large_batches::Queue,
}

/// For offline tools and tests: the account of a machine with plenty of memory.
impl Default for MemoryAccount {
    fn default() -> Self {
        Self::new(MemoryBudget::new(usize::MAX / 16))
    }
}

impl MemoryAccount {
    /// An empty account of a single broker.
    #[must_use]
    pub fn new(budget: MemoryBudget) -> Self {
        let account = Self(Arc::new(Account {
            budget,
            by_kind: [const { AtomicUsize::new(0) }; MemoryKind::COUNT],
            by_class: Default::default(),
            state: Lock::new(FairUsage::new(MemoryKind::Metadata.resource())),
            state_limit: AtomicUsize::new(budget.state_limit(1, false)),
            replicated_limit: AtomicUsize::new(usize::MAX),
            loaded: AtomicUsize::new(0),
            uncounted: AtomicUsize::new(0),
            large_batches: large_batches::Queue::default(),
        }));
        account.set_connection_count(0);
        account
    }

    /// The sizes that follow from `memory.limit`.
    #[inline]
    #[must_use]
    pub fn budget(&self) -> &MemoryBudget {
        &self.0.budget
    }

    /// A new gauge that adds to `kind`. State needs a [`Table`] instead.
    #[must_use]
    pub fn gauge(&self, kind: MemoryKind) -> Gauge {
        assert_ne!(kind.class(), MemoryClass::State, "{kind:?} has no owner");
        Gauge::new(self, kind)
    }

    /// The maximum size in bytes of the cache `kind`, and a new gauge for it.
    #[must_use]
    pub fn cache(&self, kind: MemoryKind) -> (usize, Gauge) {
        (self.budget().size_max(kind), self.gauge(kind))
    }

    /// The bytes of `kind`.
    #[inline]
    #[must_use]
    pub fn used(&self, kind: MemoryKind) -> usize {
        self.0.by_kind[kind as usize].load(Relaxed)
    }

    /// The bytes of all kinds of `class`.
    #[inline]
    #[must_use]
    pub fn class_used(&self, class: MemoryClass) -> usize {
        self.0.by_class[class as usize].load(Relaxed)
    }

    /// The kind of state with the most bytes.
    #[must_use]
    pub fn largest_state(&self) -> MemoryKind {
        let state = MemoryKind::ALL
            .iter()
            .filter(|kind| kind.class() == MemoryClass::State);
        *state
            .max_by_key(|kind| self.used(**kind))
            .expect("there are kinds of state")
    }

    /// The bytes of all state of `principal`.
    #[must_use]
    pub fn state_of(&self, principal: &Principal) -> usize {
        self.0.state.lock().held(principal)
    }

    /// The bytes of state up to which anyone may add more, while buffers are within their floor.
    #[must_use]
    pub fn state_limit(&self) -> usize {
        self.0.state_limit.load(Relaxed)
    }

    /// Sets [`Self::state_limit`], which follows from the brokers that are up. State above a lowered
    /// limit counts as loaded.
    pub fn set_state_limit(&self, bytes: usize) {
        if self.0.state_limit.swap(bytes, Relaxed) > bytes {
            self.mark_loaded();
        }
    }

    /// The bytes of state that anyone may still add.
    #[must_use]
    pub fn state_room(&self) -> usize {
        let limit = self
            .state_limits(MemoryKind::Connections, Growth::New)
            .limit;
        limit.saturating_sub(self.class_used(MemoryClass::State))
    }

    /// The bytes of state that other brokers may still replicate to this one. They may use its
    /// headroom, because the user who has filled it may hold nothing on theirs.
    #[must_use]
    pub fn replicated_room(&self) -> usize {
        let limit = self.state_limit();
        // The state of a failover stays when the limit falls again.
        let loaded = (self.0.loaded.load(Relaxed)).min(self.budget().failover_state());
        let end = (limit + limit / 4).max(loaded + limit / 8);
        end.saturating_sub(self.class_used(MemoryClass::State))
    }

    /// Records the lowest [`Self::replicated_room`] of the other brokers; `None` if there are none.
    pub fn set_peer_room(&self, bytes: Option<usize>) {
        let used = self.replicated_used();
        let limit = bytes.map_or(usize::MAX, |bytes| used.saturating_add(bytes));
        self.0.replicated_limit.store(limit, Relaxed);
    }

    /// Records that stored state was loaded and charged. Its owners can use it even above the limit.
    pub fn mark_loaded(&self) {
        let used = self.class_used(MemoryClass::State);
        self.0.loaded.store(used, Relaxed);
    }

    /// The bytes from which the clients of the buffer `kind` wait. At twice as many they are
    /// disconnected, and only then do state and buffers take half of `memory.limit`.
    #[inline]
    #[must_use]
    pub fn buffer_limit(&self, kind: MemoryKind) -> usize {
        // That work cannot wait or be reclaimed, so it leaves less for all others.
        let working = self.used(MemoryKind::LargeRequest);
        let used = self.memory_use();
        let max = self.budget().buffers_max(used.state + working);
        let others = used.buffers.saturating_sub(self.used(kind) + working);
        let share = if others <= max / 2 {
            max - others
        } else {
            self.contended_share(kind, max)
        };
        (share / 2).min(self.budget().size_max(kind))
    }

    #[cold]
    fn contended_share(&self, kind: MemoryKind, max: usize) -> usize {
        let is_other = |other: &&MemoryKind| {
            other.class() == MemoryClass::Buffers
                && ![kind, MemoryKind::LargeRequest, MemoryKind::LargeBatches].contains(other)
        };
        let others = MemoryKind::ALL.iter().filter(is_other);
        MemoryBudget::buffer_share(max, &mut Vec::from_iter(others.map(|it| self.used(*it))))
    }

    /// The bytes of one buffer that each connection may hold without counting them, which saves a
    /// lock. It falls with the number of connections, so the sum is bounded.
    #[inline]
    #[must_use]
    pub fn uncounted_bytes(&self) -> usize {
        self.0.uncounted.load(Relaxed)
    }

    /// Records the number of open client connections.
    pub fn set_connection_count(&self, count: usize) {
        let bytes = self.budget().limit / 32 / count.max(1);
        self.0.uncounted.store(bytes.min(64 << 10), Relaxed);
    }

    /// The bytes that one request may take while it is handled, beside all that is counted.
    #[must_use]
    pub fn working_room(&self) -> usize {
        let (limit, used) = (self.budget().limit, self.memory_use());
        (limit - limit / 5)
            .saturating_sub(used.state + used.buffers)
            .max(limit / 16)
    }

    /// What clients hold. The copies of large batches wait for room beside that, and displace nothing.
    #[inline]
    fn memory_use(&self) -> MemoryUse {
        let copies = self.used(MemoryKind::LargeBatches);
        MemoryUse {
            state: self.class_used(MemoryClass::State),
            buffers: self.class_used(MemoryClass::Buffers).saturating_sub(copies),
        }
    }

    /// Neither full buffers nor a full peer stop the use of what exists.
    fn state_limits(&self, kind: MemoryKind, growth: Growth) -> StateLimits {
        let mut limit = self.state_limit();
        if growth == Growth::New {
            let buffers = self.memory_use().buffers;
            let lasting = buffers.saturating_sub(self.used(MemoryKind::LargeRequest));
            limit = self.budget().state_limit_beside(limit, lasting);
            if REPLICATED.contains(&kind) {
                // Local state takes no room on other brokers.
                let state = self.class_used(MemoryClass::State);
                let local = state.saturating_sub(self.replicated_used());
                limit = limit.min(self.0.replicated_limit.load(Relaxed).saturating_add(local));
            }
        }
        StateLimits {
            limit,
            loaded: self.0.loaded.load(Relaxed),
            failover: self.budget().failover_state(),
        }
    }

    fn replicated_used(&self) -> usize {
        REPLICATED.iter().map(|kind| self.used(*kind)).sum()
    }

    /// Asserts that state by principal and state by kind have the same total. Both change only under
    /// the lock of `state`.
    fn check(&self, state: &FairUsage) {
        let (charged, counted) = (state.used(), self.class_used(MemoryClass::State));
        assert_eq!(charged, counted, "state by principal and by kind");
    }

    /// Adds `bytes`, which wraps around for a release.
    #[inline]
    fn add_wrapping(&self, kind: MemoryKind, bytes: usize) {
        self.0.by_kind[kind as usize].fetch_add(bytes, Relaxed);
        self.0.by_class[kind.class() as usize].fetch_add(bytes, Relaxed);
    }
}
