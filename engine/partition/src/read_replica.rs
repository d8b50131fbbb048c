//! Selects a preferred read replica for a consumer (KIP-392, fetch from follower).

use std::collections::VecDeque;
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

/// The consumers most recently redirected to a preferred read replica, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Redirects(VecDeque<Redirect>);

#[derive(Debug)]
struct Redirect {
    /// The consumer's socket address.
    reader: SocketAddr,
    /// Its fetch offset.
    from: Offset,
    /// When it was last redirected, or came back.
    at: Duration,
    came_back: bool,
}

/// Fetch from follower.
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
            let start = state.followers.reported_start(**broker);
            let reached = leader_state.follower_offsets(**broker);
            in_sync.contains(*broker)
                && start.is_some_and(|start| start <= from)
                && reached.is_some_and(|reached| reached.end >= from)
        };
        let replica = near.iter().find(has).copied()?;
        let now = self.runtime.mono();
        match state.followers.redirects().decide(reader, from, now) {
            Decision::Redirect => Some(replica),
            Decision::CameBack => {
                self.runtime.mark("fetch.returned-to-leader");
                None
            }
            Decision::StaysOnLeader => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Redirect,
    /// The consumer came back without progress. The replica may be unreachable for it, or have
    /// undetected corruption.
    CameBack,
    /// The consumer came back less than [`REDIRECT_TTL`] ago.
    StaysOnLeader,
}

impl Redirects {
    /// Decides whether to redirect the consumer `reader`, which fetches at offset `from`.
    fn decide(&mut self, reader: SocketAddr, from: Offset, now: Duration) -> Decision {
        self.0.retain(|redirect| now < redirect.at + REDIRECT_TTL);
        if let Some(known) = self.0.iter_mut().find(|redirect| redirect.reader == reader) {
            if known.came_back {
                return Decision::StaysOnLeader;
            }
            known.at = now;
            if known.from == from {
                known.came_back = true;
                return Decision::CameBack;
            }
            known.from = from;
            return Decision::Redirect;
        }
        if self.0.len() >= REDIRECTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Redirect {
            reader,
            from,
            at: now,
            came_back: false,
        });
        self.check();
        Decision::Redirect
    }

    /// The list is bounded, and the consumer that was added last has no other entry.
    fn check(&self) {
        let count = self.0.len();
        assert!(
            count <= REDIRECTS_MAX,
            "{count} redirects exceed {REDIRECTS_MAX}"
        );
        let mut readers = self.0.iter().map(|redirect| redirect.reader);
        if let Some(newest) = readers.next_back() {
            assert!(
                readers.all(|reader| reader != newest),
                "{newest} has two redirects"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_that_comes_back_without_progress_stays_on_the_leader_for_a_while() {
        let (mut redirects, reader) = (Redirects::default(), ([127, 0, 0, 1], 1).into());
        for (second, from, decision) in [
            (0, 4, Decision::Redirect),
            (1, 5, Decision::Redirect),
            (2, 5, Decision::CameBack),
            (31, 9, Decision::StaysOnLeader),
            (32, 9, Decision::Redirect),
        ] {
            let now = Duration::from_secs(second);
            assert_eq!(
                redirects.decide(reader, Offset(from), now),
                decision,
                "{second}"
            );
        }
    }

    #[test]
    fn a_full_list_evicts_only_its_oldest_redirect() {
        let mut redirects = Redirects::default();
        let mut decide =
            |port| redirects.decide(([127, 0, 0, 1], port).into(), Offset(4), Duration::ZERO);
        for port in (0..).take(REDIRECTS_MAX + 1) {
            decide(port);
        }
        assert_eq!([1, 0].map(decide), [Decision::CameBack, Decision::Redirect]);
    }
}
