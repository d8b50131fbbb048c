//! Default limits keep what a push link has not sent, and its backlog does not fill the volume.

use std::time::Duration;

use highwater_protocol_admin::health::AcknowledgeLosses;
use highwater_protocol_admin::links::AddLink;
use highwater_protocol_kafka::batch::{self, WireBatch};
use highwater_protocol_mqtt::{Packet, Publish, Sender, Version};
use highwater_testbed::{KafkaClient, MqttClient, TestRuntime, message};
use highwater_types::{LinkDefinition, LinkDirection, LinkLogin, NamePatterns};

use super::push::{HUB, MESSAGES, Node, SITE};
use crate::support::batch_of;
use crate::support::quotas::{TOPIC, configure};

const DAY_MS: i64 = 24 * 3_600_000;
const MIB: u64 = 1 << 20;
const KAFKA_STORAGE_ERROR: i16 = 56;
const CHECKS: (&str, &str) = ("log.retention.check.interval.ms", "1000");

/// A site that pushes all topics but `local` to a hub that it cannot reach.
async fn start(runtime: &TestRuntime, settings: &[(&str, &str)]) -> (Node, Node) {
    start_link(runtime, settings, false).await
}

async fn start_link(
    runtime: &TestRuntime,
    settings: &[(&str, &str)],
    drops_oldest: bool,
) -> (Node, Node) {
    let site = Node::start(runtime, SITE, settings).await;
    let hub = Node::start(&runtime.machine(HUB), HUB, &[]).await;
    let definition = LinkDefinition {
        name: "up".to_owned(),
        bootstrap: vec![format!("10.0.0.{HUB}:9092")],
        topics: NamePatterns::parse("*,!local"),
        direction: LinkDirection::Push {
            prefix: String::new(),
            codec: 0,
            drops_oldest,
            down: Vec::new(),
        },
        bytes_per_s_max: None,
        login: LinkLogin::default(),
    };
    let replaces = false;
    let added = site.admin(AddLink {
        definition,
        replaces,
    });
    added.await.expect("the link is valid");
    runtime.sim_net().block(SITE, HUB);
    (site, hub)
}

async fn reconnect(runtime: &TestRuntime) {
    runtime.sim_net().unblock(SITE, HUB);
    runtime.sleep(Duration::from_secs(90)).await;
}

/// The number of offsets of `topic` that `node` has not deleted.
fn stored_count(node: &Node, topic: &str) -> u64 {
    let catalog = node.broker.catalog();
    let partitions = catalog
        .named(topic)
        .into_iter()
        .flat_map(|it| it.online_partitions());
    partitions
        .map(|it| it.offsets().end.since(it.offsets().start))
        .sum()
}

fn health_codes(node: &Node) -> Vec<String> {
    let report = node.broker.server().health();
    let codes = report.reasons.iter().map(|it| it.code.to_string());
    codes.filter(|it| it.starts_with("link_")).collect()
}

#[test]
fn the_budget_waits_for_a_link_unless_the_operator_has_set_it_or_the_link_drops() {
    for (settings, drops_oldest, is_whole) in [
        (&[][..], false, true),
        (&[("mqtt.retention.bytes", "1048576")], false, false),
        (&[], true, false),
    ] {
        let runtime = TestRuntime::new(1);
        runtime.set_volume_bytes(4 * MIB);
        runtime.block_on(async {
            let (site, hub) = start_link(&runtime, settings, drops_oldest).await;
            let mut device = site.mqtt_client().await;
            for _ in 0..300 {
                let payload = [0; 10_000].map(|_| runtime.draw("payload") as u8);
                let publish = Publish {
                    payload: &payload,
                    ..message("camera", 1, 1)
                };
                device.send(Packet::Publish(publish)).await;
                assert_eq!(device.next().await, "PUBACK 1 00");
                runtime.sleep(Duration::from_millis(50)).await;
            }
            reconnect(&runtime).await;
            assert_eq!(stored_count(&hub, MESSAGES) == 300, is_whole);
            assert_eq!(health_codes(&site) == ["link_missed_records"], !is_whole);
            assert!(
                stored_count(&site, MESSAGES) < 110,
                "the budget applies again"
            );
        });
    }
}

