//! An operator's drain and the drain before a stop: readiness, the rate of disconnects, and wills.

use highwater_protocol_mqtt::{Connect, Packet, Properties, QoS, Version, Will};
use highwater_testbed::MqttClient;

use super::grown::set;
use super::rebalance::{call_broker, removing};
use super::*;

const SETTINGS: &[(&str, &str)] = &[
    ("mqtt.listeners", "MQTT://0.0.0.0:1883"),
    ("mqtt.drain.clients.per.second", "2"),
];

/// Connects with a clean start and a will for the topic `will/ID`, and expects `connack`.
pub(super) async fn connect(world: &TestRuntime, node: u8, id: &str, connack: &str) -> MqttClient {
    let mut client = MqttClient::open(world, &format!("10.0.0.{node}:1883")).await;
    let topic = format!("will/{id}");
    let will = Will {
        qos: QoS::AtMostOnce,
        retain: false,
        properties: Properties::EMPTY,
        topic: &topic,
        payload: b"x",
    };
    client
        .send(Packet::Connect(Connect {
            version: Version::V5,
            is_bridge: false,
            clean_start: true,
            keep_alive_s: 0,
            properties: Properties::EMPTY,
            client_id: id,
            will: Some(will),
            username: None,
            password: None,
        }))
        .await;
    assert_eq!(client.next().await, connack);
    client
}

/// After `begin`, broker 3 must send `disconnect` to two clients per second, and only the client
/// that does not reconnect may have its will published.
async fn expect_move(world: &TestRuntime, disconnect: &str, begin: impl Future<Output = ()>) {
    let mut watcher = connect(world, 1, "watcher", "CONNACK 00").await;
    watcher.subscribe(&["will/#"], 0).await;
    let mut clients = Vec::new();
    for id in ["a", "b", "c", "d", "e", "lost"] {
        clients.push((id, connect(world, 3, id, "CONNACK 00").await));
    }
    let began = world.mono();
    begin.await;
    for (id, client) in &mut clients {
        assert_eq!(client.next().await, disconnect);
        if *id != "lost" {
            connect(world, 3, id, "CONNACK 88").await;
            *client = connect(world, 2, id, "CONNACK 00").await;
        }
    }
    let elapsed_ms = (world.mono() - began).as_millis();
    assert!((2_500..3_500).contains(&elapsed_ms), "{elapsed_ms} ms");
    assert_eq!(watcher.next().await, "nothing");
    world.sleep(Duration::from_secs(7)).await;
    assert_eq!(watcher.rest().await, ["will/lost"]);
}

async fn restart_third(world: &TestRuntime, cluster: &TestCluster) -> TestBroker {
    let machine = cluster.broker(3).machine().kill();
    let broker = TestBroker::spawn(&machine, NodeConfig::member(3, 3, SETTINGS)).await;
    world.sleep(Duration::from_secs(3)).await;
    broker.expect("it starts")
}

#[test]
fn an_operators_drain_moves_clients_and_lasts_across_a_restart_until_it_is_undone() {
    let world = TestRuntime::new(1);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 3, SETTINGS).await;
        let mut admin = cluster.kafka_client(1).await;
        expect_move(
            &world,
            "DISCONNECT 9c",
            set(&mut admin, "3", "broker.drained", "true"),
        )
        .await;
        let third = restart_third(&world, &cluster).await;
        assert_eq!(third.server().readiness().codes(), ["drained"]);
        assert!(third.server().health().is_ok());
        connect(&world, 3, "new", "CONNACK 88").await;
        set(&mut admin, "3", "broker.drained", "false").await;
        assert!(third.server().readiness().is_ok());
        connect(&world, 3, "new", "CONNACK 00").await;
    });
}

#[test]
fn the_drain_before_a_stop_moves_clients_and_ends_with_the_process() {
    let world = TestRuntime::new(2);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 3, SETTINGS).await;
        let server = cluster.broker(3).server().clone();
        let stop = async move { server.stop().await.expect("it stops cleanly") };
        expect_move(&world, "DISCONNECT 8b", async {
            cluster.broker(3).machine().spawn("stop", stop)
        })
        .await;
        let third = restart_third(&world, &cluster).await;
        assert!(third.server().readiness().is_ok());
        connect(&world, 3, "new", "CONNACK 00").await;
    });
}

#[test]
fn drained_brokers_serve_clients_if_no_other_broker_can() {
    let world = TestRuntime::new(3);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 3, SETTINGS).await;
        let mut admin = cluster.kafka_client(1).await;
        for node in ["1", "2", "3"] {
            set(&mut admin, node, "broker.drained", "true").await;
        }
        world.sleep(Duration::from_secs(5)).await;
        assert_eq!(
            cluster.broker(3).server().health().codes(),
            ["all_brokers_drained"]
        );
        assert_eq!(
            connect(&world, 3, "a", "CONNACK 00").await.next().await,
            "nothing"
        );
    });
}

#[test]
fn a_decommissioned_broker_is_removed_after_its_clients_have_moved() {
    let world = TestRuntime::new(4);
    world.block_on(async {
        let cluster = TestCluster::start(&world, 4, SETTINGS).await;
        let mut clients = Vec::new();
        for id in 0..60 {
            clients.push(connect(&world, 3, &id.to_string(), "CONNACK 00").await);
        }
        let first = cluster.broker(1).server().broker();
        call_broker(first, removing(&[3], None))
            .await
            .expect("it starts");
        for is_removed in [false, true] {
            world.sleep(Duration::from_secs(20)).await;
            assert_eq!(
                first.metadata().state().is_decommissioned(BrokerId(3)),
                is_removed
            );
        }
        assert_eq!(
            cluster.broker(3).server().readiness().codes()[0],
            "decommissioned"
        );
    });
}
