//! Decides when a stored session is saved.
//!
//! The session changes in memory. A packet that promises such a change waits until a snapshot is
//! durable: SUBACK, UNSUBACK and each step of QoS 2. The progress of QoS 1 is saved about once a
//! second, so a crash repeats that much.

use std::collections::BTreeMap;
use std::time::Duration;

/// The time from a change to its snapshot, unless a packet waits for that.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Numbers the snapshots of a connection, from 1. A snapshot includes all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotId(u64);

/// Which changes are durable.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    taken: SnapshotId,
    saved: SnapshotId,
    /// What the next write waits for.
    required: SnapshotId,
    unsaved: Unsaved,
    /// The filters that are not durable, each with the first snapshot that has its last change.
    filters: BTreeMap<Box<str>, SnapshotId>,
    has_failed: bool,
}

/// The changes that no snapshot has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Unsaved {
    #[default]
    None,
    /// Their timer has not started.
    New,
    DueAt(Duration),
    Due,
}

impl Snapshots {
    #[inline]
    pub(super) fn changed(&mut self) {
        if self.unsaved == Unsaved::None {
            self.unsaved = Unsaved::New;
        }
    }

    pub(super) fn require(&mut self) {
        self.required = SnapshotId(self.taken.0 + 1);
        self.changed();
    }

    pub(super) fn filter_changed(&mut self, filter: &str) {
        self.require();
        self.filters.insert(filter.into(), self.required);
    }

    pub(super) fn required(&self) -> Option<SnapshotId> {
        Some(self.required).filter(|it| !self.is_saved(*it))
    }

    /// Whether the snapshot `id` is in progress or complete.
    pub(crate) fn is_taken(&self, id: SnapshotId) -> bool {
        id <= self.taken
    }

    /// Whether to take a snapshot now although no write waits for one.
    pub(crate) fn is_due(&self) -> bool {
        self.unsaved == Unsaved::Due && self.saved == self.taken
    }

    /// Numbers a snapshot, which must include [`Snapshots::changed_filters`].
    pub(crate) fn take(&mut self) -> SnapshotId {
        (self.taken, self.unsaved) = (SnapshotId(self.taken.0 + 1), Unsaved::None);
        self.taken
    }

    /// The coordinator ignores a snapshot that a later one has overtaken, so a change is repeated until
    /// it is durable.
    pub(crate) fn changed_filters(&self) -> impl Iterator<Item = &str> {
        self.filters.keys().map(|it| &**it)
    }

    pub(crate) fn saved(&mut self, id: SnapshotId) {
        self.saved = self.saved.max(id);
        let filters = std::mem::take(&mut self.filters).into_iter();
        self.filters = filters.filter(|(_, first)| *first > id).collect();
    }

    pub(crate) fn is_saved(&self, id: SnapshotId) -> bool {
        id <= self.saved
    }

    /// A snapshot has failed, so the packets that wait for one must never be written.
    pub(crate) fn fail(&mut self) {
        self.has_failed = true;
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(super) fn next_timeout(&mut self, now: impl FnOnce() -> Duration) -> Option<Duration> {
        if self.unsaved == Unsaved::New {
            self.unsaved = Unsaved::DueAt(now() + SAVE_INTERVAL);
        }
        match self.unsaved {
            Unsaved::DueAt(at) => Some(at),
            _ => None,
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Duration) {
        if matches!(self.unsaved, Unsaved::DueAt(at) if at <= now) {
            self.unsaved = Unsaved::Due;
        }
    }

    pub(super) fn check(&self) {
        let (saved, taken, required) = (self.saved.0, self.taken.0, self.required.0);
        assert!(saved <= taken, "snapshot {saved} of {taken} is saved");
        assert!(
            required <= taken + 1,
            "snapshot {required} is required after {taken}"
        );
    }
}
