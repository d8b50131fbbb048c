//! Connections between the nodes of a cluster.
//!
//! ```text
//!  Peers -- call, notify --> Wire (queue, open calls) <--> run: frames out, frames in <--> socket
//!  serve <-- accept -- run: frames in --> Service: one task per call, notices in order
//! ```
//! [`Peers`] holds the outbound connections and [`serve`] handles the inbound ones. Both ends first
//! prove that they know the cluster's secret (`handshake`), then exchange frames
//! (`docs/format/peer.md`). A call is a request with a reply; a notice is a one-way message. The
//! calls and notices of one connection start in the order in which they were sent; replies arrive
//! in any order.

mod dial;
mod error;
mod foreign;
mod handshake;
mod home;
mod identity;
mod input;
mod keepalive;
mod link;
mod peers;
mod recovered;
mod relay;
mod run;
mod serve;
#[cfg(test)]
mod tests;
mod wire;

pub use error::PeerError;
pub(crate) use error::{CloseReason, HandshakeError};
pub use foreign::{Conflict, ForeignNodes, Occupant, occupant_of};
pub(crate) use handshake::is_loopback_address;
pub(crate) use highwater_protocol_peer::Caller;
pub(crate) use identity::{ClusterSecret, Identity};
pub(crate) use link::Link;
pub use peers::Peers;
pub(crate) use peers::Probe;
pub(crate) use serve::{Service, serve};
