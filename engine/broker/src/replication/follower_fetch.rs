//! Follower fetches on the leader: responds as soon as there is new data for any of the follower's
//! partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use highwater_partition::{Bell, PartitionKey, ReplicaNews as Lacks};
use highwater_protocol_peer::{News, ReplicaFetch, ReplicaNews, Reply};
use highwater_runtime::Runtime;
use highwater_runtime::task::within;
use highwater_types::{LeaderEpoch, ReplicaPosition, TopicId};

use crate::Broker;
use crate::peer::Caller;

/// The minimum remaining space, in bytes, for adding another partition to a response.
const ROOM_MIN: usize = 1 << 10;

/// How long a follower may take to report a new position after a response. After that the response
/// is considered lost and its contents are sent again.
const TOLD_LIMIT: Duration = Duration::from_secs(6);

/// The fetch session of one follower connection.
pub(crate) struct Supply {
    from: Caller,
    /// Larger for a newer connection. Positions are applied in this order, so that those of a
    /// node's newest connection win.
    number: u64,
    /// Notified by every partition in the session.
    bell: Arc<Bell>,
    positions: Mutex<Positions>,
}

/// The follower positions reported over one connection.
#[derive(Default)]
struct Positions {
    known: BTreeMap<PartitionKey, ReplicaPosition>,
    /// For each partition that was included in a response: its last position, and the time of the
    /// response. The position is restored if no newer one arrives within [`TOLD_LIMIT`].
    sent: BTreeMap<PartitionKey, (ReplicaPosition, Duration)>,
    /// The partition that was most recently included in a response.
    last: Option<PartitionKey>,
}

impl Positions {
    /// Restores to `known` the positions that got a response before `time` and have not been
    /// updated since. Returns their partitions.
    fn take_back(&mut self, time: Duration) -> Vec<PartitionKey> {
        let is_old = |_: &PartitionKey, (_, at): &mut (ReplicaPosition, Duration)| *at < time;
        let old: Vec<_> = self.sent.extract_if(.., is_old).collect();
        let keys = old.iter().map(|(key, _)| *key).collect();
        self.known
            .extend(old.into_iter().map(|(key, (position, _))| (key, position)));
        keys
    }
}

/// Orders the ready partitions round-robin, starting after `last`.
///
/// This keeps a partition with a large backlog from starving the others, whose followers would drop
/// out of the ISR while their producers wait.
fn in_turn(rung: &BTreeSet<PartitionKey>, last: Option<PartitionKey>) -> Vec<PartitionKey> {
    let (first, second): (Vec<_>, Vec<_>) = rung.iter().partition(|key| Some(**key) > last);
    [first, second].concat()
}

impl<R: Runtime> Broker<R> {
    fn supply_of(&self, from: &Caller) -> Arc<Supply> {
        let mut supplies = self
            .cluster
            .supplies
            .lock()
            .expect("no panic holds this lock");
        let newest = supplies.values().map(|supply| supply.number).max();
        let supply = supplies.entry(from.connection).or_insert_with(|| {
            Arc::new(Supply {
                from: *from,
                number: newest.map_or(0, |newest| newest + 1),
                bell: Bell::new(),
                positions: Mutex::default(),
            })
        });
        Arc::clone(supply)
    }

    /// Drops the session of a closed connection. The positions from the follower's other
    /// connections are applied again, because stale ones from this connection may have overwritten
    /// them.
    pub(crate) fn forget_supply(&self, from: &Caller) {
        {
            let supplies = self.cluster.supplies.lock();
            let mut supplies = supplies.expect("no panic holds this lock");
            supplies.remove(&from.connection);
        }
        self.recount(|supply| supply.from.node == from.node, |_| true);
    }

    /// Records the positions that a follower reports, and removes the partitions that it no longer
    /// follows.
    pub(crate) fn take_positions(
        &self,
        from: &Caller,
        positions: &[ReplicaPosition],
        forgotten: &[(TopicId, u32)],
    ) {
        let supply = self.supply_of(from);
        let mut of = supply.positions.lock().expect("no panic holds this lock");
        for key in forgotten {
            of.known.remove(key);
            of.sent.remove(key);
        }
        for position in positions {
            let key = (position.topic, position.partition);
            of.known.insert(key, *position);
            of.sent.remove(&key);
        }
        // Applied under the lock, so that an older position cannot overwrite this one.
        self.count(&supply, positions);
    }

    /// Applies the known follower positions again after a metadata change. A follower may have
    /// reported them before this broker knew of the replica, the partition or its own leadership,
    /// and does not report them twice.
    pub(crate) fn count_again(&self, concerns: impl Fn(TopicId) -> bool) {
        self.recount(|_| true, concerns);
    }

    fn recount(&self, of: impl Fn(&Supply) -> bool, concerns: impl Fn(TopicId) -> bool) {
        let mut supplies: Vec<Arc<Supply>> = {
            let supplies = self.cluster.supplies.lock();
            let supplies = supplies.expect("no panic holds this lock");
            let chosen = supplies.values().filter(|supply| of(supply));
            chosen.map(Arc::clone).collect()
        };
        supplies.sort_unstable_by_key(|supply| supply.number);
        for supply in supplies {
            let of = supply.positions.lock().expect("no panic holds this lock");
            let told = of.known.values().filter(|told| concerns(told.topic));
            self.count(&supply, told);
        }
    }

