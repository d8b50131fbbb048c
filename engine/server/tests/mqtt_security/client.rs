//! MQTT packets and logins for tests.

use bytes::BytesMut;
use highwater_protocol_mqtt::{Connect, Packet, Properties, Property, Publish, QoS, Version, Will};
pub use highwater_testbed::{MqttClient, message};

use super::{PASSWORD, SASL_PORT, World};

/// The session expiry interval of one hour, encoded.
const EXPIRY: &[u8] = &[0x11, 0, 0, 0x0e, 0x10];

/// The CONNECT of a clean session that is not stored.
pub fn clean<'a>(user: &'a str, client_id: &'a str) -> Connect<'a> {
    Connect {
        version: Version::V5,
        is_bridge: false,
        clean_start: true,
        keep_alive_s: 0,
        properties: Properties::EMPTY,
        client_id,
        will: None,
        username: Some(user),
        password: Some(PASSWORD),
    }
}

/// The CONNECT that creates or resumes a stored session.
pub fn stored<'a>(user: &'a str, client_id: &'a str) -> Connect<'a> {
    Connect {
        clean_start: false,
        properties: Properties::from_encoded(EXPIRY),
        ..clean(user, client_id)
    }
}

pub fn with_will<'a>(connect: Connect<'a>, topic: &'a str) -> Connect<'a> {
    let will = Some(Will {
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: Properties::EMPTY,
        topic,
        payload: b"gone",
    });
    Connect { will, ..connect }
}

pub fn encoded(properties: &[Property<'_>]) -> BytesMut {
    let mut out = BytesMut::new();
    properties.iter().for_each(|it| it.encode(&mut out));
    out
}

impl World {
    /// Opens a connection to the broker `node`, or to the only one.
    pub async fn open(&self, node: usize, port: u16) -> MqttClient {
        let address = format!("10.0.0.{}:{port}", node.min(self.servers.len()));
        MqttClient::open(&self.runtime, &address).await
    }

    /// Sends `connect`, and returns the response.
    pub async fn attempt(
        &self,
        node: usize,
        port: u16,
        connect: Connect<'_>,
    ) -> (MqttClient, String) {
        let mut client = self.open(node, port).await;
        client.send(Packet::Connect(connect)).await;
        let response = client.next().await;
        (client, response)
    }

    /// Logs in with a password.
    pub async fn connect(&self, node: usize, connect: Connect<'_>) -> MqttClient {
        let (client, response) = self.attempt(node, SASL_PORT, connect).await;
        assert!(response.starts_with("CONNACK 00"), "{response}");
        client
    }

    /// A super user that is subscribed to everything.
    pub async fn observer(&self) -> MqttClient {
        let mut client = self.connect(3, clean("admin", "")).await;
        assert_eq!(client.subscribe(&["#"], 1).await, "SUBACK [01]");
        client
    }

    /// Publishes to each of `topics` as a super user.
    pub async fn publish(&self, topics: &[&str], qos: u8, retain: bool) {
        let mut client = self.connect(2, clean("admin", "")).await;
        for (topic, id) in topics.iter().zip(1..) {
            let publish = message(topic, qos, id);
            client
                .send(Packet::Publish(Publish { retain, ..publish }))
                .await;
            assert!(client.next().await.ends_with(&format!(" {id} 00")));
        }
    }
}
