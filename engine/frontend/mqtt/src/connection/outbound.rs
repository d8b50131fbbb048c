//! Writes a connection's responses and messages, with one system call for all that are ready.

use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use highwater_metadata::quotas::QuotaKey;
use highwater_protocol_mqtt::{Property, QoS, ReasonCode};
use highwater_runtime::{Charge, MqttStep, Writer};

use super::throttle::ConnectionThrottle;
use super::{Connection, denied, replay};
use crate::context::authorization::history_start_ms;
use crate::delivery::memory::{PinnedWrite, SHARED_PAYLOAD_BYTES_MIN};
use crate::delivery::queue::{Delivery, QueuedSet};
use crate::mapping::topics;
use crate::session::{Outgoing, Reference, Session, SnapshotId};

/// One write takes no more messages once it has this many bytes.
const WRITE_BYTES: usize = 64 << 10;

/// The connection yields to the other tasks of the core after this many bytes.
const TURN_BYTES: usize = 512 << 10;

/// The outbound direction of a connection.
#[derive(Default)]
pub(super) struct Outbound {
    state: State,
    /// The bytes that the socket has not taken.
    parts: Vec<Bytes>,
    /// Present while the write is blocked.
    unsent: Option<Box<Charge>>,
    /// The size of `parts` when the write last blocked.
    left_len: u32,
    /// Whether `parts` end with the connection's last packet.
    is_last: bool,
    /// After a failed write the input is still handled: it may hold publishes and a DISCONNECT.
    is_broken: bool,
    throttle: ConnectionThrottle,
}

/// ```text
///  Idle --> Saving --> Writing --> Idle, or ShuttingDown after the last packet
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    Saving(SnapshotId),
    Writing,
    ShuttingDown,
}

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

impl Outbound {
    /// Whether a write waits for the peer.
    pub(super) fn is_writing(&self) -> bool {
        self.state == State::Writing
    }

    pub(super) fn awaited_snapshot(&self) -> Option<SnapshotId> {
        match self.state {
            State::Saving(id) => Some(id),
            _ => None,
        }
    }

    /// Writes what can be written. Ready when the connection's last packet is sent.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
        connection: &Connection,
        writer: &mut Writer,
    ) -> Poll<()> {
        let (session, mut turn_bytes) = (&mut *connection.session(), 0);
        loop {
            self.state = match self.state {
                State::Idle if turn_bytes >= TURN_BYTES => {
                    context.waker().wake_by_ref();
                    return Poll::Pending;
                }
                State::Idle => {
                    let output = self.collect(context, connection, session);
                    turn_bytes += output.len();
                    if output.bytes.is_empty() && !self.is_last {
                        return Poll::Pending;
                    }
                    if output.bytes.is_empty() {
                        State::ShuttingDown
                    } else {
                        self.queue(connection, output);
                        session
                            .required_snapshot()
                            .map_or(State::Writing, State::Saving)
                    }
                }
                State::Saving(id) => {
                    let snapshots = &session
                        .stored
                        .as_ref()
                        .expect("it has required one")
                        .snapshots;
                    if !snapshots.is_saved(id) {
                        if !(snapshots.has_failed() && session.is_closed()) {
                            return Poll::Pending;
                        }
                        // These packets promise what the session may not have. Only a DISCONNECT follows.
                        session.drop_responses();
                        let output = self.collect(context, connection, session);
                        self.queue(connection, output);
                    }
                    if self.parts[0].is_empty() {
                        State::ShuttingDown
                    } else {
                        State::Writing
                    }
                }
                State::Writing => {
                    if self.unsent.is_none() && !self.is_broken {
                        connection.observe(|| MqttStep::Written(&self.parts));
                    }
                    ready!(self.poll_write(context, connection, writer));
                    if self.is_last {
                        State::ShuttingDown
                    } else {
                        State::Idle
                    }
                }
                // The client need not wait until its will is committed.
                State::ShuttingDown => return writer.poll_shutdown(context).map(drop),
            };
        }
    }

    #[inline]
    fn poll_write(
        &mut self,
        context: &mut Context<'_>,
        Connection {
            hub, subscriber, ..
        }: &Connection,
        writer: &mut Writer,
    ) -> Poll<()> {
        if !self.is_broken {
            let len = self.parts.first().map_or(0, Bytes::len);
            let Poll::Ready(result) = writer.poll_write_all(context, &mut self.parts) else {
                let (memory, principal) = (&hub.delivery.memory, subscriber.identity.owner());
                self.unsent
                    .get_or_insert_with(|| Box::new(memory.charge_unsent(principal, len)));
                let left_len = self.parts.iter().map(Bytes::len).sum::<usize>() as u32;
                if std::mem::replace(&mut self.left_len, left_len) != left_len {
                    subscriber
                        .pinned_write
                        .update(|it| Some(PinnedWrite { checks: 0, ..it? }));
                }
                return Poll::Pending;
            };
            self.is_broken = result.is_err();
        }
        (self.parts, self.unsent) = (Vec::new(), None);
        subscriber.pinned_write.set(None);
        Poll::Ready(())
    }

    fn queue(&mut self, connection: &Connection, Output { bytes, payload }: Output) {
        connection.hub.delivery.counters.sent.add(&bytes);
        // Unlike a large payload, large properties are copied for each subscriber.
        let bytes = if bytes.len() > 2 * WRITE_BYTES {
            let copied_len = bytes.capacity() as u32;
            connection.subscriber.pinned_write.update(|it| {
                Some(PinnedWrite {
                    copied_len,
                    ..it.unwrap_or_default()
                })
            });
            connection.hub.delivery.memory.freeze(bytes)
        } else {
            bytes.freeze()
        };
        self.parts = [bytes].into_iter().chain(payload).collect();
    }

    /// Encodes what can be sent now.
    fn collect(
        &mut self,
        context: &mut Context<'_>,
        connection: &Connection,
        session: &mut Session,
    ) -> Output {
        let (mut output, was_full) = (Output::default(), session.is_full());
        self.is_last = session.transmit(&mut output.bytes);
        if session.is_closed() {
            return output;
        }
        if was_full && !session.is_full() {
            context.waker().wake_by_ref();
        }
        session.transmit_releases(&mut output.bytes);
        let (start, allowance) = (
            output.len(),
            self.throttle
                .poll_allowance(context, connection, QuotaKey::ConsumerByteRate, drop),
        );
        let memory = &connection.hub.delivery.memory;
        let allowance = if memory.may_batch(connection.subscriber.identity.owner()) {
            allowance
        } else {
            allowance.min(1)
        };
        encode_messages(
            (connection, session),
            start.saturating_add(allowance).min(WRITE_BYTES),
            &mut output,
        );
        self.throttle.record(connection, output.len() - start);
        if output.payload.is_none() {
            session.transmit_releases(&mut output.bytes);
        }
        connection.apply_effects(session);
        output
    }
}

