//! Reads `mosquitto.db` in the versions 5 (mosquitto 1.6) and 6 (since 2.0).
//!
//! ```text
//! file          00 B5 00 "mosquitto db" | unused u32 | version u32 | (kind u32 | length u32 | chunk)*
//! 1 settings    last id [8] | saved at shutdown u8 | size of an id u8 | padding
//! 2 message     id [8] | expiry [8] | payload length u32 | packet id u16 | lengths of client id, user
//!               and topic name u16 | port u16 | QoS u8 | retain u8 | these three | payload | properties
//! 3 delivery    message id [8] | packet id u16 | client id length u16 | QoS u8 | state u8
//!               | retain and dup u8 | outbound u8 | client id | properties
//! 4 retained    message id [8]
//! 5 subscription  identifier u32 | lengths of client id and filter u16 | QoS u8 | options u8 | padding | both
//! 6 session     expiry [8] | expiry interval u32 | last packet id u16 | client id length u16
//!               | since 6: port u16, user length u16, padding | client id | user
//! ```
//! Integers are big-endian, except those of 8 bytes, which are in the order of mosquitto's machine.
//! The padding depends on that machine too. Times are seconds since the Unix epoch, or 0.

use std::collections::BTreeMap;

use highwater_protocol_mqtt::{Properties, Publish, QoS, SubscriptionOptions};

const MAGIC: &[u8] = b"\0\xb5\0mosquitto db";

/// No time is this late, so a larger value has the other byte order.
const TIME_S_MAX: u64 = 1 << 36;

/// The contents of the file. It takes at most a fixed multiple of the file's size in memory.
#[derive(Debug, Default)]
pub struct Database<'a> {
    /// Whether the sessions have user names, as they do since version 6.
    pub(crate) has_users: bool,
    /// Whether mosquitto wrote the file while it was running, and not when it stopped.
    pub(crate) is_autosave: bool,
    /// By id, which grows with the time of arrival.
    pub(crate) messages: BTreeMap<u64, Message<'a>>,
    /// The ids of the retained messages.
    pub(crate) retained: Vec<u64>,
    /// In the order of the file; each has another client id.
    pub(crate) sessions: Vec<Session<'a>>,
}

/// A retained or queued message.
#[derive(Debug)]
pub(crate) struct Message<'a> {
    /// Its properties are not validated.
    pub(crate) publish: Publish<'a>,
    pub(crate) expiry_ms: Option<i64>,
    /// The publisher.
    pub(crate) client_id: &'a str,
    pub(crate) user: Option<&'a str>,
    /// That of the publisher's listener; 0 if it is unknown.
    pub(crate) port: u16,
}

/// A stored session, of a client or of a bridge.
#[derive(Debug, Default)]
pub(crate) struct Session<'a> {
    pub(crate) client_id: &'a str,
    pub(crate) user: Option<&'a str>,
    /// mosquitto 2.0.11 saves an anonymous session with the user name of the previous one. It swaps
    /// the bytes of the name's length each time, so every other one has NUL and garbage after the
    /// name, and is certainly anonymous. This is the name in such a session.
    pub(crate) stale_user: Option<&'a [u8]>,
    /// That of its last listener; 0 if it is unknown.
    pub(crate) port: u16,
    /// `None` if the client was connected.
    pub(crate) expiry_ms: Option<i64>,
    pub(crate) expiry_interval_s: u32,
    pub(crate) last_packet_id: u16,
    pub(crate) subscriptions: Vec<(&'a str, SubscriptionOptions, Option<u32>)>,
    /// The messages to the client, in order.
    pub(crate) outbound: Vec<Delivery>,
    /// The QoS 2 messages from the client, which mosquitto delivers at their PUBREL.
    pub(crate) inbound: Vec<Delivery>,
}

/// A message in a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Delivery {
    pub(crate) message: u64,
    pub(crate) packet_id: u16,
    pub(crate) qos: QoS,
    pub(crate) retain: bool,
    /// Whether the client may have got its PUBLISH.
    pub(crate) is_sent: bool,
    /// Whether the client has sent its PUBREC.
    pub(crate) is_received: bool,
}

/// Why the file cannot be imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    /// The file does not start like a database.
    #[error("it is not a database of mosquitto")]
    Magic,
    /// The operator must let a supported mosquitto rewrite the file.
    #[error(
        "it has version {0}, and only 5 and 6 are supported; start and stop mosquitto 2.0 once to convert an older one"
    )]
    Version(u32),
    /// The operator must restore the file, or do without it.
    #[error("it is corrupt: the chunk at byte {at} {why}")]
    Corrupt {
        /// The position of the chunk.
        at: usize,
        /// What is wrong with it.
        why: &'static str,
    },
}

