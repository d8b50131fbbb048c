//! Transactions across a data partition and a group's offsets, with power losses at any time.

use std::collections::BTreeSet;

use highwater_protocol_kafka::batch;
use highwater_protocol_kafka::message::messages::fetch_request::{FetchPartition, FetchTopic};
use highwater_protocol_kafka::message::messages::produce_request::{
    PartitionProduceData, TopicProduceData,
};
use highwater_protocol_kafka::message::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use highwater_protocol_kafka::message::messages::{
    DeleteTopicsRequest, DeleteTopicsResponse, DescribeTransactionsRequest,
    DescribeTransactionsResponse, EndTxnRequest, EndTxnResponse, FetchRequest, ProduceRequest,
    TransactionalId, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
};
use highwater_runtime::task::timeout;
use highwater_server::metrics::Metric;

use super::*;
use crate::metrics::scrape;
use crate::support::consumer::joining;

const TRANSACTIONAL: u16 = 1 << 4;
const CONTROL: u16 = 1 << 5;

/// A TV2 producer that writes one batch per transaction.
pub struct Producer {
    client: KafkaClient,
    id: ProducerId,
    epoch: i16,
}

fn transactional_id() -> TransactionalId {
    TransactionalId(text("tx"))
}

impl Producer {
    pub async fn init(world: &TestRuntime, address: &str) -> Self {
        Self::with_timeout(world, address, 10_000).await
    }

    /// Continues with the id and epoch that the coordinator has.
    pub async fn resume(world: &TestRuntime, address: &str) -> Self {
        let mut client = KafkaClient::connect(world, address).await;
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id()]);
        client.send(ApiKey::DescribeTransactions, 0, &request).await;
        let response: DescribeTransactionsResponse =
            client.receive(ApiKey::DescribeTransactions, 0).await;
        let state = &response.transaction_states[0];
        let (id, epoch) = (state.producer_id, state.producer_epoch);
        Self { client, id, epoch }
    }

    pub async fn with_timeout(world: &TestRuntime, address: &str, timeout_ms: i32) -> Self {
        let mut client = KafkaClient::connect(world, address).await;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id()))
            .with_transaction_timeout_ms(timeout_ms);
        for _ in 0..100 {
            client.send(ApiKey::InitProducerId, 5, &request).await;
            let response: InitProducerIdResponse = client.receive(ApiKey::InitProducerId, 5).await;
            if response.error_code == 0 {
                let (id, epoch) = (response.producer_id, response.producer_epoch);
                return Self { client, id, epoch };
            }
            world.sleep(Duration::from_millis(50)).await;
        }
        panic!("the coordinator does not load");
    }

    pub async fn produce(&mut self, topic: &str, value: &str) -> i16 {
        let mut batch = support::batch_of(&[value]);
        let header = &mut batch.header;
        (header.producer_id, header.producer_epoch) = (self.id.0, self.epoch);
        (header.base_sequence, header.attributes) = (0, TRANSACTIONAL);
        let records = batch::write(&batch, batch::Codec::None).freeze();
        let data = PartitionProduceData::default().with_records(Some(records));
        let topic = TopicProduceData::default()
            .with_name(name(topic))
            .with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_transactional_id(Some(transactional_id()))
            .with_acks(-1)
            .with_timeout_ms(30_000)
            .with_topic_data(vec![topic]);
        self.client.send(ApiKey::Produce, 12, &request).await;
        self.client.produced().await.error_code
    }

    pub async fn commit_offset(&mut self, offset: i64) -> i16 {
        let request = self.offset_request(offset);
        self.send_offsets(5, &request).await
    }

    fn offset_request(&self, offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = TxnOffsetCommitRequestTopic::default()
            .with_name(name("t"))
            .with_partitions(vec![partition]);
        TxnOffsetCommitRequest::default()
            .with_transactional_id(transactional_id())
            .with_group_id(group())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_topics(vec![topic])
    }

    async fn send_offsets(&mut self, version: i16, request: &TxnOffsetCommitRequest) -> i16 {
        self.client
            .send(ApiKey::TxnOffsetCommit, version, request)
            .await;
        let response: TxnOffsetCommitResponse =
            self.client.receive(ApiKey::TxnOffsetCommit, version).await;
        response.topics[0].partitions[0].error_code
    }

    pub async fn end(&mut self, commit: bool) -> i16 {
        let request = EndTxnRequest::default()
            .with_transactional_id(transactional_id())
            .with_producer_id(self.id)
            .with_producer_epoch(self.epoch)
            .with_committed(commit);
        self.client.send(ApiKey::EndTxn, 5, &request).await;
        let response: EndTxnResponse = self.client.receive(ApiKey::EndTxn, 5).await;
        self.epoch = self.epoch.max(response.producer_epoch);
        response.error_code
    }
}

/// Reads the topic `t` as a `read_committed` consumer. Also returns whether a transaction is open.
pub async fn read_committed(client: &mut KafkaClient) -> (Vec<String>, bool) {
    read_committed_of(client, "t").await
}

