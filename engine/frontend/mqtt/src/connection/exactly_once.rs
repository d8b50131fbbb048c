//! Appends the QoS 2 publishes of a stored session in rounds: number them, save the session, append
//! them, send PUBREC. [`crate::store::ledger`] explains why that stores each exactly once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use highwater_broker::access::{self, Completer, Receipt};
use highwater_protocol_mqtt::{Publish, ReasonCode};
use highwater_protocol_peer::{AppendOutcome, PeerRejection};
use highwater_record::{BatchBuilder, Flags, HeadersBuilder, Producer};
use highwater_runtime::task::timeout;
use highwater_types::TopicIdPartition;

use super::stored::StoredSession;
use super::{Connection, End, until};
use crate::mapping::OwnedPublish;
use crate::publisher::{Blocked, RecordEncoder};
use crate::store::ledger::State;
use crate::topics::RETRY_BACKOFF;

/// Once the next round has this many bytes, the connection stops reading.
const ROUND_BYTES: usize = 256 << 10;

/// How long a round is retried.
const ROUND_TIMEOUT: Duration = Duration::from_secs(30);

/// The publishes that are not committed yet.
#[derive(Default)]
pub(super) struct Pending {
    /// The next round.
    next: Option<Round>,
    /// The packet ids of the next round and of the one in progress, each with its round's receipt.
    receipts: BTreeMap<u16, Receipt>,
}

#[derive(Default)]
struct Round {
    messages: BTreeMap<TopicIdPartition, Vec<Message>>,
    len: usize,
    completer: Completer,
}

struct Message {
    packet_id: u16,
    publish: OwnedPublish,
    timestamp: i64,
}

impl Pending {
    /// The receipt to wait for if the publish `packet_id` is not committed yet.
    pub(super) fn receipt(&self, packet_id: u16) -> Option<Receipt> {
        self.receipts.get(&packet_id).cloned()
    }
}

/// Takes a QoS 2 publish whose packet id is new on this connection. Returns its receipt, or `None`
/// if an earlier connection has stored it.
///
/// # Errors
/// [`Blocked`].
pub(super) fn accept(
    connection: &Connection,
    stored: &StoredSession,
    publish: &Publish<'_>,
) -> Result<Option<Receipt>, Blocked> {
    let (hub, packet_id) = (&connection.hub, publish.packet_id);
    let (ledger, pending) = (
        &mut *stored.ledger.borrow_mut(),
        &mut *stored.pending.borrow_mut(),
    );
    if let Some(full) = pending
        .next
        .as_ref()
        .filter(|round| round.len >= ROUND_BYTES)
    {
        return Err(Blocked::Backpressure(full.completer.receipt()));
    }
    let checksum = checksum(publish);
    let exists = |partition| {
        hub.frontend
            .broker
            .metadata()
            .state()
            .partition_by_id(partition)
            .is_some()
    };
    let partition = match ledger.find(packet_id, checksum) {
        Some(State::Stored) => {
            hub.runtime().mark("mqtt.qos2-stored-before");
            return Ok(None);
        }
        Some(State::Numbered(partition, _)) if exists(partition) => {
            hub.runtime().mark("mqtt.qos2-unconfirmed");
            partition
        }
        _ => {
            let partition = hub.partition(publish.topic)?;
            ledger.accept(packet_id, checksum);
            partition
        }
    };
    let round = pending.next.get_or_insert_default();
    round.len += size_of::<Message>()
        + publish.topic.len()
        + publish.properties.as_bytes().len()
        + publish.payload.len();
    let (publish, timestamp) = (OwnedPublish::new(publish), hub.runtime().wall_ms());
    round.messages.entry(partition).or_default().push(Message {
        packet_id,
        publish,
        timestamp,
    });
    pending
        .receipts
        .insert(packet_id, round.completer.receipt());
    Ok(Some(round.completer.receipt()))
}

/// Handles a publish that the ACLs deny. Returns `false` if an earlier connection has stored it, so
/// that it still needs its PUBREC and PUBREL, and [`accept`] appends nothing.
pub(super) fn deny(connection: &Connection, stored: &StoredSession, publish: &Publish<'_>) -> bool {
    let ledger = &mut *stored.ledger.borrow_mut();
    if ledger.find(publish.packet_id, checksum(publish)) == Some(State::Stored) {
        return false;
    }
    // No PUBREL follows an error, and the client may use the packet id again.
    if ledger.release(publish.packet_id) {
        connection.save_before_write();
    }
    true
}

fn checksum(publish: &Publish<'_>) -> u32 {
    crate::mapping::checksum(publish.topic, publish.payload)
}

/// Runs the rounds, one at a time, until one fails.
pub(super) async fn run(connection: &Connection, stored: &StoredSession) -> End {
    loop {
        until(|| stored.pending.borrow().next.is_some()).await;
        if let Err(end) = Box::pin(run_round(connection, stored)).await {
            return end;
        }
    }
}

