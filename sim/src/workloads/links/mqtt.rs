//! An MQTT publisher at the source of a link, and subscribers of a mirrored `mqtt.messages`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{Packet, Properties, Property, Publish, QoS, ReasonCode, Version};
use highwater_sim_runtime::{SimRng, chance};
use highwater_testbed::ClientError;

use super::pair::{Pair, persist, rng_of};
use super::steps;
use super::topics::{consume, partition_count};
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::client::retry::retry;
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::history::{Failure, MQTT_TOPIC_NAME};
use crate::plan::{pick, up_to};
use crate::run::Run;

const NAME: &str = "publisher";

/// After this long without a packet, a subscriber has everything.
const SILENCE: Duration = Duration::from_secs(1);

const PROPERTY: &str = "mirrored MQTT messages: subscribers get them, and the retained ones";

/// The publisher may replace the first of them.
const OLD_NAMES: [&str; 3] = ["sensors/0", "sensors/old/a", "sensors/old/b"];
const OLD_PAYLOAD: &str = "old";

/// The payloads of each topic name, in order.
type Messages = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

/// Publishes at QoS 1. It ends with an acknowledged message, so no earlier connection is left.
pub(super) async fn publish(pair: Pair) -> Result<(), Failure> {
    let rng = &mut rng_of(pair.source(), NAME);
    persist(pair.source(), NAME, async || {
        let mut socket = connect(pair.source(), rng).await?;
        loop {
            publish_one(&pair, &mut socket, rng).await?;
            if !pair.is_active() {
                return Ok(());
            }
            exec::sleep(up_to(rng, pair.plan.pause_max)).await;
        }
    })
    .await
}

/// Publishes the [`OLD_NAMES`] as retained messages, and deletes their records, if the plan says so.
pub(super) async fn publish_old(pair: &Pair) -> Result<(), Failure> {
    let (source, old) = (&pair.other, old_messages(pair));
    if old.is_empty() {
        return Ok(());
    }
    let rng = &mut rng_of(source, "old-publisher");
    persist(source, NAME, async || {
        let mut socket = connect(source, rng).await?;
        for topic in OLD_NAMES {
            send(&mut socket, topic, true, OLD_PAYLOAD, &[]).await?;
        }
        Ok(())
    })
    .await?;
    subscribe(source, "sensors/#", &old).await?;
    for index in 0..partition_count(source, MQTT_TOPIC_NAME) {
        steps::delete_records(source, (MQTT_TOPIC_NAME, index)).await?;
    }
    Ok(())
}

fn old_messages(pair: &Pair) -> Messages {
    let names = OLD_NAMES.into_iter();
    let names = names.filter(|_| pair.plan.has_old_retained(pair.here.plan.seed));
    Messages::from_iter(names.map(|name| (name.into(), vec![OLD_PAYLOAD.into()])))
}

async fn connect(run: &Run, rng: &mut SimRng) -> Result<MqttSocket, ClientError> {
    let node = pick(rng, 1, run.plan.brokers.into()) as u8;
    let mut socket = MqttSocket::open(run, node, MQTT_PORT, Version::V5).await?;
    socket.connect(ConnectRequest {
        client_id: NAME,
        ..ConnectRequest::default()
    });
    match socket.receive().await?.decode()? {
        Packet::ConnAck(ack) if ack.reason == ReasonCode::SUCCESS => Ok(socket),
        _ => Err(ClientError::Closed),
    }
}

async fn publish_one(
    pair: &Pair,
    socket: &mut MqttSocket,
    rng: &mut SimRng,
) -> Result<(), ClientError> {
    let count = &pair.state().value_count;
    count.update(|count| count + 1);
    let mut properties = BytesMut::new();
    if chance(rng, 500) {
        Property::UserProperty("unit", "kelvin").encode(&mut properties);
        Property::ContentType("text/plain").encode(&mut properties);
    }
    let (retain, topic) = (chance(rng, 300), format!("sensors/{}", pick(rng, 0, 4)));
    send(
        socket,
        &topic,
        retain,
        &count.get().to_string(),
        &properties,
    )
    .await
}

