//! Rebuilds leader epochs and producer state up to the log end, from a snapshot and the batches
//! after it.

use highwater_record::BatchHead;
use highwater_runtime::FileBackend;
use highwater_types::Offset;

use super::Log;
use super::open::Files;
use super::recover::Recovery;
use crate::error::LogError;
use crate::producer_state::{self, ProducerState, Transactions};
use crate::scan::{BatchScanner, ScanError, fingerprint};

/// An item produced by a scan of the log.
enum Step<'a> {
    /// A batch.
    Batch(&'a BatchHead),
    /// Records are missing before this offset, below the log start: a power loss restored a deleted
    /// segment but not its successor. The producer state of that range is unknown, and older state
    /// would reject the producers' next batches.
    Gap(Offset),
    /// Corruption hides the batches from the first offset up to the second.
    Unreadable(Offset, Offset),
}

impl Log {
    /// Loads the newest producer snapshot that matches the log. The replay continues from its
    /// offset (KIP-98).
    pub(super) fn load_producers(
        &mut self,
        files: &Files,
        recovery: &mut Recovery,
    ) -> Result<(), LogError> {
        let mut from = self.segments[0].start;
        let mut is_empty_at_from = false;
        if let Some(checkpoint) = recovery.checkpoint
            && checkpoint.producers_empty
            && (from..=self.end()).contains(&checkpoint.synced)
        {
            from = from.max(checkpoint.synced);
            is_empty_at_from = true;
        }
        self.producers = ProducerState::default();
        let mut loaded = false;
        for offset in files.snapshots.iter().rev() {
            let is_synced = *offset < recovery.snapshots_synced;
            // A snapshot at exactly this offset may not be synced, but it belongs to this log.
            let is_known = *offset <= recovery.snapshots_synced;
            let mut is_good = *offset <= self.end();
            if is_good && !loaded && *offset >= from {
                let producers = self.load_snapshot(*offset, is_known);
                is_good = producers.is_some();
                if let Some(producers) = producers {
                    (self.producers, from, loaded) = (producers, *offset, true);
                }
            }
            if !is_good || !self.adopt_snapshot(*offset, is_synced) {
                let path = self.snapshot_path(*offset);
                producer_state::check_version(&path, &self.disk.read(&path).unwrap_or_default())?;
                let _ = self.disk.remove(&path);
                self.dirty.mark_dir();
                recovery.report.snapshots_dropped += 1;
            }
        }
        self.snapshots.durable.sort_unstable();
        // The log does not start at 0 and no snapshot covers the earlier records, so any producer
        // may have written.
        if !loaded && from > Offset::ZERO && !is_empty_at_from {
            self.producers = ProducerState::unknown();
        } else if !loaded && from < self.compaction.state.end() {
            // Compaction removes the batches of expired producers.
            self.producers.forget_up_to(producer_state::ALL_FORGOTTEN);
        }
        if from < self.transactions_start() {
            self.producers.transactions = Transactions::starting_at(self.transactions_start());
        }
        recovery.producers_from = Some(from);
        Ok(())
    }

    /// Loads the snapshot at `offset` if it is intact and matches the log. A `known` snapshot
    /// belongs to this log, and matches even if corruption hides the preceding batch.
    fn load_snapshot(&self, offset: Offset, known: bool) -> Option<ProducerState> {
        let content = self.disk.read(&self.snapshot_path(offset)).ok()?;
        let snapshot = producer_state::decode(&content)?;
        let fits = snapshot.offset == offset && self.matches_snapshot(&snapshot, known);
        fits.then_some(snapshot.producers)
    }

    /// Whether the batch that ends at the snapshot's offset is the one that the snapshot was taken
    /// after.
    fn matches_snapshot(&self, snapshot: &producer_state::Snapshot, known: bool) -> bool {
        let Some(last) = snapshot.offset.0.checked_sub(1).map(Offset) else {
            return true;
        };
        // Any subset of the segments below the log start may be missing.
        let is_deleted = snapshot.offset <= self.start.max(self.segments[0].start);
        let after = self
            .segments
            .partition_point(|segment| segment.start <= last);
        let Some(segment) = after.checked_sub(1).map(|at| &self.segments[at]) else {
            return true;
        };
        if segment.generation > 0 {
            // The batch may have changed. It was committed, so no truncation has replaced it.
            return true;
        }
        let Ok(found) = self.seek(segment, last) else {
            return is_deleted || known;
        };
        let end = found.head.end_offset();
        if end > segment.end {
            // The log was reset to an offset inside this batch.
            return is_deleted;
        }
        let len = found.head.len().min(64);
        let print = found.file.view(found.at, len);
        let print = print.map(|bytes| fingerprint(&bytes));
        let is_unknown = is_deleted && snapshot.fingerprint == 0;
        end == snapshot.offset && (is_unknown || print == Ok(snapshot.fingerprint))
    }

