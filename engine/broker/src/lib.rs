//! The broker: connections in, requests dispatched to handlers, partitions and groups behind them.
//!
//! [`Broker::start`] opens the data folder and recovers it; [`Broker::serve`] runs on every core
//! with a listener of that core; [`Broker::stop`] makes everything durable and marks the folder
//! clean. One file of `handlers/` answers one family of requests; only this crate knows both a
//! protocol and a partition. `error_code` maps the engine's errors to wire codes.

mod arriving;
mod broker;
mod catalog;
mod changes;
mod cluster;
mod config;
mod connections;
mod folders;
mod frontend;
mod missing;
mod news;
mod open;
mod peer;
mod seldom;
mod start;
mod stop;
mod sweeper;
mod topics;
mod unsent;
mod usage;

pub use arriving::{Arrival, Arriving, Next};
pub use broker::Broker;
pub use catalog::{Catalog, PartitionLookupError, Place, TopicEntry};
pub use cluster::AskError;
pub use cluster::ClusterConfig;
pub use config::BrokerConfig;
pub use frontend::{ForwardedResponse, Frontend};
pub use peer::{PeerError, Peers};
pub use seldom::Seldom;
pub use start::{StartError, StartReport, Startup};
pub use unsent::Unsent;
pub use usage::Usage;
