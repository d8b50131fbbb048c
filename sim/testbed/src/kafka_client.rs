//! A Kafka client for tests.

mod groups;

use std::time::Duration;

use bytes::Bytes;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch};
use highwater_protocol_kafka::message::protocol::{Decodable, Encodable, StrBytes};
use highwater_sim_runtime::TestRuntime;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    ApiKey, BrokerId, FetchRequest, FetchResponse, MetadataRequest, MetadataResponse,
    ProduceRequest, ProduceResponse, TopicName,
};

use crate::kafka_connection::decode_response;
use crate::{ClientError, Connector, KafkaConnection, values};

/// How long a client waits for a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// A client with one connection. It neither routes nor retries requests, and waits for responses
/// without a timeout. Its methods panic if the connection fails or a response is malformed.
pub struct KafkaClient {
    connection: KafkaConnection,
}

impl KafkaClient {
    /// Connects from the machine of `runtime`, with the client id `test`.
    pub async fn connect(runtime: &TestRuntime, address: &str) -> Self {
        let connector = Connector::of(runtime);
        let connected = KafkaConnection::connect(&connector, address, "test", CONNECT_LIMIT).await;
        let connection = connected.expect("the broker listens");
        Self { connection }
    }

    /// Sets the client id of the following requests.
    pub fn set_client_id(&mut self, client_id: &str) {
        self.connection.set_client_id(client_id);
    }

    /// Sends a request.
    pub async fn send(&mut self, key: ApiKey, version: i16, body: &impl Encodable) {
        let frame = self.connection.encode(key, version, body);
        self.write(frame).await;
    }

    /// Sends raw bytes.
    pub async fn write(&mut self, bytes: Bytes) {
        let written = self.connection.write(bytes).await;
        written.expect("the broker reads");
    }

    /// Returns the next frame, or `None` if the broker closed the connection.
    pub async fn frame(&mut self) -> Option<Bytes> {
        match self.connection.read_frame().await {
            Ok(frame) => Some(frame),
            Err(ClientError::Closed | ClientError::Net(_)) => None,
            Err(error) => panic!("{error}"),
        }
    }

    /// Receives the response to a request of `key` and `version`.
    pub async fn receive<T: Decodable>(&mut self, key: ApiKey, version: i16) -> T {
        let frame = self.frame().await.expect("the broker responds");
        decode_response(frame, key, version, None).expect("the response is valid")
    }

    /// Requests the metadata of `topic`, which creates it if auto-creation is enabled.
    pub async fn metadata(&mut self, topic: &str) -> MetadataResponse {
        let topic = MetadataRequestTopic::default().with_name(Some(topic_name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(true);
        self.send(ApiKey::Metadata, 12, &request).await;
        self.receive(ApiKey::Metadata, 12).await
    }

    /// Auto-creates a topic by requesting its metadata until it exists.
    pub async fn auto_create(&mut self, topic: &str) {
        for _ in 0..10 {
            let response = self.metadata(topic).await;
            if response.topics[0].error_code == 0 {
                return;
            }
        }
        panic!("topic {topic} was not created");
    }

    /// Sends one batch to partition 0 of `topic`.
    pub async fn send_batch(&mut self, topic: &str, batch: &WireBatch, acks: i16) {
        let records = batch::write(batch, Codec::None).freeze();
        self.send_batches(topic, &[&[0]], &records, acks).await;
    }

    /// Sends `records` to all of `partitions` in one request, which has one entry for `topic` for
    /// each inner list.
    pub async fn send_batches(
        &mut self,
        topic: &str,
        partitions: &[&[i32]],
        records: &Bytes,
        acks: i16,
    ) {
        let data = |index: &i32| {
            PartitionProduceData::default()
                .with_index(*index)
                .with_records(Some(records.clone()))
        };
        let topics = partitions.iter().map(|partitions| {
            TopicProduceData::default()
                .with_name(topic_name(topic))
                .with_partition_data(partitions.iter().map(data).collect())
        });
        let request = ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(30_000)
            .with_topic_data(topics.collect());
        self.send(ApiKey::Produce, 9, &request).await;
    }

    /// Receives the response to [`KafkaClient::send_batch`].
    pub async fn produced(&mut self) -> PartitionProduceResponse {
        let mut response: ProduceResponse = self.receive(ApiKey::Produce, 9).await;
        response.responses.remove(0).partition_responses.remove(0)
    }

    /// Writes one batch to partition 0 of `topic` with acks=all.
    pub async fn produce(&mut self, topic: &str, batch: &WireBatch) -> PartitionProduceResponse {
        self.send_batch(topic, batch, -1).await;
        self.produced().await
    }

    /// Sends a sessionless Fetch request for partition 0 of `topic`.
    pub async fn send_fetch(&mut self, topic: &str, from: i64, wait_ms: i32) {
        let partition = FetchPartition::default()
            .with_partition(0)
            .with_fetch_offset(from)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(topic_name(topic))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_replica_id(BrokerId(-1))
            .with_max_wait_ms(wait_ms)
            .with_min_bytes(1)
            .with_max_bytes(1 << 20)
            .with_session_epoch(-1)
            .with_topics(vec![topic]);
        self.send(ApiKey::Fetch, 12, &request).await;
    }

    /// Receives the response to [`KafkaClient::send_fetch`].
    pub async fn fetched(&mut self) -> PartitionData {
        let mut response: FetchResponse = self.receive(ApiKey::Fetch, 12).await;
        response.responses.remove(0).partitions.remove(0)
    }

    /// Returns the offsets and values of partition 0, starting at `from`. A response covers only
    /// one segment, so this fetches until no more records arrive.
    pub async fn read(&mut self, topic: &str, from: i64) -> Vec<(i64, String)> {
        let mut all: Vec<(i64, String)> = Vec::new();
        loop {
            let next = all.last().map_or(from, |(offset, _)| offset + 1);
            self.send_fetch(topic, next, 200).await;
            let data = self.fetched().await;
            assert_eq!(data.error_code, 0, "fetch failed");
            let more = values(&data)
                .into_iter()
                .filter(|(offset, _)| *offset >= next);
            let before = all.len();
            all.extend(more);
            if all.len() == before {
                return all;
            }
        }
    }
}

/// Converts `topic` for use in a request.
pub fn topic_name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}
