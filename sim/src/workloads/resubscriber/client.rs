//! The connections of the subscriber and of a second client that publishes to it.

use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, ReasonCode, RetainHandling, Subscribe,
    SubscribeFilters, SubscriptionOptions, Unsubscribe, UnsubscribeFilters, Version,
};
use highwater_sim_runtime::{SimRng, chance, stream};
use highwater_testbed::ClientError;

use super::model::{
    COMPLETE, Delivery, Form, OPTIONS, Publication, RETAINED, Subscription, describe,
};
use super::{NAME, ResubscriberPlan, model_of};
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::history::Failure;
use crate::plan::{one_of, pick, up_to};
use crate::run::{Phase, Run};

/// The filter that changes. The last level of a live message's name is its number.
const FILTER: &str = "$again/data/+";
const RETAINED_NAME: &str = "$again/data/retained";
const MARKER_NAME: &str = "$again/marker";

const PACKET_ID: u16 = 1;

const PAUSE: Duration = Duration::from_millis(300);

/// How long the retained message may take after the faults have ended.
const RETAINED_TIMEOUT: Duration = Duration::from_secs(20);

/// What the subscriber waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Awaited {
    /// The response to its last packet.
    Response,
    /// A SUBACK that grants this QoS.
    Granted(QoS),
    Marker(u64),
}

pub(super) struct Resubscriber {
    run: Rc<Run>,
    rng: SimRng,
    version: Version,
    /// An operation takes its connection, and returns it only if it succeeds.
    subscriber: Option<MqttSocket>,
    publisher: Option<MqttSocket>,
    marker_count: u64,
}

impl Resubscriber {
    pub fn new(run: &Rc<Run>, plan: ResubscriberPlan) -> Self {
        Self {
            run: Rc::clone(run),
            rng: stream(run.plan.seed, NAME),
            version: if plan.v5 { Version::V5 } else { Version::V311 },
            subscriber: None,
            publisher: None,
            marker_count: 0,
        }
    }

    /// Sets the retained message, and creates the session with its subscription to the markers.
    pub async fn set_up(&mut self) -> Result<(), ClientError> {
        self.publish_from_other(RETAINED_NAME, QoS::ExactlyOnce, true, "value")
            .await?;
        let (mut socket, _) = self.connect(NAME).await?;
        socket.subscribe(PACKET_ID, MARKER_NAME, QoS::AtLeastOnce);
        self.receive(socket, Awaited::Granted(QoS::AtLeastOnce))
            .await
    }

    /// Runs rounds until the faults end.
    pub async fn run(mut self) {
        while self.run.phase.get() == Phase::Faults {
            self.round().await;
            exec::sleep(up_to(&mut self.rng, 2 * PAUSE)).await;
        }
    }

    async fn round(&mut self) {
        if chance(&mut self.rng, 300) {
            // The change then meets a backlog.
            self.subscriber = None;
            self.publish_some().await;
        }
        self.publish_some().await;
        let old = model_of(&self.run).subscription();
        let new = self.draw_change();
        model_of(&self.run).begin_change(new);
        self.persist(async |this| this.change(new).await).await;
        if chance(&mut self.rng, 400) {
            // The next connection takes over if this one is still open.
            let _old = self
                .subscriber
                .take()
                .filter(|_| chance(&mut self.rng, 500));
            self.publish_some().await;
            self.persist(Self::await_marker).await;
        }
        self.publish_some().await;
        self.persist(Self::await_marker).await;
        self.await_retained().await;
        if new.is_some() && old.is_some() {
            self.run.marks.add("workload.mqtt-resubscribed");
        } else if new.is_some() && model_of(&self.run).version() > 1 {
            (self.run.marks).add("workload.mqtt-subscribed-after-unsubscribe");
        }
    }

    /// Draws a subscription with another QoS than the current one, or `None` to unsubscribe.
    fn draw_change(&mut self) -> Option<Subscription> {
        let (model, rng) = (model_of(&self.run), &mut self.rng);
        let old = model.subscription().map(|it| it.options.qos);
        if old.is_some() && chance(rng, 250) {
            return None;
        }
        let mut levels = vec![QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];
        levels.retain(|qos| Some(*qos) != old);
        let mut options = SubscriptionOptions::new(one_of(rng, &levels));
        let is_v5 = self.version == Version::V5;
        if is_v5 {
            use RetainHandling::{Always, IfNew, Never};
            options.no_local = chance(rng, 500);
            options.retain_as_published = chance(rng, 500);
            options.retain_handling = one_of(rng, &[Always, IfNew, Never]);
        }
        let id = (is_v5 && chance(rng, 800)).then_some(model.version() as u32 + 1);
        Some(Subscription { options, id })
    }

    async fn persist(&mut self, attempt: impl AsyncFn(&mut Self) -> Result<(), ClientError>) {
        while let Err(error) = attempt(self).await {
            self.run.log_error(NAME, &error);
            exec::sleep(PAUSE).await;
        }
    }

