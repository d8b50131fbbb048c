//! When MQTT's topics are created, and how the retention budget bounds them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_protocol_mqtt::{Packet, Publish, Sender, Version};
use highwater_testbed::{MqttClient, NodeConfig, TestCluster, TestRuntime, message};

const LISTENER: (&str, &str) = ("mqtt.listeners", "0.0.0.0:1883");
const BUDGET: (&str, &str) = ("mqtt.retention.bytes", "100000");
const PAUSE: Duration = Duration::from_secs(3);

/// Connects to broker 1 with a stored session.
async fn connect(cluster: &TestCluster, id: u8) -> MqttClient {
    let bytes = [&b"\x10\x0d\0\x04MQTT\x04\0\0\0\0\x01"[..], &[id]].concat();
    let packet = Packet::decode(&bytes, Version::V311, Sender::Client).expect("it is valid");
    let mut client = cluster.mqtt_client(1).await;
    client.send(packet).await;
    assert!(client.next().await.starts_with("CONNACK 00"));
    client
}

/// Publishes `count` messages that take about 1,000 bytes each in the log, and cannot be compressed.
async fn publish(runtime: &TestRuntime, client: &mut MqttClient, name: &str, count: usize) {
    for _ in 0..count {
        let payload = [0; 900].map(|_| runtime.draw("payload") as u8);
        client
            .send(Packet::Publish(Publish {
                payload: &payload,
                ..message(name, 1, 1)
            }))
            .await;
        assert_eq!(client.next().await, "PUBACK 1 00");
        runtime.sleep(Duration::from_millis(10)).await;
    }
    runtime.sleep(PAUSE).await;
}

fn log_bytes(cluster: &TestCluster, node: u8) -> u64 {
    let partition = cluster
        .broker(node)
        .server()
        .broker()
        .partition_by_name("mqtt.messages", 0);
    partition
        .expect("it has a replica")
        .with_log(|log| log.size())
}

#[test]
fn health_warns_only_of_matching_unread_messages_and_their_deletion_is_counted() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let cluster = TestCluster::start(&runtime, 1, &[LISTENER, BUDGET]).await;
        for (id, filter) in [(b'a', "cmd/a"), (b'b', "cmd/b"), (b'c', "cmd/c")] {
            let mut device = connect(&cluster, id).await;
            device.subscribe(&[filter], 1).await;
            device.disconnect().await;
        }
        let server = cluster.broker(1).server();
        let stats = server.mqtt_stats();
        let state = || {
            (
                server.health().is_ok(),
                stats.sessions_at_risk.load(Ordering::Relaxed),
                stats.unread_deleted.load(Ordering::Relaxed),
            )
        };
        let client = &mut connect(&cluster, b'p').await;
        publish(&runtime, client, "cmd/a", 3).await;
        publish(&runtime, client, "cmd/b", 2).await;
        publish(&runtime, client, "telemetry", 50).await;
        assert_eq!(state(), (true, 0, 0));

        publish(&runtime, client, "telemetry", 30).await;
        assert_eq!(state(), (false, 2, 0));

        assert_eq!(connect(&cluster, b'b').await.rest().await, ["cmd/b"; 2]);
        assert_eq!(state(), (false, 1, 0));

        publish(&runtime, client, "telemetry", 200).await;
        assert_eq!(state(), (false, 0, 3));
        assert_eq!(server.health().codes(), ["mqtt_unread_deleted"]);
    });
}

/// Starts three brokers, each with the volume size of its entry in `volumes`, and fills the log with 400 kB.
async fn fill_volumes(runtime: &TestRuntime, volumes: [u64; 3], down: Option<u8>) -> TestCluster {
    let machines = (1..).zip(volumes).map(|(node, bytes)| {
        let machine = runtime.machine(node);
        machine.set_volume_bytes(bytes);
        let settings = [
            LISTENER,
            ("default.replication.factor", "3"),
            ("min.insync.replicas", "2"),
        ];
        (machine, NodeConfig::member(node, 3, &settings))
    });
    let cluster = TestCluster::start_machines(runtime, machines).await;
    runtime.sleep(PAUSE).await;
    let client = &mut connect(&cluster, b'p').await;
    publish(runtime, client, "telemetry", 1).await;
    let _down = down.map(|node| cluster.broker(node).machine().kill());
    for _ in 0..8 {
        runtime.sleep(PAUSE).await;
        publish(runtime, client, "telemetry", 50).await;
    }
    cluster
}

/// A volume with a budget of 50 kB, and one that keeps everything.
const SMALL: u64 = 200_000;
const LARGE: u64 = 70 << 30;

