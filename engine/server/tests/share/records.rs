//! Which records of a log a share group gets.

use highwater_protocol_kafka::batch::{Codec, WireBatch, WireRecord};
use highwater_protocol_mqtt::{Packet, Sender, Version};
use highwater_testbed::{MqttClient, packed};

use super::*;
use crate::groups::transactions::Producer;

#[test]
fn the_first_start_offset_follows_the_setting_and_is_durable_before_the_first_response() {
    for (reset, start) in [("earliest", 0), ("by_duration:PT1H", 1), ("latest", 2)] {
        run(async |world| {
            let old = WireRecord::new(world.runtime.wall_ms() - 7_200_000, None, None);
            world.admin.produce("t", &WireBatch::of(vec![old])).await;
            world.write(1).await;
            let mut a = world.member("a").await;
            configure_group(&mut world.admin, "g", "auto.offset.reset", reset).await;
            assert_eq!(a.fetch(0).await.error, 0);
            world.lose_power().await;
            world.write(1).await;
            assert_eq!(
                world.member("b").await.take().await.acquired,
                [(start, 2, 1)]
            );
        });
    }
}

#[test]
fn the_start_offset_follows_the_log_start_offset() {
    use delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
    run(async |world| {
        world.write(5).await;
        let mut a = world.member("a").await;
        a.take().await;
        assert_eq!(a.acknowledge(&[(1, 4, RELEASE)]).await, 0);
        let partitions = vec![DeleteRecordsPartition::default().with_offset(3)];
        let topic = DeleteRecordsTopic::default()
            .with_name(name("t"))
            .with_partitions(partitions);
        let request = DeleteRecordsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(5_000);
        world.admin.send(ApiKey::DeleteRecords, 2, &request).await;
        world.admin.frame().await;
        assert_eq!(a.take().await.acquired, [(3, 4, 2)]);
        assert_eq!(a.acknowledge(&[(0, 0, ACCEPT)]).await, 0);
    });
}

#[test]
fn markers_are_never_acquired_and_aborted_records_not_at_read_committed() {
    for (level, before, after) in [
        ("read_committed", &[2][..], &[6][..]),
        ("read_uncommitted", &[0, 2, 4, 6], &[]),
    ] {
        run(async |world| {
            configure_group(&mut world.admin, "g", "isolation.level", level).await;
            let mut producer = Producer::init(&world.runtime, &world.broker.kafka_address()).await;
            for commits in [false, true, false] {
                assert_eq!(
                    (
                        producer.produce("t", "v").await,
                        producer.end(commits).await
                    ),
                    (0, 0)
                );
                world.pass(1).await;
            }
            assert_eq!(producer.produce("t", "open").await, 0);
            let mut a = world.member("a").await;
            a.request.max_records = 2;
            assert_eq!(a.drain().await, before);
            assert_eq!(producer.end(true).await, 0);
            assert_eq!(a.drain().await, after);
        });
    }
}

#[test]
fn offsets_that_compaction_has_removed_are_not_acquired() {
    run(async |world| {
        for (key, value) in [("cleanup.policy", "compact"), ("segment.ms", "1000")] {
            configure(&mut world.admin, (TOPIC, "t"), key, Some(value)).await;
        }
        for keys in ["a", "a x a y a", "a a", "a"] {
            let records = keys.split(' ').map(|key| {
                WireRecord::new(world.runtime.wall_ms(), Some(key.into()), Some("v".into()))
            });
            world
                .admin
                .produce("t", &WireBatch::of(records.collect()))
                .await;
        }
        world.pass(90).await;
        assert_eq!(world.member("a").await.drain().await, [2, 4, 8]);
    });
}

#[test]
fn a_huge_compressed_batch_is_delivered_once_and_compressed_also_from_a_packed_segment() {
    run(async |world| {
        configure(
            &mut world.admin,
            (TOPIC, "t"),
            "segment.bytes",
            Some("4000000"),
        )
        .await;
        let batch = packed(&batch_of(&[&*"x".repeat(300); 7_000]));
        for _ in 0..2 {
            world.admin.send_batches("t", &[&[0]], &batch, -1).await;
            assert_eq!(world.admin.produced().await.error_code, 0);
        }
        world.pass(5).await;
        let mut a = world.member("a").await;
        let first = a.take().await;
        assert_eq!(first.batches[0].header.codec(), Ok(Codec::Zstd));
        assert!(first.values.len() < 7_000);
        world.pass(120).await;
        assert_eq!(a.drain().await, Vec::from_iter(0..14_000));
        assert!(world.runtime.marked("fetch.encoded-blocks") > 0);
    });
}

#[test]
fn members_share_the_messages_of_mqtt_clients() {
    run(async |world| {
        let mut device = MqttClient::open(&world.runtime, &world.broker.mqtt_address()).await;
        let connect = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01d";
        device
            .send(Packet::decode(connect, Version::V311, Sender::Client).unwrap())
            .await;
        device.next().await;
        let mut members = Vec::new();
        for (offset, id) in (0..).zip(["a", "b"]) {
            device.publish("sensor", 1, 1).await;
            assert_eq!(device.next().await, "PUBACK 1 00");
            let mut member =
                ShareConsumer::from_earliest(world.connect().await, "g", id, "mqtt.messages").await;
            assert_eq!(member.take().await.acquired, [(offset, offset, 1)]);
            members.push(member);
        }
    });
}
