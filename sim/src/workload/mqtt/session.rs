//! The life of one MQTT connection: CONNECT, keep alive, and the ways in which it ends.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Connect, Packet, Properties, Property, Reason, ReasonCode, Sender, Version, Will,
};
use highwater_sim_disk::chance;

use super::client::Context;
use super::message::{TOPICS, one_of};
use super::protocol_violation;
use super::publisher::{Publisher, draw_message};
use super::subscriber::{Subscriber, TOPIC_ALIAS_MAX};
use crate::client::ClientError;
use crate::exec;
use crate::history::mqtt::{End, Origin};
use crate::history::{Failure, MQTT_TOPIC};
use crate::plan::MqttClientPlan;
use crate::watch::mqtt_log;
use crate::workload::Phase;

/// The keep alive in seconds. It is never 0, so that a broker notices every lost connection.
const KEEP_ALIVE_S: u16 = 3;

/// Maximum time between two PINGREQs.
const PING_INTERVAL_MAX: Duration = Duration::from_millis(1_500);

/// Maximum time from the last PINGREQ to the end of the stream for [`End::Disconnected`]. No
/// timeout of the broker can expire within it.
const DISCONNECT_TIME_MAX: Duration = Duration::from_secs(1);

/// How long clients wait for a silent broker. Some outlast the broker's own timeouts.
const TIMEOUTS: [Duration; 3] = [
    Duration::from_secs(3),
    Duration::from_secs(12),
    Duration::from_secs(35),
];

/// The reasons for which a broker may reject or close a connection of a well-behaved client.
const CLOSE_REASONS: [ReasonCode; 5] = [
    ReasonCode::SERVER_UNAVAILABLE,
    ReasonCode::SERVER_BUSY,
    ReasonCode::SERVER_SHUTTING_DOWN,
    ReasonCode::KEEP_ALIVE_TIMEOUT,
    ReasonCode::SESSION_TAKEN_OVER,
];

/// How a client ends a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    /// PINGREQ, PINGRESP, DISCONNECT, and the broker closes.
    Graceful,
    /// DISCONNECT right behind the last publishes.
    Immediate,
    /// DISCONNECT with the reason "disconnect with will message". Before MQTT 5, as `Abrupt`.
    WithWill,
    /// The client closes the socket.
    Abrupt,
    /// The client stops sending until its keep alive expires.
    Silent,
}

/// Why a session stops running.
enum Stop {
    Ended(End),
    Violation(Failure),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        Self::Violation(failure)
    }
}

impl From<ClientError> for Stop {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Malformed(why) => Self::Violation(protocol_violation(why)),
            ClientError::TimedOut | ClientError::NoLeader => Self::Ended(End::Client),
            ClientError::Closed | ClientError::Net(_) => Self::Ended(End::Broker(None)),
        }
    }
}

/// A request that the broker answers only after the earlier publishes are committed.
#[derive(Clone, Copy, Default)]
struct Barrier {
    sent: Duration,
    publish_count: usize,
}

/// The client's side of one connection.
pub(super) struct Session<'a> {
    plan: &'a MqttClientPlan,
    cx: Context<'a>,
    publisher: Publisher,
    subscriber: Subscriber,
    /// The PINGREQs that await their response.
    pings: VecDeque<Barrier>,
    /// The last SUBSCRIBE or UNSUBSCRIBE.
    subscribe: Barrier,
    next_ping: Duration,
    last_read: Duration,
    timeout: Duration,
}

impl<'a> Session<'a> {
    pub fn new(plan: &'a MqttClientPlan, cx: Context<'a>) -> Self {
        Self {
            plan,
            publisher: Publisher::default(),
            subscriber: Subscriber::default(),
            pings: VecDeque::new(),
            subscribe: Barrier::default(),
            next_ping: Duration::ZERO,
            last_read: exec::now(),
            timeout: one_of(cx.rng, &TIMEOUTS),
            cx,
        }
    }

