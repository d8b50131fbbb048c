//! Runs brokers on real sockets and files, inside any program.
//!
//! | type | runs |
//! |---|---|
//! | [`Node`] | one broker, on threads of its own; blocking calls |
//! | [`Startup`], [`Instance`] | one broker, in the caller's event loop ([`on_event_loop`]) |
//! | [`LocalCluster`] | several brokers, which can be killed and restarted |
//!
//! This crate installs no signal handler, panic hook or `tracing` subscriber, changes no resource
//! limit, and prints nothing. A panic on one of its threads is a broken invariant, after which the
//! program should abort.

#![forbid(unsafe_code)]

mod certificates;
mod config;
mod data_dir;
mod dialer;
mod error;
mod host;
mod http;
mod info;
mod instance;
mod jwks;
mod link_tokens;
mod listeners;
mod local_broker;
mod local_cluster;
mod login_hook;
mod members;
mod metrics;
mod node;
mod ports;
mod reload;
mod retention_settings;
mod secured;
mod serve;
mod start_error;
mod startup;

pub use config::NodeConfig;
pub use data_dir::Directory;
pub use error::{NodeError, NodeErrorKind};
pub use highwater_broker::StartReport;
pub use highwater_metadata::StaticSettings;
pub use highwater_metadata::settings::Protocol;
pub use info::{AccessInfo, ClusterInfo, NodeInfo};
pub use instance::Instance;
pub use listeners::{Bound, BoundListener, MQTT_PORT};
pub use local_cluster::{LocalCluster, LocalClusterEvent};
pub use node::Node;
pub use reload::ReloadTrigger;
pub use retention_settings::mark_retention;
pub use secured::mark_secured;
pub use startup::{Startup, check_settings, on_event_loop};
