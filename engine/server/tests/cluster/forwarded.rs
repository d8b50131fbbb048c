//! Forwarded Produce requests: batches stay in order even if the leader yields to other tasks between
//! them, and count against a quota once.

use highwater_protocol_kafka::message::messages::ProduceResponse;

use super::*;

#[test]
fn a_forwarded_batch_does_not_overtake_one_that_is_slow_to_decompress() {
    let world = TestRuntime::new(42);
    world.block_on(async {
        let _nodes = three_with_topic(&world).await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        let assignments = (0..3).map(|partition| {
            CreatableReplicaAssignment::default()
                .with_partition_index(partition)
                .with_broker_ids(vec![kafka_protocol::messages::BrokerId(2)])
        });
        let topic = CreatableTopic::default()
            .with_name(name("u"))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(assignments.collect())
            .with_configs(vec![min_config("1")]);
        create(&mut client, topic).await;
        let long = support::packed(&batch_of(&[&"x".repeat(5 << 20)]));
        let short = support::packed(&batch_of(&["a"]));
        for _ in 0..2 {
            client.send_batches("u", &[&[0, 1, 2]], &long, -1).await;
            client.send_batches("u", &[&[2]], &short, -1).await;
        }
        for offset in 0..4 {
            let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
            let last = response.responses[0].partition_responses.last();
            let last = last.expect("each has a batch for partition 2");
            assert_eq!((last.error_code, last.base_offset), (0, offset));
        }
    });
}

#[test]
fn a_forwarded_produce_request_counts_against_the_quota_on_the_receiving_broker_only() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let _nodes = three_with_topic(&world).await;
        make_on(&world, &[1], Some("1"), "u").await;
        let mut admin = KafkaClient::connect(&world, "10.0.0.3:9092").await;
        let (entity, key) = (("client-id", None), "producer_byte_rate");
        support::quotas::set_quota(&mut admin, entity, key, Some(1_000)).await;
        for address in ["10.0.0.2:9092", "10.0.0.1:9092"] {
            let mut client = KafkaClient::connect(&world, address).await;
            let batch = batch_of(&[&"x".repeat(15_400)]);
            client.send_batch("u", &batch, -1).await;
            let response: ProduceResponse = client.receive(ApiKey::Produce, 9).await;
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            // The burst is 10,000 bytes.
            assert_eq!(response.throttle_time_ms / 1000, 5, "{address}");
        }
    });
}

#[test]
fn a_broker_that_is_starting_does_not_judge_a_forwarded_batch_by_its_old_metadata() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        make_on(&world, &[2], Some("1"), "u").await;
        let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
        assert_eq!(client.produce("u", &batch_of(&["a"])).await.error_code, 0);
        // Without a quorum, broker 2 stays the leader, and cannot finish its start.
        let killed = nodes.drain(1..).map(|node| {
            drop(node.broker);
            node.runtime.kill()
        });
        let killed: Vec<TestRuntime> = killed.collect();
        wipe(&killed[0]);
        let _starting = begin(&killed[0], 2, 3);
        for _ in 0..10 {
            world.sleep(Duration::from_millis(100)).await;
            let response = client.produce("u", &batch_of(&["b"])).await;
            assert_eq!(response.error_code, 6, "NOT_LEADER_OR_FOLLOWER");
        }
    });
}
