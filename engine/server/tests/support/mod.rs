//! An in-memory broker and a Kafka client for tests.

pub mod consumer;
pub mod quotas;
pub mod view;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use highwater_broker::{BrokerConfig, StartReport};
use highwater_metadata::settings::{SettingsLimits, StaticSettings};
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};
use highwater_protocol_kafka::message::messages::fetch_response::PartitionData;
use highwater_protocol_kafka::message::messages::produce_request::{
    PartitionProduceData, TopicProduceData,
};
use highwater_protocol_kafka::message::messages::produce_response::PartitionProduceResponse;
use highwater_protocol_kafka::message::messages::{
    ApiKey, BrokerId, FetchRequest, FetchResponse, MetadataRequest, MetadataResponse,
    ProduceRequest, ProduceResponse, RequestHeader, TopicName,
};
use highwater_runtime::{Reader, Writer};
use highwater_sim_runtime::TestRuntime;
use kafka_protocol::protocol::{Decodable, Encodable};

/// How long a client waits for a connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(5);

/// A running server that tests inspect through its core.
#[derive(Clone)]
pub struct TestBroker(pub highwater_server::Server);

impl std::ops::Deref for TestBroker {
    type Target = Arc<highwater_broker::Broker>;

    fn deref(&self) -> &Self::Target {
        self.0.broker()
    }
}

/// Starts a broker. Returns it with its startup report and listener address.
pub async fn start(runtime: &TestRuntime) -> (TestBroker, StartReport, String) {
    start_with(runtime, &[]).await
}

/// Starts a broker with settings.
pub async fn start_with(
    runtime: &TestRuntime,
    pairs: &[(&str, &str)],
) -> (TestBroker, StartReport, String) {
    start_with_tail_cache(runtime, pairs, 0).await
}

/// Starts a broker with settings and a tail cache of `tail_bytes`.
pub async fn start_with_tail_cache(
    runtime: &TestRuntime,
    pairs: &[(&str, &str)],
    tail_bytes: usize,
) -> (TestBroker, StartReport, String) {
    let settings = StaticSettings::parse(pairs.iter().copied(), SettingsLimits::default());
    let config = BrokerConfig {
        settings: settings.expect("tests give good settings"),
        endpoints: vec![highwater_types::Endpoint::new(
            "PLAINTEXT",
            "127.0.0.1",
            9092,
        )],
        cluster: None,
        tail_bytes,
    };
    let listeners = config.settings.listener_settings();
    let kafka = listeners.expect("they are consistent").listeners.remove(0);
    let (broker, report) = highwater_server::Server::start(runtime.handle(), config)
        .await
        .expect("it starts");
    let listener = runtime
        .net()
        .listen("127.0.0.1:0")
        .await
        .expect("a port is free");
    let address = listener.local_addr().to_string();
    let server = broker.clone();

    let listeners = vec![(std::sync::Arc::new(kafka), listener)];
    runtime.spawn("serve", server.serve(listeners));
    (TestBroker(broker), report, address)
}

/// A Kafka client with one connection.
pub struct Client {
    /// The client id of the next request.
    pub id: &'static str,
    reader: Reader,
    writer: Writer,
    input: BytesMut,
    correlation_id: i32,
}

impl Client {
    pub async fn connect(runtime: &TestRuntime, address: &str) -> Self {
        let (reader, writer) = runtime
            .net()
            .connect(address, CONNECT_LIMIT)
            .await
            .expect("the broker listens");
        Self {
            reader,
            writer,
            id: "test",
            input: BytesMut::new(),
            correlation_id: 0,
        }
    }

    /// Sends a request.
    pub async fn send(&mut self, key: ApiKey, version: i16, body: &impl Encodable) {
        self.correlation_id += 1;
        let header = RequestHeader::default()
            .with_request_api_key(key as i16)
            .with_request_api_version(version)
            .with_correlation_id(self.correlation_id)
            .with_client_id(Some(StrBytes::from_static_str(self.id)));
        let mut frame = BytesMut::new();
        frame.put_i32(0);
        header
            .encode(&mut frame, key.request_header_version(version))
            .expect("it encodes");
        body.encode(&mut frame, version).expect("it encodes");
        let len = i32::try_from(frame.len() - 4).expect("frames are small");
        frame[..4].copy_from_slice(&len.to_be_bytes());
        self.write(frame.freeze()).await;
    }

