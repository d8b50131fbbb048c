//! Adds partitions to a topic.

use highwater_types::{BrokerId, Principal, TopicId};

use super::create::{PlacementRules, check_replica_list};
use super::error::{AssignmentError, CreatePartitionsError, UnknownTopic};
use super::placement::Placement;
use super::record::MetadataRecord;
use super::{Capacity, CapacityError, MetadataState};

/// Valid new partitions of a topic, which are not built yet.
#[derive(Debug)]
pub(crate) struct NewPartitions {
    id: TopicId,
    first: u32,
    placement: Placement,
}

impl NewPartitions {
    /// Checks that the partitions fit within `capacity`.
    pub(crate) fn check_capacity(
        &self,
        capacity: &mut Capacity,
        creator: &Principal,
        rules: &PlacementRules<'_>,
    ) -> Result<(), CapacityError> {
        let is_internal = false;
        capacity.admit(&self.placement, is_internal, Some(creator), rules)
    }

    /// Builds the record that adds the partitions.
    pub(crate) fn record(&self, creator: &Principal, rules: &PlacementRules<'_>) -> MetadataRecord {
        MetadataRecord::PartitionsAdded {
            id: self.id,
            first: self.first,
            creator: creator.clone(),
            partitions: self.placement.partitions(rules).collect(),
        }
    }
}

impl MetadataState {
    /// Validates a request to grow topic `name` to `count` partitions. `assignments`, if given,
    /// lists the replicas of each new partition.
    ///
    /// # Errors
    /// [`CreatePartitionsError`]; nothing changes. An empty list of assignments is also rejected.
    pub(crate) fn create_partitions(
        &self,
        name: &str,
        count: i32,
        assignments: Option<&[Vec<i32>]>,
        rules: &PlacementRules<'_>,
    ) -> Result<NewPartitions, CreatePartitionsError> {
        let topic = self.topic(name).ok_or(UnknownTopic)?;
        if topic.internal {
            return Err(CreatePartitionsError::Internal {
                name: name.to_owned(),
            });
        }
        let first = u32::try_from(topic.partitions.len()).expect("the limits keep it small");
        let wanted = u32::try_from(count).unwrap_or(0);
        if wanted == first {
            return Err(CreatePartitionsError::Same { count: first });
        }
        if wanted < first {
            let (name, asked) = (name.to_owned(), count);
            return Err(CreatePartitionsError::Fewer {
                name,
                count: first,
                asked,
            });
        }
        let (limits, added) = (rules.limits, wanted - first);
        if u64::from(wanted) > limits.topic_partitions_max {
            let (count, max) = (u64::from(wanted), limits.topic_partitions_max);
            return Err(CreatePartitionsError::TooManyPartitions { count, max });
        }
        let total = self.partition_count() + u64::from(added);
        if total > limits.partitions_max {
            let (count, max) = (u64::from(added), limits.partitions_max);
            return Err(CreatePartitionsError::ClusterFull { count, total, max });
        }
        let replicas = topic
            .partitions
            .first()
            // Replicas that a reassignment removes do not count.
            .map_or(1, |partition| {
                partition.replicas.len() - partition.removing.len()
            });
        let placement = match assignments {
            None if replicas > rules.brokers.len() => {
                let (asked, brokers) = (replicas, rules.brokers.len());
                return Err(CreatePartitionsError::ReplicationFactor { asked, brokers });
            }
            None => self.place(topic.id, first..wanted, replicas, rules),
            Some(given) => {
                Placement::manual(check_assignments(given, added, replicas, rules.brokers)?)
            }
        };
        Ok(NewPartitions {
            id: topic.id,
            first,
            placement,
        })
    }
}

fn check_assignments(
    given: &[Vec<i32>],
    added: u32,
    replicas: usize,
    brokers: &[BrokerId],
) -> Result<Vec<Vec<BrokerId>>, AssignmentError> {
    if given.len() != added as usize {
        return Err(AssignmentError::Count {
            assigned: given.len(),
            added,
        });
    }
    given
        .iter()
        .map(|assignment| check_replica_list(assignment, replicas, brokers))
        .collect()
}
