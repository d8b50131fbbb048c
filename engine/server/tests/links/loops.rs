//! No ring of links and bridges delivers a message to a cluster twice.

use std::time::Duration;

use highwater_protocol_mqtt::{Packet, Publish};
use highwater_testbed::{TestRuntime, message};

use super::push::{MESSAGES, Node};

/// Starts a single node for each entry of `bridges`, from machine 1 on, and lets those connect.
async fn start(runtime: &TestRuntime, bridges: &[&str]) -> Vec<Node> {
    let mut nodes = Vec::new();
    for (number, bridges) in (1..).zip(bridges) {
        let settings = [("mqtt.bridges", *bridges)];
        nodes.push(Node::start(&runtime.machine(number), number, &settings).await);
    }
    runtime.sleep(Duration::from_secs(60)).await;
    nodes
}

/// Publishes to `name` at each node, and returns the keys that each one stores some time later.
async fn keys_after_publishes(
    runtime: &TestRuntime,
    nodes: &mut [Node],
    name: &str,
) -> Vec<String> {
    for (index, node) in nodes.iter_mut().enumerate() {
        let (mut publisher, name) = (node.mqtt_client().await, format!("{name}/{index}"));
        let retained = Publish {
            retain: index == 0,
            ..message(&name, 1, 1)
        };
        publisher.send(Packet::Publish(retained)).await;
        assert_eq!(publisher.next().await, "PUBACK 1 00");
    }
    runtime.sleep(Duration::from_secs(5)).await;
    let mut all = Vec::new();
    for node in nodes {
        let records = node.records(MESSAGES).await;
        let keys = records.iter().flat_map(|record| &record.key);
        let mut keys = Vec::from_iter(keys.map(|key| key.escape_ascii().to_string()));
        keys.sort();
        all.push(keys.join(" "));
    }
    all
}

#[test]
fn a_push_link_and_a_bridge_in_the_other_direction_deliver_a_command_once() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let mut nodes = start(&runtime, &["down mqtt://10.0.0.2:1883 in=cmd/#", ""]).await;
        nodes[0].push_to(2, 0).await;
        let keys = keys_after_publishes(&runtime, &mut nodes, "cmd").await;
        assert_eq!(keys, ["cmd/0 cmd/1"; 2]);
    });
}

#[test]
fn a_ring_of_bridges_in_either_direction_delivers_a_message_once() {
    for direction in ["out", "in"] {
        let runtime = TestRuntime::new(1);
        runtime.block_on(async {
            let bridges =
                [2, 3, 1].map(|to| format!("next mqtt://10.0.0.{to}:1883 {direction}=a/#"));
            let mut nodes = start(&runtime, &bridges.each_ref().map(String::as_str)).await;
            let keys = keys_after_publishes(&runtime, &mut nodes, "a").await;
            assert_eq!(keys, ["a/0 a/1 a/2"; 3], "{direction}");
        });
    }
}

#[test]
fn a_ring_of_a_link_and_two_bridges_with_prefixes_delivers_a_message_once() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let bridges = [
            "back mqtt://10.0.0.3:1883 in=# remote.prefix=x/",
            "next mqtt://10.0.0.3:1883 out=# remote.prefix=x/",
            "",
        ];
        let mut nodes = start(&runtime, &bridges).await;
        nodes[0].push_to(2, 0).await;
        let keys = keys_after_publishes(&runtime, &mut nodes, "x").await;
        assert_eq!(keys, ["2 x/0 x/1", "2 x/0 x/1", "x/2 x/x/0 x/x/1"]);
    });
}
