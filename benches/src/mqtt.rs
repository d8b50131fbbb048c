//! Workloads for any MQTT broker. All clients use MQTT 3.1.1, with a clean session except in
//! [`sessions`], in [`sensor`] and for the subscribers of [`publish`].

mod client;
mod e2e;
mod fan_out;
mod idle;
mod poll;
mod publish;
mod sensor;
mod sessions;

use std::net::SocketAddr;

use clap::{Args, Subcommand};

use crate::client::resolve;
use crate::{LoadError, Report};

#[derive(Args, Debug)]
pub struct MqttArguments {
    /// Address of the MQTT listener
    #[arg(long, global = true, default_value = "127.0.0.1:1883")]
    #[arg(value_name = "HOST:PORT")]
    mqtt: String,
    /// Payload size in bytes
    #[arg(long, global = true, default_value_t = 100)]
    payload_bytes: usize,
    #[command(subcommand)]
    load: MqttLoad,
}

#[derive(Debug, Subcommand)]
enum MqttLoad {
    /// Publish at QoS 0 to many subscribers and count the deliveries
    FanOut(fan_out::FanOutArguments),
    /// Publish at QoS 1 from many clients and count the acknowledgements or the deliveries
    Publish(publish::PublishArguments),
    /// Measure the memory of idle connections in a newly started broker
    Idle(idle::IdleArguments),
    /// Measure open-loop latency between MQTT and Kafka clients
    E2e(e2e::E2eArguments),
    /// Create offline sessions in an empty broker and publish their backlog
    Store(sessions::SessionArguments),
    /// Resume the sessions of `store`, given the same arguments, and count their messages
    Resume(sessions::SessionArguments),
    /// Publish one message a second to one subscriber
    Sensor(sensor::SensorArguments),
}

/// The arguments that all MQTT workloads share.
#[derive(Clone, Copy)]
pub struct Common {
    address: SocketAddr,
    payload_bytes: usize,
}

pub fn run(arguments: &MqttArguments) -> Result<Report, LoadError> {
    let common = Common {
        address: resolve(&arguments.mqtt)?,
        payload_bytes: arguments.payload_bytes,
    };
    match &arguments.load {
        MqttLoad::FanOut(load) => fan_out::run(load, common),
        MqttLoad::Publish(load) => publish::run(load, common),
        MqttLoad::Idle(load) => idle::run(load, common),
        MqttLoad::E2e(load) => e2e::run(load, common),
        MqttLoad::Store(load) => sessions::store(load, common),
        MqttLoad::Resume(load) => sessions::resume(load, common),
        MqttLoad::Sensor(load) => sensor::run(load, common),
    }
}
