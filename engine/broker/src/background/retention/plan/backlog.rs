//! Decides when the records that wait for push links leave too little of the volume (ADR 48).

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{Offset, TopicIdPartition};

use crate::base::limits::link_backlog::LinkBacklog;

/// The other topics keep as much room as the backlog takes, up to the volume divided by this. That is
/// more than the default retention budget and its allowance for compacted topics can need.
const RESERVE_DIVISOR: u64 = 3;
/// A partition with less than the average backlog divided by this is not held back, so that a link
/// that is down does not stop the topics of one that keeps up.
const AVERAGE_DIVISOR: u64 = 32;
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
    /// Whether its reader is known to lag. A bridge has a `position` only then.
    pub(crate) is_late: bool,
}

/// A broker's volume.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    /// What is left for records.
    pub(crate) room_bytes: u64,
    pub(crate) total_bytes: u64,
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
    /// `now` is monotonic.
    pub(crate) fn plan(
        &mut self,
        now: Duration,
        space: Space,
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
                    was_late: replica.is_late || passed.is_some_and(is_late),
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
        let (room, reserve_max) = (space.room_bytes, space.total_bytes / RESERVE_DIVISOR);
        if room <= backlog.bytes.min(reserve_max) {
            let least = backlog.bytes / AVERAGE_DIVISOR / self.0.len().max(1) as u64;
            let large = waiting.filter(|replica| replica.bytes > least);
            backlog.held_back = large.map(|replica| replica.key).collect();
        }
        // Below the maximum, each further byte also raises the reserve.
        let left = (room.saturating_sub(backlog.bytes) / 2).max(room.saturating_sub(reserve_max));
        let left_ms = (u128::from(left) * DAY_MS).checked_div(bytes_per_day);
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
            is_late: false,
        }
    }

    fn space(room_bytes: u64) -> Space {
        Space {
            room_bytes,
            total_bytes: 120_000,
        }
    }

    fn held_back(room: u64, replicas: &[LinkedReplica]) -> Vec<u32> {
        let backlog = BacklogPlanner::default().plan(Duration::ZERO, space(room), replicas);
        backlog.held_back.iter().map(|key| key.partition).collect()
    }

    #[test]
    fn only_large_backlogs_are_held_back_and_only_without_room() {
        let replicas = [replica(0, 0, 99), replica(1, 7, 8), replica(2, 9, 9)];
        assert_eq!(held_back(10_001, &replicas), [0; 0]);
        assert_eq!(held_back(10_000, &replicas), [0]);
        assert_eq!(held_back(0, &replicas[2..]), [0; 0]);
        let large = [replica(0, 0, 700)];
        assert_eq!(
            [40_001, 40_000].map(|room| held_back(room, &large).len()),
            [0, 1]
        );
    }

    #[test]
    fn a_link_that_keeps_up_never_lags() {
        let mut planner = BacklogPlanner::default();
        for second in 0..200 {
            let replicas = [replica(0, second, second + 2)];
            let backlog = planner.plan(Duration::from_secs(second), space(100_000), &replicas);
            assert_eq!((backlog.lagging.len(), backlog.time_left), (0, None));
        }
    }

    #[test]
    fn the_time_left_ends_when_writers_are_held_back() {
        let (mut planner, mut predicted) = (BacklogPlanner::default(), None);
        let held_at = (1..).find(|&second| {
            let (now, room) = (Duration::from_secs(second), 100_000 - second * 100);
            let backlog = planner.plan(now, space(room), &[replica(0, 0, second)]);
            predicted = predicted.or(backlog.time_left.map(|left| now + left));
            !backlog.held_back.is_empty()
        });
        assert_eq!(
            (held_at, predicted),
            (Some(600), Some(Duration::from_secs(600)))
        );
    }

    #[test]
    fn a_slow_link_lags_until_it_has_caught_up() {
        let mut planner = BacklogPlanner::default();
        let mut lags = |second, position, end| {
            let replicas = [replica(0, position, end)];
            planner
                .plan(Duration::from_secs(second), space(100_000), &replicas)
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