    /// Sends raw bytes.
    pub async fn write(&mut self, bytes: Bytes) {
        self.writer
            .write_all(&mut vec![bytes])
            .await
            .expect("the broker reads");
    }

    /// Returns the next frame, or `None` if the broker closed the connection.
    pub async fn frame(&mut self) -> Option<Bytes> {
        loop {
            if self.input.len() >= 4 {
                let len = (&self.input[..4]).get_u32() as usize;
                if self.input.len() >= 4 + len {
                    let mut frame = self.input.split_to(4 + len).freeze();
                    frame.advance(4);
                    return Some(frame);
                }
            }
            self.input.reserve(64 << 10);
            match self.reader.read(&mut self.input).await {
                Ok(0) | Err(_) => return None,
                Ok(_) => {}
            }
        }
    }

    /// Receives the response to a request of `key` and `version`.
    pub async fn receive<T: Decodable>(&mut self, key: ApiKey, version: i16) -> T {
        let mut frame = self.frame().await.expect("the broker responds");
        let header = key.response_header_version(version);
        kafka_protocol::messages::ResponseHeader::decode(&mut frame, header).expect("a header");
        let body = T::decode(&mut frame, version).expect("a body");
        assert!(frame.is_empty(), "{} bytes after the response", frame.len());
        body
    }

    /// Requests the metadata of `topic`, which creates it if auto-creation is enabled.
    pub async fn metadata(&mut self, topic: &str) -> MetadataResponse {
        let topic = kafka_protocol::messages::metadata_request::MetadataRequestTopic::default()
            .with_name(Some(name(topic)));
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(true);
        self.send(ApiKey::Metadata, 12, &request).await;
        self.receive(ApiKey::Metadata, 12).await
    }

    /// Auto-creates a topic by requesting its metadata until it exists.
    pub async fn make(&mut self, topic: &str) {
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
                .with_name(name(topic))
                .with_partition_data(partitions.iter().map(data).collect())
        });
        let request = ProduceRequest::default()
            .with_acks(acks)
            .with_timeout_ms(30_000)
            .with_topic_data(topics.collect());
        self.send(ApiKey::Produce, 9, &request).await;
    }

    /// Receives the response to [`Client::send_batch`].
    pub async fn produced(&mut self) -> PartitionProduceResponse {
        let mut response: ProduceResponse = self.receive(ApiKey::Produce, 9).await;
        response.responses.remove(0).partition_responses.remove(0)
    }

    pub async fn produce(&mut self, topic: &str, batch: &WireBatch) -> PartitionProduceResponse {
        self.send_batch(topic, batch, -1).await;
        self.produced().await
    }

    pub async fn send_fetch(&mut self, topic: &str, from: i64, wait_ms: i32) {
        let partition = FetchPartition::default()
            .with_partition(0)
            .with_fetch_offset(from)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(name(topic))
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

/// Returns the offsets and values in a fetch response.
pub fn values(data: &PartitionData) -> Vec<(i64, String)> {
    let Some(records) = &data.records else {
        return Vec::new();
    };
    let batches = batch::read(records).expect("the broker sends good batches");
    let records = batches.into_iter().flat_map(|batch| batch.records);
    records
        .map(|record| {
            let value = record.value.unwrap_or_default();
            (record.offset, String::from_utf8_lossy(&value).into_owned())
        })
        .collect()
}

/// Builds a batch of records with these values and no keys.
pub fn batch_of(values: &[&str]) -> WireBatch {
    let record = |value: &&str| WireRecord {
        offset: 0,
        timestamp: 1_767_225_600_000,
        key: None,
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
        headers: Vec::new(),
    };
    WireBatch::of(values.iter().map(record).collect())
}

/// Encodes `batch` with zstd compression.
pub fn packed(batch: &WireBatch) -> Bytes {
    batch::write(batch, Codec::Zstd).freeze()
}

pub fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}
