//! Disconnects the subscribers of `$presence` whose view of the clients would become wrong, and
//! tells the connections of a core when `mqtt.presence.enable` changes.

use highwater_metadata::mapping::PRESENCE_PREFIX;
use highwater_metadata::state::PRESENCE_TOPIC;
use highwater_protocol_mqtt::ReasonCode;
use highwater_types::{Offset, TopicIdPartition};

use super::{DeliveryHub, Subscriber};
use crate::filter::{is_presence, topic_filter};

/// The reason code of a SUBACK or DISCONNECT while presence is off.
pub(crate) const OFF_REASON: ReasonCode = ReasonCode::IMPLEMENTATION_SPECIFIC_ERROR;
/// The same for the log.
pub(crate) const OFF: &str = "it subscribes to $presence, but presence is off; turn it on with \
    `highwater config set mqtt.presence.enable=true`";

/// Applies the current value of `mqtt.presence.enable` to the core, and returns it.
pub(crate) fn refresh(hub: &DeliveryHub) -> bool {
    let is_on = hub.ctx.broker.settings().mqtt_has_presence;
    if hub.has_presence.replace(is_on) == is_on {
        return is_on;
    }
    for subscriber in hub.subscribers.borrow().values() {
        let subscriptions = subscriber.subscriptions();
        let mut filters = subscriptions.starting_with("$");
        if is_on {
            subscriber.wake();
        } else if filters.any(|(it, _)| is_presence(topic_filter(it))) {
            close(hub, subscriber, OFF_REASON, OFF);
        }
    }
    is_on
}

/// Called when `subscriber` skips the deleted records below `start`. One of them may have been the
/// disconnect of a client that it believes to be online.
pub(super) fn on_deleted(
    hub: &DeliveryHub,
    subscriber: &Subscriber,
    partition: TopicIdPartition,
    start: Offset,
) {
    let is_affected = (subscriber.subscriptions().starting_with(PRESENCE_PREFIX))
        .any(|(filter, it)| is_presence(filter) && it.starts.of(partition) < start);
    if is_affected
        && (hub.ctx.broker.catalog().named(PRESENCE_TOPIC))
            .is_some_and(|it| it.id == partition.topic)
    {
        let why = "presence records were deleted before it read them";
        close(hub, subscriber, ReasonCode::UNSPECIFIED_ERROR, why);
    }
}

fn close(hub: &DeliveryHub, subscriber: &Subscriber, reason: ReasonCode, why: &str) {
    let peer = (subscriber.identity.host, subscriber.port).into();
    hub.ctx
        .client_log
        .closed(peer, &subscriber.client_id, reason, why);
    subscriber.close(reason);
}
