//! Appends the rounds of wills and of presence records that a coordinator has stored, exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::Broker;
use highwater_broker::access::{self, Router};
use highwater_protocol_peer::{AppendOutcome, PeerRejection};
use highwater_record::{CrcSeed, Producer, StagedBatch};
use highwater_runtime::{Lock, error};
use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicIdPartition};

use crate::session::ledger::SEQUENCE_MAX;

/// Numbers and appends the rounds of this broker's coordinators.
#[derive(Default)]
pub(super) struct RoundPublisher {
    producers: Lock<Producers>,
}

/// The idempotent producers of the rounds. Each is in one round at a time and is then used again,
/// so that rounds do not add to the producer state of a partition.
#[derive(Default)]
struct Producers {
    idle: BTreeMap<TopicIdPartition, Vec<Producer>>,
    /// The producer id and base sequence of each batch that this broker has prepared.
    in_use: BTreeSet<(ProducerId, i32)>,
}

impl RoundPublisher {
    /// The producer of a new round for `partition`. After `None`, retry.
    pub(super) async fn take_producer(
        &self,
        broker: &Arc<Broker>,
        partition: TopicIdPartition,
    ) -> Option<Producer> {
        let idle = self
            .producers
            .lock()
            .idle
            .get_mut(&partition)
            .and_then(Vec::pop);
        let producer = match idle {
            Some(producer) => producer,
            None => new_producer(broker).await?,
        };
        self.producers
            .lock()
            .in_use
            .insert((producer.id, producer.base_sequence));
        Some(producer)
    }

    /// Appends the batch of a round, which another broker may have prepared and
    /// appended already. After `None`, retry.
    pub(super) async fn publish(
        &self,
        broker: &Arc<Broker>,
        partition: TopicIdPartition,
        batch: &Bytes,
    ) -> Option<Outcome> {
        let batch =
            StagedBatch::from_bytes(batch, CrcSeed::new(partition.topic, partition.partition)).ok();
        let Some((producer, mut batch)) = batch.and_then(|it| Some((it.facts().producer?, it)))
        else {
            error!(
                broker.runtime(),
                "dropping a corrupt batch of wills or presence records"
            );
            return Some(Outcome::Done);
        };

        let router = Router::shared(Arc::clone(broker));
        let outcome = append(&router, partition, &mut batch, producer).await?;
        let producers = &mut *self.producers.lock();
        let base_sequence = producer.base_sequence + batch.facts().record_count.cast_signed();
        let is_own = producers
            .in_use
            .remove(&(producer.id, producer.base_sequence));
        if is_own && outcome == Outcome::InSequence && base_sequence < SEQUENCE_MAX {
            if !producers.idle.contains_key(&partition) {
                let state = broker.metadata().state();
                producers
                    .idle
                    .retain(|it, _| state.topic_by_id(it.topic).is_some());
            }
            producers.idle.entry(partition).or_default().push(Producer {
                base_sequence,
                ..producer
            });
        }
        Some(outcome)
    }
}

/// The result of [`append`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The batch is committed, and its producer can continue after it.
    InSequence,
    /// The batch is committed or dropped.
    Done,
    /// The routing has changed, and the batch will never be stored.
    Fenced,
}

/// Appends `batch` unless the partition has it. After `None`, retry.
async fn append(
    router: &Router,
    partition: TopicIdPartition,
    batch: &mut StagedBatch,
    producer: Producer,
) -> Option<Outcome> {
    let broker = router.broker();
    match router
        .append_using_reserve(partition, access::encode_batch(partition, batch))
        .await
    {
        Ok(AppendOutcome::Committed) => Some(Outcome::InSequence),
        Ok(AppendOutcome::Fenced(next)) if next > producer.base_sequence => Some(Outcome::Done),
        Ok(AppendOutcome::Fenced(_)) => {
            broker.runtime().mark("mqtt.wills-fenced");
            let fenced = batch.frames().next()?.mqtt()?.routing_epoch;
            access::await_routing_epoch(broker, fenced.next())
                .await
                .then_some(Outcome::Fenced)
        }
        Ok(AppendOutcome::SequenceGap) => {
            let Producer {
                id,
                epoch,
                base_sequence,
            } = producer;
            if router
                .next_sequence(partition, ProducerIdAndEpoch { id, epoch })
                .await?
                > base_sequence
            {
                return Some(Outcome::Done);
            }
            // The partition has lost the producer's earlier batches, in an unclean election for
            // example.
            batch.set_producer(new_producer(broker).await?);
            let reply = router
                .append_using_reserve(partition, access::encode_batch(partition, batch))
                .await;
            (reply == Ok(AppendOutcome::Committed)).then_some(Outcome::Done)
        }
        Err(PeerRejection::Impossible(why)) => {
            error!(
                broker.runtime(),
                "dropping a batch of wills or presence records: {why}"
            );
            Some(Outcome::Done)
        }
        // The records went with their topic if it was deleted.
        _ => broker
            .metadata()
            .state()
            .partition_by_id(partition)
            .is_none()
            .then_some(Outcome::Done),
    }
}

async fn new_producer(broker: &Arc<Broker>) -> Option<Producer> {
    let id = access::next_producer_id(broker).await.ok()?;
    Some(Producer {
        id,
        epoch: ProducerEpoch(0),
        base_sequence: 0,
    })
}
