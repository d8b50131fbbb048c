//! The handles and snapshots that every service of a broker uses.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use highwater_log::DataDir;
use highwater_metadata::Metadata;
use highwater_metadata::rebalance::Rebalance;
use highwater_metadata::settings::BrokerSettings;
use highwater_metadata::settings::TierSettings;
use highwater_protocol_peer::{Handlers, Join, PeerRejection, Pending, Request, Response};
use highwater_runtime::task::Semaphore;
use highwater_runtime::{Kv, LimitMonitor, Lock, Runtime};
use highwater_types::{
    BrokerId, ClusterLevel, Endpoint, MemoryKind, TopicId, TopicIdPartition, UnsupportedLevel,
};

use crate::base::catalog::Catalog;
use crate::base::config::BrokerConfig;
use crate::base::counters::BrokerCounters;
use crate::base::frontend::Frontends;
use crate::base::limits::disk_space::DiskSpace;
use crate::base::limits::group_writes::GroupWrites;
use crate::base::limits::link_backlog::SharedLinkBacklog;
use crate::base::limits::ownerless_retained::OwnerlessRetained;
use crate::base::limits::pending_deletions::PendingDeletions;
use crate::base::limits::producer_usage::ProducerUsage;
use crate::base::limits::rejected_topics::RejectedTopics;
use crate::base::limits::request_memory::RequestMemory;
use crate::base::limits::response_memory::ResponseMemory;
use crate::base::limits::retention_budget::RetentionBudget;
use crate::base::peer::{Caller, Peers};
use crate::base::peer_clocks::PeerClocks;
use crate::base::read_cache::ReadCache;

/// The role that a node requests in the metadata quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuorumRole {
    Learner,
    Voter,
}

/// What the services of one broker share. It refers to no service, so there are no reference
/// cycles, and the data directory is released when the last service is dropped.
pub(crate) struct BrokerContext {
    pub(crate) runtime: Runtime,
    /// The index store; `None` if it could not be opened.
    pub(crate) kv: Option<Kv>,
    pub(crate) data_dir: DataDir,
    pub(crate) metadata: Metadata,
    settings: Lock<Arc<BrokerSettings>>,
    catalog: Lock<Arc<Catalog>>,
    throttled_rebalance: Lock<Option<Arc<Rebalance>>>,
    pub(crate) frontends: Frontends,
    /// Set at the beginning of startup, before any request is sent or received.
    pub(crate) handlers: OnceLock<Handlers>,
    /// Direct connections to the other nodes; `None` for a single-node broker.
    pub(crate) peers: Option<Arc<Peers>>,
    /// Connections for the clients' work, which survive the failure of a link; see [`Peers::routed`].
    pub(crate) routed_peers: Option<Arc<Peers>>,
    /// This node's peer address; empty for a single-node broker.
    pub(crate) address: String,
    /// The advertised address of each Kafka listener.
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) read_cache: ReadCache,
    pub(crate) counters: BrokerCounters,
    pub(crate) disk_space: DiskSpace,
    pub(crate) rejected_topics: RejectedTopics,
    pub(crate) budget: RetentionBudget,
    pub(crate) link_backlog: SharedLinkBacklog,
    pub(crate) pending_deletions: PendingDeletions,
    pub(crate) peer_clocks: PeerClocks,
    pub(crate) producer_usage: ProducerUsage,
    pub(crate) request_memory: RequestMemory,
    pub(crate) response_memory: ResponseMemory,
    pub(crate) group_writes: Lock<GroupWrites>,
    /// By internal topic: one scan of its partitions runs at a time.
    pub(crate) key_scans: Lock<BTreeMap<TopicId, Arc<Semaphore>>>,
    pub(crate) ownerless_retained: OwnerlessRetained,
    pub(crate) limit_monitor: LimitMonitor,
    stopping: AtomicBool,
}

impl BrokerContext {
    /// Closes connections with buffers that the memory no longer has room for.
    pub(crate) fn shrink_buffers(&self) {
        self.request_memory.shrink();
        self.response_memory.shrink();
    }

