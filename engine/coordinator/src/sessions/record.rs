//! The records of `__mqtt_sessions`, and their replay. Specified in `docs/format/sessions.md`.
//!
//! ```text
//! key                   value, after version u16 = 2
//! 0 u16 | client id     node u32 | incarnation u64 | connection u64 | epoch u32 | snapshot u64
//!                       | expiry_s u32 | resumed u8 | cancelled a will u8
//!                       | disconnected_ms i64 or -1 | coordinator time u64, if disconnected
//!                       | user | progress bytes
//! 1 u16 | client id     subscription bytes
//!       | filter bytes
//! 2 u16 | client id     delay_s u32 | will bytes
//! 3 u16 | partition     batch bytes | count u32 | client id*
//! 4 u16                 coordinator time u64
//!
//! user                  0 u8: anonymous; 1 u8 | name bytes; 2 u8: the broker
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_types::{
    BrokerId, ConnectionId, ProducerId, SessionUser, SessionWill, TopicId, TopicIdPartition, plant,
};

use super::SessionCoordinator;
use super::subscriptions::Subscriptions;
use super::table::Session;
use super::wills::{Round, Wills};
use crate::clock::CoordinatorClock;
use crate::coding::{Input, put_bytes, put_str};
use crate::machine::{Loader, Now, Record, RecordError};

const VERSION: u16 = 2;

/// The key of a record. The parts that change at different rates have separate keys.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Session(Arc<str>),
    /// A client id and a topic filter.
    Subscription(Arc<str>, Arc<str>),
    Will(Arc<str>),
    Round(TopicIdPartition),
    Clock,
}

impl Key {
    pub(super) fn encode(&self) -> Bytes {
        let (kind, client_id) = match self {
            Self::Session(id) => (0, Some(id)),
            Self::Subscription(id, _) => (1, Some(id)),
            Self::Will(id) => (2, Some(id)),
            Self::Round(_) => (3, None),
            Self::Clock => (4, None),
        };
        let mut out = BytesMut::with_capacity(4 + client_id.map_or(0, |id| id.len()));
        out.put_u16(kind);
        client_id.into_iter().for_each(|id| put_str(&mut out, id));
        if let Self::Subscription(_, filter) = self {
            put_bytes(&mut out, filter.as_bytes());
        }
        if let Self::Round(TopicIdPartition { topic, partition }) = self {
            out.put_slice(&topic.0);
            out.put_u32(*partition);
        }
        out.freeze()
    }

    fn decode(bytes: &Bytes) -> Result<Self, RecordError> {
        let mut input = Input(bytes.clone());
        let key = match input.u16()? {
            0 => Self::Session(input.str()?),
            1 => {
                let (id, filter) = (input.str()?, input.bytes()?);
                Self::Subscription(
                    id,
                    str::from_utf8(&filter)
                        .map_err(|_| RecordError::Corrupt)?
                        .into(),
                )
            }
            2 => Self::Will(input.str()?),
            3 => Self::Round(TopicIdPartition::new(TopicId(input.id()?), input.u32()?)),
            4 => Self::Clock,
            kind => return Err(RecordError::Unsupported(kind)),
        };
        input.end().map(|()| key)
    }

    /// The current value of the key; `None` for a tombstone.
    pub(super) fn value(
        &self,
        sessions: &BTreeMap<Arc<str>, Session>,
        wills: &Wills,
        clock: &CoordinatorClock,
    ) -> Option<Bytes> {
        let mut out = BytesMut::with_capacity(128);
        out.put_u16(VERSION);
        match self {
            Self::Clock => out.put_u64(clock.checkpoint_ms),
            Self::Session(id) => put_session(&mut out, sessions.get(id)?),
            Self::Subscription(id, filter) => {
                put_bytes(&mut out, sessions.get(id)?.subscriptions.get(filter)?)
            }
            Self::Will(id) => {
                let will = wills.stored.get(id)?;
                out.put_u32(will.delay_s);
                put_bytes(&mut out, &will.message);
            }
            Self::Round(target) => {
                let round = wills.rounds.get(target)?;
                put_bytes(&mut out, &round.batch);
                out.put_u32(round.client_ids.len() as u32);
                round.client_ids.iter().for_each(|id| put_str(&mut out, id));
            }
        }
        Some(out.freeze())
    }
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
    match &session.user {
        SessionUser::Anonymous => out.put_u8(0),
        SessionUser::Named(name) => {
            out.put_u8(1);
            put_bytes(out, name.as_bytes());
        }
        SessionUser::Broker => out.put_u8(2),
    }
    put_bytes(out, &session.progress);
}

