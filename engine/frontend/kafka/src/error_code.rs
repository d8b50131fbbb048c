//! Maps engine errors to Kafka error codes. No other module does this.
//!
//! Every match is exhaustive on purpose: a new variant does not compile until it has a code.

mod admin;
mod coordinators;

use highwater_log::{AppendError, ProducerRejection, ReadError};
use highwater_partition::{AckError, OffsetError, ProduceError};
use highwater_protocol_kafka::batch::BatchError;
pub(crate) use kafka_protocol::ResponseError;

pub(crate) use admin::{broker_config, quota_filter, topic_config};

use crate::fetch_session::SessionError;
use crate::share::{AcknowledgeError, ShareSessionError};

/// The error for a batch that was, or may have been, appended and is not acknowledged.
///
/// librdkafka reports a batch as possibly persisted only for REQUEST_TIMED_OUT and
/// NOT_ENOUGH_REPLICAS_AFTER_APPEND. It takes every other code to mean that nothing was written,
/// and resends after NOT_LEADER_OR_FOLLOWER even with `retries=0`.
///
/// Clients do not refresh their metadata for this error. A broker that is no longer the leader, or
/// is isolated, rejects or forwards the retry before appending it, and the client finds the new
/// leader then.
///
/// Source: `rd_kafka_err_action` in librdkafka; `Sender.completeBatch` in the Java client.
pub(crate) const OUTCOME_UNKNOWN: ResponseError = ResponseError::RequestTimedOut;

/// An engine error that maps to a Kafka error code.
pub(crate) trait WireCode {
    /// Returns the Kafka error to send to the client.
    fn wire(&self) -> ResponseError;

    /// Returns the numeric error code.
    fn code(&self) -> i16 {
        self.wire().code()
    }
}

/// The error returned to a producer for a rejected batch.
#[derive(Debug)]
pub(crate) struct BatchRejection {
    /// The error code, which determines how the producer reacts.
    pub(crate) error: ResponseError,
    /// A human-readable error message.
    pub(crate) message: Option<String>,
    /// Errors of individual records, by index in the batch.
    pub(crate) records: Vec<(i32, String)>,
}

impl BatchRejection {
    pub(crate) fn new(error: ResponseError, message: String) -> Self {
        Self {
            error,
            message: Some(message),
            records: Vec::new(),
        }
    }
}

impl From<ResponseError> for BatchRejection {
    fn from(error: ResponseError) -> Self {
        Self {
            error,
            message: None,
            records: Vec::new(),
        }
    }
}

impl From<BatchError> for BatchRejection {
    fn from(error: BatchError) -> Self {
        let records = error.record_errors().iter();
        let records = records
            .map(|bad| (bad.index.cast_signed(), bad.reason.to_string()))
            .collect();
        Self {
            error: error.wire(),
            message: Some(error.to_string()),
            records,
        }
    }
}

impl From<ProduceError> for BatchRejection {
    fn from(error: ProduceError) -> Self {
        Self::new(error.wire(), error.to_string())
    }
}

impl WireCode for highwater_broker::access::AppendRejection {
    fn wire(&self) -> ResponseError {
        match self {
            Self::DiskFull | Self::AwaitsLink => ResponseError::KafkaStorageError,
            Self::TooLarge(_) => ResponseError::MessageTooLarge,
            // Producers treat a sequence error as fatal, so it must not be returned.
            Self::LeaseExpired | Self::Overtaken => ResponseError::NotLeaderOrFollower,
            Self::Misplaced => ResponseError::FencedLeaderEpoch,
            Self::Unmappable(..) => ResponseError::InvalidRecord,
            Self::TooManyProducers(_) | Self::Mirrored(_) => ResponseError::PolicyViolation,
            Self::Partition(error) => error.wire(),
        }
    }
}

impl WireCode for highwater_broker::PartitionLookupError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::UnknownTopicOrPartition => ResponseError::UnknownTopicOrPartition,
            Self::UnknownTopicId => ResponseError::UnknownTopicId,
            Self::Offline => ResponseError::KafkaStorageError,
            Self::NotAReplica => ResponseError::NotLeaderOrFollower,
        }
    }
}

impl WireCode for SessionError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::NotFound => ResponseError::FetchSessionIdNotFound,
            Self::WrongEpoch => ResponseError::InvalidFetchSessionEpoch,
            Self::MixedIds => ResponseError::FetchSessionTopicIdError,
        }
    }
}

impl WireCode for ShareSessionError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::NotFound => ResponseError::ShareSessionNotFound,
            Self::WrongEpoch => ResponseError::InvalidShareSessionEpoch,
            Self::Limited(_) | Self::TooManyPartitions => ResponseError::ShareSessionLimitReached,
        }
    }
}

