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
//! | 20 | `fuzz` | entry points of the fuzz targets; not in release builds |
//! | 19 | `service::lifecycle` | startup, shutdown |
//! | 19 | `service::security` | logins and authorization, for all front ends |
//! | 18 | `service::audit` | the audit log and its topic |
//! | 18 | `service::dispatch` | collects the handlers of peer requests, and passes requests to them |
//! | 18 | `service::coordinator` | runs the state machines of coordinators on the partitions of internal topics |
//! | 17 | `service::access` | appends and reads for front ends, on whichever broker leads the partition |
//! | 16 | `service::broker` | creates the services, and offers them to front ends |
//! | 15 | `service::read_fault` | whether unreadable records are corrupt or have an unknown format |
//! | 15 | `background::isr_updater` | ISR changes and resignations |
//! | 14 | `background::disk_monitor` | detects and reports a slow or full disk |
//! | 14 | `background::clock_monitor` | sets the broker's clock, and records its steps |
//! | 14 | `background::data_loss` | data loss reports, unclean recovery |
//! | 13 | `background::rebalance` | rebalancing, decommissioning, preferred leaders, growth of replication factors |
//! | 13 | `background::tiering` | uploads, expires and reads the tiered records |
//! | 13 | `background::backup` | takes backups, and deletes the objects that nothing refers to |
//! | 13 | `background::repair` | scrubbing and repair of sealed segments |
//! | 12 | `background::scheduler` | periodic work: rolls, flushes, checkpoints |
//! | 11 | `background::remote` | the object store, and building chunks from a log |
//! | 11 | `background::retention` | deletes segments |
//! | 10 | `control::membership` | bootstrap, registration, heartbeats, controlled shutdown |
//! | 9 | `control::controller_client` | finds the controller and sends requests to it |
//! | 8 | `control::controller` | broker sessions, fencing, voters |
//! | 7 | `control::publisher` | applies committed metadata to local partitions |
//! | 6 | `replicas::replication` | replica fetchers, follower fetch sessions |
//! | 6 | `replicas::key_index` | the offsets of each record key |
//! | 5 | `replicas::logs` | opens, creates, checkpoints and deletes logs |
//! | 5 | `replicas::leadership` | the leadership lease, resigned leader epochs |
//! | 5 | `replicas::jobs` | the runner of all jobs on partitions; the log cleaner and the packer |
//! | 5 | `clients::switched` | a connection that one front end passes to another |
//! | 4 | `clients::connections` | accepts, lists and closes client connections |
//! | 3 | `clients::quotas` | client quotas, connection limits by address |
//! | 2 | `clients::accepted` | the TLS handshake of a client connection |
//! | 2 | `clients::proxy_protocol` | the header with which a load balancer passes on the address of a client |
//! | 2 | `base::known_readers` | the positions of the readers that default limits yield to |
//! | 1 | `base::context` | the handles and snapshots that all services share |
//! | 0 | `base::peer` | connections and calls between brokers |
//! | 0 | `base::frontend` | the interface to the front ends |
//! | 0 | `base::catalog` | the topics and their local replicas |
//! | 0 | `base::record_cache` | recently read batches, for reads of single records |
//! | 0 | `base::peer_clocks` | the wall clocks of the other brokers |
//! | 0 | `base::read_cache` | recent reads from leaders on other brokers, shared by all cores |
//! | 0 | `base::limits` | disk space, the retention budget, request and response memory |
//! | 0 | `base::config` | the startup configuration |
//! | 0 | `base::counters` | what the core counts for metrics |
//! | 0 | `base::usage` | counts of the resources held for clients |

#![forbid(unsafe_code)]

mod background;
mod base;
mod clients;
mod control;
#[cfg(debug_assertions)]
pub mod fuzz;
mod replicas;
mod service;

pub use background::remote::{Activity, RemoteCounters, RemoteError, RemoteStore};
pub use background::tiering::{Loading, Miss, TierRead, Tiers};
pub use base::catalog::{Catalog, HostedPartition, PartitionLookupError, TopicEntry};
pub use base::config::{BrokerConfig, ClusterConfig};
pub use base::counters::{BrokerCounters, CleanerCounters, ListenerCounters};
pub use base::frontend::{Frontend, UnreadRecords};
pub use base::limits::disk_space::DiskSpace;
pub use base::limits::evictor::{Evictor, IdleEntry};
pub use base::limits::link_backlog::LinkBacklog;
pub use base::limits::memory_pool::{MemoryHolder, MemoryPool, Reservation};
pub use base::limits::ownerless_retained::OwnerlessRetained;
pub use base::limits::pending_deletions::{CopyRequest, PendingDeletions};
pub use base::limits::request_memory::{Next, PartialRequest, RequestMemory};
pub use base::limits::response_memory::ResponseMemory;
pub use base::limits::retention_budget::RetentionBudget;
pub use base::peer::{Conflict, ForeignNodes, Occupant, PeerError, Peers, occupant_of};
pub use base::peer_clocks::PeerClocks;
pub use base::record_cache::{RecordBlock, RecordCache};
pub use base::usage::Usage;
pub use clients::accepted::Accepted;
pub use clients::connections::{
    CertificateCheck, ClientConnection, ClientInfo, CloseReason, Connections, Cursor, Revocations,
    StoredLogin,
};
pub use clients::quotas::{
    ClientQuotas, QuotaClient, Rate, StateQuota, Throttle, TokenBucket, WritePriority,
};
pub use clients::switched::{ServeSwitched, Switched};
pub use control::controller::leader_transfer::TransferParticipant;
pub use control::controller::quorum_change::{
    QuorumChangeError, change_quorum, demote_second_voter,
};
pub use control::controller::requests::commit_rejection;
pub use control::controller_client::ControllerCallError;
pub use replicas::key_index::{DIR as KEY_INDEX_DIR, KeyFilter, KeyMatch};
pub use replicas::logs::start_report::{OfflinePartition, RecoveredPartition, StartReport};
pub use service::broker::Broker;
pub use service::lifecycle::start::{KV_DIR, RECOVERY_DONE_FILE, RECOVERY_PENDING_FILE, Startup};
pub use service::lifecycle::start_error::StartError;
pub use service::read_fault::ReadFault;
pub use service::security::{
    Authenticated, HookCounters, HookResponse, Login, LoginFailed, LoginService, Security,
    SecurityCounters, Step,
};
pub use service::{access, audit, coordinator};
