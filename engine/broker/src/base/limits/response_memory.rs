//! Bounds the memory of responses that clients have not read yet.
//!
//! No request is rejected. The more bytes are unsent, the less the next fetch of the largest holder
//! may read. Other responses cannot shrink, so they have a pool of their own, and are delayed.

use std::sync::Arc;

use highwater_runtime::{LimitMonitor, Runtime};
use highwater_types::{MemoryKind, Principal};

use super::memory_pool::{MemoryPool, PoolConfig};

/// Memory accounting for a broker's unsent responses.
#[derive(Debug)]
pub struct ResponseMemory {
    /// Fetch responses, also while they are read and compressed.
    pub fetch: Arc<MemoryPool>,
    /// All other responses.
    pub other: Arc<MemoryPool>,
}

impl ResponseMemory {
    pub(crate) fn new(runtime: &Runtime, monitor: &LimitMonitor) -> Self {
        let pool = |kind| PoolConfig::new(runtime, monitor, kind).pool(kind.name());
        Self {
            fetch: pool(MemoryKind::FetchResponses),
            other: pool(MemoryKind::Responses),
        }
    }

    /// Gives back the memory that other kinds now need.
    pub(crate) fn shrink(&self) {
        self.fetch.shrink();
        self.other.shrink();
    }

    /// The size limit for the next Fetch response of `principal`: a quarter of what is left for it,
    /// so that several connections get a part.
    #[inline]
    pub fn room(&self, principal: &Principal) -> usize {
        let (config, limit) = (&self.fetch.config, self.fetch.config.limit());
        let room = match limit.saturating_sub(self.fetch.used()) {
            left if left >= limit / 4 => left / 4,
            _ => self.scarce_room(principal),
        };
        room.max(config.uncounted().min(limit / 16))
    }

    fn scarce_room(&self, principal: &Principal) -> usize {
        let (pool, limit) = (&self.fetch, self.fetch.config.limit());
        pool.reclaim_stalled(limit - limit / 4);
        let left = limit
            .saturating_sub(pool.used())
            .max(pool.headroom_left(principal));
        if left < limit / 16 {
            pool.report(principal);
        }
        // A dozen consumers that stop reading would use up the first term. The second shrinks slowly,
        // so fetches stay large until hundreds have stopped.
        (left / 4).max((limit + limit / 2).saturating_sub(pool.used()) / 64)
    }

    /// Whether a response may exceed [`ResponseMemory::room`] by its first batch (KIP-74), which
    /// can have tens of megabytes.
    #[inline]
    pub fn allows_oversize(&self, principal: &Principal) -> bool {
        self.fetch.used() / 3 < self.fetch.config.limit() / 2 || self.fetch.admit(principal)
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;
    use crate::base::limits::memory_pool::tests::{holder, monitor};

    #[test]
    fn unread_responses_shrink_the_fetches_of_their_principal_until_they_are_sent() {
        let world = TestRuntime::new(1);
        let memory = ResponseMemory::new(&world, &monitor(&world, 256 << 20));
        let limits = |user| {
            let user = Principal::user(user);
            (memory.room(&user), memory.allows_oversize(&user))
        };
        let unread = |_| memory.fetch.reserve(&holder("greedy"), 50 << 20);
        let held: Vec<_> = (0..8).map(unread).collect();
        assert_eq!(limits("greedy"), (64 << 10, false));
        assert_eq!(limits("other"), (16 << 20, true));
        drop(held);
        assert_eq!(limits("greedy"), (64 << 20, true));
    }

    #[test]
    fn consumers_that_stop_reading_leave_room_for_others_with_their_login_and_are_closed_later() {
        let (world, user) = (TestRuntime::new(1), Principal::user("app"));
        let memory = ResponseMemory::new(&world, &monitor(&world, 512 << 20));
        let unread = |_| memory.fetch.reserve(&holder("app"), memory.room(&user));
        let _held: Vec<_> = (0..64).map(unread).collect();
        assert!((1 << 20..4 << 20).contains(&memory.room(&user)));
        world.block_on(world.sleep(memory.fetch.config.stalled_after));
        assert!(memory.room(&user) >= 32 << 20);
    }
}
