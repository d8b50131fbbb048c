//! The grace periods of the wills of clients that a drained or stopping broker has disconnected.
//!
//! Only their lengths are stored, so a new coordinator starts them again.

use std::collections::{BTreeMap, BTreeSet};

use highwater_types::SessionKey;

/// The running grace periods. Times are in monotonic ms.
#[derive(Debug, Default)]
pub(super) struct WillGrace {
    /// The end of each period, and whether the will is due then.
    by_key: BTreeMap<SessionKey, (u64, bool)>,
    by_end: BTreeSet<(u64, SessionKey)>,
}

impl WillGrace {
    pub(super) fn start(&mut self, key: &SessionKey, now_ms: u64, grace_s: u16) {
        self.remove(key);
        let end_ms = now_ms + u64::from(grace_s) * 1_000;
        self.by_key.insert(key.clone(), (end_ms, false));
        self.by_end.insert((end_ms, key.clone()));
    }

    pub(super) fn contains(&self, key: &SessionKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// Makes the will of `key` due at the end of its period. Returns `false` if it has none.
    pub(super) fn defer(&mut self, key: &SessionKey) -> bool {
        self.by_key
            .get_mut(key)
            .map(|(_, is_due)| *is_due = true)
            .is_some()
    }

    pub(super) fn remove(&mut self, key: &SessionKey) {
        if let Some((end_ms, _)) = self.by_key.remove(key) {
            self.by_end.remove(&(end_ms, key.clone()));
        }
    }

    pub(super) fn next_end_ms(&self) -> Option<u64> {
        self.by_end.first().map(|(end_ms, _)| *end_ms)
    }

    /// Removes a period that has ended. Also returns whether its will is due.
    pub(super) fn pop_ended(&mut self, now_ms: u64) -> Option<(SessionKey, bool)> {
        self.next_end_ms().filter(|end_ms| *end_ms <= now_ms)?;
        let (_, key) = self.by_end.pop_first()?;
        let (_, is_due) = self.by_key.remove(&key).expect("both indexes have it");
        Some((key, is_due))
    }
}
