//! The empty file `unsynced-acks`: the log may have acknowledged records that are not fsynced.
//!
//! A topic's `durability` says how records are acknowledged now. After a switch to `fsync`, only
//! this file tells the next startup that a power loss may have taken acknowledged records.

use highwater_runtime::DiskErrorKind;
use highwater_types::Offset;

use super::Log;

pub(crate) const FILE: &str = "unsynced-acks";

/// The state of a log's `unsynced-acks` file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum UnsyncedAcksFile {
    #[default]
    Absent,
    /// The next sync job makes its directory entry durable.
    Created,
    /// The running sync job does.
    Syncing,
    Durable,
    /// It is removed once the records before `end` are fsynced.
    Obsolete {
        end: Offset,
    },
}

impl UnsyncedAcksFile {
    pub(super) fn on_sync_begin(&mut self) {
        if *self == Self::Created {
            *self = Self::Syncing;
        }
    }

    pub(super) fn on_sync_finish(&mut self) {
        if *self == Self::Syncing {
            *self = Self::Durable;
        }
    }
}

/// Acknowledgements before the fsync (`durability=replicated`).
impl Log {
    /// Whether records may have been acknowledged that are not fsynced, in this run or an earlier one.
    #[must_use]
    pub fn may_have_unsynced_acks(&self) -> bool {
        self.unsynced_acks != UnsyncedAcksFile::Absent
    }

    /// Creates the file, and returns whether it is durable. If not, acknowledge only fsynced records,
    /// and call this again after the next sync job.
    pub fn allow_unsynced_acks(&mut self) -> bool {
        if let UnsyncedAcksFile::Absent | UnsyncedAcksFile::Obsolete { .. } = self.unsynced_acks {
            let created = self.local.dir.disk.create(&self.unsynced_acks_path());
            if created
                .err()
                .is_none_or(|error| error.kind == DiskErrorKind::Exists)
            {
                self.unsynced_acks = UnsyncedAcksFile::Created;
                self.dirty.mark_dir();
            }
        }
        self.unsynced_acks == UnsyncedAcksFile::Durable
    }

    /// Removes the file once all records are fsynced that the log had at the first call. Call it when
    /// acknowledgements begin to wait for the fsync, and again after each sync.
    pub fn end_unsynced_acks(&mut self) {
        let end = match self.unsynced_acks {
            UnsyncedAcksFile::Absent => return,
            // The log may have been truncated since.
            UnsyncedAcksFile::Obsolete { end } => end.min(self.end()),
            _ => self.end(),
        };
        self.unsynced_acks = UnsyncedAcksFile::Obsolete { end };
        if self.synced() >= end && self.local.dir.try_remove(&self.unsynced_acks_path()) {
            self.unsynced_acks = UnsyncedAcksFile::Absent;
            self.dirty.mark_dir();
        }
    }

    fn unsynced_acks_path(&self) -> String {
        format!("{}/{FILE}", self.local.dir.path)
    }
}