    /// Sends the SUBSCRIBE or UNSUBSCRIBE, at times together with a message of the other client.
    async fn change(&mut self, new: Option<Subscription>) -> Result<(), ClientError> {
        let mut socket = self.take_subscriber().await?;
        let (mut filters, mut properties) = (BytesMut::new(), BytesMut::new());
        self.run
            .log(NAME, format!("changes to {}", describe(&[new])));
        if let Some(Subscription { options, id }) = new {
            SubscribeFilters::put(FILTER, options, &mut filters);
            if let Some(id) = id {
                Property::SubscriptionIdentifier(id).encode(&mut properties);
            }
            socket.send(Packet::Subscribe(Subscribe {
                packet_id: PACKET_ID,
                properties: Properties::from_encoded(&properties),
                filters: SubscribeFilters::from_encoded(&filters),
            }));
        } else {
            UnsubscribeFilters::put(FILTER, &mut filters);
            socket.send(Packet::Unsubscribe(Unsubscribe {
                packet_id: PACKET_ID,
                properties: Properties::EMPTY,
                filters: UnsubscribeFilters::from_encoded(&filters),
            }));
        }
        model_of(&self.run).on_change_sent();
        socket.flush().await?;
        // The subscriber's connection is taken, so these come from the other client.
        self.publish_some().await;
        let awaited = new.map_or(Awaited::Response, |it| Awaited::Granted(it.options.qos));
        self.receive(socket, awaited).await?;
        model_of(&self.run).on_change_acked();
        Ok(())
    }

    /// Publishes up to three messages. One that fails is not sent again, and may arrive at any time.
    async fn publish_some(&mut self) {
        for _ in 0..pick(&mut self.rng, 0, 3) {
            if let Err(error) = self.publish().await {
                return self.run.log_error(NAME, &error);
            }
        }
    }

    async fn publish(&mut self) -> Result<(), ClientError> {
        let own = self.subscriber.take_if(|_| chance(&mut self.rng, 400));
        let qos = if own.is_some() || chance(&mut self.rng, 300) {
            QoS::AtLeastOnce
        } else {
            QoS::ExactlyOnce
        };
        let publication = Publication {
            qos,
            retain: chance(&mut self.rng, 500),
            is_own: own.is_some(),
        };
        let number = model_of(&self.run).on_published(&self.run, publication);
        let name = FILTER.replace('+', &number.to_string());
        self.run
            .log(NAME, format!("publishes {name}: {publication}"));
        // Without a payload, the retain flag leaves no retained message behind.
        if let Some(mut socket) = own {
            socket.publish(PACKET_ID, &name, qos, publication.retain, "");
            self.receive(socket, Awaited::Response).await?;
        } else {
            self.publish_from_other(&name, qos, publication.retain, "")
                .await?;
        }
        model_of(&self.run).on_publish_acked(number);
        Ok(())
    }

    async fn publish_from_other(
        &mut self,
        name: &str,
        qos: QoS,
        retain: bool,
        payload: &str,
    ) -> Result<(), ClientError> {
        let mut socket = match self.publisher.take() {
            Some(socket) => socket,
            None => self.connect("").await?.0,
        };
        socket.publish(PACKET_ID, name, qos, retain, payload);
        loop {
            match socket.receive().await?.decode()? {
                Packet::PubRec(ack) if is_success(ack.reason) => {
                    socket.send(Packet::PubRel(Ack::new(PACKET_ID, ReasonCode::SUCCESS)));
                }
                Packet::PubAck(ack) | Packet::PubComp(ack) if is_success(ack.reason) => break,
                _ => return Err(ClientError::Closed),
            }
        }
        self.publisher = Some(socket);
        Ok(())
    }

    async fn await_marker(&mut self) -> Result<(), ClientError> {
        let socket = self.take_subscriber().await?;
        self.marker_count += 1;
        let marker = self.marker_count;
        self.publish_from_other(MARKER_NAME, QoS::AtLeastOnce, false, &marker.to_string())
            .await?;
        self.receive(socket, Awaited::Marker(marker)).await?;
        self.report(model_of(&self.run).on_marker());
        Ok(())
    }

    /// A resumed session gets its backlog first, so the retained message can follow a marker.
    async fn await_retained(&mut self) {
        let mut deadline = exec::now() + RETAINED_TIMEOUT;
        while model_of(&self.run).awaits_retained() {
            if self.run.phase.get() == Phase::Faults {
                deadline = exec::now() + RETAINED_TIMEOUT;
            } else if exec::now() > deadline {
                let subscription = describe(&[model_of(&self.run).subscription()]);
                let detail = format!("{subscription} did not get the retained message");
                return self.run.fail(Failure::safety(RETAINED, detail));
            }
            exec::sleep(PAUSE).await;
            self.persist(Self::await_marker).await;
        }
    }

    /// The subscriber's connection, or a new one that has resumed the session.
    async fn take_subscriber(&mut self) -> Result<MqttSocket, ClientError> {
        if let Some(socket) = self.subscriber.take() {
            return Ok(socket);
        }
        let (socket, is_present) = self.connect(NAME).await?;
        if !is_present {
            let detail = format!("the session of {NAME} is gone");
            self.run.fail(Failure::safety(COMPLETE, detail));
        }
        model_of(&self.run).on_connected();
        Ok(socket)
    }

