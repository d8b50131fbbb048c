//! An MQTT client that reports each packet as a line of text.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{
    Ack, Connect, FixedHeader, Packet, Properties, Property, Publish, QoS, Reason, ReasonCode,
    Sender, Subscribe, SubscribeFilters, SubscriptionOptions, Version, Will,
};
use highwater_runtime::task::timeout;
use highwater_runtime::{Reader, Writer};
use highwater_sim_runtime::TestRuntime;

use super::{PASSWORD, SASL_PORT, World};

/// After this long without a packet, [`Client::next`] returns "nothing".
const SILENCE: Duration = Duration::from_secs(4);

/// The session expiry interval of one hour, encoded.
const EXPIRY: &[u8] = &[0x11, 0, 0, 0x0e, 0x10];

pub struct Client {
    runtime: TestRuntime,
    reader: Reader,
    writer: Writer,
    input: BytesMut,
    version: Version,
    /// Whether [`Client::next`] sends a PUBACK for each PUBLISH with QoS 1.
    pub acknowledges: bool,
    /// The last authentication data from the broker.
    pub data: Vec<u8>,
    /// The last packet from the broker.
    pub last: Bytes,
}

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

pub fn encoded(properties: &[Property<'_>]) -> BytesMut {
    let mut out = BytesMut::new();
    properties.iter().for_each(|it| it.encode(&mut out));
    out
}

impl World {
    /// Opens a connection to the broker `node`, or to the only one.
    pub async fn open(&self, node: usize, port: u16) -> Client {
        let address = format!("10.0.0.{}:{port}", node.min(self.servers.len()));
        Client::open(&self.runtime, &address).await
    }

    /// Sends `connect`, and returns the response.
    pub async fn attempt(&self, node: usize, port: u16, connect: Connect<'_>) -> (Client, String) {
        let mut client = self.open(node, port).await;
        client.send(Packet::Connect(connect)).await;
        let response = client.next().await;
        (client, response)
    }

    /// Logs in with a password.
    pub async fn connect(&self, node: usize, connect: Connect<'_>) -> Client {
        let (client, response) = self.attempt(node, SASL_PORT, connect).await;
        assert!(response.starts_with("CONNACK 00"), "{response}");
        client
    }

    /// A super user that is subscribed to everything.
    pub async fn observer(&self) -> Client {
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

impl Client {
    pub async fn open(runtime: &TestRuntime, address: &str) -> Self {
        let socket = runtime.net().connect(address, SILENCE).await;
        let (reader, writer) = socket.expect("the broker listens");
        Self {
            runtime: runtime.clone(),
            reader,
            writer,
            input: BytesMut::new(),
            version: Version::V5,
            acknowledges: true,
            data: Vec::new(),
            last: Bytes::new(),
        }
    }

    pub async fn write(&mut self, bytes: Bytes) {
        // A test notices a closed connection when it reads.
        let _ = self.writer.write_all(&mut vec![bytes]).await;
    }

    pub async fn send(&mut self, packet: Packet<'_>) {
        if let Packet::Connect(connect) = packet {
            self.version = connect.version;
        }
        let mut out = BytesMut::new();
        packet.encode(self.version, &mut out);
        self.write(out.freeze()).await;
    }

    pub async fn publish(&mut self, topic: &str, qos: u8, packet_id: u16) {
        self.send(Packet::Publish(message(topic, qos, packet_id)))
            .await;
    }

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

    pub async fn disconnect(mut self) {
        self.send(Packet::Disconnect(Reason::new(ReasonCode::SUCCESS)))
            .await;
        assert_eq!(self.next().await, "closed");
        self.runtime.sleep(Duration::from_secs(1)).await;
    }

    /// Reads once, and returns all bytes that were not handled as packets.
    pub async fn text(&mut self) -> String {
        self.fill().await;
        String::from_utf8_lossy(&self.input.split()).into_owned()
    }

    /// Returns why no bytes have arrived, if none have.
    async fn fill(&mut self) -> Option<&'static str> {
        self.input.reserve(4_096);
        match timeout(&self.runtime, SILENCE, self.reader.read(&mut self.input)).await {
            None => Some("nothing"),
            Some(Ok(0) | Err(_)) => Some("closed"),
            Some(Ok(_)) => None,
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

    /// Like [`Client::rest`], for messages of different partitions.
    pub async fn sorted(&mut self) -> Vec<String> {
        let mut all = self.rest().await;
        all.sort();
        all
    }

    /// The next packet. A PUBLISH is its topic name.
    pub async fn next(&mut self) -> String {
        let bytes = loop {
            match FixedHeader::parse(&self.input).expect("the header is valid") {
                Some(it) if it.packet_len() <= self.input.len() => {
                    break self.input.split_to(it.packet_len());
                }
                _ => {}
            }
            if let Some(why) = self.fill().await {
                return why.to_owned();
            }
        };
        self.last = Bytes::copy_from_slice(&bytes);
        let packet = Packet::decode(&bytes, self.version, Sender::Server).expect("it is valid");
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
                self.data = data.to_vec();
            }
        }
        text
    }
}
