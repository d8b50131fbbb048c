//! The administrative requests to a partition's leader that find and abort hanging transactions:
//! DescribeProducers and WriteTxnMarkers (KIP-664).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_log::Log;
use highwater_metadata::acl::Operation;
use highwater_protocol_kafka::message::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use highwater_protocol_kafka::message::messages::write_txn_markers_request::WritableTxnMarker;
use highwater_protocol_kafka::message::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use highwater_protocol_kafka::message::messages::{
    DescribeProducersRequest, DescribeProducersResponse, ProducerId, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use highwater_runtime::warn;
use highwater_types::{EndTransaction, Offset, TransactionSequence};

use super::producer;
use crate::KafkaFrontend;
use crate::context::Context;
use crate::error_code::{ResponseError, WireCode};
use crate::transactions::append_marker;

/// Handles DescribeProducers. Any replica responds with its own state.
pub(crate) async fn describe_producers(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let broker = &frontend.broker;
    // Deduplicate partitions, so that a small request cannot produce a large response.
    let mut seen = BTreeSet::new();
    let topics = request.topics.iter().map(|topic| {
        let allowed = context.access.topic(Operation::Read, &topic.name);
        let indexes = topic.partition_indexes.iter();
        let partitions = indexes
            .filter(|index| seen.insert((&topic.name, **index)))
            .map(|index| {
                let response = PartitionResponse::default()
                    .with_partition_index(*index)
                    .with_error_message(None);
                let partition = broker.partition_by_name(&topic.name, *index);
                match allowed.and(partition.map_err(|error| error.wire())) {
                    Ok(partition) => response.with_active_producers(partition.with_log(producers)),
                    Err(error) => response.with_error_code(error.code()),
                }
            });
        TopicResponse::default()
            .with_name(topic.name.clone())
            .with_partitions(partitions.collect())
    });
    DescribeProducersResponse::default().with_topics(topics.collect())
}

fn producers(log: &Log) -> Vec<ProducerState> {
    let producers = log.producers().iter().map(|(id, entry)| {
        ProducerState::default()
            .with_producer_id(ProducerId(id.0))
            .with_producer_epoch(entry.epoch.0.into())
            .with_last_sequence(entry.batches().last().map_or(-1, |it| it.last_sequence))
            .with_last_timestamp(entry.last_timestamp)
            .with_coordinator_epoch(entry.coordinator_epoch)
            .with_current_txn_start_offset(
                log.producers()
                    .open_transaction(id)
                    .map_or(-1, Offset::wire),
            )
    });
    producers.collect()
}

/// Handles WriteTxnMarkers, with which an administrator ends a transaction in a partition without
/// its coordinator.
pub(crate) async fn write_markers(
    frontend: &Arc<KafkaFrontend>,
    context: &Context<'_>,
    request: WriteTxnMarkersRequest,
) -> WriteTxnMarkersResponse {
    let allowed = if context.access.allows_on_cluster(Operation::ClusterAction) {
        Ok(())
    } else {
        context.access.cluster(Operation::Alter)
    };
    let mut response = WriteTxnMarkersResponse::default();
    // One marker per producer and partition, however often the request repeats them.
    let mut outcomes = BTreeMap::new();
    for marker in &request.markers {
        let mut result = WritableTxnMarkerResult::default().with_producer_id(marker.producer_id);
        for topic in &marker.topics {
            let mut results = WritableTxnMarkerTopicResult::default().with_name(topic.name.clone());
            for index in &topic.partition_indexes {
                let key = (marker.producer_id.0, &topic.name, *index);
                let written = match outcomes.get(&key) {
                    Some(written) => *written,
                    None if allowed.is_err() => allowed,
                    None => write_marker(frontend, marker, &topic.name, *index).await,
                };
                outcomes.insert(key, written);
                let partition = WritableTxnMarkerPartitionResult::default()
                    .with_partition_index(*index)
                    .with_error_code(written.err().map_or(0, |error| error.code()));
                results.partitions.push(partition);
            }
            result.topics.push(results);
        }
        response.markers.push(result);
    }
    response
}

async fn write_marker(
    frontend: &KafkaFrontend,
    marker: &WritableTxnMarker,
    topic: &str,
    index: i32,
) -> Result<(), ResponseError> {
    let broker = &frontend.broker;
    let partition = broker
        .partition_by_name(topic, index)
        .map_err(|error| error.wire())?;
    if broker.is_internal(topic) && topic != highwater_metadata::state::OFFSETS_TOPIC {
        return Err(ResponseError::InvalidTopicException);
    }
    if marker.producer_id.0 < 0 || marker.producer_epoch < 0 {
        return Err(ResponseError::InvalidRequest);
    }
    if producer(marker.producer_id, marker.producer_epoch)
        .id
        .is_reserved()
    {
        return Err(ResponseError::InvalidProducerIdMapping);
    }
    let end = EndTransaction {
        producer: producer(marker.producer_id, marker.producer_epoch),
        commit: marker.transaction_result,
        sequence: TransactionSequence {
            coordinator_epoch: marker.coordinator_epoch,
            number: u64::MAX,
        },
    };
    let open = partition.with_log(|log| log.producers().open_transaction(end.producer.id));
    append_marker(frontend, partition.key(), None, end).await?;
    if let Some(first) = open {
        let outcome = if end.commit { "committed" } else { "aborted" };
        warn!(
            broker.runtime(),
            topic = topic,
            partition = index,
            "{}: a WriteTxnMarkers request {outcome} the transaction of producer {} that began at \
             offset {first}",
            partition.name(),
            end.producer.id.0
        );
    }
    Ok(())
}
