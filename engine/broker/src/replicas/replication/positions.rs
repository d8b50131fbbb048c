//! The positions that a follower has reported over one connection.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::{ReplicaPosition, TopicIdPartition, strict_checks};

/// The last position of each partition. A position gets one response, unless that response is lost.
///
/// ```text
///                          on_response
///  -- update --> pending -------------------------> sent
///                        <-------------------------
///                        update, restore_expired
/// ```
///
/// Invariant: no partition is in both states, so a restored position never replaces a newer one.
#[derive(Default)]
pub(super) struct Positions {
    pending: BTreeMap<TopicIdPartition, ReplicaPosition>,
    /// The last positions of the partitions that were included in a response.
    sent: BTreeMap<TopicIdPartition, SentPosition>,
}

struct SentPosition {
    position: ReplicaPosition,
    responded_at: Duration,
}

impl Positions {
    /// The position of `key`, unless it got a response.
    pub(super) fn get(&self, key: TopicIdPartition) -> Option<ReplicaPosition> {
        self.pending.get(&key).copied()
    }

    /// The positions that got no response yet.
    pub(super) fn pending(&self) -> impl Iterator<Item = &ReplicaPosition> {
        self.pending.values()
    }

    /// Removes the `forgotten` partitions, and then records the `reported` positions.
    pub(super) fn update(&mut self, reported: &[ReplicaPosition], forgotten: &[TopicIdPartition]) {
        for key in forgotten {
            self.pending.remove(key);
            self.sent.remove(key);
        }
        for position in reported {
            let key = TopicIdPartition::new(position.topic, position.partition);
            self.pending.insert(key, *position);
            self.sent.remove(&key);
        }
    }

    /// Records that `key` was included in a response.
    pub(super) fn on_response(&mut self, key: TopicIdPartition, now: Duration) {
        if let Some(position) = self.pending.remove(&key) {
            let sent = SentPosition {
                position,
                responded_at: now,
            };
            let previous = self.sent.insert(key, sent);
            assert!(
                previous.is_none(),
                "{key:?} got two responses for one position"
            );
        }
    }

    /// Restores to `pending` the positions that got a response before `time` and have not been
    /// updated since. Returns their partitions.
    pub(super) fn restore_expired(&mut self, time: Duration) -> Vec<TopicIdPartition> {
        self.check();
        let mut keys = Vec::new();
        for (key, sent) in self.sent.extract_if(.., |_, sent| sent.responded_at < time) {
            let newer = self.pending.insert(key, sent.position);
            assert_eq!(newer, None, "{key:?} was restored to {:?}", sent.position);
            keys.push(key);
        }
        keys
    }

    /// A strict check, because it visits all partitions on each fetch.
    fn check(&self) {
        if !strict_checks::are_enabled() {
            return;
        }
        for key in self.sent.keys() {
            assert!(!self.pending.contains_key(key), "{key:?} has two positions");
        }
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::{LeaderEpoch, Offset, SegmentNo, TopicId};

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition::new(TopicId([7; 16]), 0);

    fn position(end: u64) -> ReplicaPosition {
        ReplicaPosition {
            topic: KEY.topic,
            partition: KEY.partition,
            leader_epoch: LeaderEpoch(1),
            end: Offset(end),
            synced: Offset(end),
            last_epoch: None,
            segment_start: Offset(0),
            next_segment: SegmentNo(1),
            high_watermark: Offset(end),
            log_start: Offset(0),
            compaction: Default::default(),
            replicas_clean: Default::default(),
            missing_producers: None,
            requests_restart: false,
        }
    }

    /// The position at offset 5 got a response at 3 s.
    fn responded() -> Positions {
        let mut positions = Positions::default();
        positions.update(&[position(5)], &[]);
        positions.on_response(KEY, Duration::from_secs(3));
        positions
    }

    #[test]
    fn an_unacknowledged_response_restores_the_previous_position_once() {
        let mut positions = responded();
        assert_eq!(positions.restore_expired(Duration::from_secs(3)), []);
        assert_eq!(positions.get(KEY), None);
        assert_eq!(positions.restore_expired(Duration::from_secs(4)), [KEY]);
        assert_eq!(positions.get(KEY), Some(position(5)));
        assert_eq!(positions.restore_expired(Duration::MAX), []);
    }

    #[test]
    fn a_new_position_acknowledges_the_response() {
        let mut positions = responded();
        positions.update(&[position(9)], &[]);
        assert_eq!(positions.restore_expired(Duration::MAX), []);
        assert_eq!(positions.get(KEY), Some(position(9)));
    }

    #[test]
    fn a_forgotten_partition_is_not_restored() {
        let mut positions = responded();
        positions.update(&[], &[KEY]);
        assert_eq!(positions.restore_expired(Duration::MAX), []);
    }
}
