//! Bounds the memory of responses that clients have not read yet.
//!
//! No request is rejected. The more bytes are unsent, the less the next fetch of the largest holder
//! may read. Other responses cannot shrink, so they have a pool of their own, and are delayed.

use std::sync::Arc;

use highwater_runtime::{Runtime, ShareMonitor};
use highwater_types::{Principal, Resource};

use super::memory_pool::MemoryPool;

/// Memory accounting for a broker's unsent responses.
#[derive(Debug)]
pub struct ResponseMemory {
    /// Fetch responses, also while they are read and compressed.
    pub fetch: Arc<MemoryPool>,
    /// All other responses. Connections are closed at twice a pool's limit, so this one has half of
    /// the setting.
    pub other: Arc<MemoryPool>,
}

impl ResponseMemory {
    pub(crate) fn new(runtime: &Runtime, monitor: &ShareMonitor, bytes_max: usize) -> Self {
        let pool =
            |name, limit, bytes| MemoryPool::new(runtime, monitor, Resource { name, limit }, bytes);
        Self {
            fetch: pool(
                "fetch_response_bytes",
                "queued.max.response.bytes",
                bytes_max,
            ),
            other: pool(
                "response_bytes",
                "half of queued.max.response.bytes",
                bytes_max / 2,
            ),
        }
    }

    /// The size limit for the next Fetch response of `principal`: a quarter of what is left for it,
    /// so that several connections get a part.
    #[inline]
    pub fn room(&self, principal: &Principal) -> usize {
        let pool = &self.fetch;
        let mut left = pool.limit.saturating_sub(pool.used());
        if left < pool.limit / 4 {
            left = left.max(pool.headroom_left(principal));
            if left < pool.limit / 16 {
                pool.report(principal);
            }
        }
        (left / 4).max(pool.uncounted)
    }

    /// Whether a response may exceed [`ResponseMemory::room`] by its first batch (KIP-74), which
    /// can have tens of megabytes.
    #[inline]
    pub fn allows_oversize(&self, principal: &Principal) -> bool {
        self.fetch.used() / 3 < self.fetch.limit / 2 || self.fetch.admit(principal)
    }

    /// Whether less than half of the memory for fetches is left, and not just because of another
    /// principal.
    pub fn is_scarce(&self, principal: &Principal) -> bool {
        self.fetch.used() > self.fetch.limit / 2 && self.fetch.headroom_left(principal) == 0
    }
}

#[cfg(test)]
mod tests {
    use highwater_sim_runtime::TestRuntime;

    use super::*;
    use crate::base::limits::memory_pool::tests::holder;

    #[test]
    fn unread_responses_shrink_the_fetches_of_their_principal_until_they_are_sent() {
        let world = TestRuntime::new(1);
        let memory = ResponseMemory::new(&world, &ShareMonitor::new(&world), 256 << 20);
        let limits = |user| {
            let user = Principal::user(user);
            (
                memory.room(&user),
                memory.allows_oversize(&user),
                memory.is_scarce(&user),
            )
        };
        let unread = |_| memory.fetch.reserve(&holder("greedy"), 50 << 20);
        let held: Vec<_> = (0..8).map(unread).collect();
        assert_eq!(limits("greedy"), (64 << 10, false, true));
        assert_eq!(limits("other"), (16 << 20, true, false));
        drop(held);
        assert_eq!(limits("greedy"), (64 << 20, true, false));
    }
}
