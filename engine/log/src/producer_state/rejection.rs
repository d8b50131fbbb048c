//! Why a producer's batch is rejected, and which later batches must wait for its retry.

use highwater_record::Producer;
use highwater_types::{ProducerEpoch, ProducerId};

use super::WINDOW;

/// A batch is inconsistent with its producer's earlier batches. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerRejection {
    /// A sequence gap, or a duplicate older than the last five batches. The client must stop or
    /// reset.
    #[error("producer {} sent sequence {got}, expected {expected}", .producer.0)]
    OutOfOrder {
        /// The producer.
        producer: ProducerId,
        /// The expected sequence number.
        expected: i32,
        /// The batch's first sequence number.
        got: i32,
    },
    /// The producer is fenced: a newer producer epoch has appended.
    #[error("producer {} sent epoch {}, current is {}", .producer.0, .got.0, .current.0)]
    OldEpoch {
        /// The producer.
        producer: ProducerId,
        /// The newest epoch.
        current: ProducerEpoch,
        /// The batch's epoch.
        got: ProducerEpoch,
    },
    /// A newer transaction coordinator has written a marker for the producer. The sender must stop.
    #[error("coordinator epoch {got} is older than {current}")]
    OldCoordinator {
        /// The coordinator epoch of the producer's last marker.
        current: i32,
        /// The marker's coordinator epoch.
        got: i32,
    },
    /// The batch is not transactional, but its producer has an open transaction and must end it
    /// first.
    #[error("producer {} has an open transaction and sent a batch outside of it", .0.0)]
    OutsideTransaction(ProducerId),
}

/// A producer's first rejected batch, which the producer must retry. Later in-flight batches must
/// not overtake it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RejectedBatch {
    epoch: ProducerEpoch,
    pub(super) first_sequence: i32,
    /// The number of later batches rejected because of this one since it was last received.
    blocked_count: u8,
}

impl RejectedBatch {
    /// Records the rejection of the batch with the given producer epoch and base sequence.
    #[must_use]
    pub fn new(producer: &Producer) -> Self {
        Self {
            epoch: producer.epoch,
            first_sequence: producer.base_sequence,
            blocked_count: 0,
        }
    }

    /// Whether a batch with this epoch and sequence number would overtake the rejected batch.
    pub(super) fn blocks_sequence(&self, epoch: ProducerEpoch, sequence: i32) -> bool {
        self.epoch == epoch && is_after(sequence, self.first_sequence)
    }

    /// Whether the given batch would overtake the rejected batch.
    #[must_use]
    pub fn blocks(&self, producer: &Producer) -> bool {
        self.blocks_sequence(producer.epoch, producer.base_sequence)
    }

    /// Whether the rejected batch comes after the given batch.
    #[must_use]
    pub fn comes_after(&self, producer: &Producer) -> bool {
        self.epoch == producer.epoch && is_after(self.first_sequence, producer.base_sequence)
    }

    /// Records that the given batch was also rejected. Returns false if the first rejected batch is
    /// no longer expected: more batches arrived without it than a client can have in flight
    /// (KIP-98), so it was appended elsewhere or abandoned.
    #[must_use]
    pub fn record_rejection(&mut self, producer: &Producer) -> bool {
        if !self.blocks(producer) {
            *self = Self::new(producer);
            return true;
        }
        self.blocked_count += 1;
        usize::from(self.blocked_count) < WINDOW
    }
}

/// Whether `sequence` comes after `first`, modulo 2^31.
fn is_after(sequence: i32, first: i32) -> bool {
    let distance = sequence.wrapping_sub(first) & i32::MAX;
    sequence >= 0 && distance > 0 && distance < 1 << 30
}
