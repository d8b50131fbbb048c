//! CONNECT, the first packet of a client. Only MQTT 5 has the properties.
//!
//! ```text
//! protocol name | level u8 | flags u8 | keep alive u16 | properties | client identifier
//!               | [will properties | will topic | will payload] | [user name] | [password]
//! ```

use bytes::{BufMut, BytesMut};

use crate::reader::Reader;
use crate::write::put_prefixed;
use crate::{DecodeError, FixedHeader, PacketType, Properties, Property, QoS, Version, topic};

const RESERVED: u8 = 0x01;
const CLEAN_START: u8 = 0x02;
const WILL: u8 = 0x04;
const WILL_QOS: u8 = 0x18;
const WILL_QOS_SHIFT: u32 = WILL_QOS.trailing_zeros();
const WILL_RETAIN: u8 = 0x20;
const PASSWORD: u8 = 0x40;
const USERNAME: u8 = 0x80;

/// The bit of the protocol level with which a bridge identifies itself before MQTT 5.
const BRIDGE: u8 = 0x80;

/// A request to open a session. Source: section 3.1.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Connect<'a> {
    /// The version of this packet and of all later ones on the connection.
    pub version: Version,
    /// Whether the protocol level is 0x83 or 0x84, an extension by Mosquitto. Not in MQTT 5.
    pub is_bridge: bool,
    /// Whether to discard an existing session. Called "clean session" before MQTT 5.
    pub clean_start: bool,
    /// The longest time between two packets of the client, in seconds. 0 means no limit.
    pub keep_alive_s: u16,
    /// The properties of the connection.
    pub properties: Properties<'a>,
    /// The name of the session. The broker decides whether it accepts an empty one.
    pub client_id: &'a str,
    /// The message to publish if the connection ends abnormally.
    pub will: Option<Will<'a>>,
    /// The user name.
    pub username: Option<&'a str>,
    /// The password. Before MQTT 5 it requires a user name.
    pub password: Option<&'a [u8]>,
}

/// Omits the password.
impl std::fmt::Debug for Connect<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connect")
            .field("version", &self.version)
            .field("is_bridge", &self.is_bridge)
            .field("clean_start", &self.clean_start)
            .field("keep_alive_s", &self.keep_alive_s)
            .field("properties", &self.properties)
            .field("client_id", &self.client_id)
            .field("will", &self.will)
            .field("username", &self.username)
            .field("password", &self.password.map(|_| "[hidden]"))
            .finish()
    }
}

/// The will message of a connection. Source: section 3.1.2.5.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Will<'a> {
    /// The QoS with which the message is published.
    pub qos: QoS,
    /// Whether the message is retained.
    pub retain: bool,
    /// The properties of the message, and the will delay interval.
    pub properties: Properties<'a>,
    /// A valid topic name.
    pub topic: &'a str,
    /// At most 65,535 bytes.
    pub payload: &'a [u8],
}

impl<'a> Connect<'a> {
    /// The version that a CONNECT asks for, even if the rest of `packet` does not decode, so that
    /// the broker can choose the form of its CONNACK.
    ///
    /// Returns `None` for another packet type, an unknown protocol name or an unknown level. If
    /// both are known but do not belong together, the level decides.
    pub fn peek_version(packet: &[u8]) -> Option<Version> {
        let header = FixedHeader::parse(packet).ok()??;
        if header.packet_type() != PacketType::Connect {
            return None;
        }
        let (_, level) =
            decode_protocol(&mut Reader::lenient(&packet[header.header_len..])).ok()?;
        version_of(level)
    }