    /// Evicts idle producer state if state is full. Takes the lock of every partition.
    pub(crate) fn evict_producers(&self) {
        self.producer_usage.make_room(
            &self.runtime,
            self.settings().producer_eviction_idle_ms_min,
            self.catalog().partitions(),
        );
    }

    pub(crate) fn new(
        runtime: Runtime,
        config: &BrokerConfig,
        data_dir: DataDir,
        kv: Option<Kv>,
        metadata: Metadata,
        peers: Option<Arc<Peers>>,
        limit_monitor: LimitMonitor,
    ) -> Arc<Self> {
        let address = config.cluster.as_ref().map_or_else(String::new, |cluster| {
            let own = cluster
                .nodes
                .iter()
                .find(|(node, _)| *node == metadata.broker());
            own.map_or(&cluster.internal, |(_, address)| address)
                .clone()
        });
        let initial_node_count = (config.cluster.as_ref()).map_or(1, |cluster| cluster.nodes.len());
        let settings = metadata.broker_settings();
        let (bytes_max, gauge) = limit_monitor.memory().cache(MemoryKind::ReadCache);
        let read_cache = ReadCache::new(bytes_max, gauge);
        Arc::new(Self {
            request_memory: RequestMemory::new(
                &runtime,
                &limit_monitor,
                settings.queued_request_bytes_max,
            ),
            response_memory: ResponseMemory::new(&runtime, &limit_monitor),
            settings: Lock::new(Arc::new(settings)),
            producer_usage: ProducerUsage::new(&limit_monitor),
            group_writes: Lock::new(GroupWrites::new()),
            key_scans: Lock::default(),
            ownerless_retained: OwnerlessRetained::default(),
            peer_clocks: PeerClocks::new(&runtime, &metadata, initial_node_count),
            disk_space: DiskSpace::new(&runtime),
            routed_peers: peers.as_ref().map(|peers| peers.routed(&metadata)),
            limit_monitor,
            runtime,
            kv,
            data_dir,
            metadata,
            catalog: Lock::default(),
            throttled_rebalance: Lock::default(),
            frontends: Frontends::default(),
            handlers: OnceLock::new(),
            peers,
            address,
            endpoints: config.endpoints.clone(),
            read_cache,
            counters: BrokerCounters::default(),
            rejected_topics: RejectedTopics::default(),
            budget: RetentionBudget::default(),
            link_backlog: SharedLinkBacklog::default(),
            pending_deletions: PendingDeletions::default(),
            stopping: AtomicBool::new(false),
        })
    }

    /// A snapshot of this broker's effective settings.
    pub(crate) fn settings(&self) -> Arc<BrokerSettings> {
        Arc::clone(&self.settings.lock())
    }

    /// Replaces the snapshot of the settings with those in the current metadata.
    pub(crate) fn reload_settings(&self) {
        let settings = self.metadata.broker_settings();
        *self.settings.lock() = Arc::new(settings);
    }

    /// The running rebalance if it has a throttle. It is a snapshot, so that replica fetches do not wait
    /// for the lock of the metadata.
    pub(crate) fn throttled_rebalance(&self) -> Option<Arc<Rebalance>> {
        self.throttled_rebalance.lock().clone()
    }

    /// Replaces that snapshot with the rebalance in the current metadata.
    pub(crate) fn reload_throttled_rebalance(&self) {
        let running = self.metadata.state().running_rebalance().cloned();
        *self.throttled_rebalance.lock() =
            running.filter(|rebalance| rebalance.goal.throttle.is_some());
    }

    /// See [`crate::Broker::level`].
    pub(crate) fn level(&self) -> ClusterLevel {
        self.data_dir.level().min(self.metadata.state().level())
    }

