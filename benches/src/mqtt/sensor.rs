//! A few messages a second to one subscriber: the load of the benchmark that counts device writes.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use highwater_protocol_mqtt::QoS;

use super::Common;
use super::client::{
    Client, check_puback, encode_puback, encode_publish, encode_retained, payload,
};
use crate::{LoadError, Report};

const TOPIC: &str = "load/sensor";

#[derive(clap::Args, Debug)]
pub struct SensorArguments {
    /// Number of messages
    #[arg(long, default_value_t = 60)]
    messages: u64,
    /// Messages a second
    #[arg(long, default_value = "1")]
    rate: NonZeroU32,
    /// Send retained QoS 1 messages to a stored session in an empty broker, instead of QoS 0
    #[arg(long)]
    retained: bool,
}

/// Publishes the messages, and waits for the delivery of each.
///
/// # Errors
/// The first failure of a connection.
pub fn run(load: &SensorArguments, common: Common) -> Result<Report, LoadError> {
    let (mut subscriber, qos) = if load.retained {
        let client = Client::connect_stored(common.address, "subscriber", false)?;
        (client, QoS::AtLeastOnce)
    } else {
        let client = Client::connect(common.address, "subscriber")?;
        (client, QoS::AtMostOnce)
    };
    subscriber.subscribe_at(TOPIC, qos)?;
    let mut publisher = Client::connect(common.address, "sensor")?;
    let (start, mut out) = (Instant::now(), BytesMut::new());
    for number in 0..load.messages {
        let due = start + Duration::from_secs(number) / load.rate.get();
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let value = vec![number as u8; common.payload_bytes];
        if load.retained {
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
    let mut report = Report::new("mqtt sensor");
    report.count("messages", load.messages);
    Ok(report)
}
