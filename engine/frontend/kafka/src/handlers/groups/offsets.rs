//! OffsetCommit and OffsetDelete.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_coordinator::groups::{
    Commit, CommitOffset, Committed, Coordinator, DeleteOffsets, Event, GroupError, Response,
};
use highwater_metadata::acl::Operation;
use highwater_metadata::state::{MetadataState, Topic};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::offset_commit_request::OffsetCommitRequestTopic;
use highwater_protocol_kafka::message::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use highwater_protocol_kafka::message::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use highwater_protocol_kafka::message::messages::{
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
};
use highwater_types::TopicId;

use super::{identity, to_arc_str, unexpected_response};
use crate::KafkaFrontend;
use crate::authorization::Access;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};

/// Handles OffsetCommit. Responds once the offsets are durable.
pub(crate) async fn commit(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let broker = &frontend.broker;
    // Like OffsetFetch, use the metadata rather than the catalog: this broker may not serve a new
    // topic yet.
    let state = broker.metadata().state();
    let by_id = context.version() >= 10;
    let mut offsets = Vec::new();
    let access = context.access;
    let allowed = access.group(Operation::Read, &request.group_id);
    // Topics are validated first: an unknown topic takes precedence over any group error.
    let topics: Vec<_> = request
        .topics
        .iter()
        .map(|topic| match allowed {
            Ok(()) => validate_topic(&state, access, topic, by_id, &mut offsets),
            Err(error) => vec![Some(error); topic.partitions.len()],
        })
        .collect();
    let results = if offsets.is_empty() {
        Ok(Vec::new())
    } else {
        let commit = Commit {
            owner: context.access.identity.owner().clone(),
            group: to_arc_str(&request.group_id.0),
            member: identity(&request.member_id, request.group_instance_id.as_ref()),
            generation: request.generation_id_or_member_epoch,
            supports_member_epoch: context.version() >= 9,
            retention_ms: u64::try_from(request.retention_time_ms).ok(),
            transaction: None,
            offsets,
        };
        commit_offsets(frontend, context, commit).await
    };
    let mut next = 0;
    let topics = request
        .topics
        .into_iter()
        .zip(topics)
        .map(|(topic, refusals)| {
            let partitions = topic
                .partitions
                .iter()
                .zip(refusals)
                .map(|(partition, rejection)| {
                    let code = match (rejection, &results) {
                        (Some(error), _) => error.code(),
                        (None, Err(error)) => error.code(),
                        (None, Ok(results)) => {
                            next += 1;
                            results[next - 1].as_ref().err().map_or(0, WireCode::code)
                        }
                    };
                    OffsetCommitResponsePartition::default()
                        .with_partition_index(partition.partition_index)
                        .with_error_code(code)
                });
            let partitions = partitions.collect();
            OffsetCommitResponseTopic::default()
                .with_name(topic.name)
                .with_topic_id(topic.topic_id)
                .with_partitions(partitions)
        });
    OffsetCommitResponse::default().with_topics(topics.collect())
}

/// Adds the offsets of existing partitions to `offsets`. Returns each partition's error, if any, in
/// request order.
fn validate_topic(
    state: &MetadataState,
    access: Access<'_>,
    topic: &OffsetCommitRequestTopic,
    by_id: bool,
    offsets: &mut Vec<CommitOffset>,
) -> Vec<Option<ResponseError>> {
    let entry = readable_topic(state, access, &topic.name, by_id.then_some(topic.topic_id));
    let refusals = topic.partitions.iter().map(|requested| {
        let entry = match entry {
            Ok(entry) => entry,
            Err(error) => return Some(error),
        };
        let Some(partition) = existing(entry.partitions.len(), requested.partition_index) else {
            return Some(ResponseError::UnknownTopicOrPartition);
        };
        let metadata = requested.committed_metadata.as_ref();
        offsets.push(CommitOffset {
            topic: Arc::clone(&entry.name),
            topic_id: entry.id,
            partition,
            offset: requested.committed_offset,
            leader_epoch: requested.committed_leader_epoch,
            metadata: metadata.map_or_else(|| Arc::from(""), to_arc_str),
        });
        None
    });
    refusals.collect()
}

/// Finds the topic of a commit by `id`, or by `name` if the request's version has no ids.
pub(crate) fn readable_topic<'a>(
    state: &'a MetadataState,
    access: Access<'_>,
    name: &str,
    id: Option<uuid::Uuid>,
) -> Result<&'a Arc<Topic>, ResponseError> {
    let Some(id) = id else {
        access.topic(Operation::Read, name)?;
        return state
            .topic(name)
            .ok_or(ResponseError::UnknownTopicOrPartition);
    };
    let topic = state.topic_by_id(TopicId::from_uuid(id));
    let topic = topic.ok_or(ResponseError::UnknownTopicId)?;
    access.topic(Operation::Read, &topic.name).map(|()| topic)
}

