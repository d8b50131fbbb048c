//! Frees the memory of queued messages, beginning with the principal that holds most.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol_mqtt::ReasonCode;
use highwater_types::{FairUsage, LimitExceeded};

use super::{DeliveryHub, Subscriber};

/// A client has stopped reading if its socket takes no bytes during this many checks: 10 seconds.
const STALLED_CHECKS: u32 = 40;

/// Drops the queued messages of the principals for which memory is exhausted, so that their sessions
/// take turns in reading them again. A half-written packet cannot be dropped, so their clients that
/// have stopped reading one are closed.
pub(super) fn check(hub: &DeliveryHub) {
    let is_forced = hub.runtime().buggify("mqtt.release-queues");
    match update_largest(hub) {
        Some(exceeded) => hub.ctx.broker.limit_monitor().report(&exceeded),
        None if is_forced => {}
        None => return,
    }
    let subscribers = hub.subscribers.borrow();
    let all = || subscribers.values().map(|it| &**it);
    let is_limited = |it: &&Subscriber| hub.memory.is_exhausted_for(it.identity.owner());
    // Selected first, because a set is freed only when all its subscribers have dropped it.
    let limited: Vec<_> = all().filter(|it| is_forced || is_limited(it)).collect();
    for subscriber in limited {
        if subscriber.queue.borrow_mut().release() {
            hub.runtime().mark("mqtt.queue-released");
            subscriber.wake();
        }
    }
    if update_largest(hub).is_some() {
        all().filter(is_limited).for_each(close_if_stalled);
    }
}

/// Finds the largest holder, if memory is exhausted. A set counts once for each of its principals.
fn update_largest(hub: &DeliveryHub) -> Option<LimitExceeded> {
    let memory = &hub.memory;
    memory.holders.take();
    if !memory.is_exhausted() {
        return None;
    }
    let subscribers = hub.subscribers.borrow();
    let mut holders = BTreeMap::<_, (BTreeSet<_>, usize)>::new();
    for subscriber in subscribers.values() {
        let queue = subscriber.queue.borrow();
        let queued = queue.sets().map(|it| (it.set.counted, it.reservation.len));
        let pinned = subscriber
            .pinned_write
            .get()
            .map(|it| (it.set, it.copied_len as usize));
        for ((id, set_len), own_len) in queued.chain(pinned) {
            let (sets, len) = holders.entry(subscriber.identity.owner()).or_default();
            *len += own_len + if sets.insert(id) { set_len as usize } else { 0 };
        }
    }
    let mut usage = FairUsage::new(memory.resource());
    for (principal, (_, len)) in holders {
        usage.add(principal, len);
    }
    let exceeded = usage.exceeded(usage.largest()?.0, memory.bytes_max());
    memory.holders.replace(Some(usage));
    Some(exceeded)
}

fn close_if_stalled(subscriber: &Subscriber) {
    if let Some(mut write) = subscriber.pinned_write.get() {
        write.checks += 1;
        subscriber.pinned_write.set(Some(write));
        if write.checks >= STALLED_CHECKS {
            subscriber.close(ReasonCode::QUOTA_EXCEEDED);
        }
    }
}
