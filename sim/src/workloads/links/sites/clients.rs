//! One MQTT publisher in each cluster, and one stored session that collects all messages.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::BytesMut;
use highwater_protocol_mqtt::{
    Ack, Packet, Properties, Property, Publish, QoS, Reason, ReasonCode, Version,
};
use highwater_sim_runtime::chance;
use highwater_testbed::ClientError;

use super::{Site, SitesPlan, State, spawn};
use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::history::Failure;
use crate::plan::{pick, up_to};
use crate::run::{Phase, Run};
use crate::workloads::links::pair::{persist, rng_of};

const PUBLISHER: &str = "publisher";
const SUBSCRIBER: &str = "subscriber";

/// The last level of the commands that expire after two seconds.
pub(super) const BRIEF: &str = "/brief";

/// The last level of the commands that have QoS 0.
const UNACKNOWLEDGED: &str = "/qos0";

/// After this long without a packet, the subscriber has everything.
const SILENCE: Duration = Duration::from_secs(3);

/// The numbers of the messages of each topic name, in order.
pub(super) type Messages = BTreeMap<String, Vec<u64>>;

pub(super) fn start(plan: &SitesPlan, centre: &Rc<Run>) {
    let mut commands = vec!["all/centre".to_owned()];
    for site in Site::all(centre) {
        commands
            .extend(["/0", "/1", BRIEF, UNACKNOWLEDGED].map(|it| format!("cmd/{}{it}", site.user)));
        let (names, forged) = (site.names(), plan.options.acls.then(|| site.forged_name()));
        let client = publish(
            Rc::clone(centre),
            site.run,
            names,
            forged,
            plan.options.pause_max,
        );
        spawn(centre, site.user.name(), client);
    }
    let client = publish(
        Rc::clone(centre),
        Rc::clone(centre),
        commands,
        None,
        plan.options.pause_max,
    );
    spawn(centre, PUBLISHER, client);
}

/// Publishes in `run` until the faults end. It ends with an acknowledged message, so no earlier
/// connection is left.
async fn publish(
    centre: Rc<Run>,
    run: Rc<Run>,
    names: Vec<String>,
    forged: Option<String>,
    pause_max: Duration,
) -> Result<(), Failure> {
    let rng = &mut rng_of(&run, PUBLISHER);
    persist(&run, PUBLISHER, async || {
        let mut socket = connect(&run, PUBLISHER, false).await?;
        while centre.phase.get() == Phase::Faults {
            let name = &names[pick(rng, 0, names.len() as u64 - 1) as usize];
            let name = forged.as_ref().filter(|_| chance(rng, 20)).unwrap_or(name);
            send(&centre, &mut socket, name).await?;
            exec::sleep(up_to(rng, pause_max)).await;
        }
        send(&centre, &mut socket, &names[0]).await
    })
    .await
}

/// Publishes at least one message to each of `names` in `run`.
pub(super) async fn publish_each(centre: &Run, run: &Run, names: &[String]) -> Result<(), Failure> {
    persist(run, PUBLISHER, async || {
        let mut socket = connect(run, PUBLISHER, false).await?;
        for name in names {
            send(centre, &mut socket, name).await?;
        }
        Ok(())
    })
    .await
}

/// Stores a session that subscribes to everything.
pub(super) async fn subscribe(run: &Run) -> Result<(), Failure> {
    persist(run, SUBSCRIBER, async || {
        let mut socket = connect(run, SUBSCRIBER, true).await?;
        socket.subscribe(1, "#", QoS::AtLeastOnce);
        match socket.receive().await?.decode()? {
            Packet::SubAck(_) => {}
            _ => return Err(ClientError::Closed),
        }
        socket.send(Packet::Disconnect(Reason::new(ReasonCode::SUCCESS)));
        socket.flush().await
    })
    .await
}

/// What that session gets. It must be called without faults, because a new connection may repeat messages.
pub(super) async fn receive(run: &Run) -> Result<Messages, Failure> {
    let mut received = Messages::new();
    persist(run, SUBSCRIBER, async || {
        let mut socket = connect(run, SUBSCRIBER, true).await?;
        while let Some(frame) = socket.receive_until(exec::now() + SILENCE).await? {
            if let Packet::Publish(publish) = frame.decode()? {
                let numbers = received.entry(publish.topic.to_owned()).or_default();
                numbers.push(number_of(publish.payload));
                if publish.qos != QoS::AtMostOnce {
                    socket.send(Packet::PubAck(Ack::new(
                        publish.packet_id,
                        ReasonCode::SUCCESS,
                    )));
                }
            }
        }
        Ok(())
    })
    .await?;
    Ok(received)
}

/// 0 if no publisher has sent `payload`.
pub(super) fn number_of(payload: &[u8]) -> u64 {
    String::from_utf8_lossy(payload).parse().unwrap_or(0)
}

async fn connect(run: &Run, client_id: &str, resumes: bool) -> Result<MqttSocket, ClientError> {
    let node = 1 + (exec::now().as_micros() % u128::from(run.plan.brokers)) as u8;
    let mut socket = MqttSocket::open(run, node, MQTT_PORT, Version::V5).await?;
    let mut properties = BytesMut::new();
    Property::SessionExpiryInterval(if resumes { u32::MAX } else { 0 }).encode(&mut properties);
    socket.connect(ConnectRequest {
        client_id,
        resumes,
        properties: &properties,
        ..ConnectRequest::default()
    });
    match socket.receive().await?.decode()? {
        Packet::ConnAck(ack) if ack.reason == ReasonCode::SUCCESS => Ok(socket),
        _ => Err(ClientError::Closed),
    }
}

async fn send(centre: &Run, socket: &mut MqttSocket, topic: &str) -> Result<(), ClientError> {
    let last = &centre.state::<State>().last_number;
    last.update(|number| number + 1);
    let (mut properties, is_acknowledged) = (BytesMut::new(), !topic.ends_with(UNACKNOWLEDGED));
    if topic.ends_with(BRIEF) {
        Property::MessageExpiryInterval(2).encode(&mut properties);
    }
    socket.send(Packet::Publish(Publish {
        dup: false,
        qos: if is_acknowledged {
            QoS::AtLeastOnce
        } else {
            QoS::AtMostOnce
        },
        retain: false,
        topic,
        packet_id: is_acknowledged.into(),
        properties: Properties::from_encoded(&properties),
        payload: last.get().to_string().as_bytes(),
    }));
    if !is_acknowledged {
        return socket.flush().await;
    }
    match socket.receive().await?.decode()? {
        Packet::PubAck(ack) if ack.reason.0 < 0x80 => Ok(()),
        _ => Err(ClientError::Closed),
    }
}
