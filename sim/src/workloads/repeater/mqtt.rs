//! An MQTT client that repeats PUBLISH packets byte for byte, and must receive each of them.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, Connect, Packet, Properties, Publish, QoS, ReasonCode, Sender, Subscribe,
    SubscribeFilters, SubscriptionOptions, Version,
};
use highwater_sim_runtime::{SimRng, stream};
use highwater_testbed::{ClientError, MqttConnection};
use highwater_timeline::Subject;
use rand_chacha::rand_core::RngCore;

use super::{Ledger, PAUSE, REPEAT_COUNT};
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
    socket: MqttConnection,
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
            let publish = Publish {
                dup: false,
                qos,
                retain: false,
                topic: TOPIC,
                packet_id: 1,
                properties: Properties::EMPTY,
                payload: payload.as_bytes(),
            };
            connection.call(Packet::Publish(publish)).await?;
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
        let (address, version) = (format!("10.0.0.{node}:{MQTT_PORT}"), Version::V311);
        let socket =
            MqttConnection::connect(&run.connector, &address, version, run.timeouts().0).await?;
        let mut this = Self {
            run,
            socket,
            payload: String::new(),
            received_count: 0,
        };
        let connect = Connect {
            version,
            is_bridge: false,
            clean_start: true,
            keep_alive_s: 60,
            properties: Properties::EMPTY,
            client_id: "",
            will: None,
            username: None,
            password: None,
        };
        this.call(Packet::Connect(connect)).await?;
        let mut filters = BytesMut::new();
        SubscribeFilters::put(
            TOPIC,
            SubscriptionOptions::new(QoS::AtLeastOnce),
            &mut filters,
        );
        let subscribe = Subscribe {
            packet_id: 1,
            properties: Properties::EMPTY,
            filters: SubscribeFilters::from_encoded(&filters),
        };
        this.call(Packet::Subscribe(subscribe)).await?;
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
            self.call(Packet::PingReq).await?;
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

    /// Sends `request`, and handles deliveries until its exchange is complete.
    async fn call(&mut self, request: Packet<'_>) -> Result<(), ClientError> {
        let limit = self.run.timeouts().1;
        let is_ping = matches!(request, Packet::PingReq);
        self.socket.send(request);
        loop {
            self.socket.flush(limit).await?;
            let bytes = match self.socket.next_packet()? {
                Some(bytes) => bytes,
                None if self.socket.read(limit).await? => continue,
                None => return Err(ClientError::TimedOut),
            };
            let packet = Packet::decode(&bytes, self.socket.version, Sender::Server);
            match packet.map_err(|error| ClientError::Malformed(error.to_string()))? {
                Packet::Publish(publish) => {
                    self.received_count += usize::from(publish.payload == self.payload.as_bytes());
                    self.socket.send(Packet::PubAck(Ack {
                        packet_id: publish.packet_id,
                        reason: ReasonCode::SUCCESS,
                        properties: Properties::EMPTY,
                    }));
                }
                Packet::PubRec(ack) => self.socket.send(Packet::PubRel(ack)),
                Packet::PingResp if !is_ping => {}
                Packet::ConnAck(ack) if ack.reason == ReasonCode::SUCCESS => return Ok(()),
                Packet::SubAck(ack) if ack.reasons == [1] => return Ok(()),
                Packet::PubAck(_) | Packet::PubComp(_) | Packet::PingResp => return Ok(()),
                _ => return Err(ClientError::Closed),
            }
        }
    }
}
