//! Rebuilds leader epochs and producer state up to the log end, from a snapshot and the batches
//! after it.

use highwater_types::Offset;

use super::Log;
use super::recover::Recovery;
use crate::error::LogError;
use crate::local_log::Step;
use crate::partition_dir::Files;
use crate::producer_state::{self, ProducerState, Transactions};

impl Log {
    /// Loads the newest producer snapshot that matches the log. The replay continues from its
    /// offset (KIP-98).
    pub(super) fn load_producers(
        &mut self,
        files: &Files,
        recovery: &mut Recovery,
    ) -> Result<(), LogError> {
        let mut from = self.local.segments[0].start;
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
                let producers = self.history().load_snapshot(*offset, is_known);
                is_good = producers.is_some();
                if let Some(producers) = producers {
                    (self.producers, from, loaded) = (producers, *offset, true);
                }
            }
            if !is_good || !self.snapshots.adopt(*offset, is_synced, &mut self.dirty) {
                let path = self.local.dir.snapshot_path(*offset);
                producer_state::check_version(
                    &path,
                    &self.local.dir.disk.read(&path).unwrap_or_default(),
                )?;
                let _ = self.local.dir.disk.remove(&path);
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
            self.producers
                .allow_unknown_up_to(producer_state::ALL_FORGOTTEN);
        }
        if from < self.history().transactions_start() {
            self.producers.transactions =
                Transactions::starting_at(self.history().transactions_start());
        }
        recovery.producers_from = Some(from);
        Ok(())
    }

    /// Applies to the epoch cache and the producer state the batches that they do not cover yet.
    pub(super) fn replay(&mut self, recovery: &mut Recovery) -> Result<(), LogError> {
        let end = self.end();
        let epochs_from = recovery.epochs_from.unwrap_or(end);
        let producers_from = recovery.producers_from.unwrap_or(end);
        let before = self.epochs.clone();
        let mut epochs = std::mem::take(&mut self.epochs);
        let mut producers = std::mem::take(&mut self.producers);
        let (mut replayed, mut unreadable) = (0, None);
        self.local
            .walk(epochs_from.min(producers_from), end, |step| match step {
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
                    unreadable.get_or_insert((from, end));
                    let from = from.max(producers_from);
                    producers.skip_unreadable(from, end);
                }
            })?;
        recovery.report.batches_replayed += replayed;
        if before.newest().is_none() {
            // A rebuilt cache lacks the epochs of unreadable batches. As a leader, this replica would make
            // its followers truncate their copies of them, so they count as lost.
            recovery.report.missing = recovery.report.missing.or(unreadable);
        }
        (self.epochs, self.producers) = (epochs, producers);
        self.local.active.last_fingerprint = None;
        self.meta
            .mark_dirty_if(self.epochs != before && !self.meta_is_default());
        Ok(())
    }
}
