//! One message a second to one subscriber: the load of the benchmark that counts device writes.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_protocol_mqtt::QoS;

use super::client::{
    Client, check_puback, encode_puback, encode_publish, encode_retained, payload,
};
use crate::LoadError;

const TOPIC: &str = "load/sensor";

/// Parameters of the sensor workload.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The MQTT listener.
    pub address: SocketAddr,
    /// The number of messages, and so of seconds.
    pub messages: u64,
    /// Retained QoS 1 to a new stored session, instead of QoS 0 to a clean session.
    pub is_retained: bool,
    /// Bytes of a payload.
    pub payload_bytes: usize,
}

/// Publishes the messages, and waits for the delivery of each.
///
/// # Errors
/// The first failure of a connection.
pub fn run(plan: &Plan) -> Result<(), LoadError> {
    let (mut subscriber, qos) = if plan.is_retained {
        let client = Client::connect_stored(plan.address, "subscriber", false)?;
        (client, QoS::AtLeastOnce)
    } else {
        let client = Client::connect(plan.address, "subscriber")?;
        (client, QoS::AtMostOnce)
    };
    subscriber.subscribe_at(TOPIC, qos)?;
    let mut publisher = Client::connect(plan.address, "sensor")?;
    let (start, mut out) = (Instant::now(), BytesMut::new());
    for number in 0..plan.messages {
        let due = start + Duration::from_secs(number);
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let value = vec![number as u8; plan.payload_bytes];
        if plan.is_retained {
            encode_retained(TOPIC, qos, number, &value, &mut out);
            publisher.send(&out.split())?;
            check_puback(publisher.receive()?, number)?;
            encode_puback(subscriber.receive()?, &mut out)?;
            subscriber.send(&out.split())?;
        } else {
            encode_publish(TOPIC, qos, number, &value, &mut out);
            publisher.send(&out.split())?;
            payload(subscriber.receive()?)?;
        }
    }
    Ok(())
}