#[test]
fn the_age_limit_waits_for_a_link_unless_the_operator_has_set_it() {
    for (setting, expected) in [(CHECKS, &["a"][..]), (("log.retention.hours", "168"), &[])] {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let steps = ("testing.clock.steps.are.uptime", "true");
            let settings =
                Vec::from_iter(std::collections::BTreeMap::from([CHECKS, steps, setting]));
            let (mut site, mut hub) = start(&runtime, &settings).await;
            site.produce(&["a"]).await;
            runtime.step_wall_ms(8 * DAY_MS);
            runtime.sleep(Duration::from_secs(10)).await;
            assert_eq!(stored_count(&site, "t"), expected.len() as u64);
            hub.client.auto_create("t").await;
            reconnect(&runtime).await;
            assert_eq!(hub.values().await, expected);
            assert_eq!(stored_count(&site, "t"), 0);
        });
    }
}

#[test]
fn a_loss_stays_in_health_until_it_is_acknowledged() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[CHECKS, ("log.retention.ms", "5000")]).await;
        hub.client.auto_create("t").await;
        let acknowledged = async |site: &Node| {
            let reasons = site.admin(AcknowledgeLosses {}).await.expect("it commits");
            Vec::from_iter(reasons.into_iter().map(|it| it.message))
        };
        reconnect(&runtime).await;
        for values in [&["a", "b"][..], &["c"]] {
            runtime.sim_net().block(SITE, HUB);
            runtime.sleep(Duration::from_secs(60)).await;
            site.client = KafkaClient::connect(&runtime, &site.broker.kafka_address()).await;
            site.produce(values).await;
            runtime.sleep(Duration::from_secs(60)).await;
            reconnect(&runtime).await;
            runtime.sleep(Duration::from_secs(4_000)).await;
            assert_eq!(health_codes(&site), ["link_missed_records"]);
            let expected = format!("The link up has missed {} offset", values.len());
            let messages = acknowledged(&site).await;
            assert!(messages[0].starts_with(&expected), "{messages:?}");
            assert_eq!(health_codes(&site), [""; 0]);
            assert_eq!(acknowledged(&site).await, [""; 0]);
        }
    });
}

#[test]
fn a_removed_link_keeps_nothing() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let steps = ("testing.clock.steps.are.uptime", "true");
        let (mut site, _hub) = start(&runtime, &[CHECKS, steps]).await;
        site.produce(&["a"]).await;
        runtime.step_wall_ms(8 * DAY_MS);
        let name = "up".to_owned();
        let removed = site.admin(highwater_protocol_admin::links::RemoveLink { name });
        removed.await.expect("it exists");
        runtime.sleep(Duration::from_secs(10)).await;
        assert_eq!(stored_count(&site, "t"), 0);
    });
}

#[test]
fn a_tombstone_waits_for_a_link_and_is_then_removed() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let (mut site, mut hub) = start(&runtime, &[("log.cleaner.backoff.ms", "1000")]).await;
        site.client.auto_create("t").await;
        for (key, value) in [
            ("cleanup.policy", "compact"),
            ("delete.retention.ms", "1000"),
            ("max.compaction.lag.ms", "1000"),
        ] {
            configure(&mut site.client, (TOPIC, "t"), key, Some(value)).await;
        }
        let mut records = batch_of(&["1", "", "2"]).records;
        for (record, key) in records.iter_mut().zip(["gone", "gone", "kept"]) {
            record.key = Some(key.into());
            record.value.take_if(|it| it.is_empty());
        }
        for record in records {
            let produced = site.client.produce("t", &WireBatch::of(vec![record])).await;
            assert_eq!(produced.error_code, 0);
        }
        let tombstones = async |node: &mut Node| {
            let records = node.records("t").await;
            (
                records.len(),
                records.iter().filter(|it| it.value.is_none()).count(),
            )
        };
        runtime.sleep(Duration::from_secs(60)).await;
        assert_eq!(tombstones(&mut site).await, (2, 1));
        reconnect(&runtime).await;
        assert_eq!(tombstones(&mut hub).await, (2, 1));
        assert_eq!(tombstones(&mut site).await, (1, 0));
    });
}

