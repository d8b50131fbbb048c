//! A Kafka client.
//!
//! [`session`] and [`Cluster`] hold the protocol logic, without I/O. [`Client`] and [`Connection`]
//! run it on the runtime's traits, and the command line's client runs it on blocking sockets.
//!
//! Whatever a broker sends is untrusted. [`Connection`] decodes only responses that the guard of
//! `highwater-protocol-kafka` has validated, within the limits of the memory account.

#![forbid(unsafe_code)]

mod client;
mod cluster;
mod connection;
mod dialer;
mod error;
mod search;
pub mod session;
#[cfg(test)]
mod tests;

pub use client::{Client, ClientOptions};
pub use cluster::{Cluster, METADATA_MAX, Partition, Topic, broker_address, metadata_request};
pub use connection::Connection;
pub use dialer::{Dialer, TokenError};
pub use error::ClientError;
