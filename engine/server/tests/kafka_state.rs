//! Ordinary clients at the limits on groups, transactional ids and producer state.

use std::time::Duration;

use highwater_protocol_kafka::message::StrBytes;
use highwater_protocol_kafka::message::messages::{
    ApiKey, DeleteGroupsRequest, DeleteGroupsResponse, InitProducerIdRequest,
    InitProducerIdResponse, ListTransactionsRequest, ListTransactionsResponse,
};
use highwater_server::metrics::Metric;
use highwater_sim_runtime::TestRuntime;
use highwater_testbed::{KafkaClient, TestBroker, TestCluster, batch_of};

use crate::metrics::scrape;
use crate::support::consumer::joining;

const POLICY_VIOLATION: i16 = 44;
const STATE_BYTES: &str = "testing.memory.state.bytes";
const MIN_IDLE: (&str, &str) = ("producer.eviction.min.idle.ms", "60000");
/// Longer than the minimum and the interval at which producer state is counted.
const LONG: Duration = Duration::from_secs(70);
const FAILOVER: Duration = Duration::from_secs(20);

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

async fn init(client: &mut KafkaClient, id: &str) -> i16 {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(text(id).into()))
        .with_transaction_timeout_ms(1_000);
    client.send(ApiKey::InitProducerId, 4, &request).await;
    let response: InitProducerIdResponse = client.receive(ApiKey::InitProducerId, 4).await;
    response.error_code
}

async fn count_ids(client: &mut KafkaClient, pattern: &str) -> usize {
    let request =
        ListTransactionsRequest::default().with_transactional_id_pattern(Some(text(pattern)));
    client.send(ApiKey::ListTransactions, 2, &request).await;
    let response: ListTransactionsResponse = client.receive(ApiKey::ListTransactions, 2).await;
    assert_eq!(response.error_code, 0);
    response.transaction_states.len()
}

/// Returns the error code and the offset.
async fn produce(client: &mut KafkaClient, producer: i64, sequence: i32) -> (i16, i64) {
    let batch = batch_of(&["a"]).with_producer(producer, 0, sequence);
    let response = client.produce("t", &batch).await;
    (response.error_code, response.base_offset)
}

fn leader(broker: &TestBroker, topic: &str) -> u8 {
    let state = broker.metadata().state();
    state.topic(topic).unwrap().partitions[0].leader.unwrap().0 as u8
}

/// Kills the leader of `topic`, and connects to its successor.
async fn fail_over(world: &TestRuntime, cluster: &TestCluster, topic: &str) -> KafkaClient {
    let old = leader(cluster.broker(1), topic);
    let _ = cluster.broker(old).machine().clone().kill();
    world.sleep(FAILOVER).await;
    cluster
        .kafka_client(leader(cluster.broker(old % 3 + 1), topic))
        .await
}

#[test]
fn a_new_transactional_id_for_each_checkpoint_is_never_rejected() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let settings = [
            (STATE_BYTES, "1500000"),
            ("transaction.state.log.num.partitions", "50"),
            MIN_IDLE,
        ];
        let cluster = TestCluster::start(&world, 1, &settings).await;
        let mut client = cluster.kafka_client(1).await;
        // About 1,200 ids fit.
        for checkpoint in 0..5 {
            for task in 0..500 {
                assert_eq!(
                    init(&mut client, &format!("sink.{checkpoint}.{task}")).await,
                    0
                );
            }
            world.sleep(LONG).await;
        }
        assert_eq!(count_ids(&mut client, r"\Qsink.\E[34].*").await, 1_000);
        assert_eq!(count_ids(&mut client, r"\Qsink.\E[01].*").await, 0);
        let metrics = scrape(cluster.broker(1).server()).await;
        let evicted = metrics.get(Metric::Evicted, &["transactional_ids"]);
        assert_eq!(evicted + metrics.get(Metric::TransactionalIds, &[]), 2_500);
        assert_eq!(cluster.broker(1).limit_monitor().counts(), []);
    });
}

