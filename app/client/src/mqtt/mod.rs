//! A small MQTT 5 client, on a blocking socket.
//!
//! Every connection starts a new session that ends with it. The client does not reconnect: it
//! could not do so without missing or duplicating messages.

mod connection;
mod error;
mod publisher;

pub use connection::Connection;
pub use error::{Cause, MqttError};
pub use publisher::{Publisher, packet_id, publish_packet};
