//! Small blocking Kafka and MQTT clients, for the command line, the load generator and tests.

#![forbid(unsafe_code)]

pub mod histogram;
pub mod kafka;
pub mod login;
pub mod mqtt;
