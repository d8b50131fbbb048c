//! MQTT connections with their packets, and stored sessions.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::net::SocketAddr;

use highwater_coordinator::sessions::{Call, Event, SessionCoordinator};
use highwater_protocol_mqtt::{Ack, FixedHeader, Packet, PacketType, Publish, Sender, Version};
use highwater_runtime::MqttStep;
use highwater_types::{SessionRequest, SessionResponse, TopicIdPartition};

use super::{EventLog, Requests, cast};
use crate::event::{EventKind, Records};
use crate::lanes::State;
use crate::model::Style;
use crate::series::Micros;
use crate::subject::{Actor, ValueHash};
use crate::text::joined;

pub(super) type Effect = highwater_coordinator::machine::Effect<SessionResponse, Call>;

#[derive(Default)]
pub(super) struct SessionObserver {
    /// By broker and client address. An ended connection stays, because it may still write.
    connections: BTreeMap<(u8, SocketAddr), Connection>,
    /// The client id and the description of each save.
    saves: Requests<(String, String)>,
}

struct Connection {
    client: String,
    lane: Actor,
    version: Version,
    is_stored: bool,
    is_open: bool,
    /// The records that are encoded, and not yet written.
    encoded: VecDeque<Records>,
    /// The deliveries without an acknowledgement, by packet id.
    outbound: BTreeMap<u16, Records>,
    /// The publishes without an acknowledgement, by packet id.
    inbound: BTreeMap<u16, (Micros, ValueHash)>,
}

impl SessionObserver {
    pub fn input(&mut self, log: &EventLog, shard: TopicIdPartition, event: &Event) {
        let Event::Request {
            token,
            key,
            request,
            ..
        } = event
        else {
            return;
        };
        let save = match request {
            SessionRequest::Save(it) if key.internal_name().is_none() => {
                let what = match (it.end, &it.progress) {
                    (Some(_), Some(_)) => "the end of the connection and the progress",
                    (Some(_), None) => "the end of the connection, without the progress,",
                    (None, _) => "a snapshot",
                };
                Some((
                    key.client_id().to_owned(),
                    format!("{what} of {} ({})", key.client_id(), expiry(it.expiry_s)),
                ))
            }
            _ => None,
        };
        self.saves.set((log.broker, shard, *token), save);
    }

    pub fn output(
        &mut self,
        log: &mut EventLog,
        shard: TopicIdPartition,
        machine: &SessionCoordinator,
        effects: &[Effect],
    ) {
        for ((client, what), response) in self.saves.complete(log.broker, shard, effects) {
            let verb = if matches!(response, SessionResponse::Saved) {
                "saved"
            } else {
                "not saved"
            };
            log.add(
                EventKind::Routine,
                verb,
                format!("The coordinator has {verb} {what}"),
            )
            .in_lane(&Actor::Session(client));
        }
        for effect in effects {
            if let Effect::Call(Call::PrepareWills { wills, .. }) = effect {
                for client in wills.iter().map(|(key, _)| key.client_id()) {
                    log.change(
                        &Actor::Session(client.to_owned()),
                        "will due",
                        format!("The coordinator begins to publish the will of {client}"),
                    );
                }
            }
        }
        if effects
            .iter()
            .any(|effect| matches!(effect, Effect::Append(..)))
        {
            let sessions = machine.sessions_after("");
            log.coordinates(
                shard,
                sessions
                    .map(|it| Actor::Session(it.key.client_id().to_owned()))
                    .collect(),
            );
        }
    }

