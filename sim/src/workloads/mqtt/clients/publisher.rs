//! The publishing side of an MQTT client: pipelined messages, their acknowledgements and resends.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use highwater_protocol_mqtt::{
    Ack, Packet, PacketType, Properties, Property, Publish, QoS, ReasonCode, Version,
};
use highwater_sim_runtime::chance;
use rand_chacha::rand_core::Rng;

use super::client::Context;
use super::message::{TOPICS, any_qos};
use super::protocol_violation;
use crate::client::limits::mqtt_demands;
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::plan::one_of;
use crate::run::Phase;
use crate::workloads::mqtt::history::{Message, MessageProperties, Origin, Rejection};
use crate::workloads::mqtt::plan::PublishPlan;

/// A packet id that no PUBLISH has. Its PUBREL must not succeed.
const UNUSED_ID: u16 = u16::MAX;

/// The state of a session's publishes.
#[derive(Default)]
pub(super) struct Publisher {
    /// When the next burst is due.
    next_burst: Duration,
    /// Every message that was sent on the current connection, in order.
    sent: Vec<usize>,
    /// The packet id and message of each PUBLISH that awaits its PUBACK or PUBREC, in order.
    unacked: VecDeque<(u16, usize)>,
    /// The packet ids whose PUBREL awaits its PUBCOMP, in order.
    released: Vec<u16>,
    /// Those of them whose PUBREL was resent. The broker may have handled the first one.
    released_again: BTreeSet<u16>,
    /// The topics that have an alias, which is their position plus one.
    aliases: Vec<&'static str>,
    /// The packet id and the topic of the last message with QoS 1 or 2.
    last: Option<(u16, &'static str)>,
    /// Whether the messages after the faults were sent.
    is_draining: bool,
}

impl Publisher {
    /// Sends the messages that are due, and returns when to call again. After the faults it sends
    /// one message to each topic.
    pub fn poll(&mut self, plan: PublishPlan, cx: &mut Context<'_>) -> Duration {
        if cx.run.phase.get() != Phase::Faults {
            if !std::mem::replace(&mut self.is_draining, true) {
                if !self.is_released(UNUSED_ID) {
                    self.release(UNUSED_ID, cx);
                }
                for topic in TOPICS {
                    self.publish(topic, plan, cx);
                }
            }
            return Duration::MAX;
        }
        if exec::now() >= self.next_burst {
            self.send_burst(plan, cx);
            self.next_burst = exec::now() + cx.pause(plan.pause_max);
        }
        self.next_burst
    }

    /// Sends some messages, as far as the window allows.
    pub fn send_burst(&mut self, plan: PublishPlan, cx: &mut Context<'_>) {
        for _ in 0..=cx.rng.next_u64() % plan.window {
            if ((self.unacked.len() + self.released.len()) as u64) < plan.window {
                let drawn = one_of(cx.rng, &TOPICS);
                let kept = self.continued(cx).filter(|(id, _)| id % 4 != 0);
                self.publish(kept.map_or(drawn, |(_, topic)| topic), plan, cx);
            }
        }
    }

    /// Resends the unacknowledged PUBREL and PUBLISH packets on a connection that has resumed the
    /// session. Source: MQTT 5, 4.4.
    pub fn resume(&mut self, cx: &mut Context<'_>) {
        let old = std::mem::take(self);
        for id in old.released {
            cx.run.marks.add("workload.mqtt-pubrel-resent");
            self.released_again.insert(id);
            self.release(id, cx);
        }
        for (id, mut index) in old.unacked {
            if self.unacked.iter().any(|(other, _)| *other == id) {
                continue;
            }
            let mut history = cx.run.history.borrow_mut();
            let message = &mut history.mqtt_mut().messages[index];
            cx.log(format!("resends {message} with packet id {id}"));
            if message.qos == QoS::ExactlyOnce {
                cx.run.marks.add("workload.mqtt-qos2-resent");
                message.is_resent = true;
            } else {
                // A broker stores a QoS 1 resend as a new message. Its own payload lets the
                // checkers tell it from the original.
                let payload = Bytes::from(format!("{}:", self.next_name(cx)));
                let copy = Message {
                    payload,
                    origin: Origin::Publish(cx.connection),
                    sent: exec::now(),
                    is_acked: false,
                    rejection: Rejection::None,
                    committed: None,
                    ..message.clone()
                };
                index = history.mqtt_mut().add(copy);
            }
            drop(history);
            self.sent.push(index);
            self.send(id, index, true, cx);
        }
    }

    /// Whether the client has sent PUBREL for `id`, and has no PUBCOMP yet.
    pub fn is_released(&self, id: u16) -> bool {
        self.released.contains(&id)
    }

    /// Whether the oldest QoS 2 message without a PUBREC is committed, if there is one.
    pub fn is_next_qos2_committed(&self, cx: &Context<'_>) -> Option<bool> {
        let history = cx.run.history.borrow();
        let messages = &history.mqtt().messages;
        let mut unacked = self.unacked.iter().map(|(_, index)| &messages[*index]);
        let next = unacked.find(|one| one.qos == QoS::ExactlyOnce && !one.is_acked);
        next.map(|message| message.committed.is_some())
    }

