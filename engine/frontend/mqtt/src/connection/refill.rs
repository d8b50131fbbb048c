//! The reads that a session does for itself: referenced messages, retained messages and catching up.

use std::time::Duration;

use highwater_protocol_mqtt::{ReasonCode, topic};
use highwater_runtime::task::yield_now;

use super::{Connection, End, subscribe, until};
use crate::mapping::Message;
use crate::message_set::MessageSetBuilder;
use crate::queue::{Deliveries, Delivery, QueuedSet};
use crate::references::Reference;
use crate::session::Session;
use crate::source::RecordMapper;
use crate::topics::RETRY_BACKOFF;
use crate::{catch_up, retained};

/// How long one page of retained messages is retried.
const RETAINED_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads whenever the client can take more messages and the session's queue has none to send.
/// Also ends the shared subscriptions that the ACLs no longer allow.
pub(super) async fn run(connection: &Connection) -> End {
    loop {
        connection.awaits_refill.set(true);
        until(|| needs_refill(connection) || connection.session.has_revoked_member.get()).await;
        connection.awaits_refill.set(false);
        if let Err(end) = Box::pin(refill_once(connection)).await {
            return end;
        }
        yield_now().await;
    }
}

pub(super) fn needs_refill(connection: &Connection) -> bool {
    let queue = connection.session.queue.borrow();
    !connection.is_writing.get()
        && (queue.needs_load() || queue.needs_read() && connection.in_flight.borrow().has_room())
}

async fn refill_once(connection: &Connection) -> Result<(), End> {
    let Connection { hub, session, .. } = connection;
    if session.has_revoked_member.take() {
        subscribe::leave_revoked(connection).await?;
    }
    let subscriptions = &session.subscriptions;
    session
        .queue
        .borrow_mut()
        .start_deferred_scans(|| hub.tailer.positions().into_iter().collect());
    session
        .queue
        .borrow_mut()
        .skip_unsubscribed(&subscriptions.borrow());
    if !needs_refill(connection) {
        return Ok(());
    }
    let (runtime, needs_load) = (hub.runtime(), session.queue.borrow().needs_load());
    let scan = session.queue.borrow().next_scan().filter(|_| !needs_load);
    let reads = if scan.is_some() {
        &hub.retained_reads
    } else {
        &hub.catch_up_reads
    };
    let _permit = reads.acquire().await;
    while hub.memory.is_exhausted() {
        runtime.sleep(RETRY_BACKOFF).await;
    }
    let Some(scan) = scan else {
        if needs_load {
            load_references(connection).await
        } else {
            catch_up::read_once(hub, session).await
        }
        return Ok(());
    };
    let deadline = runtime.mono() + RETAINED_TIMEOUT;
    let page = loop {
        match retained::read_page(hub, &scan).await {
            Some(page) => break page,
            None if runtime.mono() < deadline => runtime.sleep(RETRY_BACKOFF).await,
            None => {
                let why = "its retained messages cannot be read, because __mqtt_retained or a \
                           partition of a mapped topic is unavailable";
                return Err(connection.reject(ReasonCode::SERVER_BUSY, why));
            }
        }
    };
    session.queue.borrow_mut().push_page(&scan, page);
    Ok(())
}

/// Reads the messages of the session's first references.
async fn load_references(connection: &Connection) {
    let Connection { hub, session, .. } = connection;
    let references = session.queue.borrow_mut().references().to_load();
    let frames =
        catch_up::read_offsets(hub, references.iter().map(|it| (it.partition, it.offset))).await;
    if frames.len() == 0 {
        return hub.runtime().sleep(RETRY_BACKOFF).await;
    }
    let mut queue = session.queue.borrow_mut();
    let queued = queue.references();
    if !queued.starts_with(&references) {
        return;
    }
    let (mut set, mut deliveries) = (MessageSetBuilder::default(), Deliveries::default());
    let mut mapper = None;
    for (reference, frame) in references.iter().zip(frames.iter()) {
        let (partition, broker) = (reference.partition, &hub.frontend.broker);
        mapper.take_if(|(mapped, _)| *mapped != partition);
        let (_, mapper) =
            mapper.get_or_insert_with(|| (partition, RecordMapper::new(broker, partition)));
        let mut found = mapper.messages(frame.into_iter()).next();
        if found.is_some_and(|(_, message)| reference.is_replaced_by(&message)) {
            hub.runtime().mark("mqtt.reference-replaced");
            found = None;
        }
        match found {
            Some((_, message)) => {
                stage(
                    session,
                    (reference, &message),
                    set.next_index(),
                    &mut deliveries,
                );
                set.push(reference.offset, &message);
            }
            // Retention or compaction has deleted the record, or the partition has lost it.
            None if deliveries.list.is_empty() => {
                hub.runtime().mark("mqtt.reference-deleted");
                queued.pending.pop_front();
                connection.skip(reference);
            }
            None => break,
        }
    }
    queued.loaded = QueuedSet::new(
        (references[0].partition, &set.finish(&hub.memory)),
        deliveries,
        &hub.memory,
    );
}

/// Adds the delivery of a referenced message, with the session's current subscription identifiers.
fn stage(
    session: &Session,
    (reference, message): (&Reference, &Message<'_>),
    index: u32,
    deliveries: &mut Deliveries,
) {
    let (ids, mut retain) = (&mut deliveries.subscription_ids, reference.retain);
    let before = ids.len();
    if let Some(ticket) = reference.ticket {
        if let Some((options, id)) = session.membership(ticket.member).map(|it| it.options.get()) {
            retain |=
                !reference.is_resend() && options.retain_as_published && message.fields.retain;
            ids.extend(id);
        }
    } else {
        let subscriptions = session.subscriptions.borrow();
        let matching = subscriptions
            .iter()
            .filter(|(filter, it)| it.id.is_some() && topic::matches(filter, message.topic));
        ids.extend(matching.filter_map(|(_, it)| it.id));
    }
    let id_count = (ids.len() - before) as u32;
    deliveries.list.push_back(Delivery {
        index,
        id_count,
        qos: reference.qos,
        retain,
    });
}
