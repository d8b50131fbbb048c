//! The subscribing side of an MQTT client: subscriptions, deliveries and flow control.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, ReasonCode, RetainHandling, SubAck, Subscribe,
    SubscribeFilters, SubscriptionOptions, Unsubscribe, UnsubscribeFilters, Version, topic,
};
use highwater_sim_runtime::chance;
use highwater_timeline::Subject;
use highwater_timeline::text::joined;
use rand_chacha::rand_core::Rng;

use super::client::Context;
use super::message::{FILTERS, SHARED_FILTERS, SHARED_TOPICS, UNSHARED_FILTERS, any_qos};
use super::protocol_violation;
use crate::exec;
use crate::history::Failure;
use crate::plan::one_of;
use crate::run::Phase;
use crate::workloads::mqtt;
use crate::workloads::mqtt::check::{expiry, replay};
use crate::workloads::mqtt::history::{
    Arrival, Delivery, MessageProperties, Origin, Request, Subscription,
};
use crate::workloads::mqtt::plan::SubscribePlan;

/// The topic alias maximum that subscribers announce. It is below the number of topics.
pub(super) const TOPIC_ALIAS_MAX: u16 = 4;

/// Maximum time between two changes of a session's subscriptions.
const CHANGE_INTERVAL_MAX: Duration = Duration::from_secs(5);

const RETRY_BACKOFF: Duration = Duration::from_millis(300);

/// The packet id of SUBSCRIBE and UNSUBSCRIBE, above those of the publisher.
const PACKET_ID: u16 = 1_000;

/// The reason code "no subscription existed" of UNSUBACK.
const NO_SUBSCRIPTION: u8 = 0x11;

/// The state of a session's subscriptions.
#[derive(Default)]
pub(super) struct Subscriber {
    /// The receive maximum of the current connection.
    pub receive_max: u16,
    /// Whether the client has stopped acknowledging deliveries on the current connection.
    pub withholds_acks: bool,
    /// When the subscriptions change next.
    next_change: Duration,
    /// The indexes of the subscriptions in the pending SUBSCRIBE or UNSUBSCRIBE.
    pending: Vec<usize>,
    /// When to repeat a SUBSCRIBE that a limit has rejected.
    retry_at: Option<Duration>,
    /// The packet ids of the current connection's deliveries that the broker must count as in flight.
    in_flight: BTreeSet<u16>,
    /// The packet ids whose last acknowledgement is queued but not written.
    completing: Vec<u16>,
    aliases: BTreeMap<u16, String>,
}

impl Subscriber {
    /// Changes the subscriptions if that is due. Returns whether it sent a request.
    pub fn poll(&mut self, plan: SubscribePlan, cx: &mut Context<'_>) -> bool {
        if self.retry_at.take_if(|at| *at <= exec::now()).is_some() {
            self.send_pending(cx);
            return true;
        }
        let count = cx.with_session(|session| session.subscriptions.len());
        let changes = !plan.to_all && cx.run.phase.get() == Phase::Faults;
        let is_due = count == 0 || changes && exec::now() >= self.next_change;
        if !is_due || !self.pending.is_empty() {
            return false;
        }
        self.next_change = exec::now() + cx.pause(CHANGE_INTERVAL_MAX);
        if count > 1 && chance(cx.rng, 400) {
            self.unsubscribe((cx.rng.next_u64() % count as u64) as usize, cx)
        } else if plan.replays {
            self.pending.extend(super::replays::subscribe(cx))
        } else {
            self.subscribe(plan, cx)
        }
        self.send_pending(cx);
        self.is_pending()
    }

    /// Prepares for a new connection, whose CONNECT announces `receive_max`.
    pub fn on_connect(&mut self, receive_max: u16) {
        *self = Self {
            receive_max,
            next_change: self.next_change,
            pending: std::mem::take(&mut self.pending),
            ..Self::default()
        };
    }

