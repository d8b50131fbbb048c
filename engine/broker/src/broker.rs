//! The broker state that all connections on all cores share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use highwater_log::{BlockCache, DataDir, PageCacheTrust};
use highwater_metadata::Metadata;
use highwater_metadata::settings::BrokerSettings;
use highwater_partition::{Partition, TailBudget};
use highwater_runtime::{Kv, Lock, LogLimiter, Runtime, error};
use highwater_types::TopicId;

use crate::catalog::{Catalog, PartitionLookupError};
use crate::cluster::Cluster;
use crate::counters::BrokerCounters;
use crate::frontend::Frontends;
use crate::limits::disk_space::DiskSpace;
use crate::limits::request_memory::RequestMemory;
use crate::limits::response_memory::ResponseMemory;
use crate::peer::Peers;
use crate::publisher::mismatch_log::MismatchLog;
use crate::publisher::no_effect_log::NoEffectLog;
use crate::quotas::AddressLimits;

/// How many corruption messages are remembered, so that each is logged once.
const LOGGED_CORRUPTIONS_MAX: usize = 1_000;

/// One broker. Shared by all cores.
pub struct Broker {
    pub(crate) runtime: Runtime,
    pub(crate) kv: Option<Kv>,
    pub(crate) data_dir: DataDir,
    pub(crate) metadata: Metadata,
    pub(crate) settings: Lock<Arc<BrokerSettings>>,
    pub(crate) catalog: Lock<Arc<Catalog>>,
    pub(crate) frontends: Frontends,
    pub(crate) cluster: Cluster,
    pub(crate) endpoints: Vec<highwater_types::Endpoint>,
    pub(crate) tails: Arc<TailBudget>,
    pub(crate) blocks: BlockCache,
    pub(crate) response_memory: ResponseMemory,
    pub(crate) request_memory: RequestMemory,
    pub(crate) connections: AtomicUsize,
    pub(crate) counters: BrokerCounters,
    /// Rate limit for the log line about connections rejected at `max.connections`.
    pub(crate) max_connections_log: LogLimiter,
    pub(crate) address_limits: Arc<AddressLimits>,
    /// Rate limit for the log line about topics rejected at a resource limit.
    pub(crate) capacity_log: LogLimiter,
    pub(crate) no_effect_log: NoEffectLog,
    pub(crate) mismatch_log: MismatchLog,
    pub(crate) disk_space: DiskSpace,
    pub(crate) page_cache: Arc<PageCacheTrust>,
    /// Names of topics that were deleted in this run.
    pub(crate) deleted: Lock<BTreeSet<Arc<str>>>,
    /// Corruption messages that have been logged.
    pub(crate) logged_corruptions: Lock<BTreeSet<String>>,
    pub(crate) stopping: AtomicBool,
    /// Whether the scheduler is running its jobs: see [`Broker::await_scheduler_idle`].
    pub(crate) scheduler_busy: AtomicBool,
}

impl Broker {
    /// The broker's runtime: clock, disk, network and tasks.
    pub fn runtime(&self) -> &Runtime {
        &self.runtime
    }

    /// A snapshot of this broker's effective settings.
    pub fn settings(&self) -> Arc<BrokerSettings> {
        Arc::clone(&self.settings.lock())
    }

    /// A snapshot of the topics that this broker serves.
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.lock())
    }

    /// The cluster's metadata, as far as this broker has applied it.
    pub fn metadata(&self) -> &Metadata {
        &self.metadata
    }

    /// Whether this is a single-node broker. That can only change with a restart.
    pub fn is_alone(&self) -> bool {
        self.cluster.is_single_node()
    }

    /// The connections to the other brokers; `None` for a single-node broker.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.cluster.peers.as_ref()
    }

    /// The memory held by partially received requests, over all front ends.
    pub fn request_memory(&self) -> &RequestMemory {
        &self.request_memory
    }

    /// The memory held by responses that clients have not read yet, over all front ends.
    pub fn response_memory(&self) -> &ResponseMemory {
        &self.response_memory
    }

    /// The counters for metrics.
    pub fn counters(&self) -> &BrokerCounters {
        &self.counters
    }

    /// This broker's node id.
    pub fn node_id(&self) -> i32 {
        i32::try_from(self.settings().node_id).expect("a node id is at most i32::MAX")
    }

    /// Whether the broker is stopping.
    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    /// Looks up the local replica of partition `index` of the topic `name`.
    pub fn partition_by_name(
        &self,
        name: &str,
        index: i32,
    ) -> Result<Arc<Partition>, PartitionLookupError> {
        let catalog = self.catalog();
        let topic = catalog
            .named(name)
            .ok_or(PartitionLookupError::UnknownTopicOrPartition)?;
        topic.partition(index)
    }

    /// Looks up the local replica of partition `index` of the topic with id `id`.
    pub fn partition_by_id(
        &self,
        id: TopicId,
        index: i32,
    ) -> Result<Arc<Partition>, PartitionLookupError> {
        let catalog = self.catalog();
        let topic = catalog
            .with_id(id)
            .ok_or(PartitionLookupError::UnknownTopicId)?;
        topic.partition(index)
    }

    /// Whether `topic` is an internal topic, in which the broker keeps its own records.
    pub fn is_internal(&self, topic: &str) -> bool {
        self.catalog()
            .named(topic)
            .is_some_and(|topic| topic.internal)
    }

    /// Whether appends are rejected because free disk space is low.
    pub fn disk_is_full(&self) -> bool {
        self.disk_space.is_low()
    }

    /// The free-space watermarks.
    pub fn disk_space(&self) -> &DiskSpace {
        &self.disk_space
    }

    /// Whether the tail cache is enabled.
    pub fn has_tail_cache(&self) -> bool {
        self.tails.is_enabled()
    }

    /// Logs that stored data is corrupt or unreadable, once however often clients read it.
    pub fn log_corrupt(&self, place: &str, error: &dyn std::error::Error) {
        let what = format!("{place}: {error}");
        let mut reported = self.logged_corruptions.lock();
        if reported.len() >= LOGGED_CORRUPTIONS_MAX {
            reported.clear();
        }
        if reported.insert(what.clone()) {
            let way_out = match self.cluster.is_single_node() {
                true => "Restore the file from a backup, or move consumers past these offsets",
                false => "The segment will be verified and repaired from another replica",
            };
            error!(
                self.runtime,
                "{what}; reads of these records fail, other records are served. {way_out}; run \
                 `highwater log verify` for details"
            );
        }
    }
}
