//! Tracks idempotent producers' batches that were rejected with a retriable error.
//!
//! A broker may reject one batch because it is not the leader yet, and be the leader when the next
//! in-flight batch arrives. Kafka rejects that batch with OUT_OF_ORDER_SEQUENCE_NUMBER (KIP-98).
//! librdkafka then bumps its producer epoch for all partitions and resends every unacknowledged
//! batch, which duplicates those that a former leader had stored. So a sequence gap caused by this
//! broker gets the same retriable error that caused it.

use std::collections::BTreeMap;

use highwater_log::RejectedBatch;
use highwater_record::Producer;
use highwater_runtime::{Gauge, Lock};
use highwater_types::{LimitExceeded, MemoryKind, Principal, ProducerId, Resource, TopicId};

use crate::error_code::{OUTCOME_UNKNOWN, ResponseError};
use crate::eviction::largest_holders;

/// The memory of an entry here, or of a producer whose batches are forwarded.
const ENTRY_BYTES: usize = 400;

const ENTRIES: Resource = Resource {
    name: "sequence_gaps",
    limit: "memory.limit",
};

/// A topic id and partition index, as given in a request.
type TopicPartition = (TopicId, i32);

type Entries = BTreeMap<(TopicPartition, ProducerId, Principal), (RejectedBatch, ResponseError)>;

/// The last batch rejected with a retriable error, per producer and partition. Only rejections
/// access the table. An entry remains after its batch is appended, since no later gap can include
/// it.
pub(crate) struct SequenceGaps {
    entries: Lock<Entries>,
    /// At this size the largest holders lose their entries: most are stale, and a hostile client can
    /// invent producer ids.
    max: usize,
    /// The size at the last rejection.
    bytes: Gauge,
}

/// The maximum size of each of the two tables that keep retries in order.
pub(crate) fn retry_entries_max(broker: &highwater_broker::Broker) -> usize {
    let budget = broker.limit_monitor().memory().budget();
    (budget.size_max(MemoryKind::Retries) / ENTRY_BYTES / 2).max(512)
}

impl SequenceGaps {
    pub(crate) fn new(max: usize, bytes: Gauge) -> Self {
        Self {
            entries: Lock::default(),
            max,
            bytes,
        }
    }

    /// Records the batch identified by `producer`, if `error` makes the producer retry it. Returns the
    /// principals whose entries were evicted.
    pub(crate) fn record_rejection(
        &self,
        principal: &Principal,
        partition: TopicPartition,
        producer: &Producer,
        error: ResponseError,
    ) -> Vec<LimitExceeded> {
        let mut evicted = BTreeMap::new();
        let is_for_now = matches!(
            error,
            ResponseError::NotLeaderOrFollower
                | ResponseError::NotEnoughReplicas
                | ResponseError::KafkaStorageError
                | OUTCOME_UNKNOWN
        );
        if is_for_now {
            let mut entries = self.entries.lock();
            self.bytes.set(entries.len() * ENTRY_BYTES);
            if entries.len() >= self.max {
                evicted = largest_holders(ENTRIES, self.max, entries.keys().map(|key| &key.2));
                entries.retain(|key, _| !evicted.contains_key(&key.2));
            }
            entries.insert(
                (partition, producer.id, principal.clone()),
                (RejectedBatch::new(producer), error),
            );
        }
        evicted.into_values().collect()
    }

    /// Returns the error of a recorded batch that lies between sequence number `expected` and the
    /// batch identified by `producer`. A producer that skips the recorded batch gets
    /// OUT_OF_ORDER_SEQUENCE_NUMBER on its second attempt.
    pub(crate) fn error_in_gap(
        &self,
        principal: &Principal,
        partition: TopicPartition,
        expected: i32,
        producer: &Producer,
    ) -> Option<ResponseError> {
        let (postponed, error) =
            *self
                .entries
                .lock()
                .get(&(partition, producer.id, principal.clone()))?;
        let next = Producer {
            base_sequence: expected,
            ..*producer
        };
        (postponed.blocks(producer) && !postponed.blocks(&next)).then_some(error)
    }
}

#[cfg(test)]
mod tests {
    use highwater_types::ProducerEpoch;

    use super::*;

    const PARTITION: TopicPartition = (TopicId([1; 16]), 0);
    const RETRIABLE: ResponseError = ResponseError::NotEnoughReplicas;

    fn at(base_sequence: i32) -> Producer {
        Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(0),
            base_sequence,
        }
    }

    fn ann() -> Principal {
        Principal::user("ann")
    }

    #[test]
    fn a_full_table_evicts_only_the_largest_holder() {
        let (gaps, greedy) = (
            SequenceGaps::new(100, Gauge::default()),
            Principal::user("greedy"),
        );
        gaps.record_rejection(&ann(), PARTITION, &at(10), RETRIABLE);
        for index in 0..=gaps.max as i32 {
            gaps.record_rejection(&greedy, (PARTITION.0, index), &at(0), RETRIABLE);
        }
        assert!(gaps.entries.lock().len() < gaps.max);
        assert_eq!(
            gaps.error_in_gap(&ann(), PARTITION, 10, &at(12)),
            Some(RETRIABLE)
        );
    }

    #[test]
    fn only_a_gap_containing_a_rejected_batch_gets_its_retriable_error() {
        let postponed = SequenceGaps::new(100, Gauge::default());
        postponed.record_rejection(&ann(), PARTITION, &at(10), RETRIABLE);
        let gaps = [(10, 12), (8, 12), (12, 14), (8, 10), (12, 3)];
        let errors = gaps
            .map(|(expected, got)| postponed.error_in_gap(&ann(), PARTITION, expected, &at(got)));
        assert_eq!(errors, [Some(RETRIABLE), Some(RETRIABLE), None, None, None]);
        assert_eq!(
            postponed.error_in_gap(&ann(), (PARTITION.0, 1), 10, &at(12)),
            None
        );
    }

    #[test]
    fn a_batch_rejected_with_a_fatal_error_is_not_recorded() {
        let postponed = SequenceGaps::new(100, Gauge::default());
        postponed.record_rejection(&ann(), PARTITION, &at(10), ResponseError::MessageTooLarge);
        assert_eq!(postponed.error_in_gap(&ann(), PARTITION, 10, &at(12)), None);
    }
}
