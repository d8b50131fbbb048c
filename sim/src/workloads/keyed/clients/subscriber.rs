//! An MQTT subscriber to the records that the keyed workload writes to `mqtt.messages`.

use std::rc::Rc;
use std::time::Duration;

use highwater_protocol_mqtt::{Packet, Publish};
use highwater_sim_runtime::stream;
use highwater_testbed::ClientError;
use highwater_timeline::Subject;

use super::below;
use crate::client::mqtt::MqttSocket;
use crate::exec;
use crate::history::{Failure, MQTT_TOPIC};
use crate::plan::up_to;
use crate::run::{Phase, Run};
use crate::workloads::keyed::history::Subscription;

/// The time without any packet after which the subscriber sends a PINGREQ, and after twice which it
/// reconnects.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// Connects to one broker after the other until the run ends.
pub(super) async fn run(run: Rc<Run>, name: String) {
    let mut rng = stream(run.plan.seed, &name);
    while run.phase.get() != Phase::Done {
        let node = 1 + below(&mut rng, run.plan.brokers.into());
        let mut subscription = None;
        if let Err(error) = subscribe(&run, &name, node, &mut subscription).await {
            run.log_error(&name, &error);
        }
        if let Some(index) = subscription {
            run.history.borrow_mut().keyed_mut().subscriptions[index].is_open = false;
        }
        exec::sleep(up_to(&mut rng, Duration::from_millis(500))).await;
    }
}

/// Runs one connection to broker `node`. Sets `subscription` to its index in the history.
async fn subscribe(
    run: &Run,
    name: &str,
    node: u64,
    subscription: &mut Option<usize>,
) -> Result<(), ClientError> {
    let mut socket = MqttSocket::open_subscriber(run, node as u8, name, "#").await?;
    socket.timeout = PING_INTERVAL;
    while run.phase.get() != Phase::Done {
        match socket.receive().await?.decode()? {
            Packet::SubAck(ack) if ack.reasons != [0] => return Err(ClientError::Closed),
            Packet::SubAck(_) => {
                run.log(name, format!("subscribed at broker {node}"));
                let mut history = run.history.borrow_mut();
                let all = &mut history.keyed_mut().subscriptions;
                *subscription = Some(all.len());
                all.push(Subscription {
                    since: exec::now(),
                    is_open: true,
                    records: Vec::new(),
                });
            }
            Packet::Publish(publish) => {
                let early = || ClientError::Malformed("PUBLISH before SUBACK".to_owned());
                let received = receive(run, subscription.ok_or_else(early)?, &publish);
                received.unwrap_or_else(|failure| run.fail(failure));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Checks a message and adds it to the history.
fn receive(run: &Run, subscription: usize, publish: &Publish<'_>) -> Result<(), Failure> {
    let mut history = run.history.borrow_mut();
    let history = history.keyed_mut();
    let payload = String::from_utf8_lossy(publish.payload);
    let index = payload.split(':').next().and_then(|id| id.parse().ok());
    let index = index.filter(|index: &usize| {
        history.records.get(*index).is_some_and(|record| {
            record.partition.topic == MQTT_TOPIC
                && record.key == publish.topic
                && record.value.as_deref() == Some(publish.payload)
        })
    });
    let Some(index) = index else {
        let property = "integrity: a record is read back exactly as it was produced";
        return Err(Failure::safety(
            property,
            format!(
                "no producer wrote the message that arrived on {}",
                publish.topic
            ),
        )
        .about(Subject::default().value(publish.payload)));
    };
    if !history.may_be_committed(index) {
        let property =
            "MQTT isolation: subscribers get no record of an open or aborted transaction";
        return Err(Failure::safety(
            property,
            format!("a subscriber got {}", history.describe(index)),
        )
        .about(history.subject(index)));
    }
    if history.records[index].transaction.is_some() {
        run.marks.add("workload.mqtt-transactional-received");
    }
    history.subscriptions[subscription].records.push(index);
    Ok(())
}
