//! The client's side of one MQTT connection: its main loop, keep alive and packet dispatch.

mod connect;
mod ending;

use std::collections::VecDeque;
use std::time::Duration;

use highwater_protocol_mqtt::{Packet, QoS, ReasonCode};
use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;

use super::client::{ClientState, Context};
use super::protocol_violation;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::{Failure, RECOVERY_TIME};
use crate::plan::{Qos2Step, one_of};
use crate::run::Phase;
use crate::run::qos2_traps::TRAP_INTERVAL;
use crate::workloads::mqtt;
use crate::workloads::mqtt::check::expiry;
use crate::workloads::mqtt::history::{End, KEEP_ALIVE};
use crate::workloads::mqtt::plan::MqttClientPlan;

/// Maximum time for which a subscriber acknowledges nothing before it ends its connection.
const WITHHOLD_TIME_MAX: Duration = Duration::from_secs(1);

/// Maximum time between two PINGREQs.
const PING_INTERVAL_MAX: Duration = Duration::from_millis(1_500);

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

/// Why a connection stops running.
enum Stop {
    /// A fault waited for this moment, and is about to crash the broker.
    Trapped(Qos2Step),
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
pub(super) struct ClientConnection<'a> {
    plan: &'a MqttClientPlan,
    cx: Context<'a>,
    state: &'a mut ClientState,
    /// The PINGREQs that await their response.
    pings: VecDeque<Barrier>,
    /// The last SUBSCRIBE or UNSUBSCRIBE.
    subscribe: Barrier,
    next_ping: Duration,
    last_read: Duration,
}

impl<'a> ClientConnection<'a> {
    pub fn new(plan: &'a MqttClientPlan, state: &'a mut ClientState, mut cx: Context<'a>) -> Self {
        cx.socket.timeout = one_of(cx.rng, &TIMEOUTS);
        Self {
            plan,
            state,
            pings: VecDeque::new(),
            subscribe: Barrier::default(),
            next_ping: Duration::ZERO,
            last_read: exec::now(),
            cx,
        }
    }

    /// Runs the connection to its end, which it records in the history.
    pub async fn run(mut self) {
        let (Ok(stop) | Err(stop)) = self.serve().await.map(Stop::Ended);
        let end = match stop {
            Stop::Ended(end) => end,
            Stop::Trapped(step) => {
                self.cx.log(format!("is at QoS 2 step {}", step.name()));
                // The broker must crash before it sees the connection close.
                exec::sleep(3 * TRAP_INTERVAL).await;
                End::Client
            }
            Stop::Violation(mut failure) => {
                failure.detail = format!("connection {}: {}", self.cx.connection, failure.detail);
                self.cx
                    .run
                    .fail(self.cx.with_connection(|it| failure.about(&*it)));
                End::Client
            }
        };
        self.state.publisher.on_end(&self.cx);
        self.cx.log(format!("ends: {end:?}"));
        let mark = match end {
            End::Disconnected => "workload.mqtt-disconnected",
            End::Broker(Some(ReasonCode::SERVER_SHUTTING_DOWN)) => "workload.mqtt-broker-stopped",
            End::Broker(Some(ReasonCode::USE_ANOTHER_SERVER)) => "workload.mqtt-drained",
            End::Abandoned => "workload.mqtt-abandoned",
            End::Broker(_) | End::Client => "workload.mqtt-closed",
        };
        self.cx.run.marks.add(mark);
        // The brokers are killed at the end of a run.
        if self.cx.run.phase.get() != Phase::Done {
            // The limit may have ended its session since the last periodic observation.
            crate::workloads::mqtt::unread::observe(self.cx.run);
            self.cx
                .with_connection(|connection| connection.end = Some((end, exec::now())));
        }
        if self
            .cx
            .with_connection(|one| one.session.is_some() && one.expiry.is_zero())
        {
            *self.state = ClientState::default();
        }
        if end == End::Abandoned {
            let socket = self.cx.socket;
            // Only the keep alive tells the broker about a client that has vanished.
            let keep_alives = if exec::now() >= self.cx.vanishes_at {
                100
            } else {
                2
            };
            exec::spawn(async move {
                exec::sleep(keep_alives * KEEP_ALIVE).await;
                drop(socket);
            });
        }
    }