    /// Number of messages sent so far.
    pub fn sent_count(&self) -> usize {
        self.sent.len()
    }

    /// Whether the messages after the faults were sent, and all messages have their responses.
    pub fn is_drained(&self, cx: &Context<'_>) -> bool {
        let history = cx.run.history.borrow();
        let is_answered = |index: &usize| {
            let message = &history.mqtt().messages[*index];
            message.is_acked || message.rejection == Rejection::Reported
        };
        self.is_draining
            && self.unacked.is_empty()
            && self.released.is_empty()
            && self.sent.iter().rev().all(is_answered)
    }

    /// Records that the first `count` messages are committed, whatever their QoS. A PINGRESP,
    /// SUBACK or UNSUBACK says so about the messages before its request.
    pub fn confirm(&self, count: usize, cx: &Context<'_>) {
        let mut history = cx.run.history.borrow_mut();
        let history = history.mqtt_mut();
        for message in &self.sent[..count] {
            let message = &mut history.messages[*message];
            message.is_acked |= message.rejection != Rejection::Reported;
        }
    }

    /// Records which messages a limit may have rejected in a response that did not arrive.
    pub fn on_end(&self, cx: &Context<'_>) {
        let reasons = [ReasonCode::QUOTA_EXCEEDED, ReasonCode::TOPIC_NAME_INVALID];
        let demands = reasons.map(|it| mqtt_demands(&cx.socket, it)).concat();
        let since = cx.with_connection(|it| it.last_served());
        if cx.socket.version == Version::V5 && cx.run.is_limited(since, &demands) {
            let mut history = cx.run.history.borrow_mut();
            for (_, index) in &self.unacked {
                history.mqtt_mut().messages[*index].rejection = Rejection::Possible;
            }
        }
    }

    /// Every second connection behaves like a device: it counts its packet ids up, and sends several
    /// messages to one topic. The broker then reserves numbers for its QoS 2 publishes.
    fn continued(&self, cx: &Context<'_>) -> Option<(u16, &'static str)> {
        self.last
            .filter(|(id, _)| cx.connection % 2 == 1 && *id < 1_000)
    }

    fn next_name(&self, cx: &Context<'_>) -> String {
        format!("m{}.{}", cx.connection, self.sent.len())
    }

    fn publish(&mut self, topic: &'static str, plan: PublishPlan, cx: &mut Context<'_>) {
        let name = self.next_name(cx);
        let origin = Origin::Publish(cx.connection);
        let mut message = draw_message(topic, &name, origin, plan.payload_max, cx);
        message.qos = plan.qos.unwrap_or(message.qos);
        message.retain = chance(cx.rng, plan.retain_permille);
        let mut history = cx.run.history.borrow_mut();
        // An empty payload clears the retained message. It is unique only once for each topic.
        if message.retain
            && chance(cx.rng, 100)
            && history.mqtt().find(topic.as_bytes(), b"").is_none()
        {
            message.payload = Bytes::new();
            cx.run.marks.add("workload.mqtt-retained-cleared");
        }
        cx.log(format!("publishes {message}"));
        let qos = message.qos;
        let index = history.mqtt_mut().add(message);
        drop(history);
        self.sent.push(index);
        // Otherwise the lowest free packet id, so that ids are reused as early as possible.
        let first_id = self.continued(cx).map_or(1, |(id, _)| id + 1);
        let is_free = |id: &u16| {
            !self.released.contains(id) && self.unacked.iter().all(|(other, _)| other != id)
        };
        let packet_id = match qos {
            QoS::AtMostOnce => 0,
            _ => (first_id..).find(is_free).expect("few ids are in use"),
        };
        if packet_id != 0 {
            self.last = Some((packet_id, topic));
        }
        self.send(packet_id, index, false, cx);
        if qos == QoS::ExactlyOnce && chance(cx.rng, 100) {
            self.replay(packet_id, index, cx);
        }
    }

    fn send(&mut self, packet_id: u16, index: usize, dup: bool, cx: &mut Context<'_>) {
        let history = cx.run.history.borrow();
        let message = &history.mqtt().messages[index];
        let (mut topic, mut properties) = (message.topic, BytesMut::new());
        message.properties.encode(&mut properties);
        if cx.socket.version == Version::V5 && chance(cx.rng, 300) {
            let known = self.aliases.iter().position(|other| *other == topic);
            match known {
                Some(_) => topic = "",
                None => self.aliases.push(topic),
            }
            let alias = known.map_or(self.aliases.len(), |at| at + 1);
            Property::TopicAlias(alias as u16).encode(&mut properties);
        }
        cx.socket.send(Packet::Publish(Publish {
            dup,
            qos: message.qos,
            retain: message.retain,
            topic,
            packet_id,
            properties: Properties::from_encoded(&properties),
            payload: &message.payload,
        }));
        if message.qos != QoS::AtMostOnce {
            self.unacked.push_back((packet_id, index));
        }
    }

