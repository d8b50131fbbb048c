//! The broker's bounded cache of fetch sessions. Session epochs detect lost and duplicate requests.
//! Kafka: FetchSessionCache.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::state::TOPIC_NAME_BYTES_MAX;

use super::state::{FetchParams, Key, Session};

/// Maximum number of partitions across all sessions; each takes about 300 bytes. A request that
/// would exceed it gets no session.
const PARTITIONS_MAX: usize = 1 << 20;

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
    user: Box<str>,
    /// The epoch that the next request must have.
    epoch: i32,
    last_used: Duration,
}

/// The fetch sessions, by session id.
#[derive(Debug)]
pub(crate) struct SessionCache {
    sessions: BTreeMap<i32, CachedSession>,
    sessions_max: usize,
    /// A session that has been idle this long may be evicted for a new one.
    stale_after: Duration,
    /// Total number of partitions in all sessions.
    partitions: usize,
    by_use: BTreeMap<(Duration, i32), ()>,
}

impl SessionCache {
    /// Creates a cache for at most `sessions_max` sessions.
    pub(crate) fn new(slots_max: usize, stale_after: Duration) -> Self {
        Self {
            sessions: BTreeMap::new(),
            sessions_max: slots_max,
            stale_after,
            partitions: 0,
            by_use: BTreeMap::new(),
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
        user: &str,
        (id, epoch): (i32, i32),
        asked: &[(Key, FetchParams)],
        forgotten: &[Key],
        now: Duration,
        draw: u64,
    ) -> Result<FetchContext, SessionError> {
        let is_own = self.sessions.get(&id).is_some_and(|it| *it.user == *user);
        // Longer names belong to no topic, and would make the size of a session unbounded.
        let fits = asked
            .iter()
            .all(|(key, _)| key.wire_name().len() <= TOPIC_NAME_BYTES_MAX);
        let is_full = matches!(epoch, 0 | -1);
        if is_own && (is_full || !fits) {
            self.close(id);
        }
        match epoch {
            0 if fits => Ok(self.create(user, asked, now, draw)),
            0 | -1 => Ok(FetchContext::Sessionless),
            _ if is_own => self.resume(id, epoch, asked, forgotten, now),
            _ => Err(SessionError::NotFound),
        }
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
        self.partitions -= slot.session.len();
        for key in forgotten {
            slot.session.forget(key);
        }
        for (key, asked) in asked {
            slot.session.upsert(key.clone(), *asked);
        }
        self.partitions += slot.session.len();
        if slot.session.is_empty() {
            self.close(id);
            return Ok(FetchContext::Sessionless);
        }
        while self.partitions > PARTITIONS_MAX && self.evict(now) {}
        if self.partitions > PARTITIONS_MAX {
            self.close(id);
            return Err(SessionError::NotFound);
        }
        Ok(FetchContext::Incremental { id, epoch })
    }

    fn create(
        &mut self,
        user: &str,
        asked: &[(Key, FetchParams)],
        now: Duration,
        draw: u64,
    ) -> FetchContext {
        if asked.is_empty() || !self.make_room(asked.len(), now) {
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
        self.partitions += session.len();
        self.sessions.insert(
            id,
            CachedSession {
                session,
                user: user.into(),
                epoch: 1,
                last_used: now,
            },
        );
        self.by_use.insert((now, id), ());
        FetchContext::Created { id }
    }

    /// Evicts stale sessions to make room for a new one with `partitions` partitions. Returns
    /// `false` if not enough can be evicted.
    fn make_room(&mut self, partitions: usize, now: Duration) -> bool {
        while self.sessions.len() >= self.sessions_max
            || self.partitions + partitions > PARTITIONS_MAX
        {
            if !self.evict(now) {
                return false;
            }
        }
        true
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
            self.partitions -= slot.session.len();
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
mod tests {
    use highwater_types::TopicId;

    use super::*;

    fn key(partition: i32) -> Key {
        Key {
            id: TopicId::NONE,
            name: Some("t".into()),
            partition,
        }
    }

    fn requested(partitions: std::ops::Range<i32>) -> Vec<(Key, FetchParams)> {
        let asked = FetchParams {
            fetch_offset: 0,
            max_bytes: 1,
            current_epoch: -1,
            last_fetched_epoch: -1,
        };
        partitions
            .map(|partition| (key(partition), asked))
            .collect()
    }

    fn begin(
        cache: &mut SessionCache,
        at: (i32, i32),
        asked: &[(Key, FetchParams)],
        now: u64,
    ) -> Result<FetchContext, SessionError> {
        cache.begin("ann", at, asked, &[], Duration::from_secs(now), now)
    }

    const STALE_AFTER: Duration = Duration::from_secs(120);

    #[test]
    fn a_wrong_epoch_leaves_the_session_usable_at_the_expected_one() {
        let mut cache = SessionCache::new(2, STALE_AFTER);
        let created = begin(&mut cache, (0, 0), &requested(0..2), 0).unwrap();
        let id = created.id();
        assert_eq!(
            begin(&mut cache, (id, 5), &[], 1),
            Err(SessionError::WrongEpoch)
        );
        assert_eq!(
            begin(&mut cache, (id, 1), &[], 1),
            Ok(FetchContext::Incremental { id, epoch: 1 })
        );
        assert_eq!(
            begin(&mut cache, (id, 1), &[], 1),
            Err(SessionError::WrongEpoch)
        );
    }

    #[test]
    fn a_full_cache_creates_no_session_until_one_is_stale() {
        let mut cache = SessionCache::new(1, STALE_AFTER);
        let first = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap();
        assert_eq!(
            begin(&mut cache, (0, 0), &requested(0..1), 60),
            Ok(FetchContext::Sessionless)
        );
        let second = begin(&mut cache, (0, 0), &requested(0..1), 121).unwrap();
        assert_ne!(second, FetchContext::Sessionless);
        assert_eq!(
            begin(&mut cache, (first.id(), 1), &[], 122),
            Err(SessionError::NotFound)
        );
    }

    #[test]
    fn forgetting_the_last_partition_closes_the_session() {
        let mut cache = SessionCache::new(1, STALE_AFTER);
        let id = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap().id();
        let gone = cache.begin("ann", (id, 1), &[], &[key(0)], Duration::ZERO, 0);
        assert_eq!(gone, Ok(FetchContext::Sessionless));
        assert_eq!(
            begin(&mut cache, (id, 2), &[], 0),
            Err(SessionError::NotFound)
        );
    }

    #[test]
    fn sessions_share_a_bound_on_their_partitions() {
        let mut cache = SessionCache::new(10, STALE_AFTER);
        let half = PARTITIONS_MAX as i32 / 2;
        let one = begin(&mut cache, (0, 0), &requested(0..half), 0)
            .unwrap()
            .id();
        let two = begin(&mut cache, (0, 0), &requested(0..half), 0)
            .unwrap()
            .id();
        let more = begin(&mut cache, (0, 0), &requested(0..1), 0);
        assert_eq!(more, Ok(FetchContext::Sessionless));
        assert!(begin(&mut cache, (one, 1), &[], 100).is_ok());
        // A session that grows over the bound is closed.
        let grown = begin(&mut cache, (one, 2), &requested(half..half + 1), 110);
        assert_eq!(grown, Err(SessionError::NotFound));
        let one = begin(&mut cache, (0, 0), &requested(0..half), 110)
            .unwrap()
            .id();
        assert!(one > 0);
        // Evicting a dead client's session makes room.
        let grown = begin(&mut cache, (one, 1), &requested(half..half + 1), 130);
        assert!(grown.is_ok());
        assert_eq!(
            begin(&mut cache, (two, 1), &[], 130),
            Err(SessionError::NotFound)
        );
    }

    #[test]
    fn partitions_that_returned_data_move_to_the_end() {
        let mut cache = SessionCache::new(1, STALE_AFTER);
        let created = begin(&mut cache, (0, 0), &requested(0..3), 0).unwrap();
        let session = cache.session(created).unwrap().expect("session created");
        session.record_sent(&key(0), None, true);
        let order: Vec<i32> = session.partitions().map(|(key, _)| key.partition).collect();
        assert_eq!(order, [1, 2, 0]);
    }

    #[test]
    fn epochs_wrap_to_one() {
        assert_eq!(next_epoch(i32::MAX), 1);
        assert_eq!(next_epoch(1), 2);
    }

    #[test]
    fn another_user_can_neither_use_nor_close_a_session() {
        let mut cache = SessionCache::new(10, STALE_AFTER);
        let id = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap().id();
        let mut as_bob = |epoch| cache.begin("bob", (id, epoch), &[], &[], Duration::ZERO, 0);
        assert_eq!(as_bob(1), Err(SessionError::NotFound));
        assert_eq!(as_bob(-1), Ok(FetchContext::Sessionless));
        assert!(begin(&mut cache, (id, 1), &[], 0).is_ok());
    }

    #[test]
    fn no_session_keeps_a_name_that_is_too_long_for_a_topic() {
        let (mut cache, mut long) = (SessionCache::new(10, STALE_AFTER), requested(1..2));
        long[0].0.name = Some("x".repeat(TOPIC_NAME_BYTES_MAX + 1).into());
        assert_eq!(
            begin(&mut cache, (0, 0), &long, 0),
            Ok(FetchContext::Sessionless)
        );
        let id = begin(&mut cache, (0, 0), &requested(0..1), 0).unwrap().id();
        assert_eq!(
            begin(&mut cache, (id, 1), &long, 0),
            Err(SessionError::NotFound)
        );
        assert_eq!(cache.partitions, 0);
    }
}
