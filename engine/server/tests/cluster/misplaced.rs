//! An operator puts one partition's directory in the place of another's. Its records are never
//! served as the other partition's, and no other replica is truncated to match it.

use highwater_log::{Log, LogConfig};
use highwater_protocol_kafka::batch::{self, Codec};
use highwater_types::{TopicId, TopicPartition};

use super::*;

/// Stops all brokers, lets `misplace` change the disk of broker 1, which leads `u-0`, and starts
/// broker 1 well before the other replica.
fn records_survive(misplace: impl Fn(&TestRuntime)) {
    records_survive_with("1", misplace);
}

/// Like [`records_survive`], with `min_isr` as `min.insync.replicas`.
fn records_survive_with(min_isr: &'static str, misplace: impl Fn(&TestRuntime)) {
    for is_clean in [true, false] {
        let world = TestRuntime::new(43);
        world.block_on(async {
            let nodes = three_with_topic(&world).await;
            fill(&world, min_isr).await;
            let mut machines = Vec::new();
            // Broker 1 stops last, so that it cannot hand over its leaderships.
            for node in nodes.into_iter().rev() {
                if is_clean && machines.len() == 2 {
                    node.broker.stop().await.expect("it stops cleanly");
                }
                drop(node.broker);
                machines.insert(0, node.runtime.kill());
            }
            misplace(&machines[0]);

            let early = [begin(&machines[0], 1, 3), begin(&machines[2], 3, 3)];
            world.sleep(Duration::from_secs(5)).await;
            let runtime = machines[1].clone();
            let broker = begin(&runtime, 2, 3).await.expect("it starts");
            let second = Node { runtime, broker };
            until(&world, "both are in sync", || {
                let known = partition(&second, "u");
                known.leader.is_some() && known.in_sync.len() == 2
            })
            .await;
            second.broker.stop().await.expect("it stops cleanly");
            world.sleep(Duration::from_secs(5)).await;
            let mut client = KafkaClient::connect(&world, "10.0.0.1:9092").await;
            let read = client.read("u", 0).await;
            assert_eq!(read, [(0, "a".to_owned())], "clean stop: {is_clean}");
            drop(early);
        });
    }
}

/// Creates `u` with two partitions on brokers 1 and 2. Their logs have the same size and offsets.
async fn fill(world: &TestRuntime, min_isr: &'static str) {
    let on_both = |index| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids([1, 2].map(kafka_protocol::messages::BrokerId).to_vec())
    };
    let topic = CreatableTopic::default()
        .with_name(name("u"))
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![on_both(0), on_both(1)])
        .with_configs(vec![min_config(min_isr)]);
    let mut client = KafkaClient::connect(world, "10.0.0.1:9092").await;
    create(&mut client, topic).await;
    for (index, value) in [(0, "a"), (1, "b")] {
        let records = batch::write(&batch_of(&[value]), Codec::None).freeze();
        client.send_batches("u", &[&[index]], &records, -1).await;
        assert_eq!(client.produced().await.error_code, 0);
    }
    // Wait until a checkpoint covers the records.
    world.sleep(LIMIT).await;
}

fn swap(machine: &TestRuntime, one: &str, other: &str) {
    for (from, to) in [(one, "aside"), (other, one), ("aside", other)] {
        machine.disk().rename(from, to).expect("it is there");
    }
}

#[test]
fn directories_of_two_partitions_are_swapped() {
    records_survive(|machine| swap(machine, "u-0", "u-1"));
}

#[test]
fn directories_of_two_topics_are_swapped() {
    records_survive(|machine| swap(machine, "u-0", "t-0"));
}

#[test]
fn a_directory_is_replaced_by_that_of_an_unknown_topic() {
    records_survive(|machine| {
        let name = TopicPartition {
            topic: "unknown".into(),
            partition: 0,
        };
        let config = LogConfig::default();
        drop(Log::create(machine, None, &name, TopicId([9; 16]), config, 0).expect("space"));
        swap(machine, "u-0", "unknown-0");
    });
}

#[test]
fn a_directory_is_deleted_together_with_the_checkpoints_that_list_it() {
    // Only a comparison of logs shows this loss, and that needs two of them (ADR 17).
    records_survive_with("2", |machine| {
        let disk = machine.disk();
        disk.remove_dir("u-0").expect("it is there");
        disk.remove("checkpoint").expect("it is there");
        // This file does not exist if the first checkpoint covered all records.
        let _ = disk.remove("checkpoint.previous");
    });
}

#[test]
fn a_partition_that_is_created_below_min_isr_survives_the_loss_of_its_only_log() {
    let world = TestRuntime::new(43);
    world.block_on(async {
        let mut nodes = three_with_topic(&world).await;
        let third = nodes.pop().expect("three nodes").runtime.kill();
        world.sleep(LIMIT).await;
        let assignment = CreatableReplicaAssignment::default()
            .with_broker_ids([2, 3].map(kafka_protocol::messages::BrokerId).to_vec());
        let topic = CreatableTopic::default()
            .with_name(name("u"))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![assignment])
            .with_configs(vec![min_config("2")]);
        create(
            &mut KafkaClient::connect(&world, "10.0.0.1:9092").await,
            topic,
        )
        .await;
        world.sleep(LIMIT).await;
        assert_eq!(partition(&nodes[0], "u").in_sync.len(), 1);

        let second = nodes.pop().expect("two nodes").runtime.kill();
        assert!(second.sim_disk().make_unreadable("u-0/0.msg", 0, 512));
        let _started = [begin(&second, 2, 3), begin(&third, 3, 3)];
        world.sleep(LIMIT).await;
        until(&world, "both are in sync", || {
            partition(&nodes[0], "u").in_sync.len() == 2
        })
        .await;
    });
}
