//! Publishes the wills that the session coordinator finds due, each exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::access::{self, Router};
use highwater_broker::{Broker, Security};
use highwater_coordinator::sessions::{Event, PreparedWills};
use highwater_protocol_peer::{AppendOutcome, PeerRejection};
use highwater_record::{BatchBuilder, CrcSeed, Flags, HeadersBuilder, Producer, StagedBatch};
use highwater_runtime::{Lock, LogLimiter, debug, error, warn};
use highwater_types::{ProducerEpoch, ProducerId, ProducerIdAndEpoch, TopicId, TopicIdPartition};

use super::format::{StoredWill, decode_will};
use crate::context::authorization;
use crate::mapping::routes::Routes;
use crate::mapping::{OwnedPublish, topics};
use crate::publish::RecordEncoder;
use crate::session::ledger::SEQUENCE_MAX;

/// The target of corrupt and denied wills. Like the wills for a deleted topic, they are dropped.
const NO_PARTITION: TopicIdPartition = TopicIdPartition::new(TopicId::NONE, 0);

/// Numbers and appends the rounds of wills of this broker's coordinators.
#[derive(Default)]
pub(super) struct WillPublisher {
    producers: Lock<Producers>,
    missing_log: LogLimiter,
}

/// The idempotent producers of the rounds. Each is in one round at a time and is then used again,
/// so that wills do not add to the producer state of a partition.
#[derive(Default)]
struct Producers {
    idle: BTreeMap<TopicIdPartition, Vec<Producer>>,
    /// The producer id and base sequence of each batch that this broker has prepared.
    in_use: BTreeSet<(ProducerId, i32)>,
}

impl WillPublisher {
    /// Handles `Call::PrepareWills`. After `None`, retry.
    pub(super) async fn prepare(
        &self,
        (broker, security): (&Arc<Broker>, &Security),
        wills: &[(Arc<str>, Bytes)],
        busy: &[TopicIdPartition],
    ) -> Option<Vec<PreparedWills>> {
        let (runtime, settings) = (broker.runtime(), broker.settings().mqtt);
        let (mut prepared, mut headers) = (Vec::new(), HeadersBuilder::default());
        let current_epoch = || broker.metadata().state().routing().epoch();
        let (routing_epoch, groups) = loop {
            let epoch = current_epoch();
            let groups = self.route((broker, security), wills).await;
            if epoch == current_epoch() {
                break (epoch, groups);
            }
        };
        for (target, wills) in groups {
            let client_ids = wills
                .iter()
                .map(|(client_id, _)| Arc::clone(client_id))
                .collect();
            let mut batch = None;
            if let Some(partition) = target.filter(|it| !busy.contains(it)) {
                let producer = Some(self.take_producer(broker, partition).await?);
                let mut builder = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, producer, 0);
                for (client_id, will) in &wills {
                    runtime.mark("mqtt.will");
                    debug!(
                        runtime,
                        client_id = &***client_id,
                        "publishing the will of an MQTT client"
                    );
                    let encoder = RecordEncoder {
                        settings: &settings,
                        client_id,
                        routing_epoch,
                    };
                    encoder.push(
                        &will.as_publish(),
                        runtime.wall_ms(),
                        &mut headers,
                        &mut builder,
                    );
                }
                batch = Some(access::encode_batch(partition, &mut builder.finish()));
            }
            prepared.push(PreparedWills {
                client_ids,
                target,
                batch,
            });
        }
        Some(prepared)
    }

    /// Groups `wills` by their partitions, after one attempt to create each topic that is missing.
    async fn route<'a>(
        &self,
        (broker, security): (&Arc<Broker>, &Security),
        wills: &'a [(Arc<str>, Bytes)],
    ) -> BTreeMap<Option<TopicIdPartition>, Vec<(&'a Arc<str>, OwnedPublish)>> {
        let (runtime, mut routes) = (broker.runtime(), Routes::new(broker));
        let (mut groups, mut missing) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for (client_id, will) in wills {
            let is_allowed = |will: &StoredWill| {
                let who = security.identity(&will.user, will.host);
                who.is_exempt || {
                    let acls = (security, &security.authorizer());
                    authorization::may_publish(acls, (&who, client_id), &will.message.topic)
                }
            };
            let (target, will) = match decode_will(will) {
                Ok(will) if !is_allowed(&will) => (Some(NO_PARTITION), OwnedPublish::default()),
                Ok(StoredWill { message: will, .. }) => {
                    if let Err(topic) = routes.route(&will.topic)
                        && missing.insert(Arc::clone(&topic))
                    {
                        topics::create(broker, &topic).await;
                        if broker.metadata().state().routing().is_moving_to(&topic) {
                            access::await_routing_epoch(broker, routes.epoch.next()).await;
                        }
                        routes = Routes::new(broker);
                    }
                    let warn = |topic: &Arc<str>| {
                        if self.missing_log.allows(runtime.mono()) {
                            warn!(
                                runtime,
                                topic = &**topic,
                                "MQTT wills wait for the topic {topic}, which cannot be created or written now; check it and `highwater map list`"
                            );
                        }
                    };
                    (routes.route(&will.topic).inspect_err(warn).ok(), will)
                }
                Err(why) => {
                    error!(
                        runtime,
                        client_id = &**client_id,
                        "dropping the will of an MQTT client: {why}"
                    );
                    (Some(NO_PARTITION), OwnedPublish::default())
                }
            };
            groups.entry(target).or_default().push((client_id, will));
        }
        groups
    }

    async fn take_producer(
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

    /// Appends a batch of [`WillPublisher::prepare`], which another broker may have prepared and
    /// appended already. After `None`, retry.
    pub(super) async fn publish(
        &self,
        broker: &Arc<Broker>,
        partition: TopicIdPartition,
        batch: &Bytes,
    ) -> Option<Event> {
        let batch =
            StagedBatch::from_bytes(batch, CrcSeed::new(partition.topic, partition.partition)).ok();
        let Some((producer, mut batch)) = batch.and_then(|it| Some((it.facts().producer?, it)))
        else {
            error!(broker.runtime(), "dropping a corrupt batch of MQTT wills");
            return Some(Event::WillsPublished(partition));
        };

        let router = Router::shared(Arc::clone(broker));
        let outcome = append(&router, partition, &mut batch, producer).await?;
        let producers = &mut *self.producers.lock();
        let base_sequence = producer.base_sequence + batch.facts().record_count.cast_signed();
        let is_own = producers
            .in_use
            .remove(&(producer.id, producer.base_sequence));
        if is_own && outcome == Outcome::InSequence && base_sequence < SEQUENCE_MAX {
            producers.idle.entry(partition).or_default().push(Producer {
                base_sequence,
                ..producer
            });
        }
        Some(match outcome {
            Outcome::Fenced => Event::WillsFenced(partition),
            Outcome::InSequence | Outcome::Done => Event::WillsPublished(partition),
        })
    }
}

/// The result of [`append`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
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
        .append(partition, access::encode_batch(partition, batch))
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
                .append(partition, access::encode_batch(partition, batch))
                .await;
            (reply == Ok(AppendOutcome::Committed)).then_some(Outcome::Done)
        }
        Err(PeerRejection::Impossible(why)) => {
            error!(broker.runtime(), "dropping a batch of MQTT wills: {why}");
            Some(Outcome::Done)
        }
        // The wills went with their topic if it was deleted.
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