    /// The value of `broker.session.timeout.ms`.
    pub(crate) fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.settings().session_timeout_ms)
    }

    /// A snapshot of the topics that this broker serves.
    pub(crate) fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.catalog.lock())
    }

    /// Replaces the catalog with a changed copy.
    pub(crate) fn change_catalog(&self, change: impl FnOnce(&mut Catalog)) {
        // The catalog is copied only while a reader holds the old snapshot.
        change(Arc::make_mut(&mut self.catalog.lock()));
        self.budget.wake();
    }

    /// `None` unless the topic of `key` is tiered.
    pub(crate) fn tier_settings(&self, key: TopicIdPartition) -> Option<TierSettings> {
        self.catalog().with_id(key.topic)?.settings.tiering
    }

    /// Whether this is a single-node broker. It cannot join a cluster without a restart.
    pub(crate) fn is_single_node(&self) -> bool {
        self.peers.is_none()
    }

    /// Whether the background tasks must end. Sequentially consistent, for the handshake with the
    /// scheduler's busy flag.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
    }

    /// Makes the background tasks end.
    pub(crate) fn begin_stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.budget.wake();
    }

    /// The handlers of the peer requests that this broker supports.
    pub(crate) fn handlers(&self) -> &Handlers {
        self.handlers.get().expect("startup has set the handlers")
    }

    /// Handles a request of this node to itself.
    pub(crate) fn call_local<R: Request>(&self, request: R) -> Pending<Response<R>> {
        self.handlers().call(self.local_caller(), request)
    }

    /// Sends `request` to the broker `to`, which may be this one. Another broker that does not respond
    /// within `limit` gives [`PeerRejection::Unavailable`].
    pub(crate) async fn call<R: Request>(
        &self,
        to: BrokerId,
        request: R,
        limit: Duration,
    ) -> Response<R> {
        match self.peers.as_ref().filter(|_| to != self.metadata.broker()) {
            Some(peers) => peers
                .call(to, request, limit)
                .await
                .map_err(PeerRejection::unavailable)?,
            None => self.call_local(request).await,
        }
    }

    /// The [`Caller`] for requests that this node sends to itself.
    pub(crate) fn local_caller(&self) -> Caller {
        Caller {
            node: self.metadata.broker(),
            incarnation: self.runtime.incarnation(),
            connection: 0,
        }
    }

    /// This node's request to join the quorum as a learner, or to become a voter.
    pub(crate) fn join_request(&self, role: QuorumRole) -> Join {
        Join {
            node: self.metadata.broker(),
            address: self.address.clone(),
            voter: role == QuorumRole::Voter,
            levels: self.metadata.supported_levels(),
        }
    }

    /// Signals that the process must end, because the controller has rejected it at `level`.
    pub(crate) fn report_unsupported(&self, level: ClusterLevel) {
        self.runtime.mark("upgrade.rejected-by-controller");
        let supported = self.metadata.supported_levels();
        self.metadata
            .unsupported_level()
            .set(UnsupportedLevel { level, supported });
    }

    /// Whether the caller is the currently registered incarnation of its broker.
    pub(crate) fn is_registered(&self, from: &Caller) -> bool {
        let state = self.metadata.state();
        let current = state.broker(from.node).map(|broker| broker.incarnation);
        current == Some(from.incarnation)
    }

    /// Learns the addresses of other nodes from the metadata, because the configured list lacks
    /// nodes that joined later. If the list has a different address for a node, both are tried:
    /// either may be the newer one.
    pub(crate) fn learn_member_addresses(&self) {
        let Some(peers) = &self.peers else {
            return;
        };
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let others = state.brokers().filter(|broker| broker.id != me);
        for broker in others.filter(|broker| !broker.address.is_empty()) {
            peers.add_address(broker.id, &broker.address);
        }
    }

    /// Whether another replica is in the ISR or ELR. If this replica is the only one, the partition
    /// stays offline until its disk works again.
    pub(crate) fn has_other_eligible_replica(&self, partition: &TopicIdPartition) -> bool {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let known = state.partition_by_id(*partition);
        known.is_some_and(|known| known.isr_and_elr().any(|replica| replica != me))
    }

    /// Whether no data was lost since the previous run, including records acknowledged before an
    /// fsync. If only the process was killed, the page cache still holds the unsynced data.
    pub(crate) fn lost_no_data(&self) -> bool {
        self.data_dir.was_fully_synced() || self.data_dir.same_boot()
    }
}
