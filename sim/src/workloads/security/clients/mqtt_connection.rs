//! A tenant's connection to a broker's SASL listener for MQTT. It checks each packet that arrives.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_metadata::acl::Operation;
use highwater_protocol_mqtt::{
    Ack, ConnAck, Packet, Properties, Property, Publish, QoS, Reason, ReasonCode, SubAck, Version,
    Will,
};
use highwater_sasl::Mechanism;
use highwater_testbed::ClientError;

use super::MQTT_TOPIC;
use super::acls::{Access, Resource};
use super::login::{BoundPassword, Login, Recording};
use super::users::User;
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::cluster::process::MQTT_SASL_PORT;
use crate::exec;
use crate::workloads::security::check::Checker;
use crate::workloads::security::model::Window;

/// Longer than a connection lasts, so the client needs no PINGREQ.
const KEEP_ALIVE_S: u16 = 10;

/// What a CONNECT has besides the login.
#[derive(Clone, Copy, Debug)]
pub struct ConnectOptions<'a> {
    pub client_id: &'a str,
    pub clean_start: bool,
    /// The index of the message that is the will.
    pub will: Option<usize>,
}

/// After any error, the connection must not be used again. Dropping it publishes the will.
pub struct MqttConnection {
    checker: Rc<Checker>,
    user: User,
    /// The name of the client in the trace.
    name: String,
    pub node: u8,
    socket: MqttSocket,
    /// Starts before CONNECT.
    window: Window,
    /// The login that is in progress.
    login: Option<Login>,
    /// The password of the last accepted login.
    password: Option<BoundPassword>,
    /// The packet id of the first PUBLISH after that password was revoked.
    revoked_packet_id: Option<u16>,
    mechanism: Mechanism,
    /// The reason code of the CONNACK, and its flag session present.
    connack: Option<(ReasonCode, bool)>,
    packet_id: u16,
    /// The message of each PUBLISH that awaits its PUBACK.
    publishes: BTreeMap<u16, usize>,
    /// The filter of each SUBSCRIBE that awaits its SUBACK, and a window that starts before it.
    subscribes: BTreeMap<u16, (&'static str, Window)>,
    /// The last SCRAM login that succeeded.
    pub recording: Option<Recording>,
    /// The messages that have been delivered.
    pub received: BTreeSet<usize>,
    /// The reason code of the last PUBACK.
    pub last_puback: Option<ReasonCode>,
    /// The length to which payloads are padded with leading zeros.
    pub payload_len: usize,
    /// Whether the client acknowledges deliveries.
    pub sends_acks: bool,
    /// Whether the client has sent something that the broker can reject only by disconnecting.
    pub may_be_closed: bool,
}

impl MqttConnection {
    pub async fn open(
        checker: &Rc<Checker>,
        user: User,
        name: &str,
        node: u8,
        version: Version,
    ) -> Result<Self, ClientError> {
        let socket = MqttSocket::open(&checker.run, node, MQTT_SASL_PORT, version).await?;
        Ok(Self {
            checker: Rc::clone(checker),
            user,
            name: name.to_owned(),
            node,
            socket,
            window: checker.window(node),
            login: None,
            password: None,
            revoked_packet_id: None,
            mechanism: Mechanism::Plain,
            connack: None,
            packet_id: 0,
            publishes: BTreeMap::new(),
            subscribes: BTreeMap::new(),
            recording: None,
            received: BTreeSet::new(),
            last_puback: None,
            payload_len: 0,
            sends_acks: true,
            may_be_closed: false,
        })
    }

    /// Sends CONNECT for a session that never expires. Returns the reason code of the CONNACK and
    /// its flag session present.
    pub async fn connect(
        &mut self,
        options: ConnectOptions<'_>,
        login: Login,
    ) -> Result<(ReasonCode, bool), ClientError> {
        self.mechanism = login.mechanism;
        let is_plain = login.mechanism == Mechanism::Plain;
        let mut properties = if is_plain {
            BytesMut::new()
        } else {
            self.authentication(login.first_message())
        };
        Property::SessionExpiryInterval(u32::MAX).encode(&mut properties);
        let will = options.will.and_then(|index| {
            let name = self.checker.messages.borrow()[index].mqtt_name.clone()?;
            Some((name, index.to_string()))
        });
        self.socket.connect(ConnectRequest {
            resumes: !options.clean_start,
            keep_alive_s: KEEP_ALIVE_S,
            properties: &properties,
            client_id: options.client_id,
            will: will.as_ref().map(|(topic, payload)| Will {
                qos: QoS::AtLeastOnce,
                retain: false,
                properties: Properties::EMPTY,
                topic,
                payload: payload.as_bytes(),
            }),
            username: is_plain.then_some(login.user.name()),
            password: is_plain.then_some(login.password().as_bytes()),
        });
        self.login = Some(login);
        self.await_responses().await?;
        let (reason, is_present) = self.connack.expect("it has been awaited");
        let (mechanism, node) = (self.mechanism, self.node);
        self.log(format!(
            "{mechanism} login as {} with clean start {} on broker {node}: {reason}",
            options.client_id, options.clean_start
        ));
        Ok((reason, is_present))
    }

