//! The protocol-neutral core of a broker: it knows partitions and the cluster, and no client
//! protocol.
//!
//! [`Broker::open`] and [`Startup::run`] recover the data directory and join the cluster. Front
//! ends serve clients on top of the core, which calls them through [`Frontend`]. [`Broker::stop`]
//! makes everything durable and writes the clean-shutdown marker.
//!
//! | module | responsibility |
//! |---|---|
//! | `lifecycle` | startup, opening logs, shutdown |
//! | `access` | appends and reads for front ends, on whichever broker leads the partition |
//! | `coordinator` | runs the state machines of coordinators on the partitions of internal topics |
//! | `publisher` | applies committed metadata to local partitions |
//! | `membership` | bootstrap, registration, heartbeats, the leadership lease |
//! | `replication` | replica fetcher, follower fetch, ISR changes |
//! | `recovery` | data loss reports, unclean recovery |
//! | `repair` | scrubbing and repair of sealed segments |
//! | `cleaner` | log compaction |
//! | `controller` | broker sessions, fencing, voters, leader balance |
//! | `peer` | connections and calls between brokers |
//! | `security` | logins and authorization, for all front ends |
//! | `limits` | connections, request and response memory, log rate |
//! | `quotas` | client quotas, connection limits by address |
//! | `counters` | what the core counts for metrics |
//! | `scheduler` | periodic work: retention, flush, checkpoints |

mod accepted;
pub mod access;
mod broker;
mod catalog;
mod cleaner;
mod cluster;
mod config;
mod controller;
pub mod coordinator;
mod counters;
mod frontend;
mod lifecycle;
mod limits;
mod membership;
mod packer;
mod peer;
mod publisher;
mod quotas;
mod recovery;
mod repair;
mod replication;
mod scheduler;
mod security;
mod usage;

pub use accepted::Accepted;
pub use broker::Broker;
pub use catalog::{Catalog, HostedPartition, PartitionLookupError, TopicEntry};
pub use cluster::ClusterConfig;
pub use config::BrokerConfig;
pub use counters::{BrokerCounters, CleanerCounters, ListenerCounters};
pub use frontend::{Frontend, PeerResponse};
pub use lifecycle::start::{KV_DIR, StartError, StartReport, Startup};
pub use limits::disk_space::DiskSpace;
pub use limits::request_memory::{Next, PartialRequest, RequestMemory};
pub use limits::response_memory::ResponseMemory;
pub use membership::registration::ControllerCallError;
pub use peer::{PeerError, Peers};
pub use quotas::{ClientQuotas, QuotaClient, Throttle};
pub use security::{Authenticated, Login, LoginFailed, Security, SecurityCounters, Step};
pub use usage::Usage;
