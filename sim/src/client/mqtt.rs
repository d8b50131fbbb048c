//! The MQTT connection that the workloads share: CONNECT, framing, timeouts and keep alive.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{
    Connect, Packet, Properties, Publish, QoS, Sender, Subscribe, SubscribeFilters,
    SubscriptionOptions, Version, Will,
};
use highwater_testbed::{ClientError, MqttConnection};

use super::sent;
use crate::cluster::process::MQTT_PORT;
use crate::cluster::runtime::Marks;
use crate::exec;
use crate::run::Run;

/// The bytes of a PUBLISH beside its topic name, properties and payload.
const HEADER_BYTES_MAX: usize = 13;

/// A connection to a broker. After any error it must not be used again.
pub(crate) struct MqttSocket {
    pub version: Version,
    /// The limit for a write, and for [`MqttSocket::receive`].
    pub timeout: Duration,
    /// Whether [`MqttSocket::receive`] sends a PINGREQ to a silent broker, and waits once more.
    pings_when_idle: bool,
    /// The longest PUBLISH or CONNECT and the longest topic name that were sent, and the number of publishes.
    pub packet_bytes_max: u64,
    pub topic_bytes_max: u64,
    pub publish_count: u64,
    connection: MqttConnection,
    marks: Marks,
}

/// The fields of a CONNECT. By default, it starts a clean session without a keep alive.
#[derive(Clone, Copy, Default)]
pub(crate) struct ConnectRequest<'a> {
    pub client_id: &'a str,
    pub resumes: bool,
    pub keep_alive_s: u16,
    /// The encoded properties.
    pub properties: &'a [u8],
    pub will: Option<Will<'a>>,
    pub username: Option<&'a str>,
    pub password: Option<&'a [u8]>,
}

/// The bytes of one packet from the broker.
pub(crate) struct Frame(Bytes, Version);

impl Frame {
    pub fn decode(&self) -> Result<Packet<'_>, ClientError> {
        Packet::decode(&self.0, self.1, Sender::Server)
            .map_err(|error| ClientError::Malformed(error.to_string()))
    }
}

impl MqttSocket {
    /// Opens a TCP connection to the broker `node`.
    pub async fn open(
        run: &Run,
        node: u8,
        port: u16,
        version: Version,
    ) -> Result<Self, ClientError> {
        let address = format!("10.0.0.{node}:{port}");
        let (limit, timeout) = run.timeouts();
        Ok(Self {
            version,
            timeout,
            pings_when_idle: false,
            packet_bytes_max: 0,
            topic_bytes_max: 0,
            publish_count: 0,
            connection: MqttConnection::connect(&run.connector, &address, version, limit).await?,
            marks: run.marks.clone(),
        })
    }

    /// Opens an MQTT 3.1.1 connection with a clean session, and queues a SUBSCRIBE at QoS 0.
    pub async fn open_subscriber(
        run: &Run,
        node: u8,
        client_id: &str,
        filter: &str,
    ) -> Result<Self, ClientError> {
        let mut socket = Self::open(run, node, MQTT_PORT, Version::V311).await?;
        socket.pings_when_idle = true;
        socket.connect(ConnectRequest {
            client_id,
            ..ConnectRequest::default()
        });
        socket.subscribe(1, filter, QoS::AtMostOnce);
        Ok(socket)
    }

    /// Queues `packet`.
    pub fn send(&mut self, packet: Packet<'_>) {
        let (topic, len) = match &packet {
            Packet::Publish(it) => (it.topic, it.payload.len() + it.properties.as_bytes().len()),
            Packet::Connect(Connect { will: Some(it), .. }) => (it.topic, it.payload.len()),
            _ => ("", 0),
        };
        self.packet_bytes_max = self
            .packet_bytes_max
            .max((HEADER_BYTES_MAX + topic.len() + len) as u64);
        self.topic_bytes_max = self.topic_bytes_max.max(topic.len() as u64);
        self.publish_count += u64::from(matches!(packet, Packet::Publish(_)));
        sent::mqtt(&self.marks, &packet);
        self.connection.send(packet);
    }

    /// Queues a CONNECT.
    pub fn connect(&mut self, request: ConnectRequest<'_>) {
        self.send(Packet::Connect(Connect {
            version: self.version,
            is_bridge: false,
            clean_start: !request.resumes,
            keep_alive_s: request.keep_alive_s,
            properties: Properties::from_encoded(request.properties),
            client_id: request.client_id,
            will: request.will,
            username: request.username,
            password: request.password,
        }));
    }

    /// Queues a SUBSCRIBE with one filter and the default options.
    pub fn subscribe(&mut self, packet_id: u16, filter: &str, qos: QoS) {
        let mut filters = BytesMut::new();
        SubscribeFilters::put(filter, SubscriptionOptions::new(qos), &mut filters);
        self.send(Packet::Subscribe(Subscribe {
            packet_id,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        }));
    }

    /// Queues a PUBLISH without properties.
    pub fn publish(&mut self, packet_id: u16, topic: &str, qos: QoS, retain: bool, payload: &str) {
        self.send(Packet::Publish(Publish {
            dup: false,
            qos,
            retain,
            topic,
            packet_id,
            properties: Properties::EMPTY,
            payload: payload.as_bytes(),
        }));
    }

    /// Writes the queued packets, and waits for the next packet.
    pub async fn receive(&mut self) -> Result<Frame, ClientError> {
        self.flush().await?;
        let mut frame = self.receive_until(exec::now() + self.timeout).await?;
        if frame.is_none() && self.pings_when_idle {
            self.send(Packet::PingReq);
            frame = self.receive_until(exec::now() + self.timeout).await?;
        }
        frame.ok_or(ClientError::TimedOut)
    }

    /// The next packet, if it arrives before `until`. Writes the queued packets before it waits.
    pub async fn receive_until(&mut self, until: Duration) -> Result<Option<Frame>, ClientError> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }
            self.flush().await?;
            if exec::now() >= until || !self.read(until).await? {
                return Ok(None);
            }
        }
    }

    /// Writes the queued packets.
    pub async fn flush(&mut self) -> Result<(), ClientError> {
        self.connection.flush(self.timeout).await
    }

    /// Reads once. Returns whether any bytes arrived before `until`.
    pub async fn read(&mut self, until: Duration) -> Result<bool, ClientError> {
        let limit = until.saturating_sub(exec::now());
        self.connection.read(limit).await
    }

    /// Takes the next packet that has been read completely.
    pub fn buffered(&mut self) -> Result<Option<Frame>, ClientError> {
        let bytes = self.connection.next_packet()?;
        Ok(bytes.map(|bytes| Frame(bytes, self.version)))
    }
}
