//! Observes the session, the publishes and the deliveries of an MQTT connection.

use std::collections::BTreeMap;

use bytes::Bytes;
use highwater_protocol_mqtt::{Connect, Packet, Property, Publish, QoS, Sender, SubAck, Version};
use highwater_types::TopicId;

use super::super::mqtt::Aliases;
use super::{Connection, Observer};
use crate::matching::Matching;
use crate::traffic::{Delivery, Fingerprint, Mode, Origin, Risk, Session, Subscription, Write};
use crate::world::Trigger;

#[derive(Default)]
pub(crate) struct MqttObserver {
    version: Option<Version>,
    /// That of the CONNECT packet.
    origin: Origin,
    clean_start: bool,
    is_persistent: bool,
    /// Indexes of the recorded writes in flight, by packet identifier.
    writes: BTreeMap<u16, usize>,
    /// Indexes of the recorded deliveries in flight, by packet identifier.
    deliveries: BTreeMap<u16, usize>,
    /// The SUBSCRIBE packets in flight.
    subscriptions: BTreeMap<u16, Vec<Subscription>>,
    /// Those of the broker. The gateway has already resolved those of the client.
    aliases: Aliases,
}

impl Observer for MqttObserver {
    fn request(&mut self, connection: &Connection<'_>, frame: &Bytes) -> Option<Trigger> {
        self.version = self.version.or_else(|| Connect::peek_version(frame));
        match Packet::decode(frame, self.version?, Sender::Client).ok()? {
            Packet::Connect(mut connect) => {
                connection.set_client(connect.client_id);
                self.origin = connection.origin();
                self.clean_start = connect.clean_start;
                self.is_persistent = match connect.version {
                    Version::V5 => connect
                        .properties
                        .any(|it| matches!(it, Property::SessionExpiryInterval(1..))),
                    _ => !connect.clean_start,
                };
                return Some(Trigger::Connect);
            }
            Packet::Publish(publish) => {
                self.publish(connection, publish);
                return Some(Trigger::Publish);
            }
            Packet::PubAck(ack) | Packet::PubRec(ack) => {
                connection.add_progress();
                if let Some(index) = self.deliveries.remove(&ack.packet_id) {
                    let now = connection.world.runtime.mono();
                    with_session(connection, |session| {
                        session.received[index].acknowledged = Some(now);
                    });
                }
                return Some(Trigger::Commit);
            }
            Packet::Subscribe(subscribe) => {
                let requested = subscribe.filters.map(|(filter, options)| Subscription {
                    filter: filter.to_owned(),
                    qos: options.qos as u8,
                    no_local: options.no_local,
                    at: connection.world.runtime.mono(),
                    is_unsubscribed: false,
                });
                self.subscriptions
                    .insert(subscribe.packet_id, requested.collect());
            }
            Packet::Unsubscribe(unsubscribe) => with_session(connection, |session| {
                for filter in unsubscribe.filters {
                    for it in &mut session.subscriptions {
                        it.is_unsubscribed |= it.filter == filter;
                    }
                }
            }),
            Packet::Disconnect(_) => connection.has_left.set(true),
            _ => {}
        }
        None
    }

    fn response(&mut self, connection: &Connection<'_>, frame: &Bytes) -> Option<()> {
        match Packet::decode(frame, self.version?, Sender::Server).ok()? {
            Packet::ConnAck(ack) if !ack.reason.is_error() => {
                let mut session = Session {
                    origin: self.origin.clone(),
                    accepted: connection.world.runtime.mono(),
                    is_resumed: ack.session_present,
                    clean_start: self.clean_start,
                    is_persistent: self.is_persistent,
                    ..Session::default()
                };
                connection.record(|traffic| {
                    let mut earlier = traffic.sessions.values();
                    if session.is_resumed
                        && let Some(previous) =
                            earlier.rfind(|it| it.origin.client == self.origin.client)
                    {
                        session.subscriptions.clone_from(&previous.subscriptions);
                    }
                    traffic.sessions.insert(connection.id, session);
                });
            }
            Packet::PubAck(ack) | Packet::PubRec(ack) if !ack.reason.is_error() => {
                connection.acknowledge(self.writes.remove(&ack.packet_id), None);
            }
            Packet::SubAck(ack) => {
                let now = connection.world.clock.elapsed();
                connection.world.chaos.usage().last_active = Some(now);
                self.subscribed(connection, ack);
            }
            Packet::Publish(publish) => {
                // A client that resumes its session need not subscribe again.
                connection
                    .world
                    .chaos
                    .usage()
                    .subscribers
                    .insert(connection.id);
                connection.add_progress();
                with_session(connection, |session| {
                    let name = self.aliases.topic_name(publish);
                    let record = fingerprint(&Matching::Count, &name, publish.payload);
                    self.deliveries
                        .insert(publish.packet_id, session.received.len());
                    session.received.push(Delivery {
                        content: record.content,
                        dup: publish.dup,
                        qos: publish.qos as u8,
                        acknowledged: None,
                        at: connection.world.runtime.mono(),
                    });
                });
            }
            _ => {}
        }
        Some(())
    }
}

impl MqttObserver {
    fn publish(&mut self, connection: &Connection<'_>, publish: Publish<'_>) {
        connection.has_written.set(true);
        if publish.qos == QoS::AtMostOnce {
            connection.add_risk(Risk::QosZero);
            connection.add_progress();
        }
        connection.record(|traffic| {
            let topic = connection.world.topic_of_message(publish.topic);
            self.writes.insert(publish.packet_id, traffic.writes.len());
            traffic.writes.push(Write {
                origin: connection.origin(),
                topic: topic.map_or(TopicId::NONE, |it| it.id),
                partition: None,
                mode: Mode::Mqtt {
                    name: publish.topic.into(),
                    qos: publish.qos as u8,
                    retain: publish.retain,
                },
                records: [fingerprint(
                    &traffic.matching,
                    publish.topic,
                    publish.payload,
                )]
                .into(),
                ack: None,
            });
        });
    }

    fn subscribed(&mut self, connection: &Connection<'_>, ack: SubAck<'_>) {
        let requested = self
            .subscriptions
            .remove(&ack.packet_id)
            .unwrap_or_default();
        for (subscription, granted) in requested.into_iter().zip(ack.reasons) {
            match granted {
                0 => connection.add_risk(Risk::QosZero),
                1 | 2 if self.is_persistent => {}
                1 | 2 => connection.add_risk(Risk::CleanSession),
                _ => continue,
            }
            connection
                .world
                .chaos
                .usage()
                .subscribers
                .insert(connection.id);
            with_session(connection, |session| {
                // A subscription replaces one with the same filter.
                for it in &mut session.subscriptions {
                    it.is_unsubscribed |= it.filter == subscription.filter;
                }
                session.subscriptions.push(subscription);
            });
        }
    }
}

fn with_session(connection: &Connection<'_>, change: impl FnOnce(&mut Session)) {
    connection.record(|it| it.sessions.get_mut(&connection.id).map(change));
}

fn fingerprint(matching: &Matching, name: &str, payload: &[u8]) -> Fingerprint {
    matching.fingerprint(Some(name.as_bytes()), Some(payload))
}