    pub fn step(
        &mut self,
        log: &mut EventLog,
        client: &str,
        address: SocketAddr,
        step: MqttStep<'_>,
    ) {
        let (broker, lane) = (log.broker, Actor::Session(client.to_owned()));
        match (step, self.connections.get_mut(&(broker, address))) {
            (
                MqttStep::Connected {
                    version,
                    is_resumed,
                    expiry_s,
                },
                _,
            ) => {
                let session = if is_resumed {
                    "resumed session"
                } else {
                    "new session"
                };
                let labels = [format!("on broker {broker}, {session}"), broker.to_string()];
                log.lanes.set(
                    log.now,
                    &lane,
                    Some(State {
                        broker: Some(broker),
                        style: Style::Active,
                        labels,
                    }),
                );
                log.change(
                    &lane,
                    session,
                    format!(
                        "{client} connects to broker {broker} with a {session} ({})",
                        expiry(expiry_s)
                    ),
                );
                let connection = Connection {
                    client: client.to_owned(),
                    lane,
                    version: *cast(version),
                    is_stored: expiry_s > 0,
                    is_open: true,
                    encoded: VecDeque::new(),
                    outbound: BTreeMap::new(),
                    inbound: BTreeMap::new(),
                };
                self.connections.insert((broker, address), connection);
            }
            (
                MqttStep::Delivery {
                    record,
                    is_sent: true,
                },
                Some(it),
            ) => it.encoded.push_back(log.record(record)),
            // A bridge has no accepted connection.
            (MqttStep::Delivery { record, is_sent }, _) => {
                let (record, verb) = (
                    log.record(record),
                    if is_sent { "forwards" } else { "skips" },
                );
                let text = format!(
                    "Broker {broker} {verb} offset {} for {client}",
                    record.1.start
                );
                log.add(EventKind::Read, verb, text)
                    .in_lane(&lane)
                    .with_records(&record);
            }
            (MqttStep::Received(packet), Some(it)) => it.received(log, packet),
            (MqttStep::Written(parts), Some(it)) => {
                let mut rest = &parts.concat()[..];
                while let Ok(Some(header)) = FixedHeader::parse(rest)
                    && let Some(packet) = rest.split_off(..header.packet_len())
                {
                    it.written(log, packet);
                }
            }
            (MqttStep::Ended(why), Some(_)) => self.end(log, address, why),
            (_, None) => {}
        }
    }

    pub fn stopped(&mut self, log: &mut EventLog) {
        let open = self
            .connections
            .iter()
            .filter(|(key, it)| key.0 == log.broker && it.is_open);
        for address in open.map(|(key, _)| key.1).collect::<Vec<_>>() {
            self.end(
                log,
                address,
                &"lost its connection because the broker is down",
            );
        }
        self.connections.retain(|key, _| key.0 != log.broker);
    }

    fn end(&mut self, log: &mut EventLog, address: SocketAddr, why: &dyn Display) {
        let Some(mut ended) = self.connections.remove(&(log.broker, address)) else {
            return;
        };
        ended.is_open = false;
        let (mut label, mut text) = (
            "closed".to_owned(),
            format!("On broker {}, {} {why}", log.broker, ended.client),
        );
        if !ended.outbound.is_empty() {
            label += &format!(", {} unacknowledged", ended.outbound.len());
            text += &format!(
                "; packet ids that it has not acknowledged: {}",
                joined(ended.outbound.keys())
            );
        }
        log.change(&ended.lane, label, text).records =
            std::mem::take(&mut ended.outbound).into_values().collect();
        if !self
            .connections
            .values()
            .any(|it| it.is_open && it.lane == ended.lane)
        {
            let labels = ["offline, session stored", "offline"].map(str::to_owned);
            log.lanes.set(
                log.now,
                &ended.lane,
                ended.is_stored.then_some(State {
                    broker: None,
                    style: Style::Normal,
                    labels,
                }),
            );
        }
        self.connections.insert((log.broker, address), ended);
    }
}