    /// Repeats a QoS 2 PUBLISH on the same connection.
    fn replay(&mut self, packet_id: u16, index: usize, cx: &mut Context<'_>) {
        cx.run.marks.add("workload.mqtt-qos2-replayed");
        self.send(packet_id, index, true, cx);
    }

    fn release(&mut self, packet_id: u16, cx: &mut Context<'_>) {
        self.released.push(packet_id);
        let release = Ack::new(packet_id, ReasonCode::SUCCESS);
        cx.socket.send(Packet::PubRel(release));
    }

    /// Handles a PUBCOMP.
    ///
    /// # Errors
    /// The reason code is wrong, or no PUBREL has its packet id.
    pub fn on_complete(&mut self, ack: Ack<'_>, version: Version) -> Result<(), Failure> {
        let id = ack.packet_id;
        let may_be_unknown = self.released_again.remove(&id);
        let is_unknown = ack.reason == ReasonCode::PACKET_IDENTIFIER_NOT_FOUND;
        let is_allowed = match id {
            UNUSED_ID if version == Version::V5 => is_unknown,
            _ => !ack.reason.is_error() || is_unknown && may_be_unknown,
        };
        if !self.is_released(id) || !is_allowed {
            return Err(protocol_violation(format!("PUBCOMP {id}, {}", ack.reason)));
        }
        self.released.retain(|other| *other != id);
        Ok(())
    }

    /// Handles a PUBACK or PUBREC.
    ///
    /// # Errors
    /// The packet is an error, or not the next one in publish order.
    pub fn on_ack(
        &mut self,
        kind: PacketType,
        ack: Ack<'_>,
        cx: &mut Context<'_>,
    ) -> Result<(), Failure> {
        let id = ack.packet_id;
        // A stored session repeats the rejection of a QoS 2 publish, also if the limit is gone.
        let was_rejected = |(_, index): &(u16, usize)| {
            cx.run.history.borrow().mqtt().messages[*index].rejection != Rejection::None
        };
        let is_repeated =
            kind == PacketType::PubRec && self.unacked.front().is_some_and(was_rejected);
        if ack.reason.is_error() && !is_repeated && !cx.accept_rejection(ack.reason) {
            return Err(protocol_violation(format!("{kind} {id}, {}", ack.reason)));
        }
        let mut history = cx.run.history.borrow_mut();
        let due = self.unacked.pop_front();
        let is_exactly_once = |index: usize| history.mqtt().messages[index].qos == QoS::ExactlyOnce;
        let is_due = |(due, index): &(u16, usize)| {
            *due == id && is_exactly_once(*index) == (kind == PacketType::PubRec)
        };
        let Some((_, index)) = due.filter(is_due) else {
            return Err(Failure::safety(
                "MQTT acknowledgement order: PUBACK and PUBREC arrive in publish order",
                format!("{kind} {id}, expected packet id {:?}", due.map(|due| due.0)),
            ));
        };
        let message = &mut history.mqtt_mut().messages[index];
        if ack.reason.is_error() {
            message.rejection = Rejection::Reported;
            cx.log(format!("{kind} rejects {message}: {}", ack.reason));
            return Ok(());
        }
        (message.is_acked, message.rejection) = (true, Rejection::None);
        cx.log(format!("{kind} for {}", history.mqtt().messages[index]));
        history.acked += 1;
        drop(history);
        cx.run.marks.add("workload.mqtt-acked");
        if kind == PacketType::PubAck || self.unacked.iter().any(|(other, _)| *other == id) {
            return Ok(());
        }
        if chance(cx.rng, 100) {
            self.replay(id, index, cx);
        } else {
            self.release(id, cx);
        }
        Ok(())
    }
}

/// Draws a message whose payload is `name` and at most `padding_max` further bytes.
pub(super) fn draw_message(
    topic: &'static str,
    name: &str,
    origin: Origin,
    padding_max: u64,
    cx: &mut Context<'_>,
) -> Message {
    let expiry_s = cx.run.history.borrow().mqtt().message_expiry_s;
    let properties = match cx.socket.version {
        Version::V5 => MessageProperties::draw(cx.rng, expiry_s),
        _ => MessageProperties::default(),
    };
    let log = cx.run.plan.topic(TopicPartition::mqtt(0));
    let padding = cx.rng.next_u64() % (padding_max.min(u64::from(log.segment_bytes) / 6) + 1);
    let filler = match properties.payload_format {
        Some(_) => b'x',
        None => cx.rng.next_u64() as u8,
    };
    let mut payload = format!("{name}:").into_bytes();
    payload.resize(payload.len() + padding as usize, filler);
    Message {
        qos: any_qos(cx.rng),
        properties,
        ..Message::new(topic, payload.into(), origin, log.partitions)
    }
}
