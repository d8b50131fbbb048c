//! The broker's bounded cache of fetch sessions. Session epochs detect lost and duplicate requests.
//! Kafka: FetchSessionCache.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::state::TOPIC_NAME_BYTES_MAX;
use highwater_runtime::Gauge;
use highwater_types::{FairUsage, LimitExceeded, Principal, Resource};

use super::state::{FetchParams, Key, Session};

/// The memory of one partition in a session.
const PARTITION_BYTES: usize = 300;

const SLOTS: Resource = Resource {
    name: "fetch_sessions",
    limit: "max.incremental.fetch.session.cache.slots",
};

const PARTITIONS: Resource = Resource {
    name: "fetch_session_partitions",
    limit: "memory.limit",
};

/// A fetch session error. The client responds by starting a new session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionError {
    /// No such session.
    NotFound,
    /// The session epoch is wrong. The session remains usable at the expected epoch (KIP-227).
    WrongEpoch,
    /// The request identifies topics by id and the session by name, or vice versa.
    MixedIds,
}

/// How a Fetch request relates to a fetch session. Kafka: FetchContext.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchContext {
    /// There is no session: the client did not request one, or none could be created or kept.
    Sessionless,
    /// A full fetch that created a new session.
    Created {
        /// The new session's id.
        id: i32,
    },
    /// An incremental fetch, which lists only the partitions that changed.
    Incremental {
        /// The session's id.
        id: i32,
        /// The request's session epoch; the session now expects the next one.
        epoch: i32,
    },
}

impl FetchContext {
    /// Returns the session id for the response; 0 for none.
    pub(crate) fn id(self) -> i32 {
        match self {
            Self::Sessionless => 0,
            Self::Created { id } | Self::Incremental { id, .. } => id,
        }
    }
}

#[derive(Debug)]
struct CachedSession {
    session: Session,
    /// The user who created the session. For other users it does not exist.
    user: Principal,
    /// The epoch that the next request must have.
    epoch: i32,
    last_used: Duration,
}

/// The fetch sessions, by session id.
#[derive(Debug)]
pub(crate) struct SessionCache {
    sessions: BTreeMap<i32, CachedSession>,
    sessions_max: usize,
    partitions_max: usize,
    bytes: Gauge,
    /// A session that has been idle this long may be evicted for a new one.
    stale_after: Duration,
    slots: FairUsage,
    partitions: FairUsage,
    /// Who was last denied a session or lost one. The caller takes and reports it.
    pub(crate) limited: Option<LimitExceeded>,
    by_use: BTreeMap<(Duration, i32), ()>,
}

impl SessionCache {
    /// Creates a cache for at most `sessions_max` sessions.
    pub(crate) fn new(slots_max: usize, stale_after: Duration) -> Self {
        Self {
            sessions: BTreeMap::new(),
            sessions_max: slots_max,
            partitions_max: usize::MAX,
            bytes: Gauge::default(),
            stale_after,
            slots: FairUsage::new(SLOTS),
            partitions: FairUsage::new(PARTITIONS),
            limited: None,
            by_use: BTreeMap::new(),
        }
    }

    /// Limits the partitions of all sessions to `bytes_max`. A request beyond that gets no session.
    pub(crate) fn within(self, bytes_max: usize, bytes: Gauge) -> Self {
        Self {
            partitions_max: bytes_max / PARTITION_BYTES,
            bytes,
            ..self
        }
    }

    /// Validates a request's session id and epoch, and updates the session with the request's added
    /// and forgotten partitions. `draw` is a random number from which a new session's id is
    /// derived.
    ///
    /// # Errors
    /// [`SessionError`]; start a new session.
    pub(crate) fn begin(
        &mut self,
        user: &Principal,
        (id, epoch): (i32, i32),
        asked: &[(Key, FetchParams)],
        forgotten: &[Key],
        now: Duration,
        draw: u64,
    ) -> Result<FetchContext, SessionError> {
        let is_own = self.sessions.get(&id).is_some_and(|it| it.user == *user);
        // Longer names belong to no topic, and would make the size of a session unbounded.
        let fits = asked
            .iter()
            .all(|(key, _)| key.wire_name().len() <= TOPIC_NAME_BYTES_MAX);
        let is_full = matches!(epoch, 0 | -1);
        if is_own && (is_full || !fits) {
            self.close(id);
        }
        let begun = match epoch {
            0 if fits => Ok(self.create(user, asked, now, draw)),
            0 | -1 => Ok(FetchContext::Sessionless),
            _ if is_own => self.resume(id, epoch, asked, forgotten, now),
            _ => Err(SessionError::NotFound),
        };
        self.bytes.set(self.partitions.used() * PARTITION_BYTES);
        begun
    }

