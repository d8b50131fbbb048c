//! The broker: its services, and the methods through which front ends use them.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use highwater_metadata::settings::BrokerSettings;
use highwater_metadata::state::CreateTopicError;
use highwater_metadata::{Metadata, NewTopic, PartitionState, Topic, settings};
use highwater_partition::{Partition, ReadySet};
use highwater_protocol_peer::{Request, Response};
use highwater_runtime::task::timeout;
use highwater_runtime::{LimitMonitor, Listener, Lock, Reader, Runtime, Writer, error, interval};
use highwater_types::{BrokerId, ClusterLevel, LeaderEpoch, TopicId, TopicIdPartition, plant};

use crate::background::backup::Backups;
use crate::background::data_loss::report_loss::LossReporter;
use crate::background::isr_updater::IsrUpdater;
use crate::background::rebalance::Rebalancer;
use crate::background::remote::RemoteStore;
use crate::background::repair::Repairer;
use crate::background::scheduler::Scheduler;
use crate::background::tiering::Tiers;
use crate::base::catalog::{Catalog, PartitionLookupError};
use crate::base::context::BrokerContext;
use crate::base::counters::BrokerCounters;
use crate::base::limits::disk_space::DiskSpace;
use crate::base::limits::link_backlog::LinkBacklog;
use crate::base::limits::ownerless_retained::OwnerlessRetained;
use crate::base::limits::pending_deletions::PendingDeletions;
use crate::base::limits::request_memory::RequestMemory;
use crate::base::limits::response_memory::ResponseMemory;
use crate::base::limits::retention_budget::RetentionBudget;
use crate::base::peer::Peers;
use crate::base::usage::Usage;
use crate::clients::accepted::Accepted;
use crate::clients::connections::{ClientConnection, Connections};
use crate::control::controller::Controller;
use crate::control::controller::leader_transfer::TransferParticipant;
use crate::control::controller_client::{ControllerCallError, ControllerClient};
use crate::control::membership::registration::Membership;
use crate::control::publisher::MetadataPublisher;
use crate::replicas::key_index::KeyIndex;
use crate::replicas::leadership::Leadership;
use crate::replicas::logs::LogManager;
use crate::replicas::replication::fetcher::ReplicaFetchers;
use crate::replicas::replication::follower_fetch::FollowerSessions;
use crate::service::read_fault::ReadFault;

/// How many corruption messages are remembered, so that each is logged once.
const LOGGED_CORRUPTIONS_MAX: usize = 1_000;

/// One broker. Shared by all cores.
///
/// Each service refers only to the context and to services listed before it, and none refers to
/// the broker.
pub struct Broker {
    pub(crate) ctx: Arc<BrokerContext>,
    pub(crate) logs: Arc<LogManager>,
    pub(crate) key_index: Arc<KeyIndex>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) fetchers: Arc<ReplicaFetchers>,
    pub(crate) follower_sessions: Arc<FollowerSessions>,
    connections: Arc<Connections>,
    pub(crate) publisher: Arc<MetadataPublisher>,
    pub(crate) controller: Arc<Controller>,
    pub(crate) client: Arc<ControllerClient>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) rebalancer: Arc<Rebalancer>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) repairer: Arc<Repairer>,
    pub(crate) loss_reporter: Arc<LossReporter>,
    pub(crate) isr_updater: Arc<IsrUpdater>,
    pub(crate) scheduler: Arc<Scheduler>,
    /// Corruption messages that have been logged.
    logged_corruptions: Lock<BTreeSet<String>>,
}

impl Broker {
    /// Creates the services. None of their tasks runs yet.
    pub(crate) fn new(ctx: Arc<BrokerContext>, tail_bytes: usize) -> Self {
        let (corruption, isr_changes) = (ReadySet::new(), ReadySet::new());
        let logs = LogManager::new(&ctx, tail_bytes, &corruption);
        let key_index = KeyIndex::new(&ctx);
        let leadership = Leadership::new(&ctx);
        let fetchers = ReplicaFetchers::new(&ctx);
        let follower_sessions = FollowerSessions::new(&ctx, &isr_changes);
        let connections = Connections::new(&ctx);
        let publisher =
            MetadataPublisher::new(&ctx, &logs, &fetchers, &follower_sessions, &connections);
        let controller = Controller::new(&ctx, &publisher, &leadership);
        let client = ControllerClient::new(&ctx, &controller);
        let store = RemoteStore::new(&ctx);
        let repairer = Repairer::new(&ctx, &client, &corruption);
        let loss_reporter = LossReporter::new(&ctx, &client, &publisher, &repairer);
        Self {
            membership: Membership::new(&ctx, &client, &controller, &publisher, &leadership),
            rebalancer: Rebalancer::new(&ctx, &client),
            tiers: Tiers::new(&ctx, &client, &store),
            backups: Backups::new(&ctx, &client, &store),
            isr_updater: IsrUpdater::new(&ctx, &client, &leadership, &loss_reporter, &isr_changes),
            scheduler: Scheduler::new(
                &ctx,
                &logs,
                &key_index,
                &publisher,
                &follower_sessions,
                &connections,
            ),
            connections,
            logged_corruptions: Lock::default(),
            ctx,
            logs,
            key_index,
            leadership,
            fetchers,
            follower_sessions,
            publisher,
            controller,
            client,
            repairer,
            loss_reporter,
        }
    }

