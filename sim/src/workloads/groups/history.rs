//! What each group has consumed and committed, and which member owned which partition.
//!
//! A member owns a partition from the response that assigns it until the member revokes it, leaves
//! or crashes, but only for as long as the coordinator cannot have removed the member. Each
//! successful heartbeat moves that limit, and proves that the member has not been removed so far.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_types::TopicId;

use super::committed_offset::CommittedOffset;
use super::consumed::Consumed;
use crate::history::{CONSUMER_GROUP_TOPIC, TopicPartition, topic_name};

/// A partition by topic id and index. A recreated topic has other partitions.
pub type PartitionId = (TopicId, i32);

/// One interval in which a member owned a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The member's number.
    pub member: usize,
    /// When the member sent the request whose response assigned the partition.
    pub requested: Duration,
    /// When that response arrived.
    pub start: Duration,
    /// The end of the interval, which may be in the future. It is empty unless this is after `start`.
    pub end: Duration,
    /// An earlier request of the member timed out. If it arrives late, the coordinator takes its
    /// list of owned partitions for the current one.
    pub has_late_request: bool,
}

/// The ownerships of each partition, in the order of their starts.
#[derive(Debug, Default)]
pub struct Ownerships(BTreeMap<PartitionId, Vec<Ownership>>);

impl Ownerships {
    /// Starts an empty interval, and returns its index among those of `partition`.
    pub fn begin(
        &mut self,
        partition: PartitionId,
        member: usize,
        requested: Duration,
        now: Duration,
    ) -> usize {
        let all = self.0.entry(partition).or_default();
        all.push(Ownership {
            member,
            requested,
            start: now,
            end: now,
            has_late_request: false,
        });
        all.len() - 1
    }

    /// The interval `index` of `partition`.
    pub fn get_mut(&mut self, partition: PartitionId, index: usize) -> &mut Ownership {
        &mut self.0.get_mut(&partition).expect("it has begun")[index]
    }

    /// The intervals of other members that overlap the interval `index` of `partition`.
    pub fn overlapping(&self, partition: PartitionId, index: usize) -> Vec<Ownership> {
        let (all, own) = (&self.0[&partition], self.0[&partition][index]);
        let overlaps = |other: &&Ownership| {
            other.member != own.member && own.start.max(other.start) < own.end.min(other.end)
        };
        all.iter().filter(overlaps).copied().collect()
    }

    /// An interval for which the coordinator certainly assigned `partition` to another member after
    /// it had done so for the interval `index`.
    pub fn successor(&self, partition: PartitionId, index: usize) -> Option<Ownership> {
        let (all, own) = (&self.0[&partition], self.0[&partition][index]);
        let succeeds = |other: &&Ownership| {
            other.member != own.member && other.requested > own.start && other.end > other.start
        };
        all[index..].iter().find(succeeds).copied()
    }

    /// The number of the member that owns each partition at `now`.
    pub fn owners(&self, now: Duration) -> BTreeMap<PartitionId, usize> {
        let owner = |(partition, all): (&PartitionId, &Vec<Ownership>)| {
            Some((*partition, all.iter().rfind(|one| one.end > now)?.member))
        };
        self.0.iter().filter_map(owner).collect()
    }
}

/// What one group has done with one partition.
#[derive(Debug, Default)]
pub struct GroupPartition {
    pub committed: CommittedOffset,
    pub consumed: Consumed,
}

/// What the clients of all groups sent and observed.
#[derive(Debug, Default)]
pub struct GroupsHistory {
    /// By group and partition.
    pub partitions: BTreeMap<(&'static str, TopicPartition), GroupPartition>,
}

/// Like [`TopicPartition::named`], but also knows the topic of the consumer protocol group.
pub fn partition_named(name: &str, partition: u32) -> Option<TopicPartition> {
    let own = (name == topic_name(CONSUMER_GROUP_TOPIC)).then_some(TopicPartition {
        topic: CONSUMER_GROUP_TOPIC,
        partition: partition as i32,
    });
    own.or_else(|| TopicPartition::named(name, partition))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: PartitionId = (TopicId([1; 16]), 0);

    /// One interval for each member, from the seconds of its request, start and end.
    fn history(intervals: &[[u64; 3]]) -> Ownerships {
        let mut all = Ownerships::default();
        for (member, times) in intervals.iter().enumerate() {
            let [requested, start, end] = times.map(Duration::from_secs);
            let index = all.begin(PARTITION, member, requested, start);
            all.get_mut(PARTITION, index).end = end;
        }
        all
    }

    #[test]
    fn a_later_heartbeat_reveals_an_overlap_in_the_past() {
        let mut all = history(&[[0, 1, 3], [3, 4, 5]]);
        assert_eq!(all.overlapping(PARTITION, 0), []);
        all.get_mut(PARTITION, 0).end = Duration::from_secs(9);
        assert_eq!(all.overlapping(PARTITION, 0).len(), 1);
    }

    #[test]
    fn a_response_that_arrives_after_the_session_timeout_assigns_nothing() {
        let all = history(&[[2, 3, 9], [4, 7, 6]]);
        assert_eq!(all.overlapping(PARTITION, 0), []);
        assert_eq!(all.successor(PARTITION, 0), None);
    }

    #[test]
    fn only_a_later_request_makes_a_successor() {
        let all = history(&[[0, 2, 2], [1, 3, 4], [5, 6, 7]]);
        assert_eq!(all.successor(PARTITION, 0).map(|one| one.member), Some(2));
    }
}
