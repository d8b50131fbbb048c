//! OffsetFetch: reads a group's committed offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_coordinator::groups::Coordinator;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_metadata::state::{MetadataState, Topic};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use highwater_protocol_kafka::message::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use highwater_protocol_kafka::message::messages::{
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use highwater_types::{TopicId, plant};

use super::offsets::PartitionOffset;
use super::to_str_bytes;
use crate::KafkaFrontend;
use crate::authorization::Access;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};

/// Handles OffsetFetch. A partition without a committed offset gets offset -1 and no error.
pub(crate) async fn fetch(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let version = context.version();
    if version >= 8 {
        // Deduplicate groups, so that a small, repetitive request cannot produce a large response.
        let mut seen = BTreeSet::new();
        let groups = request.groups.into_iter();
        let groups = groups
            .filter(|group| seen.insert(group.group_id.clone()))
            .map(|group| fetch_group(frontend, context, request.require_stable, group));
        return OffsetFetchResponse::default().with_groups(groups.collect());
    }
    // Versions before 8 carry a single group.
    let topics = request.topics.map(|topics| {
        let newer = topics.into_iter().map(|topic| {
            OffsetFetchRequestTopics::default()
                .with_name(topic.name)
                .with_partition_indexes(topic.partition_indexes)
        });
        newer.collect()
    });
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(request.group_id)
        .with_topics(topics);
    let found = fetch_group(frontend, context, request.require_stable, group);
    let code = found.error_code;
    let topics = found.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            // Before version 2 there is no top-level error code, so partitions carry the group's
            // error.
            let code = if version < 2 && code != 0 {
                code
            } else {
                partition.error_code
            };
            OffsetFetchResponsePartition::default()
                .with_partition_index(partition.partition_index)
                .with_committed_offset(partition.committed_offset)
                .with_committed_leader_epoch(partition.committed_leader_epoch)
                .with_metadata(partition.metadata)
                .with_error_code(code)
        });
        let partitions = partitions.collect();
        OffsetFetchResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    let response = OffsetFetchResponse::default().with_topics(topics.collect());
    if version >= 2 {
        response.with_error_code(code)
    } else {
        response
    }
}

fn fetch_group(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    require_stable: bool,
    request: OffsetFetchRequestGroup,
) -> OffsetFetchResponseGroup {
    let (broker, version, access) = (&frontend.broker, context.version(), context.access);
    let group = request.group_id.clone();
    // Use the metadata rather than the catalog: this broker may not serve a new topic yet.
    let state = broker.metadata().state();
    plant!("unstable-offset-served" => let require_stable = false);
    let view = View {
        state: &state,
        access,
        version,
        require_stable,
        group: &group.0,
    };
    let look = |coordinator: Option<&Coordinator>| match &request.topics {
        Some(topics) => view.requested(coordinator, topics),
        None => view.all(coordinator),
    };
    let validated = |coordinator: &Coordinator| {
        let (member, epoch) = (request.member_id.as_deref(), request.member_epoch);
        match coordinator.validate_fetch(&group, member, epoch) {
            Ok(()) => Ok(look(Some(coordinator))),
            Err(error) => Err(error.wire()),
        }
    };
    let allowed = access.group(Operation::Describe, &group);
    let found = match allowed.and_then(|()| frontend.groups.shard(&group.0)) {
        Ok(Some(shard)) => shard.read(validated).flatten(),
        Ok(None) => Ok(look(None)),
        Err(error) => Err(error),
    };
    // Many versions of the Java consumer treat COORDINATOR_NOT_AVAILABLE as fatal here.
    // NOT_COORDINATOR makes them rediscover the coordinator.
    let found = found.map_err(|error| match error {
        ResponseError::CoordinatorNotAvailable => ResponseError::NotCoordinator,
        error => error,
    });
    let response = OffsetFetchResponseGroup::default().with_group_id(group.clone());
    match found {
        Ok(topics) => response.with_topics(topics),
        Err(error) if version < 2 => {
            // The requested partitions carry the error.
            response
                .with_topics(look(None))
                .with_error_code(error.code())
        }
        Err(error) => response.with_error_code(error.code()),
    }
}

