//! Tests of the cluster and its clients.

use std::time::Duration;

use highwater_protocol_mqtt::{Connect, Packet, Properties, Version};
use kafka_protocol::messages::ApiVersionsRequest;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

const CONNECT: Packet<'static> = Packet::Connect(Connect {
    version: Version::V5,
    is_bridge: false,
    clean_start: true,
    keep_alive_s: 0,
    properties: Properties::EMPTY,
    client_id: "",
    will: None,
    username: None,
    password: None,
});

/// Runs `test` with a connection to a single-node broker.
fn with_connection(test: impl AsyncFnOnce(&mut KafkaConnection)) {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let cluster = TestCluster::start(&runtime, 1, &[]).await;
        let (connector, address) = (Connector::of(&runtime), cluster.broker(1).kafka_address());
        let connected = KafkaConnection::connect(&connector, &address, "test", SECOND).await;
        test(&mut connected.expect("the broker listens")).await;
    });
}

#[test]
fn an_mqtt_message_reaches_a_subscriber_of_another_broker() {
    let runtime = TestRuntime::new(1);
    runtime.block_on(async {
        let cluster = TestCluster::start(&runtime, 3, &[("mqtt.listeners", "0.0.0.0:1883")]).await;
        runtime.sleep(3 * SECOND).await;
        let mut publisher = cluster.mqtt_client(1).await;
        let mut subscriber = cluster.mqtt_client(3).await;
        for client in [&mut publisher, &mut subscriber] {
            client.send(CONNECT).await;
            assert_eq!(client.next().await, "CONNACK 00");
        }
        assert_eq!(subscriber.subscribe(&["a/#"], 1).await, "SUBACK [01]");
        publisher.publish("a/b", 1, 1).await;
        assert_eq!(subscriber.rest().await, ["a/b"]);
    });
}

#[test]
fn receive_rejects_a_response_with_another_correlation_id() {
    with_connection(async |connection| {
        let sent = connection
            .send(0, &ApiVersionsRequest::default(), SECOND)
            .await;
        assert_eq!(sent, Ok(1));
        let received = connection.receive::<ApiVersionsRequest>(0, 2, SECOND).await;
        let why = "ApiVersions: got correlation id 1, expected 2".to_owned();
        assert_eq!(received, Err(ClientError::Malformed(why)));
    });
}

#[test]
fn receive_times_out_if_no_response_arrives() {
    with_connection(async |connection| {
        let received = connection.receive::<ApiVersionsRequest>(0, 1, SECOND).await;
        assert_eq!(received, Err(ClientError::TimedOut));
    });
}