fn user(input: &mut Input) -> Result<SessionUser, RecordError> {
    match input.u8()? {
        0 => Ok(SessionUser::Anonymous),
        1 => String::from_utf8(input.bytes()?.into())
            .map(SessionUser::Named)
            .map_err(|_| RecordError::Corrupt),
        2 => Ok(SessionUser::Broker),
        _ => Err(RecordError::Corrupt),
    }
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
        user: SessionUser::Anonymous,
        progress: Bytes::new(),
        subscriptions: Subscriptions::default(),
        timer: None,
    };
    if session.disconnected_ms.is_some() {
        session.timer = Some((input.u64()?, 0));
    }
    (session.user, session.progress) = (user(input)?, input.bytes()?);
    Ok(session)
}

/// Rebuilds a [`SessionCoordinator`] from its partition.
#[derive(Debug, Default)]
pub struct SessionLoader {
    sessions: BTreeMap<Arc<str>, Session>,
    /// Separate, because compaction can leave them before their session's record.
    subscriptions: BTreeMap<Arc<str>, Subscriptions>,
    wills: Wills,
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
                        && all.set(&filter, None)
                        && all.is_empty()
                    {
                        self.subscriptions.remove(&id);
                    }
                }
                Key::Will(id) => drop(self.wills.stored.remove(&id)),
                Key::Round(target) => drop(self.wills.rounds.remove(&target)),
                Key::Clock => return Err(RecordError::Corrupt),
            }
            return Ok(());
        };
        let mut input = Input::after(VERSION, value)?;
        match key {
            Key::Clock => self.checkpoint_ms = input.u64()?,
            Key::Session(id) => drop(self.sessions.insert(id, session(&mut input)?)),
            Key::Subscription(id, filter) => {
                let all = self.subscriptions.entry(id).or_default();
                all.set(&filter, Some(&input.bytes()?));
            }
            Key::Will(id) => {
                let (delay_s, message) = (input.u32()?, input.bytes()?);
                self.wills
                    .stored
                    .insert(id, SessionWill { delay_s, message });
            }
            Key::Round(target) => {
                let batch = input.bytes()?;
                let client_ids = (0..input.u32()?)
                    .map(|_| input.str())
                    .collect::<Result<_, _>>()?;
                self.wills
                    .rounds
                    .insert(target, Round { client_ids, batch });
            }
        }
        input.end()
    }

    fn finish(mut self, (): (), now: Now) -> SessionCoordinator {
        for (client_id, session) in &mut self.sessions {
            session.subscriptions = self.subscriptions.remove(client_id).unwrap_or_default();
        }
        let disconnects = self.sessions.values().filter_map(|it| {
            plant!(ExpiryByWallClock => {
                let elapsed_ms = (now.wall_ms - it.disconnected_ms?).max(0);
                return Some(it.timer?.0 + elapsed_ms.cast_unsigned());
            });
            Some(it.timer?.0)
        });
        let time_ms = disconnects.fold(self.checkpoint_ms, u64::max);
        let clock = CoordinatorClock::resume(time_ms, now.mono_ms);
        let mut coordinator = SessionCoordinator::new(self.sessions, self.wills, clock);
        // A large deletion takes several batches, and a crash can keep only the first. A later
        // session with the same client id must not inherit the rest.
        for (client_id, subscriptions) in self.subscriptions {
            coordinator.delete_subscriptions(&client_id, subscriptions);
        }
        coordinator
    }
}