#[test]
fn one_small_volume_deletes_nothing_and_its_broker_stops_replicating() {
    for small in 1..=3 {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let volumes = [1, 2, 3].map(|node| if node == small { SMALL } else { LARGE });
            let cluster = fill_volumes(&runtime, volumes, None).await;
            let large = cluster.broker(small % 3 + 1);
            let offsets = large
                .partition_by_name("mqtt.messages", 0)
                .unwrap()
                .offsets();
            assert_eq!((offsets.start.0, offsets.end.0), (0, 401));
            assert!(log_bytes(&cluster, small) < SMALL, "broker {small}");
            assert!(
                large
                    .server()
                    .health()
                    .codes()
                    .contains(&"volume_too_small")
            );

            // With a budget that fits, the replica returns.
            let budget = [(BUDGET.0.to_owned(), Some("50000".to_owned()))];
            let change = highwater_metadata::ConfigsChange::Replace(&budget);
            let controller = cluster
                .brokers()
                .iter()
                .find(|it| it.metadata().is_controller());
            let controller = controller.expect("all brokers are up").metadata();
            controller
                .alter_broker_configs(None, change, false)
                .await
                .unwrap();
            runtime.sleep(20 * PAUSE).await;
            // This volume is smaller than the reserves of a real one, so that warning remains.
            assert_eq!(large.server().health().codes(), ["retention_exceeds_disk"]);
        });
    }
}

#[test]
fn the_budget_of_a_majority_applies_also_while_one_of_them_is_down() {
    for down in [None, Some(3)] {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let cluster = fill_volumes(&runtime, [LARGE, SMALL, SMALL], down).await;
            let bytes = log_bytes(&cluster, 2);
            assert!((12_500..=50_000).contains(&bytes), "{bytes}, {down:?} down");
        });
    }
}

#[test]
fn an_explicit_retention_bytes_takes_a_topic_out_of_the_budget() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let cluster = TestCluster::start(
            &runtime,
            1,
            &[LISTENER, BUDGET, ("log.retention.bytes", "-1")],
        )
        .await;
        publish(
            &runtime,
            &mut connect(&cluster, b'p').await,
            "telemetry",
            200,
        )
        .await;
        assert!(log_bytes(&cluster, 1) > 180_000);
    });
}

#[test]
fn internal_topics_are_created_once_a_broker_with_a_listener_sees_enough_brokers() {
    let topics = |started: u8, setting| {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let config = |node| {
                NodeConfig::member(
                    node,
                    started,
                    &[setting, ("default.replication.factor", "3")],
                )
            };
            let cluster = TestCluster::start_nodes(&runtime, (1..=started).map(config)).await;
            runtime.sleep(PAUSE).await;
            let state = cluster.broker(1).server().broker().metadata().state();
            let mut all: Vec<_> = state
                .topics()
                .map(|it| format!("{} {}", it.name, it.partitions[0].replicas.len()))
                .collect();
            all.sort();
            all
        })
    };
    assert_eq!(
        topics(3, LISTENER),
        ["__mqtt_retained 3", "__mqtt_sessions 3"]
    );
    assert!(topics(2, LISTENER).is_empty());
    assert!(topics(3, ("listeners", "0.0.0.0:9092")).is_empty());
}

#[test]
fn presence_records_displace_no_message() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let cluster = TestCluster::start(
            &runtime,
            1,
            &[LISTENER, BUDGET, ("mqtt.presence.enable", "true")],
        )
        .await;
        publish(
            &runtime,
            &mut connect(&cluster, b'p').await,
            "telemetry",
            80,
        )
        .await;
        let start = |topic| {
            let catalog = cluster.broker(1).catalog();
            let partitions = catalog.named(topic).expect("it exists").online_partitions();
            partitions.map(|it| it.offsets().start.0).sum::<u64>()
        };
        for _ in 0..500 {
            connect(&cluster, b'x').await.disconnect().await;
            runtime.sleep(Duration::from_millis(20)).await;
        }
        runtime.sleep(2 * PAUSE).await;
        assert_eq!(start("mqtt.messages"), 0);
        assert!(start("__mqtt_presence") > 0);
    });
}

#[test]
fn a_subscriber_that_misses_deleted_presence_records_is_disconnected_and_then_learns_who_is_online()
{
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let settings = [LISTENER, BUDGET, ("mqtt.presence.enable", "true")];
        let cluster = TestCluster::start(&runtime, 1, &settings).await;
        let mut device = connect(&cluster, b'p').await;
        publish(&runtime, &mut device, "telemetry", 80).await;
        let mut reader = connect(&cluster, b'r').await;
        reader.subscribe(&["$presence/p"], 1).await;
        assert_eq!(reader.rest().await, ["$presence/p"]);
        reader.disconnect().await;
        for _ in 0..500 {
            connect(&cluster, b'x').await.disconnect().await;
        }
        runtime.sleep(2 * PAUSE).await;
        assert_eq!(
            connect(&cluster, b'r').await.rest().await,
            ["$presence/p", "closed"]
        );
        assert_eq!(connect(&cluster, b'r').await.rest().await, ["$presence/p"]);
    });
}
