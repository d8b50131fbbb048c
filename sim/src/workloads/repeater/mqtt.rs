//! An MQTT client that repeats PUBLISH packets byte for byte, and must receive each of them.

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::{Ack, Packet, PacketType, QoS, ReasonCode, Version};
use highwater_sim_runtime::{SimRng, stream};
use highwater_testbed::ClientError;
use highwater_timeline::Subject;
use rand_chacha::rand_core::Rng;

use super::{Ledger, PAUSE, REPEAT_COUNT};
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::history::Failure;
use crate::plan::one_of;
use crate::run::{Phase, Run};

pub(super) const NAME: &str = "mqtt-repeater";

/// The other subscribers' wildcards do not match a name that starts with `$`.
const TOPIC: &str = "$repeats/a/x";

/// How long a delivery may take after the faults have ended.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);

struct Connection<'a> {
    run: &'a Run,
    socket: MqttSocket,
    /// The payload that is being repeated, and how often it was received.
    payload: String,
    received_count: usize,
}

/// Publishes until the faults end.
pub(super) async fn run(run: Rc<Run>, ledger: Rc<Ledger>) {
    let rng = &mut stream(run.plan.seed, NAME);
    while run.phase.get() == Phase::Faults {
        if let Err(error) = publish(&run, &ledger, rng).await {
            run.log_error(NAME, &error);
        }
        exec::sleep(PAUSE).await;
    }
}

async fn publish(run: &Run, ledger: &Ledger, rng: &mut SimRng) -> Result<(), ClientError> {
    let node = 1 + rng.next_u64() % u64::from(run.plan.brokers);
    let mut connection = Connection::open(run, node).await?;
    while run.phase.get() == Phase::Faults {
        let payload = format!("message {}", ledger.0.borrow().len());
        (connection.payload, connection.received_count) = (payload.clone(), 0);
        let qos = one_of(rng, &[QoS::AtLeastOnce, QoS::ExactlyOnce]);
        for _ in 0..REPEAT_COUNT {
            ledger.update(&payload, |copies| copies.sent += 1);
            connection.socket.publish(1, TOPIC, qos, false, &payload);
            connection.complete(PacketType::Publish).await?;
            run.log(NAME, format!("{payload} acknowledged by broker {node}"));
            ledger.update(&payload, |copies| copies.acked += 1);
            exec::sleep(PAUSE).await;
        }
        connection.await_deliveries().await?;
    }
    Ok(())
}

impl<'a> Connection<'a> {
    /// Connects and subscribes. MQTT 3.1.1 has no negative acknowledgements to tell apart.
    async fn open(run: &'a Run, node: u64) -> Result<Self, ClientError> {
        let mut this = Self {
            run,
            socket: MqttSocket::open(run, node as u8, MQTT_PORT, Version::V311).await?,
            payload: String::new(),
            received_count: 0,
        };
        this.socket.connect(ConnectRequest {
            keep_alive_s: 60,
            ..ConnectRequest::default()
        });
        this.complete(PacketType::Connect).await?;
        this.socket.subscribe(1, TOPIC, QoS::AtLeastOnce);
        this.complete(PacketType::Subscribe).await?;
        Ok(this)
    }

    /// Waits for all copies of the payload, for as long as the connection works.
    async fn await_deliveries(&mut self) -> Result<(), ClientError> {
        let mut deadline = exec::now() + DELIVERY_TIMEOUT;
        while self.received_count < REPEAT_COUNT && exec::now() < deadline {
            if self.run.phase.get() == Phase::Faults {
                deadline = exec::now() + DELIVERY_TIMEOUT;
            }
            exec::sleep(PAUSE / 3).await;
            self.socket.send(Packet::PingReq);
            self.complete(PacketType::PingReq).await?;
        }
        self.run.marks.add("workload.message-repeated");
        let (payload, count) = (&self.payload, self.received_count);
        if count != REPEAT_COUNT {
            self.run.fail(
                Failure::safety(
                    "repeated payloads: a subscriber gets each acknowledged copy, once",
                    format!("{NAME} got {count} of the {REPEAT_COUNT} copies of {payload:?}"),
                )
                .about(Subject::default().value(payload.as_bytes())),
            );
        }
        Ok(())
    }

    /// Handles deliveries until the exchange of the queued `request` is complete.
    async fn complete(&mut self, request: PacketType) -> Result<(), ClientError> {
        loop {
            match self.socket.receive().await?.decode()? {
                Packet::Publish(publish) => {
                    self.received_count += usize::from(publish.payload == self.payload.as_bytes());
                    let ack = Ack::new(publish.packet_id, ReasonCode::SUCCESS);
                    self.socket.send(Packet::PubAck(ack));
                }
                Packet::PubRec(ack) => self.socket.send(Packet::PubRel(ack)),
                Packet::PingResp if request != PacketType::PingReq => {}
                Packet::ConnAck(ack) if ack.reason == ReasonCode::SUCCESS => return Ok(()),
                Packet::SubAck(ack) if ack.reasons == [1] => return Ok(()),
                Packet::PubAck(_) | Packet::PubComp(_) | Packet::PingResp => return Ok(()),
                _ => return Err(ClientError::Closed),
            }
        }
    }
}