    /// Runs the connection to its end, which it records in the history.
    pub async fn run(mut self) {
        let (Ok(stop) | Err(stop)) = self.serve().await.map(Stop::Ended);
        let end = match stop {
            Stop::Ended(end) => end,
            Stop::Violation(mut failure) => {
                failure.detail = format!("connection {}: {}", self.cx.connection, failure.detail);
                self.cx.workload.fail(failure);
                End::Client
            }
        };
        self.cx.log(format!("ends: {end:?}"));
        let mark = match end {
            End::Disconnected => "workload.mqtt-disconnected",
            End::Broker(Some(ReasonCode::SERVER_SHUTTING_DOWN)) => "workload.mqtt-broker-stopped",
            End::Broker(_) | End::Client => "workload.mqtt-closed",
        };
        self.cx.workload.marks.add(mark);
        // The brokers are killed at the end of a run.
        if self.cx.workload.phase.get() != Phase::Done {
            self.cx
                .with_connection(|connection| connection.end = Some((end, exec::now())));
        }
    }

    async fn serve(&mut self) -> Result<End, Stop> {
        let marks = &self.cx.workload.marks;
        let missed_before = marks.count("mqtt.claim-missed");
        self.send_connect();
        while self
            .cx
            .with_connection(|connection| connection.accepted.is_none())
        {
            self.exchange(Duration::MAX).await?;
        }
        let has_missed = marks.count("mqtt.claim-missed") > missed_before;
        self.cx
            .with_connection(|connection| connection.may_have_missed_peer = has_missed);
        let lifetime = self.plan.lifetime_max.map(|max| self.cx.pause(max));
        let ends = lifetime.map_or(Duration::MAX, |lifetime| exec::now() + lifetime);
        loop {
            let phase = self.cx.workload.phase.get();
            match phase {
                Phase::Faults if exec::now() >= ends => return self.end().await,
                Phase::Done => return Ok(End::Client),
                Phase::Faults | Phase::Drain => {}
            }
            let mut next = if phase == Phase::Faults {
                ends
            } else {
                Duration::MAX
            };
            if let Some(plan) = self.plan.subscribe
                && self.subscriber.poll(plan, &mut self.cx)
            {
                self.subscribe = self.barrier();
            }
            // After the faults, a client's messages must fall within its own subscriptions.
            if let Some(plan) = self.plan.publish
                && (phase == Phase::Faults || !self.subscriber.is_pending())
            {
                next = next.min(self.publisher.poll(plan, &mut self.cx));
            }
            if exec::now() >= self.next_ping {
                self.ping();
            }
            let has_published = self.plan.publish.is_none() || self.publisher.is_drained(&self.cx);
            if phase == Phase::Drain && has_published && self.is_responsive() {
                self.cx.workload.busy.borrow_mut().remove(self.cx.name);
            }
            self.exchange(next.min(self.next_ping)).await?;
        }
    }

    /// Whether the broker has answered a request that was sent after the last fault.
    fn is_responsive(&self) -> bool {
        let served = self.cx.with_connection(|connection| connection.served);
        let history = self.cx.workload.history.borrow();
        let mut faults = history.faults.iter();
        let is_earlier = |fault: &std::ops::Range<Duration>| match fault.end {
            Duration::MAX => fault.start < served,
            end => end < served,
        };
        !self.subscriber.is_pending() && faults.all(is_earlier)
    }

    fn send_connect(&mut self) {
        let cx = &mut self.cx;
        let will = self.plan.has_will.then(|| {
            let (name, origin) = (
                format!("will{}", cx.connection),
                Origin::Will(cx.connection),
            );
            let mut will = draw_message(one_of(cx.rng, &TOPICS), &name, origin, 30, cx);
            will.retain = chance(cx.rng, 300);
            let index = cx.workload.history.borrow_mut().mqtt.add(will.clone());
            cx.with_connection(|connection| connection.will = Some(index));
            let mut properties = BytesMut::new();
            will.properties.encode(&mut properties);
            (will, properties)
        });
        let mut properties = BytesMut::new();
        if let Some(plan) = self.plan.subscribe {
            Property::ReceiveMaximum(plan.receive_max).encode(&mut properties);
            let alias_max = one_of(cx.rng, &[0, TOPIC_ALIAS_MAX]);
            Property::TopicAliasMaximum(alias_max).encode(&mut properties);
        }
        cx.socket.send(Packet::Connect(Connect {
            version: cx.socket.version,
            is_bridge: false,
            clean_start: true,
            keep_alive_s: KEEP_ALIVE_S,
            properties: Properties::from_encoded(&properties),
            client_id: &self.plan.client_id,
            will: will.as_ref().map(|(will, properties)| Will {
                qos: will.qos,
                retain: will.retain,
                properties: Properties::from_encoded(properties),
                topic: will.topic,
                payload: &will.payload,
            }),
            username: None,
            password: None,
        }));
    }

