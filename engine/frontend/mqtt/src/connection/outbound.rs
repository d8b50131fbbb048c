//! Writes a connection's responses and messages, with one system call for all that are ready.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, QoS, Reason, Version};
use highwater_runtime::task::yield_now;
use highwater_runtime::{Runtime, Writer};

use super::{Connection, End, subscribe};
use crate::mapping::remaining_seconds;
use crate::queue::{Delivery, QueuedSet};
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

/// The topic aliases that the client knows. Source: MQTT 5, 3.3.2.3.4.
///
/// The first topic names keep their aliases: replacing them costs bytes when there are more names
/// than aliases, because devices publish in turn.
#[derive(Default)]
struct TopicAliases(BTreeMap<Box<str>, u16>);

/// Writes until the connection has ended and its last packet is sent.
pub(super) async fn run<R: Runtime>(connection: &Connection<R>, writer: &mut impl Writer) {
    let Connection {
        session,
        is_writing,
        ..
    } = connection;
    let (mut aliases, mut turn_bytes) = (TopicAliases::default(), 0);
    // After a failed write the input is still handled: it may hold publishes and a DISCONNECT.
    let mut is_broken = false;
    loop {
        let (Output { bytes, payload }, is_last) =
            poll_fn(|context| poll_output(connection, context, &mut aliases)).await;
        let mut parts: Vec<Bytes> = [bytes.freeze()].into_iter().chain(payload).collect();
        turn_bytes += parts.iter().map(Bytes::len).sum::<usize>();
        if !is_broken && !parts[0].is_empty() {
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
fn poll_output<R: Runtime>(
    connection: &Connection<R>,
    context: &mut Context<'_>,
    aliases: &mut TopicAliases,
) -> Poll<(Output, bool)> {
    let (version, mut output) = (connection.options.version, Output::default());
    let mut responses = connection.responses.borrow_mut();
    let was_full = responses.is_full();
    let has_failed = responses
        .encode_ready(context, version, &mut output.bytes)
        .is_err();
    if let Some(end) = connection.end.get() {
        if has_failed || responses.is_empty() || connection.skips_responses.get() {
            if let (End::Closed(reason), Version::V5) = (end, version) {
                Packet::Disconnect(Reason::new(reason)).encode(version, &mut output.bytes);
            }
            return Poll::Ready((output, true));
        }
    } else {
        encode_messages(connection, aliases, &mut output);
        let unblocks_input = was_full && !responses.is_full();
        let unblocks_refill = output.bytes.is_empty()
            && connection.awaits_refill.get()
            && subscribe::needs_refill(connection);
        if unblocks_input || unblocks_refill {
            context.waker().wake_by_ref();
        }
    }
    match output.bytes.is_empty() {
        true => Poll::Pending,
        false => Poll::Ready((output, false)),
    }
}

/// Moves messages from the session's queue to `output`, as far as the send quota allows.
fn encode_messages<R: Runtime>(
    connection: &Connection<R>,
    aliases: &mut TopicAliases,
    output: &mut Output,
) {
    let session = &connection.session;
    let (mut queue, mut properties) = (session.queue.borrow_mut(), BytesMut::new());
    while let Some(queued) = queue.front() {
        let room = WRITE_BYTES.saturating_sub(output.bytes.len());
        let is_sendable = |next: &Delivery| {
            next.qos == QoS::AtMostOnce || connection.in_flight.borrow().has_room()
        };
        if queued.deliveries.list.front().is_some_and(is_sendable) {
            output
                .bytes
                .reserve(room.min(queued.set.mean_len() * queued.deliveries.list.len()));
        }
        while let Some(next) = queued.deliveries.list.front() {
            if !is_sendable(next) || output.bytes.len() >= WRITE_BYTES || output.payload.is_some() {
                return;
            }
            encode_next(connection, queued, (aliases, &mut properties), output);
        }
        queue.pop_front();
    }
}

/// Removes the first delivery of `queued`, and encodes it unless it has expired or is too large.
#[inline]
fn encode_next<R: Runtime>(
    connection: &Connection<R>,
    QueuedSet {
        set, deliveries, ..
    }: &mut QueuedSet,
    (aliases, extra): (&mut TopicAliases, &mut BytesMut),
    output: &mut Output,
) {
    let Connection { hub, options, .. } = connection;
    let delivery = deliveries.list.pop_front().expect("the caller checked");
    let entry = set.entry(delivery.index);
    let mut publish = Publish {
        qos: delivery.qos,
        retain: delivery.retain,
        ..set.publish(entry)
    };
    extra.clear();
    for _ in 0..delivery.id_count {
        let id = deliveries.subscription_ids.pop_front();
        Property::SubscriptionIdentifier(id.expect("it was counted")).encode(extra);
    }
    if let Some(expiry_ms) = entry.expiry_ms {
        match remaining_seconds(expiry_ms, hub.runtime().wall_ms()) {
            Some(seconds) => Property::MessageExpiryInterval(seconds).encode(extra),
            None => return stats::add(&hub.frontend.stats.expired_messages, 1),
        }
    }
    let fits = |publish: &Publish<'_>, extra: &[u8]| {
        publish.packet_len(options.version, Properties::from_encoded(extra))
            <= options.packet_bytes_max
    };
    // The message counts as sent (MQTT 5, 3.1.2.11.4). Whether it fits does not depend on aliases.
    if !fits(&publish, extra) {
        return stats::add(&hub.frontend.stats.oversized_messages, 1);
    }
    if options.topic_alias_maximum > 0 {
        aliases.apply(options.topic_alias_maximum, &mut publish, extra, fits);
    }
    if delivery.qos != QoS::AtMostOnce {
        publish.packet_id = connection.in_flight.borrow_mut().start(delivery.qos);
    }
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
