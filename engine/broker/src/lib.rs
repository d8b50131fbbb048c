//! The protocol-neutral core of a broker: it knows partitions and the cluster, and no client
//! protocol.
//!
//! [`Broker::open`] and [`Startup::run`] recover the data directory and join the cluster. Front
//! ends serve clients on top of the core, which calls them through [`Frontend`]. [`Broker::stop`]
//! makes everything durable and writes the clean-shutdown marker.
//!
//! The modules form layers. A module may use only modules of lower layers; `ci/arrows` reads this
//! table and checks that.
//!
//! | layer | module | responsibility |
//! |---|---|---|
//! | 14 | `fuzz` | entry points of the fuzz targets; not in release builds |
//! | 13 | `lifecycle` | startup, shutdown |
//! | 13 | `security` | logins and authorization, for all front ends |
//! | 12 | `audit` | the audit log and its topic |
//! | 12 | `dispatch` | collects the handlers of peer requests, and passes requests to them |
//! | 12 | `coordinator` | runs the state machines of coordinators on the partitions of internal topics |
//! | 11 | `access` | appends and reads for front ends, on whichever broker leads the partition |
//! | 10 | `broker` | creates the services, and offers them to front ends |
//! | 9 | `isr_updater` | ISR changes and resignations |
//! | 8 | `recovery` | data loss reports, unclean recovery |
//! | 7 | `rebalance` | rebalancing, decommissioning, preferred leaders, growth of replication factors |
//! | 7 | `tiering` | uploads, expires and reads the tiered records |
//! | 7 | `backup` | takes backups, and deletes the objects that nothing refers to |
//! | 7 | `repair` | scrubbing and repair of sealed segments |
//! | 7 | `membership` | bootstrap, registration, heartbeats, controlled shutdown |
//! | 6 | `controller_client` | finds the controller and sends requests to it |
//! | 5 | `controller` | broker sessions, fencing, voters |
//! | 5 | `scheduler` | periodic work: retention, flush, checkpoints |
//! | 4 | `remote` | the object store, and building chunks from a log |
//! | 4 | `trimmer` | enforces the retention budget |
//! | 4 | `publisher` | applies committed metadata to local partitions |
//! | 3 | `replication` | replica fetchers, follower fetch sessions |
//! | 3 | `key_index` | the offsets of each record key |
//! | 3 | `connections` | accepts, lists and closes client connections |
//! | 2 | `logs` | opens, creates, checkpoints and deletes logs |
//! | 2 | `leadership` | the leadership lease, resigned leader epochs |
//! | 2 | `jobs` | the log cleaner and the packer, and their runner |
//! | 2 | `quotas` | client quotas, connection limits by address |
//! | 1 | `context` | the handles and snapshots that all services share |
//! | 0 | `peer` | connections and calls between brokers |
//! | 0 | `frontend` | the interface to the front ends |
//! | 0 | `catalog` | the topics and their local replicas |
//! | 0 | `record_cache` | recently read batches, for reads of single records |
//! | 0 | `read_cache` | recent reads from leaders on other brokers, shared by all cores |
//! | 0 | `limits` | disk space, the retention budget, request and response memory |
//! | 0 | `accepted` | the TLS handshake of a client connection |
//! | 0 | `proxy_protocol` | the header with which a load balancer passes on the address of a client |
//! | 0 | `config` | the startup configuration |
//! | 0 | `counters` | what the core counts for metrics |
//! | 0 | `usage` | counts of the resources held for clients |

#![forbid(unsafe_code)]

mod accepted;
pub mod access;
pub mod audit;
mod backup;
mod broker;
mod catalog;
mod config;
mod connections;
mod context;
mod controller;
mod controller_client;
pub mod coordinator;
mod counters;
mod dispatch;
mod frontend;
#[cfg(debug_assertions)]
pub mod fuzz;
mod isr_updater;
mod jobs;
mod key_index;
mod leadership;
mod lifecycle;
mod limits;
mod logs;
mod membership;
mod peer;
mod proxy_protocol;
mod publisher;
mod quotas;
mod read_cache;
mod rebalance;
mod record_cache;
mod recovery;
mod remote;
mod repair;
mod replication;
mod scheduler;
mod security;
mod tiering;
mod trimmer;
mod usage;

pub use accepted::Accepted;
pub use broker::Broker;
pub use catalog::{Catalog, HostedPartition, PartitionLookupError, TopicEntry};
pub use config::{BrokerConfig, ClusterConfig};
pub use connections::{ClientConnection, ClientInfo, CloseReason, Connections, Cursor};
pub use controller::quorum_change::{QuorumChangeError, change_quorum, demote_second_voter};
pub use controller_client::ControllerCallError;
pub use counters::{BrokerCounters, CleanerCounters, ListenerCounters};
pub use frontend::Frontend;
pub use key_index::{DIR as KEY_INDEX_DIR, KeyFilter, KeyMatch};
pub use lifecycle::start::{KV_DIR, RECOVERY_DONE_FILE, RECOVERY_PENDING_FILE, Startup};
pub use lifecycle::start_error::StartError;
pub use limits::disk_space::DiskSpace;
pub use limits::memory_pool::{MemoryHolder, MemoryPool, Reservation};
pub use limits::ownerless_retained::OwnerlessRetained;
pub use limits::request_memory::{Next, PartialRequest, RequestMemory};
pub use limits::response_memory::ResponseMemory;
pub use limits::retention_budget::RetentionBudget;
pub use logs::start_report::StartReport;
pub use peer::{PeerError, Peers};
pub use quotas::{ClientQuotas, QuotaClient, Throttle};
pub use record_cache::{RecordBlock, RecordCache};
pub use remote::{Activity, RemoteCounters, RemoteError, RemoteStore};
pub use security::{Authenticated, Login, LoginFailed, Security, SecurityCounters, Step};
pub use tiering::{Loading, Miss, TierRead, Tiers};
pub use usage::Usage;
