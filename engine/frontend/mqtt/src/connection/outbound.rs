//! Writes a connection's responses and messages, with one system call for all that are ready.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, Reason, ReasonCode, Version,
};
use highwater_runtime::Writer;
use highwater_runtime::task::yield_now;
use highwater_types::plant;

use super::throttle::DeliveryThrottle;
use super::{Connection, End, denied, refill};
use crate::mapping::remaining_seconds;
use crate::queue::{Delivery, QueuedSet};
use crate::references::{Reference, Ticket};
use crate::stats;

/// One write takes no more messages once it has this many bytes.
const WRITE_BYTES: usize = 64 << 10;

/// A payload of this size is written from its message set, without a copy.
const SHARED_PAYLOAD_BYTES_MIN: usize = 16 << 10;

/// The loop yields to the other tasks of the core after this many bytes.
const TURN_BYTES: usize = 512 << 10;

/// Longer topic names get no alias, which bounds the memory of the aliases.
const ALIASED_TOPIC_BYTES_MAX: usize = 256;

/// The bytes of the next write.
#[derive(Default)]
struct Output {
    bytes: BytesMut,
    /// A large payload that follows `bytes`.
    payload: Option<Bytes>,
}

impl Output {
    fn len(&self) -> usize {
        self.bytes.len() + self.payload.as_ref().map_or(0, Bytes::len)
    }
}

/// The topic aliases that the client knows. Source: MQTT 5, 3.3.2.3.4.
///
/// The first topic names keep their aliases: replacing them costs bytes when there are more names
/// than aliases, because devices publish in turn.
#[derive(Default)]
struct TopicAliases(BTreeMap<Box<str>, u16>);

/// Writes until the connection has ended and its last packet is sent.
pub(super) async fn run(connection: &Connection, writer: &mut Writer) {
    let Connection {
        session,
        is_writing,
        ..
    } = connection;
    let (mut aliases, mut turn_bytes) = (TopicAliases::default(), 0);
    let mut throttle = DeliveryThrottle::default();
    // After a failed write the input is still handled: it may hold publishes and a DISCONNECT.
    let mut is_broken = false;
    loop {
        let (Output { bytes, payload }, is_last) =
            poll_fn(|context| poll_output(connection, context, &mut aliases, &mut throttle)).await;
        if let Some(stored) = &connection.stored
            && !connection.is_failed.get()
            && stored.must_save.take()
            && let Err(end) = Box::pin(connection.save_for_write(stored)).await
        {
            // These packets promise what the session may not have. Only a DISCONNECT follows.
            connection.fail(end);
            continue;
        }
        let mut parts: Vec<Bytes> = [bytes.freeze()].into_iter().chain(payload).collect();
        turn_bytes += parts.iter().map(Bytes::len).sum::<usize>();
        if !is_broken && !parts[0].is_empty() {
            connection.hub.counters.sent.add(&parts[0]);
            is_writing.set(true);
            is_broken = writer.write_all(&mut parts).await.is_err();
            is_writing.set(false);
        }
        drop(parts);
        session.blocked_checks.set(None);
        if is_last {
            // The client need not wait until its will is committed.
            let _ = writer.shutdown().await;
            return;
        }
        if turn_bytes >= TURN_BYTES {
            turn_bytes = 0;
            yield_now().await;
        }
    }
}

/// Collects what can be sent now, and whether it is the connection's last write.
fn poll_output(
    connection: &Connection,
    context: &mut Context<'_>,
    aliases: &mut TopicAliases,
    throttle: &mut DeliveryThrottle,
) -> Poll<(Output, bool)> {
    let (version, mut output) = (connection.options.version, Output::default());
    let mut responses = connection.responses.borrow_mut();
    let was_full = responses.is_full();
    let has_failed = connection.is_failed.get()
        || responses
            .encode_ready(context, version, &mut output.bytes)
            .is_err();
    if let Some(end) = connection.end.get() {
        if has_failed || responses.is_empty() || connection.skips_responses.get() {
            if let (End::Closed(reason), Version::V5) = (end, version) {
                Packet::Disconnect(Reason::new(reason)).encode(version, &mut output.bytes);
            }
            return Poll::Ready((output, true));
        }
    } else if !connection.is_failed.get() {
        encode_releases(connection, &mut output);
        let (start, allowance) = (output.len(), throttle.poll_allowance(connection, context));
        let len_max = start.saturating_add(allowance).min(WRITE_BYTES);
        encode_messages(connection, aliases, len_max, &mut output);
        throttle.record(connection, output.len() - start);
        encode_releases(connection, &mut output);
        let unblocks_input = was_full && !responses.is_full();
        let unblocks_refill = output.bytes.is_empty()
            && connection.awaits_refill.get()
            && refill::needs_refill(connection);
        if unblocks_input || unblocks_refill {
            context.waker().wake_by_ref();
        }
    }
    if output.bytes.is_empty() {
        Poll::Pending
    } else {
        Poll::Ready((output, false))
    }
}

