//! An MQTT client for tests, which reports each packet as a line of text.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, Reason, ReasonCode, Sender, Subscribe,
    SubscribeFilters, SubscriptionOptions, Version,
};
use highwater_sim_runtime::TestRuntime;

use crate::{Connector, MqttConnection};

/// After this long without a packet, [`MqttClient::next`] returns "nothing".
const SILENCE: Duration = Duration::from_secs(4);

/// A client with one connection. Its methods panic if the broker sends a malformed packet.
pub struct MqttClient {
    runtime: TestRuntime,
    connection: MqttConnection,
    acknowledges: bool,
    authentication_data: Vec<u8>,
    last_packet: Bytes,
}

impl MqttClient {
    /// Opens a connection from the machine of `runtime`. The caller sends the CONNECT packet, which
    /// also sets the protocol version.
    pub async fn open(runtime: &TestRuntime, address: &str) -> Self {
        let connector = Connector::of(runtime);
        let connected = MqttConnection::connect(&connector, address, Version::V5, SILENCE).await;
        Self {
            runtime: runtime.clone(),
            connection: connected.expect("the broker listens"),
            acknowledges: true,
            authentication_data: Vec::new(),
            last_packet: Bytes::new(),
        }
    }

    /// Stops [`MqttClient::next`] from sending a PUBACK for each PUBLISH with QoS 1.
    pub fn stop_acknowledging(&mut self) {
        self.acknowledges = false;
    }

    /// The last authentication data from the broker.
    pub fn authentication_data(&self) -> &[u8] {
        &self.authentication_data
    }

    /// The last packet from the broker.
    pub fn last_packet(&self) -> &Bytes {
        &self.last_packet
    }

    /// Sends raw bytes.
    pub async fn write(&mut self, bytes: Bytes) {
        // A test notices a closed connection when it reads.
        let _ = self.connection.write(bytes).await;
    }

    /// Sends a packet.
    pub async fn send(&mut self, packet: Packet<'_>) {
        if let Packet::Connect(connect) = packet {
            self.connection.version = connect.version;
        }
        let mut out = BytesMut::new();
        packet.encode(self.connection.version, &mut out);
        self.write(out.freeze()).await;
    }

    /// Sends a [`message`], and does not wait for an acknowledgement.
    pub async fn publish(&mut self, topic: &str, qos: u8, packet_id: u16) {
        self.send(Packet::Publish(message(topic, qos, packet_id)))
            .await;
    }

    /// Subscribes to `filters`, and returns the next packet.
    pub async fn subscribe(&mut self, filters: &[&str], qos: u8) -> String {
        let options = SubscriptionOptions::new(QoS::from_level(qos).expect("it is 0, 1 or 2"));
        let mut out = BytesMut::new();
        for filter in filters {
            SubscribeFilters::put(filter, options, &mut out);
        }
        self.send(Packet::Subscribe(Subscribe {
            packet_id: 1,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&out),
        }))
        .await;
        self.next().await
    }

    /// Sends DISCONNECT, asserts that the broker closes the connection, and waits for a second.
    pub async fn disconnect(mut self) {
        self.send(Packet::Disconnect(Reason::new(ReasonCode::SUCCESS)))
            .await;
        assert_eq!(self.next().await, "closed");
        self.runtime.sleep(Duration::from_secs(1)).await;
    }

    /// Reads once, and returns all bytes that were not handled as packets.
    pub async fn text(&mut self) -> String {
        self.fill().await;
        String::from_utf8_lossy(&self.connection.take_input()).into_owned()
    }

    /// Returns why no bytes have arrived, if none have.
    async fn fill(&mut self) -> Option<&'static str> {
        match self.connection.read(SILENCE).await {
            Ok(true) => None,
            Ok(false) => Some("nothing"),
            Err(_) => Some("closed"),
        }
    }

    /// The packets until the broker is silent, and "closed" if it closes the connection.
    pub async fn rest(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        while all.last().is_none_or(|it| it != "closed") {
            match self.next().await {
                next if next == "nothing" => break,
                next => all.push(next),
            }
        }
        all
    }

    /// Like [`MqttClient::rest`], for messages of different partitions.
    pub async fn sorted(&mut self) -> Vec<String> {
        let mut all = self.rest().await;
        all.sort();
        all
    }

    /// The next packet: the topic name of a PUBLISH, otherwise the type with its packet id and reason
    /// codes, as in "PUBACK 1 00". Returns "nothing" after four seconds of silence, and "closed" if
    /// the broker closes the connection.
    pub async fn next(&mut self) -> String {
        let bytes = loop {
            if let Some(packet) = self.connection.next_packet().expect("the header is valid") {
                break packet;
            }
            if let Some(why) = self.fill().await {
                return why.to_owned();
            }
        };
        self.last_packet = bytes.clone();
        let packet =
            Packet::decode(&bytes, self.connection.version, Sender::Server).expect("it is valid");
        let (kind, mut properties) = (packet.packet_type(), Properties::EMPTY);
        let text = match packet {
            Packet::Publish(publish) => {
                if publish.qos == QoS::AtLeastOnce && self.acknowledges {
                    let ack = Ack::new(publish.packet_id, ReasonCode::SUCCESS);
                    self.send(Packet::PubAck(ack)).await;
                }
                publish.topic.to_owned()
            }
            Packet::ConnAck(it) => {
                properties = it.properties;
                let present = if it.session_present { " present" } else { "" };
                format!("{kind} {:02x}{present}", it.reason.0)
            }
            Packet::Auth(it) | Packet::Disconnect(it) => {
                properties = it.properties;
                format!("{kind} {:02x}", it.reason.0)
            }
            Packet::PubAck(it) | Packet::PubRec(it) | Packet::PubRel(it) | Packet::PubComp(it) => {
                format!("{kind} {} {:02x}", it.packet_id, it.reason.0)
            }
            Packet::SubAck(it) | Packet::UnsubAck(it) => format!("{kind} {:02x?}", it.reasons),
            _ => kind.to_string(),
        };
        for property in properties {
            if let Property::AuthenticationData(data) = property {
                self.authentication_data = data.to_vec();
            }
        }
        text
    }
}

/// A PUBLISH packet with the payload `x`.
pub fn message(topic: &str, qos: u8, packet_id: u16) -> Publish<'_> {
    Publish {
        dup: false,
        qos: QoS::from_level(qos).expect("it is 0, 1 or 2"),
        retain: false,
        topic,
        packet_id,
        properties: Properties::EMPTY,
        payload: b"x",
    }
}
