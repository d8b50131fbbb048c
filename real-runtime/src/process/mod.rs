//! The broker process: runs one broker, or a local cluster, until a signal stops it.
//!
//! [`run`] is synchronous and not generic, so the engine is compiled for the production runtime in
//! this crate, and a change to the command line does not compile it again.

mod access;
mod banner;
mod certificates;
mod data_dir;
mod error;
mod http;
mod jwks;
mod keys;
mod limits;
mod listeners;
mod local_broker;
mod local_cluster;
mod members;
mod metrics;
mod node;
mod notify;
mod ports;
mod ready;
mod serve;
mod signals;
mod start_error;

use std::path::PathBuf;
use std::time::Instant;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::Layers;
use highwater_types::BrokerId;

use crate::disk::RealDisk;
use crate::log::LogFormat;
use crate::runtime::{self, RealRuntime};
use crate::subscriber::{self, LevelFilter};
use data_dir::Directory;
pub use error::{EXIT_CORRUPT, ProcessError, ProcessErrorKind};
use listeners::ListenerPlan;
use members::Members;
use node::{Node, NodeConfig};
use ready::ReadyFile;
use signals::Signals;

/// Size of the tail cache, which keeps recently produced batches in memory, in bytes.
const TAIL_BYTES: usize = 64 * 1024 * 1024;

/// What the process runs.
#[derive(Debug)]
pub struct Options {
    /// The validated settings of the configuration file and the command line.
    pub settings: StaticSettings,
    /// What became of Kafka's settings; logged at level info.
    pub notes: Vec<String>,
    /// The same, where the operator may have to act; logged at level warn.
    pub warnings: Vec<String>,
    /// A file that receives the addresses and the process id as JSON once the broker serves.
    pub ready_file: Option<PathBuf>,
    /// Whether the data is kept in a temporary directory that is removed at exit.
    pub ephemeral: bool,
    /// The size of a local cluster in this process, 2 to 9; `None` runs one broker.
    pub nodes: Option<u8>,
    /// Whether the user left the Kafka address at its default.
    pub default_port: bool,
    /// When the process started; the banner reports the startup time.
    pub began: Instant,
    /// The format of log events on standard error.
    pub log_format: LogFormat,
    /// The most verbose level that is logged; `None` uses `RUST_LOG`, or else `info`.
    pub log_level: Option<LevelFilter>,
}

/// Runs the broker until a signal stops it. Blocks the calling thread.
///
/// # Errors
/// [`ProcessError`] if startup or the clean shutdown fails. Its message says what to do.
pub fn run(options: Options) -> Result<(), ProcessError> {
    subscriber::install(options.log_format, options.log_level);
    for note in &options.notes {
        tracing::info!("{note}");
    }
    for warning in &options.warnings {
        tracing::warn!("{warning}");
    }
    let (settings, began) = (options.settings, options.began);
    let ready = options
        .ready_file
        .as_deref()
        .map(ReadyFile::new)
        .transpose()?;
    limits::raise_open_files();
    signals::install_sigbus_handler();
    signals::ignore_sigxfsz();
    signals::ignore_sighup();
    if let Some(count) = options.nodes {
        return local_cluster::run(count, settings, options.ephemeral, ready, began);
    }
    let members = Members::of(&settings)?;
    let count = members.as_ref().map_or(1, Members::count);
    let plan = NodeConfig {
        listeners: ListenerPlan::new(
            &settings,
            listeners::defaults(&settings, 0),
            members.is_some(),
        )?,
        settings: members::with_replicas(settings, count),
        cluster: members.as_ref().map(Members::config).transpose()?,
        cores: runtime::core_count(),
        tail_bytes: TAIL_BYTES,
        broker_count: 1,
    };
    let broker = Layers::of_statics(&plan.settings).broker_settings();
    let dir = Directory::choose(options.ephemeral, &broker.data_dir)?;
    if members.is_none() {
        ports::reject_local_cluster_directory(dir.path())?;
    }
    let runtime = open_runtime(&dir, &plan, BrokerId(broker.node_id))?;
    if members.is_none() {
        members::reject_member_as_single_node(runtime.disk(), &dir.shown())?;
    }
    let started = Startup {
        default_port: options.default_port,
        began,
        plan,
        members,
        runtime,
        ready,
        directory: &dir,
    };
    on_core(started.run())
}