/// Adds the PUBRELs that an earlier connection owes (MQTT 5, 4.4).
fn encode_releases(connection: &Connection, output: &mut Output) {
    plant!(PubrelNotResent => return);
    if output.payload.is_none() {
        connection.in_flight.borrow_mut().take_releases(|id| {
            connection.hub.runtime().mark("mqtt.pubrel-resent");
            Packet::PubRel(Ack::new(id, ReasonCode::SUCCESS))
                .encode(connection.options.version, &mut output.bytes);
        });
    }
}

/// Moves messages from the session's queue to `output`, as far as the send quota allows and until
/// `output` has `len_max` bytes.
fn encode_messages(
    connection: &Connection,
    aliases: &mut TopicAliases,
    len_max: usize,
    output: &mut Output,
) {
    let session = &connection.session;
    let (mut queue, mut properties) = (session.queue.borrow_mut(), BytesMut::new());
    'sets: while let Some((queued, mut references)) = queue.front() {
        let is_sendable = |next: &Delivery, reference: Option<&Reference>| {
            let in_flight = connection.in_flight.borrow();
            if reference.is_some_and(Reference::is_resend) {
                plant!(ResendsIgnoreQuota => return true);
                in_flight.has_room_to_resend()
            } else {
                next.qos == QoS::AtMostOnce || in_flight.has_room()
            }
        };
        let mut room = Some(len_max.saturating_sub(output.bytes.len()));
        while let Some(next) = queued.deliveries.list.front() {
            let reference = references.as_ref().and_then(|it| it.front());
            if !is_sendable(next, reference)
                || output.bytes.len() >= len_max
                || output.payload.is_some()
            {
                return;
            }
            if !session.identity.is_exempt
                && !denied::is_allowed(connection, queued, next, reference)
            {
                denied::skip(connection, &mut queue);
                continue 'sets;
            }
            if let Some(room) = room.take() {
                output
                    .bytes
                    .reserve(room.min(queued.set.mean_len() * queued.deliveries.list.len()));
            }
            let reference = references.as_mut().and_then(|it| it.pop_front());
            let is_sent = encode_next(
                connection,
                (queued, reference.as_ref()),
                (aliases, &mut properties),
                output,
            );
            if let Some(reference) = reference.filter(|_| is_sent.is_none()) {
                connection.skip(&reference);
            }
        }
        queue.pop_front();
    }
}