    /// Also sets the version of `reader`.
    pub(crate) fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        let (name, level) = decode_protocol(reader)?;
        let version = version_of(level)
            .filter(|version| protocol_of(*version).0 == name)
            .ok_or(DecodeError::ProtocolLevel(level))?;
        reader.version = version;
        let flags = reader.u8("connect flags byte")?;
        let will_qos = check_flags(flags, version)?;
        let keep_alive_s = reader.u16("keep alive")?;
        let properties = Properties::decode(reader, PacketType::Connect)?;
        let is_data = |property| matches!(property, Property::AuthenticationData(_));
        if properties.into_iter().any(is_data) && !properties.has_authentication_method() {
            return Err(DecodeError::MissingAuthenticationMethod(
                PacketType::Connect,
            ));
        }
        let client_id = match reader.string("client identifier") {
            Err(DecodeError::InvalidString(_)) if version == Version::V5 => {
                Err(DecodeError::InvalidClientId)
            }
            result => result,
        }?;
        let has = |flag: u8| flags & flag != 0;
        let will = has(WILL)
            .then(|| Will::decode(reader, will_qos, has(WILL_RETAIN)))
            .transpose()?;
        // In MQTT 3.1 the remaining length takes precedence over these two flags.
        let is_omitted = |rest: &[u8]| version == Version::V31 && rest.is_empty();
        let username = (has(USERNAME) && !is_omitted(reader.rest))
            .then(|| reader.string("user name"))
            .transpose()?;
        let password = (has(PASSWORD) && !is_omitted(reader.rest))
            .then(|| reader.binary("password"))
            .transpose()?;
        Ok(Self {
            version,
            is_bridge: level & BRIDGE != 0,
            clean_start: has(CLEAN_START),
            keep_alive_s,
            properties,
            client_id,
            will,
            username,
            password,
        })
    }

    pub(crate) fn encode_body(&self, out: &mut BytesMut) {
        let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let (name, level) = protocol_of(self.version);
        put_prefixed(name, out);
        out.put_u8(level | bit(self.is_bridge && self.version != Version::V5, BRIDGE));
        let will_flags = self.will.map_or(0, |will| {
            WILL | will.qos.level() << WILL_QOS_SHIFT | bit(will.retain, WILL_RETAIN)
        });
        out.put_u8(
            will_flags
                | bit(self.clean_start, CLEAN_START)
                | bit(self.username.is_some(), USERNAME)
                | bit(self.password.is_some(), PASSWORD),
        );
        out.put_u16(self.keep_alive_s);
        self.properties.encode(self.version, out);
        put_prefixed(self.client_id, out);
        if let Some(will) = self.will {
            will.properties.encode(self.version, out);
            put_prefixed(will.topic, out);
            put_prefixed(will.payload, out);
        }
        if let Some(username) = self.username {
            put_prefixed(username, out);
        }
        if let Some(password) = self.password {
            put_prefixed(password, out);
        }
    }
}

impl<'a> Will<'a> {
    fn decode(reader: &mut Reader<'a>, qos: QoS, retain: bool) -> Result<Self, DecodeError> {
        let properties = Properties::decode_will(reader)?;
        let topic = reader.string("will topic")?;
        let payload = reader.binary("will payload")?;
        if !topic::is_name(topic) {
            return Err(DecodeError::InvalidWillTopic);
        }
        Ok(Self {
            qos,
            retain,
            properties,
            topic,
            payload,
        })
    }
}

/// Reads a known protocol name, and any level.
fn decode_protocol<'a>(reader: &mut Reader<'a>) -> Result<(&'a [u8], u8), DecodeError> {
    match reader.binary("protocol name")? {
        name @ (b"MQTT" | b"MQIsdp") => Ok((name, reader.u8("protocol level")?)),
        _ => Err(DecodeError::ProtocolName),
    }
}

fn version_of(level: u8) -> Option<Version> {
    match level {
        3 | 0x83 => Some(Version::V31),
        4 | 0x84 => Some(Version::V311),
        5 => Some(Version::V5),
        _ => None,
    }
}

/// The protocol name and level.
fn protocol_of(version: Version) -> (&'static [u8], u8) {
    match version {
        Version::V31 => (b"MQIsdp", 3),
        Version::V311 => (b"MQTT", 4),
        Version::V5 => (b"MQTT", 5),
    }
}

/// Checks the connect flags and returns the QoS of the will.
fn check_flags(flags: u8, version: Version) -> Result<QoS, DecodeError> {
    let has = |flag: u8| flags & flag != 0;
    // MQTT 3.1 ignores the bits that have no meaning.
    let has_unused_bit = has(RESERVED) || (!has(WILL) && has(WILL_QOS | WILL_RETAIN));
    let has_only_password = has(PASSWORD) && !has(USERNAME);
    if (has_unused_bit && version != Version::V31) || (has_only_password && version != Version::V5)
    {
        return Err(DecodeError::ConnectFlags(flags));
    }
    QoS::from_level((flags & WILL_QOS) >> WILL_QOS_SHIFT).ok_or(DecodeError::ConnectFlags(flags))
}
