//! Replication throttles, set as `kafka-reassign-partitions --throttle` sets them.

use highwater_protocol_kafka::message::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use highwater_protocol_kafka::message::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
    BrokerId as WireBrokerId,
};

use super::*;
use crate::support::quotas::{BROKER, TOPIC, configure};

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LEADERS: &str = "leader.replication.throttled.replicas";
const FOLLOWERS: &str = "follower.replication.throttled.replicas";

/// Creates `topic` on `broker` alone, with 100 batches of about 10,000 bytes, and lists that replica
/// as a throttled leader and all others as throttled followers.
async fn fill(world: &TestRuntime, topic: &str, broker: i32) -> KafkaClient {
    make_on(world, &[broker], Some("1"), topic).await;
    let mut client = KafkaClient::connect(world, &format!("10.0.0.{broker}:9092")).await;
    let batch = batch_of(&[&"x".repeat(9_900)]);
    for _ in 0..100 {
        assert_eq!(client.produce(topic, &batch).await.error_code, 0);
    }
    let leader = format!("0:{broker}");
    configure(&mut client, (TOPIC, topic), LEADERS, Some(&leader)).await;
    configure(&mut client, (TOPIC, topic), FOLLOWERS, Some("*")).await;
    client
}

async fn reassign(client: &mut KafkaClient, topic: &str, replicas: &[i32]) {
    let replicas = replicas.iter().copied().map(WireBrokerId).collect();
    let partition = ReassignablePartition::default().with_replicas(Some(replicas));
    let topic = ReassignableTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default().with_topics(vec![topic]);
    let key = ApiKey::AlterPartitionReassignments;
    client.send(key, 0, &request).await;
    let response: AlterPartitionReassignmentsResponse = client.receive(key, 0).await;
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
}

/// The whole seconds until each of `topics` has `count` in-sync replicas.
async fn seconds_until_in_sync(node: &Node, topics: &[&str], count: usize) -> u64 {
    let (world, began) = (&node.runtime, node.runtime.mono());
    let is_in_sync = |topic: &&str| partition(node, topic).in_sync.len() == count;
    until(world, "the ISR grows", || topics.iter().all(is_in_sync)).await;
    (world.mono() - began).as_secs()
}

#[test]
fn the_leader_rate_is_shared_by_all_followers() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let mut client = fill(&world, "u", 1).await;
        configure(&mut client, (BROKER, "1"), LEADER_RATE, Some("100000")).await;
        reassign(&mut client, "u", &[1, 2, 3]).await;
        // 2 MB, less the burst of one second and the last step.
        assert_eq!(seconds_until_in_sync(&nodes[0], &["u"], 3).await, 18);
    });
}

#[test]
fn the_follower_rate_is_shared_by_all_leaders() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        fill(&world, "u", 1).await;
        let mut client = fill(&world, "v", 2).await;
        configure(&mut client, (BROKER, "3"), FOLLOWER_RATE, Some("100000")).await;
        reassign(&mut client, "u", &[1, 3]).await;
        reassign(&mut client, "v", &[2, 3]).await;
        assert_eq!(seconds_until_in_sync(&nodes[0], &["u", "v"], 2).await, 18);
    });
}

#[test]
fn a_replica_that_is_not_listed_is_not_throttled() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let nodes = three_with_topic(&world).await;
        let mut client = fill(&world, "u", 1).await;
        configure(&mut client, (TOPIC, "u"), LEADERS, Some("0:2,1:1")).await;
        configure(&mut client, (TOPIC, "u"), FOLLOWERS, Some("0:3")).await;
        for rate in [LEADER_RATE, FOLLOWER_RATE] {
            configure(&mut client, (BROKER, ""), rate, Some("1")).await;
        }
        reassign(&mut client, "u", &[1, 2]).await;
        assert_eq!(seconds_until_in_sync(&nodes[0], &["u"], 2).await, 0);
    });
}

#[test]
fn a_tiny_rate_makes_progress_and_delays_no_in_sync_replica_until_it_is_deleted() {
    for rate in [LEADER_RATE, FOLLOWER_RATE] {
        let world = TestRuntime::new(4);
        world.block_on(async {
            let nodes = three_with_topic(&world).await;
            let mut client = fill(&world, "u", 1).await;
            make_on(&world, &[1, 2], Some("2"), "live").await;
            for replicas in [LEADERS, FOLLOWERS] {
                configure(&mut client, (TOPIC, "live"), replicas, Some("*")).await;
            }
            configure(&mut client, (BROKER, ""), rate, Some("500")).await;
            reassign(&mut client, "u", &[1, 2]).await;
            let batch = batch_of(&[&"x".repeat(9_900)]);
            for _ in 0..50 {
                let produced = client.produce("live", &batch);
                let produced = timeout(&world, Duration::from_millis(50), produced).await;
                assert_eq!(produced.expect("it is not delayed").error_code, 0);
                world.sleep(Duration::from_secs(1)).await;
            }
            // One batch at once, and one every 20 seconds.
            assert_eq!(log_end(&nodes[1], "u"), 3, "{rate}");
            configure(&mut client, (BROKER, ""), rate, None).await;
            assert_eq!(seconds_until_in_sync(&nodes[0], &["u"], 2).await, 0);
        });
    }
}

#[test]
fn both_rates_count_compressed_bytes() {
    for rate in [LEADER_RATE, FOLLOWER_RATE] {
        let world = TestRuntime::new(5);
        world.block_on(async {
            let nodes = three_with_topic(&world).await;
            let mut client = fill(&world, "u", 1).await;
            configure(&mut client, (BROKER, ""), "peer.compression", Some("lz4")).await;
            configure(&mut client, (BROKER, ""), rate, Some("2000")).await;
            reassign(&mut client, "u", &[1, 2]).await;
            // A batch shrinks to about 150 bytes. Uncompressed, they would take 500 s.
            let seconds = seconds_until_in_sync(&nodes[0], &["u"], 2).await;
            assert!((4..10).contains(&seconds), "{rate}: {seconds} s");
        });
    }
}