/// Builds one group's part of the response, for one request version.
struct View<'a> {
    state: &'a MetadataState,
    access: Access<'a>,
    version: i16,
    /// Whether an offset that an open transaction may change is an error (KIP-447).
    require_stable: bool,
    group: &'a str,
}

impl View<'_> {
    fn requested(
        &self,
        coordinator: Option<&Coordinator>,
        topics: &[OffsetFetchRequestTopics],
    ) -> Vec<OffsetFetchResponseTopics> {
        let by_id = self.version >= 10;
        // Deduplicate partitions, as `fetch` does groups: each returns up to 4 KiB of metadata.
        let mut seen = BTreeSet::new();
        let topics = topics.iter().map(|asked| {
            let entry = if by_id {
                self.state.topic_by_id(TopicId::from_uuid(asked.topic_id))
            } else {
                self.state.topic(&asked.name)
            };
            let (name, id) = (asked.name.as_str(), asked.topic_id);
            let allowed = match entry {
                Some(entry) => self.access.topic(Operation::Describe, &entry.name),
                None if by_id => Err(ResponseError::UnknownTopicId),
                None => self.access.topic(Operation::Describe, name),
            };
            let indexes = asked.partition_indexes.iter();
            let indexes = indexes.filter(|index| seen.insert((name, id, **index)));
            let partitions = indexes.map(|index| {
                if let Err(error) = allowed {
                    PartitionOffset::missing(*index, error.code())
                } else if let Some((coordinator, entry)) = coordinator.zip(entry)
                    && let Some(unstable) = self.unstable(coordinator, &entry.name, *index)
                {
                    unstable
                } else {
                    PartitionOffset::find(coordinator, self.group, entry, *index)
                }
            });
            self.topic(asked.name.clone(), asked.topic_id, partitions.collect())
        });
        topics.collect()
    }

    /// Returns all of the group's offsets for topics that still exist and that the client may describe.
    fn all(&self, coordinator: Option<&Coordinator>) -> Vec<OffsetFetchResponseTopics> {
        let Some(coordinator) = coordinator else {
            return Vec::new();
        };
        let mut topics: Vec<(&Arc<Topic>, Vec<PartitionOffset>)> = Vec::new();
        for (name, partition, committed) in coordinator.offsets(self.group) {
            let entry = self.state.topic(name);
            let entry = entry.filter(|_| self.access.sees(ResourceType::Topic, name));
            let Some(entry) = entry.filter(|entry| entry.id == committed.topic_id) else {
                continue;
            };
            if topics.last().is_none_or(|(last, _)| last.id != entry.id) {
                topics.push((entry, Vec::new()));
            }
            let (_, shown) = topics.last_mut().expect("one was just pushed");
            let index = partition.cast_signed();
            let unstable = self.unstable(coordinator, name, index);
            shown.push(unstable.unwrap_or_else(|| PartitionOffset::of(index, committed)));
        }
        let topics = topics.into_iter().map(|(entry, shown)| {
            let name = if self.version >= 10 {
                StrBytes::new()
            } else {
                to_str_bytes(&entry.name)
            };
            self.topic(TopicName(name), entry.id.uuid(), shown)
        });
        topics.collect()
    }

    /// The entry that makes the client retry, if it must wait for a transaction to end.
    fn unstable(
        &self,
        coordinator: &Coordinator,
        topic: &Arc<str>,
        index: i32,
    ) -> Option<PartitionOffset> {
        let is_unstable = self.require_stable
            && coordinator.is_unstable(self.group, topic, index.cast_unsigned());
        is_unstable
            .then(|| PartitionOffset::missing(index, ResponseError::UnstableOffsetCommit.code()))
    }

    fn topic(
        &self,
        name: TopicName,
        id: uuid::Uuid,
        partitions: Vec<PartitionOffset>,
    ) -> OffsetFetchResponseTopics {
        let partitions = partitions.into_iter().map(|shown| {
            OffsetFetchResponsePartitions::default()
                .with_partition_index(shown.partition)
                .with_committed_offset(shown.offset)
                .with_committed_leader_epoch(shown.leader_epoch)
                .with_metadata(Some(shown.metadata))
                .with_error_code(shown.code)
        });
        let topic = OffsetFetchResponseTopics::default().with_partitions(partitions.collect());
        if self.version >= 10 {
            topic.with_topic_id(id)
        } else {
            topic.with_name(name)
        }
    }
}
