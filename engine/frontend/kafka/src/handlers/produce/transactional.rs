//! The checks of transactional batches in a Produce request (KIP-890).

use std::collections::BTreeMap;

use highwater_partition::{Partition, Verification};
use highwater_protocol_kafka::batch;
use highwater_protocol_kafka::message::messages::ProduceRequest;
use highwater_record::{BatchFacts, Producer};
use highwater_runtime::task::timeout;
use highwater_types::{ProducerIdAndEpoch, TopicIdPartition};

use super::batch::BatchAppender;
use crate::deadline::time_limit;
use crate::error_code::{BatchRejection, ResponseError};
use crate::transactions::{self, VerifyError};

/// The first version whose clients know TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;

/// The first version whose clients leave it to the leader to add the partition (TV2).
const ADDS_SINCE: i16 = 12;

type Pending = BTreeMap<TopicIdPartition, Verification>;

impl BatchAppender<'_> {
    /// Returns the partitions to which `request` writes for the first time in its transaction, if
    /// there are any.
    pub(super) fn begin_verification(&mut self, request: &ProduceRequest) -> Option<Pending> {
        request.transactional_id.as_ref()?;
        let (mut pending, mut first) = (Pending::new(), None);
        for topic in &request.topic_data {
            let entry = self.topic(topic).ok().filter(|entry| !entry.internal);
            for data in &topic.partition_data {
                let found = data
                    .records
                    .as_deref()
                    .and_then(batch::transactional_producer);
                let Some(Producer { id, epoch, .. }) = found else {
                    continue;
                };
                let producer = *first.get_or_insert(ProducerIdAndEpoch { id, epoch });
                let hosted =
                    entry.and_then(|it| it.partitions.get(usize::try_from(data.index).ok()?));
                if let Some(partition) = hosted.and_then(|hosted| hosted.online())
                    && let Some(verification) = partition.begin_verification(producer)
// Otherwise the append fails, with the same error.
&& (self.context.access).producer_state(self.broker, partition, producer.id).is_ok()
                {
                    pending.insert(partition.key(), verification);
                }
            }
        }
        self.producer = first;
        Some(pending).filter(|pending| !pending.is_empty())
    }

    /// Asks the transaction coordinator about the `pending` partitions of `request`.
    pub(super) async fn verify(&mut self, request: &ProduceRequest, pending: Pending) {
        let (id, producer) = (request.transactional_id.as_ref().zip(self.producer))
            .expect("only a transactional request has pending partitions");
        let add = self.version >= ADDS_SINCE;
        let unavailable = pending.keys().map(|key| (*key, VerifyError::Unavailable));
        let unavailable = unavailable.collect();
        let verified = transactions::verify(
            self.frontend,
            self.context.principal(),
            (id, producer),
            add,
            pending,
        );
        let verified = timeout(
            self.broker.runtime(),
            time_limit(request.timeout_ms),
            verified,
        );
        self.unverified = verified.await.unwrap_or(unavailable);
    }

    /// Checks a batch with the transactional attribute. The partition checks again under its lock.
    pub(super) fn check_transactional(
        &self,
        partition: &Partition,
        facts: &BatchFacts,
    ) -> Result<(), BatchRejection> {
        let reject = |error, why: &str| Err(BatchRejection::new(error, why.to_owned()));
        let producer = facts
            .producer
            .map(|Producer { id, epoch, .. }| ProducerIdAndEpoch { id, epoch });
        if self.producer.is_none() {
            // Kafka's error for a missing transactional id.
            let why = "a transactional batch needs a transactional id and a producer id";
            return reject(ResponseError::TransactionalIdAuthorizationFailed, why);
        }
        if producer != self.producer {
            let why = "the transactional batches of a request must have one producer id and epoch";
            return reject(ResponseError::InvalidProducerIdMapping, why);
        }
        // Every producer retries NOT_ENOUGH_REPLICAS without refreshing its metadata (KIP-890).
        self.unverified
            .get(&partition.key())
            .map_or(Ok(()), |error| {
                let code = error.wire(
                    self.version >= ABORTABLE_SINCE,
                    ResponseError::NotEnoughReplicas,
                );
                reject(code, &error.to_string())
            })
    }
}
