//! Connections between the nodes of a cluster.
//!
//! ```text
//!  Peers -- call, notify --> Wire (queue, open calls) <--> run: frames out, frames in <--> socket
//!  serve <-- accept -- run: frames in --> Service: a task a call, notices in order
//! ```
//! [`Peers`] holds the connections to other nodes, [`serve`] answers theirs. Both ends first prove
//! that they know the cluster's secret (`handshake`), then they exchange frames
//! (`docs/format/peer.md`). Calls and notices of one connection start in the order in which they
//! were sent; replies come in any order.

mod dial;
pub(crate) mod dispatch;
mod error;
mod handshake;
mod home;
mod identity;
mod input;
mod keepalive;
mod link;
mod peers;
mod run;
mod serve;
#[cfg(test)]
mod tests;
mod wire;

pub use error::PeerError;
pub(crate) use error::{Ended, Refusal};
pub(crate) use handshake::is_loopback_address;
pub(crate) use identity::{Identity, Secret};
pub(crate) use link::Link;
pub use peers::Peers;
pub(crate) use peers::Probe;
pub(crate) use serve::{Caller, Service, serve};
