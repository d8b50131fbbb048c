//! The records of `__mqtt_sessions`, and their replay. Specified in `docs/format/sessions.md`.
//!
//! ```text
//! key                   value, after version u16 = 1
//! 0 u16 | session key   node u32 | incarnation u64 | connection u64 | epoch u32 | snapshot u64
//!                       | expiry_s u32 | resumed u8 | cancelled a will u8
//!                       | disconnected_ms i64 or -1 | coordinator time u64, if disconnected
//!                       | presence address opt | progress bytes
//! 1 u16 | session key   subscription bytes
//!       | filter bytes
//! 2 u16 | session key   delay_s u32 | will bytes | retained end u64 | can be superseded u8
//!                       | grace_s u16
//! 3 u16 | partition     batch bytes | count u32 | session key*
//! 4 u16                 coordinator time u64
//! 5 u16 | number u64    session key | address | node u32 | time_ms i64 | reason u16
//! 6 u16                 partition | batch bytes
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_codec::{BadReason, Field, Input};
use highwater_types::{BrokerId, ConnectionId, ProducerId, SessionKey, TopicIdPartition, plant};

use super::SessionCoordinator;
use super::presence::{DisconnectReason, PresenceEvent, PresenceQueue};
use super::subscriptions::Subscriptions;
use super::table::Session;
use super::wills::{Round, Will, Wills};
use crate::clock::CoordinatorClock;
use crate::coding::{after, opt, put_bytes, put_opt, put_partition, put_str, string};
use crate::machine::{Loader, Now, Record, RecordError};

const VERSION: u16 = 1;

/// The key of a record. The parts that change at different rates have separate keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Session(SessionKey),
    /// A session key and a topic filter.
    Subscription(SessionKey, Arc<str>),
    Will(SessionKey),
    Round(TopicIdPartition),
    Clock,
    PresenceEvent(u64),
    PresenceRound,
}

impl Key {
    pub(super) fn encode(&self) -> Bytes {
        let (kind, key) = match self {
            Self::Session(id) => (0, Some(id)),
            Self::Subscription(id, _) => (1, Some(id)),
            Self::Will(id) => (2, Some(id)),
            Self::Round(_) => (3, None),
            Self::Clock => (4, None),
            Self::PresenceEvent(_) => (5, None),
            Self::PresenceRound => (6, None),
        };
        let mut out = BytesMut::with_capacity(4 + key.map_or(0, |id| id.as_str().len()));
        out.put_u16(kind);
        key.into_iter()
            .for_each(|id| put_str(&mut out, id.as_str()));
        match self {
            Self::Subscription(_, filter) => put_bytes(&mut out, filter.as_bytes()),
            Self::Round(target) => put_partition(&mut out, *target),
            Self::PresenceEvent(number) => out.put_u64(*number),
            _ => {}
        }
        out.freeze()
    }

    fn decode(bytes: &Bytes) -> Result<Self, RecordError> {
        let input = &mut Input::new(bytes.clone());
        let key = match input.u16()? {
            0 => Self::Session(session_key(input)?),
            1 => Self::Subscription(session_key(input)?, Field::take(input)?),
            2 => Self::Will(session_key(input)?),
            3 => Self::Round(Field::take(input)?),
            4 => Self::Clock,
            5 => Self::PresenceEvent(input.u64()?),
            6 => Self::PresenceRound,
            kind => return Err(RecordError::Unsupported(kind)),
        };
        input.end()?;
        Ok(key)
    }

