//! Rejects a Produce request that lists a partition more than once.
//!
//! Kafka appends the last such batch and silently drops the others. This broker appends none, so
//! that the work per request is bounded by the number of partitions.

use highwater_broker::Broker;
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::produce_response::PartitionProduceResponse;
use highwater_protocol_kafka::message::messages::{ProduceRequest, ProduceResponse};

use super::topic_response;
use crate::context::Context;
use crate::dispatch::{Reply, encoded};
use crate::error_code::ResponseError;

/// Whether `request` has two batches for one partition.
pub(crate) fn has_repeated_partition(request: &ProduceRequest) -> bool {
    let topics = &request.topic_data;
    let count: usize = topics.iter().map(|topic| topic.partition_data.len()).sum();
    if count < 2 {
        return false;
    }
    let mut named = Vec::with_capacity(count);
    for topic in topics {
        let partitions = topic.partition_data.iter();
        named.extend(partitions.map(|data| (data.index, topic.topic_id, topic.name.as_str())));
    }
    named.sort_unstable();
    named.windows(2).any(|pair| pair[0] == pair[1])
}

/// Rejects every batch of `request`.
pub(crate) fn reject_all(
    broker: &Broker,
    context: &Context<'_>,
    request: &ProduceRequest,
    (error, why): (ResponseError, &'static str),
) -> Reply {
    if request.acks == 0 {
        // With acks=0, closing the connection is the only way to signal an error.
        return Reply::Close;
    }
    let version = context.version();
    let message = (version >= 8).then(|| StrBytes::from_static_str(why));
    let topics = request.topic_data.iter().map(|topic| {
        let partitions = topic.partition_data.iter().map(|data| {
            PartitionProduceResponse::default()
                .with_index(data.index)
                .with_error_code(error.code())
                .with_error_message(message.clone())
                .with_base_offset(-1)
                .with_log_append_time_ms(-1)
        });
        topic_response(version, topic).with_partition_responses(partitions.collect())
    });
    let response = ProduceResponse::default().with_responses(topics.collect());
    encoded(broker, context.header, &response)
}
