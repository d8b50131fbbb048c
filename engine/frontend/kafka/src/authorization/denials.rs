//! The responses to denied requests that have more than one error code.

use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::{
    self as m, alter_partition_reassignments_response as reassign,
    alter_replica_log_dirs_response as log_dirs, elect_leaders_response as elect,
    write_txn_markers_response as markers,
};

use crate::error_code::ResponseError;

pub(super) fn join_group(version: i16, error: ResponseError) -> m::JoinGroupResponse {
    m::JoinGroupResponse::default()
        .with_error_code(error.code())
        .with_generation_id(-1)
        // Nullable since version 7.
        .with_protocol_name((version < 7).then(StrBytes::new))
}

pub(super) fn init_producer_id(error: ResponseError) -> m::InitProducerIdResponse {
    m::InitProducerIdResponse::default()
        .with_error_code(error.code())
        .with_producer_id(m::ProducerId(-1))
        .with_producer_epoch(-1)
}

pub(super) fn write_markers(
    request: &m::WriteTxnMarkersRequest,
    error: ResponseError,
) -> m::WriteTxnMarkersResponse {
    let partition = |index: &i32| {
        markers::WritableTxnMarkerPartitionResult::default()
            .with_partition_index(*index)
            .with_error_code(error.code())
    };
    let markers = request.markers.iter().map(|marker| {
        let topics = marker.topics.iter().map(|topic| {
            markers::WritableTxnMarkerTopicResult::default()
                .with_name(topic.name.clone())
                .with_partitions(topic.partition_indexes.iter().map(partition).collect())
        });
        markers::WritableTxnMarkerResult::default()
            .with_producer_id(marker.producer_id)
            .with_topics(topics.collect())
    });
    m::WriteTxnMarkersResponse::default().with_markers(markers.collect())
}

/// Before version 3 there is no error code, and clients take an empty list for a denial.
pub(super) fn describe_log_dirs(version: i16, error: ResponseError) -> m::DescribeLogDirsResponse {
    let code = if version >= 3 { error.code() } else { 0 };
    m::DescribeLogDirsResponse::default().with_error_code(code)
}

pub(super) fn alter_log_dirs(
    request: &m::AlterReplicaLogDirsRequest,
    error: ResponseError,
) -> m::AlterReplicaLogDirsResponse {
    let partition = |index: &i32| {
        log_dirs::AlterReplicaLogDirPartitionResult::default()
            .with_partition_index(*index)
            .with_error_code(error.code())
    };
    let topics = request.dirs.iter().flat_map(|it| &it.topics).map(|topic| {
        log_dirs::AlterReplicaLogDirTopicResult::default()
            .with_topic_name(topic.name.clone())
            .with_partitions(topic.partitions.iter().map(partition).collect())
    });
    m::AlterReplicaLogDirsResponse::default().with_results(topics.collect())
}

pub(crate) fn elect_leaders(
    request: &m::ElectLeadersRequest,
    version: i16,
    error: ResponseError,
) -> m::ElectLeadersResponse {
    let partition = |index: &i32| {
        elect::PartitionResult::default()
            .with_partition_id(*index)
            .with_error_code(error.code())
    };
    let topics = request.topic_partitions.iter().flatten().map(|topic| {
        elect::ReplicaElectionResult::default()
            .with_topic(topic.topic.clone())
            .with_partition_result(topic.partitions.iter().map(partition).collect())
    });
    m::ElectLeadersResponse::default()
        .with_error_code(if version >= 1 { error.code() } else { 0 })
        .with_replica_election_results(topics.collect())
}

pub(crate) fn reassign(
    request: &m::AlterPartitionReassignmentsRequest,
    error: ResponseError,
) -> m::AlterPartitionReassignmentsResponse {
    let topics = request.topics.iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|it| {
            reassign::ReassignablePartitionResponse::default()
                .with_partition_index(it.partition_index)
                .with_error_code(error.code())
        });
        reassign::ReassignableTopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    m::AlterPartitionReassignmentsResponse::default()
        .with_error_code(error.code())
        .with_responses(topics.collect())
}