    /// The current value of the key; `None` for a tombstone.
    pub(super) fn value(
        &self,
        sessions: &BTreeMap<SessionKey, Session>,
        wills: &Wills,
        presence: &PresenceQueue,
        clock: &CoordinatorClock,
    ) -> Option<Bytes> {
        let mut out = BytesMut::with_capacity(128);
        out.put_u16(VERSION);
        match self {
            Self::Clock => out.put_u64(clock.checkpoint_ms),
            Self::PresenceEvent(number) => put_event(&mut out, presence.events.get(number)?),
            Self::PresenceRound => {
                let (target, batch) = presence.round.as_ref()?;
                put_partition(&mut out, *target);
                put_bytes(&mut out, batch);
            }
            Self::Session(id) => put_session(&mut out, sessions.get(id)?),
            Self::Subscription(id, filter) => {
                put_bytes(&mut out, sessions.get(id)?.subscriptions.get(filter)?)
            }
            Self::Will(id) => {
                let will = wills.stored.get(id)?;
                out.put_u32(will.delay_s);
                put_bytes(&mut out, &will.message);
                out.put_u64(will.retained_end.0);
                out.put_u8(will.can_be_superseded.into());
                out.put_u16(will.grace_s);
            }
            Self::Round(target) => {
                let round = wills.rounds.get(target)?;
                put_bytes(&mut out, &round.batch);
                out.put_u32(round.keys.len() as u32);
                round
                    .keys
                    .iter()
                    .for_each(|id| put_str(&mut out, id.as_str()));
            }
        }
        Some(out.freeze())
    }
}

/// The client id of the session that the record with this `key` describes; `None` for other records.
#[must_use]
pub fn stored_client_id(key: &Bytes) -> Option<String> {
    match Key::decode(key) {
        Ok(Key::Session(key)) if key.internal_name().is_none() => Some(key.client_id().to_owned()),
        _ => None,
    }
}

/// The records of an imported session, which has had no connection since `now_ms` and expires
/// `expiry_s` after the first coordinator of its partition has started. `subscriptions` are filters
/// with their values.
#[must_use]
pub fn imported_session(
    key: &SessionKey,
    (now_ms, expiry_s): (i64, u32),
    progress: Bytes,
    subscriptions: &[(&str, Bytes)],
) -> Vec<Record> {
    let session = Session {
        // No broker has this incarnation.
        owner: ConnectionId {
            node: BrokerId(0),
            incarnation: 0,
            number: 0,
        },
        presence_address: None,
        epoch: 1,
        snapshot: 0,
        expiry_s,
        is_resumed: false,
        has_cancelled_will: false,
        disconnected_ms: Some(now_ms),
        subscriptions: Subscriptions::default(),
        progress,
        timer: Some((0, 0)),
    };
    let record = |key: Key, put: &dyn Fn(&mut BytesMut)| {
        let mut value = BytesMut::new();
        value.put_u16(VERSION);
        put(&mut value);
        Record {
            key: key.encode(),
            value: Some(value.freeze()),
        }
    };
    let mut records = vec![record(Key::Session(key.clone()), &|out| {
        put_session(out, &session)
    })];
    for (filter, value) in subscriptions {
        let key = Key::Subscription(key.clone(), (*filter).into());
        records.push(record(key, &|out| put_bytes(out, value)));
    }
    records
}

/// A field of a session that the coordinator stores without interpreting it.
#[derive(Clone, Copy, Debug)]
pub enum SessionField<'a> {
    /// The progress of the session with this key.
    Progress(&'a SessionKey),
    /// One subscription.
    Subscription,
}