async fn run_round(connection: &Connection, stored: &StoredSession) -> Result<(), End> {
    let round = stored
        .pending
        .borrow_mut()
        .next
        .take()
        .expect("the caller has checked");
    let packet_ids: Vec<u16> = round
        .messages
        .values()
        .flatten()
        .map(|it| it.packet_id)
        .collect();
    let stores = store(connection, stored, round.messages);
    timeout(connection.hub.runtime(), ROUND_TIMEOUT, stores)
        .await
        .ok_or_else(|| {
            let why =
                format_args!("its QoS 2 publishes were not committed within {ROUND_TIMEOUT:?}");
            connection.reject(ReasonCode::SERVER_BUSY, why)
        })??;
    for packet_id in packet_ids {
        stored.pending.borrow_mut().receipts.remove(&packet_id);
    }
    connection.save_later();
    round.completer.committed();
    Ok(())
}

/// Completes when all `messages` are committed.
async fn store(
    connection: &Connection,
    stored: &StoredSession,
    mut messages: BTreeMap<TopicIdPartition, Vec<Message>>,
) -> Result<(), End> {
    let (runtime, mut gaps) = (connection.hub.runtime(), BTreeSet::new());
    while !messages.is_empty() {
        let mut numbered = Vec::new();
        for (partition, messages) in &mut messages {
            let producer = number(
                connection,
                stored,
                (*partition, gaps.remove(partition)),
                messages,
            )
            .await?;
            numbered.extend(producer.map(|producer| (*partition, producer)));
        }
        if !numbered.is_empty() {
            connection.save().await?;
            runtime.mark("mqtt.qos2-numbered");
        }
        for (partition, producer) in numbered {
            let batch = messages.get_mut(&partition).expect("it was numbered");
            if append(connection, (partition, producer), batch).await? {
                stored
                    .ledger
                    .borrow_mut()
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
    connection: &Connection,
    stored: &StoredSession,
    (partition, has_gap): (TopicIdPartition, bool),
    messages: &mut Vec<Message>,
) -> Result<Option<Producer>, End> {
    let (hub, ledger) = (&connection.hub, &stored.ledger);
    let unconfirmed = ledger
        .borrow()
        .producer(partition)
        .filter(|(_, is_unconfirmed)| *is_unconfirmed);
    if let Some((producer, _)) = unconfirmed {
        let next = loop {
            match hub.router.next_sequence(partition, producer).await {
                Some(next) => break next,
                None => back_off(connection, partition).await?,
            }
        };
        if !ledger.borrow_mut().set_stored_below(partition, next) && has_gap {
            ledger.borrow_mut().restart(partition);
        }
    }
    messages.retain(|message| !ledger.borrow().is_stored(message.packet_id));
    let packet_ids: Vec<u16> = messages.iter().map(|it| it.packet_id).collect();
    while !packet_ids.is_empty() {
        if let Some(producer) = ledger.borrow_mut().number(partition, &packet_ids) {
            return Ok(Some(producer));
        }
        if ledger.borrow().producer(partition).is_some() {
            hub.runtime().mark("mqtt.qos2-restarted");
            ledger.borrow_mut().restart(partition);
            continue;
        }
        match access::next_producer_id(&hub.frontend.broker).await {
            Ok(id) => ledger.borrow_mut().add_producer(partition, id),
            Err(_) => back_off(connection, partition).await?,
        }
    }
    Ok(None)
}

/// Appends `messages` as one batch. Returns `false` if the leader expects another sequence number.
async fn append(
    connection: &Connection,
    (partition, producer): (TopicIdPartition, Producer),
    messages: &[Message],
) -> Result<bool, End> {
    let (hub, client_id) = (&connection.hub, &connection.session.client_id);
    let encoder = RecordEncoder {
        settings: &hub.frontend.settings,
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
        match hub.router.append(partition, batch.clone()).await {
            Ok(AppendOutcome::Committed) => return Ok(true),
            Ok(AppendOutcome::SequenceGap) => return Ok(false),
            Err(PeerRejection::Impossible(why)) => {
                return Err(connection.reject(ReasonCode::SERVER_BUSY, why));
            }
            _ => back_off(connection, partition).await?,
        }
    }
}

/// Waits before a retry, unless the topic of `partition` was deleted.
async fn back_off(connection: &Connection, partition: TopicIdPartition) -> Result<(), End> {
    let broker = &connection.hub.frontend.broker;
    if broker
        .metadata()
        .state()
        .partition_by_id(partition)
        .is_none()
    {
        return Err(connection.reject(
            ReasonCode::SERVER_BUSY,
            "the topic of its publishes was deleted",
        ));
    }
    broker.runtime().sleep(RETRY_BACKOFF).await;
    Ok(())
}
