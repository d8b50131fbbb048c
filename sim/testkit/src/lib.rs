//! An in-memory Kafka and MQTT cluster with fault injection, for testing applications.
//!
//! The brokers are Highwater's production engine on a simulated disk and network, behind real
//! loopback ports. A [`Cluster`] runs in real time, for any client. [`simulate`] runs a cluster
//! and tokio-based clients in virtual time. The guide is `docs/users/testkit.md`.
//!
//! ```
//! use highwater_testkit::{Cluster, Config};
//!
//! let cluster = Cluster::new(Config::default())?;
//! cluster.create_topic("orders")?;
//! // Connect the application to `cluster.addresses().bootstrap`.
//! let killed = cluster.kill("leader:orders/0")?;
//! cluster.start(killed)?;
//! cluster.wait_until_healthy()?;
//! assert_eq!(cluster.partitions("orders")?[0].isr.len(), 3);
//! # Ok::<(), highwater_testkit::Error>(())
//! ```

#![forbid(unsafe_code)]

mod arguments;
mod cluster;
mod config;
mod driver;
mod error;
mod failure_report;
mod gateway;
mod history;
mod json;
mod listeners;
mod matching;
mod node;
mod operations;
mod results;
// Public only for the binary.
#[doc(hidden)]
pub mod run;
mod simulation;
mod traffic;
mod world;

pub use arguments::{Nodes, Requests, Topic};
pub use cluster::Cluster;
pub use config::Config;
pub use error::{Error, Result};
pub use results::{
    Addresses, CommittedOffset, Event, Header, NodeAddresses, Partition, Record, Rule,
};
pub use simulation::{SimulatedCluster, simulate};