impl WireCode for AcknowledgeError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Malformed | Self::NotDelivered => ResponseError::InvalidRequest,
            Self::NotAcquired | Self::RenewDisabled => ResponseError::InvalidRecordState,
            Self::Fenced => ResponseError::NotLeaderOrFollower,
            Self::NotStored => ResponseError::CoordinatorNotAvailable,
        }
    }
}

impl WireCode for AckError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicasAfterAppend,
            // A replica is also deleted by a reassignment, and the next leader may have the batch.
            Self::Storage(_) | Self::Deleted | Self::NotLeader | Self::Isolated => OUTCOME_UNKNOWN,
        }
    }
}

impl WireCode for ProduceError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Log(error) => error.wire(),
            Self::NotLeader => ResponseError::NotLeaderOrFollower,
            Self::NotEnoughReplicas { .. } => ResponseError::NotEnoughReplicas,
            Self::Offline(_) => ResponseError::KafkaStorageError,
            // Every producer retries this without refreshing its metadata (KIP-890).
            Self::Unverified => ResponseError::NotEnoughReplicas,
            Self::Mirrored => ResponseError::PolicyViolation,
            Self::LateMarker => ResponseError::TransactionCoordinatorFenced,
        }
    }
}

impl WireCode for OffsetError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::OutOfRange { .. } => ResponseError::OffsetOutOfRange,
            Self::Fenced { .. } => ResponseError::FencedLeaderEpoch,
            Self::UnknownEpoch { .. } => ResponseError::UnknownLeaderEpoch,
            Self::NotLeader => ResponseError::NotLeaderOrFollower,
            Self::Log(error) => error.wire(),
            Self::Offline(_) | Self::Corrupt(_) => ResponseError::KafkaStorageError,
            Self::HighWatermarkUnknown(_) => ResponseError::OffsetNotAvailable,
            Self::DeletedOnLeaderOnly(_) => ResponseError::NotLeaderOrFollower,
            Self::DeleteNotReplicated => ResponseError::RequestTimedOut,
            Self::Deleted => ResponseError::UnknownTopicOrPartition,
        }
    }
}

impl WireCode for BatchError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Length(_) | Self::UnknownMagic(_) | Self::Crc { .. } => {
                ResponseError::CorruptMessage
            }
            Self::TooLarge { .. } | Self::InflatedTooLarge { .. } => ResponseError::MessageTooLarge,
            Self::Timestamps(_) => ResponseError::InvalidTimestamp,
            Self::ZstdUnsupported => ResponseError::UnsupportedCompressionType,
            Self::Empty
            | Self::Truncated { .. }
            | Self::OldMagic(_)
            | Self::SecondBatch
            | Self::BaseOffset(_)
            | Self::Control
            | Self::DeleteHorizon
            | Self::RecordCount { .. }
            | Self::LastOffsetDelta { .. }
            | Self::Sequence { .. }
            | Self::UnknownCodec(_)
            | Self::Inflate { .. }
            | Self::TrailingBytes(_)
            | Self::NullKeys(_)
            | Self::Record(_) => ResponseError::InvalidRecord,
        }
    }
}

impl WireCode for AppendError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::Full(_) => ResponseError::KafkaStorageError,
            // Recovery keeps the batch if the failed write reached the file.
            Self::Failed(_) => OUTCOME_UNKNOWN,
            Self::Producer(rejection) => rejection.wire(),
            Self::StaleEpoch { .. } => ResponseError::NotLeaderOrFollower,
        }
    }
}

impl WireCode for ReadError {
    fn wire(&self) -> ResponseError {
        match self {
            Self::OutOfRange { .. } => ResponseError::OffsetOutOfRange,
            // Clients report CORRUPT_MESSAGE to the application, whereas they would retry
            // KAFKA_STORAGE_ERROR forever.
            Self::Corrupt { .. } | Self::Missing { .. } | Self::TransactionsUnknown { .. } => {
                ResponseError::CorruptMessage
            }
            Self::Disk(_) => ResponseError::KafkaStorageError,
        }
    }
}

impl WireCode for ProducerRejection {
    fn wire(&self) -> ResponseError {
        match self {
            Self::OutOfOrder { .. } => ResponseError::OutOfOrderSequenceNumber,
            Self::OldEpoch { .. } => ResponseError::InvalidProducerEpoch,
            Self::OldCoordinator { .. } => ResponseError::TransactionCoordinatorFenced,
            Self::OutsideTransaction(_) => ResponseError::InvalidTxnState,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_after_the_append_tells_librdkafka_that_nothing_was_written() {
        let possibly_persisted = [
            ResponseError::RequestTimedOut,
            ResponseError::NotEnoughReplicasAfterAppend,
        ];
        for error in [
            AckError::Storage("fsync failed".to_owned()),
            AckError::NotLeader,
            AckError::Isolated,
            AckError::NotEnoughReplicas { in_sync: 1, min: 2 },
            AckError::Deleted,
        ] {
            assert!(possibly_persisted.contains(&error.wire()), "{error}");
        }
    }
}