    fn barrier(&self) -> Barrier {
        Barrier {
            sent: exec::now(),
            publish_count: self.publisher.sent_count(),
        }
    }

    fn ping(&mut self) {
        self.cx.socket.send(Packet::PingReq);
        self.pings.push_back(self.barrier());
        self.next_ping = exec::now() + self.cx.pause(PING_INTERVAL_MAX);
    }

    /// Writes the queued packets, then reads once, at the latest at `until`, and handles the
    /// packets.
    async fn exchange(&mut self, until: Duration) -> Result<(), Stop> {
        let flushed = self.cx.socket.flush(self.timeout).await;
        // If the broker has closed the connection, its last packets can still be read.
        if flushed == Err(ClientError::TimedOut) {
            return Err(Stop::Ended(End::Client));
        }
        self.subscriber.on_flushed();
        let has_faults = self.cx.workload.phase.get() == Phase::Faults;
        let slow = self
            .plan
            .subscribe
            .filter(|plan| has_faults && !plan.read_pause_max.is_zero());
        if let Some(plan) = slow {
            exec::sleep(self.cx.pause(plan.read_pause_max)).await;
        }
        let timeout = if has_faults {
            self.timeout
        } else {
            TIMEOUTS[1]
        };
        let gives_up = self.last_read + timeout;
        let limit = until.min(gives_up).saturating_sub(exec::now());
        if !self.cx.socket.read(limit).await? {
            return match exec::now() >= gives_up {
                true => Err(Stop::Ended(End::Client)),
                false => Ok(()),
            };
        }
        self.last_read = exec::now();
        // What the packets imply about the log must be in the history by the time of their arrival.
        mqtt_log::observe(self.cx.workload);
        while let Some(bytes) = self.cx.socket.next_packet()? {
            let packet = Packet::decode(&bytes, self.cx.socket.version, Sender::Server);
            self.handle(packet.map_err(|error| protocol_violation(error.to_string()))?)?;
        }
        Ok(())
    }

    fn handle(&mut self, packet: Packet<'_>) -> Result<(), Stop> {
        let cx = &mut self.cx;
        let is_accepted = cx.with_connection(|connection| connection.accepted.is_some());
        let unexpected = || Stop::from(protocol_violation(format!("{packet:?}")));
        let workload = cx.workload;
        // A broker disconnects its subscribers when it finds that the log has lost records.
        let is_after_loss = |reason| {
            let mut all = workload.plan.partitions();
            reason == ReasonCode::UNSPECIFIED_ERROR
                && all.any(|place| place.topic == MQTT_TOPIC && workload.may_lose(place))
        };
        let close = |reason| match CLOSE_REASONS.contains(&reason) || is_after_loss(reason) {
            true => Stop::Ended(End::Broker(Some(reason))),
            false => unexpected(),
        };
        match packet {
            Packet::ConnAck(ack) if !is_accepted && !ack.session_present => {
                if ack.reason.is_error() {
                    return Err(close(ack.reason));
                }
                cx.log("is accepted".to_owned());
                cx.with_connection(|connection| connection.accepted = Some(exec::now()));
            }
            _ if !is_accepted => return Err(unexpected()),
            Packet::Disconnect(why) => return Err(close(why.reason)),
            Packet::PubAck(ack) | Packet::PubRec(ack) | Packet::PubComp(ack) => {
                self.publisher.on_ack(packet.packet_type(), ack, cx)?;
            }
            Packet::Publish(publish) => {
                let plan = self.plan.subscribe.ok_or_else(unexpected)?;
                self.subscriber.on_publish(publish, plan.receive_max, cx)?;
            }
            Packet::PubRel(release) => self.subscriber.on_release(release, cx)?,
            Packet::SubAck(ack) | Packet::UnsubAck(ack) => {
                self.subscriber.on_ack(ack, cx)?;
                self.pass(self.subscribe);
            }
            Packet::PingResp => {
                let ping = self.pings.pop_front().ok_or_else(unexpected)?;
                self.pass(ping);
            }
            _ => return Err(unexpected()),
        }
        Ok(())
    }

