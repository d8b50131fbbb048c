//! ListOffsets, OffsetCommit and OffsetFetch.

use highwater_testbed::ClientError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::OffsetFetchResponsePartition;
use kafka_protocol::messages::{
    BrokerId, GroupId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest,
    OffsetFetchResponse,
};
use kafka_protocol::protocol::StrBytes;

use super::route::Router;
use super::wire;
use crate::history::TopicPartition;

/// The special ListOffsets timestamp that selects the log start offset.
pub(super) const EARLIEST: i64 = -2;

/// The one that selects the record with the largest timestamp, from version 7 on (KIP-734).
pub(crate) const MAX_TIMESTAMP: i64 = -3;

/// Sends ListOffsets for `timestamp`. Returns the responding broker, the error code and the offset.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn list_offset(
    route: &mut Router,
    partition: TopicPartition,
    timestamp: i64,
) -> Result<(u8, i16, i64), ClientError> {
    let part = ListOffsetsPartition::default()
        .with_partition_index(partition.partition)
        .with_current_leader_epoch(-1)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(wire::topic(&partition.topic_name()))
        .with_partitions(vec![part]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic]);
    let version =
        route.version::<ListOffsetsRequest>(if timestamp == MAX_TIMESTAMP { 7 } else { 5 });
    let (broker, response) = route.call_leader(partition, version, &request).await?;
    let part = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first());
    let left_out = || ClientError::Malformed(format!("ListOffsets response omits {partition}"));
    let part = part.ok_or_else(left_out)?;
    route.on_partition_error(partition, part.error_code);
    Ok((broker, part.error_code, part.offset))
}

/// Looks up the log start offset of `partition`. Returns `None` if the response has an error code.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn log_start(
    route: &mut Router,
    partition: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    let (_, code, start) = list_offset(route, partition, EARLIEST).await?;
    if code != 0 {
        route.log(format!(
            "ListOffsets (earliest) for {partition}: error {code}"
        ));
    }
    Ok((code == 0).then_some(start))
}

/// Builds an OffsetCommit request without a member id or generation.
pub(crate) fn commit_request(
    group: &'static str,
    partition: TopicPartition,
    offset: i64,
) -> OffsetCommitRequest {
    let part = OffsetCommitRequestPartition::default()
        .with_partition_index(partition.partition)
        .with_committed_offset(offset)
        .with_committed_leader_epoch(-1)
        .with_committed_metadata(None);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(wire::topic(&partition.topic_name()))
        .with_partitions(vec![part]);
    OffsetCommitRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str(group)))
        .with_generation_id_or_member_epoch(-1)
        .with_member_id(StrBytes::from_static_str(""))
        .with_topics(vec![topic])
}

/// Fetches the committed offset of `group` for `partition`, which is -1 if there is none. Returns
/// `None` if the response has an error code.
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn committed(
    route: &mut Router,
    group: &'static str,
    partition: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    fetch_offset(route, group, partition, false).await
}

/// Like [`committed`], but returns `None` while a transaction has a pending offset (KIP-447).
///
/// # Errors
/// See [`ClientError`].
pub(crate) async fn stable_offset(
    route: &mut Router,
    group: &'static str,
    partition: TopicPartition,
) -> Result<Option<i64>, ClientError> {
    fetch_offset(route, group, partition, true).await
}

async fn fetch_offset(
    route: &mut Router,
    group: &'static str,
    partition: TopicPartition,
    require_stable: bool,
) -> Result<Option<i64>, ClientError> {
    let version = route.version::<OffsetFetchRequest>(if require_stable { 7 } else { 6 });
    let request =
        offset_fetch_request(version, group, partition).with_require_stable(require_stable);
    let response = route.call_coordinator(group, version, &request).await?;
    let fetched = fetched_offset(&response)?;
    let code = fetched.error_code;
    route.on_coordinator_error(group, code);
    if code != 0 {
        route.log(format!(
            "OffsetFetch of {group} for {partition}: error {code}"
        ));
        return Ok(None);
    }
    Ok(Some(fetched.committed_offset))
}

/// The only partition of a response in any version, with the group's error code if there is one.
///
/// # Errors
/// [`ClientError::Malformed`].
pub(crate) fn fetched_offset(
    response: &OffsetFetchResponse,
) -> Result<OffsetFetchResponsePartition, ClientError> {
    let group = response.groups.first();
    let code = group.map_or(response.error_code, |it| it.error_code);
    if code != 0 {
        return Ok(OffsetFetchResponsePartition::default().with_error_code(code));
    }
    let Some(group) = group else {
        let parts = response.topics.iter().flat_map(|it| &it.partitions);
        return wire::only("OffsetFetch", parts).cloned();
    };
    let parts = group.topics.iter().flat_map(|it| &it.partitions);
    let part = wire::only("OffsetFetch", parts)?;
    Ok(OffsetFetchResponsePartition::default()
        .with_error_code(part.error_code)
        .with_committed_offset(part.committed_offset)
        .with_metadata(part.metadata.clone()))
}

/// From version 8 on, a request has a list of groups (KIP-709).
pub(crate) fn offset_fetch_request(
    version: i16,
    group: &'static str,
    partition: TopicPartition,
) -> OffsetFetchRequest {
    let (name, partitions) = (
        wire::topic(&partition.topic_name()),
        vec![partition.partition],
    );
    if version < 8 {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(name)
            .with_partition_indexes(partitions);
        return OffsetFetchRequest::default()
            .with_group_id(wire::group(group))
            .with_topics(Some(vec![topic]));
    }
    let topic = OffsetFetchRequestTopics::default()
        .with_name(name)
        .with_partition_indexes(partitions);
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(wire::group(group))
        .with_topics(Some(vec![topic]));
    OffsetFetchRequest::default().with_groups(vec![group])
}
