//! The ways in which a client ends its connection.

use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{Packet, Properties, Property, Reason, ReasonCode, Version};
use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;

use super::connect::expiry_interval;
use super::{ClientConnection, Stop};
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::plan::one_of;
use crate::run::Phase;
use crate::workloads::mqtt::history::{End, KEEP_ALIVE};
use crate::workloads::mqtt::session_plan::SessionPlan;

/// Maximum time from the last PINGREQ to the end of the stream for [`End::Disconnected`]. No
/// timeout of the broker can expire within it.
const DISCONNECT_TIME_MAX: Duration = Duration::from_secs(1);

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
    /// The client connects again and leaves the socket open, as after a change of network.
    Abandoned,
}

impl ClientConnection<'_> {
    /// Ends the connection in a random way.
    pub(super) async fn end(&mut self) -> Result<End, Stop> {
        use Ending::{Abandoned, Abrupt, Graceful, Immediate, Silent, WithWill};
        let endings = [
            Graceful, Graceful, Graceful, Immediate, WithWill, Abrupt, Abrupt, Silent, Abandoned,
        ];
        let is_cut_off = exec::now() >= self.cx.vanishes_at && chance(self.cx.rng, 500);
        let ending = if is_cut_off {
            Abandoned
        } else {
            one_of(self.cx.rng, &endings)
        };
        self.cx.log(format!("is ending: {ending:?}"));
        // This leaves the client with messages that it must send again.
        if let Some(plan) = self.plan.publish.filter(|_| self.plan.session.is_some())
            && self.cx.run.phase.get() == Phase::Faults
        {
            self.state.publisher.send_burst(plan, &mut self.cx);
            if chance(self.cx.rng, 500) {
                self.exchange(exec::now() + self.cx.run.plan.sync_mean)
                    .await?;
            }
        }
        match ending {
            Graceful => return self.end_gracefully().await,
            Immediate => self.send_disconnect(ReasonCode::SUCCESS),
            WithWill if self.cx.socket.version == Version::V5 => {
                self.send_disconnect(ReasonCode::DISCONNECT_WITH_WILL_MESSAGE);
            }
            WithWill | Abrupt | Abandoned => {}
            Silent => return self.await_keep_alive_expiry().await,
        }
        self.cx.socket.flush().await?;
        Ok(match ending {
            Abandoned => End::Abandoned,
            _ => End::Client,
        })
    }

    /// Sends nothing more, and checks that a healthy broker closes the connection in time.
    async fn await_keep_alive_expiry(&mut self) -> Result<End, Stop> {
        let began = exec::now();
        let mut until = began + 2 * KEEP_ALIVE;
        while exec::now() <= until {
            if self.cx.socket.read(until).await.is_err() {
                self.cx.run.marks.add("workload.mqtt-keep-alive-expired");
                return Ok(End::Client);
            }
            while let Some(frame) = self.cx.socket.buffered()? {
                let packet = frame.decode()?;
                self.check_keep_alive(&packet)?;
                // The broker is still reading the earlier publishes, so the silence has not reached it.
                if matches!(packet, Packet::PubAck(_) | Packet::PubRec(_)) {
                    until = exec::now() + 2 * KEEP_ALIVE;
                }
            }
        }
        let run = self.cx.run;
        let history = run.history.borrow();
        let mqtt = history.mqtt();
        let faults = mqtt.faults.of(&mqtt.connections[self.cx.connection]);
        if !run.exemptions.excuses(
            Exemption::SessionBrokerFault,
            faults.may_affect(began..until),
        ) {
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
        self.cx.socket.flush().await?;
        let (node, incarnation) = self.cx.with_connection(|one| (one.node, one.incarnation));
        let node = self.cx.run.cluster.node(node);
        while exec::now() <= began + DISCONNECT_TIME_MAX {
            match self.cx.socket.read(began + DISCONNECT_TIME_MAX).await {
                Ok(_) => {}
                Err(ClientError::Closed) if node.is_serving(incarnation) => {
                    // A drain may have closed the connection before the DISCONNECT arrived.
                    crate::workloads::mqtt::clients::observe_drains(self.cx.run);
                    let history = self.cx.run.history.borrow();
                    let mqtt = history.mqtt();
                    if mqtt.was_drained((node.number(), incarnation), began..exec::now()) {
                        break;
                    }
                    return Ok(End::Disconnected);
                }
                Err(_) => break,
            }
        }
        Ok(End::Client)
    }

    fn send_disconnect(&mut self, reason: ReasonCode) {
        let cx = &mut self.cx;
        // Only a connection that has a session expiry may change it.
        let may_change =
            cx.socket.version == Version::V5 && cx.with_connection(|one| !one.expiry.is_zero());
        let changes = |plan: &SessionPlan| may_change && chance(cx.rng, plan.discard_permille);
        let expiries = [Duration::ZERO, Duration::from_secs(2), Duration::MAX];
        let expiry = self
            .plan
            .session
            .filter(changes)
            .map(|_| one_of(cx.rng, &expiries));
        let mut properties = BytesMut::new();
        if let Some(expiry) = expiry {
            cx.log(format!(
                "sets the session expiry to {} s",
                expiry_interval(expiry)
            ));
            Property::SessionExpiryInterval(expiry_interval(expiry)).encode(&mut properties);
        }
        let properties = Properties::from_encoded(&properties);
        cx.socket
            .send(Packet::Disconnect(Reason { reason, properties }));
        cx.with_connection(|connection| {
            connection.sent_disconnect = reason == ReasonCode::SUCCESS;
            connection.disconnect_expiry = expiry;
        });
    }
}