#[test]
fn a_new_coordinator_evicts_old_transactional_ids_but_no_young_ones() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let topic = "__transaction_state";
        let settings = [
            (STATE_BYTES, "80000"),
            ("transaction.state.log.num.partitions", "1"),
            MIN_IDLE,
        ];
        let cluster = TestCluster::start(&world, 3, &settings).await;
        world.sleep(FAILOVER).await;
        init(&mut cluster.kafka_client(1).await, "old0").await;
        let mut client = cluster.kafka_client(leader(cluster.broker(1), topic)).await;
        for age in ["old", "young"] {
            world.sleep(LONG).await;
            for number in 0..20 {
                assert_eq!(init(&mut client, &format!("{age}{number}")).await, 0);
            }
        }
        let (mut client, mut count) = (fail_over(&world, &cluster, topic).await, 20);
        while init(&mut client, &format!("young{count}")).await == 0 {
            count += 1;
            world.sleep(Duration::from_millis(1)).await;
        }
        // A broker is down, so the others may use the room for its state.
        assert!((50..96).contains(&count), "{count} ids");
        assert_eq!(init(&mut client, "more").await, POLICY_VIOLATION);
        assert_eq!(count_ids(&mut client, "young.*").await, count);
        assert_eq!(count_ids(&mut client, "old.*").await, 0);
    });
}

#[test]
fn all_replicas_evict_idle_producers_and_young_ones_survive_a_failover() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let settings = [
            (STATE_BYTES, "85000"),
            ("default.replication.factor", "3"),
            MIN_IDLE,
        ];
        let cluster = TestCluster::start(&world, 3, &settings).await;
        world.sleep(FAILOVER).await;
        cluster.kafka_client(1).await.auto_create("t").await;
        let mut client = cluster.kafka_client(leader(cluster.broker(1), "t")).await;
        let mut end = 40;
        for id in 0..end {
            assert_eq!(produce(&mut client, id, 0).await, (0, id));
        }
        world.sleep(LONG).await;
        while produce(&mut client, end, 0).await == (0, end) {
            end += 1;
        }
        assert_eq!(produce(&mut client, end, 0).await.0, POLICY_VIOLATION);
        assert!(end > 140, "{end} producers");
        world.sleep(Duration::from_secs(6)).await;
        for broker in cluster.brokers() {
            let metrics = scrape(broker.server()).await;
            // A follower has no connection, and so room for ten more.
            let evicted = metrics.get(Metric::Evicted, &["producer_state_entries"]);
            assert!((25..=40).contains(&evicted), "{evicted} evicted");
        }

        let mut client = fail_over(&world, &cluster, "t").await;
        for id in 40..end {
            assert_eq!(produce(&mut client, id, 0).await, (0, id), "a retry");
        }
        world.sleep(LONG).await;
        assert_eq!(produce(&mut client, 0, 1).await, (0, end), "it was evicted");
    });
}

#[test]
fn all_group_coordinators_of_a_broker_share_its_limit() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let settings = [(STATE_BYTES, "100000")];
        let cluster = TestCluster::start(&world, 1, &settings).await;
        let mut client = cluster.kafka_client(1).await;
        client.auto_create("t").await;
        // Consecutive groups are in different partitions.
        let mut count = 0;
        while client.commit(&count.to_string(), "t", 1).await == 0 {
            count += 1;
            world.sleep(Duration::from_secs(1)).await;
        }
        assert!((8..25).contains(&count), "{count} groups");
        assert_eq!(client.commit("c", "t", 1).await, 28);
        let request = DeleteGroupsRequest::default().with_groups_names(vec![text("0").into()]);
        client.send(ApiKey::DeleteGroups, 2, &request).await;
        let _: DeleteGroupsResponse = client.receive(ApiKey::DeleteGroups, 2).await;
        world.sleep(Duration::from_secs(6)).await;
        assert_eq!(client.commit("c", "t", 1).await, 0);
    });
}

#[test]
fn a_large_group_subscribes_to_topics_that_end_in_a_uuid() {
    let world = TestRuntime::new(5);
    world.block_on(async {
        let settings = [
            ("memory.limit", "67108864"),
            ("offsets.topic.num.partitions", "50"),
        ];
        let cluster = TestCluster::start(&world, 1, &settings).await;
        let mut client = cluster.kafka_client(1).await;
        client.auto_create("a-0f8fad5b").await;
        client
            .auto_create("a-0f8fad5b-d9cb-469f-a165-70867728950e")
            .await;
        let request =
            joining("first", &[]).with_subscribed_topic_regex(Some(text(".*-[0-9a-f-]{36}")));
        let assignment = client.heartbeat(&request).await.assignment;
        assert_eq!(assignment.unwrap().topic_partitions.len(), 1);
        for member in 0..100 {
            let request = request.clone().with_member_id(text(&member.to_string()));
            assert_eq!(client.heartbeat(&request).await.error_code, 0);
        }
    });
}
