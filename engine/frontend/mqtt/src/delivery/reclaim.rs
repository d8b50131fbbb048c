//! Frees the memory of queued messages, beginning with the principal that holds most.

use std::collections::{BTreeMap, BTreeSet};

use highwater_protocol_mqtt::ReasonCode;
use highwater_types::{Resource, ShareExceeded, Shares};

use super::memory::PinnedWrite;
use super::{DeliveryHub, Subscriber};

const QUEUED_BYTES: Resource = Resource {
    name: "mqtt_queued_bytes",
    limit: "mqtt.max.queued.bytes",
};
/// Clients are disconnected once a write has kept a message set in memory for this many checks at
/// which memory is exhausted.
const BLOCKED_CHECKS_MAX: u32 = 8;

/// Drops the queued messages of the principals for which memory is exhausted, so that their sessions
/// take turns in reading them again. A half-written packet cannot be dropped, so their clients that
/// are slow to read one are closed.
pub(super) fn check(hub: &DeliveryHub) {
    let is_forced = hub.runtime().buggify("mqtt.release-queues");
    match update_largest(hub) {
        Some(exceeded) => hub.ctx.broker.share_monitor().report(&exceeded),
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
        close_slow(all().filter(is_limited));
    }
}

/// Finds the largest holder, if memory is exhausted. A set counts once for each of its principals.
fn update_largest(hub: &DeliveryHub) -> Option<ShareExceeded> {
    let memory = &hub.memory;
    memory.largest.take();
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
    let mut shares = Shares::new(QUEUED_BYTES);
    for (principal, (_, len)) in holders {
        shares.add(principal, len);
    }
    let (principal, held) = shares.largest()?;
    memory.largest.replace(Some((principal.clone(), held)));
    Some(shares.exceeded(principal, memory.bytes_max))
}

fn close_slow<'a>(subscribers: impl Iterator<Item = &'a Subscriber>) {
    let set_checks = |it: &Subscriber, checks| {
        it.pinned_write
            .update(|write| Some(PinnedWrite { checks, ..write? }))
    };
    let (mut slow, mut is_due) = (Vec::new(), false);
    for subscriber in subscribers {
        if let Some(PinnedWrite { checks, .. }) = subscriber.pinned_write.get() {
            set_checks(subscriber, checks + 1);
            slow.extend((checks >= BLOCKED_CHECKS_MAX / 2).then_some(subscriber));
            is_due |= checks >= BLOCKED_CHECKS_MAX;
        }
    }
    if is_due {
        // If all were closed, they would reconnect together and none would get its message.
        let (older, newer) = slow.split_at(slow.len() / 2);
        older.iter().for_each(|it| set_checks(it, 0));
        newer
            .iter()
            .for_each(|it| it.close(ReasonCode::QUOTA_EXCEEDED));
    }
}
