//! A simulated MQTT device, which does one exchange at a time with QoS 1.

use bytes::BytesMut;
use highwater_client::login::Login;
use highwater_client::mqtt::{Cause, Connection, MqttError};
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, ReasonCode, Subscribe, SubscribeFilters,
    SubscriptionOptions,
};

/// Only one packet is in flight at a time.
const PACKET_ID: u16 = 1;

/// An MQTT application message with a text payload.
pub struct Message {
    pub topic: String,
    pub payload: String,
    pub qos: QoS,
    pub retain: bool,
    pub content_type: Option<String>,
    pub user_properties: Vec<(String, String)>,
}

impl Message {
    /// A QoS 1 message without payload and properties.
    pub fn empty(topic: &str, retain: bool) -> Self {
        Self {
            topic: topic.to_owned(),
            payload: String::new(),
            qos: QoS::AtLeastOnce,
            retain,
            content_type: None,
            user_properties: Vec::new(),
        }
    }

    fn of(publish: &Publish<'_>) -> Self {
        let mut message = Self {
            payload: String::from_utf8_lossy(publish.payload).into_owned(),
            qos: publish.qos,
            ..Self::empty(publish.topic, publish.retain)
        };
        for property in publish.properties {
            match property {
                Property::ContentType(text) => message.content_type = Some(text.to_owned()),
                Property::UserProperty(key, value) => {
                    message
                        .user_properties
                        .push((key.to_owned(), value.to_owned()));
                }
                _ => {}
            }
        }
        message
    }
}

/// A connected client.
pub struct Device(Connection);

impl Device {
    /// Connects without keep alive.
    pub fn connect(addr: &str, login: &Login, client_id: &str) -> Result<Self, MqttError> {
        Connection::open(addr, login.clone(), client_id, 0).map(Self)
    }

    /// Publishes `message`, and waits for its PUBACK. The device must have no subscription.
    pub fn publish(&mut self, message: &Message) -> Result<(), MqttError> {
        let mut properties = BytesMut::new();
        if let Some(text) = &message.content_type {
            Property::ContentType(text).encode(&mut properties);
        }
        for (key, value) in &message.user_properties {
            Property::UserProperty(key, value).encode(&mut properties);
        }
        self.0.send(&Packet::Publish(Publish {
            dup: false,
            qos: message.qos,
            retain: message.retain,
            topic: &message.topic,
            packet_id: PACKET_ID,
            properties: Properties::from_encoded(&properties),
            payload: message.payload.as_bytes(),
        }))?;
        match self.0.response(&mut BytesMut::new())? {
            Packet::PubAck(ack) if ack.reason.is_error() => {
                let cause = Cause::new(ack.reason, ack.properties);
                Err(self.0.rejected("publish", &message.topic, cause))
            }
            Packet::PubAck(_) => Ok(()),
            other => Err(self.0.unexpected(&other)),
        }
    }

    /// Subscribes to `filter`, and waits for the SUBACK.
    pub fn subscribe(&mut self, filter: &str) -> Result<(), MqttError> {
        let mut filters = BytesMut::new();
        SubscribeFilters::put(
            filter,
            SubscriptionOptions::new(QoS::AtLeastOnce),
            &mut filters,
        );
        self.0.send(&Packet::Subscribe(Subscribe {
            packet_id: PACKET_ID,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        }))?;
        match self.0.response(&mut BytesMut::new())? {
            Packet::SubAck(suback) => match suback.reasons.first().copied().map(ReasonCode) {
                Some(code) if code.is_error() => {
                    let cause = Cause::new(code, suback.properties);
                    Err(self.0.rejected("subscribe", filter, cause))
                }
                _ => Ok(()),
            },
            other => Err(self.0.unexpected(&other)),
        }
    }

    /// Waits for a live message on `topic`, and skips all others.
    pub fn receive(&mut self, topic: &str) -> Result<Message, MqttError> {
        let mut buffer = BytesMut::new();
        loop {
            let publish = match self.0.response(&mut buffer)? {
                Packet::Publish(publish) => publish,
                other => return Err(self.0.unexpected(&other)),
            };
            if publish.qos != QoS::AtMostOnce {
                let ack = Ack::new(publish.packet_id, ReasonCode::SUCCESS);
                self.0.send(&Packet::PubAck(ack))?;
            }
            if publish.topic == topic && !publish.retain {
                return Ok(Message::of(&publish));
            }
        }
    }

    /// Disconnects.
    pub fn close(self) {
        self.0.close();
    }
}
