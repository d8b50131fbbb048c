//! CONNECT to CONNACK, with a password, a token, or SCRAM as enhanced authentication (MQTT 5, 4.12).

use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    ConnAck, Connect, PACKET_BYTES_MAX, Packet, Properties, Property, Reason, ReasonCode,
};
use highwater_sasl::Mechanism;

use super::{Connection, VERSION};
use crate::login::{Exchange, Sasl, read_secret};
use crate::mqtt::{Cause, MqttError};

impl Connection {
    pub(super) fn handshake(
        &mut self,
        client_id: &str,
        keep_alive_s: u16,
        needs_unused_id: bool,
    ) -> Result<(), MqttError> {
        let sasl = self.login.sasl.clone();
        let mut connect = Connect {
            version: VERSION,
            is_bridge: false,
            clean_start: true,
            keep_alive_s,
            properties: Properties::EMPTY,
            client_id,
            will: None,
            username: None,
            password: None,
        };
        let mut scram = None;
        let mut properties = BytesMut::new();
        if needs_unused_id {
            Property::UserProperty(highwater_protocol_admin::IF_UNUSED_PROPERTY, "")
                .encode(&mut properties);
        }
        let token;
        match &sasl {
            None => {}
            Some(Sasl::Password {
                mechanism: Mechanism::Plain,
                user,
                password,
            }) => {
                connect.username = Some(user);
                connect.password = Some(password.expose().as_bytes());
            }
            Some(Sasl::Token { file }) => {
                token = read_secret(file, "the token file")?;
                connect.password = Some(token.expose().trim().as_bytes());
            }
            Some(sasl) => {
                let (exchange, first) = Exchange::start(sasl, &self.addr)?;
                properties.extend(self.authentication(sasl.mechanism(), &first)?);
                scram = Some((exchange, sasl.mechanism()));
            }
        }
        connect.properties = Properties::from_encoded(&properties);
        self.send(&Packet::Connect(connect))?;
        let mut buffer = BytesMut::new();
        if let Some((exchange, mechanism)) = &mut scram {
            let challenge = match self.response(&mut buffer)? {
                Packet::Auth(auth) => authentication_data(auth.properties),
                Packet::ConnAck(connack) => {
                    self.check_connack(&connack)?;
                    return Err(self.malformed("a CONNACK that skips the SCRAM exchange"));
                }
                other => return Err(self.unexpected(&other)),
            };
            let proof = exchange.respond(challenge)?.unwrap_or_default();
            let properties = self.authentication(*mechanism, &proof)?;
            self.send(&Packet::Auth(Reason {
                reason: ReasonCode::CONTINUE_AUTHENTICATION,
                properties: Properties::from_encoded(&properties),
            }))?;
        }
        let connack = match self.response(&mut buffer)? {
            Packet::ConnAck(connack) => connack,
            other => return Err(self.unexpected(&other)),
        };
        self.check_connack(&connack)?;
        if let Some((exchange, _)) = &mut scram {
            // Verifies the server's signature.
            exchange.respond(authentication_data(connack.properties))?;
        }
        self.accept(&connack, keep_alive_s);
        Ok(())
    }

    /// Encodes the properties that carry one SCRAM message.
    fn authentication(&self, mechanism: Mechanism, message: &[u8]) -> Result<BytesMut, MqttError> {
        if u16::try_from(message.len()).is_err() {
            return Err(self.malformed("the SCRAM user name or nonce is too long"));
        }
        let mut properties = BytesMut::new();
        Property::AuthenticationMethod(mechanism.name()).encode(&mut properties);
        Property::AuthenticationData(message).encode(&mut properties);
        Ok(properties)
    }

    fn check_connack(&self, connack: &ConnAck<'_>) -> Result<(), MqttError> {
        let cause = Cause::new(connack.reason, connack.properties);
        match &self.login.sasl {
            _ if !cause.code.is_error() => Ok(()),
            Some(sasl) if cause.code == ReasonCode::BAD_USER_NAME_OR_PASSWORD => {
                Err(sasl.rejected(&self.addr, cause.reason_string()).into())
            }
            _ => Err(MqttError::ConnectRejected {
                addr: self.addr.clone(),
                cause,
            }),
        }
    }

    /// Applies the broker's limits.
    fn accept(&mut self, connack: &ConnAck<'_>, mut keep_alive_s: u16) {
        for property in connack.properties {
            match property {
                Property::ServerKeepAlive(seconds) => keep_alive_s = seconds,
                Property::ReceiveMaximum(count) => self.receive_max = count,
                Property::MaximumPacketSize(len) => {
                    self.packet_len_max = PACKET_BYTES_MAX.min(len as usize);
                }
                _ => {}
            }
        }
        self.keep_alive = Duration::from_secs(keep_alive_s.into());
        self.is_connected = true;
    }
}

fn authentication_data(mut properties: Properties<'_>) -> &[u8] {
    let data = properties.find_map(|property| match property {
        Property::AuthenticationData(data) => Some(data),
        _ => None,
    });
    data.unwrap_or_default()
}
