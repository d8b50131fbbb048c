//! DescribeShareGroupOffsets: the start offsets and the lag of share groups.
//!
//! Source: KIP-932, KIP-1226.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::access::Router;
use highwater_coordinator::groups::GroupError;
use highwater_metadata::MetadataState;
use highwater_metadata::acl::{Operation, ResourceType};
use highwater_protocol_admin::RETRYING_TAG;
use highwater_protocol_kafka::message::messages::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup,
    DescribeShareGroupOffsetsRequestTopic as RequestedTopic,
};
use highwater_protocol_kafka::message::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use highwater_protocol_kafka::message::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, TopicName,
};
use highwater_protocol_peer::{SeekQuery, SeekResult, SeekTarget};
use highwater_types::{Offset, TopicId, TopicIdPartition};

use super::consumer::{rejected, unavailable};
use super::to_str_bytes;
use crate::KafkaFrontend;
use crate::authorization::{Access, DENIED, explained};
use crate::context::Context;
use crate::handlers::topics::ApiError;

/// How long one request waits for the partitions' leaders. The lag of the others is -1.
const LAG_TIMEOUT: Duration = Duration::from_secs(5);

/// How many calls to leaders one request makes at once.
const CALLS_MAX: usize = 16;

/// Handles DescribeShareGroupOffsets. A partition without a start offset gets -1 and no error, even
/// if the group or the topic does not exist.
pub(crate) async fn describe(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    let (mut groups, mut seen) = (Vec::new(), BTreeSet::new());
    let deadline = frontend.broker.runtime().mono() + LAG_TIMEOUT;
    // Deduplicate groups, so that a small, repetitive request cannot produce a large response.
    for requested in request.groups.iter().filter(|it| seen.insert(&it.group_id)) {
        let group = Group::default().with_group_id(requested.group_id.clone());
        groups.push(
            match describe_group(frontend, context, requested, deadline).await {
                Ok(topics) => group.with_topics(topics),
                Err((error, message)) => group
                    .with_error_code(error.code())
                    .with_error_message(Some(message.into())),
            },
        );
    }
    DescribeShareGroupOffsetsResponse::default().with_groups(groups)
}

async fn describe_group(
    frontend: &KafkaFrontend,
    context: &Context<'_>,
    request: &RequestedGroup,
    deadline: Duration,
) -> Result<Vec<Topic>, ApiError> {
    let (broker, access, id) = (&frontend.broker, context.access, request.group_id.as_str());
    access.group(Operation::Describe, id).map_err(explained)?;
    if id.is_empty() {
        return Err(rejected(id, GroupError::InvalidGroupId));
    }
    let mut stored = BTreeMap::new();
    if let Some(shard) = frontend.groups.shard(id).map_err(unavailable)? {
        let mut logs = BTreeMap::new();
        if context.version() >= 1 {
            let keys = shard.read(|it| it.share_states(id).map(|(key, _)| key).collect());
            logs = log_bounds(broker, keys.map_err(unavailable)?, deadline).await;
        }
        let read = shard.read(|coordinator| {
            for (key, state) in coordinator.share_states(id) {
                let partition = Partition::default()
                    .with_partition_index(key.partition.cast_signed())
                    .with_start_offset(state.start.wire())
                    .with_leader_epoch(state.leader_epoch.wire())
                    .with_lag(
                        logs.get(&key)
                            .map_or(-1, |it| state.lag(it.offset, it.end).cast_signed()),
                    );
                let count = Bytes::copy_from_slice(&state.retrying_count().to_be_bytes());
                let wants_count = request.unknown_tagged_fields.contains_key(&RETRYING_TAG);
                let tags = wants_count
                    .then_some((RETRYING_TAG, count))
                    .into_iter()
                    .collect();
                stored.insert(key, partition.with_unknown_tagged_fields(tags));
            }
        });
        read.map_err(unavailable)?;
    }
    let state = broker.metadata().state();
    Ok(match &request.topics {
        Some(topics) => topics
            .iter()
            .map(|it| requested_topic(&state, access, it, &stored))
            .collect(),
        None => visible_topics(&state, access, stored),
    })
}

fn requested_topic(
    state: &MetadataState,
    access: Access<'_>,
    request: &RequestedTopic,
    stored: &BTreeMap<TopicIdPartition, Partition>,
) -> Topic {
    let denial = access.topic(Operation::Describe, &request.topic_name).err();
    let topic = state
        .topic(&request.topic_name)
        .filter(|_| denial.is_none());
    let id = topic.map_or(TopicId::NONE, |it| it.id);
    let partitions = request.partitions.iter().map(|index| {
        let found = stored.get(&TopicIdPartition::new(id, index.cast_unsigned()));
        found.cloned().unwrap_or_else(|| {
            Partition::default()
                .with_partition_index(*index)
                .with_start_offset(-1)
                // As in Kafka.
                .with_leader_epoch(0)
                .with_lag(-1)
                .with_error_code(denial.map_or(0, |it| it.code()))
                .with_error_message(denial.map(|_| DENIED.into()))
        })
    });
    Topic::default()
        .with_topic_name(request.topic_name.clone())
        .with_topic_id(id.uuid())
        .with_partitions(partitions.collect())
}

/// Returns the topics in `stored` that still exist and that the client may describe.
fn visible_topics(
    state: &MetadataState,
    access: Access<'_>,
    stored: BTreeMap<TopicIdPartition, Partition>,
) -> Vec<Topic> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (key, partition) in stored {
        topics.entry(key.topic).or_default().push(partition);
    }
    let topics = topics.into_iter().filter_map(|(id, partitions)| {
        let name = &state.topic_by_id(id)?.name;
        access.sees(ResourceType::Topic, name).then(|| {
            Topic::default()
                .with_topic_name(TopicName(to_str_bytes(name)))
                .with_topic_id(id.uuid())
                .with_partitions(partitions)
        })
    });
    topics.collect()
}

/// Returns the log start offset and the last stable offset of those of `keys` whose leaders respond
/// before the monotonic time `deadline`.
async fn log_bounds(
    broker: &Arc<Broker>,
    keys: Vec<TopicIdPartition>,
    deadline: Duration,
) -> BTreeMap<TopicIdPartition, SeekResult> {
    let (state, mut targets) = (broker.metadata().state(), BTreeMap::<_, Vec<_>>::new());
    for key in keys {
        if let Some(leader) = state.partition_by_id(key).and_then(|it| it.leader) {
            let log_start = (key.partition, SeekTarget::Offset(Offset::ZERO));
            targets
                .entry((key.topic, leader))
                .or_default()
                .push(log_start);
        }
    }
    drop(state);
    // A backward query reads the timestamp of the newest batch, which is usually cached.
    let calls = Vec::from_iter(targets.into_iter().map(|((topic, leader), partitions)| {
        (
            leader,
            SeekQuery {
                topic,
                partitions,
                is_backward: true,
                wait_ms: 0,
            },
        )
    }));
    let (router, mut bounds) = (Router::shared(Arc::clone(broker)), BTreeMap::new());
    for calls in calls.chunks(CALLS_MAX) {
        let limit = deadline.saturating_sub(broker.runtime().mono());
        if limit.is_zero() {
            break;
        }
        let responses = router.call_each(calls.to_vec(), limit, false).await;
        for ((_, query), response) in calls.iter().zip(responses) {
            let results = response.and_then(Result::ok).unwrap_or_default();
            for ((index, _), result) in query.partitions.iter().zip(results) {
                bounds.extend(result.map(|it| (TopicIdPartition::new(query.topic, *index), it)));
            }
        }
    }
    bounds
}