#[test]
fn writers_wait_before_a_backlog_fills_the_volume_and_other_topics_continue() {
    fill_volume(("retention.ms", None));
}

#[test]
fn writers_also_wait_with_a_longer_retention_time() {
    fill_volume(("retention.ms", Some("2592000000")));
}

#[test]
fn writers_also_wait_on_a_compacted_topic() {
    fill_volume(("cleanup.policy", Some("compact")));
}

fn fill_volume((key, value): (&str, Option<&str>)) {
    let runtime = TestRuntime::new(1);
    runtime.set_volume_bytes(64 * MIB);
    runtime.sim_disk().set_free(64 * MIB);
    runtime.block_on(async {
        let (mut site, hub) = start(&runtime, &[]).await;
        site.client.auto_create("local").await;
        site.client.auto_create("t").await;
        configure(
            &mut site.client,
            (TOPIC, "t"),
            "segment.bytes",
            Some("1048576"),
        )
        .await;
        configure(&mut site.client, (TOPIC, "t"), key, value).await;
        // Compaction would remove all but one of the records.
        configure(
            &mut site.client,
            (TOPIC, "t"),
            "min.compaction.lag.ms",
            Some("3600000"),
        )
        .await;
        let mut records = batch_of(&[""]).records;
        records[0].key = Some("k".into());
        let noise = (0..25_000).flat_map(|_| runtime.draw("value").to_be_bytes());
        records[0].value = Some(noise.collect());
        let wire = batch::write(&WireBatch::of(records), batch::Codec::None).freeze();
        let (mut accepted, mut was_warned) = (0, false);
        let rejection = loop {
            site.client.send_batches("t", &[&[0]], &wire, -1).await;
            match site.client.produced().await.error_code {
                0 => accepted += 1,
                code => break code,
            }
            runtime.sleep(Duration::from_secs(1)).await;
            was_warned |= health_codes(&site).contains(&"link_backlog".to_owned());
        };
        assert_eq!((rejection, was_warned), (KAFKA_STORAGE_ERROR, true));
        assert!(accepted * 200_000 > 16 * MIB, "only {accepted} records fit");
        assert_eq!(health_codes(&site), ["link_down", "link_holds_writers"]);
        site.client.send_batches("local", &[&[0]], &wire, -1).await;
        assert_eq!(site.client.produced().await.error_code, 0);

        reconnect(&runtime).await;
        assert_eq!(stored_count(&hub, "t"), accepted);
        assert_eq!(health_codes(&site), [""; 0]);
        site.client.send_batches("t", &[&[0]], &wire, -1).await;
        assert_eq!(site.client.produced().await.error_code, 0);
    });
}

#[test]
fn all_held_back_publishers_are_disconnected_within_a_minute() {
    let runtime = TestRuntime::new(1);
    runtime.set_volume_bytes(64 * MIB);
    runtime.sim_disk().set_free(64 * MIB);
    runtime.block_on(async {
        let (site, _hub) = start(&runtime, &[]).await;
        let noise = Vec::from_iter((0..25_000).flat_map(|_| runtime.draw("value").to_be_bytes()));
        let publish = Publish {
            payload: &noise,
            ..message("camera", 1, 1)
        };
        let mut first = site.mqtt_client().await;
        while site.broker.link_backlog().held_back.is_empty() {
            first.send(Packet::Publish(publish)).await;
            assert_eq!(first.next().await, "PUBACK 1 00");
            runtime.sleep(Duration::from_secs(1)).await;
        }
        // Their packets are several times what the writer's queue takes.
        let mut devices = Vec::new();
        for _ in 0..50 {
            let connect = b"\x10\x0c\0\x04MQTT\x04\x02\0\0\0\0";
            let connect =
                Packet::decode(connect, Version::V311, Sender::Client).expect("it is valid");
            let mut device = MqttClient::open(&runtime, &site.broker.mqtt_address()).await;
            device.send(connect).await;
            assert_eq!(device.next().await, "CONNACK 00");
            device.send(Packet::Publish(publish)).await;
            devices.push(device);
        }
        runtime.sleep(Duration::from_secs(65)).await;
        for device in &mut devices {
            assert_eq!(device.next().await, "closed");
        }
    });
}
