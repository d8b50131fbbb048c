//! Compacted topics in a cluster: settings, absent and replaced brokers, and repair.

use bytes::Bytes;
use highwater_metadata::ConfigsChange;
use highwater_metadata::state::{BudgetAccess, ConfigOp};
use highwater_protocol_kafka::batch::{self, WireBatch};
use highwater_protocol_kafka::message::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use highwater_protocol_kafka::message::messages::{DeleteRecordsRequest, DeleteRecordsResponse};
use highwater_server::metrics::Metric;
use highwater_types::{CompactionState, Offset};

use super::*;
use crate::metrics::scrape;

/// The cleaner looks for work every 15 s, and a tombstone needs two passes on every replica.
const PASSES: Duration = Duration::from_secs(90);

/// A batch of `key=value` records and `key` tombstones.
fn keyed(records: &str) -> WireBatch {
    let records: Vec<&str> = records.split(' ').collect();
    let mut batch = batch_of(&records);
    for (record, text) in batch.records.iter_mut().zip(records) {
        let mut parts = text
            .split('=')
            .map(|it| Bytes::copy_from_slice(it.as_bytes()));
        (record.key, record.value) = (parts.next(), parts.next());
    }
    batch
}

async fn configure(world: &TestRuntime, nodes: &[Node], settings: &[(&str, &str)]) {
    let ops: Vec<_> = settings
        .iter()
        .map(|(key, value)| ConfigOp::set(key, Some(value)))
        .collect();
    let mut all = nodes.iter().map(|node| node.broker.metadata());
    let controller = all.find(|it| it.is_controller()).expect("a controller");
    let altered = controller
        .alter_topic_configs("t", ConfigsChange::Ops(&ops), BudgetAccess::Allowed, false)
        .await;
    altered.expect("good settings");
    world.sleep(Duration::from_secs(1)).await;
}

/// Three brokers with the topic `t`, whose segments roll after a second.
async fn three_with_policy(world: &TestRuntime, policy: &str) -> Vec<Node> {
    let nodes = three_with_topic(world).await;
    let settings = [
        ("cleanup.policy", policy),
        ("segment.ms", "1000"),
        ("delete.retention.ms", "1000"),
    ];
    configure(world, &nodes, &settings).await;
    nodes
}

async fn write(world: &TestRuntime, nodes: &[Node], records: &str) {
    let mut client = client_of_leader(world, nodes, "t").await;
    assert_eq!(client.produce("t", &keyed(records)).await.error_code, 0);
}

/// The offsets of the records that one Fetch from offset 0 returns from `node`.
async fn offsets(world: &TestRuntime, node: &Node) -> Vec<i64> {
    let address = format!("10.0.0.{}:9092", node.broker.node_id());
    let mut client = KafkaClient::connect(world, &address).await;
    client.send_fetch("t", 0, 100).await;
    let data = client.fetched().await;
    assert_eq!(data.error_code, 0);
    values(&data)
        .into_iter()
        .map(|(offset, _)| offset)
        .collect()
}

fn compaction(node: &Node) -> CompactionState {
    let partition = node.broker.partition_by_name("t", 0).expect("a replica");
    partition.with_log(|log| log.compaction())
}

fn sealed_count(node: &Node) -> usize {
    let state = node.broker.metadata().state();
    state
        .sealed(state.topic("t").expect("it exists").id, 0)
        .len()
}

fn remove_follower(nodes: &mut Vec<Node>) -> (u32, TestRuntime) {
    let leader = partition(&nodes[0], "t").leader;
    let at = nodes
        .iter()
        .position(|it| Some(it.broker.metadata().broker()) != leader);
    let Node { runtime, broker } = nodes.remove(at.expect("a follower"));
    let id = broker.metadata().broker().0;
    drop(broker);
    (id, runtime)
}

async fn delete_records(client: &mut KafkaClient, offset: i64) -> i16 {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(5_000);
    client.send(ApiKey::DeleteRecords, 2, &request).await;
    let response: DeleteRecordsResponse = client.receive(ApiKey::DeleteRecords, 2).await;
    response.topics[0].partitions[0].error_code
}

