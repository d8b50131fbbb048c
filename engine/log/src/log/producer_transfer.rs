//! Copies the producer state from the leader's log to a follower's log that cannot derive it from
//! its own snapshots and batches (`docs/format/log.md`).

use highwater_types::{Offset, ProducerId, ProducerPage};

use super::Log;
use crate::producer_state::{self, Transactions};

/// Copying the producer state between replicas.
impl Log {
    /// Whether a power loss before the next sync job would lose producer state.
    #[must_use]
    pub fn has_unsynced_producers(&self) -> bool {
        self.local.segments[0].start > Offset::ZERO
            && self.snapshots.durable.is_empty()
            && !self.snapshots.pending.is_empty()
    }

    /// Declares the producer state complete, because no replica can supply the rest. A producer
    /// without state may continue at any sequence number. Durable after the next sync job.
    pub fn accept_producer_loss(&mut self) {
        if self.producers.missing_from.take().is_some() && self.local.failed.is_none() {
            self.take_snapshot();
        }
    }

    /// Returns the state of up to `count_max` producers from the id `from` on, as of `offset`, which
    /// must be in the log. Returns `None` if it cannot be rebuilt there: the follower must fetch
    /// more records first. The state at the log end is always available.
    pub fn read_producers(
        &mut self,
        offset: Offset,
        from: ProducerId,
        count_max: usize,
    ) -> Option<ProducerPage> {
        let mut rebuilt = None;
        if offset < self.end() && !self.producers.is_empty() {
            let first = self.local.segments[0].start;
            if first == Offset::ZERO || self.ensure_snapshot_covers(first, offset) {
                rebuilt = self.history().producers_at(offset, |_| true).ok();
            }
            if rebuilt
                .as_ref()
                .is_none_or(|state| state.missing_from.is_some())
            {
                // Under load a follower may never be at the log end, but it passes a snapshot.
                self.ensure_snapshot_covers(Offset(offset.0 + 1), Offset::MAX);
                return None;
            }
        }
        let state = rebuilt.as_ref().unwrap_or(&self.producers);
        let (page, next) = state.page(from, count_max, &self.producers);
        let snapshot = producer_state::encode(&page, offset, 0);
        Some(ProducerPage {
            from,
            next,
            snapshot,
        })
    }

    /// Merges a page of the leader's producer state. After the last page the state is complete, and
    /// the next sync job makes it durable. Returns false if the page must be requested again: it is
    /// stale or corrupt, or no snapshot could be written.
    #[must_use]
    pub fn install_producers(&mut self, page: &ProducerPage) -> bool {
        let end = self.end();
        let is_wanted =
            self.local.failed.is_none() && self.producers.missing_from == Some(page.from);
        let snapshot = producer_state::decode(&page.snapshot);
        let Some(mut snapshot) = snapshot.filter(|snapshot| is_wanted && snapshot.offset == end)
        else {
            return false;
        };
        if end < self.history().transactions_start() {
            // The transactions have ended, and compaction may have removed their markers.
            snapshot.producers.transactions = Transactions::default();
        }
        self.producers
            .merge_page(snapshot.producers, page.from, page.next);
        if page.next.is_some() {
            return true;
        }
        let first = self.local.segments[0].start;
        self.replace_snapshots(|offset| *offset < first || *offset >= end);
        self.producers.missing_from.is_none()
    }

    /// Replaces the snapshots that satisfy `is_stale` with one at the log end. If that cannot be
    /// written, the producer state counts as missing.
    pub(super) fn replace_snapshots(&mut self, is_stale: impl Fn(&Offset) -> bool) {
        self.snapshots.remove_if(is_stale, &mut self.dirty);
        // A sync job in progress may hold an earlier file with the same name.
        self.sync.invalidate_job();
        self.take_snapshot();
        let end = self.end();
        if end > Offset::ZERO
            && self
                .snapshots
                .pending
                .iter()
                .all(|pending| pending.offset != end)
        {
            self.producers.missing_from = Some(ProducerId(0));
        }
    }
}
