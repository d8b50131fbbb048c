//! The values that a transaction coordinator and a partition leader exchange.

use crate::{ProducerEpoch, ProducerId};

/// One incarnation of a transactional producer. Kafka: `ProducerIdAndEpoch`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProducerIdAndEpoch {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

/// Orders the transactions of one producer id.
///
/// Before KIP-890 (transaction version 2), consecutive transactions share a producer epoch, so the
/// epoch cannot tell a late marker or verification from a current one. This can.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TransactionSequence {
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: i32,
    /// The number of transactions that the transactional id has begun, including this one.
    pub number: u64,
}

/// A request to end a producer's transaction in one partition. Kafka: `TxnMarkerEntry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTransaction {
    /// The producer. A higher epoch than that of the transaction's batches fences the lower one.
    pub producer: ProducerIdAndEpoch,
    /// Whether the transaction is committed; otherwise it is aborted.
    pub commit: bool,
    /// The transaction. A `number` of `u64::MAX` ends whichever transaction is open.
    pub sequence: TransactionSequence,
}