impl Connection {
    fn received(&mut self, log: &mut EventLog, packet: &[u8]) {
        let Ok(packet) = Packet::decode(packet, self.version, Sender::Client) else {
            return;
        };
        let (client, kind) = (&self.client, packet.packet_type());
        let (event_kind, text) = match packet {
            Packet::Publish(it) => {
                self.inbound.insert(it.packet_id, (log.now, value(&it)));
                let text = format!(
                    "{client} publishes to {} on broker {} ({})",
                    it.topic,
                    log.broker,
                    flags(&it)
                );
                log.add(EventKind::Write, "publishes", text)
                    .in_lane(&self.lane)
                    .values
                    .push(value(&it));
                return;
            }
            Packet::PubAck(it) | Packet::PubRec(it) => {
                let text = format!("{client} sends {kind} for packet id {}", it.packet_id);
                let event = log
                    .add(EventKind::Read, kind.to_string(), text)
                    .in_lane(&self.lane);
                if let Some(record) = self.outbound.remove(&it.packet_id) {
                    event.with_records(&record);
                }
                return;
            }
            Packet::PubRel(it) | Packet::PubComp(it) => (
                EventKind::Read,
                format!("sends {kind} for packet id {}", it.packet_id),
            ),
            Packet::Subscribe(it) => {
                let filters = it
                    .filters
                    .map(|(filter, options)| format!("{filter} (QoS {})", options.qos.level()));
                (
                    EventKind::Session,
                    format!("subscribes to {}", joined(filters)),
                )
            }
            Packet::Unsubscribe(it) => (
                EventKind::Session,
                format!("unsubscribes from {}", joined(it.filters)),
            ),
            _ => return,
        };
        log.add(event_kind, kind.to_string(), format!("{client} {text}"))
            .in_lane(&self.lane);
    }

    fn written(&mut self, log: &mut EventLog, packet: &[u8]) {
        let (broker, client) = (log.broker, &self.client);
        match Packet::decode(packet, self.version, Sender::Server) {
            Ok(Packet::Publish(it))
                if !it.topic.starts_with("$SYS/") && it.topic != "$replay/end" =>
            {
                let Some(record) = self.encoded.pop_front() else {
                    return;
                };
                let text = format!(
                    "Broker {broker} sends offset {} to {client} ({})",
                    record.1.start,
                    flags(&it)
                );
                let label = if it.dup { "resent" } else { "sent" };
                log.add(EventKind::Read, label, text)
                    .in_lane(&self.lane)
                    .with_records(&record)
                    .values
                    .push(value(&it));
                if it.packet_id != 0 {
                    self.outbound.insert(it.packet_id, record);
                }
            }
            Ok(Packet::PubAck(ack)) => self.acknowledged(log, PacketType::PubAck, &ack),
            Ok(Packet::PubRec(ack)) => self.acknowledged(log, PacketType::PubRec, &ack),
            Ok(Packet::PubRel(ack)) => {
                let text = format!(
                    "Broker {broker} sends PUBREL for packet id {} to {client}",
                    ack.packet_id
                );
                log.add(EventKind::Read, "PUBREL", text).in_lane(&self.lane);
            }
            _ => {}
        }
    }

    fn acknowledged(&mut self, log: &mut EventLog, packet: PacketType, ack: &Ack<'_>) {
        let Some((since, value)) = self.inbound.remove(&ack.packet_id) else {
            return;
        };
        let append = log.appends(since).find_map(|event| {
            let (name, offset, _) = event.appended().find(|it| it.2 == value)?;
            Some((event.broker, (name.to_owned(), offset..offset + 1)))
        });
        let text = format!(
            "Broker {} sends {packet} for packet id {} to {}",
            log.broker, ack.packet_id, self.client
        );
        let event = if ack.reason.is_error() {
            log.add(
                EventKind::ProduceError,
                "rejected",
                format!("{text}: {}", ack.reason),
            )
        } else {
            log.add(EventKind::AckAll, "acknowledged", text)
        };
        event.in_lane(&self.lane).values.push(value);
        if let Some((leader, record)) = append {
            event.with_records(&record).broker = leader;
        }
    }
}

fn value(publish: &Publish<'_>) -> ValueHash {
    ValueHash::new(publish.topic.as_bytes(), publish.payload)
}

fn flags(publish: &Publish<'_>) -> String {
    let flags = [
        (true, &*format!("QoS {}", publish.qos.level())),
        (
            publish.packet_id != 0,
            &*format!("packet id {}", publish.packet_id),
        ),
        (publish.dup, "DUP"),
        (publish.retain, "RETAIN"),
    ];
    joined(flags.iter().filter(|it| it.0).map(|it| it.1))
}

fn expiry(seconds: u32) -> String {
    match seconds {
        0 => "the session ends with the connection".to_owned(),
        u32::MAX => "no session expiry".to_owned(),
        _ => format!("session expiry {seconds} s"),
    }
}
