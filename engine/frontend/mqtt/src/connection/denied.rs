//! Checks each queued message against the ACLs, and removes those that are denied.

use highwater_protocol_mqtt::{QoS, topic};
use highwater_types::TopicIdPartition;

use super::Connection;
use crate::context::bridges::BRIDGE_ID_PREFIX;
use crate::delivery::queue::{Delivery, DeliveryQueue, QueuedSet};
use crate::session::{Reference, Session};

/// Whether the client may get `delivery`, which is one of `queued`.
pub(super) fn is_allowed(
    connection: &Connection,
    queued: &QueuedSet,
    delivery: &Delivery,
    reference: Option<&Reference>,
) -> bool {
    let Connection {
        hub, subscriber, ..
    } = connection;
    let name = queued.set.publish(queued.set.entry(delivery.index)).topic;
    let TopicIdPartition { topic: source, .. } =
        reference.map_or(queued.partition, |it| it.partition);
    let membership = reference.and_then(|it| connection.membership(it.ticket?.member));
    subscriber.may_receive(&hub.delivery.acls, name, source)
        && membership.is_none_or(|it| {
            hub.delivery
                .acls
                .may_subscribe(subscriber.client(), &it.filter)
        })
}

/// Whether `delivery`, which is denied, must wait because its bridge or site has lost the right to every filter
/// that matches it. A name that the ACLs exclude from an allowed filter is not to be forwarded.
#[cold]
pub(super) fn stops_bridge(
    (connection, session): (&Connection, &Session),
    queued: &QueuedSet,
    delivery: &Delivery,
) -> bool {
    let Connection {
        hub, subscriber, ..
    } = connection;
    if !subscriber.client_id.starts_with(BRIDGE_ID_PREFIX) && !subscriber.is_site {
        return false;
    }
    let name = queued.set.publish(queued.set.entry(delivery.index)).topic;
    let filters = session.subscriptions().iter().map(|(filter, _)| filter);
    let mut matching = filters
        .filter(|filter| topic::matches(filter, name))
        .peekable();
    matching.peek().is_some()
        && matching.all(|filter| !hub.delivery.acls.may_subscribe(subscriber.client(), filter))
}

/// Removes the first message of `queue`, which is denied. It counts as sent, unless another member
/// of its shared subscription can get it.
pub(super) fn skip((connection, session): (&Connection, &mut Session), queue: &mut DeliveryQueue) {
    let (queued, mut references) = queue.front().expect("the caller has checked");
    let reference = references.as_ref().and_then(|it| it.front()).copied();
    let membership = reference.and_then(|it| connection.membership(it.ticket?.member));
    if let (Some(reference), Some(membership)) = (reference, &membership)
        && !reference.is_resend()
    {
        // A member sends its assignments in order, so it returns the later ones too.
        let loaded =
            (queued.deliveries.list.iter()).zip(references.iter().flat_map(|it| it.iter()));
        let denied =
            loaded.filter(|(delivery, it)| !is_allowed(connection, queued, delivery, Some(it)));
        let tickets = denied.filter_map(|(_, it)| it.ticket);
        let tickets = tickets
            .chain(reference.ticket)
            .filter(|it| it.member == membership.id);
        membership.return_queued(tickets.map(|it| it.serial));
        return queue.references().remove_member(membership.id);
    }
    let delivery = queued
        .deliveries
        .list
        .pop_front()
        .expect("the caller has checked");
    (queued.deliveries.subscription_ids).drain(..delivery.id_count as usize);
    references.as_mut().and_then(|it| it.pop_front());
    if queued.deliveries.list.is_empty() {
        queue.pop_front();
    }
    let Some(reference) = reference else {
        return session.save_later();
    };
    // The client may have a QoS 2 message already, so no other member gets that.
    if let (Some(membership), Some(ticket)) = (membership, reference.ticket)
        && reference.qos == QoS::AtLeastOnce
    {
        membership.return_unacknowledged(ticket.serial);
    }
    session.skip(&reference);
    connection.apply_effects(session);
}
