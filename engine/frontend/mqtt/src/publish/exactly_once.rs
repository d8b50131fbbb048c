//! Appends the QoS 2 publishes of a stored session in rounds: number them, save the session, append
//! them, send PUBREC. [`crate::session::ledger`] explains why that stores each exactly once.

use std::cell::RefMut;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_broker::access::{self, Completer, Receipt, Router};
use highwater_protocol_mqtt::{Publish, ReasonCode};
use highwater_protocol_peer::{AppendOutcome, PeerRejection};
use highwater_record::{BatchBuilder, Flags, HeadersBuilder, Producer};
use highwater_runtime::task::timeout;
use highwater_runtime::{Charge, Lock, interval};
use highwater_types::{
    ClusterLevel, FenceEpoch, Growth, Knob, OwnerTag, Principal, RoutingEpoch, TopicIdPartition,
};

use super::{Blocked, Publisher, RecordEncoder};
use crate::context::MqttContext;
use crate::mapping::{OwnedPublish, checksum};
use crate::session::Rejection;
use crate::session::idle_producers::IdleProducers;
use crate::session::ledger::{Ledger, State};

/// Once the next round has this many bytes, the connection stops reading.
const ROUND_BYTES: Knob<usize> = Knob::new("mqtt.qos2.round.bytes", 256 << 10);
/// Small rounds count as part of their connections.
const SMALL_ROUND_BYTES: usize = 16 << 10;

/// How long a round is retried.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection for which rounds are appended.
pub(crate) trait RoundOwner {
    fn ctx(&self) -> &MqttContext;
    fn principal(&self) -> &Principal;
    fn router(&self) -> &Router;
    fn publisher(&self) -> &Publisher;
    fn idle_producers(&self) -> &Lock<IdleProducers>;
    fn client_id(&self) -> &str;
    fn user(&self) -> &str;
    fn ledger(&self) -> RefMut<'_, Ledger>;
    /// Whether the snapshots that packets have waited for are durable.
    fn has_required_snapshots(&self) -> bool;
    /// Completes when the session, as it is now, is durable.
    async fn save(&self) -> Result<(), Rejection>;
}

/// Publishes that are appended together. Dropping it fails their receipts.
#[derive(Default)]
pub(crate) struct Round {
    messages: Vec<Message>,
    len: usize,
    completer: Completer,
    charge: Option<Charge>,
}

struct Message {
    packet_id: u16,
    publish: OwnedPublish,
    timestamp: i64,
}

impl Round {
    /// Takes a QoS 2 publish that is not known to be stored.
    ///
    /// # Errors
    /// [`Blocked`].
    pub(crate) fn add(
        &mut self,
        (owner, principal): (&impl RoundOwner, &Principal),
        ledger: &mut Ledger,
        publish: &Publish<'_>,
    ) -> Result<Receipt, Blocked> {
        if self.len >= ROUND_BYTES.get() {
            return Err(Blocked::Backpressure(self.completer.receipt()));
        }
        let ctx = owner.ctx();
        let len = self.len
            + size_of::<Message>()
            + publish.topic.len()
            + publish.properties.as_bytes().len()
            + publish.payload.len();
        if len > SMALL_ROUND_BYTES.min(ctx.broker.limit_monitor().memory().uncounted_bytes()) {
            let charge = self
                .charge
                .get_or_insert_with(|| owner.publisher().round_memory.charge(principal, 0));
            if len > charge.amount() {
                // The packet is in memory already, and may be larger than the limit.
                let admitted = charge.try_resize(charge.amount() + 1, Growth::New);
                admitted.map_err(|_| Blocked::NoMemory)?;
                charge.resize(len.next_multiple_of(len.next_power_of_two().min(SMALL_ROUND_BYTES)));
            }
        }
        let (runtime, packet_id) = (ctx.broker.runtime(), publish.packet_id);
        let checksum = checksum(publish.topic, publish.payload);
        let exists = |partition| {
            ctx.broker
                .metadata()
                .state()
                .partition_by_id(partition)
                .is_some()
        };
        match ledger.find(publish, checksum) {
            Some(State::Numbered(partition, _)) if exists(partition) => {
                runtime.mark("mqtt.qos2-unconfirmed");
                ledger.accept_again(packet_id, checksum);
            }
            _ => ledger.accept(packet_id, checksum),
        }
        self.len = len;
        let (publish, timestamp) = (OwnedPublish::new(publish), runtime.wall_ms());
        self.messages.push(Message {
            packet_id,
            publish,
            timestamp,
        });
        Ok(self.completer.receipt())
    }

