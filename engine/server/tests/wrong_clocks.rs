//! Records that a broker stamps age by the time that passes, whatever its clock shows (ADR 52).

use std::time::Duration;

use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, Sender, Version};
use highwater_testbed::{MqttClient, NodeConfig, TestBroker, TestCluster, TestRuntime, message};

pub(crate) const DAY_MS: i64 = 24 * 3_600_000;
pub(crate) const SETTLE: Duration = Duration::from_secs(10);
const RETENTION: Duration = Duration::from_secs(200);
const SETTINGS: &[(&str, &str)] = &[
    ("mqtt.listeners", "0.0.0.0:1883"),
    ("log.retention.ms", "200000"),
    ("log.roll.ms", "20000"),
    ("log.retention.check.interval.ms", "1000"),
];

/// Connects with MQTT 5 and a session that never expires.
pub(crate) async fn connect(world: &TestRuntime, broker: &TestBroker, id: u8) -> MqttClient {
    let bytes = [
        &b"\x10\x13\0\x04MQTT\x05\0\0\0\x05\x11\xff\xff\xff\xff\0\x01"[..],
        &[id],
    ]
    .concat();
    let packet = Packet::decode(&bytes, Version::V5, Sender::Client).expect("it is valid");
    let mut client = MqttClient::open(world, &broker.mqtt_address()).await;
    client.send(packet).await;
    assert!(client.next().await.starts_with("CONNACK 00"));
    client
}

pub(crate) async fn subscribe_and_leave(world: &TestRuntime, broker: &TestBroker) {
    let mut device = connect(world, broker, b'd').await;
    device.subscribe(&["#"], 1).await;
    device.disconnect().await;
}

/// Publishes a message to `name` that expires after `seconds`.
pub(crate) async fn publish(world: &TestRuntime, broker: &TestBroker, name: &str, seconds: u32) {
    let mut properties = bytes::BytesMut::new();
    Property::MessageExpiryInterval(seconds).encode(&mut properties);
    let mut client = connect(world, broker, b'p').await;
    let publish = Publish {
        properties: Properties::from_encoded(&properties),
        ..message(name, 1, 1)
    };
    client.send(Packet::Publish(publish)).await;
    assert!(client.next().await.starts_with("PUBACK 1"));
    client.disconnect().await;
}

async fn waiting(world: &TestRuntime, broker: &TestBroker) -> Vec<String> {
    connect(world, broker, b'd').await.sorted().await
}

pub(crate) fn stored_count(broker: &TestBroker) -> u64 {
    let catalog = broker.catalog();
    let offsets = catalog
        .named("mqtt.messages")
        .unwrap()
        .online_partitions()
        .map(|it| it.offsets());
    offsets.map(|it| it.end.since(it.start)).sum()
}

async fn start(machine: &TestRuntime) -> TestBroker {
    TestBroker::spawn(machine, NodeConfig::single_node(SETTINGS))
        .await
        .unwrap()
}

#[test]
fn a_gateway_keeps_its_messages_for_the_retention_time_whichever_way_its_clock_was_wrong() {
    for (error_days, restarts) in [(-10, false), (-10, true), (1_095, false), (1_095, true)] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let machine = world.machine(1);
            machine.step_wall_ms(error_days * DAY_MS);
            let mut broker = start(&machine).await;
            subscribe_and_leave(&world, &broker).await;
            publish(&world, &broker, "kept", 3_600).await;
            publish(&world, &broker, "expired", 5).await;
            machine.step_wall_ms(-error_days * DAY_MS);
            world.sleep(SETTLE).await;
            if restarts {
                broker = start(&machine.kill()).await;
            }
            world.sleep(RETENTION - 3 * SETTLE).await;
            assert_eq!(
                waiting(&world, &broker).await,
                ["kept"],
                "{error_days} days"
            );
            world.sleep(6 * SETTLE).await;
            assert_eq!(
                stored_count(&broker),
                0,
                "{error_days} days, restarts: {restarts}"
            );
        });
    }
}

#[test]
fn a_gateway_that_restarts_twice_without_a_clock_keeps_the_messages_of_its_first_run() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let machine = world.machine(1);
        machine.step_wall_ms(-10 * DAY_MS);
        let broker = start(&machine).await;
        subscribe_and_leave(&world, &broker).await;
        world.sleep(RETENTION).await;
        publish(&world, &broker, "kept", 3_600).await;
        world.sleep(4 * SETTLE).await;
        machine.step_wall_ms(-240_000);
        let broker = start(&machine.kill()).await;
        machine.step_wall_ms(10 * DAY_MS + 240_000);
        world.sleep(SETTLE).await;
        assert_eq!(waiting(&world, &broker).await, ["kept"]);
    });
}

#[test]
fn a_broker_that_starts_with_a_wrong_clock_stamps_with_the_time_of_the_others() {
    for (error_days, is_one_down) in [(-10, false), (-10, true), (1_095, false)] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = TestCluster::start(&world, 3, SETTINGS).await;
            world.sleep(SETTLE).await;
            subscribe_and_leave(&world, cluster.broker(1)).await;
            let _down = is_one_down.then(|| cluster.broker(2).machine().kill());
            let machine = cluster.broker(3).machine().kill();
            machine.step_wall_ms(error_days * DAY_MS);
            let wrong = TestBroker::start(&machine, NodeConfig::member(3, 3, SETTINGS)).await;
            assert!(wrong.runtime().wall_ms().abs_diff(world.wall_ms()) < 1_000);
            world.sleep(SETTLE).await;
            publish(&world, &wrong, "kept", 60).await;
            world.sleep(SETTLE).await;
            assert_eq!(waiting(&world, cluster.broker(1)).await, ["kept"]);
        });
    }
}

#[test]
fn two_brokers_that_know_no_third_clock_lose_nothing_by_their_difference() {
    for error_days in [-10, 10] {
        let world = TestRuntime::new(1);
        world.block_on(async {
            let cluster = TestCluster::start(&world, 3, SETTINGS).await;
            world.sleep(SETTLE).await;
            subscribe_and_leave(&world, cluster.broker(1)).await;
            publish(&world, cluster.broker(1), "before", 3_600).await;
            let [first, _down, third] = [1, 2, 3].map(|node| cluster.broker(node).machine().kill());
            first.step_wall_ms(error_days * DAY_MS);
            let member =
                |machine, node| TestBroker::spawn(machine, NodeConfig::member(node, 3, SETTINGS));
            let (wrong, right) = (member(&first, 1), member(&third, 3));
            let (wrong, _right) = (wrong.await.unwrap(), right.await.unwrap());
            world.sleep(SETTLE).await;
            publish(&world, &wrong, "during", 3_600).await;
            let first = first.kill();
            first.step_wall_ms(-error_days * DAY_MS);
            let corrected = member(&first, 1).await.unwrap();
            world.sleep(SETTLE).await;
            assert_eq!(
                waiting(&world, &corrected).await,
                ["before", "during"],
                "{error_days} days"
            );
        });
    }
}

#[test]
fn a_clock_that_fell_behind_at_one_restart_and_is_corrected_at_the_next_expires_nothing() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let mut broker = start(&world.machine(1)).await;
        subscribe_and_leave(&world, &broker).await;
        for (days, name) in [(-10, "behind"), (10, "corrected")] {
            let machine = broker.machine().kill();
            machine.step_wall_ms(days * DAY_MS);
            broker = start(&machine).await;
            publish(&world, &broker, name, 3_600).await;
            world.sleep(SETTLE).await;
        }
        assert_eq!(waiting(&world, &broker).await, ["behind", "corrected"]);
    });
}