    /// Sends the pending SUBSCRIBE or UNSUBSCRIBE, if there is one. After a resume, that repeats it.
    pub fn send_pending(&self, cx: &mut Context<'_>) {
        let (mut filters, mut properties) = (BytesMut::new(), BytesMut::new());
        let (mut id, mut is_unsubscribe) = (None, false);
        cx.with_session(|session| {
            for index in &self.pending {
                let one = &mut session.subscriptions[*index];
                (id, is_unsubscribe) = (one.id, one.unsubscribe.is_some());
                one.unsubscribe
                    .as_mut()
                    .unwrap_or(&mut one.subscribe)
                    .attempts += 1;
                if is_unsubscribe {
                    UnsubscribeFilters::put(&one.full_filter(), &mut filters)
                } else {
                    SubscribeFilters::put(&one.full_filter(), one.options, &mut filters)
                }
            }
        });
        if let Some(id) = id {
            Property::SubscriptionIdentifier(id).encode(&mut properties);
        }
        match is_unsubscribe {
            _ if filters.is_empty() => {}
            true => cx.socket.send(Packet::Unsubscribe(Unsubscribe {
                packet_id: PACKET_ID,
                properties: Properties::EMPTY,
                filters: UnsubscribeFilters::from_encoded(&filters),
            })),
            false => cx.socket.send(Packet::Subscribe(Subscribe {
                packet_id: PACKET_ID,
                properties: Properties::from_encoded(&properties),
                filters: SubscribeFilters::from_encoded(&filters),
            })),
        }
    }

    /// Whether a SUBSCRIBE or UNSUBSCRIBE awaits its response.
    pub fn is_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Called when the queued packets have been written.
    pub fn on_flushed(&mut self) {
        for id in self.completing.drain(..) {
            self.in_flight.remove(&id);
        }
    }

    fn subscribe(&mut self, plan: SubscribePlan, cx: &mut Context<'_>) {
        // Determines which records were certainly committed before the subscription.
        mqtt::watch::observe(cx.run);
        let mut all = cx.with_session(|session| session.subscriptions.clone());
        let is_v5 = cx.socket.version == Version::V5;
        let varies = is_v5 && !plan.to_all;
        let id = (is_v5 && chance(cx.rng, 700)).then_some(all.len() as u32 + 1);
        // A session either keeps the retain flag of live messages or asks for retained messages.
        // With both, it could not tell the two kinds apart.
        let first = all.first().map(|first| first.options.retain_as_published);
        let retain_as_published = first.unwrap_or_else(|| varies && chance(cx.rng, 200));
        let handlings = [
            RetainHandling::Always,
            RetainHandling::IfNew,
            RetainHandling::Never,
        ];
        for _ in 0..=cx.rng.next_u64() % 3 {
            let (filter, qos) = match plan.share {
                Some(share) if plan.to_all || all.is_empty() => {
                    (SHARED_FILTERS[share.group], share.qos)
                }
                Some(_) => (one_of(cx.rng, &UNSHARED_FILTERS), any_qos(cx.rng)),
                None if plan.to_all => ("#", QoS::ExactlyOnce),
                None => (one_of(cx.rng, &FILTERS), any_qos(cx.rng)),
            };
            if all.iter().any(|other| other.filter == filter) {
                continue;
            }
            let options = SubscriptionOptions {
                qos,
                no_local: varies && !topic::is_shared(filter) && chance(cx.rng, 300),
                retain_as_published,
                retain_handling: match varies {
                    _ if retain_as_published => RetainHandling::Never,
                    true => one_of(cx.rng, &handlings),
                    false => RetainHandling::Always,
                },
            };
            cx.log(format!(
                "subscribes to {filter} with QoS {} and id {id:?}",
                options.qos.level()
            ));
            self.pending.push(all.len());
            all.push(Subscription {
                filter,
                replay_from_ms: None,
                options,
                id,
                subscribe: request(cx.connection),
                unsubscribe: None,
                may_start_early: may_start_early(cx),
            });
        }
        cx.with_session(|session| session.subscriptions = all);
    }

    fn unsubscribe(&mut self, index: usize, cx: &mut Context<'_>) {
        let filter = cx.with_session(|session| {
            let subscription = &mut session.subscriptions[index];
            let is_active = subscription.unsubscribe.is_none();
            subscription
                .unsubscribe
                .get_or_insert(request(cx.connection));
            is_active.then(|| subscription.full_filter())
        });
        let Some(filter) = filter else { return };
        cx.log(format!("unsubscribes from {filter}"));
        self.pending.push(index);
    }

