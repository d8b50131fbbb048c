//! DeleteRecords: advances the log start offset of partitions (KIP-107).

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::{Broker, access};
use highwater_metadata::acl::Operation;
use highwater_partition::{OffsetError, Partition};
use highwater_protocol_kafka::message::messages::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsTopicResult,
};
use highwater_protocol_kafka::message::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use highwater_runtime::task::timeout;
use highwater_types::{LinkDirection, Offset};

use crate::KafkaFrontend;
use crate::context::Context;
use crate::deadline::time_limit;
use crate::error_code::{ResponseError, WireCode};

/// The offset in a request that stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;

/// Handles DeleteRecords: deletes the records before an offset and returns the new low watermark.
pub(crate) async fn delete(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let broker = &frontend.broker;
    let limit = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let deadline = broker.runtime().mono() + limit;
    let limit_deadline = broker.runtime().mono() + time_limit(request.timeout_ms);
    // Delete locally in all partitions before waiting for any follower, so that followers catch up
    // on all partitions concurrently.
    let deletions = request.topics.iter().flat_map(|topic| {
        let allowed = context.access.topic(Operation::Delete, &topic.name);
        topic.partitions.iter().map(move |requested| async move {
            allowed?;
            let place = (requested.partition_index, requested.offset);
            delete_one(broker, &topic.name, place, limit_deadline).await
        })
    });
    let mut begun = super::concurrently(deletions).await.into_iter();
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in &request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for requested in &topic.partitions {
            let deleted = match begun.next().expect("one result per partition") {
                Ok(Deletion::Done(low)) => Ok(low),
                Ok(Deletion::AwaitingFollowers(partition, start)) => {
                    let left = deadline.saturating_sub(broker.runtime().mono());
                    let followed = partition.delete_records(Some(start), left).await;
                    followed
                        .map(|low| broker.tiers().log_start(partition.key(), low))
                        .map_err(|error| error.wire())
                }
                // Another broker may be the leader by now and have the offset.
                Err(ResponseError::OffsetOutOfRange) if broker.lease_expired() => {
                    Err(ResponseError::NotLeaderOrFollower)
                }
                Err(error) => Err(error),
            };
            let (low_watermark, error) = match deleted {
                Ok(low) => (low.wire(), 0),
                Err(error) => (-1, error.code()),
            };
            partitions.push(
                DeleteRecordsPartitionResult::default()
                    .with_partition_index(requested.partition_index)
                    .with_low_watermark(low_watermark)
                    .with_error_code(error),
            );
        }
        topics.push(
            DeleteRecordsTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(partitions),
        );
    }
    DeleteRecordsResponse::default().with_topics(topics)
}

/// The state of a deletion before waiting for followers.
enum Deletion {
    /// The deletion is complete; holds the low watermark.
    Done(Offset),
    /// Followers still have records before this log start offset.
    AwaitingFollowers(Arc<Partition>, Offset),
}

async fn delete_one(
    broker: &Arc<Broker>,
    topic: &str,
    (index, offset): (i32, i64),
    limit_deadline: Duration,
) -> Result<Deletion, ResponseError> {
    let partition = broker
        .partition_by_name(topic, index)
        .map_err(|error| error.wire())?;
    if broker.is_internal(topic) {
        return Err(ResponseError::InvalidTopicException);
    }
    let policy = broker
        .catalog()
        .named(topic)
        .map(|it| it.settings.cleanup_policy);
    if policy.is_some_and(|policy| policy.compact && !policy.delete) {
        return Err(ResponseError::PolicyViolation);
    }
    if follows_deletions(broker, &partition) {
        return Err(ResponseError::PolicyViolation);
    }
    let to = match (offset, Offset::from_wire(offset)) {
        (HIGH_WATERMARK, _) => None,
        (_, Some(offset)) => Some(offset),
        (_, None) => return Err(ResponseError::OffsetOutOfRange),
    };
    let to = await_retention_limit(broker, &partition, to, limit_deadline).await?;
    let tiers = broker.tiers();
    let requested = to;
    let to = tiers
        .delete_records(&partition, to, limit_deadline)
        .await
        .map_err(|error| error.wire())?;
    let deleted = partition.delete_records(to, Duration::ZERO).await;
    let (key, start) = (partition.key(), partition.offsets().start);
    let deletion = match deleted {
        Ok(low) => Deletion::Done(tiers.log_start(key, low)),
        Err(OffsetError::DeleteNotReplicated) => {
            Deletion::AwaitingFollowers(partition, to.unwrap_or(start))
        }
        Err(error) => return Err(error.wire()),
    };
    let has_no_copies = access::delete_copies(broker, key, requested.unwrap_or(start)).await;
    has_no_copies
        .then_some(deletion)
        .ok_or(ResponseError::RequestTimedOut)
}

/// Whether a link mirrors `partition`, and keeps its log start offset equal to the source's.
fn follows_deletions(broker: &Broker, partition: &Partition) -> bool {
    let state = broker.metadata().state();
    let mirror = state.links().mirror(partition.key().topic);
    let link = mirror.and_then(|mirror| state.links().get(mirror.link));
    link.is_some_and(|link| {
        matches!(
            link.definition.direction,
            LinkDirection::Pull {
                follows_deletions: true,
                ..
            }
        )
    })
}

/// Waits until no front end needs the records before `to`, where `None` is the high watermark.
/// Returns the offset before which to delete.
async fn await_retention_limit(
    broker: &Broker,
    partition: &Partition,
    to: Option<Offset>,
    deadline: Duration,
) -> Result<Option<Offset>, ResponseError> {
    if access::retention_limit(broker, partition) == Offset::MAX {
        return Ok(to);
    }
    let offsets = partition
        .leader_reader(None)
        .watermarks()
        .map_err(|error| error.wire())?
        .offsets;
    let to = to.unwrap_or(offsets.high_watermark);
    if to > offsets.high_watermark {
        return Err(ResponseError::OffsetOutOfRange);
    }
    let (runtime, budget) = (broker.runtime(), broker.retention_budget());
    let is_deletable = || access::retention_limit(broker, partition) >= to;
    if !is_deletable() {
        runtime.mark("records.deletion-delayed");
        budget.limit_awaited.notify(partition.key());
        let left = deadline.saturating_sub(runtime.mono());
        timeout(runtime, left, budget.limit_raised.wait_until(is_deletable))
            .await
            .ok_or(ResponseError::RequestTimedOut)?;
    }
    Ok(Some(to))
}
