//! The reads that a session does for itself: referenced messages, retained messages and catching up.

use std::rc::Rc;
use std::time::Duration;

use highwater_broker::{StateQuota, WritePriority};
use highwater_protocol_mqtt::{ReasonCode, topic};
use highwater_runtime::interval;
use highwater_runtime::task::{Either, select_biased, yield_now};

use super::{Connection, presence, until};
use crate::delivery::catch_up;
use crate::delivery::catch_up::NeedsTier;
use crate::delivery::message_set::MessageSetBuilder;
use crate::delivery::queue::{Deliveries, Delivery, Page, QueuedSet, RetainedScan};
use crate::delivery::trie::Matches;
use crate::filter::{is_presence, topic_filter};
use crate::mapping::Message;
use crate::mapping::source::RecordMapper;
use crate::retained;
use crate::session::{Reference, Rejection};

/// How long one page of retained messages is retried.
const RETAINED_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether the client can take more messages and the queue has none to send, or the ACLs no longer
/// allow a shared subscription.
#[inline]
pub(super) fn is_due(connection: &Connection, is_writing: bool) -> bool {
    let queue = connection.subscriber.queue.borrow();
    connection.subscriber.has_revoked_member.get()
        || !is_writing
            && (queue.needs_load()
                || queue.needs_read() && connection.session().in_flight().has_room())
}

/// Reads once. The reads are boxed, so that a session which waits for its turn takes little memory.
pub(super) async fn run(connection: Rc<Connection>) -> Result<(), Rejection> {
    let (hub, subscriber) = (&connection.hub.delivery, &connection.subscriber);
    let queue = &subscriber.queue;
    if subscriber.has_revoked_member.take() {
        return Box::pin(connection.leave_revoked()).await;
    }
    queue
        .borrow_mut()
        .start_deferred_scans(|| hub.tailer.positions().into_iter().collect());
    queue
        .borrow_mut()
        .skip_unsubscribed(&subscriber.subscriptions());
    hub.levels.update(subscriber);
    if !is_due(&connection, false) {
        return Ok(());
    }
    let needs_load = queue.borrow().needs_load();
    let scan = queue.borrow().next_scan().filter(|_| !needs_load);
    if let Some(scan) = scan {
        let page = read_retained(&connection, &scan).await?;
        queue.borrow_mut().push_page(&scan, page);
        hub.memory.check_read(subscriber);
        hub.levels.update(subscriber);
        return Ok(());
    }
    let permit = hub.read_permit(&hub.catch_up_reads, subscriber).await;
    if let Err(NeedsTier) = read_log(&connection, needs_load, false).await {
        drop(permit);
        // This wait can last as long as an outage of the store, so the session's other reads end it.
        let has_other_work = until(|| {
            let queue = queue.borrow();
            subscriber.has_revoked_member.get()
                || !needs_load && (queue.needs_load() || queue.next_scan().is_some())
        });
        let turn = select_biased(
            hub.read_permit(&hub.tiered_reads, subscriber),
            has_other_work,
        );
        if let Either::First(_permit) = Box::pin(turn).await {
            let _ = read_log(&connection, needs_load, true).await;
        }
    }
    hub.memory.check_read(subscriber);
    Ok(())
}

async fn read_log(
    connection: &Connection,
    needs_load: bool,
    may_read_tier: bool,
) -> Result<(), NeedsTier> {
    if needs_load {
        return Box::pin(load_references(connection, may_read_tier)).await;
    }
    // A read may complete without waiting, and the permits must limit such reads too.
    yield_now().await;
    let (hub, subscriber) = (&connection.hub.delivery, &connection.subscriber);
    let rewind_count = subscriber.queue.borrow().rewind_count;
    let rewound = until(|| subscriber.queue.borrow().rewind_count != rewind_count);
    match select_biased(
        rewound,
        Box::pin(catch_up::read_once(hub, subscriber, may_read_tier)),
    )
    .await
    {
        Either::First(()) => Ok(()),
        Either::Second(read) => read,
    }
}

