//! The records of a pull link: equal offsets, read-only topics, stops, and MQTT on a mirrored topic.

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_partition::{Acks, Partition};
use highwater_protocol_admin::links::RemoveLink;
use highwater_protocol_kafka::batch::{self, Fetched, WireHeader, attribute};
use highwater_protocol_mqtt::{Packet, Publish, Sender, Version};
use highwater_record::StagedBatch;
use highwater_testbed::{MqttClient, message};
use highwater_types::Offset;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DeleteRecordsRequest, DeleteTopicsRequest, EndTxnRequest,
    FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, TransactionalId,
};

use super::*;
use crate::support::share_admin::call;
use crate::support::{batch_of, name, packed};

const MESSAGES: &str = "mqtt.messages";
const THREE_REPLICAS: &[(&str, &str)] = &[("default.replication.factor", "3")];

fn replica(broker: &Broker, topic: &str) -> Arc<Partition> {
    broker
        .partition_by_name(topic, 0)
        .expect("it has a replica")
}

async fn leader_client(world: &World, topic: &str) -> KafkaClient {
    let metadata = world.cluster.kafka_client(1).await.metadata(topic).await;
    let leader = metadata.topics[0].partitions[0].leader_id.0;
    world.cluster.kafka_client(leader as u8).await
}

async fn produce(client: &mut KafkaClient, values: &[&str]) {
    client.auto_create("t").await;
    assert_eq!(client.produce("t", &batch_of(values)).await.error_code, 0);
}

/// Produces `value` to `t` in a transaction, which it then commits or aborts.
async fn transact(
    client: &mut KafkaClient,
    value: &str,
    commits: bool,
) -> PartitionProduceResponse {
    let id = TransactionalId("x".into());
    let find = FindCoordinatorRequest::default()
        .with_key(id.0.clone())
        .with_key_type(1);
    let init = InitProducerIdRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_transaction_timeout_ms(60_000);
    let producer = loop {
        call(client, 3, find.clone()).await;
        let response = call(client, 2, init.clone()).await;
        if response.error_code == 0 {
            break response;
        }
    };
    let topic = AddPartitionsToTxnTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(id.clone())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    call(client, 3, add).await;
    let mut batch =
        batch_of(&[value]).with_producer(producer.producer_id.0, producer.producer_epoch, 0);
    batch.header.attributes = attribute::TRANSACTIONAL;
    let partition = PartitionProduceData::default().with_records(Some(packed(&batch)));
    let topic = TopicProduceData::default()
        .with_name(name("t"))
        .with_partition_data(vec![partition]);
    let request = ProduceRequest::default()
        .with_transactional_id(Some(id.clone()))
        .with_acks(-1)
        .with_timeout_ms(5_000)
        .with_topic_data(vec![topic]);
    let mut produced = call(client, 9, request).await;
    let end = EndTxnRequest::default()
        .with_transactional_id(id)
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch)
        .with_committed(commits);
    assert_eq!(call(client, 3, end).await.error_code, 0);
    produced.responses.remove(0).partition_responses.remove(0)
}

async fn delete_records(client: &mut KafkaClient, offset: i64) -> i16 {
    let partition = DeleteRecordsPartition::default().with_offset(offset);
    let topic = DeleteRecordsTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
    call(client, 1, request.with_timeout_ms(5_000)).await.topics[0].partitions[0].error_code
}

/// The offsets and values that a consumer of `t` gets until it has reached the high watermark.
async fn consume(client: &mut KafkaClient, mut from: i64) -> Vec<(i64, Bytes)> {
    let mut all = Vec::new();
    loop {
        client.send_fetch("t", from, 0).await;
        let data = client.fetched().await;
        assert_eq!(data.error_code, 0);
        if from == data.high_watermark {
            return all;
        }
        let batches = batch::read(&data.records.unwrap_or_default()).expect("they are valid");
        let fetched = Fetched::new(0, 0, from).with_batches(batches, Vec::new());
        assert!(
            fetched.next_offset > from,
            "the consumer is stuck at {from}"
        );
        let records = fetched.records.into_iter();
        all.extend(records.map(|record| (record.offset, record.value.unwrap_or_default())));
        from = fetched.next_offset;
    }
}

