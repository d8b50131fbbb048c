//! The requests that the transaction coordinator serves, and their results.

use highwater_types::{Principal, ProducerId, ProducerIdAndEpoch, TopicIdPartition};

/// A request for one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// InitProducerId: fences all earlier epochs and aborts their open transaction.
    Init {
        /// The sender, who becomes the owner of the transactional id.
        owner: Principal,
        /// The producer's `transaction.timeout.ms`.
        timeout_ms: i32,
        /// The producer's current id and epoch, if it is recovering from an error (KIP-360).
        current: Option<ProducerIdAndEpoch>,
        /// An unused producer id; see [`TransactionError::NeedsProducerId`].
        new_id: Option<ProducerId>,
    },
    /// AddPartitionsToTxn, AddOffsetsToTxn, or the first write to a partition in TV2.
    Add(ProducerIdAndEpoch, Vec<TopicIdPartition>),
    /// Asks which of the partitions are in the open transaction, before the first write in TV1.
    Verify(ProducerIdAndEpoch, Vec<TopicIdPartition>),
    /// EndTxn.
    End {
        /// The producer.
        producer: ProducerIdAndEpoch,
        /// Whether to commit; otherwise the transaction is aborted.
        commit: bool,
        /// Whether the producer continues with a new epoch (TV2, from EndTxn version 5).
        bumps_epoch: bool,
        /// An unused producer id; see [`TransactionError::NeedsProducerId`].
        new_id: Option<ProducerId>,
    },
}

/// The result of a successful request. Whatever it reports is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The id and epoch with which the producer continues.
    pub producer: ProducerIdAndEpoch,
    /// The number of the producer's latest transaction.
    pub number: u64,
    /// For [`Request::Verify`], the partitions that are not in an open transaction.
    pub missing: Vec<TopicIdPartition>,
}

/// Why a request was rejected. The front end maps each variant to a Kafka error code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    /// The producer's configuration must be fixed.
    #[error("transaction.timeout.ms is not between 1 and the broker's transaction.max.timeout.ms")]
    InvalidTimeout,
    /// The transactional id is unknown, has expired or belongs to another producer id. The
    /// producer must be initialised again.
    #[error("the producer id is not assigned to the transactional id")]
    UnknownProducer,
    /// Another instance has taken over, or the transaction has timed out. The producer must stop.
    #[error("the producer's epoch is not the current one")]
    Fenced,
    /// The request contradicts the state of the transaction, which is a bug in the client.
    #[error("the transaction cannot be ended this way in its state")]
    InvalidState,
    /// The previous transaction or request is still being completed: retry.
    #[error("the previous transaction is still being completed")]
    Concurrent,
    /// The record for this change could not be written: retry.
    #[error("the change could not be written")]
    NotWritten,
    /// The user must use fewer transactional ids, or the operator must raise the limit.
    #[error("the user has reached its share of memory.limit")]
    LimitExceeded,
    /// The transactional id is new or its epochs are used up: repeat the request with `new_id`.
    #[error("the request needs a new producer id")]
    NeedsProducerId,
}
