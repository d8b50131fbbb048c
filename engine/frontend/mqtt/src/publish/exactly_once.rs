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
use highwater_types::TopicIdPartition;

use super::{Blocked, RecordEncoder};
use crate::context::MqttContext;
use crate::mapping::topics::RETRY_BACKOFF;
use crate::mapping::{OwnedPublish, checksum};
use crate::session::Rejection;
use crate::session::ledger::{Ledger, State};

/// Once the next round has this many bytes, the connection stops reading.
const ROUND_BYTES: usize = 256 << 10;

/// How long a round is retried.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// The connection for which rounds are appended.
pub(crate) trait RoundOwner {
    fn ctx(&self) -> &MqttContext;
    fn router(&self) -> &Router;
    fn client_id(&self) -> &str;
    fn ledger(&self) -> RefMut<'_, Ledger>;
    /// Completes when the session, as it is now, is durable.
    async fn save(&self) -> Result<(), Rejection>;
}

/// Publishes that are appended together. Dropping it fails their receipts.
#[derive(Default)]
pub(crate) struct Round {
    messages: BTreeMap<TopicIdPartition, Vec<Message>>,
    len: usize,
    completer: Completer,
}

struct Message {
    packet_id: u16,
    publish: OwnedPublish,
    timestamp: i64,
}

impl Round {
    /// Takes a QoS 2 publish that is not known to be stored. `route` chooses its partition, unless an
    /// earlier connection has done so.
    ///
    /// # Errors
    /// [`Blocked`].
    pub(crate) fn add(
        &mut self,
        (ctx, ledger): (&MqttContext, &mut Ledger),
        publish: &Publish<'_>,
        route: impl FnOnce() -> Result<TopicIdPartition, Blocked>,
    ) -> Result<Receipt, Blocked> {
        if self.len >= ROUND_BYTES {
            return Err(Blocked::Backpressure(self.completer.receipt()));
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
        let partition = match ledger.find(packet_id, checksum) {
            Some(State::Numbered(partition, _)) if exists(partition) => {
                runtime.mark("mqtt.qos2-unconfirmed");
                partition
            }
            _ => {
                let partition = route()?;
                ledger.accept(packet_id, checksum);
                partition
            }
        };
        self.len += size_of::<Message>()
            + publish.topic.len()
            + publish.properties.as_bytes().len()
            + publish.payload.len();
        let (publish, timestamp) = (OwnedPublish::new(publish), runtime.wall_ms());
        self.messages.entry(partition).or_default().push(Message {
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

/// Completes when all `messages` are committed.
async fn store(
    owner: &impl RoundOwner,
    mut messages: BTreeMap<TopicIdPartition, Vec<Message>>,
) -> Result<(), Rejection> {
    let (runtime, mut gaps) = (owner.ctx().broker.runtime(), BTreeSet::new());
    while !messages.is_empty() {
        let mut numbered = Vec::new();
        for (partition, messages) in &mut messages {
            let producer = number(owner, (*partition, gaps.remove(partition)), messages).await?;
            numbered.extend(producer.map(|producer| (*partition, producer)));
        }
        if !numbered.is_empty() {
            owner.save().await?;
            runtime.mark("mqtt.qos2-numbered");
        }
        for (partition, producer) in numbered {
            let batch = messages.get_mut(&partition).expect("it was numbered");
            if append(owner, (partition, producer), batch).await? {
                owner
                    .ledger()
                    .set_stored_below(partition, producer.base_sequence + batch.len() as i32);
                batch.clear();
            } else {
                gaps.insert(partition);
            }
        }
        messages.retain(|_, messages| !messages.is_empty());
    }
    Ok(())
}

/// Removes the `messages` that `partition` has, and numbers the others. Returns the producer fields
/// of their batch, if there are any. `has_gap` says that the leader rejected the last numbers.
async fn number(
    owner: &impl RoundOwner,
    (partition, has_gap): (TopicIdPartition, bool),
    messages: &mut Vec<Message>,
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
        if let Some(producer) = owner.ledger().number(partition, &packet_ids) {
            return Ok(Some(producer));
        }
        if owner.ledger().producer(partition).is_some() {
            owner.ctx().broker.runtime().mark("mqtt.qos2-restarted");
            owner.ledger().restart(partition);
            continue;
        }
        match access::next_producer_id(&owner.ctx().broker).await {
            Ok(id) => owner.ledger().add_producer(partition, id),
            Err(_) => back_off(owner, partition).await?,
        }
    }
    Ok(None)
}

/// Appends `messages` as one batch. Returns `false` if the leader expects another sequence number.
async fn append(
    owner: &impl RoundOwner,
    (partition, producer): (TopicIdPartition, Producer),
    messages: &[Message],
) -> Result<bool, Rejection> {
    let client_id = owner.client_id();
    let encoder = RecordEncoder {
        settings: &owner.ctx().settings,
        client_id,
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
        match owner.router().append(partition, batch.clone()).await {
            Ok(AppendOutcome::Committed) => return Ok(true),
            Ok(AppendOutcome::SequenceGap) => return Ok(false),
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
    broker.runtime().sleep(RETRY_BACKOFF).await;
    Ok(())
}