    /// Connects to any broker, and returns whether a session is present. An empty id stores none.
    async fn connect(&mut self, client_id: &str) -> Result<(MqttSocket, bool), ClientError> {
        let node = pick(&mut self.rng, 1, self.run.plan.brokers.into()) as u8;
        let mut socket = MqttSocket::open(&self.run, node, MQTT_PORT, self.version).await?;
        let (resumes, mut properties) = (!client_id.is_empty(), BytesMut::new());
        if resumes && self.version == Version::V5 {
            Property::SessionExpiryInterval(u32::MAX).encode(&mut properties);
        }
        socket.connect(ConnectRequest {
            client_id,
            resumes,
            keep_alive_s: 60,
            properties: &properties,
            ..ConnectRequest::default()
        });
        match socket.receive().await?.decode()? {
            Packet::ConnAck(ack) if ack.reason == ReasonCode::SUCCESS => {
                self.run
                    .log(NAME, format!("{client_id:?} is connected to broker {node}"));
                Ok((socket, ack.session_present))
            }
            _ => Err(ClientError::Closed),
        }
    }

    /// Handles the subscriber's packets up to the `awaited` one, and then keeps `socket`.
    async fn receive(
        &mut self,
        mut socket: MqttSocket,
        awaited: Awaited,
    ) -> Result<(), ClientError> {
        let success = |packet_id| Ack::new(packet_id, ReasonCode::SUCCESS);
        loop {
            match (socket.receive().await?.decode()?, awaited) {
                (Packet::Publish(publish), _) => {
                    let marker = self.on_publish(&publish)?;
                    match publish.qos {
                        QoS::AtMostOnce => {}
                        QoS::AtLeastOnce => socket.send(Packet::PubAck(success(publish.packet_id))),
                        QoS::ExactlyOnce => {
                            model_of(&self.run).unreleased.insert(publish.packet_id);
                            socket.send(Packet::PubRec(success(publish.packet_id)));
                        }
                    }
                    if marker.map(Awaited::Marker) == Some(awaited) {
                        break;
                    }
                }
                (Packet::PubRel(ack), _) => {
                    model_of(&self.run).unreleased.remove(&ack.packet_id);
                    socket.send(Packet::PubComp(success(ack.packet_id)));
                }
                (Packet::SubAck(ack), Awaited::Granted(qos)) if are_successes(ack.reasons) => {
                    if ack.reasons != [qos.level()] {
                        let detail = format!("a SUBSCRIBE with {qos:?} got {:?}", ack.reasons);
                        self.run.fail(Failure::safety(OPTIONS, detail));
                    }
                    break;
                }
                (Packet::UnsubAck(ack), Awaited::Response) if are_successes(ack.reasons) => break,
                (Packet::PubAck(ack), Awaited::Response) if is_success(ack.reason) => break,
                _ => return Err(ClientError::Closed),
            }
        }
        socket.flush().await?;
        self.subscriber = Some(socket);
        Ok(())
    }

    /// Checks a delivery. Returns its number if it is a marker.
    fn on_publish(&self, publish: &Publish<'_>) -> Result<Option<u64>, ClientError> {
        let (run, name) = (&*self.run, publish.topic);
        let unknown = || ClientError::Malformed(format!("{NAME} got an unknown message on {name}"));
        if name == MARKER_NAME {
            let marker = String::from_utf8_lossy(publish.payload).parse();
            return marker.map(Some).map_err(|_| unknown());
        }
        let mut ids = publish.properties.into_iter().filter_map(|it| match it {
            Property::SubscriptionIdentifier(id) => Some(id),
            _ => None,
        });
        let delivery = Delivery {
            form: Form {
                qos: publish.qos,
                retain: publish.retain,
                id: ids.next(),
            },
            dup: publish.dup,
            packet_id: publish.packet_id,
        };
        run.log(NAME, format!("receives {name}: {delivery}"));
        if let Some(id) = ids.next() {
            let detail = format!("{name} arrived with the second subscription identifier {id}");
            run.fail(Failure::safety(OPTIONS, detail));
        }
        if name == RETAINED_NAME {
            self.report(model_of(run).on_retained(run, delivery));
        } else {
            let number = name.rsplit('/').next().and_then(|it| it.parse().ok());
            self.report(model_of(run).on_message(run, number.ok_or_else(unknown)?, delivery));
        }
        Ok(None)
    }

    fn report(&self, checked: Result<(), Failure>) {
        checked.unwrap_or_else(|failure| self.run.fail(failure));
    }
}

fn is_success(reason: ReasonCode) -> bool {
    are_successes(&[reason.0])
}

fn are_successes(reasons: &[u8]) -> bool {
    reasons
        .iter()
        .all(|it| *it < ReasonCode::UNSPECIFIED_ERROR.0)
}
