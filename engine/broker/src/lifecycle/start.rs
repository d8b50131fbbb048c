//! Broker startup: opens the data directory, the metadata and the logs, in that order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use bytes::Bytes;
use highwater_log::{BlockCache, DataDir, DataDirError, DataDirOptions, RecoveryReport};
use highwater_metadata::settings::Layers;
use highwater_metadata::{Metadata, MetadataOptions, OpenError, read_state};
use highwater_partition::TailBudget;
use highwater_quorum::Transport;
use highwater_runtime::{DiskError, Kv, KvError, Lock, LogLimiter, NetError, Runtime, warn};
use highwater_types::{BrokerId, TopicId, TopicPartition};

use crate::catalog::Catalog;
use crate::cleaner::LogCleaner;
use crate::cluster::{Cluster, ClusterConfig, QuorumTransport};
use crate::frontend::{Frontend, Frontends};
use crate::lifecycle::log_dirs::any_partition_dir;
use crate::limits::disk_space::DiskSpace;
use crate::limits::request_memory::RequestMemory;
use crate::limits::response_memory::ResponseMemory;
use crate::membership::bootstrap::{BootstrapAction, PeerDispatcher, discover_cluster};
use crate::packer::Packer;
use crate::peer::{Identity, Peers, Secret, serve};
use crate::publisher::mismatch_log::MismatchLog;
use crate::publisher::no_effect_log::NoEffectLog;
use crate::recovery::unclean_recovery::report_log_ends;
use crate::{Broker, BrokerConfig, BrokerCounters};

/// The index store's directory within the data directory.
pub const KV_DIR: &str = "index";

/// The lock file of the data directory. The production runtime creates it before the engine opens
/// the directory.
const LOCK_FILE: &str = "LOCK";

/// Why a broker failed to start. No data was lost.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory is unusable; the message names the file and the remedy.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The metadata cannot be read; the message names the file.
    #[error(transparent)]
    Metadata(#[from] OpenError),
    /// The data directory has partitions but no metadata.
    #[error(
        "the data directory holds partitions, such as {dir:?}, but its directory \"quorum\" is \
         missing or empty: move the partitions away, and this broker replicates them again from \
         its cluster; a single-node broker needs a backup of \"quorum\""
    )]
    MetadataMissing {
        /// One of the partition directories.
        dir: String,
    },
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The data directory is empty, but other nodes consider this node a member of their cluster.
    /// Starting would create a second cluster.
    #[error("it is empty, but other nodes consider this node a member of their cluster")]
    EmptyMember,
    /// This node cannot listen for other nodes.
    #[error("cannot listen for other nodes on {address}: {reason}")]
    Internal {
        /// The address.
        address: String,
        /// The network error.
        reason: NetError,
    },
}

/// The findings of startup and recovery, for the operator.
#[derive(Debug, Default)]
pub struct StartReport {
    /// The data directory was created by this startup.
    pub is_new: bool,
    /// The previous run shut down cleanly, so nothing was scanned.
    pub was_clean: bool,
    /// The number of topics served.
    pub topics: usize,
    /// The number of partitions opened.
    pub partitions: usize,
    /// Bytes scanned during recovery.
    pub scanned_bytes: u64,
    /// Bytes of torn writes that were truncated; none were acknowledged at `durability=fsync`.
    pub truncated_bytes: u64,
    /// Partitions that could not be opened for a reason other than a full disk or the open-file
    /// limit.
    pub unreadable: Vec<(TopicId, u32)>,
    /// Partitions whose recovery the operator should know about.
    pub notable: Vec<(TopicPartition, RecoveryReport)>,
    /// Partitions that could not be opened, and why.
    pub offline: Vec<(TopicPartition, String)>,
    /// The error, if the index store was corrupt or failed to open. Indexes are then rebuilt from
    /// the log on demand.
    pub index_rebuilt: Option<String>,
}

/// A broker whose metadata is open and whose front ends can now be built.
pub struct Startup {
    broker: Arc<Broker>,
    gate: Arc<PeerDispatcher>,
    cluster: Option<ClusterConfig>,
    report: StartReport,
}

impl Startup {
    /// The broker. It has no open partitions until [`Startup::run`] returns.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// Joins the cluster, recovers the logs and starts the background tasks. `frontends` are
    /// attached first, because other brokers forward requests during startup. `on_registered` is
    /// called when the wait for the quorum is over and log recovery begins.
    pub async fn run(
        mut self,
        frontends: &[Arc<dyn Frontend>],
        on_registered: &dyn Fn(),
    ) -> StartReport {
        self.broker.frontends.attach(frontends);
        let cluster = self.cluster.as_ref();
        self.broker
            .bring_online(&self.gate, cluster, on_registered, &mut self.report)
            .await;
        self.report
    }
}

