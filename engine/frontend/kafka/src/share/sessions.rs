//! The share sessions of a broker: the partitions and the request epoch of each member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use highwater_runtime::{Charge, Lock, Table};
use highwater_types::{FairUsage, Growth, LimitExceeded, Principal, Resource, TopicIdPartition};

use super::spans::Owner;

/// The epoch of the request that opens a session.
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The epoch of the request that closes a session.
pub(crate) const FINAL_EPOCH: i32 = -1;

const SESSION_BYTES: usize = 1_024;
const PARTITION_BYTES: usize = 64;

/// Why a request was rejected without any effect. The client opens a new session.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ShareSessionError {
    NotFound,
    WrongEpoch,
    TooManyPartitions,
    Limited(LimitExceeded),
}

/// Identifies a session. One user cannot continue, close or replace the session of another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionId {
    pub(crate) group: Arc<str>,
    pub(crate) member: Arc<str>,
    pub(crate) principal: Principal,
}

/// A member, for the duration of one session.
#[derive(Debug)]
pub(crate) struct Member {
    id: SessionId,
    pub(super) owner: Owner,
    is_closed: AtomicBool,
    /// The first partition with records in the last response that had any.
    pub(crate) last_served: Lock<Option<TopicIdPartition>>,
}

impl Member {
    pub(crate) fn group(&self) -> &Arc<str> {
        &self.id.group
    }

    /// Whether the session has ended. That happens before its records are released, so a request
    /// that checks this under the lock of a share partition leaves no record acquired.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}

/// What a request does to its session.
pub(crate) struct SessionChange<'a> {
    pub(crate) epoch: i32,
    pub(crate) added: &'a [TopicIdPartition],
    pub(crate) forgotten: &'a [TopicIdPartition],
}

/// A partition of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionPartition {
    /// The logical time at which it was added: see [`super::ShareManager::tick`].
    pub(crate) added_at: u64,
    /// Whether its last entry in a response had no error. It is then omitted while it has no records.
    pub(crate) is_reported: bool,
}

struct Session {
    member: Arc<Member>,
    connection: u64,
    next_epoch: i32,
    charge: Charge,
    partitions: BTreeMap<TopicIdPartition, SessionPartition>,
}

/// A session is never evicted. It ends at the latest with the connection that has opened it.
pub(super) struct ShareSessions {
    sessions: BTreeMap<SessionId, Session>,
    by_connection: BTreeMap<u64, BTreeSet<SessionId>>,
    counts: FairUsage,
    bytes: Table,
}

impl ShareSessions {
    pub(super) fn new(bytes: Table) -> Self {
        Self {
            sessions: BTreeMap::new(),
            by_connection: BTreeMap::new(),
            counts: FairUsage::new(Resource {
                name: "share_sessions",
                limit: "group.share.max.share.sessions",
            }),
            bytes,
        }
    }

    pub(super) fn count(&self) -> usize {
        self.sessions.len()
    }

    /// Opens a session at the logical time `now`. As in Kafka, it replaces an earlier session of the
    /// member, which keeps its acquisition locks.
    pub(super) fn open(
        &mut self,
        id: SessionId,
        connection: u64,
        added: &[TopicIdPartition],
        sessions_max: usize,
        now: u64,
    ) -> Result<Arc<Member>, LimitExceeded> {
        let partitions = BTreeMap::from_iter(added.iter().map(|it| (*it, added_at(now))));
        let len = memory_len(&id, partitions.len());
        let (own, principal) = (self.sessions.get(&id), &id.principal);
        let freed = own.map_or(0, |it| it.charge.amount());
        self.counts
            .admit(principal, usize::from(own.is_none()), sessions_max)?;
        self.bytes
            .admit(principal, len.saturating_sub(freed), Growth::Existing)?;
        let member = Arc::new(Member {
            owner: self.remove(&id).map_or(Owner(now), |it| it.owner),
            id: id.clone(),
            is_closed: AtomicBool::new(false),
            last_served: Lock::default(),
        });
        self.counts.add(principal, 1);
        self.by_connection
            .entry(connection)
            .or_default()
            .insert(id.clone());
        let session = Session {
            member: Arc::clone(&member),
            connection,
            next_epoch: 1,
            charge: self.bytes.charge(principal, len),
            partitions,
        };
        self.sessions.insert(id, session);
        Ok(member)
    }

