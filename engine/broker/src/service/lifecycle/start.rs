//! Broker startup: opens the data directory, the metadata and the logs, in that order.
//!
//! Crash recovery, step by step (paths omit `engine/` and `src/`):
//!
//! 1. [`DataDir::open`] (`log/data_dir.rs`) finds no clean-shutdown marker, and replays the journal
//!    into the segment files (`journal/recovery.rs`).
//! 2. The broker opens the metadata log and registers, fenced
//!    (`broker/control/membership/registration.rs`). That ends its old leader epochs. With
//!    `min.insync.replicas` above 1, its replicas may not lead until they are verified
//!    (`metadata/state/unverified.rs`).
//! 3. It opens each log (`broker/replicas/logs/open.rs`), which is scanned from its recovery point
//!    and truncated at a torn write (`log/log/recover.rs`). Its leader epoch cache and producer state
//!    are then rebuilt from the batches (`log/log/replay.rs`).
//! 4. It reports lost records and log end offsets to the controller (`broker/background/data_loss/`).
//! 5. Only then does it send heartbeats, and the controller unfences it. Its replicas fetch from
//!    their leaders and rejoin the ISRs.
//!
//! A single node registers unfenced, and skips the last two steps.

use std::sync::Arc;

use bytes::Bytes;
use highwater_log::{DataDir, DataDirOptions, ReplayReport};
use highwater_metadata::settings::Layers;
use highwater_metadata::{Metadata, MetadataOptions, read_state_prefix};
use highwater_protocol_peer::{Handlers, Notice};
use highwater_quorum::Transport;
use highwater_runtime::task::LocalBoxFuture;
use highwater_runtime::{Kv, KvError, LimitMonitor, Runtime, error, info, warn};
use highwater_types::{BrokerId, plant};

use crate::Broker;
use crate::background::clock_monitor::ClockMonitor;
use crate::background::data_loss::unclean_recovery::UncleanRecovery;
use crate::background::repair::report_sealed::SealedReporter;
use crate::background::repair::scrub::Scrubber;
use crate::background::retention::Retention;
use crate::background::scheduler::PeriodicJob;
use crate::base::config::{BrokerConfig, ClusterConfig};
use crate::base::context::BrokerContext;
use crate::base::frontend::Frontend;
use crate::base::peer::{ClusterSecret, Identity, Peers, serve};
use crate::control::membership::bootstrap::{BootstrapAction, discover_cluster};
use crate::control::membership::conflicts::ConflictWatch;
use crate::replicas::jobs::cleaner::LogCleaner;
use crate::replicas::jobs::packer::Packer;
use crate::replicas::jobs::runner::JobRunner;
use crate::replicas::jobs::size_scanner::SizeScanner;
use crate::replicas::logs::dirs::any_partition_dir;
use crate::replicas::logs::start_report::StartReport;
use crate::service::dispatch::PeerDispatcher;
use crate::service::lifecycle::start_error::StartError;

/// The index store's directory within the data directory.
pub const KV_DIR: &str = "index";

/// The file with the input of a `highwater cluster recover` that has not finished.
pub const RECOVERY_PENDING_FILE: &str = "recovery.pending";

/// The name of that file from the end of the recovery until the next startup.
pub const RECOVERY_DONE_FILE: &str = "recovery.done";

/// The lock file of the data directory. The production runtime creates it before the engine opens
/// the directory.
const LOCK_FILE: &str = "LOCK";

/// A broker whose metadata is open and whose front ends can now be built.
pub struct Startup {
    broker: Arc<Broker>,
    dispatcher: Arc<PeerDispatcher>,
    cluster: Option<ClusterConfig>,
    report: StartReport,
    handlers: Handlers,
    jobs: Vec<PeriodicJob>,
}

impl Startup {
    /// The broker. It has no open partitions until [`Startup::run`] returns.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The table to which a service that is not a front end adds its request handlers.
    pub fn handlers(&mut self) -> &mut Handlers {
        &mut self.handlers
    }

