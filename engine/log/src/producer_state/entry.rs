//! The state of one producer in one partition: its epoch and its last batches.

use highwater_types::{Offset, ProducerEpoch};

use super::WINDOW;

/// The metadata of one of a producer's recent batches. Kafka: `BatchMetadata`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct BatchEntry {
    /// Sequence number of its first record.
    pub first_sequence: i32,
    /// Sequence number of its last record.
    pub last_sequence: i32,
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// Its largest timestamp.
    pub timestamp: i64,
}

/// The state of one producer in one partition. Kafka: `ProducerStateEntry`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// The producer's newest epoch.
    pub epoch: ProducerEpoch,
    /// A lower bound of the time since the producer's last append. Downtime does not count.
    pub(super) idle_ms: u64,
    /// The monotonic time up to which `idle_ms` is counted; `None` until the next expiry check.
    pub(super) counted_at_ms: Option<u64>,
    /// The largest timestamp of its last batch or marker.
    pub last_timestamp: i64,
    /// The coordinator epoch of its last marker; -1 for none.
    pub coordinator_epoch: i32,
    pub(super) batches: [BatchEntry; WINDOW],
    pub(super) batch_count: u8,
}

impl ProducerEntry {
    pub(super) fn new(epoch: ProducerEpoch, idle_ms: u64) -> Self {
        Self {
            epoch,
            idle_ms,
            counted_at_ms: None,
            last_timestamp: -1,
            coordinator_epoch: -1,
            batches: [BatchEntry::default(); WINDOW],
            batch_count: 0,
        }
    }

    /// The last batches of the current epoch, oldest first; at most five.
    #[must_use]
    pub fn batches(&self) -> &[BatchEntry] {
        &self.batches[..usize::from(self.batch_count)]
    }

    pub(super) fn push_batch(&mut self, batch: BatchEntry) {
        if usize::from(self.batch_count) == WINDOW {
            self.batches.rotate_left(1);
            self.batch_count -= 1;
        }
        self.batches[usize::from(self.batch_count)] = batch;
        self.batch_count += 1;
    }
}