    async fn serve(&mut self) -> Result<End, Stop> {
        self.connect().await?;
        let lifetime = self.plan.lifetime_max.map(|max| self.cx.pause(max));
        let ends = lifetime.map_or(Duration::MAX, |lifetime| exec::now() + lifetime);
        let ends = ends.min(self.cx.vanishes_at);
        // This leaves the broker with messages that it must send again.
        let is_member = self.plan.subscribe.is_some_and(|one| one.share.is_some());
        let withholds = (self.plan.session.is_some() || is_member) && chance(self.cx.rng, 600);
        let withholds_from = if withholds {
            ends.saturating_sub(self.cx.pause(WITHHOLD_TIME_MAX))
        } else {
            Duration::MAX
        };
        let mut stays_since = None;
        loop {
            let phase = self.cx.run.phase.get();
            if phase == Phase::Done {
                return Ok(End::Client);
            }
            let subscriber = &mut self.state.subscriber;
            subscriber.withholds_acks |= phase == Phase::Faults && exec::now() >= withholds_from;
            let stays = phase == Phase::Drain && !subscriber.withholds_acks;
            let mut next = if stays { Duration::MAX } else { ends };
            if exec::now() >= next {
                return self.end().await;
            }
            if let Some(plan) = self.plan.subscribe
                && self.state.subscriber.poll(plan, &mut self.cx)
            {
                self.subscribe = self.barrier();
            }
            // After the faults, a client's messages must fall within its own subscriptions.
            if let Some(plan) = self.plan.publish
                && (phase == Phase::Faults || !self.state.subscriber.is_pending())
            {
                next = next.min(self.state.publisher.poll(plan, &mut self.cx));
            }
            if stays && stays_since.is_none() {
                stays_since = Some(exec::now());
                self.ping();
            } else if exec::now() >= self.next_ping {
                self.ping();
            }
            let has_published =
                self.plan.publish.is_none() || self.state.publisher.is_drained(&self.cx);
            if has_published && stays_since.is_some_and(|it| self.has_responded(it)) {
                self.cx.run.busy.borrow_mut().remove(self.cx.name);
            }
            self.exchange(next.min(self.next_ping)).await?;
        }
    }

    /// Whether the broker has answered all requests that were sent until `time`.
    fn has_responded(&self, time: Duration) -> bool {
        !self.state.subscriber.is_pending() && self.cx.with_connection(|it| it.served >= time)
    }

