//! Delays commits while a backup cuts the partitions, and tells it whether one has begun all the same.

use std::collections::BTreeSet;
use std::sync::Arc;

/// A hold ends this long after its last request, also if the controller that has asked for it is gone.
const HOLD_MS_MAX: u64 = 5_000;

/// The latest hold of one coordinator. It is not stored, so a load breaks it.
#[derive(Debug, Default)]
pub(super) struct Hold {
    id: Option<u64>,
    /// Whether a commit has begun since the hold was requested.
    is_broken: bool,
    /// Monotonic.
    until_ms: u64,
    /// The transactional ids whose commits have waited for it.
    delayed: BTreeSet<Arc<str>>,
}

impl Hold {
    /// A repeated request renews the hold, unless that has ended.
    pub(super) fn begin(&mut self, id: u64, now_ms: u64) {
        let is_new = self.id.replace(id) != Some(id);
        self.is_broken &= !is_new;
        if is_new || now_ms < self.until_ms {
            self.until_ms = now_ms + HOLD_MS_MAX;
        }
        self.check();
    }

    /// Returns the transactional ids that may continue.
    pub(super) fn release(&mut self, id: u64) -> BTreeSet<Arc<str>> {
        if self.id != Some(id) {
            return BTreeSet::new();
        }
        self.until_ms = 0;
        std::mem::take(&mut self.delayed)
    }

    /// If the commit of `transactional_id` must wait, returns until when at most.
    pub(super) fn delay(&mut self, transactional_id: &Arc<str>, now_ms: u64) -> Option<u64> {
        if now_ms >= self.until_ms {
            self.delayed.clear();
            return None;
        }
        self.delayed.insert(Arc::clone(transactional_id));
        self.check();
        Some(self.until_ms)
    }

    pub(super) fn on_commit(&mut self) {
        self.is_broken = true;
    }

    pub(super) fn is_intact(&self, id: u64) -> bool {
        self.id == Some(id) && !self.is_broken
    }

    fn check(&self) {
        let is_unused = self.until_ms == 0 && self.delayed.is_empty();
        assert!(self.id.is_some() || is_unused, "{self:?}");
    }
}
