//! The sessions of one partition, indexed by the broker of their connection and by their deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_types::{BrokerId, ConnectionId, SessionKey, SessionResponse};

use super::subscriptions::Subscriptions;
use super::usage::{UsageChanges, session_bytes};

/// The sessions by session key. Change a session by removing and inserting it.
#[derive(Debug, Default)]
pub(super) struct SessionTable {
    pub(super) by_key: BTreeMap<SessionKey, Session>,
    /// The connected sessions, by the broker and incarnation of their owner.
    pub(super) connected: BTreeMap<(BrokerId, u64), BTreeSet<SessionKey>>,
    /// The [`Session::timer`] deadlines.
    pub(super) timers: BTreeSet<(u64, SessionKey)>,
    pub(super) stored_count: usize,
    pub(super) offline_count: usize,
    pub(super) usage: UsageChanges,
}

/// A session that outlives its connection, or whose connection has a will or presence records.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) owner: ConnectionId,

    /// The client's address, while the connection is open and needs a disconnect record.
    pub(super) presence_address: Option<Arc<str>>,
    pub(super) epoch: u32,
    /// The number of the owner's newest snapshot.
    pub(super) snapshot: u64,
    pub(super) expiry_s: u32,
    /// Whether the owner has resumed the session, and not created it.
    pub(super) is_resumed: bool,
    /// Whether the owner has cancelled the delayed will of the previous connection.
    pub(super) has_cancelled_will: bool,
    /// When the last connection ended, by the wall clock; `None` while it is open. No timer
    /// depends on it.
    pub(super) disconnected_ms: Option<i64>,
    pub(super) subscriptions: Subscriptions,
    pub(super) progress: Bytes,
    /// While disconnected: when the connection ended and the next deadline, in ms of coordinator
    /// time.
    pub(super) timer: Option<(u64, u64)>,
}

impl SessionTable {
    /// Adds a session. Its deadline is its expiry, or the end of `will_delay_s` if that is earlier.
    pub(super) fn insert(
        &mut self,
        key: &SessionKey,
        mut session: Session,
        will_delay_s: Option<u32>,
    ) {
        let (stored, offline) = session.counts(key);
        self.usage.add(key, stored, session.bytes(key));
        self.stored_count += stored;
        self.offline_count += offline;
        if let Some((since_ms, at_ms)) = &mut session.timer {
            *at_ms = deadline_ms(
                *since_ms,
                session.expiry_s.min(will_delay_s.unwrap_or(u32::MAX)),
            );
            if *at_ms < u64::MAX {
                self.timers.insert((*at_ms, key.clone()));
            }
        } else {
            let owned = self
                .connected
                .entry((session.owner.node, session.owner.incarnation));
            owned.or_default().insert(key.clone());
        }
        let replaced = self.by_key.insert(key.clone(), session);
        assert!(
            replaced.is_none(),
            "a session is removed before it is inserted again"
        );
    }

    pub(super) fn remove(&mut self, key: &SessionKey) -> Option<Session> {
        let session = self.by_key.remove(key)?;
        let (stored, offline) = session.counts(key);
        self.usage.sub(key, stored, session.bytes(key));
        self.stored_count -= stored;
        self.offline_count -= offline;
        let broker = (session.owner.node, session.owner.incarnation);
        if let Some((_, at_ms)) = session.timer {
            self.timers.remove(&(at_ms, key.clone()));
        } else if let Some(owned) = self.connected.get_mut(&broker)
            && owned.remove(key)
            && owned.is_empty()
        {
            self.connected.remove(&broker);
        }
        Some(session)
    }

    /// Releases the usage of all sessions, before the table is dropped.
    pub(super) fn unload(&mut self) {
        for (key, session) in &self.by_key {
            self.usage
                .sub(key, session.counts(key).0, session.bytes(key));
        }
    }

    pub(super) fn check(&self) {
        let connected: usize = self.connected.values().map(BTreeSet::len).sum();
        let (indexed, all) = (connected + self.timers.len(), self.by_key.len());
        assert!(indexed <= all, "{indexed} of {all} sessions are indexed");
        let (offline, stored) = (self.offline_count, self.stored_count);
        assert!(
            offline.max(stored) <= all,
            "of {all} sessions, {offline} are offline and {stored} stored"
        );
    }
}

impl Session {
    /// The response to the owner's request to acquire the session.
    pub(super) fn acquired(&self) -> SessionResponse {
        let state = || (self.subscriptions.encode(), self.progress.clone());
        match self.disconnected_ms {
            Some(_) => SessionResponse::Fenced,
            None => SessionResponse::Acquired {
                epoch: self.epoch,
                resumed: self.is_resumed.then(state),
            },
        }
    }

    /// What the session counts for in the memory account, without its will.
    pub(super) fn bytes(&self, key: &SessionKey) -> usize {
        session_bytes(key, self.expiry_s) + self.subscriptions.bytes + self.progress.len()
    }

    /// What the session adds to the numbers of stored and of offline sessions.
    fn counts(&self, key: &SessionKey) -> (usize, usize) {
        let count = |holds: bool| usize::from(holds && key.internal_name().is_none());
        (
            count(self.expiry_s > 0),
            count(self.disconnected_ms.is_some()),
        )
    }
}

/// The end of an interval that began at `since_ms`. `u32::MAX` seconds never end (3.1.2.11.2).
pub(super) fn deadline_ms(since_ms: u64, interval_s: u32) -> u64 {
    match interval_s {
        u32::MAX => u64::MAX,
        _ => since_ms + u64::from(interval_s) * 1_000,
    }
}