/// Commits the offsets through the coordinator. Returns one result per offset.
pub(crate) async fn commit_offsets(
    frontend: &KafkaFrontend,
    context: &Context<'_>,
    commit: Commit,
) -> Result<Vec<Result<(), GroupError>>, ResponseError> {
    let broker = &frontend.broker;
    if broker
        .disk_space()
        .is_stopped(highwater_runtime::WriteClass::Replication)
    {
        // Retriable: the client's next commit succeeds once disk space has been freed.
        return Err(ResponseError::CoordinatorNotAvailable);
    }
    context.check_state_quota(frontend)?;
    let shard = frontend.groups.shard_for_write(&commit.group).await?;
    match shard
        .submit_write(Some(context.state_quota(frontend)), |token| {
            Event::Commit(token, commit)
        })
        .await?
    {
        Response::Commit(results) => Ok(results),
        other => unexpected_response(&other),
    }
}

/// Returns `index` if it is a valid partition of a topic with `count` partitions.
pub(crate) fn existing(count: usize, index: i32) -> Option<u32> {
    let index = u32::try_from(index).ok()?;
    ((index as usize) < count).then_some(index)
}

/// Handles OffsetDelete: deletes offsets of topics that the group is not subscribed to.
pub(crate) async fn delete(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let broker = &frontend.broker;
    let state = broker.metadata().state();
    let mut partitions = Vec::new();
    let mut denied = BTreeMap::new();
    for topic in &request.topics {
        if let Err(error) = context.access.topic(Operation::Read, &topic.name) {
            denied.insert(topic.name.clone(), error.code());
            continue;
        }
        let Some(entry) = state.topic(&topic.name) else {
            continue;
        };
        let there = topic.partitions.iter();
        let there = there
            .filter_map(|requested| existing(entry.partitions.len(), requested.partition_index));
        partitions.extend(there.map(|partition| (Arc::clone(&entry.name), partition)));
    }
    let requested = partitions.clone();
    let results = match delete_offsets(frontend, context, &request, partitions).await {
        Ok(results) => results,
        Err(error) => return OffsetDeleteResponse::default().with_error_code(error.code()),
    };
    let codes: BTreeMap<(Arc<str>, u32), i16> = requested.into_iter().zip(results).collect();
    let topics = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|requested| {
            let index = u32::try_from(requested.partition_index).unwrap_or(u32::MAX);
            let code = codes.get(&(to_arc_str(&topic.name.0), index));
            let code = denied.get(&topic.name).or(code).copied();
            let unknown = ResponseError::UnknownTopicOrPartition.code();
            OffsetDeleteResponsePartition::default()
                .with_partition_index(requested.partition_index)
                .with_error_code(code.unwrap_or(unknown))
        });
        let partitions = partitions.collect();
        OffsetDeleteResponseTopic::default()
            .with_name(topic.name)
            .with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

async fn delete_offsets(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: &OffsetDeleteRequest,
    partitions: Vec<(Arc<str>, u32)>,
) -> Result<Vec<i16>, ResponseError> {
    context.check_state_quota(frontend)?;
    let shard = frontend.groups.shard(&request.group_id.0)?;
    let shard = shard.ok_or(ResponseError::GroupIdNotFound)?;
    let delete = DeleteOffsets {
        group: to_arc_str(&request.group_id.0),
        partitions,
    };
    match shard
        .submit_write(Some(context.state_quota(frontend)), |token| {
            Event::DeleteOffsets(token, delete)
        })
        .await?
    {
        Response::DeleteOffsets(Ok(results)) => {
            let code = |result: &Result<(), _>| result.as_ref().err().map_or(0, WireCode::code);
            Ok(results.iter().map(code).collect())
        }
        Response::DeleteOffsets(Err(error)) => Err(error.wire()),
        other => unexpected_response(&other),
    }
}

/// One partition's entry in an OffsetFetch response, independent of the response version.
pub(super) struct PartitionOffset {
    pub(super) partition: i32,
    pub(super) offset: i64,
    pub(super) leader_epoch: i32,
    pub(super) metadata: StrBytes,
    pub(super) code: i16,
}

impl PartitionOffset {
    /// An entry without an offset: none was committed, or `code` is the error.
    pub(super) fn missing(partition: i32, code: i16) -> Self {
        Self {
            partition,
            offset: -1,
            leader_epoch: -1,
            metadata: StrBytes::new(),
            code,
        }
    }

    pub(super) fn of(partition: i32, committed: &Committed) -> Self {
        Self {
            partition,
            offset: committed.offset,
            leader_epoch: committed.leader_epoch,
            metadata: super::to_str_bytes(&committed.metadata),
            code: 0,
        }
    }

    /// Looks up the group's offset for a partition of `topic`. Ignores an offset that was committed
    /// for an earlier topic of the same name.
    pub(super) fn find(
        coordinator: Option<&Coordinator>,
        group: &str,
        topic: Option<&Arc<Topic>>,
        partition: i32,
    ) -> Self {
        let found = || {
            let (topic, index) = (topic?, u32::try_from(partition).ok()?);
            let committed = coordinator?.offset(group, &topic.name, index)?;
            (committed.topic_id == topic.id).then_some(committed)
        };
        found().map_or(Self::missing(partition, 0), |committed| {
            Self::of(partition, committed)
        })
    }
}
