//! Small blocking Kafka and MQTT clients, for the command line, the console, the load generator and
//! tests.

#![forbid(unsafe_code)]

pub mod admin;
pub mod kafka;
pub mod load;
pub mod login;
pub mod mqtt;
pub mod properties;
pub mod units;