    /// Handles a SUBACK or an UNSUBACK.
    ///
    /// # Errors
    /// The packet does not grant the pending request.
    pub fn on_ack(&mut self, ack: SubAck<'_>, cx: &mut Context<'_>) -> Result<(), Failure> {
        // Before MQTT 5, a SUBACK has one code for all failures.
        let rejection = match cx.socket.version {
            Version::V5 => ReasonCode::QUOTA_EXCEEDED,
            _ => ReasonCode::UNSPECIFIED_ERROR,
        };
        if ack.reasons.contains(&rejection.0) && cx.accept_rejection(ReasonCode::QUOTA_EXCEEDED) {
            cx.log("SUBACK rejects a filter at a limit".to_owned());
            self.retry_at = Some(exec::now() + RETRY_BACKOFF);
            return Ok(());
        }
        let pending = std::mem::take(&mut self.pending);
        let mut expected = Vec::new();
        cx.with_session(|session| {
            for index in &pending {
                let subscription = &mut session.subscriptions[*index];
                match &mut subscription.unsubscribe {
                    Some(request) => {
                        request.acked = Some(exec::now());
                        // The first attempt may have removed the subscription.
                        let is_gone = request.attempts > 1 && ack.reasons == [NO_SUBSCRIPTION];
                        let reason = if is_gone { NO_SUBSCRIPTION } else { 0 };
                        expected.extend((cx.socket.version == Version::V5).then_some(reason));
                    }
                    None => {
                        subscription.subscribe.acked = Some(exec::now());
                        expected.push(subscription.options.qos.level());
                    }
                }
            }
        });
        cx.log("SUBACK or UNSUBACK".to_owned());
        if pending.is_empty() || ack.packet_id != PACKET_ID || ack.reasons != expected {
            return Err(protocol_violation(format!(
                "packet id {} got the reason codes {:?} instead of {expected:?}",
                ack.packet_id, ack.reasons
            )));
        }
        Ok(())
    }

    /// Records and acknowledges a delivery.
    ///
    /// # Errors
    /// The content differs from what was published, or the packet breaks flow control.
    pub fn on_publish(
        &mut self,
        publish: Publish<'_>,
        cx: &mut Context<'_>,
    ) -> Result<(), Failure> {
        let (topic, ids) = self.topic_and_ids(&publish)?;
        if topic == "$replay/end" {
            cx.run.marks.add("workload.mqtt-replay-ended");
            return replay::check_end(&cx.run.history.borrow(), cx.connection, &ids);
        }
        let history = cx.run.history.borrow();
        let index = history.mqtt().find(topic.as_bytes(), publish.payload);
        let message = index.map(|index| (index, &history.mqtt().messages[index]));
        let mut properties = MessageProperties::decode(publish.properties);
        let left_s = properties.expiry_s;
        properties.expiry_s = left_s.map(|_| history.mqtt().message_expiry_s);
        let is_v5 = cx.socket.version == Version::V5;
        let Some((index, message)) =
            message.filter(|(_, sent)| !is_v5 || sent.properties == properties)
        else {
            return Err(Failure::safety(
                "MQTT integrity: a subscriber receives the topic, payload and properties as sent",
                format!(
                    "a message on {topic} has {properties}; sent was {}",
                    joined(message.map(|(_, it)| format!("{it} with {}", it.properties)))
                ),
            )
            .about(Subject::default().value(publish.payload)));
        };
        let (qos, retain, id) = (publish.qos, publish.retain, publish.packet_id);
        let qos_level = qos.level();
        let dup = publish.dup;
        cx.log(format!(
            "receives {message} with QoS {qos_level}, retain {retain}, packet id {id}, DUP {dup}"
        ));
        cx.run.marks.add(match message.origin {
            Origin::Bridge => "workload.mqtt-bridged-received",
            Origin::Kafka => "workload.mqtt-kafka-record-received",
            Origin::Publish(_) => "workload.mqtt-publish-received",
            Origin::Will(_) => "workload.mqtt-will-received",
        });
        let connection = &history.mqtt().connections[cx.connection];
        expiry::check_message(cx.run, connection, message, (dup, left_s))?;
        replay::check_properties(&history, cx.connection, message, &publish, &ids)?;
        drop(history);
        cx.run.history.borrow_mut().records_read += 1;
        let is_acked = qos != QoS::AtMostOnce && !self.withholds_acks;
        let is_shared = cx.with_session(|session| {
            let is_member = session.shared_subscription().is_some();
            let is_shared = is_member && topic::matches(SHARED_TOPICS, &topic);
            let repeats = session.unreleased.get(&id).copied();
            if qos == QoS::ExactlyOnce {
                session.unreleased.insert(id, session.deliveries.len());
            }
            session.deliveries.push(Delivery {
                message: index,
                connection: cx.connection,
                at: exec::now(),
                qos,
                retain,
                dup,
                packet_id: id,
                ids,
                is_acked,
                is_shared,
                repeats,
            });
            is_shared
        });
        if is_shared {
            cx.run.marks.add("workload.mqtt-shared-received");
        }
        if dup {
            cx.run.marks.add("workload.mqtt-resend-received");
        }
        match qos {
            QoS::AtMostOnce => Ok(()),
            _ => self.acknowledge(id, qos, cx),
        }
    }

