//! Rebuilds the producer state at an earlier offset, from a snapshot and the batches after it.

use std::sync::Arc;

use highwater_runtime::FileBackend;
use highwater_types::Offset;

use super::Log;
use super::compaction::Compaction;
use super::snapshots::Snapshots;
use crate::error::{LogError, ReadError};
use crate::local_log::{LocalLog, Step};
use crate::producer_state::{self, AbortIndex, ProducerState, Transactions};
use crate::scan::fingerprint;
use crate::segment::Segment;

/// The cached aborts of a sealed segment.
#[derive(Debug)]
pub(crate) struct SegmentAborts {
    /// Covers at least the segment.
    pub(super) index: AbortIndex,
    /// The segment's end offset when the index was loaded.
    end: Offset,
    /// No transaction that began below this offset was open at `end`.
    pub(super) stable: Offset,
}

/// The files from which a log's producer state can be rebuilt.
pub(super) struct ProducerHistory<'a> {
    local: &'a LocalLog,
    snapshots: &'a Snapshots,
    compaction: &'a Compaction,
}

impl Log {
    pub(super) fn history(&self) -> ProducerHistory<'_> {
        ProducerHistory {
            local: &self.local,
            snapshots: &self.snapshots,
            compaction: &self.compaction,
        }
    }
}

impl ProducerHistory<'_> {
    /// Rebuilds the producer state as of `end` from the newest snapshot up to `end` that
    /// `is_usable`, and later batches.
    pub(super) fn producers_at(
        &self,
        end: Offset,
        is_usable: impl Fn(&ProducerState) -> bool,
    ) -> Result<ProducerState, LogError> {
        let first = self.local.segments[0].start;
        let known = self.snapshots.offsets();
        let mut known: Vec<Offset> = known.filter(|at| (first..=end).contains(at)).collect();
        known.sort_unstable();
        let newest = known.iter().rev().find_map(|offset| {
            Some((
                *offset,
                self.load_snapshot(*offset, true).filter(&is_usable)?,
            ))
        });
        let (from, mut producers) = newest.unwrap_or_else(|| match first {
            Offset::ZERO => {
                let mut producers = ProducerState::default();
                if self.compaction.state.basis.is_some() {
                    producers.allow_unknown_up_to(producer_state::ALL_FORGOTTEN);
                }
                (first, producers)
            }
            _ => (first, ProducerState::unknown()),
        });
        if from < self.transactions_start() {
            producers.transactions = Transactions::starting_at(self.transactions_start());
        }
        self.local.walk(from, end, |step| match step {
            Step::Batch(head) => producers.appended(head),
            Step::Gap(_) => producers.reset(),
            Step::Unreadable(from, end) => producers.skip_unreadable(from, end),
        })?;
        Ok(producers)
    }

    /// Loads the snapshot at `offset` if it is intact and matches the log. A `known` snapshot
    /// belongs to this log, and matches even if corruption hides the preceding batch.
    pub(super) fn load_snapshot(&self, offset: Offset, known: bool) -> Option<ProducerState> {
        let content = self
            .local
            .dir
            .disk
            .read(&self.local.dir.snapshot_path(offset))
            .ok()?;
        let snapshot = producer_state::decode(&content)?;
        let fits = snapshot.offset == offset && self.matches_snapshot(&snapshot, known);
        fits.then_some(snapshot.producers)
    }

    /// The offset below which batches do not count for the transaction state.
    pub(super) fn transactions_start(&self) -> Offset {
        self.local.segments[0]
            .start
            .max(self.compaction.durable().clean)
    }

    /// The aborted transactions of the sealed `segment`, from its cache if possible.
    pub(super) fn segment_aborts(
        &self,
        segment: &Segment,
    ) -> Result<Arc<SegmentAborts>, ReadError> {
        let (start, end) = (segment.start.max(self.transactions_start()), segment.end);
        let cached = segment.cache().aborts.clone();
        if let Some(cached) =
            cached.filter(|aborts| aborts.index.from <= start && aborts.end == end)
        {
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
    pub(super) fn transactions_at(
        &self,
        start: Offset,
        end: Offset,
    ) -> Result<Transactions, ReadError> {
        let floor = self.transactions_start();
        let covers = |index: &AbortIndex| {
            index.from <= start && index.unknown.is_none_or(|unknown| unknown.end <= floor)
        };
        match self.producers_at(end, |state| covers(&state.transactions.index)) {
            Ok(producers) => Ok(producers.transactions),
            Err(LogError::Disk(error)) => Err(error.into()),
            Err(error) => unreachable!("a scan fails only with a disk error: {error}"),
        }
    }

    /// Whether the batch that ends at the snapshot's offset is the one that the snapshot was taken
    /// after.
    fn matches_snapshot(&self, snapshot: &producer_state::Snapshot, known: bool) -> bool {
        let Some(last) = snapshot.offset.0.checked_sub(1).map(Offset) else {
            return true;
        };
        // Any subset of the segments below the log start may be missing.
        let is_deleted = snapshot.offset <= self.local.start.max(self.local.segments[0].start);
        let after = self
            .local
            .segments
            .partition_point(|segment| segment.start <= last);
        let Some(segment) = after.checked_sub(1).map(|at| &self.local.segments[at]) else {
            return true;
        };
        if segment.generation > 0 {
            // The batch may have changed. It was committed, so no truncation has replaced it.
            return true;
        }
        let Ok(found) = self.local.seek(segment, last) else {
            return is_deleted || known;
        };
        let end = found.head.end_offset();
        if end > segment.end {
            // The log was reset to an offset inside this batch.
            return is_deleted;
        }
        let len = found.head.len().min(64);
        let found_fingerprint = found.file.view(found.at, len);
        let found_fingerprint = found_fingerprint.map(|bytes| fingerprint(&bytes));
        let is_unknown = is_deleted && snapshot.fingerprint == 0;
        end == snapshot.offset && (is_unknown || found_fingerprint == Ok(snapshot.fingerprint))
    }
}