#[test]
fn the_policy_of_a_live_topic_changes_both_ways() {
    let world = TestRuntime::new(40);
    world.block_on(async {
        let nodes = three_with_policy(&world, "delete").await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_eq!(
            client.produce("t", &batch_of(&["no key"])).await.error_code,
            0
        );
        write(&world, &nodes, "a=1 a=2").await;
        until(&world, "a segment is recorded", || {
            sealed_count(&nodes[0]) == 1
        })
        .await;

        configure(
            &world,
            &nodes,
            &[("cleanup.policy", "compact"), ("retention.ms", "1")],
        )
        .await;
        let mut batch = keyed("a=3 b=1");
        batch.records[1].key = None;
        let rejected = client.produce("t", &batch).await;
        assert_eq!(
            (rejected.error_code, rejected.record_errors[0].batch_index),
            (87, 1)
        );
        assert_eq!(delete_records(&mut client, 1).await, 44);
        world.sleep(Duration::from_secs(400)).await;
        for node in &nodes {
            assert_eq!(
                (offsets(&world, node).await, sealed_count(node)),
                (vec![2], 0)
            );
            let log = node.runtime.take_log();
            let passes: Vec<_> = log
                .iter()
                .filter(|it| it.starts_with("compacted t-0"))
                .collect();
            assert!(
                matches!(passes[..], [it] if it.contains("3 to 1 records")),
                "{passes:?}"
            );
        }

        configure(
            &world,
            &nodes,
            &[("cleanup.policy", "delete"), ("retention.ms", "-1")],
        )
        .await;
        write(&world, &nodes, "a=3 a=4").await;
        world.sleep(PASSES).await;
        assert_eq!(compaction(&nodes[0]).clean, Offset(3));
        assert_eq!(delete_records(&mut client, 1).await, 0);
    });
}

#[test]
fn a_tombstone_stays_while_a_broker_is_down_and_a_replaced_disk_copies_the_result() {
    let world = TestRuntime::new(41);
    world.block_on(async {
        let mut nodes = three_with_policy(&world, "compact").await;
        write(&world, &nodes, "a=1 b=1").await;
        let (id, runtime) = remove_follower(&mut nodes);
        let runtime = runtime.power_loss(Tear::default());
        until(&world, "the ISR shrinks", || {
            partition(&nodes[0], "t").in_sync.len() == 2
        })
        .await;
        write(&world, &nodes, "a").await;
        write(&world, &nodes, "c=1").await;
        world.sleep(PASSES).await;
        assert_eq!(offsets(&world, &nodes[0]).await, [1, 2, 3]);

        let broker = begin(&runtime, id, 3).await.expect("it starts");
        nodes.push(Node { runtime, broker });
        world.sleep(PASSES).await;
        for node in &nodes {
            assert_eq!(compaction(node).purged, Offset(3));
            assert_eq!(node.runtime.marked("replica.missed-tombstones"), 0);
        }

        let (id, runtime) = remove_follower(&mut nodes);
        runtime.sim_disk().kill();
        runtime.sim_disk().wipe();
        let runtime = runtime.kill();
        let broker = begin(&runtime, id, 3).await.expect("it starts");
        nodes.push(Node { runtime, broker });
        world.sleep(PASSES).await;
        assert_eq!(offsets(&world, &nodes[2]).await, [1, 3]);
    });
}

#[test]
fn a_corrupt_compacted_segment_is_repaired_from_another_replica() {
    let world = TestRuntime::new(42);
    world.block_on(async {
        let nodes = three_with_policy(&world, "compact").await;
        write(&world, &nodes, "a=1 b=1 a=2").await;
        world.sleep(PASSES).await;
        for node in &nodes {
            assert!(node.runtime.sim_disk().corrupt("t-0/0.msg", 170, 3));
            let mut client =
                KafkaClient::connect(&world, &format!("10.0.0.{}:9092", node.broker.node_id()))
                    .await;
            client.send_fetch("t", 0, 100).await;
            assert_ne!(client.fetched().await.error_code, 0);
            until(&world, "it is repaired", || {
                node.runtime.marked("segment.compacted-repaired") == 1
            })
            .await;
            assert_eq!(offsets(&world, node).await, [1, 2]);
        }
    });
}

