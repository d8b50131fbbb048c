//! What a pull link from another Highwater copies besides records.

use std::time::Duration;

use highwater_protocol_admin::links::Promotion;
use highwater_protocol_mqtt::{Packet, Publish};
use highwater_testbed::{MqttClient, TestRuntime, message};
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

use super::mirror::{delete, mqtt_client, produce};
use super::push::MESSAGES;
use super::{MQTT, World};
use crate::support::share::configure_group;
use crate::support::share_admin::{self, call};
use crate::support::{KafkaClient, name};

const THERE: &str = "10.0.0.9:1883";
const HERE: &str = "10.0.0.1:1883";

/// Sets the retained message of `topic`, or clears it.
async fn retain(client: &mut MqttClient, topic: &str, payload: &[u8]) {
    let retained = Publish {
        retain: true,
        payload,
        ..message(topic, 1, 1)
    };
    client.send(Packet::Publish(retained)).await;
    assert_eq!(client.next().await, "PUBACK 1 00");
}

async fn delete_messages(client: &mut KafkaClient) {
    let partitions = [0, 1].map(|index| {
        let partition = DeleteRecordsPartition::default();
        partition.with_partition_index(index).with_offset(-1)
    });
    let topic = DeleteRecordsTopic::default()
        .with_name(name(MESSAGES))
        .with_partitions(partitions.into());
    let request = DeleteRecordsRequest::default().with_topics(vec![topic]);
    let response = call(client, 1, request.with_timeout_ms(5_000)).await;
    assert!(
        response.topics[0]
            .partitions
            .iter()
            .all(|it| it.error_code == 0)
    );
}

async fn starts(client: &mut KafkaClient) -> Vec<i64> {
    let offsets = share_admin::offsets(client, None)
        .await
        .expect("it is loaded");
    offsets.into_iter().map(|(start, _)| start).collect()
}

async fn retained_names(runtime: &TestRuntime) -> Vec<String> {
    let mut subscriber = mqtt_client(runtime, HERE).await;
    subscriber.subscribe(&["state/#"], 0).await;
    subscriber.sorted().await
}

#[test]
fn retained_messages_that_are_older_than_the_log_are_copied() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[MQTT]).await;
        let mut publisher = mqtt_client(&runtime, THERE).await;
        let mut names = Vec::from_iter((100..200).map(|number| format!("state/{number}")));
        for name in &names {
            retain(&mut publisher, name, b"old").await;
        }
        world.settle().await;
        delete_messages(&mut world.there).await;
        retain(&mut publisher, &names.remove(0), b"").await;
        world.add_link(MESSAGES).await;
        world.settle().await;
        assert_eq!(retained_names(&runtime).await, names);

        // The records of these changes are deleted before the link can copy them.
        runtime.sim_net().block(9, 1);
        runtime.sleep(Duration::from_secs(60)).await;
        let mut publisher = mqtt_client(world.source.machine(), THERE).await;
        retain(&mut publisher, &names.remove(0), b"").await;
        names.push("state/new".to_owned());
        retain(&mut publisher, "state/new", b"new").await;
        world.settle().await;
        let mut there = KafkaClient::connect(world.source.machine(), super::SOURCE.1).await;
        delete_messages(&mut there).await;
        runtime.sim_net().unblock(9, 1);
        runtime.sleep(Duration::from_secs(90)).await;
        assert!(matches!(world.promote().await, Promotion::Done { .. }));
        assert_eq!(retained_names(&runtime).await, names);
    });
}

#[test]
fn the_pattern_for_all_topics_leaves_the_local_devices_alone() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[MQTT]).await;
        produce(&mut world.there, "t", &["a"]).await;
        retain(&mut mqtt_client(&runtime, THERE).await, "cmd/old", b"open").await;
        let mut device = mqtt_client(&runtime, HERE).await;
        device.subscribe(&["cmd/#"], 0).await;

        world.add_link("*").await;
        device.publish("cmd/own", 0, 0).await;
        assert_eq!(device.rest().await, ["cmd/own"]);
        assert_eq!(world.problems().await, [(MESSAGES.to_owned(), false)]);
        let left_out = world.left_out().await;
        assert!(
            left_out[0].starts_with("records: mqtt.messages "),
            "{left_out:?}"
        );
        world.add_link("*,!mqtt.messages").await;
        assert_eq!(
            (world.problems().await, world.left_out().await),
            (vec![], vec![])
        );
    });
}

#[test]
fn a_share_group_follows_its_source_also_when_that_removes_something() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[]).await;
        let (group, key) = (share_admin::group(), "share.isolation.level");
        produce(&mut world.there, "t", &["a", "b", "c"]).await;
        assert_eq!(world.there.commit("other", "t", 1).await, 0);
        assert_eq!(share_admin::alter(&mut world.there, "t", 2).await, 0);
        configure_group(
            &mut world.there,
            &group,
            "isolation.level",
            "read_committed",
        )
        .await;
        world.put_link("t", "other").await.unwrap();
        world.settle().await;
        let left_out = world.left_out().await;
        assert!(left_out[0].starts_with("share groups: "), "{left_out:?}");

        world.put_link("t", "*").await.unwrap();
        let mut here = world.cluster.kafka_client(1).await;
        for start in [2, 1, 3] {
            assert_eq!(share_admin::alter(&mut world.there, "t", start).await, 0);
            world.settle().await;
            assert_eq!(starts(&mut here).await, [start]);
        }
        let state = world.cluster.broker(1).server().broker().metadata().state();
        assert_eq!(state.group_configs(&group)[key], "read_committed");
        assert_eq!(share_admin::delete_offsets(&mut world.there, "t").await, 0);
        world.settle().await;
        assert_eq!(starts(&mut here).await, [0; 0]);
    });
}

#[test]
fn retained_messages_that_have_outlived_their_topic_are_those_of_the_source() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut world = World::start(&runtime, 1, &[MQTT]).await;
        let mut here = world.cluster.kafka_client(1).await;
        for (address, names) in [
            (THERE, ["state/both", "state/there"]),
            (HERE, ["state/both", "state/here"]),
        ] {
            let mut publisher = mqtt_client(&runtime, address).await;
            for name in names {
                retain(&mut publisher, name, address.as_bytes()).await;
            }
        }
        world.settle().await;
        delete(&mut here, MESSAGES).await;
        delete(&mut world.there, MESSAGES).await;
        retain(&mut mqtt_client(&runtime, THERE).await, "state/new", b"new").await;
        world.add_link(MESSAGES).await;
        world.settle().await;
        assert!(matches!(world.promote().await, Promotion::Done { .. }));
        assert_eq!(
            retained_names(&runtime).await,
            ["state/both", "state/new", "state/there"]
        );
        let mut subscriber = mqtt_client(&runtime, HERE).await;
        subscriber.subscribe(&["state/both"], 0).await;
        subscriber.next().await;
        assert!(subscriber.last_packet().ends_with(THERE.as_bytes()));
    });
}

#[test]
fn a_cluster_without_an_mqtt_listener_can_promote_the_mqtt_topic() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let world = World::start(&runtime, 1, &[]).await;
        retain(&mut mqtt_client(&runtime, THERE).await, "state/a", b"on").await;
        world.add_link(MESSAGES).await;
        let promotion = world.promote().await;
        assert!(matches!(promotion, Promotion::Done { .. }), "{promotion:?}");
    });
}
