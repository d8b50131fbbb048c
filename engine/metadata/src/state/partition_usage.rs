//! Divides the partitions of the cluster, and the replicas of each broker, among their creators.
//!
//! Both limits are physical, so the headroom is their last fifth.

use std::collections::BTreeMap;

use highwater_types::{BrokerId, FairUsage, LimitExceeded, Principal, Resource};

use super::partition_counts::Counted;
use super::placement::Placement;
use super::{MetadataState, PlacementRules};

const PARTITIONS: Resource = Resource {
    name: "partitions",
    limit: "four fifths of the maximum of a cluster",
};
const REPLICAS: Resource = Resource {
    name: "broker_replicas",
    limit: "four fifths of what ulimit -n and vm.max_map_count allow",
};

/// What each user has created. Partitions without a creator are charged to the anonymous user.
#[derive(Debug)]
pub(super) struct PartitionUsage {
    partitions: FairUsage,
    replicas: BTreeMap<BrokerId, FairUsage>,
}

impl PartitionUsage {
    pub(super) fn new(state: &MetadataState) -> Self {
        let mut usage = Self {
            partitions: FairUsage::new(PARTITIONS),
            replicas: BTreeMap::new(),
        };
        for (creator, counted, count) in state.partition_counts.iter() {
            match counted {
                Counted::Partitions => usage.partitions.add(creator, count),
                Counted::ReplicasOn(broker) => usage.on(broker).add(creator, count),
            }
        }
        usage
    }

    /// Decides whether `creator` may add `placement`. The controller's `replicas_max` is assumed
    /// for every broker, because a manual assignment could otherwise fill the next controller.
    pub(super) fn admit(
        &mut self,
        creator: &Principal,
        placement: &Placement,
        rules: &PlacementRules<'_>,
        replicas_max: Option<u64>,
    ) -> Result<(), LimitExceeded> {
        if creator.is_anonymous() && self.partitions.held(creator) == self.partitions.used() {
            // Without logins, there is nobody to keep a headroom for.
            return Ok(());
        }
        let admit = |usage: &FairUsage, count, max: u64| {
            let max = usize::try_from(max).unwrap_or(usize::MAX);
            usage.admit_with_headroom(creator, count, max - max / 5, max / 5)
        };
        admit(
            &self.partitions,
            placement.partition_count,
            rules.limits.partitions_max,
        )?;
        let Some(max) = replicas_max else {
            return Ok(());
        };
        rules
            .brokers
            .iter()
            .try_for_each(|id| admit(self.on(*id), placement.replicas_on(*id) as usize, max))
    }

    pub(super) fn add(
        &mut self,
        creator: Option<&Principal>,
        placement: &Placement,
        rules: &PlacementRules<'_>,
    ) {
        let creator = creator.cloned().unwrap_or_default();
        self.partitions.add(&creator, placement.partition_count);
        for id in rules.brokers {
            self.on(*id)
                .add(&creator, placement.replicas_on(*id) as usize);
        }
    }

    fn on(&mut self, broker: BrokerId) -> &mut FairUsage {
        self.replicas
            .entry(broker)
            .or_insert(FairUsage::new(REPLICAS))
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::TopicId;

    use super::*;
    use crate::state::tests::rules;
    use crate::state::{Capacity, NewTopic, OFFSETS_TOPIC};

    fn capacity(state: &MetadataState) -> Capacity {
        Capacity::new(state, BrokerId(1), None)
    }

    /// Creates a topic in a cluster of at most 150 partitions, and reloads the state from a snapshot.
    fn create(state: &mut MetadataState, user: &str, name: &str, partitions: i32) -> bool {
        let new = NewTopic {
            partitions,
            creator: Some(Principal::user(user)),
            ..NewTopic::named(name)
        };
        let id = TopicId([state.topic_count() as u8 + 1; 16]);
        let Ok(created) = state.create_topic(&new, id, &rules(), &mut capacity(state)) else {
            return false;
        };
        state.apply(&created).unwrap();
        let snapshot = std::mem::take(state).to_snapshot();
        for record in crate::codec::decode_all(&snapshot).unwrap() {
            state.apply(&record).unwrap();
        }
        true
    }

    #[test]
    fn the_last_fifth_is_kept_for_other_users_and_internal_topics() {
        let (state, greedy) = (&mut MetadataState::default(), Principal::user("greedy"));
        assert!(create(state, "other", "shared", 1));
        let added = state
            .create_partitions("shared", 100, None, &rules())
            .unwrap();
        state.apply(&added.record(&greedy, &rules())).unwrap();
        assert!(create(state, "greedy", "a", 20));

        assert!(!create(state, "greedy", "b", 1));
        let added = state.create_partitions("a", 21, None, &rules()).unwrap();
        assert!(
            added
                .check_capacity(&mut capacity(state), &greedy, &rules())
                .is_err()
        );
        assert!(!create(state, "greedy", OFFSETS_TOPIC, 30));
        assert!(create(state, "other", "b", 15));
        assert!(create(state, "greedy", OFFSETS_TOPIC, -1));
    }

    #[test]
    fn a_cluster_without_logins_has_its_whole_capacity() {
        let state = &mut MetadataState::default();
        assert!(create(state, Principal::ANONYMOUS, "a", 100));
        assert!(create(state, Principal::ANONYMOUS, "b", 50));
    }
}
