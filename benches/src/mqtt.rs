//! Workloads for any MQTT broker. All clients use MQTT 3.1.1, with a clean session except in
//! [`sessions`] and [`sensor`].

pub mod client;
pub mod e2e;
pub mod fan_out;
pub mod idle;
pub mod poll;
pub mod publish;
pub mod sensor;
pub mod sessions;