#[test]
fn metrics_show_the_dirty_ratio_before_a_pass_and_the_bytes_after_it() {
    let world = TestRuntime::new(40);
    world.block_on(async {
        let nodes = three_with_policy(&world, "compact").await;
        configure(
            &world,
            &nodes,
            &[("min.compaction.lag.ms", "9000000000000")],
        )
        .await;
        write(&world, &nodes, "a=1 a=2 a=3").await;
        world.sleep(PASSES).await;
        let before = scrape(nodes[0].broker.server()).await;
        assert_eq!(before.get(Metric::DirtyRatio, &[]), 1);
        assert_eq!(before.get(Metric::CompactionPasses, &[]), 0);

        configure(&world, &nodes, &[("min.compaction.lag.ms", "0")]).await;
        world.sleep(PASSES).await;
        let after = scrape(nodes[0].broker.server()).await;
        assert_eq!(after.0.sum(Metric::DirtyRatio, &[]), Some(0.0));
        assert_eq!(after.get(Metric::CompactionPasses, &[]), 1);
        let bytes = [Metric::CompactionRead, Metric::CompactionWritten];
        let [read, written] = bytes.map(|it| after.get(it, &[]));
        assert!(0 < written && written < read, "{written} of {read}");
    });
}

/// The number of records in each batch of one Fetch response.
async fn batch_sizes(client: &mut KafkaClient, from: i64) -> Vec<usize> {
    client.send_fetch("t", from, 100).await;
    let records = client.fetched().await.records.expect("records");
    let batches = batch::read(&records).expect("valid batches");
    batches.iter().map(|it| it.records.len()).collect()
}

#[test]
fn a_response_has_no_empty_batches_for_the_removed_ones_of_an_idempotent_producer() {
    // The larger response is streamed, and one of its windows has only placeholders.
    for value_len in [1, 300 << 10] {
        let world = TestRuntime::new(43);
        world.block_on(async {
            let nodes = three_with_policy(&world, "compact").await;
            let mut client = client_of_leader(&world, &nodes, "t").await;
            for (key, sequence) in ["x", "a", "a", "a"].into_iter().zip(0..) {
                let mut batch = keyed(&format!("{key}={}", "v".repeat(value_len)));
                (batch.header.producer_id, batch.header.producer_epoch) = (7, 0);
                batch.header.base_sequence = sequence;
                assert_eq!(client.produce("t", &batch).await.error_code, 0);
            }
            world.sleep(PASSES / 3).await;
            write(&world, &nodes, "z=1").await;
            for (from, sizes) in [(0, &[1, 1][..]), (1, &[1]), (4, &[1])] {
                assert_eq!(batch_sizes(&mut client, from).await, sizes, "from {from}");
            }
        });
    }
}

#[test]
fn the_last_tombstone_of_an_idle_topic_stays_until_a_record_follows_it() {
    let world = TestRuntime::new(44);
    world.block_on(async {
        let nodes = three_with_policy(&world, "compact").await;
        configure(&world, &nodes, &[("delete.retention.ms", "500")]).await;
        for record in ["a=1", "b=1", "b"] {
            write(&world, &nodes, record).await;
        }
        world.sleep(PASSES).await;
        for node in &nodes {
            assert_eq!(offsets(&world, node).await, [0, 2]);
        }
        write(&world, &nodes, "c=1").await;
        world.sleep(PASSES).await;
        let mut client = client_of_leader(&world, &nodes, "t").await;
        assert_eq!(client.read("t", 0).await, [0, 3].map(|it| (it, "1".into())));
    });
}
