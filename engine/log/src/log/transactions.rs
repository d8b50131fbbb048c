//! Transaction queries: the last stable offset, and the aborted transactions in a range.
//!
//! There is no transaction index file. The producer snapshot at the end of a segment lists the
//! aborts in that segment; without it, they are rebuilt from batch headers.

use std::sync::Arc;

use highwater_types::{Offset, SegmentNo};

use super::Log;
use crate::error::{LogError, ReadError};
use crate::producer_state::{AbortIndex, AbortedTransaction, Transactions};
use crate::segment::Segment;

/// The cached aborts of a sealed segment.
#[derive(Debug)]
pub(crate) struct SegmentAborts {
    /// Covers at least the segment.
    index: AbortIndex,
    /// The segment's end offset when the index was loaded.
    end: Offset,
    /// No transaction that began below this offset was open at `end`.
    stable: Offset,
}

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
        let from = from.max(used_from).max(self.transactions_start());
        if from >= end {
            return Ok(found);
        }
        let mut next = from;
        loop {
            let segment = &self.segments[self.segment_at(next)];
            if live.index.from <= next || segment.no == self.last().no {
                self.check_known(&live.index, from, end)?;
                live.index.collect(next, end, &mut found);
                break;
            }
            let sealed = self.segment_aborts(segment)?;
            self.check_known(&sealed.index, from, end)?;
            if sealed.index.collect(next, end, &mut found) || sealed.stable >= end {
                break;
            }
            next = segment.end;
        }
        Ok(found)
    }

    /// The offset below which batches do not count for the transaction state.
    pub(super) fn transactions_start(&self) -> Offset {
        self.segments[0].start.max(self.compaction().clean)
    }

    fn check_known(&self, index: &AbortIndex, from: Offset, end: Offset) -> Result<(), ReadError> {
        let Some(unknown) = index.unknown.filter(|it| it.from < end && from < it.end) else {
            return Ok(());
        };
        let segment = &self.segments[self.segment_at(unknown.hidden)];
        Err(ReadError::TransactionsUnknown {
            segment: segment.no,
            file: segment.path(&self.dir),
            from: unknown.from,
            end: unknown.end,
        })
    }

    fn segment_aborts(&self, segment: &Segment) -> Result<Arc<SegmentAborts>, ReadError> {
        let (start, end) = (segment.start.max(self.transactions_start()), segment.end);
        let cached = segment.cache().aborts.clone();
        if let Some(cached) = cached.filter(|it| it.index.from <= start && it.end == end) {
            return Ok(cached);
        }
        let transactions = self.transactions_at(start, end)?;
        let loaded = Arc::new(SegmentAborts {
            stable: transactions.first_open().unwrap_or(end),
            index: transactions.index,
            end,
        });
        segment.cache().aborts = Some(Arc::clone(&loaded));
        Ok(loaded)
    }

    /// Rebuilds the transaction state as of `end`, with all aborts from `start` on. Snapshots that
    /// were taken while corruption hid batches are not used: it may have been repaired since.
    fn transactions_at(&self, start: Offset, end: Offset) -> Result<Transactions, ReadError> {
        let floor = self.transactions_start();
        let covers = |index: &AbortIndex| {
            index.from <= start && index.unknown.is_none_or(|it| it.end <= floor)
        };
        match self.producers_at(end, |state| covers(&state.transactions.index)) {
            Ok(producers) => Ok(producers.transactions),
            Err(LogError::Disk(error)) => Err(error.into()),
            Err(error) => unreachable!("a scan fails only with a disk error: {error}"),
        }
    }

    /// Rebuilds the transaction state that corruption in segment `no`, which is intact now, had
    /// hidden. After a disk error the state stays unknown, and the next read queues the segment for
    /// verification again.
    pub(super) fn rebuild_transactions(&mut self, no: SegmentNo) {
        let Some(segment) = self.segments.iter().find(|segment| segment.no == no) else {
            return;
        };
        let (start, end) = (segment.start, segment.end);
        let is_hit = |index: &AbortIndex| {
            let unknown = index.unknown;
            unknown.is_some_and(|it| it.hidden < end && start < it.end)
        };
        for segment in &mut self.segments {
            segment.cache_mut().aborts.take_if(|it| is_hit(&it.index));
        }
        if is_hit(&self.producers.transactions.index)
            && let Ok(mut rebuilt) = self.transactions_at(self.last().start, self.end())
        {
            rebuilt.merge_open(&self.producers.transactions);
            self.producers.transactions = rebuilt;
        }
    }
}