    /// See [`BoundPassword::may_be_revoked`].
    pub fn may_be_revoked(&self) -> bool {
        self.password
            .iter()
            .any(|it| it.may_be_revoked(&self.checker))
    }

    pub fn can_reauthenticate(&self) -> bool {
        self.mechanism != Mechanism::Plain && self.login.is_none()
    }

    pub fn reauthenticate(&mut self, login: Login) {
        self.send_auth(ReasonCode::RE_AUTHENTICATE, login.first_message());
        self.login = Some(login);
    }

    /// Queues a SUBSCRIBE at QoS 1.
    pub fn subscribe(&mut self, filter: &'static str) {
        self.packet_id += 1;
        self.socket
            .subscribe(self.packet_id, filter, QoS::AtLeastOnce);
        let window = self.checker.window(self.node);
        self.subscribes.insert(self.packet_id, (filter, window));
    }

    /// Queues a PUBLISH at QoS 0 or 1, and returns the index of its message.
    pub fn publish(&mut self, topic: &str, qos: QoS, retain: bool) -> usize {
        let index = self.checker.add_message(self.user, MQTT_TOPIC, Some(topic));
        let mut packet_id = 0;
        if qos == QoS::AtLeastOnce {
            self.packet_id += 1;
            packet_id = self.packet_id;
            self.publishes.insert(packet_id, index);
            if self.login.is_none()
                && self
                    .password
                    .iter()
                    .any(|it| it.is_revoked(&self.checker, self.node))
            {
                self.revoked_packet_id.get_or_insert(packet_id);
            }
            self.may_be_closed |= self.socket.version != Version::V5 && !self.checker.is_mosquitto;
        }
        let payload = format!("{index:0len$}", len = self.payload_len);
        self.socket.publish(packet_id, topic, qos, retain, &payload);
        index
    }

    /// Sends the queued packets, and waits for the CONNACK and all PUBACKs.
    pub async fn await_responses(&mut self) -> Result<(), ClientError> {
        while self.connack.is_none() || !self.publishes.is_empty() {
            let frame = self.socket.receive().await?;
            self.on_packet(frame.decode()?)?;
        }
        Ok(())
    }

    /// Sends the queued packets, and handles those that arrive during `time`.
    pub async fn exchange(&mut self, time: Duration) -> Result<(), ClientError> {
        let until = exec::now() + time;
        while let Some(frame) = self.socket.receive_until(until).await? {
            self.on_packet(frame.decode()?)?;
        }
        Ok(())
    }

    fn on_packet(&mut self, packet: Packet<'_>) -> Result<(), ClientError> {
        match packet {
            Packet::ConnAck(connack) => self.on_connack(connack),
            Packet::Auth(auth) => self.on_auth(auth),
            Packet::PubAck(ack) => self.on_puback(ack),
            Packet::SubAck(ack) => self.on_suback(ack),
            Packet::Publish(publish) => self.on_publish(publish),
            // A broker sends these unasked while it throttles the connection.
            Packet::PingResp => Ok(()),
            Packet::Disconnect(Reason { reason, .. }) => {
                self.log(format!("is disconnected: {reason}"));
                let rejections = [
                    ReasonCode::BAD_USER_NAME_OR_PASSWORD,
                    ReasonCode::NOT_AUTHORIZED,
                ];
                if let Some(login) = self.login.take_if(|_| rejections.contains(&reason))
                    && !self.may_be_revoked()
                {
                    login.on_rejected(&self.checker);
                    self.may_be_closed = true;
                }
                Err(ClientError::Closed)
            }
            other => Err(unexpected(other.packet_type())),
        }
    }

    fn on_connack(&mut self, connack: ConnAck<'_>) -> Result<(), ClientError> {
        let login = self.login.take().ok_or_else(|| unexpected("CONNACK"))?;
        self.connack = Some((connack.reason, connack.session_present));
        match connack.reason {
            ReasonCode::SUCCESS => {
                let data = authentication_data(connack.properties);
                self.password = login.bound_password();
                self.recording = login.on_accepted(&self.checker, data)?;
            }
            ReasonCode::BAD_USER_NAME_OR_PASSWORD => login.on_rejected(&self.checker),
            ReasonCode::NOT_AUTHORIZED
            | ReasonCode::SERVER_UNAVAILABLE
            | ReasonCode::SERVER_BUSY => {}
            ReasonCode::QUOTA_EXCEEDED if matches!(self.user, User::Greedy | User::Modest) => {}
            _ => return Err(unexpected(connack.reason)),
        }
        Ok(())
    }