impl<'a> Database<'a> {
    /// Parses a whole file. An empty one is an empty database, as in mosquitto.
    ///
    /// # Errors
    /// [`DatabaseError`].
    pub fn parse(bytes: &'a [u8]) -> Result<Self, DatabaseError> {
        let mut database = Self::default();
        if bytes.is_empty() {
            return Ok(database);
        }
        let mut input = Input(bytes.strip_prefix(MAGIC).ok_or(DatabaseError::Magic)?);
        match input.u32().and_then(|_| input.u32()) {
            Ok(version @ (5 | 6)) => database.has_users = version == 6,
            Ok(version) => return Err(DatabaseError::Version(version)),
            Err(_) => return Err(DatabaseError::Magic),
        }
        let mut indexes = BTreeMap::new();
        while !input.0.is_empty() {
            let at = bytes.len() - input.0.len();
            let read = database.read_chunk(&mut input, &mut indexes);
            read.map_err(|why| DatabaseError::Corrupt { at, why })?;
        }
        Ok(database)
    }

    /// `indexes` has the index of each client id in `sessions`.
    fn read_chunk(
        &mut self,
        file: &mut Input<'a>,
        indexes: &mut BTreeMap<&'a str, usize>,
    ) -> Result<(), &'static str> {
        let (kind, len) = (file.u32()?, file.u32()?);
        let mut input = Input(file.take(len as usize)?);
        // mosquitto creates the session of a chunk that has none before it, and so do we.
        let mut index_of = |sessions: &mut Vec<Session<'a>>, client_id| {
            *indexes.entry(client_id).or_insert_with(|| {
                sessions.push(Session {
                    client_id,
                    ..Session::default()
                });
                sessions.len() - 1
            })
        };
        match kind {
            1 => {
                input.id()?;
                self.is_autosave = input.u8()? == 0;
                if input.u8()? != 8 {
                    return Err("declares ids that do not have 8 bytes");
                }
            }
            2 => _ = self.messages.insert(input.id()?, input.message()?),
            3 => {
                let (client_id, delivery, is_outbound) = input.delivery()?;
                let index = index_of(&mut self.sessions, client_id);
                let session = &mut self.sessions[index];
                let list = if is_outbound {
                    &mut session.outbound
                } else {
                    &mut session.inbound
                };
                list.push(delivery);
            }
            4 => self.retained.push(input.id()?),
            5 => {
                let id = Some(input.u32()?).filter(|id| *id > 0);
                let (client_id_len, filter_len, qos, flags) =
                    (input.u16()?, input.u16()?, input.qos()?, input.u8()?);
                if id >= Some(1 << 28) {
                    return Err("has an invalid subscription identifier");
                }
                let options = SubscriptionOptions {
                    no_local: flags & 4 != 0,
                    retain_as_published: flags & 8 != 0,
                    ..SubscriptionOptions::new(qos)
                };
                input.skip_padding(client_id_len, filter_len)?;
                let (client_id, filter) = (input.text(client_id_len)?, input.text(filter_len)?);
                let index = index_of(&mut self.sessions, client_id);
                self.sessions[index]
                    .subscriptions
                    .push((filter, options, id));
            }
            6 => {
                let session = input.session(self.has_users)?;
                if index_of(&mut self.sessions, session.client_id) + 1 != self.sessions.len() {
                    return Err("repeats a session");
                }
                let last = self.sessions.last_mut().expect("it was just found");
                if !last.outbound.is_empty()
                    || !last.inbound.is_empty()
                    || !last.subscriptions.is_empty()
                {
                    return Err("repeats a session");
                }
                *last = session;
            }
            _ => return Err("is of an unknown kind"),
        }
        Ok(())
    }
}