    /// Makes the scheduler call `job` every five seconds, until `service` is dropped or the broker
    /// stops. The job must not block.
    pub fn schedule<S: 'static>(&mut self, service: &Arc<S>, job: fn(&S)) {
        let service = Arc::downgrade(service);
        self.jobs.push(Box::new(move || {
            if let Some(service) = service.upgrade() {
                job(&service);
            }
        }));
    }

    /// Joins the cluster, recovers the logs and starts the background tasks. `frontends` are
    /// attached first, because other brokers forward requests during startup. `on_registered` is
    /// called when the wait for the quorum is over and log recovery begins.
    pub fn run<'a>(
        mut self,
        frontends: &'a [Arc<dyn Frontend>],
        on_registered: &'a dyn Fn(),
    ) -> LocalBoxFuture<'a, StartReport> {
        Box::pin(async move {
            let (broker, report) = (&self.broker, &mut self.report);
            let ctx = &broker.ctx;
            ctx.frontends.attach(frontends);
            crate::service::dispatch::set_handlers(broker, frontends, self.handlers);
            // Requests that other brokers forward may apply metadata changes. Holding this guard makes
            // them wait until the existing topics are open.
            let mut changes = ctx.metadata.changes().await;
            ctx.metadata
                .set_earlier_incarnations(ctx.data_dir.incarnations());
            self.dispatcher.open(broker);
            if let Some(cluster) = &self.cluster {
                ctx.runtime.spawn(
                    "conflicts",
                    ConflictWatch::new(ctx, &broker.client, cluster).run(),
                );
            }
            broker.membership.enter_cluster(self.cluster.as_ref()).await;
            if !ctx.is_single_node() {
                // Opening the logs may take long. If this node is the controller, it must keep fencing
                // unresponsive brokers meanwhile, so that their partitions fail over.
                ctx.runtime
                    .spawn("controller", Arc::clone(&broker.controller).run());
            }
            on_registered();
            broker.publisher.publish_level().await;
            // `open_topics` opens the current state, which already contains these commits.
            while changes.next_commit().is_some() {}
            // They may also have changed the broker's settings.
            broker.publisher.publish_initial_settings();
            let began = ctx.runtime.mono();
            broker.logs.open_topics(report).await;
            let recovery_time = ctx.runtime.mono().saturating_sub(began);
            ctx.counters
                .recovery_us
                .set(recovery_time.as_micros() as u64);
            (ctx.counters.recovery_truncated_bytes).set(report.truncated_bytes);
            if ctx.is_single_node() {
                broker.isr_updater.advance_metadata_past_logs().await;
            }
            broker.logs.log_stray_dirs();
            ctx.frontends
                .notify(|frontend| frontend.leadership_changed());
            drop(changes);
            ClockMonitor::start(ctx, &broker.client).await;
            broker.loss_reporter.report_data_loss(report).await;
            let unclean_recovery = UncleanRecovery::new(ctx, &broker.client, &broker.leadership);
            unclean_recovery.report_log_ends().await;
            // Heartbeats start only now: the controller must know of all losses before it unfences
            // this broker.
            if !ctx.is_single_node() {
                spawn_cluster_tasks(broker, unclean_recovery);
            }
            broker.logs.remove_renamed_dirs();
            let runtime = &ctx.runtime;
            runtime.spawn("scheduler", Arc::clone(&broker.scheduler).run(self.jobs));
            JobRunner::spawn(ctx, LogCleaner::new(ctx));
            JobRunner::spawn(ctx, Packer::new(ctx));
            JobRunner::spawn(ctx, SizeScanner);
            runtime.spawn("scrub", Scrubber::run(Arc::clone(ctx)));
            broker.key_index.start();
            broker.tiers.start();
            broker.backups.start();
            runtime.spawn("retention", Retention::new(ctx, &broker.key_index).run());
            self.report
        })
    }
}

