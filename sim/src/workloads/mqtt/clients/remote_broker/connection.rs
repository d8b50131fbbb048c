//! The remote broker's side of one connection of the bridge.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, ConnAck, Connect, Packet, Properties, Property, Publish, QoS, ReasonCode, Sender, SubAck,
    Subscribe,
};
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::{ClientError, MqttConnection};

use super::{NAME, RemoteBroker};
use crate::exec;
use crate::history::{Failure, TopicPartition};
use crate::plan::{one_of, pick, pick_ms, up_to};
use crate::run::limits::MEMORY;
use crate::run::{Phase, Run};
use crate::workloads::mqtt;
use crate::workloads::mqtt::check::bridge;
use crate::workloads::mqtt::check::bridge::NO_LOOPS;
use crate::workloads::mqtt::clients::{TOPICS, protocol_violation};
use crate::workloads::mqtt::history::{Forwarded, KEEP_ALIVE, Message, MessageProperties, Origin};

/// Maximum number of unacknowledged messages to the bridge.
const WINDOW: usize = 8;
const READ_TIMEOUT: Duration = Duration::from_millis(200);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// What happens to the bridge's messages shortly before the remote broker closes a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// They are accepted without a PUBACK.
    Unacknowledged,
    /// They are dropped without a PUBACK.
    Lost,
    /// They are rejected with "quota exceeded" or "not authorized". Before MQTT 5, as `Lost`.
    OverQuota,
}

/// One accepted connection.
pub(super) struct RemoteConnection {
    broker: Rc<RemoteBroker>,
    socket: MqttConnection,
    number: u64,
    rng: SimRng,
    is_connected: bool,
    /// Whether the CONNECT had the bridge flag, which stands for No Local before MQTT 5.
    is_bridge: bool,
    receive_max: u16,
    /// The packet ids of the bridge whose PUBACK is not written.
    in_flight: BTreeSet<u16>,
    /// How the connection ends, and when.
    ending: Option<(Ending, Duration)>,
    next_burst: Duration,
    /// Whether the message after the faults was sent.
    is_draining: bool,
}

impl RemoteConnection {
    pub(super) fn new(broker: Rc<RemoteBroker>, socket: MqttConnection, number: u64) -> Self {
        let rng = stream(broker.run.plan.seed, &format!("{NAME}{number}"));
        Self {
            broker,
            socket,
            number,
            rng,
            is_connected: false,
            is_bridge: false,
            receive_max: u16::MAX,
            in_flight: BTreeSet::new(),
            ending: None,
            next_burst: Duration::ZERO,
            is_draining: false,
        }
    }

    pub(super) async fn run(mut self) {
        if let Err(error) = self.serve().await {
            self.broker.run.log_error(NAME, &error);
        }
        self.log(format!("ends: {:?}", self.ending));
    }

    async fn serve(&mut self) -> Result<(), ClientError> {
        let fails_at = exec::now() + up_to(&mut self.rng, self.broker.plan.lifetime_max);
        loop {
            let has_input = self.socket.read(READ_TIMEOUT).await?;
            if self.must_close() {
                return Ok(());
            }
            if self.ending.is_none() && self.broker.has_faults() && exec::now() >= fails_at {
                let ending = one_of(
                    &mut self.rng,
                    &[Ending::Unacknowledged, Ending::Lost, Ending::OverQuota],
                );
                self.ending = Some((ending, exec::now() + pick_ms(&mut self.rng, 200, 1_500)));
            }
            if has_input {
                mqtt::watch::observe(&self.broker.run);
            }
            while let Some(bytes) = self.socket.next_packet()? {
                if let Err(failure) = self.handle(&bytes) {
                    self.broker.run.fail(failure);
                    return Ok(());
                }
            }
            let closes = self.ending.is_some_and(|(_, at)| at <= exec::now());
            if closes {
                // A last burst leaves messages that must be sent again.
                self.next_burst = Duration::ZERO;
            }
            if self.is_connected && self.broker.is_subscribed.get() {
                self.publish_due();
            }
            self.socket.flush(WRITE_TIMEOUT).await?;
            if closes {
                return Ok(());
            }
            if self.ending.is_none_or(|(it, _)| it == Ending::OverQuota) {
                self.in_flight.clear();
            }
        }
    }

    fn must_close(&self) -> bool {
        self.is_connected && self.broker.owner.get() != Some(self.number)
            || self.broker.run.phase.get() == Phase::Done
    }

