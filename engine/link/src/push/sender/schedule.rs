//! The destinations that may have something to send, in turn.
//!
//! A request has one batch for each remote partition. So the remote partitions take turns, and the local
//! ones within each: a request never passes over the destinations that it cannot include.

use std::collections::{BTreeMap, VecDeque};

use super::{PartitionPair, RemotePartition};

/// Invariant: no queue is empty, and a broker's `turns` has each key of its `locals` once.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    by_leader: BTreeMap<i32, Queues>,
}

#[derive(Debug, Default)]
struct Queues {
    turns: VecDeque<RemotePartition>,
    locals: BTreeMap<RemotePartition, VecDeque<PartitionPair>>,
}

impl Schedule {
    /// The leaders for which a destination is queued.
    pub(super) fn leaders(&self) -> Vec<i32> {
        self.by_leader.keys().copied().collect()
    }

    /// The number of remote partitions for which a destination is queued at `leader`.
    pub(super) fn remote_count(&self, leader: i32) -> usize {
        (self.by_leader.get(&leader)).map_or(0, |queues| queues.turns.len())
    }

    pub(super) fn push(&mut self, leader: i32, pair: PartitionPair) {
        let queues = self.by_leader.entry(leader).or_default();
        let locals = queues.locals.entry(pair.remote).or_default();
        if locals.is_empty() {
            queues.turns.push_back(pair.remote);
        }
        locals.push_back(pair);
    }

    /// Takes a destination of the remote partition whose turn it is. Also returns whether that has more,
    /// in which case its turn lasts until [`Schedule::end_turn`].
    pub(super) fn pop(&mut self, leader: i32) -> Option<(PartitionPair, bool)> {
        let queues = self.by_leader.get_mut(&leader)?;
        let key = queues.turns[0];
        let locals = queues.locals.get_mut(&key).expect("it has a turn");
        let pair = locals.pop_front().expect("an empty queue is removed");
        let has_more = !locals.is_empty();
        if !has_more {
            queues.locals.remove(&key);
            queues.turns.pop_front();
            if queues.turns.is_empty() {
                self.by_leader.remove(&leader);
            }
        }
        Some((pair, has_more))
    }

    pub(super) fn end_turn(&mut self, leader: i32) {
        let queues = self.by_leader.get_mut(&leader).expect("it has a turn");
        queues.turns.rotate_left(1);
    }

    pub(super) fn check(&self) {
        for Queues { turns, locals } in self.by_leader.values() {
            assert!(!turns.is_empty());
            assert_eq!(turns.len(), locals.len());
            assert!(turns.iter().all(|key| !locals[key].is_empty()));
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{TopicId, TopicIdPartition};

    use super::*;
    use crate::push::sender::first_pair;

    #[test]
    fn remote_partitions_take_turns_however_many_local_ones_wait_for_each() {
        let mut schedule = Schedule::default();
        for (local, remote) in [(0, 0), (1, 0), (2, 0), (0, 1)] {
            let mut pair = first_pair(TopicIdPartition::new(TopicId::NONE, local), remote);
            pair.remote.index = remote;
            schedule.push(7, pair);
        }
        assert_eq!(schedule.remote_count(7), 2);
        let mut order = Vec::new();
        while let Some((pair, has_more)) = schedule.pop(7) {
            order.push((pair.source.partition, pair.slot));
            if has_more {
                schedule.end_turn(7);
            }
            schedule.check();
        }
        assert_eq!(order, [(0, 0), (0, 1), (1, 0), (2, 0)]);
    }
}
