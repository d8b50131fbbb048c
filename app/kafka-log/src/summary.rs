//! What one pass over a log says about it as a whole: its ends, epochs and transactions.

use std::collections::BTreeMap;
use std::path::Path;

use highwater_record::TransactionOutcome;
use highwater_types::{LeaderEpoch, Offset, ProducerId};

use crate::{Batch, Faults, ReadError};

/// The most open transactions, and the most leader epochs, that a log may have.
const TRACKED_MAX: usize = 500_000;

/// A log as a whole. Only readable batches count, including those below the log start offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The first offset that consumers can read.
    pub log_start: Offset,
    /// The offset after the last batch; at least the base offset of the last segment, and the log
    /// start offset.
    pub log_end: Offset,
    /// The least offset that the log once reached: greater than `log_end` if its end is corrupt.
    pub expected_end: Offset,
    /// The first offset of the earliest open transaction, else `log_end`.
    pub last_stable: Offset,
    /// The leader epochs, ascending, as Kafka has them after loading the log.
    pub epochs: Vec<EpochStart>,
    /// The aborted transactions of which a data batch and the marker are in the log, in the order
    /// of the markers: the first [`Summary::ABORTED_MAX`].
    pub aborted: Vec<AbortedTransaction>,
    /// How many aborted transactions are not listed.
    pub aborted_omitted_count: u64,
    /// The transactions without a marker, by producer id.
    pub open: Vec<OpenTransaction>,
    /// The greatest plausible serial number of a producer id in any batch.
    pub producer_id_max: Option<ProducerId>,
    /// The number of batches.
    pub batch_count: u64,
    /// The number of records in them.
    pub record_count: u64,
    /// The faults in the partition's directory.
    pub faults: Faults,
}

/// The offset at which a leader epoch starts. Source: KIP-101.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The epoch's first offset.
    pub start: Offset,
}

/// A transaction that ended with an abort marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The base offset of the first batch that is still in the log.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub marker_offset: Offset,
}

/// A transaction without a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    /// The producer.
    pub producer_id: ProducerId,
    /// The base offset of the first batch that is still in the log.
    pub first_offset: Offset,
}

impl Summary {
    /// How many aborted transactions are listed.
    pub const ABORTED_MAX: usize = 1_000_000;
}

/// Builds a [`Summary`] from the batches of a log, in offset order.
#[derive(Default)]
pub struct SummaryBuilder {
    summary: Summary,
    /// The first offset of each producer's open transaction.
    open: BTreeMap<i64, Offset>,
}

impl SummaryBuilder {
    /// Adds a batch of the log in the directory `path`.
    ///
    /// # Errors
    /// [`ReadError::TooMany`] open transactions or leader epochs.
    pub fn add(&mut self, batch: &Batch<'_>, path: &Path) -> Result<(), ReadError> {
        let (summary, id) = (&mut self.summary, batch.header.producer_id);
        summary.batch_count += 1;
        summary.record_count += batch.header.record_count as u64;
        summary.log_end = Offset(batch.last_offset().0 + 1);
        let serial = ProducerId(id).serial();
        if id >= 0 && serial < ProducerId::PLAUSIBLE_SERIALS_END {
            summary.producer_id_max = summary.producer_id_max.max(Some(serial));
        }
        if let Ok(epoch) = batch.header.leader_epoch.try_into().map(LeaderEpoch)
            && summary.epochs.last().is_none_or(|last| last.epoch < epoch)
        {
            let start = batch.base_offset();
            summary.epochs.push(EpochStart { epoch, start });
        }
        if let Some(marker) = batch.marker() {
            let first = self.open.remove(&id);
            match first.filter(|_| marker.outcome == TransactionOutcome::Abort) {
                Some(_) if summary.aborted.len() == Summary::ABORTED_MAX => {
                    summary.aborted_omitted_count += 1;
                }
                Some(first_offset) => summary.aborted.push(AbortedTransaction {
                    producer_id: ProducerId(id),
                    first_offset,
                    marker_offset: batch.last_offset(),
                }),
                None => {}
            }
        } else if batch.is_transactional() && !batch.is_control() {
            self.open.entry(id).or_insert(batch.base_offset());
        }
        if self.open.len().max(summary.epochs.len()) > TRACKED_MAX {
            let what = "open transactions or leader epochs";
            return Err(ReadError::too_many(path, what, TRACKED_MAX));
        }
        Ok(())
    }

    /// Whether any batch so far has a leader epoch.
    pub(crate) fn has_epochs(&self) -> bool {
        !self.summary.epochs.is_empty()
    }

    /// Completes the summary of a log that starts at `log_start` and ends at `end_min` or later.
    /// Without `epochs` from a checkpoint, those of the batches are used.
    #[must_use]
    pub fn finish(
        self,
        (log_start, end_min): (Offset, Offset),
        epochs: Option<Vec<EpochStart>>,
        faults: Faults,
    ) -> Summary {
        let log_end = self.summary.log_end.max(end_min).max(log_start);
        let mut epochs = epochs.unwrap_or(self.summary.epochs);
        // An empty log keeps the epoch in which its first record will be written.
        epochs.retain(|entry| entry.start < log_end || entry.start <= log_start);
        let started = epochs.partition_point(|entry| entry.start <= log_start);
        epochs.drain(..started.saturating_sub(1));
        if let Some(first) = epochs.first_mut() {
            first.start = first.start.max(log_start);
        }
        let open = self.open.iter().map(|(id, first)| OpenTransaction {
            producer_id: ProducerId(*id),
            first_offset: *first,
        });
        Summary {
            log_start,
            log_end,
            expected_end: log_end,
            last_stable: self.open.values().copied().min().unwrap_or(log_end),
            epochs,
            open: open.collect(),
            faults,
            ..self.summary
        }
    }
}