    /// The broker's runtime: clock, disk, network and tasks.
    pub fn runtime(&self) -> &Runtime {
        &self.ctx.runtime
    }

    /// A snapshot of this broker's effective settings.
    pub fn settings(&self) -> Arc<BrokerSettings> {
        self.ctx.settings()
    }

    /// A snapshot of the topics that this broker serves.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.ctx.catalog()
    }

    /// The cluster's metadata, as far as this broker has applied it.
    pub fn metadata(&self) -> &Metadata {
        &self.ctx.metadata
    }

    /// Makes each planned change of a leader on this broker wait for `participant`. Call it once.
    pub fn set_transfer_participant(&self, participant: Weak<dyn TransferParticipant>) {
        self.controller.transfers.set_participant(participant);
    }

    /// The cluster level at which this broker may write, send and advertise. It is committed, and
    /// durable in the data directory. Readers and handlers must accept every supported level,
    /// because other brokers may be ahead.
    pub fn level(&self) -> ClusterLevel {
        self.ctx.level()
    }

    /// Whether this is a single-node broker. That can only change with a restart.
    pub fn is_alone(&self) -> bool {
        self.ctx.is_single_node()
    }

    /// The direct connections to the other brokers; `None` for a single-node broker.
    pub fn peers(&self) -> Option<&Arc<Peers>> {
        self.ctx.peers.as_ref()
    }

    /// Like [`Broker::peers`], but a connection passes through the controller if a link has failed.
    pub fn routed_peers(&self) -> Option<&Arc<Peers>> {
        self.ctx.routed_peers.as_ref()
    }

    /// The memory held by partially received requests, over all front ends.
    pub fn request_memory(&self) -> &RequestMemory {
        &self.ctx.request_memory
    }

    /// Closes connections with buffers that the memory no longer has room for.
    pub fn shrink_buffers(&self) {
        self.ctx.shrink_buffers();
    }

    /// The memory held by responses that clients have not read yet, over all front ends.
    pub fn response_memory(&self) -> &ResponseMemory {
        &self.ctx.response_memory
    }

    /// How many producer state entries this broker has evicted since it started.
    pub fn evicted_producer_count(&self) -> u64 {
        self.ctx.producer_usage.evicted_count()
    }

    /// Where to report that a principal was limited to its share of a resource.
    pub fn limit_monitor(&self) -> &LimitMonitor {
        &self.ctx.limit_monitor
    }

    /// The counters for metrics.
    pub fn counters(&self) -> &BrokerCounters {
        &self.ctx.counters
    }

    /// This broker's node id.
    pub fn node_id(&self) -> i32 {
        i32::try_from(self.ctx.settings().node_id).expect("a node id is at most i32::MAX")
    }

    /// Whether the broker is stopping.
    pub fn is_stopping(&self) -> bool {
        self.ctx.is_stopping()
    }

    /// Looks up the local replica of partition `index` of the topic `name`.
    pub fn partition_by_name(
        &self,
        name: &str,
        index: i32,
    ) -> Result<Arc<Partition>, PartitionLookupError> {
        let catalog = self.ctx.catalog();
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
        let catalog = self.ctx.catalog();
        let topic = catalog
            .with_id(id)
            .ok_or(PartitionLookupError::UnknownTopicId)?;
        topic.partition(index)
    }

    /// Whether `topic` is an internal topic, in which the broker keeps its own records.
    pub fn is_internal(&self, topic: &str) -> bool {
        self.ctx
            .catalog()
            .named(topic)
            .is_some_and(|topic| topic.internal)
    }

    /// Whether appends are rejected because free disk space is low.
    pub fn disk_is_full(&self) -> bool {
        self.ctx.disk_space.is_low()
    }

    /// Whether files of deleted partitions or segments could not be removed at the last attempt.
    pub fn has_failed_removals(&self) -> bool {
        self.logs.has_failed_removals() || self.ctx.disk_space.retention().has_failed_removals
    }

    /// The limit on retained messages from Kafka clients.
    pub fn ownerless_retained(&self) -> &OwnerlessRetained {
        &self.ctx.ownerless_retained
    }

    /// The tiered records of the partitions, and the object store.
    pub fn tiers(&self) -> &Tiers {
        &self.tiers
    }

    /// The wall clocks of the other brokers.
    pub fn peer_clocks(&self) -> &crate::PeerClocks {
        &self.ctx.peer_clocks
    }

    /// Which writes the free disk space admits.
    pub fn disk_space(&self) -> &DiskSpace {
        &self.ctx.disk_space
    }

    /// The local records that wait for push links, as of the last round of retention.
    pub fn link_backlog(&self) -> LinkBacklog {
        self.ctx.link_backlog.get()
    }

    /// The deletions that wait for a front end. Wake the [`Broker::retention_budget`] after a change.
    pub fn pending_deletions(&self) -> &PendingDeletions {
        &self.ctx.pending_deletions
    }

    /// The state of the retention budget.
    pub fn retention_budget(&self) -> &RetentionBudget {
        &self.ctx.budget
    }

    /// The metrics of the write-ahead journal.
    pub fn journal_sample(&self) -> highwater_log::JournalSample {
        self.ctx.data_dir.journal().sample()
    }

    /// The buffers for the records of responses.
    pub fn buffer_pool(&self) -> &highwater_runtime::BufferPool {
        &self.logs.buffers
    }

    /// Whether the tail cache is enabled.
    pub fn has_tail_cache(&self) -> bool {
        self.logs.has_tail_cache()
    }

    /// Accepts connections from `listener` until the broker stops, and runs `serve` for each in a
    /// task on this core, after its TLS handshake. `runtime` must belong to the calling core.
    pub async fn accept<F: Future<Output = ()> + 'static>(
        &self,
        runtime: Runtime,
        listener: (Arc<settings::Listener>, Listener),
        serve: impl Fn(Reader, Writer, Accepted, Arc<ClientConnection>) -> F + Clone + 'static,
    ) {
        self.connections.accept(runtime, listener, serve).await;
    }

    /// The client connections of all front ends.
    pub fn connections(&self) -> &Arc<Connections> {
        &self.connections
    }

    /// The number of open client connections.
    pub fn connection_count(&self) -> usize {
        self.connections.count()
    }

    /// Returns the current counts. Visits every partition, so it is meant for checks and metrics,
    /// not for the request path.
    pub fn usage(&self) -> Usage {
        let catalog = self.ctx.catalog();
        Usage {
            connections: self.connection_count(),
            requests: catalog
                .partitions()
                .map(|partition| partition.waiter_count())
                .sum(),
            metadata_waiters: self.ctx.metadata.waiter_count(),
        }
    }

    /// The advertised host and port of `listener` on `broker`; `None` if the broker is not
    /// registered or has no such listener.
    pub fn endpoint(&self, broker: BrokerId, listener: &str) -> Option<(String, u16)> {
        let ctx = &self.ctx;
        let state = ctx.metadata.state();
        let endpoints = if broker == ctx.metadata.broker() {
            &ctx.endpoints
        } else {
            &state.broker(broker)?.endpoints
        };
        let found = endpoints
            .iter()
            .find(|endpoint| endpoint.listener == listener);
        plant!("first-listener-advertised" => let found =
            if broker == ctx.metadata.broker() { found } else { endpoints.first() });
        let found = found?;
        Some((found.host.clone(), found.port))
    }

    /// Whether the lease has expired because this broker was isolated or paused. Other brokers may
    /// then lead its partitions without its knowledge. Always false for a single-node broker.
    pub fn lease_expired(&self) -> bool {
        self.leadership.lease_expired()
    }

    /// Whether the lease expired so recently that new leaders are still being elected. During that
    /// time clients that ask for the leader are directed to [`Broker::likely_successor`].
    ///
    /// Afterwards they are directed to this broker again: if no majority is left, its records can
    /// still be read.
    pub fn in_failover_window(&self) -> bool {
        self.leadership.in_failover_window()
    }

    /// The most likely new leader of `partition`, if this broker led it and is isolated: the first
    /// other unfenced replica in the ISR or ELR. A client that is connected only to this broker
    /// discovers the others through it.
    pub fn likely_successor(&self, partition: &PartitionState) -> Option<BrokerId> {
        let (state, me) = (self.ctx.metadata.state(), self.ctx.metadata.broker());
        let is_there = |id: &BrokerId| state.broker(*id).is_some_and(|broker| !broker.fenced);
        let is_complete = |id: &BrokerId| partition.is_in_isr_or_elr(*id);
        let mut others = partition.replicas.iter().filter(|id| **id != me);
        others.find(|id| is_complete(id) && is_there(id)).copied()
    }

    /// Whether this broker resigned as leader in `epoch`, which its metadata may not show yet.
    pub fn has_resigned(&self, topic: TopicId, partition: u32, epoch: LeaderEpoch) -> bool {
        self.leadership.has_resigned(topic, partition, epoch)
    }

    /// Confirms with the controller that this broker still leads the partition.
    pub async fn confirm_leadership(&self, key: TopicIdPartition) -> bool {
        self.isr_updater.confirm_leadership(key).await
    }

    /// Waits, for at most one session timeout, while a client names a newer leader epoch than this
    /// broker knows.
    ///
    /// The metadata normally delivers that epoch soon. If not, either this broker is isolated
    /// ([`Broker::lease_expired`]), or the epoch belongs to an earlier topic of the same name.
    pub async fn catch_up(&self, is_behind: impl Fn() -> bool) {
        let ctx = &self.ctx;
        let session = ctx.session_timeout();
        let deadline = ctx.runtime.mono() + session;
        while !ctx.is_single_node() && is_behind() && ctx.runtime.mono() < deadline {
            ctx.runtime.mark("epoch.awaited");
            timeout(&ctx.runtime, interval::RETRY, ctx.metadata.next_event()).await;
        }
    }

    /// The controller, if this node has heard from it recently.
    pub fn live_controller(&self) -> Option<BrokerId> {
        self.client.live_controller()
    }

    /// Sends `request` to the controller, which may be this node, searching for it for at most
    /// `limit`.
    ///
    /// # Errors
    /// [`ControllerCallError`]; after [`ControllerCallError::Peer`] the request may have been
    /// executed.
    pub fn call_controller<R: Request>(
        &self,
        request: R,
        limit: Duration,
    ) -> impl Future<Output = Result<Response<R>, ControllerCallError>> {
        self.client.call(request, limit)
    }

    /// Returns when all metadata changes that were committed before the call have taken effect on
    /// this broker.
    pub async fn publish_metadata(&self) {
        self.publisher.publish().await;
    }

    /// On the controller: waits, for a few seconds at most, until every unfenced broker has applied
    /// the metadata committed so far.
    pub async fn await_propagation(&self) {
        self.controller.await_propagation().await;
    }

    /// Logs the first of `topics` that was rejected at a resource limit, according to `results`.
    pub fn log_capacity_errors(
        &self,
        topics: &[NewTopic],
        results: &[Result<Arc<Topic>, CreateTopicError>],
    ) {
        self.controller.log_capacity_errors(topics, results);
    }

    /// The number of local replicas with a corrupt segment that could not be repaired.
    pub fn corrupt_replica_count(&self) -> usize {
        self.repairer.corrupt_replica_count()
    }

    /// Logs that stored data is corrupt or unreadable, once however often clients read it.
    pub fn log_corrupt<'a>(&self, place: &str, fault: impl Into<ReadFault<'a>>) {
        let fault = fault.into();
        let (ReadFault::Corrupt(error) | ReadFault::UnknownFormat(error)) = fault;
        let what = format!("{place}: {error}");
        let mut reported = self.logged_corruptions.lock();
        if reported.len() >= LOGGED_CORRUPTIONS_MAX {
            reported.clear();
        }
        if reported.insert(what.clone()) {
            // Its message includes the remedy.
            if let ReadFault::UnknownFormat(_) = fault {
                error!(self.ctx.runtime, "{what}");
                return;
            }
            let way_out = if self.ctx.is_single_node() {
                "Restore the file from a backup, or move consumers past these offsets"
            } else {
                "The segment will be verified and repaired from another replica"
            };
            error!(
                self.ctx.runtime,
                "{what}; reads of these records fail, other records are served. {way_out}; run \
                 `highwater log verify` for details"
            );
        }
    }
}