    /// Records that the broker has answered `barrier`.
    fn pass(&mut self, barrier: Barrier) {
        self.publisher.confirm(barrier.publish_count, &self.cx);
        self.cx.with_connection(|connection| {
            connection.served = connection.served.max(barrier.sent);
        });
    }

    /// Ends the connection in a random way.
    async fn end(&mut self) -> Result<End, Stop> {
        use Ending::{Abrupt, Graceful, Immediate, Silent, WithWill};
        let endings = [
            Graceful, Graceful, Graceful, Immediate, WithWill, Abrupt, Abrupt, Silent,
        ];
        let ending = one_of(self.cx.rng, &endings);
        self.cx.log(format!("is ending: {ending:?}"));
        match ending {
            Graceful => return self.end_gracefully().await,
            Immediate => self.send_disconnect(ReasonCode::SUCCESS),
            WithWill if self.cx.socket.version == Version::V5 => {
                self.send_disconnect(ReasonCode::DISCONNECT_WITH_WILL_MESSAGE);
            }
            WithWill | Abrupt => {}
            Silent => return self.await_keep_alive_expiry().await,
        }
        self.cx.socket.flush(self.timeout).await?;
        Ok(End::Client)
    }

    /// Sends nothing more, and checks that a healthy broker closes the connection in time.
    async fn await_keep_alive_expiry(&mut self) -> Result<End, Stop> {
        let began = exec::now();
        let until = began + 2 * Duration::from_secs(KEEP_ALIVE_S.into());
        while let Some(left) = until.checked_sub(exec::now()) {
            if self.cx.socket.read(left).await.is_err() {
                self.cx
                    .workload
                    .marks
                    .add("workload.mqtt-keep-alive-expired");
                return Ok(End::Client);
            }
        }
        if self
            .cx
            .workload
            .history
            .borrow()
            .is_fault_free(began..until)
        {
            let property = "MQTT keep alive: a broker closes a silent connection";
            return Err(Failure::liveness(property, format!("silent since {began:?}")).into());
        }
        Ok(End::Client)
    }

    async fn end_gracefully(&mut self) -> Result<End, Stop> {
        let began = exec::now();
        self.ping();
        while !self.pings.is_empty() {
            if exec::now() >= began + DISCONNECT_TIME_MAX {
                return Ok(End::Client);
            }
            self.exchange(began + DISCONNECT_TIME_MAX).await?;
        }
        self.send_disconnect(ReasonCode::SUCCESS);
        self.cx.socket.flush(self.timeout).await?;
        let (node, incarnation) = self.cx.with_connection(|one| (one.node, one.incarnation));
        let node = self.cx.workload.cluster.node(node);
        while let Some(left) = (began + DISCONNECT_TIME_MAX).checked_sub(exec::now()) {
            match self.cx.socket.read(left).await {
                Ok(_) => {}
                Err(ClientError::Closed) if node.is_serving(incarnation) => {
                    return Ok(End::Disconnected);
                }
                Err(_) => break,
            }
        }
        Ok(End::Client)
    }

    fn send_disconnect(&mut self, reason: ReasonCode) {
        self.cx.socket.send(Packet::Disconnect(Reason::new(reason)));
        let is_normal = reason == ReasonCode::SUCCESS;
        self.cx
            .with_connection(|connection| connection.sent_disconnect = is_normal);
    }
}