    /// The topic name of `publish`, with its alias resolved, and its subscription identifiers.
    fn topic_and_ids(&mut self, publish: &Publish<'_>) -> Result<(String, Vec<u32>), Failure> {
        let (mut topic, mut ids) = (publish.topic.to_owned(), Vec::new());
        for property in publish.properties {
            match property {
                Property::SubscriptionIdentifier(id) => ids.push(id),
                Property::TopicAlias(alias @ ..=TOPIC_ALIAS_MAX) if topic.is_empty() => {
                    topic = self.aliases.get(&alias).cloned().unwrap_or_default();
                }
                Property::TopicAlias(alias @ ..=TOPIC_ALIAS_MAX) => {
                    self.aliases.insert(alias, topic.clone());
                }
                Property::TopicAlias(_) => {
                    return Err(protocol_violation(format!(
                        "an unexpected PUBLISH on {} with QoS {}, packet id {} and DUP {}",
                        publish.topic,
                        publish.qos.level(),
                        publish.packet_id,
                        publish.dup
                    )));
                }
                _ => {}
            }
        }
        Ok((topic, ids))
    }

    fn acknowledge(&mut self, id: u16, qos: QoS, cx: &mut Context<'_>) -> Result<(), Failure> {
        let ack = Ack::new(id, ReasonCode::SUCCESS);
        match qos {
            _ if self.withholds_acks => {}
            QoS::ExactlyOnce => cx.socket.send(Packet::PubRec(ack)),
            _ => {
                cx.socket.send(Packet::PubAck(ack));
                self.completing.push(id);
            }
        }
        let (is_new, receive_max) = (self.in_flight.insert(id), self.receive_max);
        let is_v5 = cx.socket.version == Version::V5;
        if !is_new || is_v5 && self.in_flight.len() > usize::from(receive_max) {
            return Err(Failure::safety(
                "MQTT flow control: deliveries in flight are distinct and within receive maximum",
                format!(
                    "with packet id {id}, the ids {} are in flight; the maximum is {receive_max}",
                    joined(&self.in_flight)
                ),
            ));
        }
        Ok(())
    }

    /// Handles a PUBREL.
    ///
    /// # Errors
    /// The packet is an error.
    pub fn on_release(&mut self, release: Ack<'_>, cx: &mut Context<'_>) -> Result<(), Failure> {
        let id = release.packet_id;
        let arrival = Arrival {
            connection: cx.connection,
            at: exec::now(),
            packet_id: id,
            is_acked: !self.withholds_acks,
        };
        let is_known = cx.with_session(|session| {
            session.releases.push((session.deliveries.len(), arrival));
            session.unreleased.remove(&id).is_some()
        });
        if release.reason.is_error() {
            return Err(protocol_violation(format!(
                "an unexpected PUBREL for packet id {}: {}",
                release.packet_id, release.reason
            )));
        }
        if !self.in_flight.contains(&id) {
            cx.log(format!("receives PUBREL {id} for an earlier connection"));
            cx.run.marks.add("workload.mqtt-pubrel-resumed");
        }
        if !self.withholds_acks {
            let reason = if is_known {
                ReasonCode::SUCCESS
            } else {
                ReasonCode::PACKET_IDENTIFIER_NOT_FOUND
            };
            cx.socket.send(Packet::PubComp(Ack::new(id, reason)));
            self.completing.push(id);
        }
        Ok(())
    }
}

pub(super) fn request(connection: usize) -> Request {
    Request {
        sent: exec::now(),
        connection,
        attempts: 0,
        acked: None,
    }
}

/// See [`Subscription::may_start_early`].
pub(super) fn may_start_early(cx: &Context<'_>) -> bool {
    cx.run.phase.get() == Phase::Faults
        && cx.run.plan.suspends()
        && crate::client::deposed::excuses_any(cx.run, &["mqtt.messages", "__mqtt_retained"])
}