    fn handle(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let packet = Packet::decode(bytes, self.socket.version, Sender::Client);
        match (packet, self.is_connected) {
            // A clean start would discard the messages that wait for the bridge.
            (Ok(Packet::Connect(connect)), false) if !connect.clean_start => {
                self.on_connect(&connect)
            }
            (Ok(Packet::Subscribe(request)), true) => self.on_subscribe(request)?,
            (Ok(Packet::Publish(publish)), true) => self.on_publish(&publish)?,
            (Ok(Packet::PubAck(ack)), true) => self.on_ack(ack)?,
            (Ok(Packet::PingReq), true) => self.socket.send(Packet::PingResp),
            (Ok(Packet::Disconnect(_)), true) => self.ending = Some((Ending::Lost, exec::now())),
            (other, _) => {
                return Err(protocol_violation(format!(
                    "the bridge sent {}",
                    other.map_or_else(|why| why.to_string(), |it| it.packet_type().to_string())
                )));
            }
        }
        Ok(())
    }

    fn on_connect(&mut self, connect: &Connect<'_>) {
        (self.is_connected, self.is_bridge) = (true, connect.is_bridge);
        self.broker.owner.set(Some(self.number));
        let mut history = self.broker.run.history.borrow_mut();
        history.mqtt_mut().bridge.retained.clear();
        history.mqtt_mut().bridge.retained_inbound.clear();
        drop(history);
        if self.broker.plan.is_v5 {
            self.receive_max = one_of(&mut self.rng, &[2, 20, u16::MAX]);
        }
        let mut properties = BytesMut::new();
        Property::ReceiveMaximum(self.receive_max).encode(&mut properties);
        Property::ServerKeepAlive(KEEP_ALIVE.as_secs() as u16).encode(&mut properties);
        self.socket.send(Packet::ConnAck(ConnAck {
            session_present: self.broker.is_subscribed.get(),
            reason: ReasonCode::SUCCESS,
            properties: Properties::from_encoded(&properties),
        }));
        let unacked = self.broker.unacked.borrow().clone();
        for position in unacked {
            self.broker.run.marks.add("workload.bridge-inbound-resent");
            self.send(position);
        }
    }

    fn on_subscribe(&mut self, request: Subscribe<'_>) -> Result<(), Failure> {
        let plan = self.broker.plan;
        let expected = format!("{}#", plan.prefixes().1);
        for (filter, options) in request.filters {
            let what = format!(
                "the bridge subscribed to {filter} with QoS {} and No Local {}",
                options.qos.level(),
                options.no_local
            );
            if filter != expected || options.qos != QoS::AtLeastOnce {
                return Err(protocol_violation(what));
            }
            let is_no_local = if plan.is_v5 {
                options.no_local
            } else {
                self.is_bridge
            };
            if !is_no_local {
                return Err(Failure::safety(NO_LOOPS, what));
            }
        }
        self.broker.is_subscribed.set(true);
        self.socket.send(Packet::SubAck(SubAck {
            packet_id: request.packet_id,
            properties: Properties::EMPTY,
            reasons: &[1],
        }));
        Ok(())
    }

    fn on_publish(&mut self, publish: &Publish<'_>) -> Result<(), Failure> {
        let (run, plan, id) = (&self.broker.run, self.broker.plan, publish.packet_id);
        let history = &mut *run.history.borrow_mut();
        let properties = MessageProperties::decode(publish.properties);
        let message = bridge::identify(history, plan, publish, properties)?;
        let ending = self.ending.map(|(it, _)| it);
        self.log(format!(
            "receives {} with packet id {id}, ending {ending:?}",
            history.mqtt().messages[message]
        ));
        history.records_read += 1;
        if publish.qos == QoS::AtMostOnce {
            return Ok(());
        }
        if !self.in_flight.insert(id) || self.in_flight.len() > self.receive_max.into() {
            let (ids, max) = (&self.in_flight, self.receive_max);
            return Err(protocol_violation(format!(
                "the bridge sent packet id {id}, and has {ids:?} of {max} in flight"
            )));
        }
        if matches!(ending, None | Some(Ending::Unacknowledged)) {
            run.marks.add("workload.bridge-forwarded");
            if publish.retain {
                let topic = history.mqtt().messages[message].topic;
                history.mqtt_mut().bridge.retained.insert(topic, message);
            }
            history.mqtt_mut().bridge.forwarded.push(Forwarded {
                message,
                at: exec::now(),
            });
        }
        let reason = match ending {
            None => ReasonCode::SUCCESS,
            Some(Ending::OverQuota) if plan.is_v5 && !self.broker.wants_skip.get() => {
                self.broker.over_quota_at.set(Some(exec::now()));
                [ReasonCode::QUOTA_EXCEEDED, ReasonCode::NOT_AUTHORIZED][self.number as usize % 2]
            }
            Some(_) => {
                run.marks.add("workload.bridge-unacknowledged");
                return Ok(());
            }
        };
        self.socket.send(Packet::PubAck(Ack::new(id, reason)));
        Ok(())
    }