impl Broker {
    /// Opens the data directory of `runtime` and its metadata. [`Startup::run`] then joins the
    /// cluster and recovers the logs.
    ///
    /// # Errors
    /// [`StartError`]; the operator must act.
    pub async fn open(runtime: Runtime, config: BrokerConfig) -> Result<Startup, StartError> {
        let mut report = StartReport::default();
        let node_id = Layers::of_statics(&config.settings)
            .broker_settings()
            .node_id;
        let me = BrokerId(node_id);
        let options = DataDirOptions {
            node_id: me,
            cluster_id: None,
            ignored: vec![LOCK_FILE.to_owned()],
        };
        let data_dir = DataDir::open(&runtime, options).await?;
        report.is_new = data_dir.is_new();
        report.was_clean = data_dir.was_clean();
        if data_dir.checkpoint_was_corrupt() {
            warn!(
                runtime,
                "the file \"checkpoint\" is corrupt or missing: recovery cannot detect whether \
                 logs have lost records at their end"
            );
        }
        let kv = open_kv(&runtime, &mut report);
        let opened = open_metadata(&runtime, me, &config, &mut report).await?;
        let (gate, peers, metadata) = opened;
        let settings = metadata.broker_settings();
        let address = config.cluster.as_ref().map_or_else(String::new, |cluster| {
            let own = cluster.nodes.iter().find(|(node, _)| *node == me);
            own.map_or(&cluster.internal, |(_, address)| address)
                .clone()
        });
        let broker = Arc::new(Self {
            frontends: Frontends::default(),
            cluster: Cluster::new(peers, address),
            kv,
            data_dir,
            metadata,
            settings: Lock::new(Arc::new(settings)),
            catalog: Lock::new(Arc::new(Catalog::default())),
            endpoints: config.endpoints.clone(),
            tails: TailBudget::new(config.tail_bytes),
            blocks: BlockCache::for_broker(),
            response_memory: ResponseMemory::default(),
            request_memory: RequestMemory::default(),
            connections: AtomicUsize::new(0),
            counters: BrokerCounters::default(),
            max_connections_log: LogLimiter::default(),
            capacity_log: LogLimiter::default(),
            address_limits: Arc::default(),
            no_effect_log: NoEffectLog::default(),
            mismatch_log: MismatchLog::default(),
            disk_space: DiskSpace::default(),
            page_cache: Arc::default(),
            deleted: Lock::default(),
            logged_corruptions: Lock::default(),
            stopping: AtomicBool::new(false),
            scheduler_busy: AtomicBool::new(false),
            runtime,
        });
        broker.learn_member_addresses();
        broker.disk_space.check(&broker.runtime);
        Ok(Startup {
            broker,
            gate,
            cluster: config.cluster,
            report,
        })
    }

    /// Joins the cluster, opens the partitions, and starts the background tasks.
    async fn bring_online(
        self: &Arc<Self>,
        gate: &PeerDispatcher,
        cluster: Option<&ClusterConfig>,
        on_registered: &dyn Fn(),
        report: &mut StartReport,
    ) {
        // Requests that other brokers forward may apply metadata changes. Holding this guard makes
        // them wait until the existing topics are open.
        let mut turn = self.metadata.changes().await;
        self.metadata
            .set_earlier_incarnations(self.data_dir.incarnations());
        gate.open(self);
        self.enter_cluster(cluster).await;
        on_registered();
        // `open_topics` opens the current state, which already contains these commits.
        while turn.next_commit().is_some() {}
        // They may also have changed the broker's settings.
        self.broker_configured();
        self.learn_member_addresses();
        self.log_overridden_settings();
        self.mismatch_log.check(self);
        self.no_effect_log
            .log_statics(&self.runtime, self.metadata.statics());
        let (counters, began) = (&self.counters, self.runtime.mono());
        self.open_topics(report).await;
        let recovery = self.runtime.mono().saturating_sub(began);
        counters.recovery_us.set(recovery.as_micros() as u64);
        (counters.recovery_truncated_bytes).set(report.truncated_bytes);
        if self.cluster.is_single_node() {
            self.advance_metadata_past_logs().await;
        }
        self.log_stray_dirs();
        self.frontends
            .notify(|frontend| frontend.leadership_changed());
        drop(turn);
        self.report_data_loss(report).await;
        report_log_ends(self).await;
        self.spawn_cluster_tasks();
        if let Err(error) = self.data_dir.remove_deleted() {
            warn!(
                self.runtime,
                "cannot remove files of deleted topics: {error}"
            );
        }
        let sweeper = Arc::clone(self);
        self.runtime
            .spawn("scheduler", async move { sweeper.run_scheduler().await });
        self.runtime
            .spawn("log-cleaner", LogCleaner::run(Arc::clone(self)));
        self.runtime.spawn("packer", Packer::run(Arc::clone(self)));
    }

    /// Whether no data was lost since the previous run, including records acknowledged before an
    /// fsync. If only the process was killed, the page cache still holds the unsynced data.
    pub(crate) fn lost_no_data(&self) -> bool {
        self.data_dir.was_fully_synced() || self.data_dir.same_boot()
    }

