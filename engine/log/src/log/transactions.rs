//! Transaction queries: the last stable offset, and the aborted transactions in a range.
//!
//! There is no transaction index file. The producer snapshot at the end of a segment lists the
//! aborts in that segment; without it, they are rebuilt from batch headers.

use highwater_types::{Offset, SegmentNo};

use super::Log;
use crate::error::ReadError;
use crate::producer_state::{AbortIndex, AbortedTransaction};
use crate::segments::Segments;

/// Transactions.
impl Log {
    /// Whether the log has a transaction marker that was appended since it was opened and is not
    /// durable yet.
    #[must_use]
    pub fn has_unsynced_marker(&self) -> bool {
        self.producers.newest_marker >= Some(self.sync.point().offset)
    }

    /// Returns the aborted transactions that overlap `[from, end)`, ordered by marker offset. `end`
    /// must not exceed the last stable offset. Kafka: `collectAbortedTransactions` (KIP-98).
    ///
    /// # Errors
    /// [`ReadError::TransactionsUnknown`]: transactional batches in the reported range must not be
    /// served as committed until the segment is repaired. [`ReadError::Disk`]: retry.
    pub fn aborted_transactions(
        &self,
        from: Offset,
        end: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let (live, mut found) = (&self.producers.transactions, Vec::new());
        let Some(used_from) = live.used_from else {
            return Ok(found);
        };
        let from = from.max(used_from).max(self.history().transactions_start());
        if from >= end {
            return Ok(found);
        }
        let mut next = from;
        loop {
            let segment = self.local.segments.containing(next);
            if live.index.from <= next || self.local.segments.is_active(segment) {
                check_known(&self.local.segments, &live.index, from, end)?;
                live.index.collect(next, end, &mut found);
                break;
            }
            let sealed = self.history().segment_aborts(segment)?;
            check_known(&self.local.segments, &sealed.index, from, end)?;
            if sealed.index.collect(next, end, &mut found) || sealed.stable >= end {
                break;
            }
            next = segment.end;
        }
        Ok(found)
    }

    /// Rebuilds the transaction state that corruption in segment `no`, which is intact now, had
    /// hidden. After a disk error the state stays unknown, and the next read queues the segment for
    /// verification again.
    pub(super) fn rebuild_transactions(&mut self, no: SegmentNo) {
        let Some(segment) = self.local.segments.find(no) else {
            return;
        };
        let (start, end) = (segment.start, segment.end);
        let is_affected = |index: &AbortIndex| {
            let unknown = index.unknown;
            unknown.is_some_and(|range| range.hidden < end && start < range.end)
        };
        for segment in self.local.segments.iter_mut() {
            segment
                .cache_mut()
                .aborts
                .take_if(|aborts| is_affected(&aborts.index));
        }
        if is_affected(&self.producers.transactions.index)
            && let Ok(mut rebuilt) = self
                .history()
                .transactions_at(self.local.segments.active().start, self.end())
        {
            rebuilt.merge_open(&self.producers.transactions);
            self.producers.transactions = rebuilt;
        }
    }
}

/// Fails if corruption hides the outcome of transactions in `[from, end)` from `index`.
fn check_known(
    segments: &Segments,
    index: &AbortIndex,
    from: Offset,
    end: Offset,
) -> Result<(), ReadError> {
    let Some(unknown) = index
        .unknown
        .filter(|range| range.from < end && from < range.end)
    else {
        return Ok(());
    };
    let segment = segments.containing(unknown.hidden);
    Err(ReadError::TransactionsUnknown {
        segment: segment.no,
        file: segment.path(),
        from: unknown.from,
        end: unknown.end,
    })
}