pub async fn read_committed_of(client: &mut KafkaClient, topic: &str) -> (Vec<String>, bool) {
    let (mut values, mut from) = (Vec::new(), 0);
    loop {
        let partition = FetchPartition::default()
            .with_fetch_offset(from)
            .with_partition_max_bytes(1 << 20);
        let topic = FetchTopic::default()
            .with_topic(name(topic))
            .with_partitions(vec![partition]);
        let request = FetchRequest::default()
            .with_isolation_level(1)
            .with_min_bytes(1)
            .with_max_wait_ms(1)
            .with_topics(vec![topic]);
        client.send(ApiKey::Fetch, 12, &request).await;
        let data = client.fetched().await;
        assert_eq!(data.error_code, 0);
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted: BTreeSet<i64> = aborted.map(|it| it.first_offset).collect();
        for batch in batch::read(&data.records.unwrap_or_default()).expect("good batches") {
            from = batch.header.base_offset + 1;
            if batch.header.attributes & CONTROL == 0
                && !aborted.contains(&batch.header.base_offset)
            {
                let value = batch.records[0].value.as_ref().expect("it has a value");
                values.push(String::from_utf8_lossy(value).into_owned());
            }
        }
        if from >= data.last_stable_offset {
            return (values, data.last_stable_offset < data.high_watermark);
        }
    }
}

#[test]
fn txn_offset_commit_6_has_topic_ids_and_tells_a_missing_group_from_a_stale_epoch() {
    use kafka_protocol::ResponseError::*;
    let world = TestRuntime::new(1);
    world.block_on(async {
        let (broker, _, address) = start(&world).await;
        let mut producer = Producer::init(&world, &address).await;
        producer.client.auto_create("t").await;
        let mut request = producer.offset_request(7).with_member_id(text("a"));
        request.generation_id_or_member_epoch = 99;
        assert_eq!(
            producer.send_offsets(6, &request).await,
            UnknownTopicId.code()
        );

        request.topics[0].topic_id = broker.metadata().state().topic("t").unwrap().id.uuid();
        for (version, error) in [(5, IllegalGeneration), (6, GroupIdNotFound)] {
            assert_eq!(producer.send_offsets(version, &request).await, error.code());
        }
        let joined = producer.client.heartbeat(&joining("a", &["t"])).await;
        for (version, error) in [(5, IllegalGeneration), (6, StaleMemberEpoch)] {
            assert_eq!(producer.send_offsets(version, &request).await, error.code());
        }

        request.generation_id_or_member_epoch = joined.member_epoch;
        assert_eq!(producer.send_offsets(6, &request).await, 0);
        assert_eq!(producer.end(true).await, 0);
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(committed(&mut producer.client, 7, "t").await, (0, 7));
    });
}

const ALL_LOST: Tear = Tear {
    unit: 1,
    keep_percent: 0,
};

#[test]
fn records_and_offsets_commit_together_whenever_the_power_fails() {
    let mut outcomes = BTreeSet::new();
    for stop_ms in (0..160).step_by(3) {
        let (world, mut acknowledged) = (TestRuntime::with_sync_time(stop_ms, SYNC), 0);
        world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let mut producer = Producer::init(&world, &address).await;
            producer.client.auto_create("t").await;
            assert_eq!(commit(&mut producer.client, 8, "t", 0, None).await, 0);
            let transactions = async {
                for number in 1.. {
                    assert_eq!(producer.produce("t", &number.to_string()).await, 0);
                    assert_eq!(producer.commit_offset(number).await, 0);
                    assert_eq!(producer.end(true).await, 0);
                    acknowledged = number;
                }
            };
            timeout(&world, Duration::from_millis(stop_ms), transactions).await;
        });
        let world = world.power_loss(ALL_LOST);
        world.block_on(async {
            let (_broker, _, address) = start(&world).await;
            let mut client = KafkaClient::connect(&world, &address).await;
            // An open transaction times out.
            world.sleep(Duration::from_secs(12)).await;
            let offset = committed_when_loaded(&world, &mut client, "t").await;
            let expected = (1..=offset).map(|number| number.to_string()).collect();
            assert_eq!(
                read_committed(&mut client).await,
                (expected, false),
                "at {stop_ms} ms"
            );
            assert!(offset >= acknowledged, "at {stop_ms} ms");
            outcomes.insert(offset);
        });
    }
    assert!(outcomes.len() > 2, "{outcomes:?}");
}

#[test]
fn a_marker_is_fsynced_before_the_transaction_completes_even_with_replicated_durability() {
    const REPLICATED: &[(&str, &str)] = &[
        ("durability", "replicated"),
        ("log.flush.interval.ms", "600000"),
    ];
    let world = TestRuntime::with_sync_time(0, SYNC);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, REPLICATED).await;
        let mut producer = Producer::init(&world, &address).await;
        producer.client.auto_create("t").await;
        assert_eq!(producer.produce("t", "a").await, 0);
        broker
            .partition_by_name("t", 0)
            .expect("it exists")
            .sync_now()
            .await;
        assert_eq!(producer.end(true).await, 0);
        // This waits until the transaction is complete, and replaces its record.
        assert_eq!(producer.end(false).await, 0);
    });
    let world = world.power_loss(ALL_LOST);
    world.block_on(async {
        let (_broker, _, address) = start_with(&world, REPLICATED).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        assert_eq!(
            read_committed(&mut client).await,
            (vec!["a".to_owned()], false)
        );
    });
}