async fn mqtt_client(runtime: &TestRuntime, address: &str, version: Version) -> MqttClient {
    let connect: &[u8] = match version {
        Version::V5 => b"\x10\x0e\0\x04MQTT\x05\x02\0\0\0\0\x015",
        _ => b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x013",
    };
    let mut client = MqttClient::open(runtime, address).await;
    client
        .send(Packet::decode(connect, version, Sender::Client).expect("it is valid"))
        .await;
    assert_eq!(client.next().await, "CONNACK 00");
    client
}

#[test]
fn every_replica_has_the_committed_records_at_their_offsets_also_after_a_gap_of_a_trillion() {
    const START: i64 = 1_000 << 30;
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 3, THREE_REPLICAS).await;
        world.there.auto_create("t").await;
        for _ in 0..500 {
            let (source, mut gap) = (replica(&world.source, "t"), StagedBatch::gap(1 << 31));
            source
                .append(&mut gap, None, Acks::None, runtime.wall_ms())
                .expect("it has space");
        }
        produce(&mut world.there, &["deleted", "a"]).await;
        assert_eq!(delete_records(&mut world.there, START + 1).await, 0);
        for (value, commits) in [("aborted", false), ("b", true)] {
            assert_eq!(
                transact(&mut world.there, value, commits).await.error_code,
                0
            );
        }
        world.add_link("t").await;
        world.settle().await;

        let consumed = consume(&mut leader_client(&world, "t").await, START + 1).await;
        assert_eq!(consumed, [(START + 1, "a".into()), (START + 4, "b".into())]);
        for broker in world.cluster.brokers() {
            let offsets = replica(broker, "t").offsets();
            assert_eq!(
                (offsets.start.wire(), offsets.end.wire()),
                (START + 1, START + 6)
            );
        }
        let status = world.partition_status().await;
        assert_eq!(
            (status.lag_records, status.lag_ms, status.missed_count),
            (Some(0), 0, 0)
        );
    });
}

#[test]
fn clients_cannot_change_a_mirrored_topic_until_its_link_ends() {
    let runtime = TestRuntime::new(2);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        produce(&mut world.there, &["a"]).await;
        world.add_link("t").await;
        let mut client = leader_client(&world, "t").await;
        let violation = ResponseError::PolicyViolation.code();

        let rejected = transact(&mut client, "own", false).await;
        assert_eq!(rejected.error_code, violation);
        assert!(
            rejected
                .error_message
                .is_some_and(|text| text.contains("highwater link promote old"))
        );
        assert_eq!(delete_records(&mut client, 1).await, violation);
        produce(&mut world.there, &["b"]).await;
        world.settle().await;
        let removed = world
            .admin(RemoveLink {
                name: "old".to_owned(),
            })
            .await;
        removed.expect("the link exists");
        produce(&mut world.there, &["too late"]).await;
        produce(&mut client, &["c"]).await;
        world.settle().await;
        assert_eq!(
            consume(&mut client, 0).await,
            [(0, "a".into()), (1, "b".into()), (2, "c".into())]
        );
    });
}

#[test]
fn deletions_follow_the_source_but_not_a_topic_that_was_created_again() {
    let runtime = TestRuntime::new(3);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[("link.deletion.delay.ms", "0")]).await;
        produce(&mut world.there, &["a", "b", "c"]).await;
        world.add_link("t").await;
        delete_records(&mut world.there, 1).await;
        world.settle().await;
        let request = DeleteTopicsRequest::default().with_topic_names(vec![name("t")]);
        call(&mut world.there, 5, request.with_timeout_ms(5_000)).await;
        world.settle().await;
        let problem = world
            .partition_status()
            .await
            .problem
            .expect("the topic is missing");
        assert!(!problem.needs_operator, "{problem:?}");

        produce(&mut world.there, &["w", "x", "y", "z"]).await;
        delete_records(&mut world.there, 3).await;
        world.settle().await;
        world.settle().await;
        let problem = world
            .partition_status()
            .await
            .problem
            .expect("it has stopped");
        assert!(
            problem.needs_operator && problem.message.contains("created again"),
            "{problem:?}"
        );
        let offsets = replica(world.cluster.broker(1), "t").offsets();
        assert_eq!((offsets.start, offsets.end), (Offset(1), Offset(3)));
    });
}

