//! A transactional producer that sends raw requests to one broker (transaction version 1).

use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use highwater_client::kafka::Connection;
use highwater_protocol_kafka::batch::{self, Codec, WireBatch, WireRecord};
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest,
    MetadataRequest, ProduceRequest, ProducerId, TopicName, TransactionalId,
};
use kafka_protocol::protocol::{Request, StrBytes};

/// How long a request is retried on a loaded machine.
const RETRY_LIMIT: Duration = Duration::from_secs(60);

/// Error codes of a leader or coordinator that is not ready, and CONCURRENT_TRANSACTIONS.
const RETRIED: [i16; 8] = [3, 5, 6, 14, 15, 16, 19, 51];

/// The attribute bit of a batch that is part of a transaction.
const TRANSACTIONAL: u16 = 1 << 4;

/// A producer with one transactional id, which writes to one topic.
pub struct TxnProducer {
    bootstrap: String,
    coordinator: String,
    id: TransactionalId,
    topic: TopicName,
    /// The producer id.
    pub producer_id: i64,
    epoch: i16,
    /// The next sequence number of each partition.
    sequences: [i32; 8],
}

impl TxnProducer {
    /// Initializes the transactional id `id`, with a transaction timeout of ten minutes.
    pub fn init(bootstrap: &str, id: &'static str, topic: &'static str) -> Self {
        let id = TransactionalId(StrBytes::from_static_str(id));
        let find = FindCoordinatorRequest::default()
            .with_key_type(1)
            .with_key(id.0.clone());
        let found = retried(bootstrap, &find, 3, |found| found.error_code);
        assert_eq!(found.error_code, 0, "FindCoordinator");
        let coordinator = format!("{}:{}", found.host, found.port);
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(id.clone()))
            .with_transaction_timeout_ms(600_000);
        let granted = retried(&coordinator, &init, 4, |granted| granted.error_code);
        assert_eq!(granted.error_code, 0, "InitProducerId");
        Self {
            bootstrap: bootstrap.to_owned(),
            coordinator,
            id,
            topic: TopicName(StrBytes::from_static_str(topic)),
            producer_id: *granted.producer_id,
            epoch: granted.producer_epoch,
            sequences: [0; 8],
        }
    }

    /// Adds `partition` to the transaction, and writes one record with `value` to it.
    pub fn send(&mut self, partition: i32, value: &'static str) {
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(self.topic.clone())
            .with_partitions(vec![partition]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(self.id.clone())
            .with_v3_and_below_producer_id(ProducerId(self.producer_id))
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        let mut code = 0;
        retried(&self.coordinator, &add, 3, |added| {
            code =
                added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
            code
        });
        assert_eq!(code, 0, "AddPartitionsToTxn");
        self.produce(partition, value);
    }

    fn produce(&mut self, partition: i32, value: &'static str) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_ms = now.expect("the clock is past 1970").as_millis() as i64;
        let record = WireRecord::new(now_ms, None, Some(Bytes::from(value)));
        let sequence = &mut self.sequences[partition as usize];
        let mut batch =
            WireBatch::of(vec![record]).with_producer(self.producer_id, self.epoch, *sequence);
        batch.header.attributes = TRANSACTIONAL;
        *sequence += 1;
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(batch::write(&batch, Codec::None).freeze()));
        let topic = TopicProduceData::default()
            .with_name(self.topic.clone())
            .with_partition_data(vec![data]);
        let produce = ProduceRequest::default()
            .with_transactional_id(Some(self.id.clone()))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic]);
        let mut code = 0;
        retried(&self.leader(partition), &produce, 9, |written| {
            code = written.responses[0].partition_responses[0].error_code;
            code
        });
        assert_eq!(code, 0, "Produce");
    }

    /// Commits or aborts the transaction, and waits until its markers are written. Returns EndTxn's
    /// error code.
    pub fn end(&self, commit: bool) -> i16 {
        let end = EndTxnRequest::default()
            .with_transactional_id(self.id.clone())
            .with_producer_id(ProducerId(self.producer_id))
            .with_producer_epoch(self.epoch)
            .with_committed(commit);
        // A repeated EndTxn gets CONCURRENT_TRANSACTIONS until the transaction is complete.
        retried(&self.coordinator, &end, 3, |ended| ended.error_code);
        retried(&self.coordinator, &end, 3, |ended| ended.error_code).error_code
    }

    fn leader(&self, partition: i32) -> String {
        let request = MetadataRequest::default().with_topics(None);
        let metadata = call(&self.bootstrap, &request, 9);
        let mut topics = metadata.topics.iter();
        let topic = topics.find(|topic| topic.name.as_ref() == Some(&self.topic));
        let mut partitions = topic.expect("the topic exists").partitions.iter();
        let found = partitions.find(|one| one.partition_index == partition);
        let leader = found.expect("the partition exists").leader_id;
        let broker = metadata.brokers.iter().find(|one| one.node_id == leader);
        let broker = broker.expect("the partition has a leader");
        format!("{}:{}", broker.host, broker.port)
    }
}

/// Repeats `request` while the `code` of its response is in [`RETRIED`].
pub fn retried<Q: Request + 'static>(
    addr: &str,
    request: &Q,
    version: i16,
    mut code: impl FnMut(&Q::Response) -> i16,
) -> Q::Response {
    let began = Instant::now();
    loop {
        let response = call(addr, request, version);
        if !RETRIED.contains(&code(&response)) || began.elapsed() > RETRY_LIMIT {
            return response;
        }
        thread::sleep(Duration::from_millis(10));
    }
}

/// Sends one request on a new connection.
fn call<Q: Request + 'static>(addr: &str, request: &Q, version: i16) -> Q::Response {
    let socket = TcpStream::connect(addr).expect("the broker listens");
    let connection = Connection::plaintext(addr.to_owned(), socket, RETRY_LIMIT);
    let response = connection.and_then(|mut it| it.call_in_version(request, version));
    response.expect("the broker responds")
}