    fn on_ack(&self, ack: Ack<'_>) -> Result<(), Failure> {
        let (run, mut unacked) = (&self.broker.run, self.broker.unacked.borrow_mut());
        let Some(position) =
            unacked.pop_front_if(|it| packet_id(*it) == ack.packet_id && !ack.reason.is_error())
        else {
            return Err(protocol_violation(format!(
                "the bridge sent an unexpected PUBACK for packet id {}: {}",
                ack.packet_id, ack.reason
            )));
        };
        let mut history = run.history.borrow_mut();
        let history = history.mqtt_mut();
        let index = *history.bridge.inbound[position]
            .last()
            .expect("it was sent");
        let message = &mut history.messages[index];
        if !may_be_dropped(&self.broker, message) {
            message.is_acked = true;
            history.bridge.acked.push((index, exec::now()));
        }
        self.log(format!("PUBACK for {}", history.messages[index]));
        run.marks.add("workload.bridge-inbound-acked");
        if self.is_draining && self.ending.is_none() && unacked.is_empty() {
            run.busy.borrow_mut().remove(NAME);
        }
        Ok(())
    }

    /// Sends bursts of messages while faults are injected, and then a last one.
    fn publish_due(&mut self) {
        let broker = Rc::clone(&self.broker);
        let count = if !broker.has_faults() {
            let is_first = !std::mem::replace(&mut self.is_draining, true);
            usize::from(is_first && broker.run.busy.borrow().contains(NAME))
        } else if exec::now() >= self.next_burst {
            self.next_burst = exec::now() + pick_ms(&mut self.rng, 150, 1_500);
            (WINDOW - broker.unacked.borrow().len()).min(pick(&mut self.rng, 1, 4) as usize)
        } else {
            0
        };
        for _ in 0..count {
            let position = broker.run.history.borrow().mqtt().bridge.inbound.len();
            broker.unacked.borrow_mut().push_back(position);
            self.send(position);
        }
    }

    /// Sends the inbound message at `position`, which is new if the history ends there.
    fn send(&mut self, position: usize) {
        let (run, plan, rng) = (&self.broker.run, self.broker.plan, &mut self.rng);
        let mut history = run.history.borrow_mut();
        let history = history.mqtt_mut();
        let attempts = history.bridge.inbound.get(position);
        let previous = attempts.and_then(|attempts| attempts.last().copied());
        let rejected =
            previous.filter(|index| may_be_dropped(&self.broker, &history.messages[*index]));
        history.bridge.possibly_rejected.extend(rejected);
        let topic = previous
            .map(|it| history.messages[it].topic)
            .unwrap_or_else(|| {
                history.bridge.inbound.push(Vec::new());
                let covered = TOPICS
                    .into_iter()
                    .filter(|it| plan.remote_name(it).is_some());
                one_of(rng, &Vec::from_iter(covered))
            });
        let payload = format!("remote{position}.{}:", self.number).into();
        let partitions = run.plan.topic(TopicPartition::mqtt(0)).partitions;
        let mut message = Message::new(topic, payload, Origin::Bridge, partitions);
        message.retain = chance(rng, 100);
        if plan.is_v5 {
            message.properties = MessageProperties::draw(rng, history.message_expiry_s);
        }
        let mut properties = BytesMut::new();
        message.properties.encode(&mut properties);
        self.socket.send(Packet::Publish(Publish {
            dup: previous.is_some(),
            qos: message.qos,
            retain: message.retain,
            topic: &plan.remote_name(topic).expect("the bridge covers it"),
            packet_id: packet_id(position),
            properties: Properties::from_encoded(&properties),
            payload: &message.payload,
        }));
        self.log(format!("publishes {message}"));
        history
            .bridge
            .retained_inbound
            .extend(message.retain.then_some(topic));
        let index = history.add(message);
        history.bridge.inbound[position].push(index);
    }

    fn log(&self, what: String) {
        self.broker
            .run
            .log(NAME, format!("connection {} {what}", self.number));
    }
}

/// Whether the bridge may have acknowledged the inbound `message` without storing it: it is rejected, and
/// the operator skips it or the bridge takes it for the copy of a retained message.
fn may_be_dropped(broker: &RemoteBroker, message: &Message) -> bool {
    (broker.wants_skip.get() || message.retain) && may_be_rejected(&broker.run, message)
}

/// Whether a limit of the bridge's broker may have rejected the inbound `message` by now.
pub(super) fn may_be_rejected(run: &Run, message: &Message) -> bool {
    let mut demands = vec![("mqtt.max.topic.bytes", message.topic.len() as u64)];
    if message.retain {
        demands.extend([("mqtt.max.retained.bytes", u64::MAX), (MEMORY, 0)]);
    }
    run.is_limited(message.sent, &demands)
}

/// The packet id of the inbound message at `position`. Ids are reused soon.
fn packet_id(position: usize) -> u16 {
    (position % (4 * WINDOW)) as u16 + 1
}
