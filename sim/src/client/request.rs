//! Builds Fetch requests and reads their responses.

use std::collections::BTreeMap;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest, FetchResponse};

use super::wire;
use crate::history::{TopicPartition, topic_name};

/// Builds a sessionless Fetch request.
pub(crate) fn fetch_request(parts: &[FetchPosition], bytes_max: i32, wait_ms: i32) -> FetchRequest {
    let mut topics: BTreeMap<u16, Vec<FetchPosition>> = BTreeMap::new();
    for part in parts {
        topics
            .entry(part.topic_partition.topic)
            .or_default()
            .push(*part);
    }
    let topics = topics
        .into_iter()
        .map(|(topic, parts)| topic_to_fetch(&topic_name(topic), &parts, bytes_max));
    of_topics(topics.collect(), bytes_max, wait_ms)
}

/// Builds a sessionless Fetch request for partition 0 of `topic`.
pub(crate) fn fetch_topic(topic: &str, offset: i64, bytes_max: i32, wait_ms: i32) -> FetchRequest {
    let part = FetchPosition {
        topic_partition: TopicPartition::RECREATED,
        offset,
        epoch: -1,
    };
    let topic = topic_to_fetch(topic, &[part], bytes_max);
    of_topics(vec![topic], bytes_max, wait_ms)
}

/// The only partition of `response`. An incremental response may have none.
pub(crate) fn fetched_partition(response: &FetchResponse) -> Option<&PartitionData> {
    response.responses.first()?.partitions.first()
}

fn topic_to_fetch(topic: &str, parts: &[FetchPosition], bytes_max: i32) -> FetchTopic {
    let parts = parts.iter().map(|part| {
        FetchPartition::default()
            .with_partition(part.topic_partition.partition)
            .with_current_leader_epoch(part.epoch)
            .with_fetch_offset(part.offset)
            .with_log_start_offset(-1)
            .with_partition_max_bytes(bytes_max)
    });
    FetchTopic::default()
        .with_topic(wire::topic(topic))
        .with_partitions(parts.collect())
}

fn of_topics(topics: Vec<FetchTopic>, bytes_max: i32, wait_ms: i32) -> FetchRequest {
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(bytes_max.saturating_mul(4))
        .with_session_id(0)
        .with_session_epoch(-1)
        .with_topics(topics)
}

/// One partition of a Fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub topic_partition: TopicPartition,
    pub offset: i64,
    /// The current leader epoch to send; -1 for none.
    pub epoch: i32,
}
