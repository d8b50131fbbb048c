//! The calls between transaction coordinators and partition leaders.

use highwater_types::TopicIdPartition;
use highwater_types::{EndTransaction, LeaderEpoch, ProducerIdAndEpoch, TransactionSequence};

/// A request about a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransactionCall {
    /// Asks the coordinator whether a producer may write to partitions that the sender leads.
    /// Kafka: AddPartitionsToTxn from version 4.
    Verify {
        /// The transactional id.
        id: String,
        /// The producer.
        producer: ProducerIdAndEpoch,
        /// Whether to add the partitions to the transaction (TV2), or only to look for them (TV1).
        add: bool,
        /// The topics and partitions.
        partitions: Vec<TopicIdPartition>,
    },
    /// Asks a partition's leader to append a marker. Kafka: WriteTxnMarkers.
    WriteMarker {
        /// The topic and partition.
        partition: TopicIdPartition,
        /// The receiver must lead the partition in this epoch.
        leader_epoch: LeaderEpoch,
        /// The marker.
        end: EndTransaction,
    },
}

/// The coordinator's response to [`TransactionCall::Verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The producer is the current one.
    Current {
        /// The producer's latest transaction.
        sequence: TransactionSequence,
        /// The partitions that are not in it. If it has ended, these are all.
        missing: Vec<TopicIdPartition>,
    },
    /// The producer's epoch is not the current one.
    Fenced,
    /// The transactional id does not belong to the producer id.
    UnknownProducer,
}