    fn resume(
        &mut self,
        id: i32,
        epoch: i32,
        asked: &[(Key, FetchParams)],
        forgotten: &[Key],
        now: Duration,
    ) -> Result<FetchContext, SessionError> {
        let slot = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        if slot.epoch != epoch {
            return Err(SessionError::WrongEpoch);
        }
        let by_id = slot.session.by_id();
        let mixed = asked
            .iter()
            .any(|(key, _)| by_id.is_some_and(|by| by != key.name.is_none()));
        if mixed {
            return Err(SessionError::MixedIds);
        }
        slot.epoch = next_epoch(epoch);
        self.by_use.remove(&(slot.last_used, id));
        slot.last_used = now;
        self.by_use.insert((now, id), ());
        let before = slot.session.len();
        for key in forgotten {
            slot.session.forget(key);
        }
        for (key, asked) in asked {
            slot.session.upsert(key.clone(), *asked);
        }
        self.partitions
            .replace(&slot.user, before, slot.session.len());
        if slot.session.is_empty() {
            self.close(id);
            return Ok(FetchContext::Sessionless);
        }
        if self.partitions.used() > self.partitions_max
            && let user = slot.user.clone()
            && !self.make_room(&user, 0, 0, now)
        {
            self.close(id);
            return Err(SessionError::NotFound);
        }
        Ok(FetchContext::Incremental { id, epoch })
    }

    fn create(
        &mut self,
        user: &Principal,
        asked: &[(Key, FetchParams)],
        now: Duration,
        draw: u64,
    ) -> FetchContext {
        if asked.is_empty() || !self.make_room(user, 1, asked.len(), now) {
            return FetchContext::Sessionless;
        }
        let mut id = (draw % (i32::MAX as u64 - 1)) as i32 + 1;
        while self.sessions.contains_key(&id) {
            id = if id == i32::MAX { 1 } else { id + 1 };
        }
        let mut session = Session::default();
        for (key, asked) in asked {
            session.upsert(key.clone(), *asked);
        }
        self.slots.add(user, 1);
        self.partitions.add(user, session.len());
        self.sessions.insert(
            id,
            CachedSession {
                session,
                user: user.clone(),
                epoch: 1,
                last_used: now,
            },
        );
        self.by_use.insert((now, id), ());
        FetchContext::Created { id }
    }

    /// Makes room for more `slots` and `partitions` of `user`. Evicts stale sessions, and then those of
    /// the largest holder while it holds more than `user` would. Returns whether that was enough.
    fn make_room(
        &mut self,
        user: &Principal,
        slots: usize,
        partitions: usize,
        now: Duration,
    ) -> bool {
        loop {
            let has_slot = self.slots.used() + slots <= self.sessions_max;
            if has_slot && self.partitions.used() + partitions <= self.partitions_max {
                return true;
            }
            if self.evict(now) {
                continue;
            }
            let (usage, amount, limit) = if has_slot {
                (&self.partitions, partitions, self.partitions_max)
            } else {
                (&self.slots, slots, self.sessions_max)
            };
            let wanted = usage.held(user) + amount;
            let Some((largest, _)) = usage.largest().filter(|(_, held)| *held > wanted) else {
                self.limited = Some(usage.exceeded(user, limit)).filter(|it| it.held > 0);
                return false;
            };
            self.limited = Some(usage.exceeded(largest, limit));
            let mut ids = self.by_use.keys().map(|(_, id)| *id);
            let id = ids.find(|id| self.sessions[id].user == *largest);
            self.close(id.expect("a holder has a session"));
        }
    }

    /// Evicts the least recently used session if it is stale. Returns whether it did.
    fn evict(&mut self, now: Duration) -> bool {
        let Some((&(used, id), ())) = self.by_use.first_key_value() else {
            return false;
        };
        if now.saturating_sub(used) < self.stale_after {
            return false;
        }
        self.close(id);
        true
    }

    fn close(&mut self, id: i32) {
        if let Some(slot) = self.sessions.remove(&id) {
            self.by_use.remove(&(slot.last_used, id));
            self.slots.sub(&slot.user, 1);
            self.partitions.sub(&slot.user, slot.session.len());
        }
    }

    /// Returns the session of a request that [`SessionCache::begin`] accepted.
    ///
    /// # Errors
    /// [`SessionError::WrongEpoch`] if another request has used the session since, for example
    /// while this fetch was delayed (KIP-227); [`SessionError::NotFound`] if it was evicted.
    pub(crate) fn session(
        &mut self,
        begin: FetchContext,
    ) -> Result<Option<&mut Session>, SessionError> {
        let (id, expected) = match begin {
            FetchContext::Sessionless => return Ok(None),
            FetchContext::Created { id } => (id, 1),
            FetchContext::Incremental { id, epoch } => (id, next_epoch(epoch)),
        };
        let slot = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        if slot.epoch != expected {
            return Err(SessionError::WrongEpoch);
        }
        Ok(Some(&mut slot.session))
    }
}

/// Epochs count from 1 and wrap to 1.
fn next_epoch(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests;