#[test]
fn a_source_that_returns_without_its_last_records_stops_the_partition() {
    let runtime = TestRuntime::new(4);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        produce(&mut world.there, &["a"]).await;
        world.add_link("t").await;
        let image = world.source.machine().sim_disk().image();
        produce(&mut world.there, &["lost"]).await;
        world.settle().await;
        let machine = world.source.machine().kill();
        world.settle().await;
        let status = world.partition_status().await;
        assert!(
            status.lag_ms >= 9_000 && status.lag_records == Some(0),
            "{status:?}"
        );

        machine.sim_disk().kill();
        machine.sim_disk().restore(image);
        world.source = start_source(&machine.kill()).await;
        produce(
            &mut KafkaClient::connect(&runtime, SOURCE.1).await,
            &["b", "c"],
        )
        .await;
        world.settle().await;
        let problem = world
            .partition_status()
            .await
            .problem
            .expect("it has stopped");
        assert!(problem.message.contains("from offset 1 on"), "{problem:?}");
        assert_eq!(
            replica(world.cluster.broker(1), "t").offsets().end,
            Offset(2)
        );
    });
}

#[test]
fn a_restored_source_that_reuses_offsets_in_the_same_leader_epoch_stops_the_partition() {
    let runtime = TestRuntime::new(7);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        produce(&mut world.there, &["a"]).await;
        world.add_link("t").await;
        let disk = || world.source.machine().sim_disk().image();
        // Both starts from this image lead the partition in the same epoch.
        for (image, values) in [(disk(), &["old"][..]), (disk(), &["new", "newer"])] {
            let machine = world.source.machine().kill();
            runtime.sim_net().block(SOURCE.0, 1);
            machine.sim_disk().kill();
            machine.sim_disk().restore(image);
            world.source = start_source(&machine.kill()).await;
            let mut client = KafkaClient::connect(world.source.machine(), SOURCE.1).await;
            produce(&mut client, values).await;
            runtime.sim_net().unblock(SOURCE.0, 1);
            runtime.sleep(std::time::Duration::from_secs(120)).await;
            let problem = world.partition_status().await.problem;
            let is_stopped = problem.is_some_and(|problem| problem.message.contains("has lost"));
            assert_eq!(is_stopped, values.len() == 2);
        }
        let consumed = consume(&mut leader_client(&world, "t").await, 0).await;
        assert_eq!(consumed, [(0, "a".into()), (1, "old".into())]);
        assert!(matches!(world.promote().await, Promotion::Rejected { .. }));
    });
}