/// Returns `record` with the result of `rewrite` in place of its [`SessionField`]; `None` if it
/// has no such field, or `rewrite` returns `None`.
///
/// # Errors
/// [`RecordError`]: the record is corrupt, or has another version.
pub fn rewrite_field(
    record: &Record,
    rewrite: impl FnOnce(SessionField<'_>, &Bytes) -> Option<Bytes>,
) -> Result<Option<Record>, RecordError> {
    let Some(value) = &record.value else {
        return Ok(None);
    };
    let key = Key::decode(&record.key)?;
    let input = &mut after(VERSION, value)?;
    let (field, old) = match &key {
        Key::Session(id) => (SessionField::Progress(id), session(input)?.progress),
        Key::Subscription(..) => (SessionField::Subscription, input.copied_bytes()?),
        _ => return Ok(None),
    };
    input.end()?;
    Ok(rewrite(field, &old).map(|new| {
        // In both values, the field and its length come last.
        let mut out = BytesMut::from(&value[..value.len() - old.len() - size_of::<u32>()]);
        put_bytes(&mut out, &new);
        Record {
            key: record.key.clone(),
            value: Some(out.freeze()),
        }
    }))
}

fn put_session(out: &mut BytesMut, session: &Session) {
    out.put_u32(session.owner.node.0);
    out.put_u64(session.owner.incarnation);
    out.put_u64(session.owner.number);
    out.put_u32(session.epoch);
    out.put_u64(session.snapshot);
    out.put_u32(session.expiry_s);
    out.put_u8(session.is_resumed.into());
    out.put_u8(session.has_cancelled_will.into());
    out.put_i64(session.disconnected_ms.unwrap_or(-1));
    if let Some((since_ms, _)) = session.timer {
        out.put_u64(since_ms);
    }
    put_opt(out, session.presence_address.as_deref());
    put_bytes(out, &session.progress);
}

fn put_event(out: &mut BytesMut, event: &PresenceEvent) {
    put_str(out, event.key.as_str());
    put_str(out, &event.address);
    out.put_u32(event.broker.0);
    out.put_i64(event.time_ms);
    out.put_slice(&match event.reason {
        None => [0, 0],
        Some(DisconnectReason::Disconnect) => [1, 0],
        Some(DisconnectReason::ConnectionLost) => [2, 0],
        Some(DisconnectReason::Rejected) => [3, 0],
        Some(DisconnectReason::BrokerLost) => [4, 0],
        Some(DisconnectReason::Closed(code)) => [5, code],
    });
}

fn event(input: &mut Input) -> Result<PresenceEvent, RecordError> {
    Ok(PresenceEvent {
        key: session_key(input)?,
        address: string(input)?,
        broker: BrokerId(input.u32()?),
        time_ms: input.i64()?,
        reason: match input.u16()?.to_be_bytes() {
            [0, 0] => None,
            [1, 0] => Some(DisconnectReason::Disconnect),
            [2, 0] => Some(DisconnectReason::ConnectionLost),
            [3, 0] => Some(DisconnectReason::Rejected),
            [4, 0] => Some(DisconnectReason::BrokerLost),
            [5, code] => Some(DisconnectReason::Closed(code)),
            _ => return Err(RecordError::Corrupt),
        },
    })
}

fn session_key(input: &mut Input) -> Result<SessionKey, BadReason> {
    string(input).map(SessionKey::from_encoded)
}

fn session(input: &mut Input) -> Result<Session, RecordError> {
    let mut session = Session {
        owner: ConnectionId {
            node: BrokerId(input.u32()?),
            incarnation: input.u64()?,
            number: input.u64()?,
        },
        epoch: input.u32()?,
        snapshot: input.u64()?,
        expiry_s: input.u32()?,
        is_resumed: input.u8()? != 0,
        has_cancelled_will: input.u8()? != 0,
        disconnected_ms: Some(input.i64()?).filter(|ms| *ms >= 0),
        presence_address: None,
        progress: Bytes::new(),
        subscriptions: Subscriptions::default(),
        timer: None,
    };
    if session.disconnected_ms.is_some() {
        session.timer = Some((input.u63()?, 0));
    }
    session.presence_address = opt(input)?;
    plant!("presence-address-not-loaded" => session.presence_address = None);
    session.progress = input.copied_bytes()?;
    Ok(session)
}

/// Rebuilds a [`SessionCoordinator`] from its partition.
#[derive(Debug, Default)]
pub struct SessionLoader {
    sessions: BTreeMap<SessionKey, Session>,
    /// Separate, because compaction can leave them before their session's record.
    subscriptions: BTreeMap<SessionKey, Subscriptions>,
    wills: Wills,
    presence: PresenceQueue,
    checkpoint_ms: u64,
}

impl Loader<SessionCoordinator> for SessionLoader {
    fn record(&mut self, record: &Record, _: Option<ProducerId>) -> Result<(), RecordError> {
        let key = Key::decode(&record.key)?;
        let Some(value) = &record.value else {
            match key {
                Key::Session(id) => drop(self.sessions.remove(&id)),
                Key::Subscription(id, filter) => {
                    if let Some(all) = self.subscriptions.get_mut(&id)
                        && all.set(&id, &filter, None)
                        && all.is_empty()
                    {
                        self.subscriptions.remove(&id);
                    }
                }
                Key::Will(id) => drop(self.wills.stored.remove(&id)),
                Key::Round(target) => drop(self.wills.rounds.remove(&target)),
                Key::PresenceEvent(number) => drop(self.presence.events.remove(&number)),
                Key::PresenceRound => self.presence.round = None,
                Key::Clock => return Err(RecordError::Corrupt),
            }
            return Ok(());
        };
        let input = &mut after(VERSION, value)?;
        match key {
            Key::PresenceEvent(number) => drop(self.presence.events.insert(number, event(input)?)),
            Key::PresenceRound => {
                self.presence.round = Some((Field::take(input)?, input.copied_bytes()?))
            }
            Key::Clock => self.checkpoint_ms = input.u63()?,
            Key::Session(id) => drop(self.sessions.insert(id, session(input)?)),
            Key::Subscription(id, filter) => {
                let all = self.subscriptions.entry(id.clone()).or_default();
                all.set(&id, &filter, Some(&input.copied_bytes()?));
            }
            Key::Will(id) => {
                let will = Will {
                    delay_s: input.u32()?,
                    message: input.copied_bytes()?,
                    retained_end: highwater_types::Offset(input.u64()?),
                    can_be_superseded: input.u8()? != 0,
                    grace_s: input.u16()?,
                };
                self.wills.stored.insert(id, will);
            }
            Key::Round(target) => {
                let batch = input.copied_bytes()?;
                let keys = input.list(session_key)?;
                self.wills.rounds.insert(target, Round { keys, batch });
            }
        }
        Ok(input.end()?)
    }

    fn finish(mut self, account: highwater_runtime::MemoryAccount, now: Now) -> SessionCoordinator {
        self.presence.set_account(&account);
        for (key, session) in &mut self.sessions {
            session.subscriptions = self.subscriptions.remove(key).unwrap_or_default();
        }
        let disconnects = self.sessions.values().filter_map(|session| {
            plant!("expiry-by-wall-clock" => return disconnect_plus_wall_time(session, now));
            Some(session.timer?.0)
        });
        let time_ms = disconnects.fold(self.checkpoint_ms, u64::max);
        let clock = CoordinatorClock::resume(time_ms, now.mono_ms);
        self.wills.restart_grace(now.mono_ms);
        plant!("presence-queue-not-loaded" => self.presence.events.clear());
        let mut coordinator =
            SessionCoordinator::new(self.sessions, self.wills, self.presence, clock);
        // A large deletion takes several batches, and a crash can keep only the first. A later
        // session with the same session key must not inherit the rest.
        for (key, subscriptions) in self.subscriptions {
            coordinator.delete_subscriptions(&key, subscriptions);
        }
        coordinator
    }
}

#[cfg(test)]
mod tests;

/// Planted bug: adds the wall-clock time since the disconnect, which includes downtime.
#[cfg(debug_assertions)]
fn disconnect_plus_wall_time(session: &Session, now: Now) -> Option<u64> {
    let elapsed_ms = (now.wall_ms - session.disconnected_ms?).max(0);
    Some(session.timer?.0 + elapsed_ms.cast_unsigned())
}