    fn barrier(&self) -> Barrier {
        Barrier {
            sent: exec::now(),
            publish_count: self.state.publisher.sent_count(),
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
        let flushed = self.cx.socket.flush().await;
        // If the broker has closed the connection, its last packets can still be read.
        if flushed == Err(ClientError::TimedOut) {
            return Err(Stop::Ended(End::Client));
        }
        self.state.subscriber.on_flushed();
        let until = until.min(self.check_inbound_traps()?);
        let has_faults = self.cx.run.phase.get() == Phase::Faults;
        let slow = self
            .plan
            .subscribe
            .filter(|plan| has_faults && !plan.read_pause_max.is_zero());
        if let Some(plan) = slow {
            exec::sleep(self.cx.pause(plan.read_pause_max)).await;
        }
        let timeout = if has_faults {
            self.cx.socket.timeout
        } else {
            TIMEOUTS[1]
        };
        let gives_up = self.last_read + timeout;
        if !self.cx.socket.read(until.min(gives_up)).await? {
            return if exec::now() >= gives_up {
                Err(Stop::Ended(End::Client))
            } else {
                Ok(())
            };
        }
        self.last_read = exec::now();
        // What the packets imply about the log must be in the history by the time of their arrival.
        mqtt::watch::observe(self.cx.run);
        while let Some(frame) = self.cx.socket.buffered()? {
            let packet = frame.decode()?;
            self.check_keep_alive(&packet)?;
            self.handle(packet)?;
        }
        Ok(())
    }

    fn check_keep_alive(&self, packet: &Packet<'_>) -> Result<(), Failure> {
        match packet {
            Packet::Disconnect(why) if why.reason == ReasonCode::KEEP_ALIVE_TIMEOUT => {
                self.cx.with_connection(|one| expiry::check_keep_alive(one))
            }
            _ => Ok(()),
        }
    }

    fn handle(&mut self, packet: Packet<'_>) -> Result<(), Stop> {
        let cx = &mut self.cx;
        let is_accepted = cx.with_connection(|connection| connection.accepted.is_some());
        let unexpected = || {
            Stop::from(protocol_violation(format!(
                "an unexpected {}",
                packet.packet_type()
            )))
        };
        let run = cx.run;
        // A broker disconnects its subscribers when it finds that the log has lost records.
        let opened = cx.with_connection(|connection| connection.opened);
        let is_after_loss = |reason| {
            reason == ReasonCode::UNSPECIFIED_ERROR && {
                run.observe_logs();
                mqtt::watch::observe_cuts(run);
                let history = run.history.borrow();
                let lost = history.mqtt().lost.values();
                let mut lost = lost.filter(|it| it.cause != Exemption::DeletedUnobserved);
                lost.any(|it| {
                    run.exemptions
                        .excuses(it.cause, opened.saturating_sub(RECOVERY_TIME) <= it.passed)
                })
            }
        };
        let index = cx.connection;
        let is_drained = |reason| {
            reason == ReasonCode::USE_ANOTHER_SERVER && {
                super::observe_drains(run);
                let history = run.history.borrow();
                let history = history.mqtt();
                history.may_be_moved(&history.connections[index])
            }
        };
        let is_limited = match packet {
            Packet::ConnAck(ack) => cx.accept_rejection(ack.reason),
            Packet::Disconnect(why) => cx.accept_rejection(why.reason),
            _ => false,
        };
        let close = |reason| {
            if is_limited
                || is_drained(reason)
                || CLOSE_REASONS.contains(&reason)
                || is_after_loss(reason)
            {
                Stop::Ended(End::Broker(Some(reason)))
            } else {
                unexpected()
            }
        };
        match packet {
            Packet::ConnAck(ack) if !is_accepted && !ack.reason.is_error() => {
                self.check_server_keep_alive(ack.properties)?;
                self.on_connack(ack.session_present)?;
            }
            Packet::ConnAck(ack) if !is_accepted && !ack.session_present => {
                return Err(close(ack.reason));
            }
            _ if !is_accepted => return Err(unexpected()),
            Packet::Disconnect(why) => return Err(close(why.reason)),
            Packet::PubAck(ack) => self.state.publisher.on_ack(packet.packet_type(), ack, cx)?,
            Packet::PubRec(ack) => {
                reach(Qos2Step::InboundPubRec, cx)?;
                self.state.publisher.on_ack(packet.packet_type(), ack, cx)?;
                if self.state.publisher.is_released(ack.packet_id) {
                    reach(Qos2Step::InboundPubRel, cx)?;
                }
            }
            Packet::PubComp(ack) => {
                reach(Qos2Step::InboundPubComp, cx)?;
                self.state.publisher.on_complete(ack, cx.socket.version)?;
            }
            Packet::Publish(_) if self.plan.subscribe.is_none() => return Err(unexpected()),
            Packet::Publish(publish) if publish.qos == QoS::ExactlyOnce => {
                reach(Qos2Step::OutboundPublish, cx)?;
                self.state.subscriber.on_publish(publish, cx)?;
                reach(Qos2Step::OutboundPubRec, cx)?;
            }
            Packet::Publish(publish) => self.state.subscriber.on_publish(publish, cx)?,
            Packet::PubRel(release) => {
                reach(Qos2Step::OutboundPubRel, cx)?;
                self.state.subscriber.on_release(release, cx)?;
                reach(Qos2Step::OutboundPubComp, cx)?;
            }
            Packet::SubAck(ack) | Packet::UnsubAck(ack) => {
                self.state.subscriber.on_ack(ack, cx)?;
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
        self.state
            .publisher
            .confirm(barrier.publish_count, &self.cx);
        self.cx.with_connection(|connection| {
            connection.served = connection.served.max(barrier.sent);
        });
    }

    /// Checks the steps that no packet announces. Returns when to call again.
    fn check_inbound_traps(&self) -> Result<Duration, Stop> {
        let (run, node) = (self.cx.run, self.cx.with_connection(|one| one.node));
        for (step, is_committed) in [
            (Qos2Step::InboundPublish, false),
            (Qos2Step::InboundCommit, true),
        ] {
            if !run.qos2_traps.is_set(node, step)
                || !self.cx.with_connection(|one| one.session.is_some())
            {
                continue;
            }
            mqtt::watch::observe(run);
            if let Some(is) = self.state.publisher.is_next_qos2_committed(&self.cx) {
                if is == is_committed {
                    reach(step, &self.cx)?;
                }
                return Ok(exec::now() + TRAP_INTERVAL);
            }
        }
        Ok(Duration::MAX)
    }
}

/// Stops the connection of a stored session if a fault waits for `step` on its broker.
fn reach(step: Qos2Step, cx: &Context<'_>) -> Result<(), Stop> {
    let (node, expiry) = cx.with_connection(|one| (one.node, one.expiry));
    if expiry.is_zero() || !cx.run.qos2_traps.is_set(node, step) {
        return Ok(());
    }
    cx.run.qos2_traps.trigger(node);
    Err(Stop::Trapped(step))
}