/// Removes the first delivery of `queued` and encodes it. Returns `None` if it has expired, is too
/// large, or is a resend that the client has acknowledged meanwhile.
#[inline]
fn encode_next(
    connection: &Connection,
    (queued, reference): (&mut QueuedSet, Option<&Reference>),
    (aliases, extra): (&mut TopicAliases, &mut BytesMut),
    output: &mut Output,
) -> Option<()> {
    let Connection { hub, options, .. } = connection;
    let QueuedSet {
        set,
        deliveries,
        partition,
        ..
    } = queued;
    let delivery = deliveries.list.pop_front().expect("the caller checked");
    let (entry, packet_id) = (
        set.entry(delivery.index),
        reference.map_or(0, |it| it.packet_id),
    );
    let mut publish = Publish {
        dup: packet_id != 0,
        qos: delivery.qos,
        retain: delivery.retain,
        packet_id,
        ..set.publish(entry)
    };
    extra.clear();
    for _ in 0..delivery.id_count {
        let id = deliveries.subscription_ids.pop_front();
        Property::SubscriptionIdentifier(id.expect("it was counted")).encode(extra);
    }
    if let Some(expiry_ms) = entry.expiry_ms {
        // A delivery that has started is completed (MQTT 5, 3.3.2.3.3).
        let is_sent_anyway = publish.dup;
        plant!(ExpiredMessageSent => let is_sent_anyway = true);
        let Some(seconds) =
            remaining_seconds(expiry_ms, hub.runtime().wall_ms()).or(is_sent_anyway.then_some(0))
        else {
            hub.runtime().mark("mqtt.message-expired");
            stats::add(&hub.frontend.stats.expired_messages, 1);
            return None;
        };
        Property::MessageExpiryInterval(seconds).encode(extra);
    }
    let fits = |publish: &Publish<'_>, extra: &[u8]| {
        publish.packet_len(options.version, Properties::from_encoded(extra))
            <= options.packet_bytes_max
    };
    // The message counts as sent (MQTT 5, 3.1.2.11.4). Whether it fits does not depend on aliases.
    if !fits(&publish, extra) {
        stats::add(&hub.frontend.stats.oversized_messages, 1);
        return None;
    }
    if publish.dup {
        connection
            .in_flight
            .borrow_mut()
            .resend(packet_id)
            .then_some(())?;
        hub.runtime().mark("mqtt.resent");
        publish.dup = true;
        plant!(ResendWithoutDup => publish.dup = false);
    } else if delivery.qos != QoS::AtMostOnce || reference.is_some() {
        let (partition, ticket) =
            reference.map_or((*partition, None), |it| (it.partition, it.ticket));
        let Delivery { qos, retain, .. } = delivery;
        publish.packet_id = connection.start_delivery(Reference {
            packet_id,
            qos,
            retain,
            partition,
            offset: entry.offset,
            checksum: set.checksum(entry),
            ticket,
        });
    }
    if options.topic_alias_maximum > 0 {
        aliases.apply(options.topic_alias_maximum, &mut publish, extra, fits);
    }
    (hub.counters.kafka_records_sent).add_local(entry.is_from_kafka.into());
    publish.encode_head(
        options.version,
        Properties::from_encoded(extra),
        &mut output.bytes,
    );
    if publish.payload.len() < SHARED_PAYLOAD_BYTES_MIN {
        output.bytes.extend_from_slice(publish.payload);
    } else {
        output.payload = Some(set.share_payload(entry));
        connection.session.blocked_checks.set(Some(0));
    }
    Some(())
}

impl Connection {
    /// Records that `message` is sent for the first time, and returns its packet id.
    #[inline]
    fn start_delivery(&self, message: Reference) -> u16 {
        let has_ack = message.qos != QoS::AtMostOnce;
        if let Some(ticket) = message.ticket
            && let Some(membership) = self.session.membership(ticket.member)
        {
            membership.sent(ticket.serial);
            if has_ack {
                membership.await_acknowledgement(ticket.serial);
            }
        }
        self.save_later();
        // Otherwise the client could get the message again with another packet id after a crash.
        let needs_save = message.qos == QoS::ExactlyOnce;
        plant!(Qos2SentBeforeSave => let needs_save = false);
        if needs_save {
            self.save_before_write();
        }
        if has_ack {
            self.in_flight.borrow_mut().start(message)
        } else {
            0
        }
    }

    /// Gives up a referenced message that cannot be sent.
    pub(super) fn skip(&self, reference: &Reference) {
        self.save_later();
        if reference.is_resend() {
            let ticket = self.in_flight.borrow_mut().abandon(reference.packet_id);
            self.settle(ticket);
            if reference.qos == QoS::ExactlyOnce {
                self.save_before_write();
            }
        } else if let Some(ticket) = reference.ticket
            && let Some(membership) = self.session.membership(ticket.member)
        {
            membership.sent(ticket.serial);
        }
    }

    /// Tells the member of a shared subscription that a message needs no acknowledgement any more.
    pub(super) fn settle(&self, ticket: Option<Ticket>) {
        if let Some(ticket) = ticket
            && let Some(membership) = self.session.membership(ticket.member)
        {
            membership.acknowledged(ticket.serial);
        }
    }
}

impl TopicAliases {
    /// Adds a topic alias to `extra`, if one is available and the packet still `fits`, and empties
    /// the topic name of `publish` if the client knows the alias.
    fn apply(
        &mut self,
        maximum: u16,
        publish: &mut Publish<'_>,
        extra: &mut BytesMut,
        fits: impl Fn(&Publish<'_>, &[u8]) -> bool,
    ) {
        let (known, next) = (self.0.get(publish.topic).copied(), self.0.len() as u16 + 1);
        if known.is_none() && (next > maximum || publish.topic.len() > ALIASED_TOPIC_BYTES_MAX) {
            return;
        }
        let len = extra.len();
        Property::TopicAlias(known.unwrap_or(next)).encode(extra);
        if !fits(publish, extra) {
            extra.truncate(len);
        } else if known.is_some() {
            publish.topic = "";
        } else {
            self.0.insert(publish.topic.into(), next);
        }
    }
}
