//! Lets slow and returning sessions read the log themselves, until they reach the tailer.
//!
//! They read through the key index, so the cost of a session follows its own messages and not the
//! length of the log.

mod blocks;

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_runtime::interval;

use highwater_types::{Offset, TopicIdPartition, plant};

use super::dispatch::Reader;
use super::match_budget::MatchBudget;
use super::queued::{Unread, or_copies};
use super::tailer::{deliver, on_deleted, report_deleted};
use super::{DeliveryHub, Subscriber, filtered};
use crate::filter::topic_filter;

pub(crate) use blocks::BlockCache;

/// Nothing was read, because the records are only in the object store. Repeat the call with
/// `may_read_tier`, under a permit of [`DeliveryHub::tiered_reads`].
pub(crate) struct NeedsTier;

/// Reads once for a lagging `subscriber`, in the partition in which it lags most. Its queue is empty.
pub(crate) async fn read_once(
    hub: &DeliveryHub,
    subscriber: &Rc<Subscriber>,
    may_read_tier: bool,
) -> Result<(), NeedsTier> {
    let runtime = hub.runtime();
    runtime.mark("mqtt.catch-up");
    let Some((partition, from, tail)) = next_cursor(hub, subscriber) else {
        // The remaining cursors wait for the tailer of another partition.
        if !subscriber.queue.borrow().cursors.is_empty() {
            runtime.sleep(interval::RETRY).await;
        }
        return Ok(());
    };
    let owned: Vec<String> = subscriber
        .subscriptions()
        .of_log()
        .map(|(it, _)| topic_filter(it).to_owned())
        .collect();
    let filters: Vec<&str> = owned.iter().map(String::as_str).collect();
    if !may_read_tier
        && filtered::tiered_until(&hub.router, partition, from, &filters)
            .await
            .is_some()
    {
        return Err(NeedsTier);
    }
    let next = from;
    plant!("catch-up-skips-record" => let next = from.plus(1));
    let read = filtered::read(&hub.router, partition, next..tail, &filters).await;
    let copies = subscriber.copies(&hub.ctx, &filters);
    let read = or_copies(read, &hub.router, (partition, next..tail), copies).await;
    // Concurrent reads may have taken the memory.
    if !hub.memory.may_read(subscriber) {
        return Ok(());
    }
    // A replay that was added during the read may need records that the result omits.
    if !subscriber
        .subscriptions()
        .of_log()
        .map(|(it, _)| topic_filter(it))
        .eq(filters)
    {
        return Ok(());
    }
    match read {
        Ok(unread) if unread.records.end() > from => {
            advance(hub, subscriber, (partition, from), &unread)
        }
        // A new leader or a follower may not know yet that these records are committed.
        Ok(_) | Err(_) => runtime.sleep(interval::RETRY).await,
    }
    Ok(())
}

/// Queues the session's records in `unread`, which was read at `from`, and moves its cursor.
fn advance(
    hub: &DeliveryHub,
    subscriber: &Rc<Subscriber>,
    (partition, from): (TopicIdPartition, Offset),
    unread: &Unread,
) {
    let Some(tail) = tail_if_unchanged(hub, subscriber, partition, from) else {
        return;
    };
    let limit = limit(hub, partition, &subscriber.queue.borrow().cursors);
    plant!("site-commands-reordered" => let limit = if subscriber.is_site { Offset::MAX } else { limit });
    let next = deliver(
        hub,
        (partition, unread.records.frames()),
        unread.records.end().min(tail).min(limit.max(from)),
        (subscriber.scope(), &mut MatchBudget::default()),
        Reader::CatchUp,
    );
    set_cursor(subscriber, partition, next, tail);
    if let deleted_count @ 1.. = unread.deleted_count(&(from..next)) {
        subscriber.deleted_offsets.update(|sum| sum + deleted_count);
        report_deleted(
            &hub.ctx,
            (partition, from, next),
            Some(&subscriber.client_id),
        );
        on_deleted(hub, subscriber, (partition, from, next));
    }
}

/// The tailer's position, unless the hub has released the session's queue or stopped the tailer
/// during a read at `from`.
fn tail_if_unchanged(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
    partition: TopicIdPartition,
    from: Offset,
) -> Option<Offset> {
    let is_unchanged = subscriber.queue.borrow().cursors.get(&partition) == Some(&from);
    hub.tailer.position(partition).filter(|_| is_unchanged)
}

fn set_cursor(subscriber: &Subscriber, partition: TopicIdPartition, next: Offset, tail: Offset) {
    let cursors = &mut subscriber.queue.borrow_mut().cursors;
    if next < tail {
        cursors.insert(partition, next)
    } else {
        cursors.remove(&partition)
    };
}

/// Drops the cursors that have no records to read. Returns the one that is furthest behind, with
/// the tailer's position.
fn next_cursor(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
) -> Option<(TopicIdPartition, Offset, Offset)> {
    let tail = |partition| hub.tailer.position(partition).unwrap_or(Offset::ZERO);
    let cursors = &mut subscriber.queue.borrow_mut().cursors;
    cursors.retain(|partition, cursor| *cursor < tail(*partition));
    let all = cursors
        .iter()
        .map(|(partition, cursor)| (*partition, *cursor, tail(*partition)));
    // An unavailable partition must not hold up the others.
    let metadata = hub.ctx.broker.metadata().state();
    let has_leader = |key| {
        metadata
            .partition_by_id(key)
            .is_some_and(|it| it.leader.is_some())
    };
    plant!("site-commands-reordered" => if subscriber.is_site { return all.min_by_key(|cursor| cursor.1) });
    all.filter(|(partition, cursor, _)| *cursor < limit(hub, *partition, cursors))
        .max_by_key(|(partition, cursor, tail)| (has_leader(*partition), tail.since(*cursor)))
}

/// See [`super::tailer::Tailer::limit`].
fn limit(
    hub: &DeliveryHub,
    partition: TopicIdPartition,
    cursors: &BTreeMap<TopicIdPartition, Offset>,
) -> Offset {
    plant!("boundary-ignored-by-catch-up" => return Offset::MAX);
    hub.tailer
        .limit(&hub.ctx.broker.metadata().state(), partition, cursors)
}
