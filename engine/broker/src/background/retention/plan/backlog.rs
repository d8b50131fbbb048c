//! Decides when the records that wait for push links leave too little of the volume (ADR 48).

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{Offset, TopicIdPartition};

use crate::base::limits::link_backlog::LinkBacklog;

/// Writers are held back once the room for records is less than the backlog divided by this. That room
/// is for the other topics.
const ROOM_DIVISOR: u64 = 4;
/// A partition with less than the average backlog divided by this is not held back, so that a link
/// that is down does not stop the topics of one that keeps up. Together they take half of that room.
const AVERAGE_DIVISOR: u64 = 2 * ROOM_DIVISOR;
/// A link that needs longer than this for a record lags.
const LAG_MAX: Duration = Duration::from_secs(60);

/// A local replica that a push link reads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LinkedReplica {
    pub(crate) key: TopicIdPartition,
    /// The first offset that is not sent, and the high watermark.
    pub(crate) position: Offset,
    pub(crate) end: Offset,
    /// The size of the records from `position` on.
    pub(crate) bytes: u64,
}

/// Plans the rounds of one broker.
#[derive(Debug, Default)]
pub(crate) struct BacklogPlanner(BTreeMap<TopicIdPartition, Sample>);

/// A replica at an earlier time. It is replaced once the link has reached its `end`.
#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Duration,
    replica: LinkedReplica,
    /// Whether the link lagged behind the previous sample.
    was_late: bool,
}

impl BacklogPlanner {
    /// `room` is the number of bytes that the volume has left for records, and `now` is monotonic.
    pub(crate) fn plan(
        &mut self,
        now: Duration,
        room: u64,
        replicas: &[LinkedReplica],
    ) -> LinkBacklog {
        let (previous, mut backlog) = (std::mem::take(&mut self.0), LinkBacklog::default());
        let mut bytes_per_day = 0_u128;
        let waiting = replicas
            .iter()
            .filter(|replica| replica.position < replica.end);
        for &replica in waiting.clone() {
            let is_late = |sample: &Sample| now - sample.at > LAG_MAX;
            let sample = match previous.get(&replica.key) {
                Some(sample) if replica.position < sample.replica.end => *sample,
                passed => Sample {
                    at: now,
                    replica,
                    was_late: passed.is_some_and(is_late),
                },
            };
            self.0.insert(replica.key, sample);
            backlog.bytes += replica.bytes;
            if sample.was_late || is_late(&sample) {
                backlog.lagging.insert(replica.key);
                let grown = u128::from(replica.bytes.saturating_sub(sample.replica.bytes));
                bytes_per_day += grown * DAY_MS / (now - sample.at).as_millis().max(1);
            }
        }
        let spare = room.saturating_sub(backlog.bytes / ROOM_DIVISOR);
        if spare == 0 {
            let least = backlog.bytes / AVERAGE_DIVISOR / self.0.len().max(1) as u64;
            let large = waiting.filter(|replica| replica.bytes > least);
            backlog.held_back = large.map(|replica| replica.key).collect();
        }
        // Each further byte also raises the room that must remain.
        let left = u128::from(spare / (ROOM_DIVISOR + 1) * ROOM_DIVISOR);
        let left_ms = (left * DAY_MS).checked_div(bytes_per_day);
        backlog.time_left = left_ms.and_then(|ms| ms.try_into().ok().map(Duration::from_millis));
        self.check(&backlog);
        backlog
    }

    /// Only a partition with a backlog lags or is held back.
    #[track_caller]
    fn check(&self, backlog: &LinkBacklog) {
        for key in backlog.lagging.union(&backlog.held_back) {
            assert!(self.0.contains_key(key), "{key:?} has no backlog");
        }
    }
}

const DAY_MS: u128 = 86_400_000;

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;

    /// A replica whose records take 100 bytes each.
    fn replica(partition: u32, position: u64, end: u64) -> LinkedReplica {
        LinkedReplica {
            key: TopicIdPartition::new(TopicId([1; 16]), partition),
            position: Offset(position),
            end: Offset(end),
            bytes: (end - position) * 100,
        }
    }

    fn held_back(room: u64, replicas: &[LinkedReplica]) -> Vec<u32> {
        let backlog = BacklogPlanner::default().plan(Duration::ZERO, room, replicas);
        backlog.held_back.iter().map(|key| key.partition).collect()
    }

    #[test]
    fn only_large_backlogs_are_held_back_and_only_without_room() {
        let replicas = [replica(0, 0, 399), replica(1, 7, 8), replica(2, 9, 9)];
        assert_eq!(held_back(10_001, &replicas), [0; 0]);
        assert_eq!(held_back(10_000, &replicas), [0]);
        assert_eq!(held_back(0, &replicas[2..]), [0; 0]);
    }

    #[test]
    fn a_link_that_keeps_up_never_lags() {
        let mut planner = BacklogPlanner::default();
        for second in 0..200 {
            let replicas = [replica(0, second, second + 2)];
            let backlog = planner.plan(Duration::from_secs(second), 1 << 20, &replicas);
            assert_eq!((backlog.lagging.len(), backlog.time_left), (0, None));
        }
    }

    #[test]
    fn the_time_left_ends_when_writers_are_held_back() {
        let (mut planner, mut predicted) = (BacklogPlanner::default(), None);
        let held_at = (1..).find(|&second| {
            let (now, room) = (Duration::from_secs(second), 100_000 - second * 100);
            let backlog = planner.plan(now, room, &[replica(0, 0, second)]);
            predicted = predicted.or(backlog.time_left.map(|left| now + left));
            !backlog.held_back.is_empty()
        });
        assert_eq!(
            (held_at, predicted),
            (Some(800), Some(Duration::from_secs(800)))
        );
    }

    #[test]
    fn a_slow_link_lags_until_it_has_caught_up() {
        let mut planner = BacklogPlanner::default();
        let mut lags = |second, position, end| {
            let replicas = [replica(0, position, end)];
            planner
                .plan(Duration::from_secs(second), 1 << 20, &replicas)
                .lagging
                .len()
        };
        let lagging = [
            lags(0, 0, 5),
            lags(61, 4, 20),
            lags(70, 5, 30),
            lags(80, 30, 31),
        ];
        assert_eq!(lagging, [0, 1, 1, 0]);
    }
}