/// Validates the listener and cluster settings and reads their files, as [`run`] does. Also rejects
/// a data directory that belongs to Apache Kafka.
///
/// # Errors
/// [`ProcessError`] with the setting that the operator must correct.
pub fn check_cluster_settings(settings: &StaticSettings) -> Result<(), ProcessError> {
    let members = Members::of(settings)?;
    ListenerPlan::new(settings, Vec::new(), members.is_some())?;
    if let Some(members) = members {
        members.config()?;
    }
    let data_dir = Layers::of_statics(settings).broker_settings().data_dir;
    crate::disk::reject_kafka_directory(data_dir.as_ref())
        .map_err(|error| start_error::directory_failed(&error))
}

fn open_runtime(
    dir: &Directory,
    plan: &NodeConfig,
    node: BrokerId,
) -> Result<RealRuntime, ProcessError> {
    let disk = RealDisk::open(dir.path()).map_err(|error| start_error::directory_failed(&error))?;
    let net = plan.listeners.certificates.inter_broker_net();
    RealRuntime::for_node(disk, net, Some(node), 1)
        .map_err(|error| start_error::random_failed(&error))
}

fn on_core(main: impl Future<Output = Result<(), ProcessError>>) -> Result<(), ProcessError> {
    runtime::on_core(main).map_err(|error| start_error::event_loop_failed(&error))?
}

/// The inputs of startup, once the data directory is locked.
struct Startup<'a> {
    default_port: bool,
    began: Instant,
    plan: NodeConfig,
    members: Option<Members>,
    runtime: RealRuntime,
    ready: Option<ReadyFile>,
    directory: &'a Directory,
}

impl Startup<'_> {
    async fn run(self) -> Result<(), ProcessError> {
        // A single-node broker starts in milliseconds, and until then a signal kills the process,
        // which is safe. A cluster node may wait a long time for the others, so it handles signals
        // from the beginning.
        let mut early = match self.plan.cluster {
            None => None,
            Some(_) => Some(Signals::new()?),
        };
        let dir = self.directory.shown();
        let node = tokio::select! {
            biased;
            node = Node::start(&self.plan, &self.runtime, &dir) => node?,
            signal = signals::first_of(&mut early) => {
                banner::line(&format!("{signal}: exiting before the cluster was ready."));
                return Ok(());
            }
        };
        let mut signals = match early {
            Some(signals) => signals,
            None => Signals::new()?,
        };
        if let Some(ready) = &self.ready {
            ready.write(&[&node.bound])?;
        }
        banner::print(&banner::of_one(&banner::BannerInfo {
            directory: self.directory,
            settings: &self.plan.settings,
            members: self.members.as_ref(),
            node: &node,
            ready_ms: self.began.elapsed().as_millis(),
            default_port: self.default_port,
        }));
        notify::ready();
        let signal = signals.wait().await;
        let stopped = stop(node.stop(), signal, &mut signals).await;
        if let Some(ready) = &self.ready {
            ready.remove();
        }
        stopped
    }
}

/// Waits for the clean shutdown `stopping`, which `signal` triggered. A second signal aborts the
/// wait.
async fn stop(
    stopping: impl Future<Output = Result<(), ProcessError>>,
    signal: &'static str,
    signals: &mut Signals,
) -> Result<(), ProcessError> {
    let began = Instant::now();
    banner::line(&format!(
        "{signal}: stopping. A second signal exits immediately; no acknowledged data is lost."
    ));
    tokio::select! {
        biased;
        stopped = stopping => stopped?,
        signal = signals.wait() => {
            return Err(ProcessError::failed(format!(
                "second signal ({signal}): exited immediately; the next startup recovers the logs."
            )));
        }
    }
    banner::line(&format!(
        "Stopped cleanly in {} ms.",
        began.elapsed().as_millis()
    ));
    Ok(())
}