/// Moves messages from the queue to `output`, as far as the send quota allows and until `output` has
/// `len_max` bytes.
fn encode_messages(
    (connection, session): (&Connection, &mut Session),
    len_max: usize,
    output: &mut Output,
) {
    let subscriber = &connection.subscriber;
    let (mut queue, mut extra, mut name) = (
        subscriber.queue.borrow_mut(),
        BytesMut::new(),
        String::new(),
    );
    'sets: while let Some((queued, mut references)) = queue.front() {
        let mut room = Some(len_max.saturating_sub(output.bytes.len()));
        while let Some(next) = queued.deliveries.list.front() {
            let reference = references.as_ref().and_then(|it| it.front());
            if !session.can_send(next.qos, reference.is_some_and(Reference::is_resend))
                || output.bytes.len() >= len_max
                || output.payload.is_some()
            {
                return;
            }
            if !subscriber.identity.is_exempt
                && !denied::is_allowed(connection, queued, next, reference)
            {
                if denied::stops_bridge((connection, session), queued, next) {
                    return (subscriber.close_reason).set(Some(ReasonCode::NOT_AUTHORIZED));
                }
                denied::skip((connection, session), &mut queue);
                continue 'sets;
            }
            if queued.set.entry(next.index).properties_len() > WRITE_BYTES
                && connection
                    .hub
                    .delivery
                    .memory
                    .is_overdrawn_for(subscriber.identity.owner(), queued.set.counted.1 as usize)
            {
                // The session reads the message again when there is memory for the copy.
                queue.release();
                return;
            }
            if let Some(room) = room.take() {
                output
                    .bytes
                    .reserve(room.min(queued.set.mean_len() * queued.deliveries.list.len()));
            }
            let reference = references.as_mut().and_then(|it| it.pop_front());
            encode_next(
                (connection, session),
                (queued, reference.as_ref()),
                (&mut extra, &mut name),
                output,
            );
            connection.apply_effects(session);
        }
        queue.pop_front();
    }
}

/// Removes the first delivery of `queued`, and passes it to the session.
#[inline]
fn encode_next(
    (connection, session): (&Connection, &mut Session),
    (queued, reference): (&mut QueuedSet, Option<&Reference>),
    (extra, name): (&mut BytesMut, &mut String),
    output: &mut Output,
) {
    let hub = &connection.hub;
    let set = &queued.set;
    let deliveries = &mut queued.deliveries;
    let Delivery {
        index,
        id_count,
        qos,
        retain,
    } = deliveries.list.pop_front().expect("the caller checked");
    extra.clear();
    for _ in 0..id_count {
        let id = deliveries.subscription_ids.pop_front();
        Property::SubscriptionIdentifier(id.expect("it was counted")).encode(extra);
    }
    let entry = set.entry(index);
    let (packet_id, partition, ticket) = reference.map_or((0, queued.partition, None), |it| {
        (it.packet_id, it.partition, it.ticket)
    });
    let checksum = if qos == QoS::AtMostOnce {
        0
    } else {
        set.checksum(entry)
    };
    let message = Outgoing {
        publish: set.publish(entry),
        reference: Reference {
            packet_id,
            qos,
            retain,
            partition,
            offset: entry.offset,
            checksum,
            ticket,
        },
        expiry_ms: entry
            .expiry_ms
            .map(|at| (at, hub.ctx.broker.peer_clocks().time_for(entry.timestamp))),
    };
    if session.subscriptions().has_replay() {
        // A record with a future timestamp can make a replay start among a deleted user's messages.
        let start_ms = history_start_ms(&hub.ctx.security, &connection.subscriber.identity);
        if start_ms.is_some_and(|start_ms| entry.timestamp < start_ms)
            && reference.is_none()
            && Some(partition) != topics::retained_partition(&hub.ctx.broker)
        {
            return session.skip(&message.reference);
        }
        replay::put_properties(connection, session, &message, entry.timestamp, extra);
    }
    let is_sent = session.send(&message, (extra, name), &mut output.bytes);
    connection.observe(|| MqttStep::Delivery {
        record: (partition, entry.offset),
        is_sent,
    });
    if !is_sent {
        return;
    }
    hub.delivery
        .counters
        .kafka_records_sent
        .add_local(entry.is_from_kafka.into());
    if message.publish.payload.len() < SHARED_PAYLOAD_BYTES_MIN.get() {
        output.bytes.extend_from_slice(message.publish.payload);
    } else {
        output.payload = Some(set.share_payload(entry));
        connection.subscriber.pinned_write.set(Some(PinnedWrite {
            set: set.counted,
            ..PinnedWrite::default()
        }));
    }
}