/// The bytes that are left. Its errors complete the sentence of [`DatabaseError::Corrupt`].
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn message(&mut self) -> Result<Message<'a>, &'static str> {
        let (expiry_ms, payload_len, _packet_id) = (self.time_ms()?, self.u32()?, self.u16()?);
        let (client_id_len, user_len, topic_len) = (self.u16()?, self.u16()?, self.u16()?);
        let (port, qos, retain) = (self.u16()?, self.qos()?, self.u8()? != 0);
        let (client_id, user, topic) = (
            self.text(client_id_len)?,
            self.text(user_len)?,
            self.text(topic_len)?,
        );
        let publish = Publish {
            dup: false,
            qos,
            retain,
            topic,
            packet_id: 0,
            payload: self.take(payload_len as usize)?,
            properties: self.properties()?,
        };
        Ok(Message {
            publish,
            expiry_ms,
            client_id,
            user: Some(user).filter(|user| !user.is_empty()),
            port,
        })
    }

    /// Also returns the client id, and whether the message is outbound. The chunk's properties are
    /// subscription identifiers, which the session's subscriptions have too.
    fn delivery(&mut self) -> Result<(&'a str, Delivery, bool), &'static str> {
        const AWAITS_PUBACK: u8 = 3;
        const AWAITS_PUBREC: u8 = 5;
        const OWES_PUBREL: u8 = 6;
        const AWAITS_PUBCOMP: u8 = 9;
        let (message, packet_id, client_id_len, qos) =
            (self.id()?, self.u16()?, self.u16()?, self.qos()?);
        let (state, flags, is_outbound) = (self.u8()?, self.u8()?, self.u8()? != 0);
        let is_received = matches!(state, OWES_PUBREL | AWAITS_PUBCOMP) && qos == QoS::ExactlyOnce;
        let delivery = Delivery {
            message,
            packet_id,
            qos,
            retain: flags >> 4 != 0,
            is_sent: is_received
                || matches!(state, AWAITS_PUBACK | AWAITS_PUBREC)
                || flags & 0xf != 0,
            is_received,
        };
        Ok((self.text(client_id_len)?, delivery, is_outbound))
    }

    fn session(&mut self, has_user: bool) -> Result<Session<'a>, &'static str> {
        let (expiry_ms, expiry_interval_s, last_packet_id, client_id_len) =
            (self.time_ms()?, self.u32()?, self.u16()?, self.u16()?);
        let (port, user_len) = if has_user {
            (self.u16()?, self.u16()?)
        } else {
            (0, 0)
        };
        self.skip_padding(client_id_len, user_len)?;
        let client_id = self.text(client_id_len)?;
        let stale_user = self
            .0
            .iter()
            .position(|byte| *byte == 0)
            .map(|end| &self.0[..end]);
        let user = if stale_user.is_some() {
            ""
        } else {
            self.text(user_len)?
        };
        Ok(Session {
            client_id,
            user: Some(user).filter(|user| !user.is_empty()),
            stale_user,
            port,
            expiry_ms,
            expiry_interval_s,
            last_packet_id,
            ..Session::default()
        })
    }

    /// The rest of a chunk: nothing, or properties with their length as in MQTT.
    fn properties(&mut self) -> Result<Properties<'a>, &'static str> {
        if self.0.is_empty() {
            return Ok(Properties::EMPTY);
        }
        let mut len = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.u8()?;
            len |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(Properties::from_encoded(self.take(len)?));
            }
        }
        Err("has properties with an invalid length")
    }

    /// Skips to the two texts with which a chunk ends.
    fn skip_padding(&mut self, first_len: u16, second_len: u16) -> Result<(), &'static str> {
        let padding_len = self
            .0
            .len()
            .saturating_sub(usize::from(first_len) + usize::from(second_len));
        if padding_len >= 8 {
            return Err("is longer than its fields");
        }
        self.take(padding_len).map(drop)
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..len).ok_or("ends inside a field")
    }

    fn array<const LEN: usize>(&mut self) -> Result<[u8; LEN], &'static str> {
        Ok(self.take(LEN)?.try_into().expect("it has that length"))
    }

    fn u8(&mut self) -> Result<u8, &'static str> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Result<u16, &'static str> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, &'static str> {
        self.array().map(u32::from_be_bytes)
    }

    /// The wrong byte order only changes the order of the records, and not that of any queue.
    fn id(&mut self) -> Result<u64, &'static str> {
        self.array().map(u64::from_le_bytes)
    }

    fn time_ms(&mut self) -> Result<Option<i64>, &'static str> {
        let little = self.id()?;
        let seconds = if little < TIME_S_MAX {
            little
        } else {
            little.swap_bytes().min(TIME_S_MAX)
        };
        Ok((seconds > 0).then_some(seconds.cast_signed() * 1_000))
    }

    fn qos(&mut self) -> Result<QoS, &'static str> {
        QoS::from_level(self.u8()?).ok_or("has an invalid QoS")
    }

    fn text(&mut self, len: u16) -> Result<&'a str, &'static str> {
        str::from_utf8(self.take(len.into())?).map_err(|_| "has a name that is not UTF-8")
    }
}
