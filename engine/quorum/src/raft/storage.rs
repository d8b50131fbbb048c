//! The in-memory Raft log, which implements raft-rs's `Storage`.

use std::collections::VecDeque;

use ::raft::eraftpb;
use ::raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use bytes::Bytes;
use highwater_types::strict_checks;

use super::convert::{conf_state, raft_snapshot};
use crate::entry::{LogId, Snapshot};
use crate::members::Members;

/// The entries after `base`, including some that may not be durable yet.
///
/// Invariants: the indexes of `entries` continue `base` without a gap, and `applied` is not before `base`.
pub(super) struct MemoryStorage {
    pub hard: eraftpb::HardState,
    /// The membership as of `applied`.
    pub members: Members,
    pub base: LogId,
    pub entries: VecDeque<eraftpb::Entry>,
    /// The last entry that was handed out to be applied.
    pub applied: LogId,
}

impl MemoryStorage {
    fn last(&self) -> u64 {
        self.base.index + self.entries.len() as u64
    }

    /// Resets the log to start after a snapshot from the leader.
    pub fn install_snapshot(&mut self, base: &Snapshot) {
        self.entries.clear();
        self.base = base.log_id;
        self.applied = base.log_id;
        self.members.clone_from(&base.members);
        self.check();
    }

    /// Appends `entries`, replacing the log from their first index onwards.
    pub fn append(&mut self, entries: Vec<eraftpb::Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.base.index, "append into the snapshot");
        assert!(first.index <= self.last() + 1, "a gap in the log");
        let kept = first.index - self.base.index - 1;
        self.entries.truncate(kept as usize);
        self.entries.extend(entries);
        self.check();
    }

    /// Whether any committed entry after index `previous_commit` is a membership change.
    pub fn changes_members(&self, previous_commit: u64) -> bool {
        if self.hard.commit <= previous_commit {
            return false;
        }
        let entries = self.entries.iter().rev();
        let entries = entries.take_while(|entry| entry.index > previous_commit);
        let mut entries = entries.filter(|entry| entry.index <= self.hard.commit);
        entries.any(|entry| entry.entry_type != eraftpb::EntryType::EntryNormal)
    }

    /// Drops the entries up to `index`, except for the newest `bytes_max` bytes of them.
    pub fn compact(&mut self, index: u64, bytes_max: u64) {
        let covered = index.saturating_sub(self.base.index) as usize;
        let mut bytes = 0;
        let newest_first = self.entries.iter().take(covered).rev();
        let retained = newest_first.take_while(|entry| {
            bytes += entry.data.len() as u64;
            bytes <= bytes_max
        });
        let dropped_count = covered - retained.count();
        if let Some(last) = self.entries.drain(..dropped_count).next_back() {
            self.base = LogId {
                index: last.index,
                term: last.term,
            };
        }
        self.check();
    }

    /// Strict, because the entries come from the disk and from other nodes.
    #[track_caller]
    fn check(&self) {
        if !strict_checks::are_enabled() {
            return;
        }
        let Self { base, applied, .. } = *self;
        assert!(
            base.index <= applied.index,
            "base {base:?} is past applied {applied:?}"
        );
        if let (Some(first), Some(last)) = (self.entries.front(), self.entries.back()) {
            assert_eq!(first.index, base.index + 1, "a gap after the snapshot");
            assert_eq!(last.index, self.last(), "a gap in the log");
        }
    }
}

impl Storage for MemoryStorage {
    fn initial_state(&self) -> ::raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), conf_state(&self.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> ::raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.base.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        let (from, count) = ((low - self.base.index - 1) as usize, (high - low) as usize);
        let wanted = self.entries.iter().skip(from).take(count);
        let mut bytes = 0;
        // The first entry is always returned, regardless of its size.
        let fits = wanted.take_while(|entry| {
            let is_first = bytes == 0;
            bytes += 1 + entry.data.len() as u64;
            is_first || bytes <= bytes_max
        });
        Ok(fits.cloned().collect())
    }

    fn term(&self, index: u64) -> ::raft::Result<u64> {
        let Some(position) = index.checked_sub(self.base.index) else {
            return Err(Error::Store(StorageError::Compacted));
        };
        let Some(position) = position.checked_sub(1) else {
            return Ok(self.base.term);
        };
        let entry = self.entries.get(position as usize);
        entry
            .map(|entry| entry.term)
            .ok_or(Error::Store(StorageError::Unavailable))
    }

    fn first_index(&self) -> ::raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> ::raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns only the log id and the membership. `Task::send` fills in the state machine's state,
    /// which may be newer.
    fn snapshot(&self, _request_index: u64, _to: u64) -> ::raft::Result<eraftpb::Snapshot> {
        Ok(raft_snapshot(Snapshot {
            log_id: self.applied,
            members: self.members.clone(),
            state: Bytes::new(),
        }))
    }
}