    /// Applies `positions` to the partitions that this broker leads.
    ///
    /// Only the follower's registered incarnation counts: positions from an earlier one are
    /// ignored, and those from a newer one wait until it is registered.
    fn count<'a>(&self, supply: &Supply, positions: impl IntoIterator<Item = &'a ReplicaPosition>) {
        let Caller {
            node, incarnation, ..
        } = supply.from;
        let state = self.metadata.state();
        let current = state.broker(node).map(|broker| broker.incarnation);
        drop(state);
        if current != Some(incarnation) {
            return;
        }
        let catalog = self.catalog();
        for position in positions {
            let key = (position.topic, position.partition);
            if let Some(partition) = catalog.with_key(key) {
                partition.subscribe(&supply.bell);
                if partition.told(node, incarnation, position) {
                    self.cluster.wishes.ring(key);
                }
                supply.bell.ring(key);
            }
        }
    }

    /// Handles [`Call::Fetch`]: responds as soon as any partition has something to return, or when
    /// the fetch's wait time expires.
    pub(crate) async fn supply(self: &Arc<Self>, from: &Caller, fetch: &ReplicaFetch) -> Reply {
        let supply = self.supply_of(from);
        let wait = Duration::from_millis(u64::from(fetch.wait_ms));
        let deadline = self.runtime.mono() + wait;
        loop {
            let news = self.news_of(&supply, fetch.bytes_max as usize);
            let left = deadline.saturating_sub(self.runtime.mono());
            if !news.is_empty() || left.is_zero() || self.is_stopping() {
                self.take_back(&supply);
                return Reply::News(news);
            }
            within(&self.runtime, left, supply.bell.rung()).await;
        }
    }

    /// Makes the next response repeat data that was sent more than [`TOLD_LIMIT`] ago to a follower
    /// that has reported no position since.
    fn take_back(&self, supply: &Supply) {
        let time = self.runtime.mono().saturating_sub(TOLD_LIMIT);
        let positions = supply.positions.lock();
        let old = positions.expect("no panic holds this lock").take_back(time);
        for key in old {
            self.runtime.mark("replica.response-resent");
            supply.bell.ring(key);
        }
    }

    /// Reads the data that one session's follower is missing, up to about `bytes_max` bytes.
    fn news_of(&self, supply: &Supply, bytes_max: usize) -> Vec<ReplicaNews> {
        let (catalog, asker) = (self.catalog(), supply.from.node);
        let now = self.runtime.mono();
        let mut of = supply.positions.lock().expect("no panic holds this lock");
        let (mut all, mut room) = (Vec::new(), bytes_max);
        for key in in_turn(&supply.bell.take(), of.last) {
            let Some(position) = of.known.get(&key).copied() else {
                continue;
            };
            if room < ROOM_MIN && !all.is_empty() {
                // The response is full: leave this partition for a later one.
                supply.bell.ring(key);
                continue;
            }
            // While there is nothing to send, or the partition is not open yet, the position stays
            // known.
            let partition = catalog.with_key(key);
            let lacks = partition.and_then(|partition| partition.news_for(asker, &position, room));
            let Some(lacks) = lacks else { continue };
            if let Lacks::Records { bytes, .. } = &lacks {
                room = room.saturating_sub(bytes.len());
            }
            all.push(told(key, position.leader_epoch, lacks));
            of.known.remove(&key);
            of.sent.insert(key, (position, now));
            of.last = Some(key);
        }
        all
    }
}

fn told((topic, partition): PartitionKey, leader_epoch: LeaderEpoch, lacks: Lacks) -> ReplicaNews {
    let news = match lacks {
        Lacks::Records {
            from,
            segment,
            high_watermark,
            log_start,
            bytes,
        } => News::Records {
            from,
            segment,
            high_watermark,
            log_start,
            bytes,
        },
        Lacks::Diverged(leader) => News::Diverged {
            epoch: leader.epoch,
            end: leader.end,
        },
        Lacks::OutOfRange { start, end } => News::OutOfRange { start, end },
        Lacks::NotLeader => News::NotLeader,
        Lacks::Unavailable => News::Unavailable,
    };
    ReplicaNews {
        topic,
        partition,
        leader_epoch,
        news,
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{Offset, SegmentNo};

    use super::*;

    #[test]
    fn a_partition_with_a_backlog_waits_for_all_others_before_its_next_turn() {
        let [a, b, c] = [1, 2, 3].map(|partition| (TopicId([7; 16]), partition));
        assert_eq!(in_turn(&[a, b, c].into(), None), [a, b, c]);
        assert_eq!(in_turn(&[a, b, c].into(), Some(a)), [b, c, a]);
        assert_eq!(in_turn(&[a, c].into(), Some(b)), [c, a]);
        assert_eq!(in_turn(&[a, b].into(), Some(c)), [a, b]);
    }

    #[test]
    fn an_unacknowledged_response_restores_the_previous_position() {
        let key = (TopicId([7; 16]), 0);
        let position = ReplicaPosition {
            topic: key.0,
            partition: key.1,
            leader_epoch: LeaderEpoch(1),
            end: Offset(5),
            synced: Offset(5),
            last_epoch: None,
            segment_start: Offset(0),
            next_segment: SegmentNo(1),
            high_watermark: Offset(5),
            log_start: Offset(0),
        };
        let mut positions = Positions::default();
        positions
            .sent
            .insert(key, (position, Duration::from_secs(3)));
        assert_eq!(positions.take_back(Duration::from_secs(3)), []);
        assert_eq!(positions.take_back(Duration::from_secs(4)), [key]);
        assert_eq!(positions.known[&key], position);
        assert!(positions.sent.is_empty());
    }
}