    /// Completes when the publishes are committed. The rounds of one session run one at a time.
    ///
    /// # Errors
    /// Close the connection, and start no later round.
    pub(crate) async fn run(self, owner: &impl RoundOwner) -> Result<(), Rejection> {
        let stores = Box::pin(store(owner, self.messages));
        timeout(owner.ctx().broker.runtime(), ROUND_TIMEOUT, stores)
            .await
            .ok_or_else(|| {
                let why =
                    format_args!("its QoS 2 publishes were not committed within {ROUND_TIMEOUT:?}");
                Rejection::new(ReasonCode::SERVER_BUSY, why)
            })??;
        self.completer.committed();
        Ok(())
    }
}

/// A partition, and the epoch in which publishes were routed to it.
type Route = (TopicIdPartition, RoutingEpoch);

/// Completes when all `messages` are committed.
async fn store(owner: &impl RoundOwner, mut messages: Vec<Message>) -> Result<(), Rejection> {
    let (broker, mut gaps) = (&owner.ctx().broker, BTreeSet::new());
    while !messages.is_empty() {
        let batches = next_batches(owner, &messages).await?;
        let is_reserved = is_reserved(owner, &batches);
        let mut numbered = Vec::new();
        for (route, mut batch) in batches {
            let producer = number(owner, (route, gaps.remove(&route.0)), &mut batch).await?;
            numbered.extend(producer.map(|producer| (route, producer, batch)));
        }
        if is_reserved {
            broker.runtime().mark("mqtt.qos2-reserved");
        } else if !numbered.is_empty() {
            owner.save().await?;
            broker.runtime().mark("mqtt.qos2-numbered");
        }
        for (route @ (partition, epoch), producer, batch) in numbered {
            let admitted = owner.publisher().update_admitted();
            match append(owner, route, admitted, producer, &batch).await? {
                AppendOutcome::Committed => {
                    let next = producer.base_sequence + batch.len() as i32;
                    owner.ledger().set_stored_below(partition, next);
                    if broker.level() >= ClusterLevel::RESERVED_PACKET_IDS {
                        let last = batch.last().expect("a batch has messages");
                        owner
                            .ledger()
                            .expect_another(partition, &last.publish.topic);
                    }
                }
                AppendOutcome::SequenceGap => {
                    gaps.insert(partition);
                }
                AppendOutcome::Fenced(next) => {
                    broker.runtime().mark("mqtt.qos2-fenced");
                    owner.ledger().set_stored_below(partition, next);
                    owner.ledger().restart(partition);
                    owner.publisher().await_newer(epoch, admitted).await;
                }
            }
        }
        messages.retain(|it| !owner.ledger().is_stored(it.packet_id));
    }
    Ok(())
}

/// Whether `batches` is one publish whose number is durable already.
fn is_reserved(owner: &impl RoundOwner, batches: &BTreeMap<Route, Vec<&Message>>) -> bool {
    if let (1, Some((route, batch))) = (batches.len(), batches.first_key_value())
        && let [message] = batch[..]
        && owner.has_required_snapshots()
    {
        let topic = &message.publish.topic;
        return owner.ledger().is_reserved(*route, message.packet_id, topic);
    }
    false
}

/// Groups the `messages` to append next. Unconfirmed ones keep their routes, and come first so that
/// no later publish overtakes them in another partition.
async fn next_batches<'a>(
    owner: &impl RoundOwner,
    messages: &'a [Message],
) -> Result<BTreeMap<Route, Vec<&'a Message>>, Rejection> {
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for message in messages {
        if let Some(route) = owner.ledger().route(message.packet_id) {
            batches.entry(route).or_default().push(message);
        }
    }
    if batches.is_empty() {
        let names: Vec<&str> = messages.iter().map(|it| &*it.publish.topic).collect();
        let (epoch, partitions) = owner.publisher().route_all(&names).await.map_err(|topic| {
            let why = format_args!("the topic {topic} cannot be written; see `highwater map list`");
            Rejection::new(ReasonCode::SERVER_BUSY, why)
        })?;
        for (message, partition) in messages.iter().zip(partitions) {
            batches.entry((partition, epoch)).or_default().push(message);
        }
    }
    Ok(batches)
}