#[test]
fn a_new_instance_aborts_the_records_and_offsets_of_the_old_one_and_fences_it() {
    let world = TestRuntime::with_sync_time(0, SYNC);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut old = Producer::init(&world, &address).await;
        old.client.auto_create("t").await;
        old.client.auto_create("u").await;
        assert_eq!(
            (old.produce("t", "old").await, old.commit_offset(1).await),
            (0, 0)
        );
        assert_eq!(read_committed(&mut old.client).await, (vec![], true));

        let mut new = Producer::init(&world, &address).await;
        assert_eq!((new.produce("t", "new").await, new.end(true).await), (0, 0));
        let rejected = [
            old.produce("u", "late").await,
            old.commit_offset(2).await,
            old.end(true).await,
        ];
        assert_eq!(rejected, [47, 47, 90]);
        // The markers are written after the response to EndTxn.
        world.sleep(Duration::from_secs(1)).await;
        assert_eq!(
            read_committed(&mut new.client).await,
            (vec!["new".to_owned()], false)
        );
        assert_eq!(committed(&mut new.client, 8, "t").await, (0, -1));
    });
}

#[test]
fn an_offset_in_an_open_transaction_is_unstable_for_those_who_require_stable_ones() {
    let world = TestRuntime::with_sync_time(0, SYNC);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut producer = Producer::init(&world, &address).await;
        producer.client.auto_create("t").await;
        assert_eq!(commit(&mut producer.client, 8, "t", 3, None).await, 0);
        assert_eq!(producer.commit_offset(4).await, 0);
        let client = &mut producer.client;
        assert_eq!(committed(client, 7, "t").await, (0, 3));
        let all = OffsetFetchRequest::default()
            .with_group_id(group())
            .with_topics(None);
        client
            .send(ApiKey::OffsetFetch, 7, &all.with_require_stable(true))
            .await;
        let response: OffsetFetchResponse = client.receive(ApiKey::OffsetFetch, 7).await;
        assert_eq!(response.topics[0].partitions[0].error_code, 88);
    });
}

#[test]
fn a_transaction_completes_although_one_of_its_topics_was_deleted() {
    let world = TestRuntime::with_sync_time(0, SYNC);
    world.block_on(async {
        let (_broker, _, address) = start(&world).await;
        let mut producer = Producer::init(&world, &address).await;
        for topic in ["t", "u"] {
            producer.client.auto_create(topic).await;
            assert_eq!(producer.produce(topic, "a").await, 0);
        }
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("u")]);
        producer
            .client
            .send(ApiKey::DeleteTopics, 5, &delete.with_timeout_ms(1_000))
            .await;
        let _: DeleteTopicsResponse = producer.client.receive(ApiKey::DeleteTopics, 5).await;
        assert_eq!(
            (producer.end(true).await, producer.produce("t", "b").await),
            (0, 0)
        );
        assert_eq!(
            read_committed(&mut producer.client).await,
            (vec!["a".to_owned()], true)
        );
    });
}

#[test]
fn metrics_count_transactions_by_outcome_and_show_the_open_one() {
    let world = TestRuntime::with_sync_time(1, SYNC);
    world.block_on(async {
        let (broker, _, address) = start_with(&world, NO_DELAY).await;
        let mut client = KafkaClient::connect(&world, &address).await;
        client.auto_create("t").await;
        let mut producer = Producer::init(&world, &address).await;
        for commit in [true, true, true, false, false] {
            assert_eq!(producer.produce("t", "v").await, 0);
            assert_eq!(producer.end(commit).await, 0);
        }
        assert_eq!(producer.produce("t", "v").await, 0);
        world.sleep(Duration::from_secs(4)).await;
        let open = scrape(broker.server()).await;
        assert_eq!(open.get(Metric::TransactionsOpen, &[]), 1);
        assert_eq!(open.get(Metric::TransactionOldest, &[]), 4);
        let offsets = [Metric::LastStable, Metric::HighWatermark];
        assert_eq!(offsets.map(|it| open.get(it, &["t", "0"])), [10, 11]);

        world.sleep(Duration::from_secs(10)).await;
        assert_eq!(client.read("t", 0).await.len(), 12, "with the markers");
        let after = scrape(broker.server()).await;
        let outcomes = ["committed", "aborted", "timed_out"];
        assert_eq!(
            outcomes.map(|it| after.get(Metric::Transactions, &[it])),
            [3, 2, 1]
        );
        assert_eq!(after.get(Metric::TransactionsOpen, &[]), 0);
        assert_eq!(after.get(Metric::RecordsIn, &["kafka"]), 6);
        assert_eq!(after.get(Metric::RecordsOut, &["kafka"]), 6);
    });
}