/// Spawns the background tasks of a cluster member.
fn spawn_cluster_tasks(broker: &Broker, unclean_recovery: UncleanRecovery) {
    let (ctx, runtime) = (&broker.ctx, broker.runtime());
    runtime.spawn("heartbeat", Arc::clone(&broker.membership).run_heartbeats());
    runtime.spawn("follow-metadata", Arc::clone(&broker.publisher).run());
    runtime.spawn("rebalancer", Arc::clone(&broker.rebalancer).run());
    runtime.spawn("alter-isr", Arc::clone(&broker.isr_updater).run());
    let sealed_reporter = SealedReporter::new(ctx, &broker.client, &broker.repairer);
    JobRunner::spawn(ctx, sealed_reporter);
    runtime.spawn("repair", Arc::clone(&broker.repairer).run());
    runtime.spawn("voter", Arc::clone(&broker.membership).run_promotion());
    runtime.spawn("unclean-recovery", unclean_recovery.run());
    broker.fetchers.add_partitions();
}

impl Broker {
    /// Opens the data directory of `runtime`, replays its journal and opens its metadata.
    /// [`Startup::run`] then joins the cluster and recovers the logs.
    ///
    /// # Errors
    /// [`StartError`]; the operator must act.
    pub fn open(
        runtime: Runtime,
        config: BrokerConfig,
    ) -> LocalBoxFuture<'static, Result<Startup, StartError>> {
        Box::pin(async move {
            let mut report = StartReport::default();
            let node_id = Layers::of_statics(&config.settings)
                .broker_settings()
                .node_id;
            let me = BrokerId(node_id);
            let supported = config.settings.supported_levels();
            plant!("directory-level-ignored" => let supported = highwater_types::LevelRange::RELEASED);
            let options = DataDirOptions {
                node_id: me,
                supported,
                ignored: vec![LOCK_FILE.to_owned()],
            };
            check_cluster_recovery_files(&runtime).await?;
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
            log_journal_replay(&runtime, &data_dir);
            let kv = open_kv(&runtime, &mut report);
            let budget = highwater_metadata::settings::Layers::of_statics(&config.settings)
                .memory_settings()
                .budget;
            let limit_monitor =
                LimitMonitor::new(&runtime, highwater_runtime::MemoryAccount::new(budget));
            let opened = open_metadata(&runtime, me, &config, &limit_monitor, &mut report).await?;
            let OpenedMetadata {
                dispatcher,
                peers,
                metadata,
            } = opened;
            let ctx = BrokerContext::new(
                runtime,
                &config,
                data_dir,
                kv,
                metadata,
                peers,
                limit_monitor,
            );
            let broker = Arc::new(Self::new(Arc::clone(&ctx), config.tail_bytes));
            ctx.learn_member_addresses();
            ctx.metadata.count_memory();
            ctx.disk_space.check();
            Ok(Startup {
                broker,
                dispatcher,
                cluster: config.cluster,
                report,
                handlers: Handlers::default(),
                jobs: Vec::new(),
            })
        })
    }
}

/// Rejects a data directory on which `highwater cluster recover` has not finished, and removes the
/// input of a finished one. This has no part in crash recovery.
async fn check_cluster_recovery_files(runtime: &Runtime) -> Result<(), StartError> {
    let disk = runtime.disk();
    let entries = disk.list("")?;
    let has = |name| entries.iter().any(|entry| entry.name == name);
    if has(RECOVERY_PENDING_FILE) {
        return Err(StartError::RecoveryPending);
    }
    if has(RECOVERY_DONE_FILE) {
        // Otherwise a power loss could undo the rename, and keep the removal.
        disk.sync_dir("").await?;
        disk.remove(RECOVERY_DONE_FILE)?;
        disk.sync_dir("").await?;
        warn!(runtime, "first startup after `highwater cluster recover`");
    }
    Ok(())
}

fn log_journal_replay(runtime: &Runtime, data_dir: &DataDir) {
    let ReplayReport { files, bytes, .. } = data_dir.replayed();
    if files > 0 {
        runtime.mark("journal.replayed");
        info!(runtime, "replayed {bytes} bytes of the journal");
    }
    if data_dir.journal().is_corrupt() {
        runtime.mark("journal.corrupt");
        error!(
            runtime,
            "the journal is corrupt, or some of its files are missing: any partition may have \
             lost its last records. They are fetched from other replicas where those exist. Check \
             the disk"
        );
    }
}

