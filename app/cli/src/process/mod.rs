//! The broker process: logging, signals, the banner and the ready file, around one broker or a
//! local cluster.

mod access;
mod banner;
mod keys;
mod local_cluster;
pub mod log;
mod notify;
mod ready;
mod signals;
mod subscriber;

use std::path::PathBuf;
use std::time::Instant;

use highwater_metadata::StaticSettings;
use highwater_node::{LocalCluster, NodeConfig, NodeError, ReloadTrigger, Startup, on_event_loop};
use highwater_real_runtime::resources;

use highwater_metadata::settings::Layers;
use highwater_real_runtime::heap;

use crate::command::failure::Failure;
use log::LogFormat;
use ready::ReadyFile;
use signals::Signals;
pub use subscriber::LevelFilter;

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
/// If startup or the clean shutdown fails. The message says what to do.
pub fn run(options: Options) -> Result<(), Failure> {
    subscriber::install(options.log_format, options.log_level);
    for note in &options.notes {
        tracing::info!("{note}");
    }
    for warning in &options.warnings {
        tracing::warn!("{warning}");
    }
    let ready = options.ready_file.as_deref().map(ReadyFile::new);
    let process = Process {
        ready: ready.transpose()?,
        reload: ReloadTrigger::default(),
        began: options.began,
    };
    resources::raise_open_files_limit();
    signals::install_sigbus_handler();
    signals::ignore_sigxfsz();
    signals::ignore_sighup();
    let memory = Layers::of_statics(&options.settings).memory_settings();
    heap::fit_to_limit(memory.budget.limit);
    heap::trim_in_background();
    let config = NodeConfig {
        settings: options.settings,
        ephemeral: options.ephemeral,
        reload: process.reload.clone(),
    };
    if let Some(count) = options.nodes {
        let mut cluster = LocalCluster::new(count, config)?;
        return on_event_loop(local_cluster::run(&process, &mut cluster));
    }
    let startup = Startup::new(config)?;
    on_event_loop(run_one(&process, &startup, options.default_port))
}

/// What one broker and a local cluster have in common.
struct Process {
    ready: Option<ReadyFile>,
    reload: ReloadTrigger,
    began: Instant,
}

async fn run_one(process: &Process, startup: &Startup, default_port: bool) -> Result<(), Failure> {
    signals::reload_on_sighup(process.reload.clone())?;
    // A single-node broker starts in milliseconds, and until then a signal kills the process, which
    // is safe. A cluster node may wait a long time for the others, so it handles signals from the
    // beginning.
    let mut early = startup.is_in_cluster().then(Signals::new).transpose()?;
    let (instance, info) = tokio::select! {
        biased;
        started = startup.start() => started?,
        signal = signals::first_of(&mut early) => {
            banner::line(&format!("{signal}: exiting before the cluster was ready."));
            return Ok(());
        }
    };
    let mut signals = early.map_or_else(Signals::new, Ok)?;
    if let Some(ready) = &process.ready {
        ready.write(&[&info.bound])?;
    }
    banner::print(&banner::of_one(&banner::BannerInfo {
        directory: startup.directory(),
        settings: startup.settings(),
        node: &info,
        ready_ms: process.began.elapsed().as_millis(),
        default_port,
    }));
    notify::ready();
    let signal = instance.run_until(signals.wait()).await;
    let signal = signal.inspect_err(|_| process.ready.iter().for_each(ReadyFile::remove))?;
    process.stop(instance.stop(), signal, &mut signals).await
}

impl Process {
    /// Waits for the clean shutdown `stopping`, which `signal` triggered, and removes the ready
    /// file. A second signal aborts the wait.
    async fn stop(
        &self,
        stopping: impl Future<Output = Result<(), NodeError>>,
        signal: &'static str,
        signals: &mut Signals,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        banner::line(&format!(
            "{signal}: stopping. A second signal exits immediately; no acknowledged data is lost."
        ));
        let stopped = tokio::select! {
            biased;
            stopped = stopping => stopped.map_err(Failure::from),
            signal = signals.wait() => Err(Failure::failed(format!(
                "second signal ({signal}): exited immediately; the next startup recovers the logs."
            ))),
        };
        if stopped.is_ok() {
            let ms = began.elapsed().as_millis();
            banner::line(&format!("Stopped cleanly in {ms} ms."));
        }
        if let Some(ready) = &self.ready {
            ready.remove();
        }
        stopped
    }
}
