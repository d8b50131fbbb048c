//! Publishes the wills that the session coordinator finds due, each exactly once.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::{BufMut, Bytes, BytesMut};
use highwater_broker::Broker;
use highwater_broker::access::{self, Router};
use highwater_coordinator::coding::{Input, put_bytes};
use highwater_coordinator::machine::RecordError;
use highwater_partition::PartitionKey;
use highwater_protocol_peer::{PeerRejection, Reply};
use highwater_record::{BatchBuilder, CrcSeed, Flags, HeadersBuilder, Producer, StagedBatch};
use highwater_runtime::{Runtime, error};
use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch};

use super::format::{decode_will, partition, put_partition};
use super::ledger::SEQUENCE_MAX;
use crate::publisher::RecordEncoder;
use crate::routes::Routes;
use crate::topics;

/// Numbers and appends the rounds of wills of this broker's coordinators.
#[derive(Default)]
pub(super) struct WillPublisher(Mutex<Producers>);

/// The idempotent producers of the rounds. Each is in one round at a time and is then used again,
/// so that wills do not add to the producer state of a partition.
#[derive(Default)]
struct Producers {
    idle: BTreeMap<PartitionKey, Vec<Producer>>,
    /// The producer id and base sequence of each batch that this broker has prepared.
    in_use: BTreeSet<(ProducerId, i32)>,
}

impl WillPublisher {
    fn lock(&self) -> MutexGuard<'_, Producers> {
        self.0.lock().expect("the lock is not poisoned")
    }

    /// Returns one encoded batch for each partition that `wills` go to. After `None`, retry.
    pub(super) async fn prepare<R: Runtime>(
        &self,
        broker: &Arc<Broker<R>>,
        wills: &[(Arc<str>, Bytes)],
    ) -> Option<Bytes> {
        let (runtime, mut routes) = (broker.runtime(), Routes::new(broker));
        let (settings, mut headers) = (broker.settings().mqtt, HeadersBuilder::default());
        let mut batches = BTreeMap::new();
        for (client_id, will) in wills {
            let Ok(will) = decode_will(will) else {
                error!(
                    runtime,
                    client_id = &**client_id,
                    "dropping the corrupt will of an MQTT client"
                );
                continue;
            };
            if let Err(missing) = routes.route(&will.topic) {
                topics::create(broker, &missing).await;
                routes = Routes::new(broker);
            }
            let partition = routes.route(&will.topic).ok()?;
            let batch = match batches.entry(partition) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let producer = Some(self.take_producer(broker, partition).await?);
                    entry.insert(BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, producer, 0))
                }
            };
            runtime.mark("mqtt.will");
            let encoder = RecordEncoder {
                runtime,
                settings: &settings,
                client_id,
            };
            encoder.push(&will.as_publish(), runtime.wall_ms(), &mut headers, batch);
        }
        let mut out = BytesMut::new();
        out.put_u32(batches.len() as u32);
        for (partition, batch) in batches {
            put_partition(&mut out, partition);
            put_bytes(
                &mut out,
                &access::encode_batch(partition, &mut batch.finish()),
            );
        }
        Some(out.freeze())
    }

    async fn take_producer<R: Runtime>(
        &self,
        broker: &Arc<Broker<R>>,
        partition: PartitionKey,
    ) -> Option<Producer> {
        let idle = self.lock().idle.get_mut(&partition).and_then(Vec::pop);
        let producer = match idle {
            Some(producer) => producer,
            None => new_producer(broker).await?,
        };
        self.lock()
            .in_use
            .insert((producer.id, producer.base_sequence));
        Some(producer)
    }

    /// Appends the batches of [`WillPublisher::prepare`], which another broker may have prepared
    /// and appended already. After `None`, retry.
    pub(super) async fn publish<R: Runtime>(
        &self,
        broker: &Arc<Broker<R>>,
        batches: &Bytes,
    ) -> Option<()> {
        let router = Router::shared(Arc::clone(broker));
        let Ok(batches) = decode(batches) else {
            error!(broker.runtime(), "dropping a corrupt batch of MQTT wills");
            return Some(());
        };
        for (partition, mut batch, producer) in batches {
            // Planted bug: every attempt has a producer id of its own.
            if broker.runtime().planted_bug("bug.will-not-idempotent") {
                batch.set_producer(new_producer(broker).await?);
            }
            let is_in_sequence = append(&router, partition, &mut batch, producer).await?;
            let producers = &mut *self.lock();
            let base_sequence = producer.base_sequence + batch.facts().record_count.cast_signed();
            let is_own = producers
                .in_use
                .remove(&(producer.id, producer.base_sequence));
            if is_own && is_in_sequence && base_sequence < SEQUENCE_MAX {
                producers.idle.entry(partition).or_default().push(Producer {
                    base_sequence,
                    ..producer
                });
            }
        }
        Some(())
    }
}

/// Appends `batch` unless the partition has it. Returns whether `producer` can continue after it.
async fn append<R: Runtime>(
    router: &Router<R>,
    partition: PartitionKey,
    batch: &mut StagedBatch,
    producer: Producer,
) -> Option<bool> {
    let broker = router.broker();
    match router
        .append(partition, access::encode_batch(partition, batch))
        .await
    {
        Reply::Committed => Some(true),
        Reply::SequenceGap => {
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
                return Some(false);
            }
            // The partition has lost the producer's earlier batches, in an unclean election for
            // example.
            batch.set_producer(new_producer(broker).await?);
            let reply = router
                .append(partition, access::encode_batch(partition, batch))
                .await;
            (reply == Reply::Committed).then_some(false)
        }
        Reply::Rejected(PeerRejection::Impossible(why)) => {
            error!(broker.runtime(), "dropping a batch of MQTT wills: {why}");
            Some(false)
        }
        // The wills went with their topic if it was deleted.
        _ => broker
            .metadata()
            .state()
            .partition_by_id(partition)
            .is_none()
            .then_some(false),
    }
}

async fn new_producer<R: Runtime>(broker: &Arc<Broker<R>>) -> Option<Producer> {
    let id = access::next_producer_id(broker).await.ok()?;
    Some(Producer {
        id,
        epoch: ProducerEpoch(0),
        base_sequence: 0,
    })
}

fn decode(batches: &Bytes) -> Result<Vec<(PartitionKey, StagedBatch, Producer)>, RecordError> {
    let mut input = Input(batches.clone());
    let next = |input: &mut Input| {
        let partition = partition(input)?;
        let batch =
            StagedBatch::from_bytes(&input.bytes()?, CrcSeed::new(partition.0, partition.1));
        let batch = batch.map_err(|_| RecordError::Corrupt)?;
        let producer = batch.facts().producer.ok_or(RecordError::Corrupt)?;
        Ok((partition, batch, producer))
    };
    (0..input.u32()?).map(|_| next(&mut input)).collect()
}