/// The metadata, and the peer connections that its quorum needs before the broker exists.
struct OpenedMetadata {
    /// Serves peer requests until the broker does.
    dispatcher: Arc<PeerDispatcher>,
    /// `None` on a single node.
    peers: Option<Arc<Peers>>,
    metadata: Metadata,
}

/// Opens the metadata. If there is none yet, discovery decides whether this node bootstraps a
/// cluster or joins one.
async fn open_metadata(
    runtime: &Runtime,
    me: BrokerId,
    config: &BrokerConfig,
    limit_monitor: &LimitMonitor,
    report: &mut StartReport,
) -> Result<OpenedMetadata, StartError> {
    let mut options = MetadataOptions {
        limit_monitor: Some(limit_monitor.clone()),
        ..MetadataOptions::default()
    };
    let partition_dir = any_partition_dir(runtime)?;
    let has_metadata = Metadata::exists(runtime)?;
    if let (Some(dir), false) = (partition_dir, has_metadata) {
        return Err(StartError::MetadataMissing { dir });
    }
    let levels = config.settings.supported_levels();
    let dispatcher = PeerDispatcher::new(me, levels, !has_metadata);
    let peers = match &config.cluster {
        Some(cluster) => Some(start_peers(runtime, me, cluster, &dispatcher, limit_monitor).await?),
        None => None,
    };
    if let (Some(cluster), Some(peers), false) = (&config.cluster, &peers, has_metadata) {
        match discover_cluster(runtime, me, levels, cluster, peers).await {
            BootstrapAction::Create(level) => options.common_level = Some(level),
            BootstrapAction::Join => options.joins = true,
            BootstrapAction::Abort => return Err(StartError::EmptyMember),
        }
    }
    if let Some(peers) = &peers {
        // The peers must know the cluster's id before the quorum sends its first message. An error
        // here is ignored: opening the metadata below reports it.
        let state = read_state_prefix(runtime.disk(), levels);
        if state.has_cluster_id() {
            peers.set_cluster_id(state.cluster_id(), state.recovery_id());
        }
    }
    let transport: Arc<dyn Transport> = match &peers {
        Some(peers) => Arc::new(QuorumTransport(Arc::clone(peers))),
        None => Arc::new(NoTransport),
    };
    let statics = config.settings.clone();
    let (metadata, recovery) =
        Metadata::open_with_transport(runtime.clone(), statics, options, transport).await?;
    if let Some(truncation) = recovery.truncation {
        let (path, at, bytes) = (truncation.path, truncation.at, truncation.bytes);
        warn!(
            runtime,
            "{path}: truncated a torn write of {bytes} bytes at byte {at}; no acknowledged change \
             was lost"
        );
        report.truncated_bytes += bytes;
    }
    Ok(OpenedMetadata {
        dispatcher,
        peers,
        metadata,
    })
}

/// The quorum's transport: sends Raft messages as peer notices.
struct QuorumTransport(Arc<Peers>);

impl Transport for QuorumTransport {
    fn send(&self, to: BrokerId, message: Bytes) {
        self.0.notify(to, Notice::Quorum(message));
    }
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
    dispatcher: &Arc<PeerDispatcher>,
    limit_monitor: &LimitMonitor,
) -> Result<Arc<Peers>, StartError> {
    let identity = Identity {
        node: me,
        incarnation: runtime.incarnation(),
        secret: ClusterSecret::new(&Vec::from_iter(
            config.secrets.iter().map(|secret| secret.expose()),
        )),
        cluster: Arc::default(),
        is_expected_member: dispatcher.expected_member_flag(),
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
    let peer_server = serve(
        runtime.clone(),
        identity,
        listener,
        Arc::downgrade(&peers),
        Arc::clone(dispatcher),
        limit_monitor.clone(),
    );
    runtime.spawn("peers", peer_server);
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
