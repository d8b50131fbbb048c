//! Tells the subscriber of a replay where each message is from, and where the history ends.
//! Specified in `docs/users/mqtt-reference.md`.

use std::cell::Cell;
use std::fmt::{Display, Write};
use std::rc::Rc;

use bytes::BytesMut;
use highwater_metadata::state::RETAINED_TOPIC;
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, QoS, Version, topic};
use highwater_runtime::Backoff;

use super::Connection;
use crate::delivery::replay;
use crate::filter::topic_filter;
use crate::mapping::offsets::StartOffsets;
use crate::mapping::{REPLAY_PROPERTY_PREFIX, encode_properties};
use crate::session::{Outgoing, Reference, Rejection, ReplayEnd, Session};

/// The topic name of the message that follows the history. No client can publish to it.
const END_TOPIC: &str = "$replay/end";

/// Ends the history of the new or resumed replay `filter` at `offsets`.
pub(super) fn end_at(
    connection: &Connection,
    filter: &str,
    offsets: &Rc<StartOffsets>,
) -> Rc<ReplayEnd> {
    let notifies = replay::notifies(filter);
    connection.awaits_replay_end.update(|it| it || notifies);
    Rc::new(ReplayEnd {
        offsets: Rc::clone(offsets),
        is_awaited: Cell::new(notifies),
    })
}

/// Appends the replay properties of `message` to `extra`, if it matches a replay and still fits the
/// client's maximum packet size.
#[inline(never)]
pub(super) fn put_properties(
    connection: &Connection,
    session: &Session,
    message: &Outgoing<'_>,
    timestamp: i64,
    extra: &mut BytesMut,
) {
    let Reference {
        partition,
        offset,
        qos,
        ..
    } = message.reference;
    let options = session.options();
    let mut ends = (session.subscriptions().starting_with("$replay/"))
        .filter(|(filter, _)| topic::matches(topic_filter(filter), message.publish.topic))
        .filter_map(|(_, it)| it.replay_end.as_ref())
        .peekable();
    if options.version != Version::V5 || ends.peek().is_none() {
        return;
    }
    let catalog = connection.hub.ctx.broker.catalog();
    // An overlapping subscription may be getting its retained messages.
    let source = catalog.with_id(partition.topic);
    let Some(source) = source.filter(|it| &*it.name != RETAINED_TOPIC) else {
        return;
    };
    let is_live = ends.all(|it| offset >= it.offsets.of(partition));
    let properties: [(&str, &dyn Display); 5] = [
        ("timestamp", &timestamp),
        ("topic", &source.name),
        ("partition", &partition.partition),
        ("offset", &offset),
        ("live", &is_live),
    ];
    let len_without = extra.len();
    let mut text = String::with_capacity(64);
    for (name, value) in properties {
        text.clear();
        write!(text, "{REPLAY_PROPERTY_PREFIX}{name}{value}").expect("a string takes any text");
        let (name, value) = text.split_at(REPLAY_PROPERTY_PREFIX.len() + name.len());
        Property::UserProperty(name, value).encode(extra);
    }
    let len_with = extra.len();
    // Only for its size: the session adds the real one.
    if message.expiry_ms.is_some() {
        Property::MessageExpiryInterval(0).encode(extra);
    }
    let publish = Publish {
        qos,
        ..message.publish
    };
    let fits = publish.packet_len(Version::V5, Properties::from_encoded(extra))
        <= options.packet_bytes_max;
    extra.truncate(if fits { len_with } else { len_without });
}

/// Sends [`END_TOPIC`] for each replay that awaits it. This polls, because the tailer does not wake
/// a subscriber when it passes records that do not match.
pub(super) async fn notify_ends(connection: Rc<Connection>) -> Result<(), Rejection> {
    let mut backoff = Backoff::FAILOVER;
    while !notify_reached_ends(&connection) {
        backoff.wait(connection.hub.runtime()).await;
    }
    Ok(())
}

/// Returns whether no replay awaits its end any more.
fn notify_reached_ends(connection: &Connection) -> bool {
    let mut session = connection.session();
    let options = *session.options();
    let pending = first_pending(connection, &session);
    let mut out = BytesMut::new();
    let mut is_done = true;
    for (filter, subscription) in session.subscriptions().starting_with("$replay/") {
        let Some(end) = subscription
            .replay_end
            .as_ref()
            .filter(|it| it.is_awaited.get())
        else {
            continue;
        };
        if pending
            .iter()
            .any(|(partition, it)| it < end.offsets.of(partition))
        {
            is_done = false;
            continue;
        }
        end.is_awaited.set(false);
        let properties = encode_properties(subscription.id.map(Property::SubscriptionIdentifier));
        let mut publish = Publish {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: false,
            topic: END_TOPIC,
            packet_id: 0,
            properties: Properties::from_encoded(&properties),
            payload: filter.as_bytes(),
        };
        if publish.packet_len(options.version, Properties::EMPTY) > options.packet_bytes_max {
            publish.payload = b"";
        }
        if publish.packet_len(options.version, Properties::EMPTY) <= options.packet_bytes_max {
            Packet::Publish(publish).encode(options.version, &mut out);
        }
    }
    if !out.is_empty() {
        session.respond(out.freeze());
        connection.subscriber.wake();
    }
    is_done
}

/// The first offset of each partition whose message may be unsent or unacknowledged. Clients pass a
/// QoS 2 message on only at its PUBREL, so sending it is not enough.
fn first_pending(connection: &Connection, session: &Session) -> StartOffsets {
    let hub = &connection.hub.delivery;
    let state = hub.ctx.broker.metadata().state();
    let positions = connection.subscriber.positions(&hub.tailer);
    // The tailer does not advance in a topic that is no longer mapped.
    let unsent = positions.iter().filter_map(|(key, position)| {
        Some((
            key,
            state
                .topic_history(key.topic)?
                .next_mapped(key.partition, position)?,
        ))
    });
    let mut pending: StartOffsets = unsent.collect();
    for (it, _) in session.in_flight().messages() {
        if pending
            .get(it.partition)
            .is_none_or(|first| it.offset < first)
        {
            pending.set(it.partition, it.offset);
        }
    }
    pending
}
