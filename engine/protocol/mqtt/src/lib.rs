//! The MQTT packet codec, for versions 3.1, 3.1.1 and 5 and for both directions.
//!
//! The codec does no I/O and keeps no connection state. [`FixedHeader::parse`] finds the end of a
//! packet in a stream, [`Packet::decode`] validates the packet and borrows its fields without
//! allocating, and [`Packet::encode`] appends a packet to a buffer.
//!
//! Section numbers refer to the OASIS standard MQTT 5.0 unless another version is named.

// The tests install an allocator.
#![cfg_attr(not(test), forbid(unsafe_code))]

mod ack;
mod connack;
mod connect;
mod error;
mod header;
mod packet;
mod properties;
mod property;
mod publish;
mod reader;
mod reason;
mod reason_code;
mod suback;
mod subscribe;
#[cfg(test)]
#[path = "../../testing.rs"]
mod testing;
#[cfg(test)]
mod tests;
pub mod topic;
mod types;
mod unsubscribe;
mod write;

// It has no code, but selects the features of the dependencies.
use highwater_features as _;

pub use ack::Ack;
pub use connack::ConnAck;
pub use connect::{Connect, Will};
pub use error::DecodeError;
pub use header::{FixedHeader, PACKET_BYTES_MAX, PacketType};
pub use packet::Packet;
pub use properties::Properties;
pub use property::Property;
pub use publish::Publish;
pub use reason::Reason;
pub use reason_code::ReasonCode;
pub use suback::SubAck;
pub use subscribe::{RetainHandling, Subscribe, SubscribeFilters, SubscriptionOptions};
pub use types::{QoS, Sender, Version};
pub use unsubscribe::{Unsubscribe, UnsubscribeFilters};