async fn read_retained(connection: &Connection, scan: &RetainedScan) -> Result<Page, Rejection> {
    let hub = &connection.hub.delivery;
    let subscriber = &connection.subscriber;
    let lists_clients = is_presence(&scan.filter);
    if lists_clients {
        // The coordinator writes a record for each page.
        let quota = connection.state_quota();
        Box::pin(quota.wait(WritePriority::High, Duration::MAX)).await;
        quota.record(StateQuota::RECORD_BYTES);
    }
    let runtime = hub.runtime();
    let mut deadline = Duration::MAX;
    while runtime.mono() < deadline {
        let _permit = hub.read_permit(&hub.retained_reads, subscriber).await;
        deadline = deadline.min(runtime.mono() + RETAINED_TIMEOUT);
        let page = if lists_clients {
            Box::pin(presence::read_page(connection, scan)).await
        } else {
            Box::pin(retained::read_page(hub, subscriber, scan)).await
        };
        if let Some(page) = page {
            return Ok(page);
        }
        if !hub.memory.may_read(subscriber) {
            deadline = Duration::MAX;
            continue;
        }
        runtime.sleep(interval::RETRY).await;
    }
    let why = if lists_clients {
        "the online clients cannot be listed, because a partition of __mqtt_sessions is unavailable"
    } else {
        "its retained messages cannot be read, because __mqtt_retained or a partition of a \
         mapped topic is unavailable"
    };
    Err(Rejection::new(ReasonCode::SERVER_BUSY, why))
}

/// Reads the messages of the session's first references.
async fn load_references(connection: &Connection, may_read_tier: bool) -> Result<(), NeedsTier> {
    let Connection {
        hub, subscriber, ..
    } = connection;
    let references = subscriber.queue.borrow_mut().references().to_load();
    let wanted = references.iter().map(|it| (it.partition, it.offset));
    let frames = hub
        .delivery
        .blocks
        .read(&hub.router, wanted, may_read_tier)
        .await?;
    if frames.len() == 0 {
        hub.runtime().sleep(interval::RETRY).await;
        return Ok(());
    }
    let mut queue = subscriber.queue.borrow_mut();
    let queued = queue.references();
    // Concurrent reads may have taken the memory.
    if !hub.delivery.memory.may_read(subscriber) || !queued.starts_with(&references) {
        return Ok(());
    }
    let (mut set, mut deliveries) = (MessageSetBuilder::default(), Deliveries::default());
    let mut mapper = None;
    for (reference, frame) in references.iter().zip(frames.iter()) {
        let (partition, broker) = (reference.partition, &hub.ctx.broker);
        mapper.take_if(|(mapped, _)| *mapped != partition);
        let (_, mapper) = mapper.get_or_insert_with(|| {
            (
                partition,
                RecordMapper::new(broker, partition).with_backlog(),
            )
        });
        let mut found = mapper.messages(frame.into_iter()).next();
        if found.is_some_and(|(_, message)| is_replaced(connection, reference, &message)) {
            hub.runtime().mark("mqtt.reference-replaced");
            found = None;
        }
        match found {
            Some((_, message)) => {
                stage(
                    connection,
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
                let session = &mut *connection.session();
                session.skip(reference);
                connection.apply_effects(session);
            }
            None => break,
        }
    }
    queued.loaded = QueuedSet::new(
        (references[0].partition, &set.finish(&hub.delivery.memory)),
        deliveries,
        &hub.delivery.memory,
    );
    Ok(())
}

/// Whether `message` is known to have taken the offset of a record that the partition has lost. An
/// assignment that was never sent has no checksum, but its message matched the group's filter.
fn is_replaced(connection: &Connection, reference: &Reference, message: &Message<'_>) -> bool {
    let membership = (reference.ticket).and_then(|it| connection.membership(it.member));
    reference.is_replaced_by(message)
        || membership.is_some_and(|it| !topic::matches(topic_filter(&it.filter), message.topic))
}

/// Adds the delivery of a referenced message, with the session's current subscription identifiers.
fn stage(
    connection: &Connection,
    (reference, message): (&Reference, &Message<'_>),
    index: u32,
    deliveries: &mut Deliveries,
) {
    let (ids, mut retain) = (&mut deliveries.subscription_ids, reference.retain);
    let before = ids.len();
    if let Some(ticket) = reference.ticket {
        if let Some((options, id)) = connection
            .membership(ticket.member)
            .map(|it| it.options.get())
        {
            retain |=
                !reference.is_resend() && options.retain_as_published && message.fields.retain;
            ids.extend(id);
        }
    } else {
        let (trie, mut matches) = (connection.hub.delivery.trie.borrow(), Matches::default());
        trie.find_in(connection.subscriber.scope(), message.topic, &mut matches);
        ids.extend(matches.values.iter().filter_map(|(_, (_, it))| it.id));
    }
    let id_count = (ids.len() - before) as u32;
    deliveries.list.push_back(Delivery {
        index,
        id_count,
        qos: reference.qos,
        retain,
    });
}