    /// Rebuilds the producer state as of `end` from the newest snapshot up to `end` that
    /// `is_usable`, and later batches.
    pub(super) fn producers_at(
        &self,
        end: Offset,
        is_usable: impl Fn(&ProducerState) -> bool,
    ) -> Result<ProducerState, LogError> {
        let first = self.segments[0].start;
        let snapshots = &self.snapshots;
        let pending = snapshots.pending.iter().map(|(offset, _)| offset);
        let known = snapshots.durable.iter().chain(pending).copied();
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
                    producers.forget_up_to(producer_state::ALL_FORGOTTEN);
                }
                (first, producers)
            }
            _ => (first, ProducerState::unknown()),
        });
        if from < self.transactions_start() {
            producers.transactions = Transactions::starting_at(self.transactions_start());
        }
        self.walk(from, end, |step| match step {
            Step::Batch(head) => producers.appended(head),
            Step::Gap(_) => producers.reset(),
            Step::Unreadable(from, end) => producers.skip_unreadable(from, end),
        })?;
        Ok(producers)
    }

    /// Applies to the epoch cache and the producer state the batches that they do not cover yet.
    pub(super) fn replay(&mut self, recovery: &mut Recovery) -> Result<(), LogError> {
        let end = self.end();
        let epochs_from = recovery.epochs_from.unwrap_or(end);
        let producers_from = recovery.producers_from.unwrap_or(end);
        let before = self.epochs.clone();
        let mut epochs = std::mem::take(&mut self.epochs);
        let mut producers = std::mem::take(&mut self.producers);
        let mut replayed = 0;
        self.walk(epochs_from.min(producers_from), end, |step| match step {
            Step::Batch(head) => {
                if head.base_offset() >= epochs_from {
                    epochs.observe_batch(
                        head.facts.leader_epoch,
                        head.base_offset(),
                        head.last_offset(),
                    );
                }
                if head.base_offset() >= producers_from {
                    producers.appended(head);
                    replayed += u64::from(head.facts.producer.is_some());
                }
            }
            // The scan may start earlier for the epochs. The snapshot covers the producer state
            // here.
            Step::Gap(end) if end <= producers_from => {}
            Step::Gap(_) => producers.reset(),
            Step::Unreadable(from, end) => {
                let from = from.max(producers_from);
                producers.skip_unreadable(from, end);
            }
        })?;
        recovery.report.batches_replayed += replayed;
        (self.epochs, self.producers) = (epochs, producers);
        self.active.last_fingerprint = None;
        self.meta
            .mark_dirty_if(self.epochs != before && !self.meta_is_default());
        Ok(())
    }

    /// Calls `see` for each batch in `[from, end)`. Corruption hides the rest of its segment; the
    /// scan continues with the next segment.
    fn walk(
        &self,
        from: Offset,
        end: Offset,
        mut see: impl FnMut(Step<'_>),
    ) -> Result<(), LogError> {
        for segment in &self.segments[self.segment_at(from)..] {
            if segment.start >= end {
                return Ok(());
            }
            if segment.end <= from {
                continue;
            }
            let mut reached = from.max(segment.start);
            let file = segment.file(&self.disk, &self.dir)?;
            let start = match self.seek(segment, reached) {
                Ok(found) => found.at,
                Err(crate::ReadError::Disk(error)) => return Err(error.into()),
                // The file ends before this offset, or is corrupt.
                Err(_) => segment.len,
            };
            let mut hops =
                BatchScanner::new(&file, start, segment.len, self.crc_seed).until(segment.end);
            loop {
                let head = match hops
                    .next()
                    .map_err(|it| it.in_file(&segment.path(&self.dir)))
                {
                    Ok(Some((_, head))) => head,
                    // A device error may be transient: it must not hide any batch.
                    Err(ScanError::Disk(error)) => return Err(error.into()),
                    Ok(None) | Err(ScanError::Corrupt(_)) => break,
                };
                if head.end_offset() > segment.end {
                    // The log was reset to an offset inside this batch.
                    reached = segment.end;
                    break;
                }
                if head.end_offset() > end {
                    return Ok(());
                }
                reached = head.end_offset();
                see(Step::Batch(&head));
            }
            if reached < segment.end && segment.end <= self.start {
                see(Step::Gap(segment.end));
            } else if reached < segment.end {
                see(Step::Unreadable(reached, segment.end.min(end)));
            }
        }
        Ok(())
    }

    /// The fingerprint of the last batch, or 0 if that batch is no longer in the log.
    pub(super) fn fingerprint_at_end(&self) -> u32 {
        let Some(last) = self.end().0.checked_sub(1).map(Offset) else {
            return 0;
        };
        let Some(segment) = self
            .segments
            .iter()
            .rev()
            .find(|segment| segment.start <= last)
        else {
            return 0;
        };
        let Ok(found) = self.seek(segment, last) else {
            return 0;
        };
        let view = found.file.view(found.at, found.head.len().min(64));
        view.map_or(0, |bytes| fingerprint(&bytes))
    }
}
