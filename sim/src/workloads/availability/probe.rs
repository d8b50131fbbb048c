//! An MQTT client that needs its broker to reach every other one: for its client id, its stored session,
//! and the leaders of all partitions.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_protocol_mqtt::{Ack, Packet, QoS, ReasonCode, Version};

use crate::client::mqtt::{ConnectRequest, MqttSocket};
use crate::cluster::process::MQTT_PORT;
use crate::exec;
use crate::run::Run;

/// The other subscribers' wildcards do not match a name that starts with `$`.
pub(super) const PREFIX: &str = "$available";

/// Enough names to reach each partition.
const MESSAGE_COUNT: u16 = 30;

/// For each step, besides the maximum lag: a follower leaves the ISR of an idle partition only after a
/// write. A connection that the broker opens only now takes 3 s to fail over.
const STEP_TIME_MAX: Duration = Duration::from_secs(8);

/// Publishes through the broker `node`, and receives the messages there. The error says what failed.
pub(super) async fn publish_and_receive(run: &Run, node: u8) -> Result<(), String> {
    let opened = MqttSocket::open(run, node, MQTT_PORT, Version::V311).await;
    let mut socket = opened.map_err(|error| format!("cannot connect: {error}"))?;
    let client_id = format!("probe-{node}-{}", exec::now().as_millis());
    socket.connect(ConnectRequest {
        client_id: &client_id,
        resumes: true,
        ..ConnectRequest::default()
    });
    receive_until(
        run,
        &mut socket,
        "got no CONNACK",
        |packet| matches!(packet, Packet::ConnAck(ack) if ack.reason == ReasonCode::SUCCESS),
    )
    .await?;
    socket.subscribe(1, &format!("{PREFIX}/{client_id}/#"), QoS::AtLeastOnce);
    receive_until(
        run,
        &mut socket,
        "got no SUBACK",
        |packet| matches!(packet, Packet::SubAck(ack) if ack.reasons == [1]),
    )
    .await?;
    for id in 1..=MESSAGE_COUNT {
        socket.publish(
            id,
            &format!("{PREFIX}/{client_id}/{id}"),
            QoS::AtLeastOnce,
            false,
            "x",
        );
    }
    let (mut acknowledged, mut received) = (0, BTreeSet::new());
    receive_until(run, &mut socket, "lacks a PUBACK or a message", |packet| {
        match packet {
            Packet::PubAck(_) => acknowledged += 1,
            Packet::Publish(publish) => _ = received.insert(publish.topic.to_owned()),
            _ => {}
        }
        acknowledged == MESSAGE_COUNT && received.len() == usize::from(MESSAGE_COUNT)
    })
    .await
}

/// Acknowledges the messages that arrive until `is_done` holds for a packet.
async fn receive_until(
    run: &Run,
    socket: &mut MqttSocket,
    failure: &str,
    mut is_done: impl FnMut(&Packet<'_>) -> bool,
) -> Result<(), String> {
    let limit = STEP_TIME_MAX + run.plan.timeouts.lag_max;
    let deadline = exec::now() + limit;
    let failed = |error| format!("{failure}: {error}");
    while let Some(frame) = socket.receive_until(deadline).await.map_err(failed)? {
        let packet = frame.decode().map_err(failed)?;
        if let Packet::Publish(publish) = &packet {
            socket.send(Packet::PubAck(Ack::new(
                publish.packet_id,
                ReasonCode::SUCCESS,
            )));
        }
        if is_done(&packet) {
            return Ok(());
        }
    }
    Err(format!("{failure} after {limit:?}"))
}