    fn on_auth(&mut self, auth: Reason<'_>) -> Result<(), ClientError> {
        let mut login = self.login.take().ok_or_else(|| unexpected("AUTH"))?;
        let data = authentication_data(auth.properties);
        if auth.reason == ReasonCode::SUCCESS {
            (self.checker.run.marks).add("workload.mqtt-reauthenticated");
            self.password = login.bound_password();
            return login.on_accepted(&self.checker, data).map(drop);
        }
        self.send_auth(ReasonCode::CONTINUE_AUTHENTICATION, login.respond(data)?);
        self.login = Some(login);
        Ok(())
    }

    fn on_puback(&mut self, ack: Ack<'_>) -> Result<(), ClientError> {
        let index = (self.publishes.remove(&ack.packet_id)).ok_or_else(|| unexpected("PUBACK"))?;
        let what = format!("PUBLISH of message {index} on broker {}", self.node);
        self.log(format!("{what}: {}", ack.reason));
        if let Some(password) = &self.password
            && self.revoked_packet_id == Some(ack.packet_id)
        {
            password.on_served_after_revocation(&self.checker, self.node);
        }
        self.last_puback = Some(ack.reason);
        let may_be_dropped = self.checker.is_mosquitto && self.socket.version != Version::V5;
        if ack.reason == ReasonCode::NOT_AUTHORIZED {
            (self.checker.run.marks).add("workload.mqtt-publish-denied");
            self.checker.check_write(&what, index, false);
        } else if !ack.reason.is_error() && !may_be_dropped {
            self.checker.check_write(&what, index, true);
        }
        Ok(())
    }

    fn on_suback(&mut self, ack: SubAck<'_>) -> Result<(), ClientError> {
        let (Some((filter, window)), [code]) =
            (self.subscribes.remove(&ack.packet_id), ack.reasons)
        else {
            return Err(unexpected("SUBACK"));
        };
        let (what, reason) = (
            format!("SUBSCRIBE on broker {}", self.node),
            ReasonCode(*code),
        );
        self.log(format!("{what} to {filter}: {reason}"));
        let access = Access(self.user, Operation::Read, Resource::Filter(filter));
        if self.checker.is_mosquitto {
            self.checker
                .check_accepted(&what, !reason.is_error(), window.start());
        } else {
            (self.checker).check_decision(&what, &window, access, !reason.is_error());
        }
        Ok(())
    }

    fn on_publish(&mut self, publish: Publish<'_>) -> Result<(), ClientError> {
        let Some(index) = self.checker.check_stored(&self.name, publish.payload) else {
            return Err(ClientError::Closed);
        };
        let what = format!("delivery of message {index} on broker {}", self.node);
        self.log(format!("{what}: {}, dup {}", publish.topic, publish.dup));
        // The broker has decided after both the CONNECT and the PUBLISH were sent.
        let since_sent = self.checker.messages.borrow()[index].window.only(self.node);
        let windows = [&since_sent, &self.window];
        let window = windows[usize::from(since_sent.start() < self.window.start())];
        let access = Access(self.user, Operation::Read, Resource::Message(publish.topic));
        self.checker.check_decision(&what, window, access, true);
        self.received.insert(index);
        if publish.qos == QoS::AtLeastOnce && self.sends_acks {
            let ack = Ack::new(publish.packet_id, ReasonCode::SUCCESS);
            self.socket.send(Packet::PubAck(ack));
        }
        Ok(())
    }

    /// The properties that carry the SCRAM message `data`.
    fn authentication(&self, data: &[u8]) -> BytesMut {
        let mut properties = BytesMut::new();
        Property::AuthenticationMethod(self.mechanism.name()).encode(&mut properties);
        Property::AuthenticationData(data).encode(&mut properties);
        properties
    }

    fn send_auth(&mut self, reason: ReasonCode, data: &[u8]) {
        let encoded = self.authentication(data);
        let properties = Properties::from_encoded(&encoded);
        self.socket
            .send(Packet::Auth(Reason { reason, properties }));
    }

    fn log(&self, what: String) {
        self.checker.run.log(&self.name, what);
    }
}

fn authentication_data(mut properties: Properties<'_>) -> &[u8] {
    let data = properties.find_map(|property| match property {
        Property::AuthenticationData(data) => Some(data),
        _ => None,
    });
    data.unwrap_or_default()
}

fn unexpected(what: impl std::fmt::Display) -> ClientError {
    ClientError::Malformed(format!("unexpected {what}"))
}
