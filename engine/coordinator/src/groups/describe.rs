//! Read-only queries: ListGroups, DescribeGroups and OffsetFetch.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::TopicId;

use crate::groups::{
    Committed, ConsumerDescription, Coordinator, GroupError, GroupState, GroupType,
};

/// One group in a ListGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The group's id.
    pub group: Arc<str>,
    /// The group's type.
    pub group_type: GroupType,
    /// The protocol type, such as `consumer`; empty if the group never had a member.
    pub protocol_type: Arc<str>,
    /// The group's state.
    pub state: GroupState,
    /// The number of members.
    pub member_count: usize,
}

/// One group in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    /// The group's state.
    pub state: GroupState,
    /// The protocol type, such as `consumer`; empty if the group never had a member.
    pub protocol_type: Arc<str>,
    /// The selected protocol (assignor); empty unless the group is stable.
    pub protocol_name: Arc<str>,
    /// The generation id.
    pub generation: i32,
    /// The members.
    pub members: Vec<DescribedMember>,
}

/// One member in a DescribeGroups response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member's id.
    pub id: Arc<str>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's `client.id`.
    pub client_id: Arc<str>,
    /// The host that the client connected from.
    pub client_host: Arc<str>,
    /// The member's metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's latest assignment.
    pub assignment: Bytes,
}

impl Coordinator {
    /// Returns the durable committed offset of `group` for a partition.
    #[must_use]
    pub fn offset(&self, group: &str, topic: &str, partition: u32) -> Option<&Committed> {
        self.groups.get(group)?.offsets.get(topic)?.get(&partition)
    }

    /// Whether an open transaction has committed an offset of `group` for a partition (KIP-447).
    #[must_use]
    pub fn is_unstable(&self, group: &str, topic: &Arc<str>, partition: u32) -> bool {
        let group = self.groups.get(group);
        group.is_some_and(|group| group.staged.contains(&(Arc::clone(topic), partition)))
    }

    /// Returns all durable committed offsets of `group`, ordered by topic and partition.
    pub fn offsets(&self, group: &str) -> impl Iterator<Item = (&Arc<str>, u32, &Committed)> {
        let topics = self
            .groups
            .get(group)
            .into_iter()
            .flat_map(|group| &group.offsets);
        topics.flat_map(|(topic, partitions)| {
            partitions
                .iter()
                .map(move |(partition, committed)| (topic, *partition, committed))
        })
    }

    /// Returns the distinct ids of all topics for which any group has offsets or share partitions.
    #[must_use]
    pub fn topics(&self) -> Vec<TopicId> {
        let mut topics: Vec<TopicId> = self
            .groups
            .values()
            .flat_map(|group| group.offsets.values())
            .flat_map(|partitions| partitions.values().map(|committed| committed.topic_id))
            .collect();
        let states = self.groups.values().flat_map(|it| it.share.durable());
        topics.extend(states.map(|(key, _)| key.topic));
        topics.sort_unstable();
        topics.dedup();
        topics
    }

    /// Lists all groups.
    pub fn list(&self) -> impl Iterator<Item = Listed> {
        self.list_from(Bound::Unbounded)
    }

    /// Lists the groups from the id `start` on, ordered by id.
    pub fn list_from(&self, start: Bound<&str>) -> impl Iterator<Item = Listed> {
        let groups = self.groups.range::<str, _>((start, Bound::Unbounded));
        groups.map(|(_, group)| Listed {
            group: Arc::clone(&group.id),
            protocol_type: group.protocol_type.clone().unwrap_or_else(|| Arc::from("")),
            group_type: group.group_type(),
            state: group.visible_state(),
            member_count: group.member_count(),
        })
    }

    /// Returns the type of the group `id`, or `None` if it does not exist.
    #[must_use]
    pub fn group_type(&self, id: &str) -> Option<GroupType> {
        self.groups.get(id).map(|group| group.group_type())
    }

    /// Validates the member of an OffsetFetch request (from version 9). Only consumer groups check
    /// it, and only if the request has a member id or a member epoch.
    ///
    /// # Errors
    /// [`GroupError::UnknownMember`], [`GroupError::StaleMemberEpoch`], or
    /// [`GroupError::IllegalGeneration`] for a member that uses the classic protocol.
    pub fn validate_fetch(
        &self,
        group: &str,
        member_id: Option<&str>,
        member_epoch: i32,
    ) -> Result<(), GroupError> {
        match self.groups.get(group).and_then(|it| it.consumer.as_ref()) {
            Some(consumer) => consumer.validate_fetch(member_id, member_epoch),
            None => Ok(()),
        }
    }

    /// Describes the latest state of the consumer group `id`, which may not be durable. Clients
    /// get their description from [`crate::groups::Event::ConsumerDescribe`] instead.
    ///
    /// # Errors
    /// [`GroupError::GroupNotFound`] or [`GroupError::NotConsumerGroup`].
    pub fn describe_consumer(&self, id: &str) -> Result<ConsumerDescription, GroupError> {
        let group = self.groups.get(id).ok_or(GroupError::GroupNotFound)?;
        let consumer = group.consumer.as_ref().filter(|_| !group.is_share());
        let consumer = consumer.ok_or(GroupError::NotConsumerGroup)?;
        Ok(consumer.describe(&self.config.consumer))
    }

    /// Like [`Coordinator::describe_consumer`], for a share group.
    ///
    /// # Errors
    /// [`GroupError::GroupNotFound`] or [`GroupError::NotShareGroup`].
    pub fn describe_share(&self, id: &str) -> Result<ConsumerDescription, GroupError> {
        let group = self.groups.get(id).ok_or(GroupError::GroupNotFound)?;
        let members = group.consumer.as_ref().filter(|_| group.is_share());
        let members = members.ok_or(GroupError::NotShareGroup)?;
        Ok(members.describe(&self.config.consumer))
    }

    /// Describes the classic group `id`; returns `None` if it does not exist or has another type.
    #[must_use]
    pub fn describe(&self, id: &str) -> Option<Description> {
        let group = self.groups.get(id).filter(|it| it.consumer.is_none())?;
        let is_stable = group.state == GroupState::Stable;
        let protocol_name = group.protocol_name.clone().filter(|_| is_stable);
        let protocol_name = protocol_name.unwrap_or_else(|| Arc::from(""));
        let members = group.members.values().map(|member| DescribedMember {
            id: Arc::clone(&member.id),
            instance_id: member.instance_id.clone(),
            client_id: Arc::clone(&member.client_id),
            client_host: Arc::clone(&member.client_host),
            metadata: member.metadata_for(&protocol_name),
            assignment: member.assignment.clone(),
        });
        Some(Description {
            state: group.state,
            protocol_type: group.protocol_type.clone().unwrap_or_else(|| Arc::from("")),
            generation: group.generation,
            members: members.collect(),
            protocol_name,
        })
    }
}
