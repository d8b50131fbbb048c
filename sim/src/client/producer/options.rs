//! The options of a producer, and the Produce requests that follow from them.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ProduceRequest, TransactionalId};
use kafka_protocol::records::Compression;

use crate::client::wire::topic;

/// The `acks` setting of a Produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acks {
    All = -1,
    None = 0,
    Leader = 1,
}

pub(crate) struct ProduceOptions {
    /// The Produce API version.
    pub version: i16,
    pub acks: Acks,
    pub codec: Compression,
    /// The `timeout_ms` of a request.
    pub timeout: Duration,
    pub transactional_id: Option<TransactionalId>,
    /// Whether queued batches go to any broker, which forwards them to the leader.
    pub forwards: bool,
}

impl Default for ProduceOptions {
    fn default() -> Self {
        Self {
            version: 9,
            acks: Acks::All,
            codec: Compression::None,
            timeout: Duration::from_secs(1),
            transactional_id: None,
            forwards: false,
        }
    }
}

impl ProduceOptions {
    /// Builds a request from `batches`, each with its topic and partition, grouped by topic.
    pub fn request(
        &self,
        batches: impl IntoIterator<Item = (String, i32, Bytes)>,
    ) -> ProduceRequest {
        let batches = Vec::from_iter(batches);
        let topics = batches.chunk_by(|a, b| a.0 == b.0).map(|batches| {
            let parts = batches.iter().map(|(_, index, bytes)| {
                PartitionProduceData::default()
                    .with_index(*index)
                    .with_records(Some(bytes.clone()))
            });
            TopicProduceData::default()
                .with_name(topic(&batches[0].0))
                .with_partition_data(parts.collect())
        });
        ProduceRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_acks(self.acks as i16)
            .with_timeout_ms(self.timeout.as_millis() as i32)
            .with_topic_data(topics.collect())
    }
}