#[test]
fn mqtt_clients_read_a_mirrored_topic_and_publish_after_its_promotion() {
    let runtime = TestRuntime::new(5);
    runtime.block_on(async {
        let settings = [MQTT, ("mqtt.mapping.rules", "own/# -> own")];
        let world = World::start(&runtime, 1, &settings).await;
        let mut publisher = mqtt_client(&runtime, "10.0.0.9:1883", Version::V311).await;
        let retained = Publish {
            retain: true,
            ..message("a/retained", 1, 1)
        };
        publisher.send(Packet::Publish(retained)).await;
        assert_eq!(publisher.next().await, "PUBACK 1 00");
        world.add_link(MESSAGES).await;

        let mut client = mqtt_client(&runtime, "10.0.0.1:1883", Version::V5).await;
        client.subscribe(&["a/#"], 1).await;
        assert_eq!(client.next().await, "a/retained");
        publisher.publish("a/live", 1, 2).await;
        assert_eq!(client.next().await, "a/live");
        assert_eq!(client.last_packet()[0], 0x32, "it has QoS 1");
        for (topic, response) in [("b", "PUBACK 1 83"), ("own/b", "PUBACK 1 00")] {
            client.publish(topic, 1, 1).await;
            assert_eq!(client.next().await, response);
        }
        let mut old_client = mqtt_client(&runtime, "10.0.0.1:1883", Version::V311).await;
        old_client.publish("b", 1, 1).await;
        assert_eq!(old_client.next().await, "closed");

        assert!(matches!(world.promote().await, Promotion::Done { .. }));
        client.publish("a/promoted", 1, 1).await;
        assert_eq!(client.sorted().await, ["PUBACK 1 00", "a/promoted"]);
    });
}

#[test]
fn the_newest_retained_message_wins_whichever_mirrored_partition_is_copied_last() {
    let runtime = TestRuntime::new(6);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[MQTT]).await;
        world.there.auto_create(MESSAGES).await;
        world.add_link(MESSAGES).await;
        let now_ms = runtime.wall_ms();
        let records = [
            (1, "set", "new", 0),
            (1, "cleared", "", 0),
            (0, "set", "", 5),
            (0, "cleared", "old", 5),
        ];
        for (partition, key, value, age_ms) in records {
            let mut batch = batch_of(&[value]);
            let record = &mut batch.records[0];
            (record.key, record.timestamp) = (Some(key.into()), now_ms - age_ms);
            record.headers = vec![WireHeader {
                key: "mqtt.retain".into(),
                value: Some("1".into()),
            }];
            world
                .there
                .send_batches(MESSAGES, &[&[partition]], &packed(&batch), -1)
                .await;
            assert_eq!(world.there.produced().await.error_code, 0);
            world.settle().await;
        }
        let mut client = mqtt_client(&runtime, "10.0.0.1:1883", Version::V5).await;
        client.subscribe(&["+"], 1).await;
        assert_eq!(client.rest().await, ["set"]);
    });
}

#[test]
fn a_deletion_waits_for_an_hour_unless_the_disk_is_nearly_full() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        produce(&mut world.there, &["a", "b", "c"]).await;
        world.add_link("t").await;
        let start = |world: &World| replica(world.cluster.broker(1), "t").offsets().start.0;
        assert_eq!(delete_records(&mut world.there, 1).await, 0);
        runtime.sleep(Duration::from_secs(3_590)).await;
        assert_eq!(start(&world), 0);
        runtime.sleep(Duration::from_secs(30)).await;
        assert_eq!(start(&world), 1);

        let mut there = KafkaClient::connect(&runtime, SOURCE.1).await;
        assert_eq!(delete_records(&mut there, 2).await, 0);
        let machine = world.cluster.broker(1).machine();
        let reserve = machine
            .disk()
            .volume()
            .reserved_bytes(highwater_runtime::WriteClass::Optional);
        machine.sim_disk().set_free(reserve - 1);
        world.settle().await;
        assert_eq!(start(&world), 2);
    });
}

#[test]
fn the_copied_retention_deletes_nothing_until_the_promotion() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let checks = ("log.retention.check.interval.ms", "1000");
        let mut world = World::start(&runtime, 1, &[checks]).await;
        produce(&mut world.there, &["a"]).await;
        // The source applies it only at its next check, in five minutes.
        let topic = (crate::support::quotas::TOPIC, "t");
        crate::support::quotas::configure(&mut world.there, topic, "retention.ms", Some("1000"))
            .await;
        world.add_link("t").await;
        let start = |world: &World| replica(world.cluster.broker(1), "t").offsets().start.0;
        assert_eq!(start(&world), 0);
        assert!(matches!(world.promote().await, Promotion::Done { .. }));
        world.settle().await;
        assert_eq!(start(&world), 1);
    });
}
