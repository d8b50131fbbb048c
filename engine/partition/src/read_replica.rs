//! Sends readers to a replica near them.

use std::net::SocketAddr;
use std::time::Duration;

use highwater_runtime::Runtime;
use highwater_types::{BrokerId, Offset};

use crate::role::Role;
use crate::{EpochFence, Partition};

/// How long the leader remembers that it sent a reader away. If the reader came back without the
/// records that it wanted, the leader serves it for this long.
const REFERRED: Duration = Duration::from_secs(30);

/// How many readers are remembered at most.
const REFERRED_MAX: usize = 64;

/// A reader that was sent to a replica near it.
#[derive(Debug)]
pub(crate) struct Referral {
    /// Its connection.
    reader: SocketAddr,
    /// The offset that it wanted.
    from: Offset,
    /// When it was last sent away, or came back.
    at: Duration,
    came_back: bool,
}

impl<R: Runtime> Partition<R> {
    /// An in-sync replica among `near` that has the records from `from` on. `None`: there is none,
    /// this broker does not lead, or `reader` was sent away before and came back for the same
    /// records, so that it must be served here. Source: KIP-392.
    pub fn replica_near(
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
        if fence.is_some_and(|asked| asked != state.epoch) {
            // The read itself reports the wrong epoch.
            return None;
        }
        let Role::Leading(leadership) = &state.role else {
            return None;
        };
        let in_sync = &leadership.shape().in_sync;
        let has = |broker: &&BrokerId| {
            let start = state.starts.get(*broker);
            let reached = leadership.reached(**broker);
            in_sync.contains(*broker)
                && start.is_some_and(|start| *start <= from)
                && reached.is_some_and(|reached| reached.end >= from)
        };
        let replica = near.iter().find(has).copied()?;
        let now = self.runtime.mono();
        state.referred.retain(|one| now < one.at + REFERRED);
        let mut known = state.referred.iter_mut();
        if let Some(known) = known.find(|one| one.reader == reader) {
            if known.came_back {
                return None;
            }
            known.at = now;
            if known.from == from {
                // The replica may be out of the reader's reach, or have damage that is not known
                // yet.
                self.runtime.mark("fetch.came-back");
                known.came_back = true;
                return None;
            }
            known.from = from;
            return Some(replica);
        }
        if state.referred.len() >= REFERRED_MAX {
            state.referred.pop_front();
        }
        state.referred.push_back(Referral {
            reader,
            from,
            at: now,
            came_back: false,
        });
        Some(replica)
    }
}