/// Removes the `messages` that `partition` has, and numbers the others. Returns the producer fields
/// of their batch, if there are any. `has_gap` says that the leader rejected the last numbers.
async fn number(
    owner: &impl RoundOwner,
    (route @ (partition, _), has_gap): (Route, bool),
    messages: &mut Vec<&Message>,
) -> Result<Option<Producer>, Rejection> {
    let unconfirmed = owner
        .ledger()
        .producer(partition)
        .filter(|(_, is_unconfirmed)| *is_unconfirmed);
    if let Some((producer, _)) = unconfirmed {
        let next = loop {
            match owner.router().next_sequence(partition, producer).await {
                Some(next) => break next,
                None => back_off(owner, partition).await?,
            }
        };
        if !owner.ledger().set_stored_below(partition, next) && has_gap {
            owner.ledger().restart(partition);
        }
    }
    messages.retain(|message| !owner.ledger().is_stored(message.packet_id));
    let packet_ids: Vec<u16> = messages.iter().map(|it| it.packet_id).collect();
    while !packet_ids.is_empty() {
        if let Some(producer) = owner.ledger().number(route, &packet_ids) {
            return Ok(Some(producer));
        }
        if owner.ledger().producer(partition).is_some() {
            owner.ctx().broker.runtime().mark("mqtt.qos2-restarted");
            owner.ledger().restart(partition);
            continue;
        }
        let (broker, principal) = (&owner.ctx().broker, owner.principal());
        let idle = owner
            .idle_producers()
            .lock()
            .take(partition, OwnerTag::of(principal));
        if let Some(producer) = idle {
            broker.runtime().mark("mqtt.qos2-producer-reused");
            owner.ledger().set_producer(partition, producer);
            continue;
        }
        match access::next_producer_id_of(broker, principal).await {
            Ok(id) => {
                // The producer state outlives the session.
                access::admit_producer(broker, principal, id).map_err(|it| {
                    Rejection::new(ReasonCode::QUOTA_EXCEEDED, format_args!("{it}"))
                })?;
                owner.ledger().add_producer(partition, id.reserved());
            }
            Err(_) => back_off(owner, partition).await?,
        }
    }
    Ok(None)
}

/// Appends `messages` as one batch.
async fn append(
    owner: &impl RoundOwner,
    (partition, routing_epoch): Route,
    admitted: FenceEpoch,
    producer: Producer,
    messages: &[&Message],
) -> Result<AppendOutcome, Rejection> {
    let client_id = owner.client_id();
    if let Some(reason) = owner.publisher().replaced(client_id, owner.user()) {
        return Err(reason.into());
    }
    let encoder = RecordEncoder {
        settings: &owner.ctx().settings,
        client_id,
        user: owner.user(),
        routing_epoch,
    };
    let mut batch = BatchBuilder::new(Flags(Flags::ORIGIN_MQTT), 0, Some(producer), 0);
    let mut headers = HeadersBuilder::default();
    for message in messages {
        encoder.push(
            &message.publish.as_publish(),
            message.timestamp,
            &mut headers,
            &mut batch,
        );
    }
    let batch = access::encode_batch(partition, &mut batch.finish());
    loop {
        match owner
            .router()
            .append_for_client(partition, batch.clone(), admitted)
            .await
        {
            Ok(outcome) => return Ok(outcome),
            Err(PeerRejection::Impossible(why)) => {
                return Err(Rejection::new(ReasonCode::SERVER_BUSY, why));
            }
            _ => back_off(owner, partition).await?,
        }
    }
}

/// Waits before a retry, unless the topic of `partition` was deleted.
async fn back_off(owner: &impl RoundOwner, partition: TopicIdPartition) -> Result<(), Rejection> {
    let broker = &owner.ctx().broker;
    if broker
        .metadata()
        .state()
        .partition_by_id(partition)
        .is_none()
    {
        return Err(Rejection::new(
            ReasonCode::SERVER_BUSY,
            "the topic of its publishes was deleted",
        ));
    }
    broker.runtime().sleep(interval::RETRY).await;
    Ok(())
}
