//! Asks the transaction coordinator before a producer's first write to a partition (KIP-890).

use std::collections::BTreeMap;

use highwater_coordinator::transactions::{Event, Request, TransactionError};
use highwater_partition::Verification;
use highwater_types::{
    Principal, ProducerIdAndEpoch, TopicIdPartition, TransactionSequence, plant,
};

use super::quota::charge_owner;
use crate::KafkaFrontend;
use crate::error_code::{ResponseError, WireCode};
use crate::peer::{Verdict, VerifyTransaction};

/// The partitions to which a producer may not write, each with the reason.
pub(crate) type Unverified = BTreeMap<TopicIdPartition, VerifyError>;

/// Why a producer may not write to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum VerifyError {
    /// The producer must abort its transaction.
    #[error("the partition was not added to the transaction")]
    NotAdded,
    /// The producer must abort its transaction, or stop.
    #[error("the producer is fenced by a newer instance, or its transaction has timed out")]
    Fenced,
    /// The producer must be initialised again.
    #[error("the producer id is not assigned to the transactional id")]
    UnknownProducer,
    /// Retry.
    #[error("the transaction coordinator is not available, or is completing the last transaction")]
    Unavailable,
}

impl VerifyError {
    /// The error code. `knows_abortable` is whether the request's version has TRANSACTION_ABORTABLE
    /// (KIP-890), and `retriable` is an error that makes its sender retry.
    pub(crate) fn wire(self, knows_abortable: bool, retriable: ResponseError) -> ResponseError {
        match self {
            Self::NotAdded if knows_abortable => ResponseError::TransactionAbortable,
            Self::NotAdded => ResponseError::InvalidTxnState,
            Self::Fenced => ResponseError::InvalidProducerEpoch,
            Self::UnknownProducer => ResponseError::InvalidProducerIdMapping,
            Self::Unavailable => retriable,
        }
    }
}

/// Asks the coordinator of the transactional id `id` about the `pending` partitions, and completes
/// the verifications that it confirms. With `add` (TV2) it adds the partitions to the transaction.
pub(crate) async fn verify(
    frontend: &KafkaFrontend,
    principal: &Principal,
    (id, producer): (&str, ProducerIdAndEpoch),
    add: bool,
    mut pending: BTreeMap<TopicIdPartition, Verification>,
) -> Unverified {
    let (broker, coordinators) = (&frontend.broker, &frontend.transactions);
    let call = VerifyTransaction {
        id: id.to_owned(),
        producer,
        add,
        partitions: pending.keys().copied().collect(),
    };
    let reply = match coordinators.partition(id) {
        Some(partition) => Some(
            coordinators
                .service()
                .call_leader(broker, principal, partition, call)
                .await,
        ),
        None => None,
    };
    let error = match reply {
        Some(Ok(Verdict::Current { sequence, missing })) => {
            let missing = missing
                .into_iter()
                .filter(|key| pending.remove(key).is_some());
            let unverified = missing.map(|key| (key, VerifyError::NotAdded)).collect();
            pending.into_values().for_each(|it| it.complete(sequence));
            return unverified;
        }
        Some(Ok(Verdict::Fenced)) => VerifyError::Fenced,
        Some(Ok(Verdict::UnknownProducer)) => VerifyError::UnknownProducer,
        _ => VerifyError::Unavailable,
    };
    broker.runtime().mark(match error {
        VerifyError::Unavailable => "txn.verification-retried",
        _ => "txn.write-fenced",
    });
    pending.into_keys().map(|key| (key, error)).collect()
}

/// Handles [`VerifyTransaction`] on the coordinator.
///
/// # Errors
/// The reason why the caller must retry.
pub(super) async fn handle(
    frontend: &KafkaFrontend,
    id: &str,
    producer: ProducerIdAndEpoch,
    add: bool,
    partitions: Vec<TopicIdPartition>,
) -> Result<Verdict, ResponseError> {
    let broker = &frontend.broker;
    // A partition that is not in this broker's metadata yet would get no marker.
    let lags = || {
        let state = broker.metadata().state();
        add && partitions
            .iter()
            .any(|key| state.partition_by_id(*key).is_none())
    };
    broker.catch_up(lags).await;
    if lags() {
        return Err(ResponseError::UnknownTopicId);
    }
    let shard = frontend
        .transactions
        .shard(id)?
        .ok_or(ResponseError::CoordinatorNotAvailable)?;
    let request = if add {
        Request::Add(producer, partitions)
    } else {
        Request::Verify(producer, partitions)
    };
    if add && !frontend.quotas.is_empty() {
        shard.read(|it| charge_owner(&frontend.quotas, it, id, &request))??;
    }
    let sequence = |number| TransactionSequence {
        coordinator_epoch: shard.epoch().wire(),
        number,
    };
    match shard
        .submit_write(None, |token| Event::Request(token, id.into(), request))
        .await?
    {
        Ok(granted) => Ok(Verdict::Current {
            sequence: sequence(granted.number),
            missing: granted.missing,
        }),
        Err(TransactionError::Fenced) => {
            plant!("zombie-verified" =>
                return Ok(Verdict::Current { sequence: sequence(u64::MAX - 1), missing: vec![] }));
            Ok(Verdict::Fenced)
        }
        Err(TransactionError::UnknownProducer) => Ok(Verdict::UnknownProducer),
        Err(error) => Err(error.wire()),
    }
}