    /// Registers this incarnation with the controller. A single-node broker (no `cluster`) is its
    /// own controller.
    async fn enter_cluster(self: &Arc<Self>, cluster: Option<&ClusterConfig>) {
        let kept_everything = self.lost_no_data();
        match cluster {
            Some(cluster) => {
                self.join(cluster).await;
                let registered_at = self.register(kept_everything).await;
                self.extend_lease(registered_at);
                // Opening the logs may take long. If this node is the controller, it must keep
                // fencing unresponsive brokers meanwhile, so that their partitions fail over.
                let controller = Arc::clone(self).run_controller();
                self.runtime.spawn("controller", controller);
            }
            None => self.register_single_node(kept_everything).await,
        }
    }
}

/// Opens the metadata. If there is none yet, discovery decides whether this node bootstraps a
/// cluster or joins one. The returned [`PeerDispatcher`] serves peer requests until the broker
/// does.
async fn open_metadata(
    runtime: &Runtime,
    me: BrokerId,
    config: &BrokerConfig,
    report: &mut StartReport,
) -> Result<(Arc<PeerDispatcher>, Option<Arc<Peers>>, Metadata), StartError> {
    let mut options = MetadataOptions::default();
    let partition_dir = any_partition_dir(runtime)?;
    let has_metadata = Metadata::exists(runtime)?;
    if let (Some(dir), false) = (partition_dir, has_metadata) {
        return Err(StartError::MetadataMissing { dir });
    }
    let gate = PeerDispatcher::new(me, !has_metadata);
    let peers = match &config.cluster {
        Some(cluster) => Some(start_peers(runtime, me, cluster, &gate).await?),
        None => None,
    };
    if let (Some(cluster), Some(peers), false) = (&config.cluster, &peers, has_metadata) {
        options.joins = match discover_cluster(runtime, me, cluster, peers).await {
            BootstrapAction::Create => false,
            BootstrapAction::Join => true,
            BootstrapAction::Abort => return Err(StartError::EmptyMember),
        };
    }
    if let Some(peers) = &peers {
        // The peers must know the cluster's id before the quorum sends its first message. An error
        // here is ignored: opening the metadata below reports it.
        if let Ok(Some(state)) = read_state(runtime.disk())
            && state.has_cluster_id()
        {
            peers.set_cluster_id(state.cluster_id());
        }
    }
    let transport: Arc<dyn Transport> = match &peers {
        Some(peers) => Arc::new(QuorumTransport(Arc::clone(peers))),
        None => Arc::new(NoTransport),
    };
    let (statics, on) = (config.settings.clone(), runtime.clone());
    let (metadata, recovery) =
        Metadata::open_with_transport(on, statics, options, transport).await?;
    if let Some(cut) = recovery.truncation {
        let (path, at, bytes) = (cut.path, cut.at, cut.bytes);
        warn!(
            runtime,
            "{path}: truncated a torn write of {bytes} bytes at byte {at}; no acknowledged change \
             was lost"
        );
        report.truncated_bytes += bytes;
    }
    Ok((gate, peers, metadata))
}

/// The quorum transport of a single-node broker, which has no peers.
struct NoTransport;

impl Transport for NoTransport {
    fn send(&self, _to: BrokerId, _message: Bytes) {}
}

/// Starts the peer listener and creates the connection pool with the configured addresses.
async fn start_peers(
    runtime: &Runtime,
    me: BrokerId,
    config: &ClusterConfig,
    gate: &Arc<PeerDispatcher>,
) -> Result<Arc<Peers>, StartError> {
    let identity = Identity {
        node: me,
        incarnation: runtime.incarnation(),
        secret: Secret::new(&config.secret),
        cluster: Arc::default(),
        is_expected_member: Arc::clone(&gate.is_expected_member),
    };
    let address = &config.internal;
    let listening = runtime.net().listen(address).await;
    let listener = listening.map_err(|reason| StartError::Internal {
        address: address.clone(),
        reason,
    })?;
    let peers = Peers::new(runtime.clone(), identity.clone());
    for (node, address) in config.nodes.iter().filter(|(node, _)| *node != me) {
        peers.set_address(*node, address);
    }
    let responses = serve(runtime.clone(), identity, listener, Arc::clone(gate));
    runtime.spawn("peers", responses);
    Ok(peers)
}

/// Opens the index store, deleting and recreating it if it is corrupt. Without an index store,
/// every index is rebuilt by scanning.
fn open_kv(runtime: &Runtime, report: &mut StartReport) -> Option<Kv> {
    let opened = match runtime.open_kv(KV_DIR) {
        Err(error @ KvError::Corrupt { .. }) => {
            report.index_rebuilt = Some(error.to_string());
            runtime.mark("index.rebuilt");
            runtime
                .destroy_kv(KV_DIR)
                .and_then(|()| runtime.open_kv(KV_DIR))
        }
        other => other,
    };
    match opened {
        Ok(kv) => Some(kv),
        Err(error) => {
            report.index_rebuilt = Some(error.to_string());
            None
        }
    }
}
