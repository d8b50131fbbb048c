//! Selects a preferred read replica for a consumer (KIP-392, fetch from follower).

use std::net::SocketAddr;
use std::time::Duration;

use highwater_types::{BrokerId, Offset};

use crate::role::Role;
use crate::{EpochFence, Partition};

/// How long the leader remembers a redirect. A consumer that comes back without having made
/// progress is served by the leader for this long.
const REDIRECT_TTL: Duration = Duration::from_secs(30);

/// The maximum number of redirects remembered.
const REDIRECTS_MAX: usize = 64;

/// A consumer that was redirected to a preferred read replica.
#[derive(Debug)]
pub(crate) struct Redirect {
    /// The consumer's socket address.
    reader: SocketAddr,
    /// Its fetch offset.
    from: Offset,
    /// When it was last redirected, or came back.
    at: Duration,
    came_back: bool,
}

impl Partition {
    /// Returns an ISR member among `near` that can serve offset `from`. Returns `None` if there is
    /// none, if this broker is not the leader, or if `reader` was redirected before and came back
    /// with the same offset, in which case the leader must serve it. Source: KIP-392.
    pub fn preferred_read_replica(
        &self,
        reader: SocketAddr,
        from: Offset,
        near: &[BrokerId],
        fence: EpochFence,
    ) -> Option<BrokerId> {
        if near.is_empty() {
            return None;
        }
        let mut state = self.lock();
        if fence.is_some_and(|requested| requested != state.epoch) {
            // The read that follows reports the epoch mismatch.
            return None;
        }
        let Role::Leading(leader_state) = &state.role else {
            return None;
        };
        let in_sync = &leader_state.isr_state().in_sync;
        let has = |broker: &&BrokerId| {
            let start = state.follower_starts.get(*broker);
            let reached = leader_state.follower_offsets(**broker);
            in_sync.contains(*broker)
                && start.is_some_and(|start| *start <= from)
                && reached.is_some_and(|reached| reached.end >= from)
        };
        let replica = near.iter().find(has).copied()?;
        let now = self.runtime.mono();
        state.redirects.retain(|one| now < one.at + REDIRECT_TTL);
        let mut known = state.redirects.iter_mut();
        if let Some(known) = known.find(|one| one.reader == reader) {
            if known.came_back {
                return None;
            }
            known.at = now;
            if known.from == from {
                // The replica may be unreachable for this consumer, or have undetected corruption.
                self.runtime.mark("fetch.returned-to-leader");
                known.came_back = true;
                return None;
            }
            known.from = from;
            return Some(replica);
        }
        if state.redirects.len() >= REDIRECTS_MAX {
            state.redirects.pop_front();
        }
        state.redirects.push_back(Redirect {
            reader,
            from,
            at: now,
            came_back: false,
        });
        Some(replica)
    }
}
