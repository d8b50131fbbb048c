//! The broker: connections in, requests dispatched to handlers, partitions and groups behind them.
//!
//! [`Broker::start`] opens the data folder and recovers it; [`Broker::serve`] runs on every core
//! with a listener of that core; [`Broker::stop`] makes everything durable and marks the folder
//! clean. One file of `handlers/` answers one family of requests; only this crate knows both a
//! protocol and a partition. `error_code` maps the engine's errors to wire codes.

mod arriving;
mod broker;
mod buffers;
mod catalog;
mod changes;
mod cluster;
mod config;
mod connection;
mod context;
mod dispatch;
mod error_code;
mod folders;
mod groups;
mod handlers;
mod hints;
mod missing;
mod news;
mod open;
mod peer;
mod postponed;
mod scratch;
mod seldom;
mod session;
mod start;
mod stop;
mod sweeper;
mod topics;
mod unsent;
mod usage;

pub use broker::Broker;
pub use catalog::{Catalog, Place, TopicEntry};
pub use cluster::ClusterConfig;
pub use config::BrokerConfig;
pub use start::{StartError, StartReport};
pub use usage::Usage;