    /// Applies a later request of a session. After [`FINAL_EPOCH`], release the member's records.
    pub(super) fn update(
        &mut self,
        id: &SessionId,
        change: &SessionChange<'_>,
        partitions_max: usize,
        now: u64,
    ) -> Result<Arc<Member>, ShareSessionError> {
        if change.epoch == FINAL_EPOCH {
            return self.remove(id).ok_or(ShareSessionError::NotFound);
        }
        let session = self
            .sessions
            .get_mut(id)
            .ok_or(ShareSessionError::NotFound)?;
        if change.epoch != session.next_epoch {
            return Err(ShareSessionError::WrongEpoch);
        }
        let partitions = &mut session.partitions;
        let new = change
            .added
            .iter()
            .filter(|it| !partitions.contains_key(it))
            .count();
        if new > partitions_max.saturating_sub(partitions.len()) {
            // Otherwise a client could never replace the partitions of deleted topics.
            let forgotten = change
                .forgotten
                .iter()
                .filter(|it| partitions.contains_key(it));
            if new > BTreeSet::from_iter(forgotten).len() {
                return Err(ShareSessionError::TooManyPartitions);
            }
        }
        let admitted = self
            .bytes
            .admit(&id.principal, new * PARTITION_BYTES, Growth::Existing);
        admitted.map_err(ShareSessionError::Limited)?;
        for key in change.added {
            partitions.entry(*key).or_insert(added_at(now));
        }
        for key in change.forgotten {
            partitions.remove(key);
        }
        session.charge.resize(memory_len(id, partitions.len()));
        session.next_epoch = change.epoch.checked_add(1).unwrap_or(1);
        Ok(Arc::clone(&session.member))
    }

    /// The partitions of the session of `member`, if it is still open. Add and remove none.
    pub(super) fn partitions(
        &mut self,
        member: &Member,
    ) -> Option<&mut BTreeMap<TopicIdPartition, SessionPartition>> {
        let session = self.sessions.get_mut(&member.id)?;
        (!member.is_closed()).then_some(&mut session.partitions)
    }

    /// Closes the sessions that `connection` has opened. Release the records of the returned members.
    pub(super) fn disconnect(&mut self, connection: u64) -> Vec<Arc<Member>> {
        let ids = self.by_connection.remove(&connection).unwrap_or_default();
        ids.iter().filter_map(|id| self.remove(id)).collect()
    }

    fn remove(&mut self, id: &SessionId) -> Option<Arc<Member>> {
        let session = self.sessions.remove(id)?;
        if let Some(ids) = self.by_connection.get_mut(&session.connection) {
            ids.remove(id);
        }
        self.counts.sub(&id.principal, 1);
        session.member.is_closed.store(true, Ordering::Release);
        Some(session.member)
    }
}

fn added_at(now: u64) -> SessionPartition {
    SessionPartition {
        added_at: now,
        is_reported: false,
    }
}

fn memory_len(id: &SessionId, partition_count: usize) -> usize {
    SESSION_BYTES + id.group.len() + id.member.len() + partition_count * PARTITION_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty() -> ShareSessions {
        ShareSessions::new(Table::unmonitored(
            highwater_types::MemoryKind::ShareGroups,
            &Default::default(),
        ))
    }

    fn open(
        sessions: &mut ShareSessions,
        user: &str,
        member: &str,
        connection: u64,
    ) -> Option<Arc<Member>> {
        let id = SessionId {
            group: "g".into(),
            member: member.into(),
            principal: Principal::user(user),
        };
        sessions.open(id, connection, &[], 2, connection).ok()
    }

    #[test]
    fn a_user_at_the_limit_can_replace_its_sessions_and_leaves_room_for_others() {
        let mut sessions = empty();
        let requests = [
            ("ann", "a"),
            ("ann", "b"),
            ("ann", "c"),
            ("ann", "a"),
            ("bob", "d"),
        ];
        let opened = requests.map(|(user, member)| open(&mut sessions, user, member, 1).is_some());
        assert_eq!(opened, [true, true, false, true, true]);
        assert_eq!(sessions.disconnect(1).len(), 3);
        assert_eq!(
            (
                sessions.counts.used(),
                sessions.bytes.with_usage(FairUsage::used)
            ),
            (0, 0)
        );
    }

    #[test]
    fn another_user_with_the_same_member_id_has_its_own_session_and_locks() {
        let mut sessions = empty();
        let ann = open(&mut sessions, "ann", "a", 1).unwrap();
        let bob = open(&mut sessions, "bob", "a", 2).unwrap();
        sessions.disconnect(2);
        assert!(!ann.is_closed() && ann.owner != bob.owner);
    }

    #[test]
    fn a_new_session_keeps_the_locks_and_outlives_the_old_connection() {
        let mut sessions = empty();
        let [old, new] = [1, 2].map(|it| open(&mut sessions, "ann", "a", it).unwrap());
        assert!(sessions.disconnect(1).is_empty());
        assert_eq!(
            (old.is_closed(), new.is_closed(), new.owner),
            (true, false, old.owner)
        );
    }
}