async fn send(
    socket: &mut MqttSocket,
    topic: &str,
    retain: bool,
    payload: &str,
    properties: &[u8],
) -> Result<(), ClientError> {
    socket.send(Packet::Publish(Publish {
        dup: false,
        qos: QoS::AtLeastOnce,
        retain,
        topic,
        packet_id: 1,
        properties: Properties::from_encoded(properties),
        payload: payload.as_bytes(),
    }));
    match socket.receive().await?.decode()? {
        Packet::PubAck(ack) if ack.reason.0 < 0x80 => Ok(()),
        _ => Err(ClientError::Closed),
    }
}

/// Checks a replay and the retained messages in the mirror and, unless it is promoted, a live subscriber.
pub(super) async fn check_subscribers(pair: &Pair) -> Result<(), Failure> {
    let (mut all, mut retained) = (Messages::new(), old_messages(pair));
    for index in 0..partition_count(&pair.other, MQTT_TOPIC_NAME) {
        for record in consume(&pair.other, (MQTT_TOPIC_NAME, index))
            .await?
            .records
        {
            let [topic, payload] =
                [record.key, record.value].map(|bytes| bytes.unwrap_or_default().to_vec());
            if record.headers.iter().any(|(name, _)| name == "mqtt.retain") {
                retained.insert(topic.clone(), vec![payload.clone()]);
            }
            all.entry(topic).or_default().push(payload);
        }
    }
    subscribe(&pair.here, "$replay/earliest/sensors/#", &all).await?;
    let mut subscriber = subscribe(&pair.here, "sensors/#", &retained).await?;
    if !retained.is_empty() {
        pair.mark("workload.link-retained-mirrored");
    }
    if pair.state().is_promoted.get() {
        return Ok(());
    }
    publish(pair.clone()).await?;
    match subscriber
        .receive_until(exec::now() + Duration::from_secs(20))
        .await
    {
        Ok(Some(frame)) if matches!(frame.decode(), Ok(Packet::Publish(_))) => Ok(()),
        _ => Err(Failure::liveness(
            PROPERTY,
            "a subscriber did not get a new message".to_owned(),
        )),
    }
}

/// Subscribes to `filter`, again until exactly `expected` arrives: the retained messages follow the log
/// with a delay.
async fn subscribe(run: &Run, filter: &str, expected: &Messages) -> Result<MqttSocket, Failure> {
    retry(run, Duration::from_secs(20), async || {
        let failed = |what| Failure::liveness(PROPERTY, format!("a subscriber of {filter} {what}"));
        let (socket, received) = receive_all(run, filter)
            .await
            .map_err(|error| failed(format!("failed: {error}")))?;
        let mut topics = expected.keys().chain(received.keys());
        let Some(topic) = topics.find(|topic| expected.get(*topic) != received.get(*topic)) else {
            return Ok(socket);
        };
        let [got, due] = [&received, expected].map(|all| {
            all.get(topic)
                .map_or(Vec::new(), |payloads| payloads.join(&b' '))
        });
        let [topic, got, due] = [topic, &got, &due].map(|bytes| bytes.escape_ascii());
        Err(failed(format!("got [{got}] on {topic} instead of [{due}]")))
    })
    .await
}

async fn receive_all(run: &Run, filter: &str) -> Result<(MqttSocket, Messages), ClientError> {
    let mut socket = MqttSocket::open_subscriber(run, 1, "", filter).await?;
    let mut received = Messages::new();
    while let Some(frame) = socket.receive_until(exec::now() + SILENCE).await? {
        if let Packet::Publish(publish) = frame.decode()? {
            received
                .entry(publish.topic.into())
                .or_default()
                .push(publish.payload.to_vec());
        }
    }
    Ok((socket, received))
}
